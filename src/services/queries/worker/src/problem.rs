//! Errors with their position in the SQL.

use datafusion_common::{DataFusionError, Diagnostic, SchemaError, Span};
use indexmap::IndexSet;
use isthmus_query_protocol::Problem;
use sqlparser::parser::ParserError;
use sqlparser::tokenizer::{self, Location};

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
        None => text(error).replace("Utf8", "STRING"),
    }
}

/// The cause of `error`, without the names of the stages that it passed through.
pub fn text(error: &DataFusionError) -> String {
    match error.find_root() {
        DataFusionError::NotImplemented(what) => format!("not supported: {what}"),
        root => root.message().into_owned(),
    }
}
