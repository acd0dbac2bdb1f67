//! Results depend neither on how records are batched nor on where a job is killed.

use super::{Broker, TABLES, finish};

const TUMBLE: &str = "TUMBLE(TABLE a, DESCRIPTOR(ts), INTERVAL '5' SECOND)";

/// The operators in the stored checkpoint. All but the joins take late records.
fn every_operator() -> String {
    format!(
        "{TABLES}
        INSERT INTO o SELECT concat_ws(' ', k, window_end, count(*), sum(v), avg(v), max(s),
            count(DISTINCT s), last_value(v), sum(v) FILTER (WHERE v > 50))
          FROM HOP(TABLE a, DESCRIPTOR(ts), INTERVAL '2' SECOND, INTERVAL '5' SECOND)
          GROUP BY k, window_start, window_end;
        INSERT INTO o SELECT concat_ws(' ', k, window_start, window_end, count(DISTINCT s), min(v))
          FROM SESSION(TABLE a PARTITION BY k, DESCRIPTOR(ts), INTERVAL '1' SECOND)
          GROUP BY k, window_start, window_end;
        INSERT INTO o SELECT concat_ws(' ', window_end, k, v, ts, n) FROM (
            SELECT *, ROW_NUMBER() OVER (PARTITION BY window_start, window_end ORDER BY k DESC) AS n
            FROM {TUMBLE}) WHERE n <= 3;
        INSERT INTO o SELECT concat_ws(' ', a.k, a.ts, '|', b.k, b.ts) FROM a FULL JOIN b
          ON a.k = b.k AND a.v < b.v AND a.ts BETWEEN b.ts - INTERVAL '2' SECOND AND b.ts;
        INSERT INTO o SELECT concat_ws(' ', x.k, x.ts, y.most) FROM {TUMBLE} x LEFT JOIN (
            SELECT window_end, max(v) AS most FROM {TUMBLE} GROUP BY window_start, window_end) y
          ON x.window_end = y.window_end AND x.v = y.most;"
    )
}

/// Ten events per second. One in twenty is up to 6 s late, and the others are slightly out of order.
fn events(mut seed: u64, count: u64) -> Vec<Vec<u8>> {
    let mut below = |limit: u64| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) % limit
    };
    let event = |at: u64| {
        let steps = if below(20) == 0 { 60 } else { 5 };
        let (ts, k, v, s) =
            (10_000 + 100 * at - 100 * below(steps), below(8), below(100), below(5));
        format!(r#"{{"k":{k},"v":{v},"s":"s{s}","ts":{ts}}}"#).into_bytes()
    };
    (0..count).map(event).collect()
}

fn streams(seed: u64, count: u64) -> Vec<(&'static str, Vec<Vec<u8>>)> {
    vec![("a", events(seed, count)), ("b", events(seed + 1_000, count))]
}

type Row = (Option<usize>, String);

/// Names only the rows that differ.
#[track_caller]
fn assert_same(actual: &[Row], expected: &[Row]) {
    let only = |a: &[Row], b: &[Row]| -> Vec<_> {
        a.iter().filter(|row| b.binary_search(row).is_err()).take(5).cloned().collect()
    };
    let (extra, missing) = (only(actual, expected), only(expected, actual));
    assert!(actual == expected, "extra: {extra:?}\nmissing: {missing:?}");
}

#[test]
fn batching_changes_no_result() {
    for seed in 0..2 {
        let mut single = Broker::new(streams(seed, 250), 1);
        let expected = finish(&every_operator(), &mut single);
        assert!(single.counts.late > 10 && single.counts.written > 500, "{:?}", single.counts);
        for read_max in [7, 1_000] {
            let mut broker = Broker::new(streams(seed, 250), read_max);
            assert_same(&finish(&every_operator(), &mut broker), &expected);
        }
    }
}

/// Adds so many results that nearly every read is followed by a commit.
fn committing_often(sql: &str) -> String {
    let filler = "INSERT INTO o SELECT repeat('x', 120000) FROM a;";
    format!("{sql} {filler}")
}

#[test]
fn kills_change_no_result() {
    let sql = committing_often(&every_operator());
    let mut calm = Broker::new(streams(7, 160), 20);
    let expected = finish(&sql, &mut calm);
    // With 3, a job also restores a journal.
    for failing_commit in [1, 3] {
        let mut broker = Broker::new(streams(7, 160), 20);
        broker.failing_commit = Some(failing_commit);
        assert_same(&finish(&sql, &mut broker), &expected);
        assert_eq!(broker.counts, calm.counts);
        assert!(broker.jobs > 3);
    }
}

#[test]
fn over_depends_neither_on_batching_nor_on_kills() {
    let sql = committing_often(&format!(
        "{TABLES} CREATE TABLE t (k INT, s STRING, x DOUBLE, y BIGINT, z BIGINT)
           WITH ('connector' = 'queue', 'queue' = 't');
        INSERT INTO t SELECT k, LAG(s, 2) OVER w, avg(sqrt(v)) OVER w, first_value(v) OVER w,
            count(DISTINCT s) OVER (ORDER BY ts RANGE INTERVAL '0.5' SECOND PRECEDING)
          FROM a WINDOW w AS (PARTITION BY k ORDER BY ts);
        INSERT INTO t SELECT k, LISTAGG(s) OVER w, sum(sqrt(v)) OVER w, min(v) OVER w, v
          FROM a WINDOW w AS (PARTITION BY k ORDER BY ts ROWS 3 PRECEDING);
        INSERT INTO t (k, y) SELECT k, n - LAG(n) OVER (PARTITION BY k ORDER BY window_time) FROM (
          SELECT k, window_time, sum(v) AS n FROM {TUMBLE} GROUP BY k, window_end, window_time);"
    ));
    let mut calm = Broker::new(streams(7, 160), 1);
    let expected = finish(&sql, &mut calm);
    assert!(calm.counts.late > 0 && calm.counts.written > 450, "{:?}", calm.counts);
    for failing_commit in [1, 3] {
        let mut broker = Broker::new(streams(7, 160), 20);
        broker.failing_commit = Some(failing_commit);
        assert_same(&finish(&sql, &mut broker), &expected);
        assert!(broker.jobs > 3);
    }
}

fn distinct_keys(count: usize) -> Broker {
    let event = |k| format!(r#"{{"k":{k},"v":1,"ts":0}}"#).into_bytes();
    Broker::new(vec![("a", (0..count).map(event).collect())], 500)
}

fn sum_per_key() -> String {
    format!(
        "{TABLES} INSERT INTO o SELECT k || '=' || sum(v) FROM {TUMBLE} GROUP BY k, window_end;"
    )
}

#[test]
fn a_window_larger_than_a_commit_is_written_once() {
    let mut broker = distinct_keys(25_000);
    broker.failing_commit = Some(1);
    let mut expected: Vec<_> = (0..25_000).map(|k| (Some(0), format!("{k}=1"))).collect();
    expected.sort();
    assert!(finish(&sum_per_key(), &mut broker) == expected);
}

#[test]
fn commits_that_shrink_keep_results_and_order_through_kills() {
    let mut calm = distinct_keys(12_500);
    finish(&sum_per_key(), &mut calm);
    for failing_commit in [1, 2, 3] {
        let mut broker = distinct_keys(12_500);
        (broker.room, broker.failing_commit) = (Some(1_300), Some(failing_commit));
        finish(&sum_per_key(), &mut broker);
        assert!(broker.results == calm.results && broker.jobs > 3);
        assert_eq!(broker.counts, calm.counts);
    }
}

#[test]
fn the_bytes_of_checkpoints_grow_with_the_input_and_no_faster() {
    for count in [4_000, 40_000] {
        let mut broker = distinct_keys(count);
        let filler = "INSERT INTO o SELECT repeat('x', 750000) FROM a WHERE k % 150 = 0;";
        finish(&(sum_per_key() + filler), &mut broker);
        // A copy at each commit would take over 1,000 bytes per record of the longer input.
        assert!(broker.state_bytes_written < 200 * count, "{}", broker.state_bytes_written);
    }
}

/// Guards against a new DataFusion or Arrow that changes the state of an aggregate. The checkpoint
/// has the legacy semantics.
#[test]
fn a_checkpoint_of_format_1_is_restored() {
    let sql = committing_often(&every_operator());
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/queries/format-1.state");
    let mut broker = Broker::new(streams(7, 160), 20);
    (broker.failing_commit, broker.jobs) = (Some(3), 1);
    isthmus_sql::job::execute(&sql, super::JobKind::Query, &mut broker).expect_err("it is killed");
    (broker.state, broker.failing_commit) = (std::fs::read(path).expect("the checkpoint"), None);
    broker.has_legacy_state = true;
    assert_same(&finish(&sql, &mut broker), &finish(&sql, &mut Broker::new(streams(7, 160), 20)));
}
