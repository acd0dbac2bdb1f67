//! The subset of jq that `MetadataExtractionQuery` may use: an object whose values are pipelines of
//! paths and a few functions. It has no loops, so its cost is bounded by the record's size.

mod parser;
mod time;

use std::borrow::Cow;

use jiff::Timestamp;
use regex::Regex;
use serde_json::Value;

/// Limits for the steps that make values larger. A chain of them could grow exponentially.
const TEXT_BYTES_MAX: usize = 64 << 10;
const PARTS_MAX: usize = 4_096;

#[derive(Clone, Debug)]
enum Step {
    Member(String),
    Index(i64),
    Slice(Option<i64>, Option<i64>),
    Divide(f64),
    Literal(Value),
    /// The operands of `//`.
    Alternatives(Vec<Vec<Step>>),
    Sum(Vec<Vec<Step>>),
    /// The replacement gets an object with the named groups.
    Sub(Regex, Vec<Step>),
    Split(String),
    Join(String),
    TrimPrefix(String),
    TrimSuffix(String),
    Strptime(time::Format),
    Mktime,
    Strftime(String),
    ToString,
    ToNumber,
    Floor,
    FromDate,
    Downcase,
    Upcase,
}

#[derive(Clone, Debug)]
pub(crate) struct Query {
    keys: Vec<(String, Vec<Step>)>,
}

impl Query {
    pub(crate) fn parse(text: &str) -> Result<Query, String> {
        parser::parse(text)
    }

    pub(crate) fn has(&self, key: &str) -> bool {
        self.keys.iter().any(|(name, _)| name == key)
    }

    /// The value of the partition key `key` for `record`.
    pub(crate) fn evaluate(&self, key: &str, record: &Value) -> Result<String, String> {
        let steps = self.keys.iter().rfind(|(name, _)| name == key).map_or(&[][..], |(_, s)| s);
        match run(steps, record).as_deref() {
            None => Err(format!(
                "the query for '{key}' does not fit the types, formats or sizes in the record"
            )),
            Some(Value::Null) => Err(format!("the partition key '{key}' is missing or null")),
            Some(Value::Array(_) | Value::Object(_)) => {
                Err(format!("the partition key '{key}' is an array or an object"))
            }
            Some(value) => Ok(to_text(value)),
        }
    }
}

fn run<'v>(steps: &[Step], input: &'v Value) -> Option<Cow<'v, Value>> {
    steps.iter().try_fold(Cow::Borrowed(input), |value, step| match value {
        Cow::Borrowed(value) => step.apply(value),
        Cow::Owned(value) => step.apply(&value).map(|new| Cow::Owned(new.into_owned())),
    })
}

/// Like jq, this writes 1.0 as 1.
fn to_text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Number(number) if number.is_f64() => number.as_f64().unwrap_or_default().to_string(),
        other => other.to_string(),
    }
}

impl Step {
    /// `None` if `value` has the wrong type.
    fn apply<'v>(&self, value: &'v Value) -> Option<Cow<'v, Value>> {
        let found = |found: Option<&'v Value>| Some(Cow::Borrowed(found.unwrap_or(&Value::Null)));
        Some(Cow::Owned(match (self, value) {
            (Step::Member(_) | Step::Index(_) | Step::Slice(..), Value::Null) => Value::Null,
            (Step::Member(name), _) => return found(value.as_object()?.get(name)),
            (Step::Index(index), _) => {
                let items = value.as_array()?;
                let index = if *index < 0 { index + items.len() as i64 } else { *index };
                return found(usize::try_from(index).ok().and_then(|index| items.get(index)));
            }
            (Step::Slice(from, to), _) => {
                let range = |length: usize| {
                    let length = length as i64;
                    let place = |at: i64| (if at < 0 { at + length } else { at }).clamp(0, length);
                    from.map_or(0, place) as usize..to.map_or(length, place) as usize
                };
                if let Value::Array(items) = value {
                    items.get(range(items.len())).unwrap_or_default().into()
                } else {
                    let chars = value.as_str()?.chars();
                    let range = range(chars.clone().count());
                    String::from_iter(chars.take(range.end).skip(range.start)).into()
                }
            }
            (Step::Literal(literal), _) => literal.clone(),
            (Step::Alternatives(operands), _) => {
                let mut result = Cow::Borrowed(&Value::Null);
                for steps in operands {
                    if matches!(*result, Value::Null | Value::Bool(false)) {
                        result = run(steps, value)?;
                    }
                }
                return Some(result);
            }
            (Step::Sum(operands), _) => operands
                .iter()
                .try_fold(Value::Null, |sum, steps| add(sum, &*run(steps, value)?))?,
            (Step::Sub(regex, replacement), _) => substitute(value.as_str()?, regex, replacement)?,
            (Step::Split(separator), _) => split(value.as_str()?, separator)?,
            (Step::Join(separator), _) => join(value.as_array()?, separator)?,
            (Step::TrimPrefix(prefix), Value::String(text)) => {
                text.strip_prefix(prefix).unwrap_or(text).into()
            }
            (Step::TrimSuffix(suffix), Value::String(text)) => {
                text.strip_suffix(suffix).unwrap_or(text).into()
            }
            (Step::TrimPrefix(_) | Step::TrimSuffix(_), _) | (Step::ToNumber, Value::Number(_)) => {
                return found(Some(value));
            }
            (Step::Strptime(format), _) => format.read(value.as_str()?)?,
            (Step::Mktime, _) => time::mktime(value)?.into(),
            (Step::Divide(divisor), _) => (value.as_f64()? / divisor).into(),
            (Step::Strftime(format), _) => {
                let seconds = value.as_f64().or_else(|| Some(time::mktime(value)? as f64))?;
                time::strftime(format, seconds)?.into()
            }
            (Step::ToString, _) => to_text(value).into(),
            (Step::ToNumber, _) => Value::Number(value.as_str()?.parse().ok()?),
            (Step::Floor, _) => value.as_f64()?.floor().into(),
            (Step::FromDate, _) => value.as_str()?.parse::<Timestamp>().ok()?.as_second().into(),
            (Step::Downcase, _) => value.as_str()?.to_ascii_lowercase().into(),
            (Step::Upcase, _) => value.as_str()?.to_ascii_uppercase().into(),
        }))
    }
}

fn concatenate(parts: &[&str]) -> Option<Value> {
    let bytes: usize = parts.iter().map(|part| part.len()).sum();
    (bytes <= TEXT_BYTES_MAX).then(|| parts.concat().into())
}

fn add(left: Value, right: &Value) -> Option<Value> {
    match (left, right) {
        (Value::Null, right) => Some(right.clone()),
        (left, Value::Null) => Some(left),
        (Value::String(left), Value::String(right)) => concatenate(&[&left, right]),
        (left, right) => Some((left.as_f64()? + right.as_f64()?).into()),
    }
}

fn substitute(text: &str, regex: &Regex, replacement: &[Step]) -> Option<Value> {
    if text.len() > TEXT_BYTES_MAX {
        return None;
    }
    let Some(groups) = regex.captures(text) else { return Some(text.into()) };
    let names = regex.capture_names().flatten();
    let named = Value::from_iter(names.map(|name| (name, groups.name(name).map(|it| it.as_str()))));
    let (found, new) = (groups.get(0)?, add("".into(), &*run(replacement, &named)?)?);
    concatenate(&[&text[..found.start()], new.as_str()?, &text[found.end()..]])
}

fn split(text: &str, separator: &str) -> Option<Value> {
    let keeps_empty = !text.is_empty() && !separator.is_empty();
    let parts = text.split(separator).filter(|part| keeps_empty || !part.is_empty());
    let parts = Vec::from_iter(parts.take(PARTS_MAX + 1));
    (text.len() <= TEXT_BYTES_MAX && parts.len() <= PARTS_MAX).then(|| parts.into())
}

fn join(items: &[Value], separator: &str) -> Option<Value> {
    let mut text = String::new();
    for (at, item) in items.iter().enumerate() {
        text.push_str(if at == 0 { "" } else { separator });
        match item {
            Value::Null => {}
            Value::Array(_) | Value::Object(_) => return None,
            scalar => text.push_str(&to_text(scalar)),
        }
        if text.len() > TEXT_BYTES_MAX {
            return None;
        }
    }
    Some(text.into())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn evaluated(pipeline: &str) -> Result<String, String> {
        let record = json!({
            "k": 7, "a": {"b-c": ["x", "Y"]}, "s": 1_565_382_027, "ms": 1_565_382_027_500_u64,
            "iso": "2019-08-09T20:20:27Z", "n": "12", "f": 1.0,
        });
        Query::parse(&format!("{{other: .z, k{pipeline}}}"))?.evaluate("k", &record)
    }

    #[test]
    fn pipelines_give_what_jq_gives() {
        for (pipeline, expected) in [
            ("", "7"),
            (":.a.\"b-c\"[0]", "x"),
            (": .a[\"b-c\"][-1] | ascii_downcase", "y"),
            (": .s| strftime(\"%Y/%m/%d\")", "2019/08/09"),
            (": (.ms / 1000 | floor | todate)", "2019-08-09T20:20:27Z"),
            (": .iso | fromdateiso8601 | strftime(\"%H\")", "20"),
            (": .iso[:4]", "2019"),
            (": (.no.such // \"none\")", "none"),
            (": (.k // 0) / 2", "3.5"),
            (": .n | tonumber / 4 | tostring", "3"),
            (": .f", "1"),
        ] {
            assert_eq!(evaluated(pipeline).as_deref(), Ok(expected), "{pipeline}");
        }
    }

    #[test]
    fn values_and_nesting_are_bounded() {
        for step in ["| . + .", r#"| split("x") | tostring"#, r#"| sub("(?<a>.*)"; .a + .a)"#] {
            let growing = format!(": .iso | . + . | split(\"\") | tostring {}", step.repeat(16));
            assert!(evaluated(&growing).expect_err(step).contains("sizes"), "{step}");
        }
        let nested = format!(": {}.k{}", "(".repeat(2_000), ")".repeat(2_000));
        assert!(evaluated(&nested).expect_err("too deep").contains("position"));
    }

    #[test]
    fn a_key_must_be_a_scalar() {
        for pipeline in [": .missing", ": .a", ": .k.b", ": .iso | strftime(\"%Y\")"] {
            assert!(evaluated(pipeline).expect_err(pipeline).contains("'k'"), "{pipeline}");
        }
    }

    #[test]
    fn the_rest_of_jq_is_refused() {
        for pipeline in
            [": repeat(.)", ": .a[]", ": ..", ": .k * 2", ": (.k", ": \"a", ": strptime(\"%f\")"]
        {
            assert!(evaluated(pipeline).expect_err(pipeline).contains("position"), "{pipeline}");
        }
    }
}
