//! Message attributes and their limits.

use std::borrow::Cow;

use crate::text::is_legal;

/// Attributes of a message at the most.
pub const ATTRIBUTES_MAX: usize = 10;

/// Bytes of a name or a type at the most.
pub const NAME_BYTES_MAX: usize = 256;

/// An attribute of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attribute<'a> {
    /// Its name.
    pub name: Cow<'a, str>,
    /// `String`, `Number` or `Binary`, with or without a label behind a dot.
    pub kind: Cow<'a, str>,
    /// The text, or the bytes.
    pub value: Cow<'a, [u8]>,
}

impl<'a> Attribute<'a> {
    /// An attribute with a text.
    pub fn of_text(
        name: impl Into<Cow<'a, str>>,
        kind: &'static str,
        value: impl Into<Cow<'a, str>>,
    ) -> Attribute<'a> {
        let value = match value.into() {
            Cow::Borrowed(text) => Cow::Borrowed(text.as_bytes()),
            Cow::Owned(text) => Cow::Owned(text.into_bytes()),
        };
        Attribute { name: name.into(), kind: Cow::Borrowed(kind), value }
    }

    /// Whether it holds bytes and not a text.
    #[inline]
    pub fn is_binary(&self) -> bool {
        self.kind.split('.').next() == Some("Binary")
    }

    /// Its text; `None` for bytes.
    #[inline]
    pub fn text(&self) -> Option<&str> {
        if self.is_binary() { None } else { std::str::from_utf8(&self.value).ok() }
    }

    /// Whether SQS and SNS can carry its type and value.
    pub fn has_legal_value(&self) -> bool {
        !self.value.is_empty() && is_legal(&self.kind) && self.text().is_none_or(is_legal)
    }

    /// What it counts towards the size of its message.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.name.len() + self.kind.len() + self.value.len()
    }
}

/// Whether an attribute of a message may have this name.
pub fn is_name(name: &str) -> bool {
    let is_plain = |c: char| c.is_alphanumeric() || matches!(c, '_' | '-' | '.');
    let begins_with = |prefix: &str| {
        name.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix))
    };
    !name.is_empty()
        && name.len() <= NAME_BYTES_MAX
        && name.chars().all(is_plain)
        && !(name.starts_with('.') || name.ends_with('.') || name.contains(".."))
        && !(begins_with("aws.") || begins_with("amazon."))
}

/// Whether an attribute of a notification may have this name. Unlike SQS, SNS allows only ASCII, and
/// its own attributes for SMS and mobile push.
pub fn is_sns_name(name: &str) -> bool {
    name.is_ascii() && is_name(name.strip_prefix("AWS.SNS.").unwrap_or(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_those_that_aws_allows() {
        for name in ["a", "attr.1øßä", "a-b_C.9", "awsome", "Amazonas"] {
            assert!(is_name(name), "{name}");
        }
        let long = "a".repeat(257);
        for name in ["", "!\"§(?", "aWs.x", "AMAZON.x", ".a", "a.", "a..b", "a b", &long] {
            assert!(!is_name(name), "{name}");
        }
    }
}
