//! Errors with their position in the SQL.

use std::sync::LazyLock;

use arrow::error::ArrowError;
use datafusion_common::{DataFusionError, Diagnostic, SchemaError, Span};
use indexmap::IndexSet;
use isthmus_query_protocol::Problem;
use regex::{Captures, Regex};
use sqlparser::parser::ParserError;
use sqlparser::tokenizer::{self, Location};

use crate::output::type_name;

/// A problem at `location`. Line 0 means that the position is unknown.
pub fn at(location: Location, message: impl Into<String>) -> Problem {
    let known = |number| (location.line > 0).then_some(number);
    Problem { message: message.into(), line: known(location.line), column: known(location.column) }
}

/// A problem that has no position.
pub fn plain(message: String) -> Problem {
    at(Location::empty(), message)
}

/// A planning error that keeps its position on the way through DataFusion.
pub fn located(span: tokenizer::Span, message: impl Into<String>) -> DataFusionError {
    let message = message.into();
    let diagnostic = Diagnostic::new_error(message.clone(), Span::try_from_sqlparser_span(span));
    DataFusionError::Plan(message).with_diagnostic(diagnostic)
}

/// The parser has its position only in its text.
pub fn of_parser(error: ParserError, fallback: Location) -> Problem {
    let text = match error {
        ParserError::TokenizerError(text) | ParserError::ParserError(text) => text,
        ParserError::RecursionLimitExceeded => "the statement is nested too deeply".into(),
    };
    let positioned = text.rsplit_once(" at Line: ").and_then(|(message, position)| {
        let (line, column) = position.split_once(", Column: ")?;
        Some(at(Location::new(line.parse().ok()?, column.parse().ok()?), message))
    });
    positioned.unwrap_or_else(|| at(fallback, text))
}

pub fn of_planner(error: &DataFusionError, statement: Location) -> Problem {
    let first = error.iter().next().unwrap_or(error);
    let span = first.diagnostic().or(error.diagnostic()).and_then(|diagnostic| diagnostic.span);
    let location = span.map_or(statement, |span| Location::new(span.start.line, span.start.column));
    at(location, explanation(first))
}

/// Replaces DataFusion's advice where it does not apply here.
fn explanation(error: &DataFusionError) -> String {
    if let DataFusionError::SchemaError(cause, _) = error.find_root()
        && let SchemaError::FieldNotFound { field, valid_fields } = &**cause
    {
        let names: IndexSet<_> = valid_fields.iter().map(|it| it.name.as_str()).take(30).collect();
        return format!(
            "there is no column '{}' among {}. Names are case-sensitive, and text takes single quotes",
            field.flat_name(),
            Vec::from_iter(names).join(", ")
        );
    }
    let diagnostic = error.diagnostic().map(|diagnostic| &diagnostic.message);
    match diagnostic.filter(|message| message.contains("GROUP BY")) {
        Some(message) => message.clone(),
        None => text(error),
    }
}

/// The cause of `error`, without the names of the stages that it passed through.
pub fn text(error: &DataFusionError) -> String {
    let message = match error.find_root() {
        DataFusionError::NotImplemented(what) => format!("not supported: {}", without_dump(what)),
        DataFusionError::Internal(what) => without_dump(what),
        DataFusionError::SQL(cause, _) => of_parser((**cause).clone(), Location::empty()).message,
        DataFusionError::ArrowError(cause, _) => match &**cause {
            ArrowError::DivideByZero => "division by zero".into(),
            ArrowError::ArithmeticOverflow(what)
            | ArrowError::CastError(what)
            | ArrowError::ComputeError(what)
            | ArrowError::CsvError(what)
            | ArrowError::InvalidArgumentError(what)
            | ArrowError::JsonError(what)
            | ArrowError::ParseError(what) => {
                what.replace("Parser error: ", "").replace("a Decimal128 of", "a DECIMAL of")
            }
            other => other.to_string(),
        },
        DataFusionError::Plan(what) => wrong_arguments(what).unwrap_or_else(|| without_dump(what)),
        root => root.message().into_owned(),
    };
    with_sql_types(&message)
}

fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("it is valid")
}

/// DataFusion lists a function's signatures as Rust values.
fn wrong_arguments(message: &str) -> Option<String> {
    let (_, call) = message.split_once("the given name and argument types '")?;
    let (name, types) = call.split_once("'. ")?.0.split_once('(')?;
    Some(format!(
        "{} does not take ({types}: check the arguments, or add a CAST",
        name.to_uppercase()
    ))
}

/// Cuts a message where DataFusion prints a syntax tree, and keeps the name of its root.
fn without_dump(message: &str) -> String {
    static DUMP: LazyLock<Regex> = LazyLock::new(|| {
        regex(r#"(?s)['\[]?(?:Some\()?\[?\b([A-Z]\w+)(?:(?:\(\[?\w+)* \{ \w+:|\("[^"]*"\)).*"#)
    });
    static LITERAL: LazyLock<Regex> =
        LazyLock::new(|| regex(r#"\b(?:U?Int\d+|Float\d+|Utf8|Boolean)\(("[^"]*"|[^()]*)\)"#));
    let message = (LITERAL.replace_all(message, "$1"))
        .replace("Unsupported ast node in sqltorel:", "an expression of the kind")
        .replace("Unsupported ast node", "a table of the kind")
        .replace("Invalid argument error: ", "");
    DUMP.replace(&message, "$1").replace(".\n", ". ")
}

/// Replaces Arrow's names of types, except in quotes, which hold the user's text.
fn with_sql_types(message: &str) -> String {
    static TYPES: LazyLock<Regex> = LazyLock::new(|| {
        let plain = r"(?:U?Int|Float|Date)\d+\b|(?:Large)?Utf8(?:View)?\b|Boolean\b";
        let inner = r"[^()]*(?:\([^()]*(?:\([^()]*\)[^()]*)*\)[^()]*)*";
        let complex = format!(
            r"(?:Decimal128|Timestamp|Time\d+|Interval|Duration|FixedSizeBinary|List|Struct)\({inner}\)"
        );
        regex(&format!(r#"\B'[^']*'|"[^"]*"|\b(?:{plain}|{complex})"#))
    });
    let name = |found: &Captures<'_>| {
        found[0].parse().map_or_else(|_| found[0].into(), |it| type_name(&it))
    };
    TYPES.replace_all(message, name).into_owned()
}
