use bytes::Bytes;
use parquet::file::reader::{FileReader, SerializedFileReader};
use serde_json::json;

use super::*;
use crate::plan::Origin;

fn schema(types: &[(&str, &str)]) -> Result<TableSchema, Invalid> {
    let columns = Vec::from_iter(types.iter().map(|(name, of)| json!({"Name": name, "Type": of})));
    TableSchema::parse(&json!({"Table": {"StorageDescriptor": {"Columns": columns}}}).to_string())
}

/// The file's rows, and the messages of the error records.
fn converted(
    types: &[(&str, &str)],
    openx: &Value,
    records: &[&str],
) -> (Vec<String>, Vec<String>) {
    let conversion = Conversion::read(&json!({
        "SchemaConfiguration": {},
        "InputFormatConfiguration": {"Deserializer": {"OpenXJsonSerDe": openx}},
        "OutputFormatConfiguration": {},
    }));
    let (conversion, schema) = (conversion.expect("valid"), schema(types).expect("valid"));
    let mut items = Vec::from_iter(records.iter().map(|record| Item {
        origin: Origin::default(),
        partition_key: Bytes::new(),
        data: Bytes::copy_from_slice(record.as_bytes()),
        keys: Vec::new(),
    }));
    let (first, _) = conversion.convert(&schema, &mut items.clone());
    let (file, errors) = conversion.convert(&schema, &mut items);
    assert!(first == file, "a repeat has other bytes");
    let reader = SerializedFileReader::new(Bytes::from(file)).expect("a Parquet file");
    let rows = reader.get_row_iter(None).expect("rows").map(|row| row.expect("a row").to_string());
    (rows.collect(), errors.iter().map(|error| error.reason.message.clone()).collect())
}

#[test]
fn null_and_empty_differ_at_every_level() {
    let types = [("a", "array<struct<m:map<int,array<string>>, n:decimal(5,2)>>"), ("z", "int")];
    let records = [
        r#"{}{"a":[],"z":1}"#,
        r#"{"a":[null,{},{"m":{}},{"m":{"1":["x",null],"2":[],"3":null},"n":-1.5}]}"#,
    ];
    assert_eq!(
        converted(&types, &json!({}), &records).0,
        [
            "{a: null, z: null}",
            "{a: [], z: 1}",
            r#"{a: [null, {m: null, n: null}, {m: {}, n: null}, {m: {1 -> ["x", null], 2 -> [], 3 -> null}, n: -1.50}], z: null}"#,
        ]
    );
}

#[test]
fn a_bad_record_leaves_nothing_in_the_file() {
    let types = [("s", "string"), ("a", "array<int>")];
    let records =
        [r#"{"s":"bad"}{"s":"bad","a":[1,"x"]}"#, "", "[]", r#"{"s":{"k": 1},"a":["2"]}"#];
    let (rows, errors) = converted(&types, &json!({}), &records);
    assert_eq!(rows, [r#"{s: "{"k": 1}", a: [2]}"#]);
    assert!(errors.len() == 3 && errors[0].starts_with("a: expected a whole number"), "{errors:?}");
}

#[test]
fn the_options_of_openx_match_keys_with_columns() {
    let types = [("up", "int"), ("a_b", "int"), ("ts", "int")];
    let record = [r#"{"UP":1,"a.b":2,"timestamp":3}"#];
    assert_eq!(converted(&types, &json!({}), &record).0, ["{up: 1, a_b: null, ts: null}"]);
    let options = json!({"CaseInsensitive": false, "ConvertDotsInJsonKeysToUnderscores": true, "ColumnToJsonKeyMappings": {"ts": "timestamp"}});
    assert_eq!(converted(&types, &options, &record).0, ["{up: null, a_b: 2, ts: 3}"]);
}

#[test]
fn every_valid_schema_can_be_written() {
    for precision in 1..=38 {
        let schema = schema(&[("d", &format!("DECIMAL({precision}, 1)"))]).expect("valid");
        assert!(schema.to_parquet().is_ok(), "{precision}");
        assert_eq!(TableSchema::parse(&schema.to_json().to_string()), Ok(schema));
    }
    let deep = "array<".repeat(100_000);
    for of in [
        "",
        "int8",
        "decimal(39)",
        "struct<>",
        "struct<a:int,A:int>",
        "map<array<int>,int>",
        "uniontype<int>",
        &deep,
    ] {
        assert!(schema(&[("c", of)]).expect_err("invalid").0.contains("column c"));
    }
}
