//! What the table of Flink's results cannot show: `INSERT` and explanations.

use serde_json::{Value, json};

use super::flink::is_clear;
use super::{Broker, JobKind, TABLES, execute};

/// The results and rejected records of a script over the table `t`, or why it is refused.
pub fn run(columns: &str, sql: &str, rows: &[Value]) -> Result<Vec<String>, String> {
    let sql = format!(
        "CREATE TABLE t ({columns})
           WITH ('connector' = 'stream', 'stream' = 'a', 'scan.bounded.mode' = 'latest-offset'); {sql}"
    );
    let mut broker =
        Broker::new(vec![("a", rows.iter().map(|it| it.to_string().into()).collect())], 100);
    let kind = if sql.contains("INSERT") { JobKind::Query } else { JobKind::Preview };
    execute(&sql, kind, &mut broker).map_err(|problem| problem.message)?;
    broker.results.sort_by_key(|(output, _)| output.is_none());
    Ok(broker.results.into_iter().map(|(_, body)| body).collect())
}

fn insert(columns: &str, format: &str, selected: &str) -> String {
    format!(
        "CREATE TABLE o ({columns}) WITH ('connector' = 'queue', 'queue' = 'o', 'format' = '{format}');
         INSERT INTO o SELECT {selected} FROM t"
    )
}

#[test]
fn a_timestamp_in_another_unit_is_rejected() {
    let rows = [1_767_261_600_000_i64, 1_767_261_600_000_000_000].map(|ts| json!({"ts": ts}));
    let targets = [
        ("v TIMESTAMP(3)", "json", "ts"),
        ("v TIMESTAMP(3)", "csv", "ts"),
        ("v ARRAY<ROW<x TIMESTAMP(3)>>", "json", "ARRAY[ROW(ts)]"),
    ];
    for (to, format, value) in targets {
        let results = run("ts TIMESTAMP(3)", &insert(to, format, value), &rows).expect("it runs");
        assert!(results[0].contains("2026-01-01 10:00:00.000"), "{results:?}");
        assert!(results[1].contains("unit") && is_clear(&results[1]), "{results:?}");
    }
    let seconds = [json!({"ts": 1_767_261_600})];
    let results = run("ts TIMESTAMP(3)", "SELECT ts FROM t", &seconds).expect("it runs");
    assert!(results[0].contains("TO_TIMESTAMP_LTZ"));
}

#[test]
fn the_fields_of_a_row_are_inserted_by_position() {
    let rows = [json!({"p": {"lat": 1, "lng": 2}})];
    let inserted = |to, value| {
        run("p ROW<lat INT, lng INT>", &insert(to, "json", value), &rows).expect("it runs").concat()
    };
    for value in ["p", "ROW(p.lat, 2)"] {
        assert_eq!(inserted("p ROW<lat INT, lon DOUBLE>", value), r#"{"p":{"lat":1,"lon":2.0}}"#);
    }
    assert_eq!(inserted("p ROW<lng INT, lat INT>", "p"), r#"{"p":{"lng":1,"lat":2}}"#);
}

#[test]
fn an_insert_does_not_change_the_meaning_of_a_value() {
    let rows = [json!({"n": [1], "d": "-Infinity"}), json!({"n": [3_000_000_000_u32], "d": 1.5})];
    let inserted = |to, format, value| {
        run("n ARRAY<BIGINT>, d DOUBLE, ts TIMESTAMP(3)", &insert(to, format, value), &rows)
    };
    for (to, value) in [("v BIGINT", "ts"), ("v TIMESTAMP(3)", "n[1]"), ("v INT", "d")] {
        assert!(inserted(to, "json", value).is_err_and(|it| it.contains("by position")));
    }
    let results = inserted("v ARRAY<INT>", "json", "n").expect("it runs");
    assert!(
        results[0] == r#"{"v":[1]}"# && results[1].contains("3000000000 does not fit into INT")
    );
    assert_eq!(inserted("v DOUBLE", "csv", "d").expect("it runs"), ["-Infinity", "1.5"]);
}

#[test]
fn functions_that_datafusion_also_has_give_flinks_results() {
    let rows = [json!({"s": "plant", "d": "NaN", "ts": "2026-01-04 15:04:05.678"})];
    let hour = json!("2026-01-04 15:00:00.000");
    let cases = [
        ("CONCAT(s, NULL)", json!(null)),
        ("SUBSTRING(s, 0, 3)", json!("pla")),
        ("0.1 + 0.2 = 0.3", json!(true)),
        ("d", json!("NaN")),
        ("EXTRACT(DOW FROM ts)", json!(1)),
        ("FLOOR(ts TO HOUR)", hour.clone()),
        ("TO_TIMESTAMP(DATE_FORMAT(ts, 'yyyy-MM-dd HH'), 'yyyy-MM-dd HH')", hour),
        ("JSON_VALUE(JSON_OBJECT('a.b' VALUE 7), '$[''a.b'']' RETURNING INT)", json!(7)),
        ("CURRENT_TIMESTAMP > ts AND LENGTH(MD5(SUBSTR(s, 2))) = 32", json!(true)),
        ("SPLIT_PART(s, 'a', 2) || LIST_SLICE(ARRAY[1, 2], 2, 2)[1]", json!("nt2")),
    ];
    for (expression, v) in cases {
        let sql = format!("SELECT {expression} AS v FROM t");
        let results = run("s STRING, d DOUBLE, ts TIMESTAMP(3)", &sql, &rows);
        assert_eq!(results, Ok(vec![json!({"v": v}).to_string()]), "{sql}");
    }
}

#[test]
fn refused_expressions_have_an_alternative() {
    let rows = [Some("b"), None, Some("a"), Some("b")].map(|s| json!({"s": s}));
    let select = |expression: &str| {
        let sql = format!(
            "SELECT {expression} AS v FROM TUMBLE(TABLE t, DESCRIPTOR(w), INTERVAL '1' DAY)
             GROUP BY window_end"
        );
        run("s STRING, w AS PROCTIME()", &sql, &rows)
    };
    let time = json!("2026-01-04 00:00:00.000");
    let cases = [
        ("LISTAGG(DISTINCT s)", "ARRAY_JOIN(ARRAY_SORT(ARRAY_AGG(DISTINCT s)), ',')", json!("a,b")),
        ("ARRAY_AGG(DISTINCT s)", "ARRAY_SORT(ARRAY_AGG(DISTINCT s))", json!([null, "a", "b"])),
        ("CAST('2026-01-04' AS TIMESTAMP)", "CAST('2026-01-04' AS TIMESTAMP(3))", time.clone()),
        (
            "CAST(TIMESTAMP '2026-01-04 00:00:00' AS STRING)",
            "CAST(TIMESTAMP '2026-01-04 00:00:00.000' AS STRING)",
            time,
        ),
    ];
    for (refused, alternative, v) in cases {
        assert!(select(refused).is_err(), "{refused}");
        assert_eq!(select(alternative), Ok(vec![json!({"v": v}).to_string()]));
    }
}

#[test]
fn timestamps_of_other_precisions_are_not_converted_to_text() {
    let text = "SELECT CAST(a AS STRING) AS v FROM t";
    let literal = "TIMESTAMP '2026-01-04 00:00:00'";
    for (columns, sql, is_accepted) in [
        ("a TIMESTAMP(3)", &*format!("{text} WHERE a > {literal}"), true),
        ("a TIMESTAMP_LTZ(3)", text, true),
        ("a TIMESTAMP", "SELECT a, DATE_FORMAT(a, 'HH') AS v FROM t", true),
        ("a TIMESTAMP", text, false),
        ("a TIMESTAMP_LTZ(0)", text, false),
        ("r ROW<a TIMESTAMP>", "SELECT CAST(r.a AS STRING) AS v FROM t", false),
        (&format!("n INT, a AS {literal}"), text, false),
    ] {
        let result = run(columns, sql, &[]);
        assert_eq!(result.is_ok(), is_accepted, "{columns}: {result:?}");
        assert!(result.err().is_none_or(|why| why.contains("three decimal places")), "{columns}");
    }
}

#[test]
fn expressions_know_their_types_in_every_clause() {
    let windows = "TUMBLE(TABLE t, DESCRIPTOR(w), INTERVAL '1' DAY)";
    let union = "SELECT n FROM t UNION ALL SELECT 0.5 FROM t UNION ALL SELECT d FROM t";
    let long_list = "1, ".repeat(1_000);
    let halves = r#"{"v":1.5}{"v":0.25}{"v":1.25}"#;
    let cases = [
        ("SELECT x, n FROM (SELECT r.x, t.n FROM t)".into(), r#"{"x":4,"n":3}"#),
        ("SELECT n * rate AS v FROM t".into(), r#"{"v":0.3}"#),
        (format!("SELECT n FROM t WHERE d IN ({long_list}2.5)"), r#"{"n":3}"#),
        (format!("SELECT n / 2 AS v FROM ({union})"), halves),
        (format!("WITH u AS ({union}) SELECT x.n / 2 AS v FROM u x"), halves),
        (format!("CREATE VIEW u (m) AS {union}; SELECT m / 2 AS v FROM u"), halves),
        (
            "SELECT n + m AS v FROM t JOIN (VALUES (2, 1), (3, 0.25), (4, -100.5)) r (n, m) USING (n)".into(),
            r#"{"v":3.25}"#,
        ),
        (
            format!(
                "SELECT n * 0.5 AS h, AVG(n), SUM(n) AS s, AVG(CAST(n AS DOUBLE)) AS v, MEDIAN(d) AS m FROM {windows}
                 GROUP BY n * 0.5, window_end HAVING s > 2.5 AND MAX(d) < 3"
            ),
            r#"{"h":1.5,"AVG(n)":3,"s":3,"v":3.0,"m":2.5}"#,
        ),
        ("SELECT AVG(n) OVER x AS a, MAX(d) OVER x AS b FROM t WINDOW x AS (ORDER BY w)".into(), r#"{"a":3,"b":2.5}"#),
    ];
    for (sql, expected) in cases {
        let results = run(
            "n INT, d DOUBLE, r ROW<x INT>, rate AS 0.1, w AS PROCTIME()",
            &sql,
            &[json!({"n": 3, "d": 2.5, "r": {"x": 4}})],
        );
        assert_eq!(results.map(|it| it.concat()).as_deref(), Ok(expected), "{sql}");
    }
}

#[test]
fn explanations_have_no_debug_output() {
    let mistakes = "s COLLATE x; k[1]; s.x; s[k].x; ts AT TIME ZONE s; INTERVAL k SECOND; -s; NOT ts; \
        k AND s; ts + ts; AVG(s); SUM(); SUM(k, v); MAX(*); MEDIAN(s); DATE_BIN(k); SPLIT_PART(ts); \
        LIST_SLICE(k); ROW(k, ts) + 1; ARRAY[k, ts, TRUE]; CAST(k AS UUID); CAST(ROW(k) AS INT); nothing(k); \
        s IS NORMALIZED; s RLIKE 'a'; B'1'; SUBSTRING(s); ABS(x => k); UPPER(s, s); ?; \
        COALESCE(); SUM(SUM(k + 1)); COUNT(k LIMIT 1); CAST('x' AS INT) + ts + ts; JSON_QUERY(s, '$' RETURNING INT); \
        k FROM a WHERE v + 1 --; k FROM a WHERE SUM(k + 1) > 1 --; k + 1, COUNT(*) FROM a GROUP BY v + 1 --; \
        k + 1 AS x, v + 1 AS x; k FROM a PIVOT (SUM(v) FOR k IN (1)) --; 1 FROM a CROSS APPLY b --";
    let mut unclear = Vec::new();
    for mistake in mistakes.split("; ") {
        let sql = format!("{TABLES} SELECT {mistake} FROM a");
        let problem = execute(&sql, JobKind::Check, &mut Broker::new(vec![], 0)).err();
        let message = problem.unwrap_or_default().message;
        if !is_clear(&message) {
            unclear.push(format!("{mistake}: {message}"));
        }
    }
    assert!(unclear.is_empty(), "{}", unclear.join("\n"));
}
