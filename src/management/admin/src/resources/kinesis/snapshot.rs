//! A data stream at one moment: its shard map, joined with the statistics of the core and of Kinesis.

use std::collections::HashMap;
use std::sync::Arc;

use isthmus_api::aws::ShardUsage;
use isthmus_api::field;
use isthmus_api::kinesis::{
    DataStreamDescription, DataStreamDetails, DataStreamShard, DataStreamSummary, HotPartitionKey,
    ShardRange,
};
use isthmus_api::stats::MessageStats;
use isthmus_broker::Leader;
use isthmus_model::shards::{Shard, shard_id};
use isthmus_model::{IdMap, now_ms};

use super::consumers;
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError};
use crate::mirror::QUEUE_SERIES;
use crate::pace;
use crate::resources::streams::reading::{self, Reading};

/// The fields of [`DataStream::summary`] beside the name and the virtual host.
pub(super) const SUMMARY_FIELDS: &[&str] = &[
    field!(DataStreamSummary, arn),
    field!(DataStreamSummary, mode),
    field!(DataStreamSummary, open_shards),
    field!(DataStreamSummary, closed_shards),
    field!(DataStreamSummary, retention_seconds),
    field!(DataStreamSummary, messages),
    field!(DataStreamSummary, bytes),
    field!(DataStreamSummary, publish_rate),
    field!(DataStreamSummary, deliver_rate),
    field!(DataStreamSummary, throttled_records),
    field!(DataStreamSummary, throttled_reads),
    field!(DataStreamSummary, consumers),
    field!(DataStreamSummary, max_lag),
];

pub(super) struct DataStream {
    pub(super) vhost: Arc<str>,
    name: Arc<str>,
    pub(super) description: DataStreamDescription,
    /// In the order of their numbers.
    pub(super) shards: Vec<ShardState>,
}

pub(super) struct ShardState {
    shard: Shard,
    pub(super) reading: Reading,
    pub(super) usage: Option<ShardUsage>,
    /// Per second, for all protocols.
    publish_rate: f64,
    deliver_rate: f64,
}

/// A hash key as a fraction of all.
fn fraction(hash_key: u128) -> f64 {
    hash_key as f64 / u128::MAX as f64
}

impl ShardState {
    fn count(&self, of: fn(&ShardUsage) -> u64) -> u64 {
        self.usage.as_ref().map_or(0, of)
    }

    /// The fields that place it among the hash keys.
    fn range(&self) -> ShardRange {
        let (first, last) = (*self.shard.range.start(), *self.shard.range.end());
        ShardRange {
            name: shard_id(self.shard.number),
            number: self.shard.number,
            start: fraction(first),
            share: fraction(last - first),
            publish_rate: self.publish_rate,
        }
    }
}

impl DataStream {
    /// `None` if there is no such data stream.
    pub(super) async fn read(
        api: &Api,
        vhost: &Arc<str>,
        name: &Arc<str>,
    ) -> Result<Option<DataStream>, ApiError> {
        let (vhost, name) = (Arc::clone(vhost), Arc::clone(name));
        let names = (Arc::clone(&vhost), Arc::clone(&name));
        let look = move |leader: &Leader<'_>| leader.dispatcher().shards(&names.0, &names.1).ok();
        let Some(routes) = api.inspect(look).await? else { return Ok(None) };
        let ids: Vec<_> = routes.map.shards.iter().map(|shard| shard.id).collect();
        let mut readings = reading::read(api, &ids, reading::CONSUMERS_MAX).await?;
        let known: IdMap<_, _> = {
            let queues = api.mirror.queues(api.broker()?).await.ok_or(ApiError::Unavailable)?;
            ids.iter().filter_map(|id| Some((*id, Arc::clone(queues.get(*id)?)))).collect()
        };
        let (service, routing) = (api.aws_streams()?, api.mirror.shared_routing());
        spawn_blocking(move || {
            let used = service.shards(Some(&vhost), Some(&name)).into_iter();
            let mut used: IdMap<_, _> = used.map(|one| (one.id, one)).collect();
            let description = service.describe_data_stream(&vhost, &name);
            let (routing, now_ms) = (routing.blocking_lock(), now_ms());
            let state = |shard: &Shard| {
                let rate = |series: &str| {
                    let series = QUEUE_SERIES.iter().position(|name| *name == series);
                    let found = known.get(&shard.id).zip(series);
                    found.map_or(0.0, |(known, series)| known.rate(series, now_ms))
                };
                let usage = used.remove(&shard.id);
                let read_rate = usage.as_ref().map_or(0.0, |one| routing.streams.read_rate(one));
                Some(ShardState {
                    shard: shard.clone(),
                    reading: readings.remove(&shard.id)?,
                    usage,
                    publish_rate: rate(field!(MessageStats, publish)),
                    deliver_rate: rate(field!(MessageStats, deliver_get)) + read_rate,
                })
            };
            let shards = pace::each(&routes.map.shards).filter_map(state).collect();
            Some(DataStream { vhost, name, description, shards })
        })
        .await
    }

    fn open(&self) -> impl Iterator<Item = &ShardState> {
        self.shards.iter().filter(|one| one.shard.is_open())
    }

    pub(super) fn summary(&self) -> DataStreamSummary {
        let total = |of: &dyn Fn(&ShardState) -> u64| self.shards.iter().map(of).sum::<u64>();
        let rate = |of: fn(&ShardState) -> f64| self.shards.iter().map(of).fold(0.0, |a, b| a + b);
        let ages = self.open().filter_map(|one| one.reading.status.description.options.age_ms_max);
        let consumers = consumers::of(self);
        DataStreamSummary {
            name: self.name.to_string(),
            vhost: self.vhost.to_string(),
            arn: self.description.arn.clone(),
            mode: self.description.mode.to_owned(),
            open_shards: self.open().count(),
            closed_shards: self.shards.len() - self.open().count(),
            retention_seconds: ages.min().map(|ms| ms / 1000),
            messages: total(&|one| one.reading.stats.ready),
            bytes: total(&|one| one.reading.stats.ready_bytes),
            publish_rate: rate(|one| one.publish_rate),
            deliver_rate: rate(|one| one.deliver_rate),
            throttled_records: total(&|one| one.count(|usage| usage.throttled_records)),
            throttled_reads: total(&|one| one.count(|usage| usage.throttled_reads)),
            consumers: consumers.len(),
            max_lag: consumers.values().filter_map(|progress| progress.lag).max(),
        }
    }

    /// Without the hot keys, which need a permission check.
    pub(super) fn details(&self) -> DataStreamDetails {
        let mut open: Vec<_> = self.open().collect();
        open.sort_unstable_by_key(|one| *one.shard.range.start());
        DataStreamDetails {
            summary: self.summary(),
            attributes: self.description.attributes.clone(),
            ranges: open.into_iter().map(ShardState::range).collect(),
            hot_keys: Vec::new(),
        }
    }

    /// The busiest partition keys, each with the stream of its shard.
    pub(super) fn hot_keys(&self, max: usize) -> Vec<(Arc<str>, HotPartitionKey)> {
        let mut all = Vec::new();
        for one in self.open() {
            let keys = one.usage.iter().flat_map(|usage| &usage.hot_keys);
            all.extend(
                keys.map(|hot| (hot.share * one.publish_rate, hot.share, &hot.key, &one.shard)),
            );
        }
        all.sort_by(|a, b| b.0.total_cmp(&a.0).then(b.1.total_cmp(&a.1)));
        let shown = all.into_iter().take(max).map(|(rate, share, key, shard)| {
            let id = shard_id(shard.number);
            let shown = HotPartitionKey { key: key.clone(), shard: id, share, rate };
            (Arc::clone(&shard.stream), shown)
        });
        shown.collect()
    }

    pub(super) fn shard_rows(&self) -> Vec<DataStreamShard> {
        let mut children: HashMap<u32, Vec<String>> = HashMap::new();
        for ShardState { shard, .. } in &self.shards {
            for parent in &shard.parents {
                children.entry(*parent).or_default().push(shard_id(shard.number));
            }
        }
        let row = |one: &ShardState| {
            let shard = &one.shard;
            DataStreamShard {
                range: one.range(),
                stream: shard.stream.to_string(),
                open: shard.is_open(),
                first_hash_key: shard.range.start().to_string(),
                last_hash_key: shard.range.end().to_string(),
                parents: shard.parents.iter().copied().map(shard_id).collect(),
                children: children.remove(&shard.number).unwrap_or_default(),
                opened_at: Some(shard.opened_ms).filter(|ms| *ms > 0),
                closed_at: shard.closed_ms,
                messages: one.reading.stats.ready,
                bytes: one.reading.stats.ready_bytes,
                deliver_rate: one.deliver_rate,
                throttled_records: one.count(|usage| usage.throttled_records),
                throttled_reads: one.count(|usage| usage.throttled_reads),
            }
        };
        pace::each(&self.shards).map(row).collect()
    }
}
