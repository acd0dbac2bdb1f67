//! Formats, Flink's functions, and what is rejected.

use serde_json::{Value, json};

use super::{Broker, JobKind, TABLES, execute};

/// The results of the last statement, and the reasons and offsets of rejected records.
fn preview(sql: &str, bodies: &[&[u8]]) -> (Vec<Value>, Vec<Value>) {
    let mut broker = Broker::new(vec![("a", bodies.iter().map(|it| it.to_vec()).collect())], 100);
    execute(sql, JobKind::Preview, &mut broker).expect("it runs");
    let (results, rejected): (Vec<_>, _) = broker.results.iter().partition(|it| it.0.is_some());
    let parse = |(_, body): &(_, String)| serde_json::from_str::<Value>(body).expect("JSON");
    let rejected = rejected.into_iter().map(parse).map(|it| json!([it["reason"], it["offset"]]));
    (results.into_iter().map(parse).collect(), rejected.collect())
}

fn table(columns: &str, options: &str) -> String {
    let bounded = "'connector' = 'stream', 'stream' = 'a', 'scan.bounded.mode' = 'latest-offset'";
    format!("CREATE TABLE t ({columns}) WITH ({bounded}{options});")
}

#[test]
fn one_bad_body_does_not_affect_its_neighbours() {
    let bodies: [&[u8]; 10] = [
        b"\xef\xbb\xbf{\"k\":0}\r\n",
        b"{\"k\":",
        b"2}",
        b"{\"k\":3}{\"k\":3}",
        b"",
        b"null",
        b"{\"k\":\"six\"}",
        b"{\"s\":\"\xff\"}",
        b"[{\"k\":8},8]",
        b"{\"k\":\"9\",\"other\":[{}]}",
    ];
    let (results, rejected) = preview(&format!("{TABLES} SELECT k FROM a"), &bodies);
    assert_eq!(results, [json!({"k": 0}), json!({"k": 9})]);
    assert_eq!(rejected, (1..9).map(|at| json!(["unreadable", at])).collect::<Vec<_>>());
}

#[test]
fn csv_is_read_and_written_with_quotes() {
    let csv = ", 'format' = 'csv', 'csv.field-delimiter' = ';'";
    let sql = table("n INT, unused INT, s STRING", csv)
        + "CREATE TABLE o (s STRING, n INT) WITH ('connector' = 'queue', 'queue' = 'o', 'format' = 'csv');
           INSERT INTO o SELECT s, n FROM t";
    let bodies = ["1;0;\"a,\"\"b\"\"\n\"\r\n", "2;0;\"open", "3;0;x\n4;0;y", "5;0", ";0;z", "\n"];
    let mut broker = Broker::new(vec![("a", bodies.map(|it| it.into()).to_vec())], 100);
    execute(&sql, JobKind::Query, &mut broker).expect("it runs");
    let results = broker.results.iter().filter(|it| it.0.is_some()).map(|it| it.1.as_str());
    assert_eq!(results.collect::<Vec<_>>(), ["\"a,\"\"b\"\"\n\",1", "z,"]);
    assert_eq!(broker.counts.unreadable, 4);
}

#[test]
fn a_failing_expression_rejects_only_its_row() {
    let bodies: [&[u8]; 3] = [br#"{"v":5}"#, br#"{"v":0}"#, br#"{"v":2}"#];
    let (results, rejected) = preview(&format!("{TABLES} SELECT 10 / v AS q FROM a"), &bodies);
    assert_eq!(results, [json!({"q": 2}), json!({"q": 5})]);
    assert_eq!(rejected, [json!(["failed", null])]);
}

#[test]
fn a_record_is_late_only_when_its_window_has_closed() {
    let sql = format!(
        "{TABLES} SELECT count(*) AS n FROM TUMBLE(TABLE a, DESCRIPTOR(ts), INTERVAL '10' SECOND)
         GROUP BY window_start, window_end"
    );
    let times = ["10999", "1", "11000", "2", "null", "9000000000000", "12000"];
    let bodies = times.map(|ts| format!(r#"{{"ts":{ts}}}"#));
    let (results, rejected) = preview(&sql, &bodies.each_ref().map(|it| it.as_bytes()));
    assert_eq!(results, [json!({"n": 1}), json!({"n": 3})]);
    assert_eq!(rejected, [json!(["unreadable", 4]), json!(["unreadable", 5]), json!(["late", 3])]);
}

#[test]
fn flinks_functions_and_column_kinds() {
    let columns = "url STRING, ms BIGINT, `Row` ROW<x INT, tags ARRAY<STRING>>,
        at_offset BIGINT METADATA FROM 'offset', `key` STRING METADATA,
        ts AS TO_TIMESTAMP_LTZ(ms, 3), arrived AS PROCTIME(), WATERMARK FOR ts AS ts";
    let sql = table(columns, "")
        + "SELECT SPLIT_INDEX(url, '/', 1) AS a, SPLIT_INDEX(url, '/', 5) AS b,
             REGEXP_EXTRACT(url, 'id=([0-9]+)', 1) AS c, REGEXP_REPLACE(url, '[a-z]', '') AS d,
             DATE_FORMAT(ts, 'yyyy-MM-dd''T''HH:mm') AS e, HOUR(ts) AS f, MOD(ms, 7) AS g,
             IF(`Row`.x > 1, `Row`.tags[2], 'no') AS h, REGEXP(url, '^h') AS i, DAYOFWEEK(ts) AS j,
             at_offset, `key`, ts, arrived
           FROM t";
    let body = br#"{"url":"h/p/id=42","ms":3723004,"Row":{"x":2,"tags":["one","two"]}}"#;
    let expected = json!({
        "a": "p", "b": null, "c": "42", "d": "//=42", "e": "1970-01-01T01:02", "f": 1,
        "g": 3_723_004 % 7, "h": "two", "i": true, "j": 5, "at_offset": 0, "key": "key",
        "ts": "1970-01-01 01:02:03.004", "arrived": "2033-05-18 03:33:20.000",
    });
    assert_eq!(preview(&sql, &[body]), (vec![expected], vec![]));
}

#[test]
fn windows_can_follow_windows_unions_and_processing_time() {
    let columns = "v INT, ts TIMESTAMP(3), p AS PROCTIME(), WATERMARK FOR ts AS ts";
    let bodies = [0, 1, 1_000, 2_500].map(|ts| format!(r#"{{"v":1,"ts":{ts}}}"#));
    let sums = |select: &str| {
        let bodies = bodies.each_ref().map(|it| it.as_bytes());
        let (results, _) = preview(&(table(columns, "") + select), &bodies);
        results.iter().map(|row| row["n"].as_i64().expect("a sum")).collect::<Vec<_>>()
    };
    let sum = |from: &str, time: &str, seconds: u32| {
        format!(
            "SELECT window_time AS wt, sum(v) AS n, count(*) AS v FROM TABLE(TUMBLE(DATA => TABLE {from},
               TIMECOL => DESCRIPTOR({time}), SIZE => INTERVAL '{seconds}' SECOND))
             GROUP BY window_start, window_end, window_time"
        )
    };
    assert_eq!(sums(&sum("t", "p", 1)), [4]);
    assert_eq!(
        sums(&format!("CREATE VIEW s AS {}; {}", sum("t", "ts", 1), sum("s", "wt", 2))),
        [3, 1]
    );
    let union = "WITH u AS (SELECT v, ts FROM t UNION ALL SELECT 10 * v, ts FROM t)";
    assert_eq!(sums(&format!("{union} {}", sum("u", "ts", 2))), [33, 11]);
}

#[test]
fn a_string_column_takes_any_json() {
    let sql = format!(
        "{TABLES} SELECT s, JSON_VALUE(s, '$.a[1].b') AS b, TIMESTAMPADD(HOUR, 1000, ts) AS later,
           TIMESTAMPDIFF(MINUTE, TIMESTAMP '1970-01-01 00:00:00', ts) AS minutes FROM a"
    );
    let value = r#"{"a":[1.50,{"b":"\"é"},[],null,true],"c":{}}"#;
    let bodies = [format!(r#"{{"s": {value}, "ts": 179999}}"#), r#"{"s":7}"#.into()];
    let (results, _) = preview(&sql, &bodies.each_ref().map(|it| it.as_bytes()));
    let later = "1970-02-11 16:02:59.999";
    assert_eq!(results[0], json!({"s": value, "b": "\"é", "later": later, "minutes": 2}));
    assert_eq!(results[1], json!({"s": "7", "b": null, "later": null, "minutes": null}));
}

#[test]
fn an_insert_may_repeat_a_column() {
    let sql = format!(
        "{TABLES} CREATE TABLE t (x INT, y INT, z STRING) WITH ('connector' = 'queue', 'queue' = 't');
         INSERT INTO t SELECT k, k, LISTAGG(s) FROM TUMBLE(TABLE a, DESCRIPTOR(ts), INTERVAL '1' DAY)
         GROUP BY k, window_end"
    );
    let (results, _) = preview(&sql, &[br#"{"k":1,"s":"a","ts":0}"#, br#"{"k":1,"s":"b","ts":0}"#]);
    assert_eq!(results, [json!({"x": 1, "y": 1, "z": "a,b"})]);
}

#[test]
fn statements_without_windows_take_the_records_that_a_window_rejects() {
    let sql = format!(
        "{TABLES} SELECT k FROM a;
         SELECT count(*) AS n FROM TUMBLE(TABLE a, DESCRIPTOR(ts), INTERVAL '1' DAY) GROUP BY window_end"
    );
    let times = [(0, "1"), (1, "null"), (2, "9000000000000"), (3, "\"noon\""), (4, "2")];
    let bodies = times.map(|(k, ts)| format!(r#"{{"k":{k},"ts":{ts}}}"#));
    let (results, rejected) = preview(&sql, &bodies.each_ref().map(|it| it.as_bytes()));
    assert_eq!(results, Vec::from_iter((0..5).map(|k| json!({"k": k})).chain([json!({"n": 2})])));
    assert_eq!(rejected, [3, 1, 2].map(|at| json!(["unreadable", at])));
}

#[test]
fn a_window_without_an_aggregate_needs_an_event_time_too() {
    let sql = format!(
        "{TABLES} SELECT window_end FROM TUMBLE(TABLE a, DESCRIPTOR(ts), INTERVAL '1' DAY)"
    );
    assert_eq!(preview(&sql, &[b"{}"]), (vec![], vec![json!(["unreadable", 0])]));
}
