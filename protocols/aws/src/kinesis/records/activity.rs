//! What Kinesis clients have done with each shard on this node, and where its readers are.

use std::sync::Arc;
use std::time::Duration;

use dashmap::DashMap;
use isthmus_api::aws::{ShardReader, ShardUsage};
use isthmus_model::QueueId;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::hot_keys::HotKeys;
use super::rates::Rates;

/// The most readers of a shard that are listed.
const READERS_MAX: usize = 32;

/// How long an idle reader is listed.
const READER_KEPT_FOR: Duration = Duration::from_secs(15 * 60);

/// How long an idle shard is listed. This also removes deleted shards.
const SHARD_KEPT_FOR: Duration = Duration::from_secs(60 * 60);

const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// The state of one shard.
pub(super) struct ShardActivity {
    /// Its lists are empty: they are filled in for each report.
    pub(super) totals: ShardUsage,
    pub(super) hot_keys: HotKeys,
    pub(super) rates: Rates,
    /// Each with the time of its last read, the idlest first.
    readers: Vec<(Instant, ShardReader)>,
    used_at: Instant,
}

impl ShardActivity {
    fn new(ShardKey { vhost, stream, number, id }: ShardKey<'_>, now: Instant) -> ShardActivity {
        let totals = ShardUsage {
            stream: (Arc::clone(vhost), Arc::clone(stream)),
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
    pub(super) fn count_read(&mut self, reader: ShardReader, records: u64, bytes: u64) {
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

    fn stats(&self, now: Instant) -> ShardUsage {
        let readers = self.readers.iter().filter_map(|(read_at, reader)| {
            let idle = now.duration_since(*read_at);
            let idle_ms = idle.as_millis() as u64;
            (idle < READER_KEPT_FOR).then(|| ShardReader { idle_ms, ..reader.clone() })
        });
        let (hot_keys, readers) = (self.hot_keys.report(now), readers.collect());
        ShardUsage { hot_keys, readers, ..self.totals.clone() }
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
    pub(super) fn stats(&self, vhost: Option<&str>, stream: Option<&str>) -> Vec<ShardUsage> {
        let now = Instant::now();
        self.sweep(now);
        let wanted = self.shards.iter().filter(|shard| {
            vhost.is_none_or(|vhost| *shard.totals.stream.0 == *vhost)
                && stream.is_none_or(|stream| *shard.totals.stream.1 == *stream)
        });
        let mut stats: Vec<_> = wanted.map(|shard| shard.stats(now)).collect();
        stats.sort_by(|a, b| (&a.stream, a.shard).cmp(&(&b.stream, b.shard)));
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
            let reader = ShardReader { name: number.to_string().into(), ..ShardReader::default() };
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
