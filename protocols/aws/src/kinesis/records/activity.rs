//! What Kinesis clients have done with each shard on this node, and where its readers are.

use std::sync::Arc;
use std::time::Duration;

use dashmap::DashMap;
use isthmus_model::QueueId;
use isthmus_model::stream::Offset;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::hot_keys::{HotKey, HotKeys};
use super::rates::Rates;

/// The most readers of a shard that are listed.
const READERS_MAX: usize = 32;

/// How long an idle reader is listed.
const READER_KEPT_FOR: Duration = Duration::from_secs(15 * 60);

/// How long an idle shard is listed. This also removes deleted shards.
const SHARD_KEPT_FOR: Duration = Duration::from_secs(60 * 60);

const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// The traffic of one shard through the Kinesis API, since this node first served it.
#[derive(Clone, Debug, PartialEq)]
pub struct ShardStats {
    /// The virtual host.
    pub vhost: Arc<str>,
    /// The name of the Kinesis stream.
    pub stream: Arc<str>,
    /// The shard's number.
    pub shard: u32,
    /// The id of the shard's own stream, which may have been deleted since.
    pub id: QueueId,
    /// Records that were put.
    pub records_in: u64,
    /// The bytes of their data and partition keys.
    pub bytes_in: u64,
    /// Records that were read, by polling or by enhanced fan-out.
    pub records_out: u64,
    /// The bytes of their data and partition keys.
    pub bytes_out: u64,
    /// Records that a rate limit or a shortage has refused.
    pub throttled_records: u64,
    /// Calls of `GetRecords` that a rate limit or a shortage has refused.
    pub throttled_reads: u64,
    /// The hottest partition keys of the last minute or two, the hottest first.
    pub hot_keys: Vec<HotKey>,
    /// Who has read recently.
    pub readers: Vec<ReaderStats>,
}

/// A reader of a shard. All polling applications of one user count as one reader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReaderStats {
    /// The name of the registered consumer, or of the user who polls.
    pub name: Arc<str>,
    /// Whether it uses enhanced fan-out.
    pub is_fan_out: bool,
    /// The offset that it reads next.
    pub next: Offset,
    /// The `MillisBehindLatest` of its last read.
    pub ms_behind: u64,
    /// The time since its last read.
    pub idle_ms: u64,
}

/// The state of one shard.
pub(super) struct ShardActivity {
    /// Its lists are empty: they are filled in for each report.
    pub(super) totals: ShardStats,
    pub(super) hot_keys: HotKeys,
    pub(super) rates: Rates,
    /// Each with the time of its last read, the idlest first.
    readers: Vec<(Instant, ReaderStats)>,
    used_at: Instant,
}

impl ShardActivity {
    fn new(ShardKey { vhost, stream, number, id }: ShardKey<'_>, now: Instant) -> ShardActivity {
        let totals = ShardStats {
            vhost: Arc::clone(vhost),
            stream: Arc::clone(stream),
            shard: number,
            id,
            records_in: 0,
            bytes_in: 0,
            records_out: 0,
            bytes_out: 0,
            throttled_records: 0,
            throttled_reads: 0,
            hot_keys: Vec::new(),
            readers: Vec::new(),
        };
        ShardActivity {
            totals,
            hot_keys: HotKeys::new(now),
            rates: Rates::new(now),
            readers: Vec::new(),
            used_at: now,
        }
    }

    /// Counts a read, and notes where its reader is. A new reader replaces the idlest one.
    pub(super) fn count_read(&mut self, reader: ReaderStats, records: u64, bytes: u64) {
        self.totals.records_out += records;
        self.totals.bytes_out += bytes;
        self.readers.retain(|(_, known)| {
            known.name != reader.name || known.is_fan_out != reader.is_fan_out
        });
        if self.readers.len() >= READERS_MAX {
            self.readers.remove(0);
        }
        self.readers.push((self.used_at, reader));
    }

    fn stats(&self, now: Instant) -> ShardStats {
        let readers = self.readers.iter().filter_map(|(read_at, reader)| {
            let idle = now.duration_since(*read_at);
            let idle_ms = idle.as_millis() as u64;
            (idle < READER_KEPT_FOR).then(|| ReaderStats { idle_ms, ..reader.clone() })
        });
        let (hot_keys, readers) = (self.hot_keys.report(now), readers.collect());
        ShardStats { hot_keys, readers, ..self.totals.clone() }
    }
}

/// Names a shard.
#[derive(Clone, Copy)]
pub(super) struct ShardKey<'k> {
    pub(super) vhost: &'k Arc<str>,
    pub(super) stream: &'k Arc<str>,
    pub(super) number: u32,
    pub(super) id: QueueId,
}

/// The state of all shards that were used recently.
#[derive(Default)]
pub(super) struct Activity {
    shards: DashMap<QueueId, Box<ShardActivity>>,
    swept_at: Mutex<Option<Instant>>,
}

impl Activity {
    /// Calls `change` with the state of a shard, which is locked meanwhile.
    pub(super) fn update<T>(
        &self,
        key: ShardKey<'_>,
        now: Instant,
        change: impl FnOnce(&mut ShardActivity) -> T,
    ) -> T {
        let mut shard = self.shards.get_mut(&key.id).unwrap_or_else(|| {
            self.sweep(now);
            self.shards.entry(key.id).or_insert_with(|| Box::new(ShardActivity::new(key, now)))
        });
        shard.used_at = now;
        change(&mut shard)
    }

    fn sweep(&self, now: Instant) {
        let mut swept_at = self.swept_at.lock();
        if swept_at.is_none_or(|at| now.duration_since(at) >= SWEEP_INTERVAL) {
            *swept_at = Some(now);
            self.shards.retain(|_, shard| now.duration_since(shard.used_at) < SHARD_KEPT_FOR);
        }
    }

    /// The statistics of one virtual host or all, and of one stream or all, in order.
    pub(super) fn stats(&self, vhost: Option<&str>, stream: Option<&str>) -> Vec<ShardStats> {
        let now = Instant::now();
        self.sweep(now);
        let wanted = self.shards.iter().filter(|shard| {
            vhost.is_none_or(|vhost| *shard.totals.vhost == *vhost)
                && stream.is_none_or(|stream| *shard.totals.stream == *stream)
        });
        let mut stats: Vec<_> = wanted.map(|shard| shard.stats(now)).collect();
        stats.sort_by(|a, b| (&a.vhost, &a.stream, a.shard).cmp(&(&b.vhost, &b.stream, b.shard)));
        stats
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn readers_are_bounded_and_idle_shards_are_forgotten() {
        let (activity, name) = (Activity::default(), Arc::from("s"));
        let key = ShardKey { vhost: &name, stream: &name, number: 0, id: QueueId(1) };
        for number in (0..100).chain([99]) {
            tokio::time::advance(Duration::from_millis(1)).await;
            let reader = ReaderStats { name: number.to_string().into(), ..ReaderStats::default() };
            activity.update(key, Instant::now(), |shard| shard.count_read(reader, 1, 10));
        }
        let [shard] = &activity.stats(Some("s"), None)[..] else { panic!("one shard") };
        assert_eq!((shard.records_out, shard.readers.len()), (101, READERS_MAX));
        assert_eq!((&*shard.readers[0].name, shard.readers[0].idle_ms), ("68", 32));
        assert_eq!(activity.stats(None, Some("other")), []);

        tokio::time::advance(READER_KEPT_FOR).await;
        assert_eq!(activity.stats(None, None)[0].readers, []);
        tokio::time::advance(SHARD_KEPT_FOR).await;
        assert_eq!(activity.stats(None, None), []);
    }
}
