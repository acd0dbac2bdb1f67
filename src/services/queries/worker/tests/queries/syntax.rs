//! Constraints, group windows, arrays, reference tables and time zones.

use serde_json::{Value, json};

use super::{Broker, finish};

const TIME: &str = "ts TIMESTAMP(3), WATERMARK FOR ts AS ts";
const BERLIN: &str = ", 'window.time-zone' = 'Europe/Berlin'";

fn source(columns: &str, options: &str) -> String {
    let bounded = "'connector' = 'stream', 'stream' = 'a', 'scan.bounded.mode' = 'latest-offset'";
    format!("DROP TABLE IF EXISTS t; CREATE TABLE t ({columns}) WITH ({bounded}{options});")
}

/// The results as lines of CSV in their order, and the rejected records. Kills must not change them.
fn run(
    source: &str,
    columns: &str,
    select: &str,
    bodies: &[impl ToString],
) -> (Vec<String>, Vec<Value>) {
    let sql = format!(
        "{source} CREATE TABLE o ({columns})
         WITH ('connector' = 'queue', 'queue' = 'o', 'format' = 'csv'); INSERT INTO o {select}"
    );
    let streams = vec![("a", bodies.iter().map(|it| it.to_string().into()).collect())];
    let (mut whole, mut killed) = (Broker::new(streams.clone(), 100), Broker::new(streams, 1));
    killed.failing_commit = Some(2);
    assert_eq!(finish(&sql, &mut whole), finish(&sql, &mut killed));
    let (results, rejected): (Vec<_>, _) = whole.results.into_iter().partition(|it| it.0.is_some());
    let rejected = rejected.iter().map(|it| serde_json::from_str(&it.1).expect("JSON"));
    (results.into_iter().map(|it| it.1).collect(), rejected.collect())
}

#[test]
fn not_null_rejects_records_and_results() {
    let bodies = [json!({"k": 1, "v": 1}), json!({"v": 2}), json!({"k": 3})];
    let source = source("k INT NOT NULL, v INT NULL", "");
    let (results, rejected) = run(&source, "w INT NOT NULL", "SELECT v FROM t", &bodies);
    assert_eq!((results, rejected.len()), (vec!["1".to_owned()], 2));
    assert_eq!(rejected[0]["error"], "the column 'k' is NOT NULL, but the record has no value");
    assert_eq!(rejected[1]["error"], "the column 'w' is NOT NULL, but the result has NULL");
}

#[test]
fn each_object_of_an_array_is_a_record() {
    let too_long = json!(vec![json!({}); 10_001]).to_string();
    let bodies =
        [r#" [{"b":" TRUE"}, {"b":"yes"}, {"b":"false"}]"#, "[]", "[{}]\0", "{}\0\0", &too_long];
    let source = source("b BOOLEAN, n BIGINT METADATA FROM 'offset'", "");
    let (results, rejected) = run(&source, "b BOOLEAN, n BIGINT", "SELECT * FROM t", &bodies);
    assert_eq!(results, ["true,0", "false,0", ",2", ",3"]);
    assert_eq!(rejected.iter().map(|it| &it["offset"]).collect::<Vec<_>>(), [0, 4]);
    assert_eq!(rejected[0]["body"], r#"{"b":"yes"}"#);
}

#[test]
fn group_windows_have_auxiliary_functions() {
    let bodies = [("a", 1), ("A", 3), ("b", 2), ("a", 11)];
    let bodies = bodies.map(|(k, second)| json!({"k": k, "ts": second * 1_000}));
    let source = source(&format!("k STRING, window_end INT, {TIME}"), "");
    let windows = |name: &str, intervals: &str, rest: &str| {
        let select = format!(
            "SELECT CAST(DATE_FORMAT({name}_START(ts, {intervals}), 's') AS INT),
               SECOND({name}_END(t.ts, {intervals})),
               COUNT(*) FROM t GROUP BY {name}(ts, {intervals}) {rest}"
        );
        run(&source, "s BIGINT, e BIGINT, n BIGINT", &select, &bodies).0
    };
    let five = "INTERVAL '5' SECOND";
    assert_eq!(windows("TUMBLE", five, ""), ["0,5,3", "10,15,1"]);
    assert_eq!(windows("TUMBLE", five, ", ts, t.ts"), ["0,5,1", "0,5,1", "0,5,1", "10,15,1"]);
    let hop = format!("{five}, INTERVAL '10' SECONDS");
    assert_eq!(windows("HOP", &hop, "HAVING COUNT(*) > 1"), ["55,5,3", "0,10,3"]);
    let having = format!(", LOWER(k) HAVING SECOND(SESSION_END(ts, {five})) > 7");
    assert_eq!(windows("SESSION", five, &having), ["1,8,2", "11,16,1"]);
}

#[test]
fn unnest_gives_a_row_for_each_element() {
    let source = source(&format!("k INT, p ROW<r ARRAY<ROW<v INT, a ARRAY<INT>>>>, {TIME}"), "");
    let bodies = [
        json!({"k": 1, "ts": 0, "p": {"r": [{"v": 5, "a": [7, null]}, {"v": 6}, null]}}),
        json!({"k": 2, "ts": 0, "p": {"r": []}}),
        json!({"k": 3, "ts": 0}),
    ];
    let rows = |select| run(&source, "k INT, v BIGINT", select, &bodies).0;
    assert_eq!(rows("SELECT k, u.v FROM t, UNNEST(t.p.r) AS u"), ["1,5", "1,6"]);
    assert_eq!(rows("SELECT k, x FROM t JOIN UNNEST(p.r) u (x, y) ON x > k + 4"), ["1,6"]);
    assert_eq!(
        rows("SELECT k, v FROM t LEFT JOIN UNNEST(p.r) ON TRUE WHERE v IS NULL"),
        ["2,", "3,"]
    );
    assert_eq!(rows("SELECT v, x FROM t, UNNEST(p.r) u, UNNEST(u.a) w (x)"), ["5,7", "5,"]);
    assert_eq!(rows("SELECT 0, 0 FROM t, UNNEST(p.r)"), ["0,0", "0,0"]);
    assert_eq!(
        rows(
            "SELECT k, SUM(v) FROM t CROSS JOIN UNNEST(p.r) GROUP BY k, TUMBLE(ts, INTERVAL '1' DAY)"
        ),
        ["1,11"]
    );
    assert_eq!(rows("SELECT p.r[2].v, t.p.r[1].a[1] FROM t"), ["6,7", ",", ","]);
}

#[test]
fn unnest_rejects_a_row_whose_copies_are_too_large() {
    let bodies = [5_000, 1].map(|length| json!({"s": "s".repeat(length), "a": vec![1; 9_000]}));
    let (source, select) = (source("s STRING, a ARRAY<INT>", ""), "SELECT s FROM t, UNNEST(a)");
    let (results, rejected) = run(&source, "s STRING", select, &bodies);
    assert_eq!((results.len(), rejected.len()), (9_000, 1));
}

#[test]
fn a_column_can_be_selected_beside_its_cast() {
    for select in [
        "SELECT a, CAST(a AS STRING) FROM t",
        "SELECT * FROM (SELECT *, CAST(s.a AS STRING) FROM (SELECT a FROM t) s)",
        "SELECT SUM(a), CAST(SUM(a) AS STRING) FROM t GROUP BY TUMBLE(ts, INTERVAL '1' DAY)",
    ] {
        let (source, bodies) = (source(&format!("a INT, {TIME}"), ""), [json!({"a": 1, "ts": 0})]);
        assert_eq!(run(&source, "a BIGINT, b STRING", select, &bodies).0, ["1,1"]);
    }
}

#[test]
fn a_reference_table_is_joined_in_the_order_of_the_stream() {
    let source = source(&format!("k STRING, v INT, {TIME}"), "")
        + "CREATE VIEW r (k, high) AS VALUES ('a', 1), ('a', 5), ('bb', 9), (NULL, 0);";
    let bodies = [(Some("c"), 1), (Some("a"), 2), (None, 3), (Some("bb"), 4)];
    let bodies = bodies.map(|(k, v)| json!({"k": k, "v": v, "ts": v}));
    let rows = |select: &str| run(&source, "v BIGINT, high BIGINT", select, &bodies).0;
    let joined = |from| rows(&format!("SELECT v, high FROM {from}"));
    assert_eq!(joined("t JOIN r USING (k)"), ["2,1", "2,5", "4,9"]);
    assert_eq!(joined("r, t WHERE t.k = r.k AND high > 1"), ["2,5", "4,9"]);
    assert_eq!(joined("t LEFT JOIN r ON t.k = r.k AND v > high"), ["1,", "2,1", "3,", "4,"]);
    assert_eq!(joined("r RIGHT JOIN t ON t.k = r.k AND high > 9"), ["1,", "2,", "3,", "4,"]);
    assert_eq!(joined("t JOIN r ON t.k IS NOT DISTINCT FROM r.k WHERE v = 3"), ["3,0"]);
    assert_eq!(joined("t JOIN (VALUES (3)) AS l (high) ON v > high"), ["4,3"]);
    assert_eq!(joined("t JOIN (SELECT 1 AS high UNION ALL SELECT 2) ON v = high"), ["1,1", "2,2"]);
    let window = "GROUP BY r.k, TUMBLE(ts, INTERVAL '1' DAY)";
    let sums = format!("SELECT SUM(v), MAX(high) FROM t LEFT JOIN r ON t.k = r.k {window}");
    assert_eq!(rows(&sums), ["4,", "4,5", "4,9"]);
}

/// The start, the time and the number of rows of each window, and the number of late records.
fn local_windows(zone: &str, size: &str, times: &[&str]) -> (Vec<String>, usize) {
    let select = format!(
        "SELECT DATE_FORMAT(window_start, 'dd HH:mm'), DATE_FORMAT(window_time, 'dd HH:mm'), COUNT(*)
         FROM TUMBLE(TABLE t, DESCRIPTOR(ts), INTERVAL {size}) GROUP BY window_start, window_time"
    );
    let bodies: Vec<_> = times.iter().map(|it| json!({"ts": format!("2026-{it}:00")})).collect();
    let (results, late) =
        run(&source(TIME, zone), "s STRING, t STRING, n BIGINT", &select, &bodies);
    (results, late.len())
}

#[test]
fn a_local_day_has_23_to_25_hours_and_closes_at_midnight() {
    let spring = ["03-28 23:00", "03-29 21:59", "03-29 12:00", "03-29 22:00", "03-29 21:59"];
    let (days, late) = local_windows(BERLIN, "'1' DAY", &spring);
    assert_eq!((days.join(" "), late), ("29 00:00,29 21:59,3 30 00:00,30 21:59,1".into(), 1));
    let autumn = ["10-24 22:00", "10-25 22:59", "10-25 12:00", "10-25 23:00", "10-25 22:59"];
    let (days, late) = local_windows(BERLIN, "'1' DAY", &autumn);
    assert_eq!((days.join(" "), late), ("25 00:00,25 22:59,3 26 00:00,26 22:59,1".into(), 1));

    // Here the clocks change at midnight.
    let times = ["04-05 02:59", "04-05 03:59", "09-06 03:59", "09-06 04:00"];
    let (days, _) = local_windows(", 'window.time-zone' = 'America/Santiago'", "'1' DAY", &times);
    assert_eq!(days, ["04 00:00,05 03:59,2", "05 00:00,06 03:59,1", "06 00:00,07 02:59,1"]);
}

#[test]
fn a_window_in_a_repeated_hour_stays_open_for_both() {
    let times = ["10-25 00:10", "10-25 00:50", "10-25 01:10", "10-25 01:30", "10-25 01:20"];
    let (windows, late) = local_windows(BERLIN, "'30' MINUTE", &times);
    assert_eq!((windows.join(" "), late), ("25 02:00,25 01:29,2 25 02:30,25 01:59,2".into(), 1));
}
