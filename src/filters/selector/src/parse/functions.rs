//! ActiveMQ's built-in functions.

use super::{Expr, Kind, Parsed, Parser};
use crate::regex::Regex;
use crate::token::{Token, syntax};
use crate::{REGEXES_MAX, SelectorError};

/// The first argument of INLIST.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum List {
    /// MAKELIST, or the list after IN in an SQL filter.
    Values(Vec<Expr>),
    /// SPLIT: a text, its separator, and the limit of Java's `String.split`.
    Split(Box<Expr>, Regex, Option<Box<Expr>>),
}

impl Parser<'_> {
    /// The name of the function whose call begins here, in capitals.
    pub(super) fn function(&self) -> Option<String> {
        match (self.peek(), self.tokens.get(self.at + 1)) {
            (Token::Name(name), Some((Token::Sign("("), _))) => Some(name.to_ascii_uppercase()),
            _ => None,
        }
    }

    /// Parses a call of the function `name`.
    pub(super) fn call(&mut self, name: &str) -> Parsed {
        let arguments: fn(&mut Self) -> Parsed = match name {
            "REGEX" => Parser::regex_arguments,
            "REPLACE" => Parser::replace_arguments,
            "INLIST" => Parser::inlist_arguments,
            _ => {
                let expected = "REGEX, REPLACE or INLIST (with MAKELIST or SPLIT as its list)";
                return Err(self.unexpected(expected));
            }
        };
        self.at += 2;
        let call = self.deeper(arguments)?;
        self.expect(&Token::Sign(")"), ") after the last argument")?;
        Ok(call)
    }

    fn regex_arguments(&mut self) -> Parsed {
        let regex = self.regex(Regex::matcher)?;
        self.comma()?;
        Ok(Expr::Regex(regex, Box::new(self.or()?)))
    }

    fn replace_arguments(&mut self) -> Parsed {
        let text = self.argument(Kind::Text, "a string")?;
        self.comma()?;
        let regex = self.regex(Regex::separator)?;
        self.comma()?;
        Ok(Expr::Replace(text, regex, self.argument(Kind::Text, "a string")?))
    }

    fn inlist_arguments(&mut self) -> Parsed {
        let list = match self.function().as_deref() {
            Some("MAKELIST") => self.values()?,
            Some("SPLIT") => self.split()?,
            _ => return Err(self.unexpected("MAKELIST or SPLIT")),
        };
        self.expect(&Token::Sign(")"), ") after the last argument")?;
        self.comma()?;
        Ok(Expr::InList(list, Box::new(self.or()?)))
    }

    fn values(&mut self) -> Result<List, SelectorError> {
        self.at += 2;
        let mut values = vec![self.or()?];
        while self.takes_sign(",") {
            values.push(self.or()?);
        }
        Ok(List::Values(values))
    }

    fn split(&mut self) -> Result<List, SelectorError> {
        self.at += 2;
        let text = self.argument(Kind::Text, "a string")?;
        self.comma()?;
        let separator = self.regex(Regex::separator)?;
        let limit = self.takes_sign(",").then(|| self.argument(Kind::Number, "a number"));
        Ok(List::Split(text, separator, limit.transpose()?))
    }

    fn argument(&mut self, kind: Kind, expected: &str) -> Result<Box<Expr>, SelectorError> {
        let at = self.at;
        let argument = self.or()?;
        self.want(&argument, at, kind, expected)?;
        Ok(Box::new(argument))
    }

    fn comma(&mut self) -> Result<(), SelectorError> {
        self.expect(&Token::Sign(","), "a comma and another argument")
    }

    /// Only a literal is accepted: one from a header would be compiled for each message.
    fn regex(
        &mut self,
        compile: fn(&str) -> Result<Regex, String>,
    ) -> Result<Regex, SelectorError> {
        let place = self.place();
        let text = self.text("a regular expression in single quotes")?;
        self.regexes += 1;
        if self.regexes > REGEXES_MAX {
            let expected = format!("at most {REGEXES_MAX} in a selector");
            return Err(syntax(self.text, place, "another regular expression", &expected));
        }
        compile(&text)
            .map_err(|why| SelectorError::Regex { at: self.text[..place].chars().count() + 1, why })
    }
}
