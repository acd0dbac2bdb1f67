//! The JSON objects in a query's stream of rejected records.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;

/// One object has this much of a body. Escaped for JSON, it still fits a result.
const PART_BYTES: usize = 128 << 10;
const ERROR_BYTES: usize = 1_000;

/// Why a record was rejected.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Reason {
    /// It arrived behind the watermark.
    Late,
    /// Its body does not fit the columns.
    Unreadable,
    /// An expression failed, or its result cannot be written.
    Failed,
}

/// Where a rejected record came from.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Source<'a> {
    /// The table that read it.
    pub table: &'a str,
    /// Its stream or shard.
    pub partition: &'a str,
    /// Its position there.
    pub offset: u64,
    /// Its routing key or partition key.
    pub key: &'a str,
}

#[derive(Serialize)]
struct Object<'a> {
    reason: Reason,
    error: &'a str,
    #[serde(flatten)]
    source: Option<Source<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    body: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    body_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    part: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    parts: Option<usize>,
}

/// The objects for one record. A large body takes several, because its source may keep no copy.
pub fn objects(
    reason: Reason,
    error: &str,
    source: Option<Source<'_>>,
    body: &[u8],
) -> Vec<String> {
    let (text, mut ranges, mut start) = (str::from_utf8(body).ok(), Vec::new(), 0);
    while start < body.len() || ranges.is_empty() {
        let end = body.len().min(start + PART_BYTES);
        let end = text.map_or(end, |text| text.floor_char_boundary(end));
        ranges.push(std::mem::replace(&mut start, end)..end);
    }
    let parts = Some(ranges.len()).filter(|parts| *parts > 1);
    let objects = ranges.into_iter().zip(1..).map(|(range, part)| Object {
        reason,
        error: &error[..error.floor_char_boundary(ERROR_BYTES)],
        source,
        body: text.map(|text| &text[range.clone()]),
        body_base64: text.is_none().then(|| STANDARD.encode(&body[range])),
        part: parts.and(Some(part)),
        parts,
    });
    objects.map(|object| serde_json::to_string(&object).expect("its keys are strings")).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn read(body: &[u8]) -> Vec<Value> {
        let objects = objects(Reason::Late, "why", None, body);
        objects.iter().map(|text| serde_json::from_str(text).expect("JSON")).collect()
    }

    #[test]
    fn a_body_is_kept_whole() {
        assert_eq!(read(b""), [json!({ "reason": "late", "error": "why", "body": "" })]);
        let text = "€".repeat(100_000);
        let parts = read(text.as_bytes());
        assert_eq!(String::from_iter(parts.iter().filter_map(|it| it["body"].as_str())), text);
        assert_eq!((&parts[2]["part"], &parts[0]["parts"]), (&json!(3), &json!(3)));
        let bytes = vec![0xFF; PART_BYTES + 1];
        let decode = |it: &Value| STANDARD.decode(it["body_base64"].as_str()?).ok();
        assert_eq!(Vec::from_iter(read(&bytes).iter().filter_map(decode).flatten()), bytes);
    }
}
