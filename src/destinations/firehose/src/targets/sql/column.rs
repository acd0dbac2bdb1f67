//! Turns a JSON value into the text that a PostgreSQL column's type reads.

use serde::de::IgnoredAny;
use serde_json::value::RawValue;

use super::time::TimeColumn;
use crate::json;

/// PostgreSQL's limit.
const DIMENSIONS_MAX: usize = 6;

#[derive(Clone, Debug, Default)]
pub(crate) struct Column {
    pub(crate) name: String,
    pub(crate) is_array: bool,
    /// Whether its type, or that of its elements, is `json` or `jsonb`.
    pub(crate) is_json: bool,
    pub(crate) has_default: bool,
    /// `GENERATED ALWAYS AS IDENTITY`: a value can be inserted, but not updated.
    pub(crate) is_identity: bool,
    pub(crate) time: Option<TimeColumn>,
}

impl Column {
    pub(super) fn normalize(&self, text: String) -> Result<String, String> {
        match &self.time {
            Some(time) => {
                time.normalize(text).map_err(|why| format!("the value for {} {why}", self.name))
            }
            None => Ok(text),
        }
    }

    /// `None` for null.
    pub(super) fn text(&self, value: &RawValue) -> Result<Option<String>, String> {
        if self.is_array && value.get().starts_with('[') {
            return self.array(value, DIMENSIONS_MAX).map(Some);
        }
        let Some(text) = json::text(value)? else { return Ok(None) };
        let keeps_quotes = self.is_json && !self.is_array && value.get().starts_with('"');
        if keeps_quotes && !is_serialized(&text) {
            return Ok(Some(value.get().to_owned()));
        }
        self.normalize(text).map(Some)
    }

    fn array(&self, value: &RawValue, dimensions: usize) -> Result<String, String> {
        let inner = dimensions.checked_sub(1).ok_or_else(|| {
            format!("the array for {} has more than {DIMENSIONS_MAX} dimensions", self.name)
        })?;
        let quoted =
            |text: &str| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
        let elements: Vec<&RawValue> =
            serde_json::from_str(value.get()).map_err(|error| error.to_string())?;
        let elements = elements.into_iter().map(|element| match element.get() {
            "null" => Ok("NULL".to_owned()),
            text if self.is_json => Ok(quoted(text)),
            text if text.starts_with('[') => self.array(element, inner),
            _ => Ok(quoted(&self.normalize(json::text(element)?.unwrap_or_default())?)),
        });
        Ok(format!("{{{}}}", elements.collect::<Result<Vec<_>, String>>()?.join(",")))
    }
}

/// Producers that serialize an object or an array into a string rely on its being parsed.
fn is_serialized(text: &str) -> bool {
    text.trim_start().starts_with(['{', '[']) && serde_json::from_str::<IgnoredAny>(text).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_follow_the_type_of_the_column() {
        for (is_array, is_json, value, expected) in [
            (false, false, "[1, 2]", "[1, 2]"),
            (false, true, r#""123""#, r#""123""#),
            (false, true, r#""{\"a\":1}""#, r#"{"a":1}"#),
            (true, false, r#"[["a\"\\", null], ["NULL", 1]]"#, r#"{{"a\"\\",NULL},{"NULL","1"}}"#),
            (true, false, r#""{a,b}""#, "{a,b}"),
            (true, true, r#"["a", [1]]"#, r#"{"\"a\"","[1]"}"#),
        ] {
            let column = Column { is_array, is_json, ..Column::default() };
            let text = column.text(serde_json::from_str(value).expect("JSON"));
            assert_eq!(text, Ok(Some(expected.to_owned())));
        }
    }
}
