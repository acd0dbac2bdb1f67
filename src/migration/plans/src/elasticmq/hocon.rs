//! HOCON with the line of each key. Includes are read here, since the parser's own loader would
//! bypass [`Files`].

use std::collections::BTreeMap;
use std::path::PathBuf;

use ::hocon::parser::{AstField, AstNode, Pos, parse_tokens};
use ::hocon::resolver::{InternalResolveOptions, resolve};
use ::hocon::{Config, HoconValue, Token, TokenKind, tokenize};

use crate::{Error, Files, Origin, Outcome, Plan, SourceFile};

/// The resolver recurses for each segment of a path, and for each placeholder in a chain.
const DEPTH_MAX: usize = 32;
const PLACEHOLDERS_MAX: usize = 1_000;

/// More mean that files include each other.
const INCLUDES_MAX: usize = 64;

/// A file with its includes, and its placeholders resolved.
pub(super) struct Document {
    root: HoconValue,
    origin: Origin,
    origins: BTreeMap<Vec<String>, Origin>,
    /// The file and those that it includes.
    pub(super) paths: Vec<PathBuf>,
}

/// A key with its value.
#[derive(Clone)]
pub(super) struct Entry<'d> {
    document: &'d Document,
    path: Vec<String>,
    value: &'d HoconValue,
}

impl Document {
    /// Includes and placeholders that cannot be resolved become items.
    pub(super) fn read(
        file: &SourceFile,
        files: &Files<'_>,
        plan: &mut Plan,
    ) -> Result<Self, Error> {
        let (origins, placeholders) = (BTreeMap::new(), Vec::new());
        let mut loader = Loader { files, plan, origins, placeholders, paths: Vec::new() };
        let fields = loader.file(file, &[])?;
        loader.note_placeholders();
        let Loader { origins, paths, .. } = loader;
        let variables = files.variables.clone().into_iter().collect();
        let options = InternalResolveOptions::new(variables).with_allow_unresolved(true);
        let root = AstNode::Object { fields, pos: Pos { line: 1, col: 1 } };
        let root = resolve(root, &options).map_err(|error| {
            // The error does not say which file its line is in.
            let has_line = paths.len() == 1 && error.line > 0;
            Error::new(if has_line { file.line(error.line) } else { file.origin() }, error.message)
        })?;
        Ok(Document { root, origin: file.origin(), origins, paths })
    }

    pub(super) fn root(&self) -> Entry<'_> {
        Entry { document: self, path: Vec::new(), value: &self.root }
    }
}

impl<'d> Entry<'d> {
    pub(super) fn key(&self) -> &str {
        self.path.last().map_or("", String::as_str)
    }

    /// Such as `rest-sqs.bind-port`.
    pub(super) fn subject(&self) -> String {
        self.path.join(".")
    }

    /// A key that comes from a placeholder has the line of that.
    pub(super) fn origin(&self) -> Origin {
        let mut parents = (1..=self.path.len()).rev().map(|length| &self.path[..length]);
        let found = parents.find_map(|path| self.document.origins.get(path));
        found.unwrap_or(&self.document.origin).clone()
    }

    pub(super) fn is_object(&self) -> bool {
        self.value.is_object()
    }

    /// Without those that are null, or whose placeholder is already reported as unresolved.
    pub(super) fn children(&self) -> Vec<Entry<'d>> {
        let fields = self.value.as_object().into_iter().flatten();
        let set = fields.filter(|(_, value)| {
            value.is_object() || value.is_array() || value.is_scalar() && !value.is_null()
        });
        let entry = |(key, value): (&String, _)| {
            let path = [&self.path[..], std::slice::from_ref(key)].concat();
            Entry { document: self.document, path, value }
        };
        set.map(entry).collect()
    }

    pub(super) fn get(&self, key: &str) -> Option<Entry<'d>> {
        self.children().into_iter().find(|child| child.key() == key)
    }

    /// A scalar as it is written, so that a number keeps its leading zeros.
    pub(super) fn text(&self) -> Option<&'d str> {
        match self.value {
            HoconValue::Scalar(scalar) => Some(&scalar.raw),
            _ => None,
        }
    }

    pub(super) fn flag(&self) -> Option<bool> {
        self.value.as_bool()
    }

    pub(super) fn number(&self) -> Option<u64> {
        self.value.as_i64()?.try_into().ok()
    }

    pub(super) fn seconds(&self) -> Option<u64> {
        Some(self.alone().get_duration("value").ok()?.as_secs())
    }

    pub(super) fn bytes(&self) -> Option<u64> {
        self.alone().get_bytes("value").ok()?.try_into().ok()
    }

    /// Only a `Config` parses units.
    fn alone(&self) -> Config {
        Config::new([("value".to_owned(), self.value.clone())].into_iter().collect())
    }
}

struct Placeholder {
    path: Vec<String>,
    is_optional: bool,
    /// The key whose value has it.
    owner: Vec<String>,
    origin: Origin,
}

struct Loader<'a> {
    files: &'a Files<'a>,
    plan: &'a mut Plan,
    origins: BTreeMap<Vec<String>, Origin>,
    placeholders: Vec<Placeholder>,
    paths: Vec<PathBuf>,
}

impl Loader<'_> {
    /// The fields of a file that is included at `path`.
    fn file(&mut self, file: &SourceFile, path: &[String]) -> Result<Vec<AstField>, Error> {
        self.paths.push(file.path.clone());
        let parsed = tokenize(&file.text).and_then(|mut tokens| {
            mark_remote_includes(&mut tokens);
            parse_tokens(&tokens)
        });
        match parsed.map_err(|error| Error::new(file.line(error.line), error.message))? {
            AstNode::Object { fields, .. } => self.fields(file, path, fields),
            _ => {
                Err(Error::new(file.line(1), "expected settings such as queues { … }, not a list"))
            }
        }
    }

    fn fields(
        &mut self,
        file: &SourceFile,
        parent: &[String],
        fields: Vec<AstField>,
    ) -> Result<Vec<AstField>, Error> {
        let mut all = Vec::new();
        for mut field in fields {
            let origin = file.line(field.pos.line);
            if let AstNode::Include { path: name, .. } = &field.value {
                all.extend(self.include(file, parent, name, origin)?);
                continue;
            }
            let path = [parent, &field.key].concat();
            if path.len() > DEPTH_MAX {
                return Err(Error::new(
                    origin,
                    format!("nested more than {DEPTH_MAX} levels deep"),
                ));
            }
            for length in 1..=path.len() {
                self.origins.entry(path[..length].to_vec()).or_insert_with(|| origin.clone());
            }
            // Objects are merged, and other values replace earlier ones.
            if !matches!(field.value, AstNode::Object { .. }) {
                self.origins.insert(path.clone(), origin);
            }
            self.value(file, &path, &mut field.value)?;
            all.push(field);
        }
        Ok(all)
    }

    fn value(
        &mut self,
        file: &SourceFile,
        path: &[String],
        node: &mut AstNode,
    ) -> Result<(), Error> {
        match node {
            AstNode::Object { fields, .. } => {
                *fields = self.fields(file, path, std::mem::take(fields))?;
            }
            AstNode::Array { items: nodes, .. } | AstNode::Concat { nodes, .. } => {
                nodes.iter_mut().try_for_each(|node| self.value(file, path, node))?;
            }
            AstNode::Substitution { segments, optional, pos, .. } => {
                let origin = file.line(pos.line);
                if self.placeholders.len() == PLACEHOLDERS_MAX {
                    let what = format!("more than {PLACEHOLDERS_MAX} placeholders; split the file");
                    return Err(Error::new(origin, what));
                }
                let (is_optional, owner) = (*optional, path.to_vec());
                let path = segments.iter().map(|segment| segment.text.clone()).collect();
                self.placeholders.push(Placeholder { path, is_optional, owner, origin });
            }
            _ => {}
        }
        Ok(())
    }

    fn include(
        &mut self,
        from: &SourceFile,
        parent: &[String],
        name: &str,
        origin: Origin,
    ) -> Result<Vec<AstField>, Error> {
        let resource = name.strip_prefix("classpath:");
        // A plain include falls back to the classpath.
        let builtin = resource.or_else(|| self.files.find(name, from).is_none().then_some(name));
        if matches!(builtin, Some("application.conf" | "reference.conf"))
            || resource == Some("application")
        {
            let detail = "ElasticMQ's defaults, which this plan assumes";
            self.plan
                .note(Outcome::Same, origin, format!("include {name}"), detail)
                .vendor_default = true;
            return Ok(Vec::new());
        }
        if name.starts_with("url:") || name.contains("://") {
            let detail = "not fetched; download it, include it as a file, and plan again";
            self.plan.note(Outcome::Manual, origin, "include of a URL", detail);
            return Ok(Vec::new());
        }
        let name = resource.unwrap_or(name);
        let mut names = ["", ".conf", ".json"].into_iter().map(|end| format!("{name}{end}"));
        let Some(path) = names.find_map(|name| self.files.find(&name, from)) else {
            let detail = format!("not found; put it beside {}, and plan again", from.name());
            self.plan.note(Outcome::Manual, origin, format!("include {name}"), detail);
            return Ok(Vec::new());
        };
        if self.paths.len() > INCLUDES_MAX {
            let what = format!("more than {INCLUDES_MAX} includes; does {name} include itself?");
            return Err(Error::new(origin, what));
        }
        self.plan.note(Outcome::Same, origin, format!("include {name}"), "read");
        self.file(&self.files.read(&path)?, parent)
    }

    fn note_placeholders(&mut self) {
        for Placeholder { path, is_optional, owner, origin } in &self.placeholders {
            let name = path.join(".");
            let is_key = self.origins.contains_key(path) && (path != owner || !is_optional);
            if is_key || self.files.variables.contains_key(&name) {
                continue;
            }
            let (outcome, state) = match is_optional {
                true => (Outcome::Changed, "planned as not set. If ElasticMQ's environment has it"),
                false => {
                    (Outcome::Manual, "it has no value, so its setting is left out. To set it")
                }
            };
            let detail = format!("{state}, add --var {name}=VALUE");
            self.plan.note(outcome, origin.clone(), format!("placeholder ${{{name}}}"), detail);
        }
    }
}

/// The parser refuses `include classpath("X")` and `url("X")`. They become `file("classpath:X")`.
fn mark_remote_includes(tokens: &mut [Token]) {
    let (mut is_key, mut is_include, mut scheme) = (true, false, None);
    for token in tokens {
        match token.kind {
            TokenKind::Unquoted if is_include => {
                if let Some(word) =
                    ["classpath", "url"].into_iter().find(|w| token.value.contains(w))
                {
                    token.value = token.value.replace(word, "file");
                    scheme = Some(word);
                }
            }
            TokenKind::Unquoted => is_include = is_key && token.value == "include",
            _ => {
                if let (TokenKind::QuotedString, Some(scheme)) = (&token.kind, scheme) {
                    token.value = format!("{scheme}:{}", token.value);
                }
                (is_include, scheme) = (false, None);
            }
        }
        is_key = matches!(token.kind, TokenKind::Newline | TokenKind::LBrace | TokenKind::Comma);
    }
}
