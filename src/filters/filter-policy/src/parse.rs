//! Reads a policy and checks the limits of SNS. serde_json limits the depth of the recursion.

use std::ops::Bound::{Excluded, Included, Unbounded};

use ipnet::IpNet;
use serde_json::{Map, Value};

use crate::rule::{Range, Rule, Values, folded};
use crate::{Condition, ParseError, Scope};

const POLICY_BYTES_MAX: usize = 256 * 1024;

/// Keys at the top of a policy, or of a branch of `$or`.
const KEYS_MAX: usize = 5;

/// Each key multiplies the combinations by its rules and its depth; branches of `$or` add up.
const COMBINATIONS_MAX: usize = 150;

/// Bytes of a key with those above it. Each condition has a copy.
const PATH_BYTES_MAX: usize = 1_024;

/// Stars in one wildcard pattern.
const STARS_MAX: usize = 3;

const OPERATORS: [&str; 8] = [
    "anything-but",
    "cidr",
    "equals-ignore-case",
    "exists",
    "numeric",
    "prefix",
    "suffix",
    "wildcard",
];

type Object = Map<String, Value>;

fn invalid<T>(reason: impl Into<String>) -> Result<T, ParseError> {
    Err(ParseError::Invalid(reason.into()))
}

pub(crate) fn policy(text: &str, scope: Scope) -> Result<Vec<Condition>, ParseError> {
    if text.len() > POLICY_BYTES_MAX {
        return invalid(format!("Filter policy must not exceed {POLICY_BYTES_MAX} bytes"));
    }
    let object = match serde_json::from_str(text) {
        Ok(Value::Object(object)) => object,
        Ok(_) => return invalid("Filter is not an object"),
        Err(error) => return invalid(format!("failed to parse JSON. {error}")),
    };
    let mut conditions = Vec::new();
    if !object.is_empty() {
        Place { scope, keys: Vec::new() }.read(&object, &mut conditions)?;
    }
    Ok(conditions)
}

/// Where in a policy the parser is.
struct Place<'p> {
    scope: Scope,
    /// The keys of the enclosing objects.
    keys: Vec<&'p str>,
}

impl<'p> Place<'p> {
    /// Adds the conditions of `object` to `out`. Returns its combinations.
    fn read(&mut self, object: &'p Object, out: &mut Vec<Condition>) -> Result<usize, ParseError> {
        if object.is_empty() {
            return invalid("Empty objects are not allowed");
        }
        if self.keys.is_empty() && object.len() > KEYS_MAX {
            return invalid(format!("Filter policy can not have more than {KEYS_MAX} keys"));
        }
        let mut combinations = 1;
        for (key, value) in object {
            let factor = match branches(key, value) {
                Some(branches) => self.read_or(&branches, out)?,
                None => {
                    self.keys.push(key);
                    let factor = self.read_key(key, value, out)?;
                    self.keys.pop();
                    factor
                }
            };
            combinations = within_limit(combinations * factor)?;
        }
        Ok(combinations)
    }

    fn read_or(
        &mut self,
        branches: &[&'p Object],
        out: &mut Vec<Condition>,
    ) -> Result<usize, ParseError> {
        let (mut all, mut combinations) = (Vec::new(), 0);
        for branch in branches {
            let mut conditions = Vec::new();
            combinations = within_limit(combinations + self.read(branch, &mut conditions)?)?;
            all.push(conditions);
        }
        out.push(Condition::Or(all));
        Ok(combinations)
    }

    fn read_key(
        &mut self,
        key: &str,
        value: &'p Value,
        out: &mut Vec<Condition>,
    ) -> Result<usize, ParseError> {
        match value {
            Value::Object(_) if self.scope == Scope::Attributes => Err(ParseError::Nested),
            Value::Object(nested) => self.read(nested, out),
            Value::Array(rules) if rules.is_empty() => invalid("Empty arrays are not allowed"),
            Value::Array(rules) => {
                let combinations = within_limit(rules.len() * self.keys.len())?;
                let path = self.keys.join(".");
                if path.len() > PATH_BYTES_MAX {
                    return invalid(format!("A key must not exceed {PATH_BYTES_MAX} bytes"));
                }
                let rules = rules.iter().map(rule).collect::<Result<_, _>>();
                let rules = rules.or_else(|why| invalid(format!("{why}\n at key \"{path}\"")))?;
                out.push(Condition::Key { path, rules });
                Ok(combinations)
            }
            _ => invalid(format!("\"{key}\" must be an object or an array")),
        }
    }
}

fn within_limit(combinations: usize) -> Result<usize, ParseError> {
    if combinations > COMBINATIONS_MAX {
        return invalid("Filter policy is too complex");
    }
    Ok(combinations)
}

/// The branches of `$or`. It is an ordinary key unless it has two or more objects without operators.
fn branches<'p>(key: &str, value: &'p Value) -> Option<Vec<&'p Object>> {
    let items = value.as_array().filter(|items| key == "$or" && items.len() >= 2)?;
    let is_policy = |object: &&Object| !OPERATORS.iter().any(|name| object.contains_key(*name));
    items.iter().map(|item| item.as_object().filter(is_policy)).collect()
}

fn rule(value: &Value) -> Result<Rule, String> {
    let Value::Object(object) = value else { return one_of(std::slice::from_ref(value)) };
    match only_member(object)? {
        ("exists", Value::Bool(exists)) => Ok(Rule::Exists(*exists)),
        ("exists", _) => Err("exists match pattern must be either true or false.".into()),
        ("numeric", Value::Array(terms)) => numeric(terms).map(Rule::Numeric),
        ("numeric", _) => Err("Value of numeric must be an array.".into()),
        ("cidr", value) => cidr(value).map(Rule::Cidr),
        ("anything-but", value) => Ok(Rule::AnythingBut(Box::new(excluded(value)?))),
        (name, value) => pattern(name, value, "Unrecognized match type"),
    }
}

fn only_member(object: &Object) -> Result<(&str, &Value), String> {
    let member = object.iter().next().filter(|_| object.len() == 1);
    let (name, value) = member.ok_or("Only one key allowed in match expression")?;
    Ok((name, value))
}

fn one_of(values: &[Value]) -> Result<Rule, String> {
    let why = "Match value must be String, number, true, false, or null";
    Ok(Rule::OneOf(Values::new(values).ok_or(why)?))
}

/// What `anything-but` excludes.
fn excluded(value: &Value) -> Result<Rule, String> {
    match value {
        Value::Array(values) if values.is_empty() => Err("Empty arrays are not allowed".into()),
        Value::Array(values) => one_of(values),
        Value::Object(object) => {
            let (name, value) = only_member(object)?;
            pattern(name, value, "Unsupported anything-but pattern:")
        }
        scalar => one_of(std::slice::from_ref(scalar)),
    }
}

/// An operator on strings. The error for any other operator begins with `unknown`.
fn pattern(name: &str, value: &Value, unknown: &str) -> Result<Rule, String> {
    let text = || value.as_str().ok_or_else(|| format!("{name} match pattern must be a string"));
    Ok(match name {
        "prefix" => Rule::Wildcard(vec![text()?.to_owned(), String::new()]),
        "suffix" => Rule::Wildcard(vec![String::new(), text()?.to_owned()]),
        "wildcard" => Rule::Wildcard(pieces(text()?)?),
        "equals-ignore-case" => Rule::EqualsIgnoreCase(folded(text()?).collect()),
        _ => return Err(format!("{unknown} {name}")),
    })
}

/// Splits a pattern at its stars.
fn pieces(pattern: &str) -> Result<Vec<String>, String> {
    let (mut pieces, mut piece) = (Vec::new(), String::new());
    let mut characters = pattern.chars();
    while let Some(character) = characters.next() {
        match character {
            '*' if pieces.len() == STARS_MAX => {
                return Err(format!("A pattern can not have more than {STARS_MAX} wildcards"));
            }
            '*' => pieces.push(std::mem::take(&mut piece)),
            '\\' => match characters.next() {
                Some(escaped @ ('*' | '\\')) => piece.push(escaped),
                _ => return Err("Invalid escape character: only \\* and \\\\ are allowed".into()),
            },
            other => piece.push(other),
        }
    }
    pieces.push(piece);
    Ok(pieces)
}

fn cidr(value: &Value) -> Result<IpNet, String> {
    let text = value.as_str().ok_or("cidr match pattern must be a string")?;
    let parts = text.split_once('/').filter(|(_, bits)| !bits.contains('/'));
    let (address, bits) = parts.ok_or("Malformed CIDR, one '/' required")?;
    let bits = bits.parse().map_err(|_| "Malformed CIDR, mask bits must be an integer")?;
    let address = address.parse().map_err(|_| format!("Nonstandard IP address: {address}"))?;
    IpNet::new(address, bits).map_err(|_| "Malformed CIDR, too many mask bits".into())
}

fn numeric(terms: &[Value]) -> Result<Range, String> {
    let number = |at: usize, operator: &str| {
        let number = terms.get(at).and_then(Value::as_f64);
        number.ok_or_else(|| format!("Value of {operator} must be numeric"))
    };
    let bound = |operator: &str, n| if operator.ends_with('=') { Included(n) } else { Excluded(n) };
    let first = terms.first().ok_or("Invalid member in numeric match: ]")?;
    let operator =
        first.as_str().ok_or_else(|| format!("Invalid member in numeric match: {first}"))?;
    let n = match operator {
        "=" => number(1, "equals")?,
        "<" | "<=" | ">" | ">=" => number(1, operator)?,
        _ => return Err(format!("Unrecognized numeric range operator: {operator}")),
    };
    let limit = bound(operator, n);
    let second = match (operator, terms.get(2)) {
        ("=", None) => return Ok((limit, limit)),
        ("<" | "<=", None) => return Ok((Unbounded, limit)),
        (_, None) => return Ok((limit, Unbounded)),
        (">" | ">=", Some(Value::String(second))) => second.as_str(),
        (">" | ">=", Some(other)) => return Err(format!("Bad value in numeric range: {other}")),
        _ => return Err("Too many elements in numeric expression".into()),
    };
    if !matches!(second, "<" | "<=") {
        return Err(format!("Bad numeric range operator: {second}"));
    }
    match number(3, second)? {
        top if top <= n => Err("Bottom must be less than top".into()),
        _ if terms.len() > 4 => Err("Too many terms in numeric range expression".into()),
        top => Ok((limit, bound(second, top))),
    }
}
