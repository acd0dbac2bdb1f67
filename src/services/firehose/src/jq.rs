//! The subset of jq that `MetadataExtractionQuery` may use: an object whose values are pipelines of
//! paths and a few functions. It has no loops, so its cost is bounded by the record's size.

use std::borrow::Cow;

use jiff::Timestamp;
use jiff::fmt::strtime;
use jiff::tz::TimeZone;
use serde_json::Value;

const STEPS_MAX: usize = 200;

const SUPPORTED: &str = "supported is an object such as {id: .a.b, day: .time | strftime(\"%d\")} \
    with paths, slices, / NUMBER, // DEFAULT, strftime, tostring, tonumber, floor, fromdate, \
    todate, ascii_downcase and ascii_upcase";

#[derive(Clone, Debug)]
enum Step {
    Member(String),
    Index(i64),
    Slice(Option<i64>, Option<i64>),
    Divide(f64),
    Default(Value),
    Strftime(String),
    ToString,
    ToNumber,
    Floor,
    FromDate,
    Downcase,
    Upcase,
}

#[derive(Clone, Debug)]
pub(crate) struct Query(Vec<(String, Vec<Step>)>);

impl Query {
    pub(crate) fn parse(text: &str) -> Result<Query, String> {
        let mut parser = Parser { rest: text };
        let Some(query) = parser.object().filter(|_| parser.rest.trim().is_empty()) else {
            let at = text.len() - parser.rest.trim_start().len() + 1;
            return Err(format!("unsupported syntax at position {at}; {SUPPORTED}"));
        };
        if query.0.iter().map(|(_, steps)| steps.len()).sum::<usize>() > STEPS_MAX {
            return Err(format!("the query has more than {STEPS_MAX} steps"));
        }
        Ok(query)
    }

    pub(crate) fn has(&self, key: &str) -> bool {
        self.0.iter().any(|(name, _)| name == key)
    }

    /// The value of the partition key `key` for `record`.
    pub(crate) fn evaluate(&self, key: &str, record: &Value) -> Result<String, String> {
        let steps = self.0.iter().rfind(|(name, _)| name == key).map_or(&[][..], |(_, s)| s);
        let value = steps.iter().try_fold(Cow::Borrowed(record), |value, step| match value {
            Cow::Borrowed(value) => step.apply(value),
            Cow::Owned(value) => step.apply(&value).map(|new| Cow::Owned(new.into_owned())),
        });
        match value.as_deref() {
            None => Err(format!("the query for '{key}' does not fit the types in the record")),
            Some(Value::Null) => Err(format!("the partition key '{key}' is missing or null")),
            Some(Value::Array(_) | Value::Object(_)) => {
                Err(format!("the partition key '{key}' is an array or an object"))
            }
            Some(value) => Ok(to_text(value)),
        }
    }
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
                let text = value.as_str()?;
                let length = text.chars().count() as i64;
                let place = |at: i64| (if at < 0 { at + length } else { at }).clamp(0, length);
                let (from, to) = (from.map_or(0, place), to.map_or(length, place));
                String::from_iter(text.chars().take(to as usize).skip(from as usize)).into()
            }
            (Step::Default(default), Value::Null | Value::Bool(false)) => default.clone(),
            (Step::Default(_), _) | (Step::ToNumber, Value::Number(_)) => {
                return found(Some(value));
            }
            (Step::Divide(divisor), _) => (value.as_f64()? / divisor).into(),
            (Step::Strftime(format), _) => strftime(format, value.as_f64()?)?.into(),
            (Step::ToString, _) => to_text(value).into(),
            (Step::ToNumber, _) => Value::Number(value.as_str()?.parse().ok()?),
            (Step::Floor, _) => value.as_f64()?.floor().into(),
            (Step::FromDate, _) => value.as_str()?.parse::<Timestamp>().ok()?.as_second().into(),
            (Step::Downcase, _) => value.as_str()?.to_ascii_lowercase().into(),
            (Step::Upcase, _) => value.as_str()?.to_ascii_uppercase().into(),
        }))
    }
}

fn strftime(format: &str, seconds: f64) -> Option<String> {
    let time = Timestamp::from_second(seconds.floor() as i64).ok()?;
    strtime::format(format, &time.to_zoned_datetime(TimeZone::UTC)).ok()
}

/// After an error, `rest` begins where it is.
struct Parser<'q> {
    rest: &'q str,
}

impl<'q> Parser<'q> {
    fn eat(&mut self, token: &str) -> bool {
        self.rest.trim_start().strip_prefix(token).map(|rest| self.rest = rest).is_some()
    }

    fn expect(&mut self, token: &str) -> Option<()> {
        self.eat(token).then_some(())
    }

    fn take(&mut self, fits: impl Fn(char) -> bool) -> &'q str {
        let (taken, rest) =
            self.rest.split_at(self.rest.find(|c| !fits(c)).unwrap_or(self.rest.len()));
        self.rest = rest;
        taken
    }

    fn word(&mut self) -> &'q str {
        self.take(|char| char.is_ascii_alphanumeric() || char == '_')
    }

    fn number<N: std::str::FromStr>(&mut self) -> Option<N> {
        self.rest = self.rest.trim_start();
        self.take(|char| char.is_ascii_digit() || matches!(char, '-' | '.')).parse().ok()
    }

    fn string(&mut self) -> Option<String> {
        let rest = Some(self.rest.trim_start()).filter(|rest| rest.starts_with('"'))?;
        let mut strings = serde_json::Deserializer::from_str(rest).into_iter();
        let string = strings.next()?.ok()?;
        self.rest = &rest[strings.byte_offset()..];
        Some(string)
    }

    fn name(&mut self) -> Option<String> {
        self.string().or_else(|| Some(self.word().to_owned()).filter(|word| !word.is_empty()))
    }

    fn object(&mut self) -> Option<Query> {
        self.expect("{")?;
        let mut members = Vec::new();
        loop {
            self.rest = self.rest.trim_start();
            let name = self.name()?;
            let steps = match self.eat(":") {
                true => self.pipeline()?,
                false => vec![Step::Member(name.clone())],
            };
            members.push((name, steps));
            if !self.eat(",") {
                return self.expect("}").map(|()| Query(members));
            }
        }
    }

    /// Every operator applies to all that precedes it, so parentheses only need to match.
    fn pipeline(&mut self) -> Option<Vec<Step>> {
        let (mut steps, mut open) = (Vec::new(), 0_usize);
        loop {
            while self.eat("(") {
                open += 1;
            }
            self.term(&mut steps)?;
            // `/` binds more tightly than `//`, so after that it would divide only the default.
            let mut may_divide = true;
            loop {
                if open > 0 && self.eat(")") {
                    (open, may_divide) = (open - 1, true);
                } else if self.eat("//") {
                    let text = self.string().map(Value::String);
                    steps.push(Step::Default(text.or_else(|| self.number().map(Value::Number))?));
                    may_divide = false;
                } else if may_divide && self.eat("/") {
                    steps.push(Step::Divide(self.number().filter(|by: &f64| by.is_normal())?));
                } else {
                    break;
                }
            }
            if !self.eat("|") {
                return (open == 0).then_some(steps);
            }
        }
    }

    fn term(&mut self, steps: &mut Vec<Step>) -> Option<()> {
        if self.eat(".") {
            steps.extend(self.name().map(Step::Member));
            return self.path(steps);
        }
        self.rest = self.rest.trim_start();
        let start = self.rest;
        steps.push(match self.word() {
            "strftime" => {
                self.expect("(")?;
                let format = self.string().filter(|format| strftime(format, 0.0).is_some())?;
                self.expect(")")?;
                Step::Strftime(format)
            }
            "todate" | "todateiso8601" => Step::Strftime("%Y-%m-%dT%H:%M:%SZ".into()),
            "fromdate" | "fromdateiso8601" => Step::FromDate,
            "tostring" => Step::ToString,
            "tonumber" => Step::ToNumber,
            "floor" => Step::Floor,
            "ascii_downcase" => Step::Downcase,
            "ascii_upcase" => Step::Upcase,
            _ => {
                self.rest = start;
                return None;
            }
        });
        Some(())
    }

    fn path(&mut self, steps: &mut Vec<Step>) -> Option<()> {
        loop {
            if self.eat("[") {
                steps.push(match (self.string(), self.number::<i32>().map(i64::from)) {
                    (Some(name), None) => Step::Member(name),
                    (None, from) if self.eat(":") => {
                        Step::Slice(from, self.number::<i32>().map(i64::from))
                    }
                    (None, Some(index)) => Step::Index(index),
                    _ => return None,
                });
                self.expect("]")?;
            } else if self.eat(".") {
                steps.push(Step::Member(self.name()?));
            } else {
                return Some(());
            }
        }
    }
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
    fn a_key_must_be_a_scalar() {
        for pipeline in [": .missing", ": .a", ": .k.b", ": .iso | strftime(\"%Y\")"] {
            assert!(evaluated(pipeline).expect_err(pipeline).contains("'k'"), "{pipeline}");
        }
    }

    #[test]
    fn the_rest_of_jq_is_refused() {
        for pipeline in [": repeat(.)", ": .a[]", ": ..", ": .k + 1", ": (.k", ": .k // 4 / 2"] {
            assert!(evaluated(pipeline).expect_err(pipeline).contains("position"), "{pipeline}");
        }
    }
}
