//! The `Condition` of a statement.

use std::cmp::Ordering;

use serde_json::Value;

use crate::deployment::Network;
use crate::iso8601;
use crate::json::each;
use crate::key::{Selector, Type};
use crate::pattern::{ArnPattern, Pattern, Syntax, arn};
use crate::{Key, Request};

/// Whether a request's value is as wanted, given how it compares with the policy's.
type Comparison = fn(Ordering) -> bool;

/// An operator without its negation and its qualifiers.
#[derive(Clone, Copy, Debug)]
enum Operator {
    Text { has_wildcards: bool, ignores_case: bool },
    Arn,
    Bool,
    Address,
    Number(Comparison),
    Date(Comparison),
    Null,
}

impl Operator {
    /// The operator with this name, and whether it is negated.
    fn parse(name: &str) -> Option<(Operator, bool)> {
        let text = |has_wildcards, ignores_case| Operator::Text { has_wildcards, ignores_case };
        let comparison = |name: &str| -> Option<Comparison> {
            Some(match name {
                "Equals" | "NotEquals" => Ordering::is_eq,
                "LessThan" => Ordering::is_lt,
                "LessThanEquals" => Ordering::is_le,
                "GreaterThan" => Ordering::is_gt,
                "GreaterThanEquals" => Ordering::is_ge,
                _ => return None,
            })
        };
        let operator = match name {
            "StringEquals" | "StringNotEquals" => text(false, false),
            "StringEqualsIgnoreCase" | "StringNotEqualsIgnoreCase" => text(false, true),
            "StringLike" | "StringNotLike" => text(true, false),
            // At AWS, too, ArnEquals has wildcards.
            "ArnEquals" | "ArnNotEquals" | "ArnLike" | "ArnNotLike" => Operator::Arn,
            "IpAddress" | "NotIpAddress" => Operator::Address,
            "Bool" => Operator::Bool,
            "Null" => Operator::Null,
            _ => match name.strip_prefix("Numeric") {
                Some(rest) => Operator::Number(comparison(rest)?),
                None => Operator::Date(comparison(name.strip_prefix("Date")?)?),
            },
        };
        Some((operator, name.contains("Not")))
    }

    /// Reads a value that a key of type `kind` is compared with.
    fn test(self, text: &str, kind: Type, syntax: Syntax) -> Result<Test, String> {
        let not = |what: &str| format!("\"{text}\" is not {what}");
        let flag = || text.to_ascii_lowercase().parse().map_err(|_| not("true or false"));
        match (self, kind) {
            (Operator::Text { has_wildcards, ignores_case }, _) if kind != Type::Time => {
                let syntax = Syntax { has_wildcards, ignores_case, ..syntax };
                if kind == Type::Arn && text.starts_with("arn:") {
                    ArnPattern::parse(text, syntax).map(Test::Arn)
                } else {
                    Pattern::parse(text, syntax).map(Test::Text)
                }
            }
            (Operator::Arn, Type::Arn | Type::Tag) => {
                ArnPattern::parse(text, syntax).map(Test::Arn)
            }
            (Operator::Bool, Type::Bool | Type::Tag) => flag().map(Test::Bool),
            (Operator::Null, _) => flag().map(Test::Missing),
            (Operator::Address, Type::Address) => Network::parse(text)
                .map(Test::Network)
                .ok_or_else(|| not("an address or a network like 10.0.0.0/8")),
            (Operator::Number(comparison), Type::Time | Type::Text | Type::Tag) => {
                Ok(Test::Number(comparison, number(text).ok_or_else(|| not("a number"))?))
            }
            (Operator::Date(comparison), Type::Time) => {
                let seconds = date(text).ok_or_else(|| not("a time like 2030-01-31T12:00:00Z"))?;
                Ok(Test::Number(comparison, seconds))
            }
            _ => Err("this operator does not match the type of the key".to_owned()),
        }
    }
}

fn number(text: &str) -> Option<f64> {
    text.parse().ok().filter(|number: &f64| number.is_finite())
}

/// Seconds since 1970, given as such or as a year, a month, a day or a time.
fn date(text: &str) -> Option<f64> {
    number(text).filter(|_| text.len() != 4).or_else(|| Some(iso8601::unix_seconds(text)? as f64))
}

/// The comparison with one value.
#[derive(Clone, Debug)]
enum Test {
    Text(Pattern),
    Arn(ArnPattern),
    Bool(bool),
    Network(Network),
    Number(Comparison, f64),
    Missing(bool),
}

impl Test {
    fn passes(&self, value: &str, request: &Request<'_>) -> bool {
        match self {
            Test::Text(pattern) => pattern.matches(value, request),
            Test::Arn(pattern) => arn(value).is_some_and(|arn| pattern.matches(arn, request)),
            Test::Bool(wanted) => value.parse() == Ok(*wanted),
            Test::Missing(is_wanted) => !is_wanted,
            Test::Number(comparison, limit) => {
                number(value).and_then(|value| value.partial_cmp(limit)).is_some_and(comparison)
            }
            Test::Network(network) => value.parse().is_ok_and(|address| network.contains(address)),
        }
    }
}

/// One key under one operator. A statement applies if all of its conditions hold.
#[derive(Clone, Debug)]
pub(crate) struct Condition {
    key: Selector,
    /// `true` for `ForAllValues`, `false` for `ForAnyValue`.
    for_all: Option<bool>,
    /// One must pass, or none if the operator is negated.
    tests: Vec<Test>,
    is_negated: bool,
    holds_without_key: bool,
}

impl Condition {
    /// Reads the value of `Condition`.
    pub(crate) fn parse_all(value: &Value, syntax: Syntax) -> Result<Vec<Condition>, String> {
        let mut all = Vec::new();
        for (operator, keys) in value.as_object().ok_or("must be a JSON object")? {
            let keys = keys.as_object().filter(|keys| !keys.is_empty());
            let keys = keys.ok_or_else(|| format!("{operator}: must be an object with keys"))?;
            for (key, values) in keys {
                let condition = Condition::parse(operator, key, values, syntax);
                all.push(condition.map_err(|why| format!("{operator} {key}: {why}"))?);
            }
        }
        Ok(all)
    }

    fn parse(name: &str, key: &str, values: &Value, syntax: Syntax) -> Result<Condition, String> {
        let (for_all, name) = match name.split_once(':') {
            Some(("ForAllValues", rest)) => (Some(true), rest),
            Some(("ForAnyValue", rest)) => (Some(false), rest),
            _ => (None, name),
        };
        let optional = name.strip_suffix("IfExists").filter(|name| *name != "Null");
        let (operator, is_negated) = Operator::parse(optional.unwrap_or(name)).ok_or(
            "this operator is not supported; use those for String, Arn, Numeric, Date, Bool, \
             IpAddress and Null",
        )?;
        let key = Selector::parse(key)?;
        let tests = each(values, |text| operator.test(text, key.kind, syntax))?;
        let wants_none = tests.iter().any(|test| matches!(test, Test::Missing(true)));
        let holds_without_key = optional.is_some() || for_all.unwrap_or(is_negated || wants_none);
        Ok(Condition { key, for_all, tests, is_negated, holds_without_key })
    }

    pub(crate) fn holds(&self, request: &Request<'_>) -> bool {
        let mut values = request.values(&self.key).peekable();
        if values.peek().is_none() {
            return self.holds_without_key;
        }
        let mut found = values.map(|value| self.tests.iter().any(|t| t.passes(&value, request)));
        match self.for_all {
            Some(true) => found.all(|is_found| is_found != self.is_negated),
            Some(false) => found.any(|is_found| is_found != self.is_negated),
            None => found.any(|is_found| is_found) != self.is_negated,
        }
    }

    pub(crate) fn depends_on_time(&self) -> bool {
        matches!(self.key.key, Key::CurrentTime | Key::EpochTime)
    }
}
