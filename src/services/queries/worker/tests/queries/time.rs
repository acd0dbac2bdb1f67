//! Watermarks with wrong clocks, quiet partitions and backlogs, on a simulated clock.

use datafusion_common::{Result, exec_err};
use isthmus_query_protocol::frame::{self, Record};
use isthmus_query_protocol::{Fetched, Partition, Read};
use isthmus_sql::job::Requests;
use serde_json::Value;

use super::{Broker, JobKind, execute};

/// Times in these tests are seconds since this one, a full hour.
const START_S: i64 = 1_800_000_000;
const DAY: i64 = 86_400;

const COUNT: &str = "INSERT INTO o SELECT count(*) FROM TUMBLE(TABLE a, DESCRIPTOR(ts), \
    INTERVAL '1' MINUTE) GROUP BY window_start, window_end;";

/// Its arrival, key and event time.
type Reading = (i64, &'static str, i64);

fn ms(second: i64) -> u64 {
    (START_S + second) as u64 * 1_000
}

/// Serves readings once they have arrived. A read that returns none takes a second.
#[derive(Default)]
struct Timeline {
    broker: Broker,
    /// Each with its input.
    partitions: Vec<(usize, Vec<Reading>)>,
    /// The first partition is the parent of the others.
    is_split: bool,
    /// The length of the field `s`.
    padding: usize,
    now: i64,
    until: i64,
    /// The first partition's position in the last read.
    position: u64,
}

impl Requests for Timeline {
    fn call(&mut self, name: &str, request: &[u8]) -> Result<Vec<u8>> {
        if name != "read" {
            return self.broker.call(name, request);
        } else if self.now > self.until {
            return exec_err!("killed");
        }
        let (read, _): (Read, _) = frame::decode(request).expect("a frame");
        let (mut partitions, mut tail) = (Vec::<Partition>::new(), Vec::new());
        for (at, (input, readings)) in self.partitions.iter().enumerate() {
            let wanted = read.partitions.iter().find(|it| it.position.partition == at.to_string());
            let mut partition = Partition {
                input: *input,
                id: at.to_string(),
                name: format!("shard-{at}"),
                first: wanted.map_or(0, |it| it.position.offset),
                end: readings.partition_point(|it| it.0 <= self.now) as u64,
                is_closed: self.is_split && at == 0,
                waits_for_parents: self.is_split
                    && at > 0
                    && partitions[0].first < partitions[0].end,
                ..Partition::default()
            };
            if !partition.waits_for_parents && !wanted.is_some_and(|it| it.is_paused) {
                partition.count = (partition.end - partition.first)
                    .min(1_000 / (1 + self.padding as u64 / 1_000));
            }
            for &(arrival, key, time) in
                &readings[partition.first as usize..][..partition.count as usize]
            {
                let body = format!(r#"{{"ts":{},"s":"{}"}}"#, ms(time), "x".repeat(self.padding));
                Record { time_ms: ms(arrival), key, body: body.as_bytes() }.write(&mut tail);
            }
            partitions.push(partition);
        }
        self.position = partitions[0].first;
        let head = frame::encode(&Fetched { partitions, now_ms: ms(self.now) });
        self.now += i64::from(tail.is_empty());
        Ok([head, tail].concat())
    }
}

impl Timeline {
    fn new(partitions: Vec<Vec<Reading>>) -> Timeline {
        Timeline {
            partitions: partitions.into_iter().map(|it| (0, it)).collect(),
            ..Timeline::default()
        }
    }

    /// Runs a job until it is killed at `until`. Returns all results so far.
    fn run(&mut self, sql: &str, until: i64) -> Vec<i64> {
        self.until = until;
        let problem = execute(sql, JobKind::Query, self).expect_err("it is killed");
        assert_eq!(problem.message, "killed");
        let results = self.broker.results.iter().filter(|it| it.0 == Some(0));
        results.map(|it| it.1.parse().expect("a number")).collect()
    }

    fn rejected(&self) -> Vec<Value> {
        let rejected = self.broker.results.iter().filter(|it| it.0.is_none());
        rejected.map(|it| serde_json::from_str(&it.1).expect("JSON")).collect()
    }
}

/// `options` are those of the table `a`.
fn script(options: &str, statements: &str) -> String {
    let table = "(s STRING, ts TIMESTAMP(3), p AS PROCTIME(), WATERMARK FOR ts AS ts - INTERVAL '5' SECOND) \
        WITH ('connector' = 'stream', 'stream' = 'a'";
    format!(
        "CREATE TABLE a {table}{options}); CREATE TABLE b {table});
         CREATE TABLE o (n BIGINT) WITH ('connector' = 'queue', 'queue' = 'o', 'format' = 'csv');
         {statements}"
    )
}

/// A reading every 10 s, each after one from a clock that is `ahead`.
fn with_fast_clock(ahead: i64) -> Timeline {
    let both = |at| [(at, "fast", at + ahead), (at, "right", at - 1)];
    Timeline::new(vec![(1..200).step_by(10).flat_map(both).collect()])
}

#[test]
fn a_fast_clock_makes_nothing_late_live_or_in_a_replay() {
    for start in [0, DAY] {
        let mut slightly = Timeline { now: start, ..with_fast_clock(130) };
        assert_eq!(slightly.run(&script("", COUNT), start + 200)[..3], [6, 6, 11]);
        assert!(slightly.rejected().is_empty());

        let mut far = Timeline { now: start, ..with_fast_clock(3_600) };
        assert_eq!(far.run(&script("", COUNT), start + 200), [6, 6, 6]);
        assert_eq!(far.rejected().len(), 20);
        for rejected in far.rejected() {
            assert_eq!(rejected["key"], "fast");
            assert!(rejected["error"].to_string().contains("3600 s in the future"), "{rejected}");
        }
    }
}

#[test]
fn a_future_time_does_not_make_an_import_late() {
    let old = (0..20).map(|at| (at, "old", 10 * at - DAY));
    let mut timeline = Timeline::new(vec![[(0, "fast", 130)].into_iter().chain(old).collect()]);
    assert_eq!(timeline.run(&script("", COUNT), 200), [6, 6, 6]);
    assert!(timeline.rejected().is_empty());
}

#[test]
fn future_times_without_a_slower_clock_become_due() {
    let mut timeline = Timeline::new(vec![vec![(0, "a", -1), (0, "b", 70), (0, "a", 130)]]);
    assert_eq!(timeline.run(&script("", COUNT), 100), [1]);
    // The next job still knows the time that becomes due.
    assert_eq!(timeline.run(&script("", COUNT), 131), [1, 1]);
}

#[test]
fn a_fast_clock_makes_nothing_late_after_an_outage() {
    for (keys, shards) in [(["fast", "right"], 1), (["fast", "right"], 2), (["", ""], 1)] {
        // The site buffers its readings from second 20 to 200.
        let arrival = |at| if (20..200).contains(&at) { 200 } else { at };
        let mut partitions = vec![Vec::new(); shards];
        for at in 0..250 {
            partitions[0].push((arrival(at), keys[0], at + 90));
            partitions[shards - 1].push((arrival(at), keys[1], at));
        }
        let mut timeline = Timeline::new(partitions);
        timeline.run(&script("", COUNT), 150);
        assert_eq!(timeline.run(&script("", COUNT), 250), [60, 90, 120, 120]);
        assert!(timeline.rejected().is_empty());
    }
}

#[test]
fn a_clock_that_jumps_during_an_outage_makes_nothing_late() {
    // Its lead before the outage, if it was on; its lead afterwards; the seconds between readings.
    for (before, lead, step) in [
        (None, 100, 1),
        (None, 100, 10),
        (None, 900, 1),
        (Some(0), 100, 1),
        (Some(30), 200, 10),
        (Some(0), 450, 10),
    ] {
        // The site buffers its readings from second 20, and sends them from second 400 to 420.
        let arrival = |at| if (20..420).contains(&at) { 400 + at / 20 } else { at };
        let mut readings = Vec::new();
        for at in (0..600).step_by(step) {
            let lead = if at < 60 { before } else { Some(lead) };
            readings.extend(lead.map(|lead| (arrival(at), "fast", at + lead)));
            readings.push((arrival(at), "right", at));
        }
        let mut timeline = Timeline::new(vec![readings]);
        timeline.run(&script("", COUNT), 405);
        let windows = timeline.run(&script("", COUNT), 600).len();
        // Times beyond `max-ahead` are rejected for that.
        let rejected = timeline.rejected();
        let late = rejected.iter().find(|it| it["key"] != "fast" || it["reason"] != "unreadable");
        assert_eq!(late, None, "{before:?} {lead} {step}");
        assert_eq!(windows, 9, "{before:?} {lead} {step}");
    }
}

#[test]
fn a_slow_clock_that_reports_first_delays_a_single_other_one_only_for_a_minute() {
    let readings = (0..250).flat_map(|at| [(at, "slow", at - DAY), (at, "right", at)]);
    let results = Timeline::new(vec![readings.collect()]).run(&script("", COUNT), 250);
    assert_eq!(results[results.len() - 2..], [60, 60]);
}

#[test]
fn a_clock_that_was_corrected_no_longer_delays_windows() {
    let readings = (0..190).map(|at| (at, "", if at == 5 { 290 } else { at }));
    assert_eq!(Timeline::new(vec![readings.collect()]).run(&script("", COUNT), 190), [59, 60, 60]);
}

#[test]
fn a_shard_with_a_slow_clock_becomes_idle() {
    for (since, behind) in [(0, START_S), (70, START_S), (70, 3_600)] {
        let readings =
            |behind| (0..250).map(|at| (at, "", at - behind * i64::from(at >= since))).collect();
        let mut timeline = Timeline::new(vec![readings(0), readings(behind)]);
        let results = timeline.run(&script("", COUNT), 250);
        assert_eq!(results[results.len() - 2..], [60, 60], "{since} {behind}: {results:?}");
        assert_eq!(timeline.broker.stall, None);
    }
}

#[test]
fn a_shard_with_a_frozen_clock_becomes_idle() {
    let readings = |last: i64| (0..250).map(|at| (at, "", last.min(at))).collect();
    let mut timeline = Timeline::new(vec![readings(250), readings(10)]);
    assert_eq!(timeline.run(&script("", COUNT), 250)[1..], [60, 60, 60]);
}

#[test]
fn an_import_beside_a_live_shard_is_waited_for() {
    let import = (0..200).map(|at| (at, "", 600 * at - 30 * DAY)).collect();
    let mut timeline = Timeline::new(vec![(0..200).map(|at| (at, "", at)).collect(), import]);
    assert_eq!(timeline.run(&script("", COUNT), 200), [1; 199]);
    let stall = timeline.broker.stall.expect("a stall");
    assert_eq!((&*stall.table, &*stall.partition), ("a", "shard-1"));
    assert_eq!(stall.behind_ms, Some((30 * DAY - 599 * 199) as u64 * 1_000));
}

#[test]
fn where_clocks_are_trusted_a_late_record_names_the_fastest() {
    let unlimited = ", 'scan.watermark.max-ahead' = '0'";
    let mut timeline = with_fast_clock(3_600);
    timeline.run(&script(unlimited, COUNT), 200);
    assert_eq!((timeline.broker.counts.late, timeline.broker.counts.unreadable), (20, 0));
    assert!(timeline.rejected()[0]["error"].to_string().contains("from the key 'fast'"));
}

#[test]
fn a_shard_with_only_a_wrong_clock_becomes_idle() {
    let readings = |key, ahead| (0..130).map(|at| (at, key, at + ahead)).collect();
    let mut timeline = Timeline::new(vec![readings("right", 0), readings("fast", 3_600)]);
    assert_eq!(timeline.run(&script("", COUNT), 129), [60, 60]);
}

const QUIET: &str = ", 'scan.watermark.quiet-timeout' = '10 s'";

#[test]
fn only_the_quiet_timeout_closes_the_last_window() {
    // The second reading was buffered during an outage.
    let readings = || Timeline::new(vec![vec![(1, "", 1), (300, "", 2), (300, "", 300)]]);
    assert_eq!(readings().run(&script("", COUNT), 1_000), [2]);

    let (mut timeline, sql) = (readings(), script(QUIET, COUNT));
    assert!(timeline.run(&sql, 64).is_empty());
    assert_eq!(timeline.run(&sql, 80), [1]);
    assert_eq!(timeline.run(&sql, 1_000), [1, 1]);
    assert_eq!(timeline.broker.counts.late, 1);

    assert_eq!(Timeline { now: DAY, ..readings() }.run(&sql, DAY + 20), [2, 1]);
}

#[test]
fn the_quiet_timeout_does_not_skip_the_rest_of_an_import() {
    let mut timeline = Timeline::new(vec![vec![(0, "", -DAY), (30, "", 1 - DAY)]]);
    assert_eq!(timeline.run(&script(QUIET, COUNT), 100), [2]);
}

const JOIN: &str = "INSERT INTO o SELECT 1 FROM a LEFT JOIN b \
    ON b.ts BETWEEN a.ts - INTERVAL '1' SECOND AND a.ts;";

#[test]
fn an_idle_table_follows_the_quiet_timeout_of_its_join_partner() {
    let partitions = vec![(0, vec![(0, "", 0)]), (1, vec![])];
    assert_eq!(Timeline { partitions, ..Timeline::default() }.run(&script(QUIET, JOIN), 70), [1]);
}

/// 10,000 old readings, a minute apart.
fn backlog() -> Vec<Reading> {
    (0..10_000).map(|at| (0, "", 60 * at - 30 * DAY)).collect()
}

#[test]
fn a_backlog_waits_for_a_quiet_shard_or_table_across_restarts() {
    for (statement, quiet_input, closed) in [(COUNT, 0, 9_998), (JOIN, 1, 9_999)] {
        let partitions = vec![(0, backlog()), (quiet_input, vec![])];
        let mut timeline = Timeline { partitions, ..Timeline::default() };
        assert!(timeline.run(&script("", statement), 50).is_empty());
        assert!(timeline.position <= 6_000, "{}", timeline.position);
        assert_eq!(timeline.run(&script("", statement), 62), vec![1; closed]);
    }
}

#[test]
fn large_records_wait_sooner_for_a_quiet_table_even_if_they_are_live() {
    let join = JOIN.replace("SELECT 1", "SELECT CHAR_LENGTH(a.s || COALESCE(b.s, ''))");
    for (age, read_max) in [(DAY, 300), (0, 700)] {
        let readings = (0..1_500).map(|at| (at / 100, "", at / 100 - age)).collect();
        let partitions = vec![(0, readings), (1, vec![])];
        let mut timeline = Timeline { partitions, padding: 8_000, ..Timeline::default() };
        timeline.broker.memory_limit_bytes = Some(16 << 20);
        assert!(timeline.run(&script("", &join), 30).is_empty());
        assert!(timeline.position <= read_max, "{}", timeline.position);
        assert_eq!(timeline.run(&script("", &join), 100), [8_000; 900]);
    }
}

#[test]
fn a_backlog_is_copied_in_the_order_of_its_arrival() {
    let shard = |times: Vec<i64>| times.into_iter().map(|at| (at, "", at)).collect();
    let every = |step| Vec::from_iter((0..6_000).step_by(step));
    let shards = [every(1), every(7), every(2_500), Vec::from_iter(3_000..5_000)];
    let mut expected = Vec::from_iter(shards.concat().iter().map(|at| ms(*at) as i64 / 1_000));
    expected.sort_unstable();
    let copy = "INSERT INTO o SELECT UNIX_TIMESTAMP(DATE_FORMAT(ts, 'yyyy-MM-dd HH:mm:ss')) FROM a";
    let mut timeline = Timeline { now: DAY, ..Timeline::new(shards.map(shard).to_vec()) };
    assert!(timeline.run(&script("", copy), DAY) == expected);
}

#[test]
fn shards_that_are_imported_in_turn_give_complete_windows() {
    let second = backlog().into_iter().map(|(_, key, time)| (30, key, time)).collect();
    assert_eq!(Timeline::new(vec![backlog(), second]).run(&script("", COUNT), 32), [2; 9_998]);
}

#[test]
fn a_parent_shard_does_not_wait_for_its_children() {
    let mut timeline = Timeline { is_split: true, ..Timeline::new(vec![backlog(), vec![]]) };
    assert!(timeline.run(&script("", COUNT), 1).len() > 8_000);
    assert_eq!(timeline.position, 10_000);
}

#[test]
fn over_on_processing_time_follows_the_arrival_in_all_shards() {
    let select = "INSERT INTO o SELECT count(*) OVER (ORDER BY p RANGE INTERVAL '10' SECOND PRECEDING) FROM a";
    for start in [0, DAY] {
        let shards = [[0, 10, 30], [5, 11, 30]].map(|all| all.map(|at| (at, "", 0)).to_vec());
        let mut timeline = Timeline { now: start, ..Timeline::new(shards.to_vec()) };
        timeline.run(&script("", select), start + 7);
        assert_eq!(timeline.run(&script("", select), start + 40), [1, 2, 3, 3, 2, 2]);
    }
}
