//! Parses a query. From the loosest to the tightest, the operators are `|`, `//`, `+` and `/`.

use regex::RegexBuilder;
use serde_json::Value;

use super::time::{Format, strftime};
use super::{Query, Step};

const STEPS_MAX: usize = 200;
const DEPTH_MAX: usize = 64;

/// The memory of a compiled regular expression, and how many a query may have.
const REGEX_BYTES_MAX: usize = 1 << 20;
const REGEXES_MAX: usize = 16;

const SUPPORTED: &str = "supported is an object such as {id: .a.b, day: .time | strftime(\"%d\")} \
    with paths, slices, strings, +, //, / NUMBER, strftime, strptime, mktime, fromdate, todate, \
    tostring, tonumber, floor, split, join, ltrimstr, rtrimstr, ascii_downcase, ascii_upcase, and \
    up to 16 calls of sub without look-around or backreferences";

pub(super) fn parse(text: &str) -> Result<Query, String> {
    let mut parser = Parser { rest: text, depth: 0, regexes: 0 };
    let Some(keys) = parser.object().filter(|_| parser.rest.trim().is_empty()) else {
        let at = text.len() - parser.rest.trim_start().len() + 1;
        return Err(format!("unsupported syntax at position {at}; {SUPPORTED}"));
    };
    if keys.iter().map(|(_, steps)| count(steps)).sum::<usize>() > STEPS_MAX {
        return Err(format!("the query has more than {STEPS_MAX} steps"));
    }
    Ok(Query { keys })
}

fn count(steps: &[Step]) -> usize {
    let count_one = |step: &Step| match step {
        Step::Alternatives(all) => all.iter().map(|steps| count(steps)).sum(),
        Step::Sum(all) => all.iter().map(|steps| count(steps).max(1)).sum(),
        Step::Sub(_, replacement) => 1 + count(replacement),
        _ => 1,
    };
    steps.iter().map(count_one).sum()
}

/// One operand needs no operator.
fn combine(mut operands: Vec<Vec<Step>>, operator: fn(Vec<Vec<Step>>) -> Step) -> Vec<Step> {
    if operands.len() == 1 { operands.remove(0) } else { vec![operator(operands)] }
}

/// After an error, `rest` begins where it is.
struct Parser<'q> {
    rest: &'q str,
    depth: usize,
    regexes: usize,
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

    fn object(&mut self) -> Option<Vec<(String, Vec<Step>)>> {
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
                return self.expect("}").map(|()| members);
            }
        }
    }

    fn pipeline(&mut self) -> Option<Vec<Step>> {
        self.depth = Some(self.depth + 1).filter(|depth| *depth <= DEPTH_MAX)?;
        let mut steps = self.alternatives()?;
        while self.eat("|") {
            steps.extend(self.alternatives()?);
        }
        self.depth -= 1;
        Some(steps)
    }

    /// A pipeline, and the parenthesis that closes it.
    fn enclosed(&mut self) -> Option<Vec<Step>> {
        self.pipeline().filter(|_| self.eat(")"))
    }

    fn alternatives(&mut self) -> Option<Vec<Step>> {
        let mut operands = vec![self.sum()?];
        while self.eat("//") {
            operands.push(self.sum()?);
        }
        Some(combine(operands, Step::Alternatives))
    }

    fn sum(&mut self) -> Option<Vec<Step>> {
        let mut operands = vec![self.quotient()?];
        while self.eat("+") {
            operands.push(self.quotient()?);
        }
        Some(combine(operands, Step::Sum))
    }

    fn quotient(&mut self) -> Option<Vec<Step>> {
        let mut steps = self.term()?;
        while !self.rest.trim_start().starts_with("//") && self.eat("/") {
            steps.push(Step::Divide(self.number().filter(|by: &f64| by.is_normal())?));
        }
        Some(steps)
    }

    fn term(&mut self) -> Option<Vec<Step>> {
        if self.eat(".") {
            let mut steps = Vec::from_iter(self.name().map(Step::Member));
            return self.path(&mut steps).map(|()| steps);
        }
        self.rest = self.rest.trim_start();
        let mut steps = if self.eat("(") {
            self.enclosed()?
        } else if self.rest.starts_with(char::is_alphabetic) {
            let start = self.rest;
            let Some(function) = self.function() else {
                self.rest = start;
                return None;
            };
            vec![function]
        } else {
            match self.eat("\"") {
                true => self.interpolated()?,
                false => vec![Step::Literal(Value::Number(self.number()?))],
            }
        };
        self.path(&mut steps)?;
        Some(steps)
    }

    /// The rest of a string, which may contain `\(PIPELINE)`.
    fn interpolated(&mut self) -> Option<Vec<Step>> {
        let mut parts = Vec::new();
        loop {
            let mut end = 0;
            loop {
                end += match self.rest.as_bytes().get(end..)? {
                    [b'"', ..] | [b'\\', b'(', ..] => break,
                    [b'\\', ..] => 2,
                    _ => 1,
                };
            }
            let text = serde_json::from_str(&format!("\"{}\"", &self.rest[..end])).ok()?;
            parts.push(vec![Step::Literal(text)]);
            self.rest = &self.rest[end..];
            if self.eat("\"") {
                return Some(combine(parts, Step::Sum));
            }
            self.expect("\\(")?;
            parts.push(self.enclosed()?.into_iter().chain([Step::ToString]).collect());
        }
    }

    /// A function's first argument, which `end` follows.
    fn argument(&mut self, end: &str) -> Option<String> {
        self.expect("(")?;
        self.string().filter(|_| self.eat(end))
    }

    fn function(&mut self) -> Option<Step> {
        Some(match self.word() {
            "strftime" => {
                Step::Strftime(self.argument(")").filter(|format| strftime(format, 0.0).is_some())?)
            }
            "todate" | "todateiso8601" => Step::Strftime("%Y-%m-%dT%H:%M:%SZ".into()),
            "fromdate" | "fromdateiso8601" => Step::FromDate,
            "tostring" => Step::ToString,
            "tonumber" => Step::ToNumber,
            "floor" => Step::Floor,
            "ascii_downcase" => Step::Downcase,
            "ascii_upcase" => Step::Upcase,
            "strptime" => Step::Strptime(Format::parse(&self.argument(")")?)?),
            "mktime" => Step::Mktime,
            "split" => Step::Split(self.argument(")")?),
            "join" => Step::Join(self.argument(")")?),
            "ltrimstr" => Step::TrimPrefix(self.argument(")")?),
            "rtrimstr" => Step::TrimSuffix(self.argument(")")?),
            "sub" if self.regexes < REGEXES_MAX => {
                self.regexes += 1;
                let mut regex = RegexBuilder::new(&self.argument(";")?);
                regex.size_limit(REGEX_BYTES_MAX).dfa_size_limit(REGEX_BYTES_MAX);
                Step::Sub(regex.build().ok()?, self.enclosed()?)
            }
            _ => return None,
        })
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
