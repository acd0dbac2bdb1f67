//! State that release 0.5.0 has written with the legacy semantics.
//!
//! Each checkpoint in the folder `legacy` is the state of [`script`] after [`interrupted`].

use isthmus_query_protocol::JobKind;

use super::{Broker, execute, finish};

const TUMBLE: &str = "FROM TUMBLE(TABLE a, DESCRIPTOR(ts), INTERVAL '1' MINUTE)";

/// The last statement makes the query commit after each read. Without `max-ahead`, both semantics
/// have the same watermarks, and so have written the same rows before the checkpoint.
fn script(name: &str) -> String {
    let selects = match name {
        "aggregates" => vec![
            format!(
                "k, avg(v), count(*), sum(v), max(n), avg(n) FILTER (WHERE n > 900), min(d), max(f),
                 avg(m), sum(m), avg(d), sum(n * 0.5), avg(DISTINCT n), avg(abs(v - 50)), count(v),
                 sum(f), first_value(v) {TUMBLE} GROUP BY k, window_end"
            ),
            format!(
                "n / 4 + 1, hour(ts), count(*) {TUMBLE} GROUP BY n / 4 + 1, hour(ts), window_end"
            ),
            "k, avg(n), max(d), count(n)
               FROM SESSION(TABLE a PARTITION BY k, DESCRIPTOR(ts), INTERVAL '5' SECOND)
               GROUP BY k, window_start, window_end"
                .into(),
            "k, v, avg(n) OVER w, LAG(v) OVER w, max(d) OVER w, sum(n) OVER w
               FROM a WINDOW w AS (PARTITION BY k ORDER BY ts)"
                .into(),
            "k, v, avg(m) OVER (PARTITION BY k ORDER BY ts ROWS 3 PRECEDING) FROM a".into(),
        ],
        "merged-sums" => vec![format!("sum(n + 1), sum(n + 2) {TUMBLE} GROUP BY window_end")],
        _ => vec![
            "x.v, y.v FROM a x JOIN a y
               ON x.d = y.d AND x.ts BETWEEN y.ts - INTERVAL '2' SECOND AND y.ts"
                .into(),
        ],
    };
    let mut sql = "CREATE TABLE a (k INT, v BIGINT, n INT, d DOUBLE, f FLOAT, m DECIMAL(6, 2),
        ts TIMESTAMP(3), WATERMARK FOR ts AS ts - INTERVAL '1' SECOND)
        WITH ('connector' = 'stream', 'stream' = 'a', 'scan.bounded.mode' = 'latest-offset',
          'scan.watermark.max-ahead' = '0');
        CREATE TABLE filler (line STRING) WITH ('connector' = 'queue', 'queue' = 'f');"
        .to_owned();
    for (at, select) in selects.iter().enumerate() {
        let count = select.split("FROM").next().map_or(0, |it| it.split(',').count());
        let columns =
            Vec::from_iter((0..count).map(|column| format!("c{column} DOUBLE"))).join(",");
        sql += &format!(
            "CREATE TABLE o{at} ({columns}) WITH ('connector' = 'queue', 'queue' = 'o');
             INSERT INTO o{at} SELECT {select};"
        );
    }
    sql + "INSERT INTO filler SELECT repeat('x', 120000) FROM a;"
}

fn events() -> Broker {
    let event = |at: u32| {
        let (k, v, n, d) = (at % 3, at * 37 % 101, at * 13 % 17, f64::from(at % 11) / 4.0);
        let ts = 60_000 + 100 * at;
        format!(r#"{{"k":{k},"v":{v},"n":{n},"d":{d},"f":{d},"m":{d},"ts":{ts}}}"#).into_bytes()
    };
    Broker::new(vec![("a", (0..100).map(event).collect())], 20)
}

/// A broker whose job was killed with open windows, and has left a copy and a journal.
fn interrupted(sql: &str) -> Broker {
    let mut broker = events();
    (broker.failing_commit, broker.jobs) = (Some(3), 1);
    let problem = execute(sql, JobKind::Query, &mut broker).expect_err("it is killed");
    assert_eq!(problem.message, "killed");
    broker
}

fn upgraded(name: &str) -> Broker {
    let path = format!("{}/tests/queries/legacy/{name}.state", env!("CARGO_MANIFEST_DIR"));
    let mut broker = interrupted(&script(name));
    (broker.state, broker.has_legacy_state) = (std::fs::read(path).expect("the checkpoint"), true);
    broker
}

#[test]
fn open_windows_continue_also_through_kills() {
    let sql = script("aggregates");
    let mut expected = finish(&sql, &mut events());
    let mut broker = upgraded("aggregates");
    broker.failing_commit = Some(1);
    let mut results = finish(&sql, &mut broker);
    for rows in [&mut results, &mut expected] {
        rows.retain(|(_, row)| row.len() < 1_000);
    }
    assert_eq!(results, expected);
    assert_eq!(results.iter().find(|(output, _)| output.is_none()), None);
    assert!(results.len() > 200, "{}", results.len());
}

#[test]
fn state_that_cannot_be_converted_is_refused_and_kept() {
    for (name, why) in [("merged-sums", "several SUMs"), ("join-on-floats", "other columns")] {
        let mut broker = upgraded(name);
        let state = broker.state.clone();
        let problem = execute(&script(name), JobKind::Query, &mut broker).expect_err("refused");
        assert!(problem.message.contains(why) && problem.message.contains("--discard-state"));
        assert!(broker.state == state && broker.has_legacy_state);
    }
}
