//! Generated pipelines of queries. However their stages are paused, restarted and batched, punctual
//! records are counted in their windows.

use std::collections::BTreeMap;

use datafusion_common::{Result, exec_err};
use isthmus_query_protocol::frame::{self, Record};
use isthmus_query_protocol::{Endpoint, Fetched, Partition, Plan, Read, Upstream};
use isthmus_sql::job::Requests;

use super::{Broker, JobKind, execute};

const START_MS: u64 = 1_800_000_000_000;
const SPAN_MS: u64 = 600_000;
const DELAY_MS: u64 = 2_000;
const WINDOW_MS: u64 = 5_000;

struct Random(u64);

impl Random {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % limit
    }
}

struct Stage {
    sql: String,
    inputs: Vec<String>,
    target: &'static str,
    broker: Broker,
}

/// A broker with one running job.
struct World {
    random: Random,
    now: u64,
    /// The arrival and body of each record, by stream and shard. Some have not arrived yet.
    streams: BTreeMap<String, Vec<Vec<(u64, String)>>>,
    stages: Vec<Stage>,
    running: usize,
    reads_left: u64,
}

impl World {
    fn end(&self, stream: &str, shard: usize) -> usize {
        self.streams[stream][shard].partition_point(|record| record.0 <= self.now)
    }

    /// As the broker computes it.
    fn upstream(&self, stream: &str) -> Option<Upstream> {
        let stage = self.stages.iter().find(|stage| stage.target == stream)?;
        let lags = stage.inputs.iter().enumerate().any(|(input, name)| {
            (0..self.streams[name].len()).any(|shard| {
                let mut all = stage.broker.positions.iter();
                let own = all.find(|it| it.input == input && it.partition == shard.to_string());
                own.map_or(0, |it| it.offset as usize) < self.end(name, shard)
            })
        });
        let before = stage.inputs.iter().filter_map(|name| self.upstream(name)?.complete_ms);
        let complete_ms = before.chain(lags.then_some(stage.broker.complete_ms)).min();
        Some(Upstream { query: stream.to_owned(), complete_ms, delays: None })
    }

    fn read(&mut self, read: &Read) -> Vec<u8> {
        let (mut partitions, mut tail) = (Vec::new(), Vec::new());
        for (input, name) in self.stages[self.running].inputs.iter().enumerate() {
            for (shard, records) in self.streams[name].iter().enumerate() {
                let (id, end) = (shard.to_string(), self.end(name, shard));
                let mut all = read.partitions.iter();
                let wanted =
                    all.find(|it| it.position.input == input && it.position.partition == id);
                let first = wanted.map_or(0, |it| it.position.offset as usize);
                let most = if wanted.is_some_and(|it| it.is_paused) {
                    0
                } else {
                    1 + self.random.below(300)
                };
                let count = (end - first).min(most as usize);
                for (time_ms, body) in &records[first..][..count] {
                    Record { time_ms: *time_ms, key: "", body: body.as_bytes() }.write(&mut tail);
                }
                let (first, count, end) = (first as u64, count as u64, end as u64);
                let upstream = self.upstream(name);
                partitions.push(Partition {
                    input,
                    id,
                    first,
                    count,
                    end,
                    upstream,
                    ..Partition::default()
                });
            }
        }
        let head = frame::encode(&Fetched { partitions, now_ms: self.now });
        self.now += if tail.is_empty() { 5_000 } else { 1 + self.random.below(500) };
        [head, tail].concat()
    }

    fn run(&mut self, stage: usize, reads: u64) {
        (self.running, self.reads_left) = (stage, reads);
        let sql = self.stages[stage].sql.clone();
        let problem = execute(&sql, JobKind::Query, self).expect_err("killed");
        assert_eq!(problem.message, "killed");
    }
}

impl Requests for World {
    fn call(&mut self, name: &str, request: &[u8]) -> Result<Vec<u8>> {
        if name == "read" {
            let Some(left) = self.reads_left.checked_sub(1) else { return exec_err!("killed") };
            self.reads_left = left;
            return Ok(self.read(&frame::decode(request).expect("a frame").0));
        }
        let stage = &mut self.stages[self.running];
        if name == "open" {
            let (plan, _): (Plan, _) = frame::decode(request).expect("a frame");
            let names = plan.inputs.iter().map(|input| &input.source);
            assert!(names.eq(&Vec::from_iter(
                stage.inputs.iter().cloned().map(|name| Endpoint::Stream { name })
            )));
        }
        let answer = stage.broker.call(name, request);
        self.now += 1;
        let shards = self.streams.get_mut(stage.target).expect("a stream");
        // The broker writes one statement's results after the other's.
        stage.broker.results.sort_by_key(|(output, _)| *output);
        for (output, body) in stage.broker.results.drain(..) {
            assert!(output.is_some(), "rejected before {}: {body:.300}", stage.target);
            // The last shard gets few records, so it is often idle.
            let last = shards.len() as u64 - 1;
            let shard =
                if self.random.below(100) == 0 { last } else { self.random.below(last.max(1)) };
            shards[shard as usize].push((self.now, body));
        }
        answer
    }
}

fn table(name: &str, stream: &str) -> String {
    format!(
        "CREATE TABLE {name} (n INT, s STRING, ts TIMESTAMP(3), WATERMARK FOR ts AS ts - INTERVAL '2' SECOND) \
         WITH ('connector' = 'stream', 'stream' = '{stream}', 'scan.watermark.idle-timeout' = '10 s');"
    )
}

/// A stage that forwards each record once.
fn forwarder(random: &mut Random, from: &[&str], target: &'static str) -> Stage {
    let windows = |table| format!("TUMBLE(TABLE {table}, DESCRIPTOR(ts), INTERVAL '1' SECOND)");
    let (mut sql, insert) = (table("o", target), "INSERT INTO o SELECT n, s, ts FROM");
    for name in from {
        sql += &table(name, name);
        sql += &match random.below(4) {
            0 => format!("{insert} {name};"),
            1 => format!("{insert} {name} WHERE n % 2 = 0; {insert} {name} WHERE n % 2 = 1;"),
            2 => format!(
                "{insert} {name} WHERE n < 5 UNION ALL SELECT n, s, ts FROM {name} WHERE n >= 5;"
            ),
            // It needs event time, but has no result.
            _ => format!(
                "{insert} {name}; INSERT INTO o SELECT 0, '', window_end FROM {} \
                 GROUP BY window_start, window_end HAVING COUNT(*) = 0;",
                windows(name)
            ),
        };
    }
    let inputs = from.iter().map(|name| (*name).to_owned()).collect();
    Stage { sql, inputs, target, broker: Broker::default() }
}

fn check(seed: u64) {
    let mut random = Random(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let mut streams = BTreeMap::new();
    for name in ["raw", "raw2", "direct", "first", "second"] {
        streams.insert(name.to_owned(), vec![Vec::new(); 1 + random.below(4) as usize]);
    }
    streams.insert("counts".to_owned(), vec![Vec::new()]);
    let sources = &["raw", "raw2"][..=random.below(2) as usize];
    let mut stages = vec![forwarder(&mut random, sources, "first")];
    if random.below(2) == 0 {
        stages.push(forwarder(&mut random, &["first"], "second"));
    }
    let counted = &[stages[stages.len() - 1].target, "direct"][..=random.below(2) as usize];
    let union = Vec::from_iter(counted.iter().map(|name| format!("SELECT ts FROM t_{name}")));
    let sql = format!(
        "{} CREATE VIEW v AS {};
         CREATE TABLE o (n BIGINT) WITH ('connector' = 'stream', 'stream' = 'counts', 'format' = 'csv');
         INSERT INTO o SELECT COUNT(*) FROM TUMBLE(TABLE v, DESCRIPTOR(ts), INTERVAL '5' SECOND)
           GROUP BY window_start, window_end",
        String::from_iter(counted.iter().map(|name| table(&format!("t_{name}"), name))),
        union.join(" UNION ALL "),
    );
    let inputs = counted.iter().map(|name| (*name).to_owned()).collect();
    stages.push(Stage { sql, inputs, target: "counts", broker: Broker::default() });

    // Large records make a stage commit in the middle of its backlog.
    let (published, padding) = ([sources, &counted[1..]].concat(), "x".repeat(2_000));
    let (age, mut expected) = (random.below(2) * 86_400_000, BTreeMap::<u64, u64>::new());
    let mut arrival = START_MS;
    while arrival < START_MS + SPAN_MS {
        arrival += if random.below(500) == 0 { 30_000 } else { random.below(500) };
        let (ts, n) = (arrival - age - random.below(DELAY_MS + 1), random.below(10));
        let shards = streams.get_mut(published[random.below(published.len() as u64) as usize]);
        let shards = shards.expect("a stream");
        let shard = random.below(shards.len() as u64).min(random.below(shards.len() as u64));
        shards[shard as usize].push((arrival, format!(r#"{{"n":{n},"s":"{padding}","ts":{ts}}}"#)));
        *expected.entry(ts / WINDOW_MS).or_default() += 1;
    }

    let mut world = World { random, now: START_MS, streams, stages, running: 0, reads_left: 0 };
    while world.now < arrival {
        let (stage, reads) =
            (world.random.below(world.stages.len() as u64), world.random.below(30));
        world.run(stage as usize, reads);
        world.now += world.random.below(4).pow(3) * 3_000;
    }
    (0..world.stages.len()).for_each(|stage| world.run(stage, 150));
    let counts = world.streams["counts"][0].iter().map(|it| it.1.parse::<u64>().expect("a count"));
    let (counts, expected) = (Vec::from_iter(counts), Vec::from_iter(expected.into_values()));
    // The last windows stay open, in a union from the end of its sparser table on.
    assert!(counts.len() + 6 >= expected.len(), "{} of {} windows", counts.len(), expected.len());
    assert_eq!(counts, expected[..counts.len()]);
}

#[test]
fn pauses_restarts_and_batches_change_no_result() {
    let seeds = if std::env::var_os("ISTHMUS_SOAK").is_some() { 200 } else { 6 };
    for seed in 0..seeds {
        assert!(std::panic::catch_unwind(|| check(seed)).is_ok(), "seed {seed}");
    }
}
