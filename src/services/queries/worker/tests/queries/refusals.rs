//! A query that cannot run is refused with a reason and a position.

use super::{Broker, JobKind, TABLES, execute};

#[test]
fn refusals_say_what_and_where() {
    let session = "SESSION(TABLE a PARTITION BY k, DESCRIPTOR(ts), INTERVAL '1' SECOND)";
    let with = "WITH ('connector' = 'stream', 'stream' = 's'";
    // `^` marks the position.
    let cases = [
        ("^SELECT k, count(*) FROM a GROUP BY k", "without a window would need unbounded state"),
        ("^SELECT DISTINCT k FROM a", "without a window would need unbounded state"),
        ("^SELECT k FROM a UNION SELECT k FROM b", "unbounded state"),
        ("^SELECT a.k FROM a JOIN b ON a.k = b.k", "this join would need unbounded state"),
        ("^SELECT a.k FROM a, b WHERE a.ts > b.ts", "this join would need unbounded state"),
        ("^SELECT k FROM a WHERE k IN (SELECT k FROM b)", "subquery"),
        ("^SELECT k FROM a ORDER BY k", "ORDER BY and LIMIT"),
        ("^SELECT ROW_NUMBER() OVER (PARTITION BY k ORDER BY v) FROM a", "with COUNT(*) OVER ("),
        ("^SELECT sum(v) OVER (ORDER BY k) FROM a", "one time attribute"),
        ("^SELECT sum(v) OVER (ORDER BY ts DESC) FROM a", "ascending"),
        ("^SELECT count(DISTINCT v) OVER (ORDER BY ts) FROM a", "unbounded state"),
        ("^SELECT LISTAGG(s) OVER (ORDER BY ts) FROM a", "unbounded state"),
        ("^SELECT sum(v) OVER (ORDER BY ts RANGE INTERVAL '1' MONTH PRECEDING) FROM a", "to days"),
        (
            "^SELECT sum(v) OVER (ORDER BY ts ROWS BETWEEN 1 PRECEDING AND 1 FOLLOWING) FROM a",
            "must end at the current row",
        ),
        ("^SELECT LEAD(v) OVER (ORDER BY ts) FROM a", "LEAD is not supported"),
        ("^SELECT LAG(v, -1) OVER (ORDER BY ts) FROM a", "constant offset"),
        ("^SELECT LAG(v) IGNORE NULLS OVER (ORDER BY ts) FROM a", "use WHERE"),
        (&format!("^SELECT * FROM {session}"), "must be aggregated"),
        (
            &format!("^SELECT count(*) FROM {session} GROUP BY window_start, window_end"),
            "PARTITION BY",
        ),
        ("SELECT ^K FROM a", "there is no column 'K' among k, v, s, ts"),
        ("SELECT ^v FROM a GROUP BY k", "'a.v' must appear in GROUP BY"),
        ("SELECT ^nothing(k) FROM a", "nothing"),
        ("SELECT k FROM ^A", "case-sensitive"),
        ("^SELECT k FROM 'events.csv'", "not a table"),
        ("SELECT k FROM ^read_csv('x')", "use TUMBLE, HOP or SESSION"),
        ("SELECT ^LISTAGG(DISTINCT s) FROM a", "use ARRAY_JOIN(ARRAY_SORT("),
        ("SELECT ARRAY_SORT(ARRAY[1]), ^ARRAY_AGG(DISTINCT k) FROM a", "use ARRAY_SORT("),
        ("SELECT CAST(^s AS TIMESTAMP) FROM a", "CAST to TIMESTAMP(3)"),
        ("SELECT ^s || TIMESTAMP '2026-01-01 00:00:00.5' FROM a", "three decimal places"),
        ("SELECT 1 + ^K FROM a", "there is no column 'K'"),
        ("SELECT ROUND(^s, 1) FROM a", "ROUND does not take (STRING, INT)"),
        ("^SELECT a.k FROM a LEFT JOIN b ON a.ts = b.ts AND a.ts < NOW()", "the current time"),
        (&format!("CREATE TABLE t (^x AS NOW(), WATERMARK FOR x AS x) {with})"), "PROCTIME()"),
        ("SELECT ^PROCTIME() FROM a", "PROCTIME()"),
        ("SELECT k FROM a ^/*+ OPTIONS('x' = 'y') */", "hints"),
        ("SELECT k FROM a WHERE k = ^;", "Expected: an expression"),
        ("SELECT ^'open FROM a", "Unterminated"),
        (
            "SELECT k FROM TUMBLE(TABLE a, DESCRIPTOR(^v), INTERVAL '1' HOUR)",
            "not a time attribute",
        ),
        (
            "SELECT k FROM ^TUMBLE(TABLE a, DESCRIPTOR(ts), INTERVAL '1' MONTH)",
            "milliseconds to days",
        ),
        (
            "SELECT k FROM ^HOP(TABLE a, DESCRIPTOR(ts), INTERVAL '1' SECOND, INTERVAL '1' DAY)",
            "1000",
        ),
        ("INSERT INTO ^o SELECT k, v FROM a", "takes 1 columns (line), but the SELECT has 2"),
        ("SELECT 1 FROM a GROUP BY TUMBLE(^v, INTERVAL '1' DAY)", "not a time attribute"),
        ("SELECT 1 FROM a GROUP BY HOP(^ts, INTERVAL '1' DAY)", "HOP(ts, slide, size)"),
        ("^SELECT TUMBLE_END(ts, INTERVAL '1' DAY) FROM a", "needs GROUP BY TUMBLE"),
        ("SELECT k FROM a, UNNEST(^s)", "takes an ARRAY, not STRING"),
        ("SELECT k FROM a, UNNEST(ARRAY[k]) AS ^u (x, y)", "names 2 columns"),
        ("^SELECT k FROM a FULL JOIN (VALUES (1)) r (x) ON k = x", "unmatched rows of VALUES"),
        ("DROP TABLE IF EXISTS ^a", "cannot drop"),
        ("^SET 'table.local-time-zone' = 'Asia/Tokyo'", "'window.time-zone'"),
        (&format!("CREATE TABLE t (x INT) {with}, ^'window.time-zone' = 'Mars')"), "time zone"),
        (&format!("CREATE TABLE t (x INT) PARTITIONED BY (^y) {with})"), "a column of the body"),
        (&format!("CREATE TABLE t (^x ARRAY<INT NOT NULL>) {with})"), "not inside ROW or ARRAY"),
        (
            "CREATE TABLE t (x INT) PARTITIONED BY (x) WITH ('connector' = 'topic', 'topic' = 't'); \
             INSERT INTO ^t SELECT k FROM a",
            "replace its topic",
        ),
        ("INSERT INTO ^p SELECT k FROM a", "no table 'p'"),
        ("^COPY a TO 'file'", "CREATE TABLE, CREATE VIEW, INSERT INTO or SELECT"),
        ("CREATE TABLE t (x INT) WITH (^'connector' = 'filesystem')", "no access to files"),
        (&format!("CREATE TABLE t (x INT) {with}, ^'scan.mode' = 'x')"), "unknown option"),
        (&format!("CREATE TABLE t (^x TIMESTAMP(6)) {with})"), "use TIMESTAMP(3)"),
        (
            &format!("CREATE TABLE t (x INT, ^PRIMARY KEY (x) NOT ENFORCED) {with})"),
            "only appended",
        ),
        (&format!("CREATE TABLE t (x INT, WATERMARK FOR ^x AS x) {with})"), "TO_TIMESTAMP_LTZ"),
    ];
    let mut wrong = Vec::new();
    for (marked, reason) in cases {
        let sql = format!("\u{feff}{TABLES}{}", marked.replace('^', "")).replace('\n', "\r\n");
        let problem = execute(&sql, JobKind::Check, &mut Broker::new(vec![], 0)).err();
        let problem = problem.unwrap_or_default();
        let position = (Some(4), marked.find('^').map(|at| at as u64 + 1));
        if !problem.message.contains(reason) || (problem.line, problem.column) != position {
            wrong.push(format!("{marked}\n  {problem}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
