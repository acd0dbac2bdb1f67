//! Tables for people.

use serde_json::Value;

/// A table with a row for each of `rows`. A column has a heading and the field that it shows; a dot
/// in the field leads into an object. Numbers are on the right.
pub(super) fn text(rows: &[Value], columns: &[(&str, &str)]) -> String {
    let cells: Vec<Vec<String>> = rows
        .iter()
        .map(|row| columns.iter().map(|(_, field)| cell(at(row, field))).collect())
        .collect();
    let is_number = |column: usize| {
        let mut values = rows.iter().map(|row| at(row, columns[column].1)).peekable();
        values.peek().is_some() && values.all(|value| value.is_number() || value.is_null())
    };
    let mut out = String::new();
    let headings = columns.iter().map(|(heading, _)| (*heading).to_owned()).collect();
    let all: Vec<&Vec<String>> = std::iter::once(&headings).chain(&cells).collect();
    let widths: Vec<usize> = (0..columns.len())
        .map(|column| all.iter().map(|row| row[column].chars().count()).max().unwrap_or(0))
        .collect();
    for row in all {
        let line = row.iter().enumerate().map(|(column, text)| {
            let room = " ".repeat(widths[column] - text.chars().count());
            if is_number(column) { room + text } else { text.clone() + &room }
        });
        out.push_str(line.collect::<Vec<_>>().join("  ").trim_end());
        out.push('\n');
    }
    out
}

fn at<'v>(row: &'v Value, field: &str) -> &'v Value {
    field.split('.').fold(row, |value, name| &value[name])
}

/// A value in one line. Users choose names and bodies: control characters, with which terminals can
/// be made to do things, are escaped.
pub(super) fn cell(value: &Value) -> String {
    let text = match value {
        Value::Null => "-".to_owned(),
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(cell).collect::<Vec<_>>().join(","),
        Value::Object(fields) if fields.is_empty() => String::new(),
        other => other.to_string(),
    };
    printable(&text)
}

/// `text` with its control characters escaped.
pub(super) fn printable(text: &str) -> String {
    let plain =
        |c: char| if c.is_control() { c.escape_default().to_string() } else { c.to_string() };
    text.chars().map(plain).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn columns_are_aligned() {
        let rows = [
            json!({ "name": "jobs", "messages": 7, "stats": { "rate": 0.5 } }),
            json!({ "name": "a\u{1b}[2J", "messages": 1200 }),
        ];
        let columns = [("name", "name"), ("messages", "messages"), ("rate", "stats.rate")];
        assert_eq!(
            text(&rows, &columns),
            "name        messages  rate\n\
             jobs               7   0.5\n\
             a\\u{1b}[2J      1200     -\n"
        );
        assert_eq!(text(&[], &columns), "name  messages  rate\n");
    }
}
