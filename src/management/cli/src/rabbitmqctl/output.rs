//! RabbitMQ's output formats.

use clap::{Args, ValueEnum};
use serde_json::{Value, json};

use crate::say;
use crate::table::printable;

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum Formatter {
    Table,
    Json,
    Csv,
}

#[derive(Clone, Copy, Args)]
pub(super) struct Output {
    /// Omit informational messages
    #[arg(short, long, global = true)]
    quiet: bool,
    /// Omit informational messages and table headers
    #[arg(short, long, global = true)]
    silent: bool,
    /// Omit table headers
    #[arg(long, global = true)]
    no_table_headers: bool,
    /// The output format
    #[arg(long, global = true, value_enum, default_value = "table")]
    formatter: Formatter,
}

impl Output {
    pub(super) fn is_json(self) -> bool {
        self.formatter == Formatter::Json
    }

    pub(super) fn without_headers(self) -> Output {
        Output { no_table_headers: true, ..self }
    }

    pub(super) fn info(self, text: &str) {
        if !(self.quiet || self.silent || self.is_json()) {
            say(text);
        }
    }

    /// Announces a command.
    pub(super) fn banner(self, text: &str) {
        self.info(&format!("{text} ..."));
    }

    /// The result of a check.
    pub(super) fn passed(self, text: &str) {
        match self.is_json() {
            true => say(&json!({ "result": "ok", "message": text }).to_string()),
            false => say(text),
        }
    }

    /// The result of a change.
    pub(super) fn changed(self, node: &str) {
        if self.is_json() {
            say(&json!({ "node": node, "result": "ok" }).to_string());
        }
    }

    pub(super) fn table(self, columns: &[&str], rows: &[Vec<Value>]) {
        if self.is_json() {
            let object = |row: &Vec<Value>| {
                let fields = columns
                    .iter()
                    .zip(row)
                    .map(|(name, value)| format!("\"{name}\":{}", typed(value)));
                format!("{{{}}}\n", join(fields, ","))
            };
            let start = if rows.is_empty() { "[" } else { "[\n" };
            return say(&format!("{start}{}]", join(rows.iter().map(object), ",")));
        }
        let has_header = !(rows.is_empty() || self.silent || self.no_table_headers);
        let header = has_header.then(|| Vec::from_iter(columns.iter().map(|name| json!(name))));
        for row in header.iter().chain(rows) {
            let cells = row.iter().map(text);
            say(&match self.formatter {
                Formatter::Csv => {
                    join(cells.map(|cell| format!("\"{}\"", cell.replace('"', "\"\""))), ",")
                }
                _ => join(cells, "\t"),
            });
        }
    }
}

pub(super) fn join(parts: impl Iterator<Item = String>, separator: &str) -> String {
    Vec::from_iter(parts).join(separator)
}

/// A value as text. Tables are written as Erlang lists of pairs.
pub(super) fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => printable(text),
        Value::Array(items) => format!("[{}]", join(items.iter().map(text), ", ")),
        Value::Object(fields) => {
            let pairs = fields.iter().map(|(name, value)| {
                let value = if value.is_object() { text(value) } else { value.to_string() };
                format!("{{{},{value}}}", json!(name))
            });
            format!("[{}]", join(pairs, ","))
        }
        other => other.to_string(),
    }
}

/// A value as JSON. Tables are lists of name, AMQP type and value.
fn typed(value: &Value) -> Value {
    let kind = |value: &Value| match value {
        Value::Null => "void",
        Value::Bool(_) => "bool",
        Value::Number(number) => match number.as_i64().map(i32::try_from) {
            Some(Ok(_)) => "signedint",
            Some(Err(_)) => "long",
            None => "double",
        },
        Value::String(_) => "longstr",
        Value::Array(_) => "array",
        Value::Object(_) => "table",
    };
    match value {
        Value::Null => "".into(),
        Value::Object(fields) => {
            fields.iter().map(|(name, value)| json!([name, kind(value), typed(value)])).collect()
        }
        other => other.clone(),
    }
}
