//! Reads an XML file with its Spring imports and XIncludes, and the properties files that it names.

use std::path::PathBuf;

use java_properties::{LineContent, PropertiesIter};

use super::placeholders::Placeholders;
use super::xml::{self, Node};
use crate::{Error, Files, Outcome, Plan, SourceFile};

const DEPTH_MAX: usize = 8;

/// Files that include each other several times would otherwise multiply.
const INCLUDES_MAX: usize = 1000;

/// The tree of `main`. An include that cannot be followed has an item, and stays in the tree.
pub(crate) fn tree(main: &SourceFile, files: &Files<'_>, plan: &mut Plan) -> Result<Node, Error> {
    let mut root = xml::parse(main.clone())?;
    Loader { files, plan, open: vec![main.path.clone()], count: 0 }.expand(&mut root)?;
    root.read();
    Ok(root)
}

/// Whether something in `node` is unknown because an include could not be followed.
pub(crate) fn is_incomplete(node: &Node) -> bool {
    node.descendants().into_iter().any(|node| target(node).is_some())
}

fn target(node: &Node) -> Option<&str> {
    let attribute = match node.name.as_str() {
        "import" => "resource",
        "include" => "href",
        _ => return None,
    };
    node.peek(attribute).map(|attribute| attribute.text.as_str())
}

/// Finds a file by a path or a Spring resource name.
pub(crate) fn find(named: &str, from: &SourceFile, files: &Files<'_>) -> Option<PathBuf> {
    let prefixes = ["file:", "classpath:", "classpath*:"];
    let path = prefixes.iter().find_map(|prefix| named.strip_prefix(prefix)).unwrap_or(named);
    files.find(path, from)
}

/// The last part of a path. A URL may have credentials before it, or in its query.
pub(crate) fn file_name(named: &str) -> &str {
    let path = named.split('?').next().unwrap_or_default();
    path.rsplit(['/', '\\', ':', '@']).next().unwrap_or_default()
}

struct Loader<'a> {
    files: &'a Files<'a>,
    plan: &'a mut Plan,
    /// The chain of files that include each other.
    open: Vec<PathBuf>,
    count: usize,
}

impl Loader<'_> {
    fn expand(&mut self, parent: &mut Node) -> Result<(), Error> {
        for mut child in std::mem::take(&mut parent.children) {
            if target(&child).is_none() {
                self.expand(&mut child)?;
                parent.children.push(child);
                continue;
            }
            match self.follow(child.cover())? {
                Some(root) if root.name == "beans" => parent.children.extend(root.children),
                Some(root) => parent.children.push(root),
                None => parent.children.push(child),
            }
        }
        Ok(())
    }

    fn follow(&mut self, include: &Node) -> Result<Option<Node>, Error> {
        let named = Placeholders::new(self.files).resolve(target(include).unwrap_or_default()).0;
        let name = file_name(&named);
        let subject = format!("{} {name}", include.name);
        if name == "jetty.xml" {
            let detail = "The console and Jolokia are on the listener http (port 15672). Their \
                          users are not imported: give operators a user with a management tag.";
            include.note(self.plan, Outcome::Changed, subject, detail).vendor_default = true;
            return Ok(None);
        }
        let problem = match find(&named, &include.file, self.files) {
            None => "The file was not found. Copy it beside this one, and plan again.",
            Some(_) if include.peek("xpointer").is_some() => {
                "xpointer is not supported. Replace the include with its content, and plan again."
            }
            Some(path) if self.open.contains(&path) => "The file includes itself. Fix the cycle.",
            Some(_) if self.open.len() > DEPTH_MAX || self.count >= INCLUDES_MAX => {
                "There are too many nested includes. Merge the files, and plan again."
            }
            Some(path) => {
                let mut root = xml::parse(self.files.read(&path)?)?;
                self.count += 1;
                self.open.push(path);
                self.expand(&mut root)?;
                self.open.pop();
                include.note(self.plan, Outcome::Same, subject, "Its content is in this plan.");
                return Ok(Some(root));
            }
        };
        include.note(self.plan, Outcome::Manual, subject, problem);
        Ok(None)
    }
}

/// An entry of a Java properties file.
pub(crate) struct Property {
    pub(crate) line: usize,
    pub(crate) key: String,
    pub(crate) value: String,
}

pub(crate) fn properties(file: &SourceFile) -> Result<Vec<Property>, Error> {
    let mut properties = Vec::new();
    for line in PropertiesIter::new_with_encoding(file.text.as_bytes(), encoding_rs::UTF_8) {
        // The parser's message may quote a password.
        let entry = line.map_err(|error| {
            let origin = error.line_number().map_or_else(|| file.origin(), |line| file.line(line));
            Error::new(origin, "invalid escape sequence; write a backslash as \\\\")
        })?;
        let line = entry.line_number();
        if let LineContent::KVPair(key, value) = entry.consume_content() {
            properties.push(Property { line, key, value });
        }
    }
    Ok(properties)
}
