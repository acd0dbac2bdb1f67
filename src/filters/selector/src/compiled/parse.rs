//! Reads the text of a compiled selector. It takes the terms that RabbitMQ's JMS client writes, and
//! no other Erlang.

use std::cmp::Ordering;

use super::{Operator, Term};
use crate::PASSES_MAX;
use crate::like::Pattern;

/// A term is about four times as long as its selector.
const BYTES_MAX: usize = 4 * crate::BYTES_MAX;

/// Each AND or OR of a chain nests one level deeper.
const DEPTH_MAX: usize = 256;

const OPERATORS: [(&str, Operator); 12] = [
    ("and", Operator::And),
    ("or", Operator::Or),
    ("=", Operator::Compare(Ordering::is_eq)),
    ("<>", Operator::Compare(Ordering::is_ne)),
    ("<", Operator::Compare(Ordering::is_lt)),
    ("<=", Operator::Compare(Ordering::is_le)),
    (">", Operator::Compare(Ordering::is_gt)),
    (">=", Operator::Compare(Ordering::is_ge)),
    ("+", Operator::Add),
    ("-", Operator::Subtract),
    ("*", Operator::Multiply),
    ("/", Operator::Divide),
];

pub(super) fn parse(text: &str) -> Result<Term, String> {
    if text.len() > BYTES_MAX {
        return Err(format!("it has {} bytes, more than the maximum of {BYTES_MAX}", text.len()));
    }
    let mut parser = Parser { rest: text, passes: 0 };
    parser.whole().map_err(|expected| {
        let at = text[..text.len() - parser.rest.len()].chars().count() + 1;
        format!("at character {at}: expected {expected}")
    })
}

/// The error is what was expected at the parser's position.
type Parsed<T> = Result<T, String>;

struct Parser<'a> {
    rest: &'a str,
    /// How often headers are searched for the patterns so far.
    passes: usize,
}

impl<'a> Parser<'a> {
    fn whole(&mut self) -> Parsed<Term> {
        let term = self.term(0)?;
        self.expect(".")?;
        if self.rest.trim_start().is_empty() { Ok(term) } else { Err("the end".to_owned()) }
    }

    fn is_at(&mut self, token: &str) -> bool {
        self.rest = self.rest.trim_start();
        self.rest.starts_with(token)
    }

    fn take(&mut self, token: &str) -> bool {
        let is_there = self.is_at(token);
        if is_there {
            self.rest = &self.rest[token.len()..];
        }
        is_there
    }

    fn expect(&mut self, token: &str) -> Parsed<()> {
        if self.take(token) { Ok(()) } else { Err(format!("`{token}`")) }
    }

    fn take_while(&mut self, belongs: impl Fn(char) -> bool) -> &'a str {
        let (taken, rest) =
            self.rest.split_at(self.rest.find(|c| !belongs(c)).unwrap_or(self.rest.len()));
        self.rest = rest;
        taken
    }

    fn term(&mut self, depth: usize) -> Parsed<Term> {
        if depth > DEPTH_MAX {
            return Err(format!("at most {DEPTH_MAX} nested operators"));
        }
        if !self.take("{") {
            return self.literal();
        }
        let name = self.atom()?;
        self.expect(",")?;
        let term = match name {
            "ident" => Term::Header(self.text()?),
            _ => {
                let first = self.term(depth + 1)?;
                self.operation(name, first, depth + 1)?
            }
        };
        self.expect("}")?;
        Ok(term)
    }

    /// Reads the operands after the first.
    fn operation(&mut self, name: &str, first: Term, depth: usize) -> Parsed<Term> {
        let mut next = || self.expect(",").and_then(|()| self.term(depth));
        let term = match name {
            "not" => return Ok(Term::Not(Box::new(first))),
            "is_null" | "not_null" => Term::IsNull(Box::new(first)),
            "between" | "not_between" => Term::Between(Box::new([first, next()?, next()?])),
            "in" | "not_in" => Term::In(Box::new(first), self.texts()?),
            "like" | "not_like" => Term::Like(Box::new(first), self.pattern()?),
            _ => {
                let known = OPERATORS.iter().find(|(known, _)| *known == name);
                let (_, operator) = known.ok_or("an operator of JMS selectors")?;
                let operands = if matches!(name, "+" | "-") && self.is_at("}") {
                    [Term::Int(0), first]
                } else {
                    self.expect(",")?;
                    [first, self.term(depth)?]
                };
                Term::Binary(*operator, Box::new(operands))
            }
        };
        Ok(if name.starts_with("not_") { Term::Not(Box::new(term)) } else { term })
    }

    fn literal(&mut self) -> Parsed<Term> {
        if self.is_at("<<") {
            return self.text().map(Term::Text);
        }
        if self.rest.starts_with(|c: char| c.is_ascii_digit() || c == '-') {
            return self.number();
        }
        let truth = self.atom().ok().and_then(|atom| atom.parse().ok());
        truth.map(Term::Bool).ok_or_else(|| "a tuple, a binary, a number or a boolean".to_owned())
    }

    fn number(&mut self) -> Parsed<Term> {
        let start = self.rest;
        // A dot at its end is that of the whole term.
        let text = self.take_while(|c| c.is_ascii_digit() || "+-.eE".contains(c));
        let text = text.trim_end_matches('.');
        self.rest = &start[text.len()..];
        let number = text.parse().map(Term::Int).or_else(|_| text.parse().map(Term::Float));
        number.map_err(|_| "a number".to_owned())
    }

    fn atom(&mut self) -> Parsed<&'a str> {
        if self.take("'") {
            let atom = self.take_while(|c| c != '\'');
            return self.expect("'").map(|()| atom);
        }
        match self.take_while(|c| c.is_ascii_lowercase() || c == '_') {
            "" => Err("an atom".to_owned()),
            atom => Ok(atom),
        }
    }

    fn text(&mut self) -> Parsed<String> {
        self.expect("<<")?;
        self.expect("\"")?;
        let mut text = String::new();
        loop {
            text.push_str(self.take_while(|c| c != '"' && c != '\\'));
            let Some(escaped) = self.rest.strip_prefix('\\') else { break };
            if !escaped.starts_with(['"', '\\']) {
                return Err("a quote or a backslash after the backslash".to_owned());
            }
            text.push_str(&escaped[..1]);
            self.rest = &escaped[1..];
        }
        self.expect("\"")?;
        self.expect(">>").map(|()| text)
    }

    fn texts(&mut self) -> Parsed<Vec<String>> {
        self.expect(",")?;
        self.expect("[")?;
        let mut texts = Vec::new();
        while !self.take("]") {
            if !texts.is_empty() {
                self.expect(",")?;
            }
            texts.push(self.text()?);
        }
        Ok(texts)
    }

    fn pattern(&mut self) -> Parsed<Pattern> {
        self.expect(",")?;
        let text = self.text()?;
        self.expect(",")?;
        let escape = if self.is_at("<<") {
            Some(self.text()?.parse().map_err(|_| "one escape character")?)
        } else if self.atom()? == "no_escape" {
            None
        } else {
            return Err("an escape character or no_escape".to_owned());
        };
        let pattern =
            Pattern::new(&text, escape).ok_or("a character after the pattern's escape")?;
        self.passes += pattern.passes();
        if self.passes > PASSES_MAX {
            return Err("fewer patterns that search between two %".to_owned());
        }
        Ok(pattern)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use super::super::CompiledSelector;
    use super::*;

    #[test]
    fn errors_say_what_is_expected_where() {
        for (text, error) in [
            ("", "at character 1: expected a tuple, a binary, a number or a boolean"),
            ("'true'", "at character 7: expected `.`"),
            ("1. 2.", "at character 3: expected the end"),
            ("{'xor',1,2}.", "at character 9: expected an operator of JMS selectors"),
            ("{'=',<<\"é", "at character 10: expected `\"`"),
            (
                "{'like',<<\"\">>,<<\"\">>,<<\"ab\">>}.",
                "at character 31: expected one escape character",
            ),
        ] {
            assert_eq!(parse(text).expect_err(text), error);
        }
    }

    #[test]
    fn nesting_is_limited() {
        let nested =
            |depth| format!("{}'true'{}.", "{'or','false',".repeat(depth), "}".repeat(depth));
        let deepest = CompiledSelector::parse(&nested(DEPTH_MAX)).expect("within the limit");
        assert!(deepest.matches(&HashMap::new()));
        assert!(parse(&nested(DEPTH_MAX + 1)).expect_err("too deep").contains("nested"));
    }
}
