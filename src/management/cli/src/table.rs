//! Tables for people.

use serde::Serialize;
use serde_json::{Value, json};

/// A table as text: `table!(queues, |queue| { "name" => queue.name, "ready" => queue.ready })`.
/// A cell is anything that serializes.
macro_rules! table {
    ($rows:expr, |$row:pat_param| { $($heading:expr => $cell:expr),+ $(,)? }) => {
        $crate::table::render(
            &[$($heading),+],
            &Vec::from_iter($rows.iter().map(|$row| vec![$(::serde_json::json!($cell)),+])),
        )
    };
}
pub(super) use table;

/// A table with these column headings. Numbers are right-aligned.
pub(super) fn render(columns: &[&str], rows: &[Vec<Value>]) -> String {
    let cells: Vec<Vec<String>> =
        rows.iter().map(|row| row.iter().map(json_cell).collect()).collect();
    let is_number = |column: usize| {
        !rows.is_empty() && rows.iter().all(|row| row[column].is_number() || row[column].is_null())
    };
    let is_number = Vec::from_iter((0..columns.len()).map(is_number));
    let mut out = String::new();
    let headings = columns.iter().map(|heading| (*heading).to_owned()).collect();
    let all: Vec<&Vec<String>> = std::iter::once(&headings).chain(&cells).collect();
    let widths: Vec<usize> = (0..columns.len())
        .map(|column| all.iter().map(|row| row[column].chars().count()).max().unwrap_or(0))
        .collect();
    for row in all {
        let line = row.iter().enumerate().map(|(column, text)| {
            let room = " ".repeat(widths[column] - text.chars().count());
            if is_number[column] { room + text } else { text.clone() + &room }
        });
        out.push_str(line.collect::<Vec<_>>().join("  ").trim_end());
        out.push('\n');
    }
    out
}

/// One line for each field of a JSON object that has a value, beginning with its name.
pub(super) fn properties(object: &Value) -> String {
    let mut rows = Vec::from_iter(object.as_object().into_iter().flatten());
    // The API's `_details` are rates for charts.
    rows.retain(|(key, value)| {
        !(value.is_null() || json_cell(value).is_empty() || key.ends_with("_details"))
    });
    rows.sort_by_key(|(key, _)| *key != "name");
    let width = rows.iter().map(|(key, _)| key.len()).max().unwrap_or(0);
    let lines = rows.iter().map(|(key, value)| {
        format!("{:width$}  {}", printable(&key.replace('_', " ")), json_cell(value))
    });
    Vec::from_iter(lines).join("\n")
}

/// A value in one line. Users choose names and bodies: control characters, with which terminals can
/// be made to do things, are escaped.
pub(super) fn cell(value: &(impl Serialize + ?Sized)) -> String {
    json_cell(&json!(value))
}

fn json_cell(value: &Value) -> String {
    let text = match value {
        Value::Null => "-".to_owned(),
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(json_cell).collect::<Vec<_>>().join(","),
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

/// `text` as one word for a shell.
pub(super) fn shell_word(text: &str) -> String {
    let text = printable(text);
    let is_plain = text.chars().all(|c| c.is_alphanumeric() || "/._-:".contains(c));
    if is_plain { text } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_name_is_one_word_for_a_shell() {
        assert_eq!(["news:1", "Ann's jobs"].map(super::shell_word), ["news:1", r"'Ann'\''s jobs'"]);
    }

    #[test]
    fn columns_are_aligned() {
        let rows = [("jobs", 7, Some(0.5)), ("a\u{1b}[2J", 1200, None)];
        let text = |rows: &[(&str, u32, Option<f64>)]| table!(rows, |row| { "name" => row.0, "messages" => row.1, "rate" => row.2 });
        assert_eq!(
            text(&rows),
            "name        messages  rate\n\
             jobs               7   0.5\n\
             a\\u{1b}[2J      1200     -\n"
        );
        assert_eq!(text(&[]), "name  messages  rate\n");
    }
}
