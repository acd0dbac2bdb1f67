//! Message selectors of JMS (Jakarta Messaging 3.1, section 3.8.1): conditions on the headers of a
//! message, in a part of SQL-92's syntax.
//!
//! ```
//! use isthmus_selector::{Selector, Value};
//!
//! let selector = Selector::parse("kind IN ('car', 'bike') AND price BETWEEN 10 AND 20").unwrap();
//! let header = |name: &str| match name {
//!     "kind" => Some(Value::String("car".into())),
//!     "price" => Some(Value::Int(15)),
//!     _ => None,
//! };
//! assert!(selector.matches(&header));
//! ```
//!
//! A header that a message lacks is NULL. A comparison with NULL is unknown, neither true nor
//! false, and a message matches only if the whole condition is true. Comparing values of different
//! types is false, for `<>` too.
//!
//! Beyond the specification, names may be in double quotes (`"content-type" = 'a/b'`), and
//! ActiveMQ's extensions are understood: comments, `%`, functions, prefixes and more identifiers.
//! Operators also follow ActiveMQ where it departs from SQL, unless the selector is
//! [untyped](Selector::untyped). `docs/reference/filters.md` has the rules.

mod compiled;
mod eval;
mod like;
mod message;
mod parse;
mod regex;
pub mod sql;
mod token;
mod value;

use std::sync::Arc;

use thiserror::Error;

pub use compiled::CompiledSelector;
pub use message::{Selected, binding_filter, matches};
pub use value::Value;

/// Maximum length of a selector in bytes.
pub const BYTES_MAX: usize = 16 * 1024;

/// Maximum nesting of parentheses, NOTs and signs.
pub const DEPTH_MAX: usize = 64;

/// Maximum number of patterns that search for something between two `%`. One with a `_` there
/// counts as [`MASKED_PASSES`](like::MASKED_PASSES) patterns for each 64 characters, as it takes
/// that long.
const PASSES_MAX: usize = 1024;

/// Maximum number of regular expressions.
const REGEXES_MAX: usize = 16;

/// A condition on the headers of a message.
#[derive(Clone, Debug, PartialEq)]
pub struct Selector {
    /// As it was written, for operators.
    text: Arc<str>,
    expr: parse::Expr,
    /// How many headers are looked up and compared.
    operands: usize,
    /// How often a header is searched from beginning to end.
    passes: usize,
    /// How many regular expressions it has.
    regexes: usize,
    /// What its prefix says about comparing strings with numbers and booleans, if it has one.
    converts_strings: Option<bool>,
    /// See [`Selector::untyped`].
    is_untyped: bool,
    /// Whether it depends on when a message arrived.
    reads_time: bool,
}

/// Why a selector was refused.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum SelectorError {
    /// The syntax is wrong.
    #[error("at character {at}: found {found}, expected {expected}")]
    Syntax {
        /// The position in characters, counted from 1.
        at: usize,
        /// What is there.
        found: String,
        /// What should be there.
        expected: String,
    },
    /// It is too long.
    #[error("the selector has {bytes} bytes, more than the maximum of {BYTES_MAX}")]
    TooLong {
        /// Its length.
        bytes: usize,
    },
    /// It is nested too deeply.
    #[error("at character {at}: more than {DEPTH_MAX} nested parentheses, NOTs and signs")]
    TooDeep {
        /// The position in characters, counted from 1.
        at: usize,
    },
    /// A regular expression is invalid or too large.
    #[error("at character {at}: invalid regular expression: {why}")]
    Regex {
        /// The position in characters, counted from 1.
        at: usize,
        /// What is wrong with it.
        why: String,
    },
    /// Its patterns would take too long.
    #[error(
        "at character {at}: too many patterns with _ between two %: the maximum is {}, and a longer \
         one counts once for each 64 characters",
        PASSES_MAX / like::MASKED_PASSES
    )]
    TooSlow {
        /// The position in characters, counted from 1.
        at: usize,
    },
}

impl Selector {
    /// Parses a selector.
    ///
    /// # Errors
    /// If the syntax is wrong, or the selector is too long or would take too long.
    pub fn parse(text: &str) -> Result<Selector, SelectorError> {
        if text.len() > BYTES_MAX {
            return Err(SelectorError::TooLong { bytes: text.len() });
        }
        parse::parse(text)
    }

    /// The same selector for a client that has only strings. It ignores `typed-selectors`.
    #[must_use]
    pub fn untyped(self) -> Selector {
        Selector { is_untyped: true, ..self }
    }

    /// Whether a message matches. `header` returns its header of a name.
    pub fn matches<'m>(&self, header: &dyn Fn(&str) -> Option<Value<'m>>) -> bool {
        self.evaluate(header, false)
    }

    fn evaluate<'m>(
        &self,
        header: &dyn Fn(&str) -> Option<Value<'m>>,
        like_activemq: bool,
    ) -> bool {
        eval::Evaluator { header, like_activemq }.truth(&self.expr) == Some(true)
    }

    /// How long [`matches`](Selector::matches) takes at most, roughly, in nanoseconds, for a
    /// message with `header_bytes` of headers.
    pub fn takes_ns(&self, header_bytes: u32) -> u64 {
        let bytes = u64::from(header_bytes);
        // Measured: 50 ns to look up a header, a comparison at 32 bytes a nanosecond, a search at
        // 3.
        let plain = self.operands as u64 * (50 + bytes / 32) + self.passes as u64 * bytes / 3;
        // An estimate for a regular expression that its fastest engine cannot match.
        plain + self.regexes as u64 * 100 * bytes.min(regex::SEARCHED_BYTES_MAX as u64)
    }
}

#[cfg(test)]
mod tests;
