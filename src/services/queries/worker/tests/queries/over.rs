//! `LAG` and `OVER` aggregates: frames, expiry and the size of their state.

use super::{Broker, JobKind, TABLES, execute, finish};

/// Each row has `k`, `v` and `ts`.
fn broker(rows: impl IntoIterator<Item = (i64, i64, i64)>, read_max: usize) -> Broker {
    let body = |(k, v, ts)| format!(r#"{{"k":{k},"v":{v},"ts":{ts}}}"#).into_bytes();
    Broker::new(vec![("a", rows.into_iter().map(body).collect())], read_max)
}

/// Keys expire after 10 s. A row whose `v` is -1 forces a commit.
fn script(values: &[&str], frame: &str) -> String {
    let tables = TABLES.replace("'stream' = 'a'", "'stream' = 'a', 'over.state-ttl' = '10 s'");
    let values: Vec<_> = values.iter().map(|it| format!("CAST({it} OVER w AS STRING)")).collect();
    let filler = "INSERT INTO o SELECT repeat('x', 800000) FROM a WHERE v = -1;".repeat(3);
    format!(
        "{tables} INSERT INTO o SELECT concat_ws(' ', {}) FROM a
         WINDOW w AS (PARTITION BY k ORDER BY ts {frame}); {filler}",
        values.join(", ")
    )
}

/// In the order in which they were written.
fn results(sql: &str, broker: &mut Broker) -> Vec<String> {
    finish(sql, broker);
    broker.results.iter().filter(|it| it.0 == Some(0)).map(|it| it.1.clone()).collect()
}

#[test]
fn rows_are_evaluated_in_time_order_until_their_key_expires() {
    let rows = [(0, 2, 500), (0, 1, 0), (0, 4, 500), (0, 8, 10_500), (0, 99, 1), (0, 16, 20_501)];
    for read_max in [1, 100] {
        let mut broker = broker(rows, read_max);
        let sql = script(&["LAG(v)", "LAG(v, 2, -v)", "SUM(v)"], "");
        assert_eq!(results(&sql, &mut broker), ["-1 1", "1 -2 7", "2 1 7", "4 2 15", "-16 16"]);
        assert_eq!(broker.counts.late, 1);
    }
}

#[test]
fn a_huge_value_does_not_outlast_its_frame() {
    let rows = [(0, i64::MAX, 0), (0, 1, 1), (0, 2, 2)];
    let sql = script(&["SUM(CAST(v AS DOUBLE))"], "ROWS 1 PRECEDING");
    assert_eq!(results(&sql, &mut broker(rows, 1))[2], "3.0");
}

#[test]
fn long_frames_are_exact_through_kills() {
    let values: Vec<i64> =
        (0..1_500).map(|at| if at % 400 == 399 { -1 } else { at * at % 1_009 }).collect();
    let expected = (0..values.len()).map(|at| {
        let frame = &values[at.saturating_sub(700)..=at];
        let (sum, large) = (frame.iter().sum::<i64>(), frame.iter().filter(|v| **v > 500).count());
        format!("{sum} {large} {} {}", frame[0], values[at])
    });
    let calls = ["SUM(v)", "COUNT(*) FILTER (WHERE v > 500)", "FIRST_VALUE(v)", "LAST_VALUE(v)"];
    for frame in ["ROWS 700 PRECEDING", "RANGE INTERVAL '7' SECOND PRECEDING"] {
        let mut broker = broker(values.iter().zip(0..).map(|(v, at)| (0, *v, 10 * at)), 90);
        broker.failing_commit = Some(1);
        assert_eq!(results(&script(&calls, frame), &mut broker), Vec::from_iter(expected.clone()));
        assert!(broker.jobs > 3);
    }
}

#[test]
fn the_state_grows_neither_with_rows_nor_with_expired_keys() {
    // One busy key, and one new key for every second row.
    let row = |at: i64| (at * (at % 2), if at == 9_999 { -1 } else { 1 }, 100 * at);
    for (call, frame) in [("LAG(v)", ""), ("SUM(v)", ""), ("MAX(v)", "ROWS 5 PRECEDING")] {
        let mut broker = broker((0..10_001).map(row), 2_500);
        while broker.counts.read < 10_000 {
            (broker.failing_commit, broker.jobs) = (Some(1), 1);
            execute(&script(&[call], frame), JobKind::Query, &mut broker)
                .expect_err("it is killed");
        }
        assert!(!broker.is_finished && broker.state.len() < 10_000, "{}", broker.state.len());
    }
}

/// The form that the refusal of Flink's deduplication names.
#[test]
fn a_running_count_deduplicates() {
    let sql = format!(
        "{TABLES} INSERT INTO o SELECT s FROM (
           SELECT *, COUNT(*) OVER (PARTITION BY k ORDER BY ts ROWS UNBOUNDED PRECEDING) AS n FROM a
         ) WHERE n = 1"
    );
    let event = |(k, s, ts)| format!(r#"{{"k":{k},"s":"{s}","ts":{ts}}}"#).into_bytes();
    let events = [(1, "a", 10), (1, "same time", 10), (2, "b", 20), (1, "later", 5_000)].map(event);
    let results = finish(&sql, &mut Broker::new(vec![("a", events.to_vec())], 10));
    assert_eq!(results, [(Some(0), "a".to_owned()), (Some(0), "b".to_owned())]);
}
