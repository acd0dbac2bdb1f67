//! An XML tree that records what has been read, so that the rest can be reported.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::str::FromStr;

use roxmltree::{Document, ParsingOptions};

use crate::{Error, Item, Origin, Outcome, Plan, SourceFile};

/// Bounds the recursion over a tree.
const DEPTH_MAX: usize = 64;

const SCHEMA_INSTANCE: &str = "http://www.w3.org/2001/XMLSchema-instance";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    Unread,
    /// It has an item or is a container. Its children are tracked separately.
    Read,
    /// Its item also covers its descendants.
    Covered,
    /// Its value has the wrong form, and this was expected.
    Invalid(&'static str),
}

/// An element or an attribute. Attributes are children, because both brokers use either form.
pub(crate) struct Node {
    /// Without the namespace.
    pub(crate) name: String,
    /// The value of an attribute, or the trimmed text of an element.
    pub(crate) text: String,
    pub(crate) is_attribute: bool,
    pub(crate) children: Vec<Node>,
    pub(crate) file: Rc<SourceFile>,
    offset: usize,
    pub(crate) state: Cell<State>,
    /// The children that were looked up: suggestions for misspelt names.
    pub(crate) expected: RefCell<Vec<&'static str>>,
}

/// The root element. External entities are never read.
pub(crate) fn parse(file: SourceFile) -> Result<Node, Error> {
    let file = Rc::new(file);
    // Templates often leave blank lines before the XML declaration.
    let text = file.text.trim_start();
    let start = file.text.len() - text.len();
    let options = ParsingOptions { allow_dtd: true, ..ParsingOptions::default() };
    let document = Document::parse_with_options(text, options).map_err(|error| {
        use roxmltree::Error::{UnclosedRootNode, UnexpectedEndOfStream, UnknownEntityReference};
        let origin = match error {
            UnclosedRootNode | UnexpectedEndOfStream => file.at(file.text.trim_end().len()),
            _ => file.line(file.text[..start].matches('\n').count() + error.pos().row as usize),
        };
        let cause = match error {
            // The name may be part of a password.
            UnknownEntityReference(..) => {
                "unknown entity; write & as &amp;, and replace external entities with their content"
                    .to_owned()
            }
            other => other.to_string(),
        };
        Error::new(origin, format!("invalid XML: {cause}"))
    })?;
    convert(document.root_element(), &file, start, 0)
}

fn convert(
    element: roxmltree::Node<'_, '_>,
    file: &Rc<SourceFile>,
    start: usize,
    depth: usize,
) -> Result<Node, Error> {
    let new = |name: &str, text: &str, offset, is_attribute| Node {
        name: name.to_owned(),
        text: text.to_owned(),
        is_attribute,
        children: Vec::new(),
        file: Rc::clone(file),
        offset: start + offset,
        state: Cell::new(State::Unread),
        expected: RefCell::default(),
    };
    let texts = element.children().filter(|child| child.is_text());
    let text: String = texts.filter_map(|child| child.text()).collect();
    let mut node = new(element.tag_name().name(), text.trim(), element.range().start, false);
    if depth > DEPTH_MAX {
        let what = format!("elements are nested more than {DEPTH_MAX} deep");
        return Err(Error::new(node.origin(), what));
    }
    for each in element.attributes().filter(|each| each.namespace() != Some(SCHEMA_INSTANCE)) {
        node.children.push(new(each.name(), each.value(), each.range().start, true));
    }
    for child in element.children().filter(|child| child.is_element()) {
        node.children.push(convert(child, file, start, depth + 1)?);
    }
    Ok(node)
}

impl Node {
    pub(crate) fn origin(&self) -> Origin {
        self.file.at(self.offset)
    }

    /// Adds an item at this node's line.
    pub(crate) fn note<'a>(
        &self,
        plan: &'a mut Plan,
        outcome: Outcome,
        subject: impl Into<String>,
        detail: impl Into<String>,
    ) -> &'a mut Item {
        plan.note(outcome, self.origin(), subject, detail)
    }

    pub(crate) fn read(&self) -> &Node {
        if self.state.get() == State::Unread {
            self.state.set(State::Read);
        }
        self
    }

    /// Declares that this node's item covers everything in it.
    pub(crate) fn cover(&self) -> &Node {
        self.state.set(State::Covered);
        self
    }

    /// A child, without marking it as read.
    pub(crate) fn peek(&self, name: &str) -> Option<&Node> {
        self.children.iter().find(|child| child.name == name)
    }

    pub(crate) fn elements(&self) -> impl Iterator<Item = &Node> {
        self.children.iter().filter(|child| !child.is_attribute)
    }

    /// This node and everything in it, without marking them as read.
    pub(crate) fn descendants(&self) -> Vec<&Node> {
        [self].into_iter().chain(self.children.iter().flat_map(Node::descendants)).collect()
    }

    fn expect(&self, name: &'static str) {
        let mut expected = self.expected.borrow_mut();
        if !expected.contains(&name) {
            expected.push(name);
        }
    }

    pub(crate) fn child(&self, name: &'static str) -> Option<&Node> {
        self.expect(name);
        self.peek(name).map(Node::read)
    }

    /// The elements at the end of a path of names.
    pub(crate) fn all(&self, path: &[&'static str]) -> Vec<&Node> {
        let Some((name, rest)) = path.split_first() else { return vec![self] };
        self.expect(name);
        let named = self.elements().filter(|child| child.name == *name);
        named.flat_map(|child| child.read().all(rest)).collect()
    }

    pub(crate) fn value(&self, name: &'static str) -> Option<&str> {
        self.child(name).map(|child| child.text.as_str())
    }

    /// A parsed value. An invalid one is reported later, with `expected`.
    pub(crate) fn parsed<T>(
        &self,
        name: &'static str,
        expected: &'static str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Option<T> {
        let child = self.child(name)?;
        let value = parse(child.text.trim());
        if value.is_none() {
            child.state.set(State::Invalid(expected));
        }
        value
    }

    pub(crate) fn number<T: FromStr>(&self, name: &'static str) -> Option<T> {
        self.parsed(name, "a number", |text| text.parse().ok())
    }

    /// A boolean, in any of Spring's spellings.
    pub(crate) fn flag(&self, name: &'static str) -> Option<bool> {
        self.parsed(name, "true or false", |text| match text.to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" | "1" => Some(true),
            "false" | "no" | "off" | "0" => Some(false),
            _ => None,
        })
    }
}
