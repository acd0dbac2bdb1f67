//! One rule of a policy, compared with one value of a message.

use std::net::IpAddr;
use std::ops::{Bound, RangeBounds};

use ipnet::IpNet;
use serde_json::Value;

/// The bounds of a numeric rule.
pub(crate) type Range = (Bound<f64>, Bound<f64>);

#[derive(Debug)]
pub(crate) enum Rule {
    OneOf(Values),
    /// The pieces between the stars of a pattern. Prefixes and suffixes are such patterns, too.
    Wildcard(Vec<String>),
    /// The string in lower case.
    EqualsIgnoreCase(String),
    Numeric(Range),
    Cidr(IpNet),
    Exists(bool),
    AnythingBut(Box<Rule>),
}

/// A set of scalars. It is sorted, because only the size of a policy limits an `anything-but` list.
#[derive(Debug, Default)]
pub(crate) struct Values {
    strings: Vec<String>,
    numbers: Vec<f64>,
    /// Whether it has false, and true.
    booleans: [bool; 2],
    has_null: bool,
}

impl Values {
    /// `None` if one of `values` is an array or an object.
    pub(crate) fn new(values: &[Value]) -> Option<Values> {
        let mut set = Values::default();
        for value in values {
            match value {
                Value::String(text) => set.strings.push(text.clone()),
                Value::Number(number) => set.numbers.push(number.as_f64()?),
                Value::Bool(flag) => set.booleans[usize::from(*flag)] = true,
                Value::Null => set.has_null = true,
                Value::Array(_) | Value::Object(_) => return None,
            }
        }
        set.strings.sort_unstable();
        set.numbers.sort_unstable_by(f64::total_cmp);
        Some(set)
    }

    fn contains(&self, value: &Value, is_untyped: bool) -> bool {
        let has_number = |number: f64| {
            self.numbers.get(self.numbers.partition_point(|known| *known < number)) == Some(&number)
        };
        let has_boolean = |flag: bool| self.booleans[usize::from(flag)];
        match value {
            Value::Null => self.has_null,
            Value::Bool(flag) => has_boolean(*flag),
            Value::String(text) if self.strings.binary_search(text).is_ok() => true,
            Value::String(text) if is_untyped && text.parse().is_ok_and(has_boolean) => true,
            other => number(other, is_untyped).is_some_and(has_number),
        }
    }
}

impl Rule {
    /// What comparing it with `value` costs. Only a pattern with two stars searches a whole string.
    pub(crate) fn steps(&self, value: &Value) -> usize {
        match (self, value) {
            (Rule::AnythingBut(rule), _) => rule.steps(value),
            (Rule::Wildcard(pieces), Value::String(text)) if pieces.len() > 2 => {
                1 + text.len() / 64
            }
            _ => 1,
        }
    }

    /// Whether a value that the message has matches.
    pub(crate) fn matches(&self, value: &Value, is_untyped: bool) -> bool {
        let text = value.as_str();
        match self {
            Rule::OneOf(values) => values.contains(value, is_untyped),
            Rule::Wildcard(pieces) => text.is_some_and(|text| fits(pieces, text)),
            Rule::EqualsIgnoreCase(lower) => {
                text.is_some_and(|text| folded(text).eq(lower.chars()))
            }
            Rule::Numeric(range) => number(value, is_untyped).is_some_and(|n| range.contains(&n)),
            Rule::Cidr(network) => text
                .and_then(|text| text.parse::<IpAddr>().ok())
                .is_some_and(|address| network.contains(&address)),
            Rule::Exists(exists) => *exists,
            Rule::AnythingBut(rule) => !rule.matches(value, is_untyped),
        }
    }
}

/// The characters of `text` in lower case.
pub(crate) fn folded(text: &str) -> impl Iterator<Item = char> {
    text.chars().flat_map(char::to_lowercase)
}

fn number(value: &Value, is_untyped: bool) -> Option<f64> {
    match value {
        Value::String(text) if is_untyped => text.parse().ok().filter(|n: &f64| n.is_finite()),
        other => other.as_f64(),
    }
}

/// Whether `text` consists of `pieces` with anything between them. The leftmost place of each piece
/// leaves the most room for the others, so there is no backtracking.
fn fits(pieces: &[String], text: &str) -> bool {
    let [first, middle @ .., last] = pieces else { return pieces == [text] };
    let inner = text.strip_prefix(first.as_str()).and_then(|rest| rest.strip_suffix(last.as_str()));
    let Some(inner) = inner else { return false };
    middle.iter().try_fold(inner, |rest, piece| Some(rest.split_once(piece.as_str())?.1)).is_some()
}
