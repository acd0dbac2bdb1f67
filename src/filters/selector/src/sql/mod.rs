//! SQL filters of AMQP 1.0 (AMQP Filter Expressions 1.0, section 6), as far as RabbitMQ 4.2 supports
//! them on streams. `docs/reference/amqp10.md` describes the language.
//!
//! They share the parser of selectors, but have their own tokens and comparison rules.

mod eval;
mod token;

use std::sync::Arc;

pub use self::eval::Scalar;
use crate::SelectorError;
use crate::parse::{Expr, parse_sql};

/// The fields of the properties section, in wire order.
pub const FIELDS: [&str; 13] = [
    "message-id",
    "user-id",
    "to",
    "subject",
    "reply-to",
    "correlation-id",
    "content-type",
    "content-encoding",
    "absolute-expiry-time",
    "creation-time",
    "group-id",
    "group-sequence",
    "reply-to-group-id",
];

/// A value that a filter looks up for each message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Variable {
    /// The priority in the header section.
    Priority,
    /// The field at this index of [`FIELDS`].
    Field(usize),
    /// An application property.
    Property(String),
    /// The current Unix time in milliseconds.
    Now,
}

/// The operands of SQL filters, except strings and booleans, which are those of selectors.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Operand {
    Int(i128),
    Float(f64),
    Binary(Vec<u8>),
    Variable(Variable),
}

/// A parsed SQL filter.
#[derive(Clone, Debug, PartialEq)]
pub struct SqlFilter {
    text: Arc<str>,
    expr: Expr,
}

impl SqlFilter {
    /// Parses a filter.
    ///
    /// # Errors
    /// If the syntax is wrong, or the filter exceeds a limit.
    pub fn parse(text: &str) -> Result<SqlFilter, SelectorError> {
        let expr = parse_sql(text, token::tokens(text)?)?;
        Ok(SqlFilter { text: text.into(), expr })
    }

    /// The filter as it was written.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Whether a message matches. `look_up` returns `None` for NULL.
    pub fn matches<'a>(&'a self, look_up: &dyn Fn(&Variable) -> Option<Scalar<'a>>) -> bool {
        eval::Evaluator { look_up }.truth(&self.expr) == Some(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(text: &str) -> bool {
        SqlFilter::parse(text).expect("valid").matches(&|variable| match variable {
            Variable::Property(name) if name == "nan" => Some(Scalar::Float(f64::NAN)),
            _ => None,
        })
    }

    #[test]
    fn arithmetic_beyond_128_bits_is_approximate() {
        let min = format!("(-{} - 1)", i128::MAX);
        assert!(matches(&format!("-{min} > 0 AND {min} - 1 < 0 AND {min} * {min} > 0")));
        assert!(matches(&format!("{min} % -1 = 0")));
        assert!(matches("9007199254740993 > 9007199254740992.0"));
    }

    #[test]
    fn numbers_that_are_not_finite_are_null() {
        assert!(matches("[nan] IS NULL"));
        assert!(!matches("1.0E308 * 10 > 0 OR NOT 1.0E308 * 10 > 0"));
        assert!(SqlFilter::parse("1.0E999 > 0").is_err());
    }

    #[test]
    fn errors_name_the_position_and_the_remedy() {
        for (text, expected) in [
            ("a = 1 and b = 2", "at character 7: found 'and', expected a keyword in capitals"),
            ("p.colour = 1", "at character 1: found 'p.colour', expected h.priority"),
            (&"(".repeat(200), "more than 64 nested"),
            (&"+1".repeat(101), "at most 200 tokens"),
            (&"é".repeat(4097), "at most 4096 characters"),
        ] {
            let error = SqlFilter::parse(text).expect_err("invalid").to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
