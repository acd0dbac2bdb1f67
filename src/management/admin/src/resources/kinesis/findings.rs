//! Kinesis clients: throttled producers, hot shards, and consumers that fall behind.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use isthmus_api::aws::ShardUsage;
use isthmus_broker::Topology;
use isthmus_model::shards::{ShardMap, shard_id};
use isthmus_model::{IdMap, QueueId};

use crate::api::ApiError;
use crate::api::findings::finding::{About, Finding, Kind, Name, Severity};
use crate::api::findings::trend::Growth;
use crate::api::findings::words::duration;
use crate::api::view::spawn_blocking;
use crate::mirror::ACTIVE_MS;
use crate::pace;

/// A trend must last for two of these.
const WINDOW: Duration = Duration::from_secs(30);

/// Throttled records per second that are reported. SDKs retry a few without harm.
const THROTTLED_MIN: f64 = 1.0;

/// A hot shard takes more records per second than a shard of AWS can, and this many times the
/// average of the others.
const HOT_RATE_MIN: f64 = 1_000.0;
const HOT_FACTOR: f64 = 3.0;

/// A consumer is reported once it is this far behind, unless it is catching up.
const BEHIND_MS_MIN: u64 = 300_000;

#[derive(Debug, Default)]
pub(crate) struct Checks(HashMap<Name, Track>);

/// What is remembered of a data stream.
#[derive(Debug, Default)]
struct Track {
    throttled: Growth,
    records: IdMap<QueueId, Growth>,
    /// How far each consumer is behind in its slowest shard.
    behind: HashMap<Arc<str>, Growth>,
}

/// What the rules look at.
struct Stream<'s> {
    name: &'s Name,
    shards: Vec<&'s ShardUsage>,
    /// `None` if Kinesis has never changed the super stream.
    map: Option<&'s ShardMap>,
}

impl Checks {
    pub(crate) async fn check_blocking(
        &mut self,
        shards: Vec<ShardUsage>,
        topology: Topology,
        now: Instant,
    ) -> Result<Vec<Finding>, ApiError> {
        let mut checks = std::mem::take(self);
        let (found, checks) = spawn_blocking(move || {
            let map_of = |name: &Name| topology.shard_routes(&name.0, &name.1).map(|one| &one.map);
            (checks.check(&shards, map_of, now), checks)
        })
        .await?;
        *self = checks;
        Ok(found)
    }

    fn check<'s>(
        &mut self,
        shards: &'s [ShardUsage],
        map_of: impl Fn(&Name) -> Option<&'s ShardMap>,
        now: Instant,
    ) -> Vec<Finding> {
        let mut by_stream: HashMap<&Name, Vec<&ShardUsage>> = HashMap::new();
        for shard in pace::each(shards) {
            by_stream.entry(&shard.stream).or_default().push(shard);
        }
        let (mut before, mut found) = (std::mem::take(&mut self.0), Vec::new());
        for (name, shards) in pace::each(by_stream) {
            let stream = Stream { name, shards, map: map_of(name) };
            let mut track = before.remove(name).unwrap_or_default();
            found.extend(track.throttling(&stream, now));
            found.extend(track.hot_shard(&stream, now));
            found.extend(track.slowest_consumer(&stream, now));
            self.0.insert(name.clone(), track);
        }
        found
    }
}

impl Stream<'_> {
    fn finding(&self, kind: Kind, what: &str, reason: String, advice: &'static str) -> Finding {
        let title = format!("Data stream {} {what}", self.name.1);
        Finding::new(kind, About::DataStream(self.name.clone()), title, reason, advice)
    }
}

impl Track {
    fn throttling(&mut self, stream: &Stream<'_>, now: Instant) -> Option<Finding> {
        let total: u64 = stream.shards.iter().map(|shard| shard.throttled_records).sum();
        self.throttled.observe(total as f64, WINDOW, now);
        let rate = self.throttled.rate(THROTTLED_MIN)?;
        let reason = format!("{rate:.0} records/s get ProvisionedThroughputExceededException.");
        let advice = "Resolve any alarm. With aws.kinesis.rate_limits, split the busiest shards or \
                      use more partition keys.";
        Some(stream.finding(Kind::KinesisThrottled, "is throttling producers", reason, advice))
    }

    fn hot_shard(&mut self, stream: &Stream<'_>, now: Instant) -> Option<Finding> {
        let (mut before, mut rates) = (std::mem::take(&mut self.records), Vec::new());
        for shard in &stream.shards {
            let mut growth = before.remove(&shard.id).unwrap_or_default();
            growth.observe(shard.records_in as f64, WINDOW, now);
            rates.push((growth.rate(0.0).unwrap_or(0.0), shard.shard));
            self.records.insert(shard.id, growth);
        }
        let (rate, number) = *rates.iter().max_by(|a, b| a.0.total_cmp(&b.0))?;
        let open = |map: &ShardMap| map.shards.iter().filter(|shard| shard.is_open()).count();
        let others = stream.map.map_or(rates.len(), open).checked_sub(1).filter(|n| *n > 0)?;
        let average = (rates.iter().map(|(rate, _)| rate).sum::<f64>() - rate) / others as f64;
        (rate >= HOT_RATE_MIN.max(HOT_FACTOR * average)).then(|| {
            let id = shard_id(number);
            let reason =
                format!("{id} takes {rate:.0} records/s; the others average {average:.0}.");
            let advice = "Check the hot keys. Split the shard if there are several, or else use a \
                          finer partition key.";
            stream.finding(Kind::HotShard, "has a hot shard", reason, advice)
        })
    }

    fn slowest_consumer(&mut self, stream: &Stream<'_>, now: Instant) -> Option<Finding> {
        let mut behind: HashMap<&Arc<str>, u64> = HashMap::new();
        let readers = stream.shards.iter().flat_map(|shard| &shard.readers);
        for reader in readers.filter(|reader| reader.idle_ms < ACTIVE_MS) {
            let ms = behind.entry(&reader.name).or_default();
            *ms = reader.behind_ms.max(*ms);
        }
        let (mut before, mut slowest) = (std::mem::take(&mut self.behind), None);
        for (name, ms) in behind {
            let mut growth = before.remove(name).unwrap_or_default();
            growth.observe(ms as f64, WINDOW, now);
            if ms >= BEHIND_MS_MIN && growth.rate(1.0).is_some() {
                slowest = slowest.max(Some((ms, name)));
            }
            self.behind.insert(Arc::clone(name), growth);
        }
        let (ms, name) = slowest?;
        let retention_ms = stream.map.and_then(|map| map.retention_ms);
        let is_about_to_lose = retention_ms.is_some_and(|max| ms >= max - max / 10);
        let age = duration(Duration::from_millis(ms));
        let reason = format!("{name} is reading records that are {age} old, and is losing ground.");
        let advice = "Speed up the consumer or add shards, before retention removes what it has not \
                      read.";
        let what = "has a consumer that is falling behind";
        let found = stream.finding(Kind::KinesisConsumerBehind, what, reason, advice);
        Some(found.graded(Severity::Urgent, is_about_to_lose))
    }
}

#[cfg(test)]
mod tests {
    use isthmus_api::aws::ShardReader;

    use super::*;

    /// The findings after a minute, in which `change` sets the state of two shards each half.
    fn found(change: fn(u64, &mut [ShardUsage; 2])) -> Vec<Kind> {
        let (start, mut checks) = (Instant::now(), Checks::default());
        let [.., last] = [0, 30, 60].map(|seconds| {
            let (name, next) = ("app".into(), 0);
            let reader = ShardReader { name, is_fan_out: false, next, behind_ms: 0, idle_ms: 0 };
            let mut shards = [0, 1].map(|shard| ShardUsage {
                stream: ("/".into(), "s".into()),
                shard,
                id: QueueId(shard.into()),
                records_in: 2_000 * seconds,
                bytes_in: 0,
                records_out: 0,
                bytes_out: 0,
                throttled_records: 0,
                throttled_reads: 0,
                hot_keys: Vec::new(),
                readers: vec![reader.clone()],
            });
            change(seconds, &mut shards);
            checks.check(&shards, |_| None, start + Duration::from_secs(seconds))
        });
        last.iter().map(|finding| finding.kind).collect()
    }

    #[test]
    fn only_lasting_throttling_and_uneven_load_are_reported() {
        assert_eq!(found(|_, _| {}), []);
        assert_eq!(found(|s, all| all[0].throttled_records = s.min(1) * 500), []);
        assert_eq!(found(|s, all| all[0].throttled_records = 2 * s), [Kind::KinesisThrottled]);
        assert_eq!(found(|s, all| all[0].records_in = 100 * s), [Kind::HotShard]);
    }

    #[test]
    fn a_consumer_that_catches_up_is_not_reported() {
        let expected = [Kind::KinesisConsumerBehind];
        assert_eq!(found(|s, all| all[1].readers[0].behind_ms = 900_000 + 500 * s), expected);
        assert_eq!(found(|s, all| all[1].readers[0].behind_ms = 900_000 - 500 * s), []);
        assert_eq!(found(|s, all| all[1].readers[0].behind_ms = 500 * s), []);
    }
}
