//! The parsers of numbers, times, patterns and JSON paths. The first byte selects an expression. A
//! pattern and texts follow, separated by NUL.

#![no_main]

#[path = "../tests/queries/broker.rs"]
mod broker;

use isthmus_query_protocol::JobKind;
use isthmus_sql::job::execute;

/// `?` is the pattern.
const EXPRESSIONS: [&str; 14] = [
    "TRY_CAST(s AS INT), TRY_CAST(s AS DECIMAL(38, 9)), ROUND(TRY_CAST(s AS DOUBLE), 2)",
    "TO_DATE(s), TO_TIMESTAMP(s)",
    "TO_TIMESTAMP(s, ?)",
    "UNIX_TIMESTAMP(s, ?)",
    "DATE_FORMAT(TIMESTAMP '2026-01-04 15:04:05', ?)",
    "CONVERT_TZ('2026-03-29 02:30:00', s, s)",
    "JSON_VALUE(s, ?), JSON_QUERY(s, ?)",
    "JSON_VALUE(s, '$'), JSON_QUERY(s, '$')",
    "JSON_EXISTS(?, '$' || s)",
    "s LIKE ? ESCAPE '!'",
    "? SIMILAR TO s",
    "REGEXP_EXTRACT(?, s, 1)",
    "REGEXP_REPLACE(s, ?, '-')",
    "SPLIT_INDEX(s, ?, 1), LPAD(s, 5, ?), SUBSTRING(s, -3, 2)",
];

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let Some((choice, input)) = input.split_first() else { return };
    let input = String::from_utf8_lossy(input);
    let pattern = input.split('\0').next().unwrap_or_default().replace('\'', "''");
    let selected = EXPRESSIONS[usize::from(*choice) % EXPRESSIONS.len()];
    let sql = format!(
        "CREATE TABLE t (s STRING) WITH ('connector' = 'stream', 'stream' = 'a', 'format' = 'raw',
           'scan.bounded.mode' = 'latest-offset');
         SELECT {} FROM t",
        selected.replace('?', &format!("'{pattern}'"))
    );
    let texts = input.split('\0').map(Vec::from).collect();
    let mut broker = broker::Broker::new(vec![("a", texts)], 100);
    let _ = execute(&sql, JobKind::Preview, &mut broker);
});
