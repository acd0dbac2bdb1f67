//! The entry point of the fuzz target.

use std::sync::Arc;

use bytes::Bytes;
use hyper::Response;
use isthmus_outbound::aws::kpl;
use jiff::tz::TimeZone;
use md5::{Digest, Md5};
use serde_json::{Value, json};

use crate::compression::Compression;
use crate::jq::Query;
use crate::parquet::Conversion;
use crate::prefix::Prefix;
use crate::processors::{Processors, Splitter, lambda};
use crate::settings::Kind;
use crate::targets::search;
use crate::targets::sql::batch::Writer;
use crate::targets::sql::column::Column;
use crate::targets::sql::command::tokens;
use crate::targets::sql::options::LoadOptions;
use crate::targets::sql::time::TimeColumn;
use crate::targets::sql::triggers::Triggers;
use crate::{Destination, Plan, QueuedRecord, Record, TableSchema};

const COLUMNS: &str = r#"[
    {"Name": "a", "Type": "array<struct<a:decimal(9,2),b:map<string,array<timestamp>>>>"},
    {"Name": "b", "Type": "varchar(3)"}, {"Name": "c", "Type": "date"}, {"Name": "d", "Type": "int"}
]"#;

/// Feeds `bytes` to every parser of this crate: its first line as a setting, and the rest as a record
/// or a response.
///
/// # Panics
/// If a parser does, if a stored destination changes, or if a valid schema cannot be written.
pub fn parse(bytes: &[u8]) {
    let mut parts = bytes.splitn(2, |byte| *byte == b'\n');
    let setting = String::from_utf8_lossy(parts.next().unwrap_or_default());
    let data = Bytes::copy_from_slice(parts.next().unwrap_or_default());

    let request: Value = serde_json::from_str(&setting).unwrap_or_default();
    if let Ok(destination) = Destination::from_request(&request) {
        let stored = destination.stored();
        let again = Destination::from_stored(&stored.settings, stored.secrets.as_deref());
        assert_eq!(again.map(|it| it.description()), Ok(destination.description()));
        destination.updated(&serde_json::from_slice(&data).unwrap_or_default()).ok();
    }
    Prefix::of_data(&setting).ok();
    Prefix::of_errors(&setting, "").ok();
    if let (Ok(query), Ok(record)) = (Query::parse(&setting), serde_json::from_slice(&data)) {
        query.evaluate("a", &record).ok();
    }
    query_functions(&setting, &data);
    lambda::decode_base64(&setting);
    QueuedRecord::decode(&data).ok();
    load_rows(&setting, &data);
    kpl::rekey(&[&b"\xf3\x89\x9a\xc2"[..], &data, &Md5::digest(&data)[..]].concat().into(), "a");
    search::results::read_response(&Response::new(data.clone()), &[None, Some("a".into())]).ok();
    process(&setting, &data);
}

/// Random bytes are rarely options, so `data` is also read in each format.
fn load_rows(setting: &str, data: &[u8]) {
    let zone = (data.len() % 3 == 1).then_some(TimeZone::fixed(jiff::tz::offset(1)));
    let time = Some(TimeColumn { unit: None, zone, ignores_offset: true });
    let triggers = Triggers { exist: data.len().is_multiple_of(2), may_route: false };
    let kinds = [("a", false, false), ("b", false, true), ("c", true, false), ("d", true, true)];
    let columns = kinds.map(|(name, is_array, is_json)| Column {
        name: name.into(),
        is_array,
        is_json,
        has_default: is_json,
        is_identity: is_array,
        time: time.clone(),
    });
    for options in [setting, "", "csv", "json 'auto'", "json 'auto' on conflict (a) do update"] {
        let Ok(options) = tokens(options).and_then(|it| LoadOptions::of(&it)) else { continue };
        let writer = Writer::new(&["t".into()], &options, columns.to_vec(), triggers);
        writer.statement(&Vec::from_iter(writer.prepare(0, data)));
    }
}

/// Random bytes are rarely a query, so `setting` also becomes the argument of each form of jq.
fn query_functions(setting: &str, data: &[u8]) {
    let argument = Value::from(setting);
    let record = serde_json::from_slice::<Value>(data)
        .unwrap_or_else(|_| String::from_utf8_lossy(data).into());
    for pipeline in [
        setting.to_owned(),
        format!("\"{setting}\""),
        format!("strptime({argument}) | mktime | todate"),
        format!("strftime({argument})"),
        format!("sub({argument}; .a // .b)"),
        format!("split({argument})[1:] | join({argument})"),
        format!("ltrimstr({argument}) + rtrimstr({argument})"),
    ] {
        if let Ok(query) = Query::parse(&format!("{{a: {pipeline}}}")) {
            query.evaluate("a", &record).ok();
        }
    }
}

fn process(setting: &str, data: &Bytes) {
    let parameter =
        |name: &str, value: &str| json!([{"ParameterName": name, "ParameterValue": value}]);
    let unpacking = json!({"Enabled": true, "Processors": [
        {"Type": "Decompression"},
        {"Type": "CloudWatchLogProcessing", "Parameters": parameter("DataMessageExtraction", "true")},
        {"Type": "RecordDeAggregation", "Parameters": parameter("SubRecordType", "JSON")},
    ]});
    let compressed = Compression::Gzip.compress("", [&data[..]].into_iter());
    let records =
        [data.clone(), compressed.into()].map(|data| Record { data, ..Record::default() });
    let plan = Arc::new(Plan { records: records.into(), ..Plan::default() });
    let take = |processors| Splitter::new(&plan, &Arc::new(processors)).take(usize::MAX).items;
    take(Processors::read(Kind::S3, &unpacking).expect("valid"));
    let mut items = take(Processors::default());
    lambda::read_result(data, &items, 1).ok();

    let conversion = |deserializer: Value| {
        Conversion::read(&json!({
            "SchemaConfiguration": {},
            "InputFormatConfiguration": {"Deserializer": deserializer},
            "OutputFormatConfiguration": {},
        }))
    };
    let conversion = conversion(json!({"HiveJsonSerDe": {"TimestampFormats": [setting]}}))
        .or_else(|_| conversion(json!({"OpenXJsonSerDe": {}})));
    let schema = TableSchema::parse(&json!([{"Name": "a", "Type": setting}]).to_string());
    let schema = schema.or_else(|_| TableSchema::parse(COLUMNS)).expect("valid");
    assert!(!conversion.expect("valid").convert(&schema, &mut items).0.is_empty());
}

#[cfg(test)]
mod tests {
    #[test]
    fn valid_input_passes() {
        for input in [
            "map<date,array<binary>>\n{\"a\":{\"2020-01-01\":[\"AA==\"]}}",
            "{a: .a[1:]}\n{\"a\":\"xyz\",\"b\":\"long text\",\"c\":0}",
            "%d %b %Y %z\n9 Aug 2019 +02:00",
            "(?<a>é)|\naéb",
            r#"{"S3DestinationConfiguration":{"RoleARN":"r","BucketARN":"arn:aws:s3:::b"}}"#,
        ] {
            super::parse(input.as_bytes());
        }
    }
}
