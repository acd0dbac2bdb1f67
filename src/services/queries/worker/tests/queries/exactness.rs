//! A number is right, or its record is rejected.

use serde_json::{Value, json};

use super::conversions::run;
use super::flink::is_clear;
use super::{Broker, JobKind, execute, finish};

const COLUMNS: &str = "t TINYINT, i INT, l BIGINT, f FLOAT, d DOUBLE, p DECIMAL(38, 2), s STRING, \
    a ARRAY<ROW<n INT>>, w AS PROCTIME()";

/// The value `v` of each result, then the error of each rejected record.
fn outcomes(select: &str, rows: &[Value]) -> Vec<Value> {
    let bodies = run(COLUMNS, select, rows).unwrap_or_else(|why| panic!("{select}: {why}"));
    let rows = bodies.iter().map(|body| serde_json::from_str::<Value>(body).expect("JSON"));
    rows.map(|row| row.get("error").unwrap_or(&row["v"]).clone()).collect()
}

fn is_overflow(outcome: &Value) -> bool {
    outcome.as_str().is_some_and(|it| it.contains("does not fit into") && is_clear(it))
}

#[test]
fn an_overflow_rejects_only_its_record() {
    let small = json!({"t": 2, "i": 2, "l": 2, "f": 2, "d": 2, "p": 2});
    let large = json!({"t": -128, "i": i32::MIN, "l": i64::MIN, "f": 3e38, "d": 1e308,
        "p": "9".repeat(36)});
    let cases = "i * 1024 = 2048; i + i = 4; i - 1 = 1; -i = -2; i / -1 = -2; t * t = 4; l + l = 4; \
        -l = -2; ABS(i) = 2; ABS(l) = 2; f * f = 4; d + d = 4; d / 1e-9 > 2; p + p = 4; p * p = 4; \
        p / 0.001 = 2000; POWER(d, 2) = 4; EXP(d) > 7; CAST(l AS INT) = 2; CAST(i AS TINYINT) = 2; \
        CAST(d AS BIGINT) = 2; CAST(d AS FLOAT) = 2; CAST(p AS BIGINT) = 2; \
        CAST(l AS DECIMAL(5, 2)) = 2; CAST(ARRAY[l] AS ARRAY<INT>)[1] = 2";
    for case in cases.split("; ") {
        let found =
            outcomes(&format!("SELECT {case} AS v FROM t"), &[large.clone(), small.clone()]);
        assert!(found[0] == true && is_overflow(&found[1]), "{case}: {found:?}");
    }
    let cases = [
        ("TRY_CAST(l AS INT)", json!(null)),
        ("TRY_CAST(d AS BIGINT)", json!(null)),
        ("CASE WHEN i > 0 THEN i * 1024 ELSE 0 END", json!(0)),
        ("CAST(i AS BIGINT) * 1024", json!(i64::from(i32::MIN) * 1024)),
        ("d / 0", json!("Infinity")),
    ];
    for (case, v) in cases {
        let select = format!("SELECT {case} AS v FROM t");
        assert_eq!(outcomes(&select, std::slice::from_ref(&large)), [v], "{case}");
    }
    let found = outcomes("SELECT TO_TIMESTAMP_LTZ(l, 0) AS v FROM t", &[large]);
    assert!(found[0].as_str().is_some_and(|it| it.contains("check the timestamp's unit")));
}

#[test]
fn a_constant_that_overflows_is_refused() {
    for select in [
        "SELECT l > 4 * 1024 * 1024 * 1024 FROM t",
        "SELECT i, CHAR_LENGTH('abc') * 2147483647 FROM t",
        "SELECT i, c * 1024 FROM (SELECT i, 3000000 AS c FROM t)",
        "SELECT i FROM (SELECT i, 3000000 AS c FROM t) WHERE c * 1024 > i",
        "SELECT CAST(300 AS TINYINT) FROM t",
    ] {
        let why = run(COLUMNS, select, &[]).expect_err(select);
        assert!(is_overflow(&json!(why)), "{select}: {why}");
    }
}

#[test]
fn an_aggregate_that_overflows_rejects_only_its_group() {
    let row = |s, l: i64, d| json!({"s": s, "l": l, "d": d});
    // Wrapping around twice gives a plausible sum.
    let mut rows = Vec::from_iter((0..4).map(|less| row("large", i64::MAX - less, 1e308)));
    rows.extend([row("small", 1, 1.0), row("small", 3, 3.0)]);
    let windows = [
        "TUMBLE(TABLE t, DESCRIPTOR(w), INTERVAL '1' DAY)",
        "SESSION(TABLE t PARTITION BY s, DESCRIPTOR(w), INTERVAL '1' DAY)",
    ];
    let cases = "SUM(l) = 4; SUM(DISTINCT l) = 4; AVG(l) = 2; SUM(d) = 4; AVG(d) = 2";
    for (case, from) in cases.split("; ").flat_map(|case| windows.map(|it| (case, it))) {
        let select = format!("SELECT {case} AS v FROM {from} GROUP BY s, window_start, window_end");
        let found = outcomes(&select, &rows);
        assert!(
            found.len() == 2 && found[0] == true && is_overflow(&found[1]),
            "{select}: {found:?}"
        );
    }
    for frame in ["UNBOUNDED", "2"] {
        let over = format!("OVER (PARTITION BY s ORDER BY w ROWS {frame} PRECEDING)");
        let found = outcomes(&format!("SELECT SUM(l) {over} AS v FROM t"), &rows);
        assert_eq!(found[..3], [json!(i64::MAX), json!(1), json!(4)]);
        assert!(found.len() == 6 && found[3..].iter().all(is_overflow), "{found:?}");
    }
    let select = format!("SELECT MAX(l + 1) AS v FROM {} GROUP BY window_end", windows[0]);
    let found = outcomes(&select, &rows);
    assert!(found[0] == i64::MAX && is_overflow(&found[1]), "{found:?}");
}

#[test]
fn a_checkpoint_remembers_that_a_sum_has_overflowed() {
    let sql = "CREATE TABLE a (l BIGINT, w AS PROCTIME())
          WITH ('connector' = 'stream', 'stream' = 'a', 'scan.bounded.mode' = 'latest-offset');
        CREATE TABLE o (v STRING) WITH ('connector' = 'queue', 'queue' = 'o');
        INSERT INTO o SELECT SUM(l) FROM TUMBLE(TABLE a, DESCRIPTOR(w), INTERVAL '1' DAY)
          GROUP BY window_end;
        INSERT INTO o SELECT REPEAT('x', 120000) FROM a";
    let rows =
        (0..100).map(|at| json!({"l": if at < 4 { i64::MAX } else { 1 }}).to_string().into());
    let mut broker = Broker::new(vec![("a", rows.collect())], 20);
    (broker.failing_commit, broker.jobs) = (Some(3), 1);
    execute(sql, JobKind::Query, &mut broker).expect_err("it is killed");
    broker.failing_commit = None;
    let mut results = finish(sql, &mut broker);
    results.retain(|(output, _)| *output != Some(1));
    assert!(matches!(&results[..], [(None, body)] if body.contains("the sum does not fit")));
}

#[test]
fn a_column_takes_only_numbers_that_it_can_hold() {
    let read = |column: &str, field: &str, json: &str| {
        let sql = format!(
            "CREATE TABLE t ({COLUMNS}) WITH ('connector' = 'stream', 'stream' = 'a',
               'scan.bounded.mode' = 'latest-offset'); SELECT {column} AS v FROM t"
        );
        let mut broker =
            Broker::new(vec![("a", vec![format!(r#"{{"{field}":{json}}}"#).into()])], 9);
        execute(&sql, JobKind::Preview, &mut broker).expect("it runs");
        let row: Value = serde_json::from_str(&broker.results[0].1).expect("JSON");
        row.get("error").unwrap_or(&row["v"]).clone()
    };
    let unfit = "l 199.99; l -0.5; l 1e-3; l \"1.5\"; l 1.0000000000000000001; l 1e19; \
        l -9223372036854775809; i 2147483648; t 128; f 1e39; d 1e999; d \"-1e999\"";
    for (column, json) in unfit.split("; ").filter_map(|it| it.split_once(' ')) {
        assert!(is_overflow(&read(column, column, json)), "{json}");
    }
    assert!(is_overflow(&read("a", "a", r#"[{"n": 1.5}]"#)));
    assert!(is_overflow(&read("JSON_VALUE(s, '$.n' RETURNING INT)", "s", r#"{"n": 1.5}"#)));
    for (json, v) in
        [("200.0", 200), ("2e2", 200), ("\"7\"", 7), ("9007199254740993.0", (1_i64 << 53) + 1)]
    {
        assert_eq!(read("l", "l", json), v);
    }
    let lag = |default| {
        run(COLUMNS, &format!("SELECT LAG(i, 1, {default}) OVER (ORDER BY w) FROM t"), &[])
    };
    assert!(lag("1.0").is_ok() && lag("0.5").is_err_and(|why| why.contains("fraction")));
    assert_eq!(read("p", "p", "0.125"), 0.13);
    assert_eq!(read("TO_TIMESTAMP_LTZ(p, 0)", "p", "1767261600.25"), "2026-01-01 10:00:00.250");
}

#[test]
fn text_is_ordered_by_the_number_that_it_holds() {
    let rows = ["3.5", "3", " 2.999 ", "3.001", "1e30", "-1e-300", "high"]
        .map(|s| json!({"s": s, "i": 3}));
    for case in ["s > 3", "i < s", "s > 3.0", "NOT s <= i", "s NOT BETWEEN -1 AND 3"] {
        let found = outcomes(&format!("SELECT {case} AS v FROM t"), &rows);
        assert_eq!(found[..6], [true, false, false, true, true, false], "{case}");
        assert_eq!(found[6], "'high' is compared with a number, but is not one");
    }
    assert_eq!(outcomes("SELECT i >= '3.5' AS v FROM t", &rows[..1]), [false]);
}
