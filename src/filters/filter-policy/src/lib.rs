//! Filter policies of Amazon SNS.
//!
//! A [`FilterPolicy`] is parsed once, when it is set. A message becomes a [`Document`] once, however
//! many policies look at it.
//!
//! ```text
//! policy  = { key: [rule, …] | policy, "$or": [policy, policy, …] }
//! rule    = value | pattern | {"anything-but": value | [value, …] | pattern}
//!         | {"numeric": [op, n] | [op, n, op, m]} | {"cidr": "a/b"} | {"exists": true | false}
//! pattern = {"prefix" | "suffix" | "equals-ignore-case" | "wildcard": string}
//! value   = string | number | true | false | null
//! ```
//!
//! Every key of a policy must match, and one rule of each key.

mod parse;
mod rule;
#[cfg(test)]
mod tests;

use std::cell::Cell;

use serde_json::{Map, Value};

use crate::rule::Rule;

/// The largest body that is parsed, in bytes: the largest message of SNS. Other protocols allow
/// more, and parsed JSON takes many times the memory of its text.
const BODY_BYTES_MAX: usize = 1 << 20;

/// Keys, array items and comparisons that one policy may spend on one message. Without a limit, 150
/// rules on an array of half a million values would hold a thread for a second.
const STEPS_MAX: usize = 100_000;

/// The part of a message that a policy looks at.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Scope {
    /// Its attributes.
    #[default]
    Attributes,
    /// Its body, which must be a JSON object.
    Body,
}

impl Scope {
    /// The name in `FilterPolicyScope`.
    pub fn name(self) -> &'static str {
        match self {
            Scope::Attributes => "MessageAttributes",
            Scope::Body => "MessageBody",
        }
    }

    /// The scope with this name.
    pub fn from_name(name: &str) -> Option<Scope> {
        [Scope::Attributes, Scope::Body].into_iter().find(|scope| scope.name() == name)
    }
}

/// Why a text is not a filter policy, in the words that SNS uses.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseError {
    /// The policy is nested, and its scope is not the body.
    #[error("Filter policy scope MessageAttributes does not support nested filter policy")]
    Nested,
    /// Anything else.
    #[error("FilterPolicy: {0}")]
    Invalid(String),
}

/// The attributes or the body of a message, ready to be matched.
#[derive(Debug)]
pub struct Document {
    /// An object; null for a body that is not one.
    root: Value,
    is_untyped: bool,
    /// SNS matches no rule against a message without attributes, not even `"exists": false`.
    lacks_attributes: bool,
}

impl Document {
    /// Parses a body. One that is not a JSON object of up to 1 MiB matches no policy.
    pub fn of_body(body: &[u8]) -> Document {
        let root = (body.len() <= BODY_BYTES_MAX).then(|| serde_json::from_slice(body).ok());
        let root = root.flatten().map_or(Value::Null, Value::Object);
        Document { root, is_untyped: false, lacks_attributes: false }
    }

    /// Attributes by name. With `is_untyped`, a string also counts as the number or boolean that it
    /// spells: the headers of some protocols are always strings.
    pub fn of_attributes(attributes: Map<String, Value>, is_untyped: bool) -> Document {
        let lacks_attributes = attributes.is_empty();
        Document { root: Value::Object(attributes), is_untyped, lacks_attributes }
    }
}

/// A parsed filter policy.
#[derive(Debug)]
pub struct FilterPolicy {
    scope: Scope,
    conditions: Vec<Condition>,
}

#[derive(Debug)]
enum Condition {
    /// A value at `path` matches one of the rules. Nested keys are joined by dots.
    Key { path: String, rules: Vec<Rule> },
    /// All conditions of one branch hold.
    Or(Vec<Vec<Condition>>),
}

impl FilterPolicy {
    /// Parses a policy.
    ///
    /// # Errors
    /// If it is malformed, or exceeds a limit of SNS.
    pub fn parse(text: &str, scope: Scope) -> Result<FilterPolicy, ParseError> {
        Ok(FilterPolicy { scope, conditions: parse::policy(text, scope)? })
    }

    /// The part of a message that it looks at.
    pub fn scope(&self) -> Scope {
        self.scope
    }

    /// Whether it is `{}`, which matches everything.
    pub fn is_empty(&self) -> bool {
        self.conditions.is_empty()
    }

    /// Whether a message matches.
    pub fn matches(&self, document: &Document) -> bool {
        let search = Search::new(document);
        self.conditions.iter().all(|condition| search.holds(condition))
    }

    /// Why a message does not match, for people; `None` if it matches.
    pub fn mismatch(&self, document: &Document) -> Option<String> {
        let search = Search::new(document);
        Some(match self.conditions.iter().find(|condition| !search.holds(condition))? {
            _ if search.is_spent() => format!("matching takes more than {STEPS_MAX} steps"),
            _ if document.root.is_null() => "the body is not a JSON object of up to 1 MiB".into(),
            _ if document.lacks_attributes => "the message has no attributes".into(),
            Condition::Or(_) => "no branch of \"$or\" matches".into(),
            Condition::Key { path, .. }
                if search.any_at(&document.root, Some(path), &mut |_| true) =>
            {
                format!("no rule for \"{path}\" matches its value")
            }
            Condition::Key { path, .. } => format!("the message has no \"{path}\""),
        })
    }
}

/// One policy at work on one document.
struct Search<'d> {
    document: &'d Document,
    steps: Cell<usize>,
}

impl Search<'_> {
    fn new(document: &Document) -> Search<'_> {
        Search { document, steps: Cell::new(0) }
    }

    fn is_spent(&self) -> bool {
        self.steps.get() > STEPS_MAX
    }

    /// Whether so many more steps are allowed.
    fn spend(&self, steps: usize) -> bool {
        self.steps.set(self.steps.get() + steps);
        !self.is_spent()
    }

    fn holds(&self, condition: &Condition) -> bool {
        let Document { root, is_untyped, lacks_attributes } = self.document;
        match condition {
            _ if root.is_null() || *lacks_attributes => false,
            Condition::Or(branches) => {
                branches.iter().any(|all| all.iter().all(|one| self.holds(one)))
            }
            Condition::Key { path, rules } => {
                let mut exists = false;
                let matches = self.any_at(root, Some(path), &mut |value| {
                    exists = true;
                    rules.iter().any(|rule| {
                        self.spend(rule.steps(value)) && rule.matches(value, *is_untyped)
                    })
                });
                let is_missing = !exists && !self.is_spent();
                matches
                    || (is_missing && rules.iter().any(|rule| matches!(rule, Rule::Exists(false))))
            }
        }
    }

    /// Whether a scalar at `path` below `value` passes `test`. Arrays are entered at any depth, which
    /// serde_json limits to 128. A dot in the path may separate two keys or be part of one.
    fn any_at(
        &self,
        value: &Value,
        path: Option<&str>,
        test: &mut dyn FnMut(&Value) -> bool,
    ) -> bool {
        match (value, path) {
            (Value::Array(items), _) => {
                items.iter().take_while(|_| self.spend(1)).any(|item| self.any_at(item, path, test))
            }
            (Value::Object(members), Some(path)) => {
                let mut members = members.iter().take_while(|_| self.spend(1));
                members.any(|(key, member)| match path.strip_prefix(key.as_str()) {
                    Some("") => self.any_at(member, None, test),
                    Some(rest) if rest.starts_with('.') => self.any_at(member, rest.get(1..), test),
                    _ => false,
                })
            }
            (Value::Object(_), None) | (_, Some(_)) => false,
            (scalar, None) => test(scalar),
        }
    }
}
