//! Values of headers.

use std::borrow::Cow;
use std::cmp::Ordering;

/// Longer text is never read as a number. 17 digits identify a 64-bit float, and parsing very long
/// numbers takes microseconds.
const NUMBER_BYTES_MAX: usize = 64;

/// The value of a header or an expression.
#[derive(Clone, Debug, PartialEq)]
pub enum Value<'a> {
    /// A string.
    String(Cow<'a, str>),
    /// An integer.
    Int(i64),
    /// A floating-point number.
    Float(f64),
    /// A boolean.
    Bool(bool),
    /// Text from a protocol whose headers have no types. Compared with a number or a boolean, it is
    /// converted to one if possible.
    Untyped(Cow<'a, str>),
}

/// Two values of one type.
pub(crate) enum Pair<'a> {
    Text(&'a str, &'a str),
    Number(Number, Number),
    Bool(bool, bool),
}

/// A number.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Number {
    Int(i64),
    Float(f64),
}

impl Number {
    pub(crate) fn as_f64(self) -> f64 {
        match self {
            Number::Int(n) => n as f64,
            Number::Float(x) => x,
        }
    }

    pub(crate) fn compare(self, other: Number) -> Option<Ordering> {
        match (self, other) {
            (Number::Int(a), Number::Int(b)) => Some(a.cmp(&b)),
            (a, b) => a.as_f64().partial_cmp(&b.as_f64()),
        }
    }
}

impl Value<'_> {
    /// The same value, without a copy of its text.
    pub(crate) fn borrowed(&self) -> Value<'_> {
        match self {
            Value::String(text) => Value::String(Cow::Borrowed(text)),
            Value::Untyped(text) => Value::Untyped(Cow::Borrowed(text)),
            Value::Int(n) => Value::Int(*n),
            Value::Float(x) => Value::Float(*x),
            Value::Bool(b) => Value::Bool(*b),
        }
    }

    /// The value as a number, if it is or looks like one.
    pub(crate) fn number(&self) -> Option<Number> {
        match self {
            Value::Int(n) => Some(Number::Int(*n)),
            Value::Float(x) => Some(Number::Float(*x)),
            Value::Untyped(text) if text.len() <= NUMBER_BYTES_MAX => {
                let text = text.trim();
                let begins = text.trim_start_matches(['+', '-']);
                // Rust would parse "infinity" and "nan" too, but here they are words.
                if !begins.starts_with(|c: char| c.is_ascii_digit() || c == '.') {
                    return None;
                }
                let int = text.parse().ok().map(Number::Int);
                int.or_else(|| text.parse().ok().map(Number::Float))
            }
            Value::String(_) | Value::Untyped(_) | Value::Bool(_) => None,
        }
    }

    /// The value as text, if it is text.
    pub(crate) fn text(&self) -> Option<&str> {
        match self {
            Value::String(text) | Value::Untyped(text) => Some(text),
            _ => None,
        }
    }

    /// The value as Java prints it.
    pub(crate) fn to_text(&self) -> Cow<'_, str> {
        match self {
            Value::String(text) | Value::Untyped(text) => Cow::Borrowed(text),
            Value::Int(n) => n.to_string().into(),
            Value::Float(x) => format!("{x:?}").into(),
            Value::Bool(b) => b.to_string().into(),
        }
    }

    /// The value as a boolean, if it is or looks like one.
    pub(crate) fn truth(&self) -> Option<bool> {
        match self {
            Value::Bool(b) => Some(*b),
            Value::Untyped(text) if text.eq_ignore_ascii_case("true") => Some(true),
            Value::Untyped(text) if text.eq_ignore_ascii_case("false") => Some(false),
            _ => None,
        }
    }

    /// Both values converted to one type; `None` if that is impossible.
    pub(crate) fn alike<'a>(&'a self, other: &'a Value<'_>) -> Option<Pair<'a>> {
        if let (Some(a), Some(b)) = (self.text(), other.text()) {
            return Some(Pair::Text(a, b));
        }
        if let (Some(a), Some(b)) = (self.number(), other.number()) {
            return Some(Pair::Number(a, b));
        }
        Some(Pair::Bool(self.truth()?, other.truth()?))
    }
}
