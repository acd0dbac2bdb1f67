//! The plan of a delivery: all that the next leader needs to repeat it, and reading its records.

use std::collections::BTreeMap;

use bytes::Bytes;
use isthmus_broker::{Client, Settings};
use isthmus_firehose::{Destination, Record};
use isthmus_model::stream::{Offset, Start};
use isthmus_model::timeline::StreamHistory;
use isthmus_model::{CommandError, QueueId, SettingKey, SettingKind};
use serde::{Deserialize, Serialize};

use super::backlog::ShardState;
use crate::firehose::definition::{from_table, key_of};

/// What the names of the settings begin with.
const PREFIX: &str = "firehose/";

/// Messages that are taken from a reader at a time.
const READ_MAX: usize = 1_024;

/// A punctual delivery begins this long after its buffer interval at most, and is not split.
const SPAN_SLACK_MS: u64 = 2_000;

/// The stored state of a delivery stream, beside its named offsets.
#[derive(Serialize, Deserialize)]
pub(in crate::firehose) struct Progress {
    /// The Kinesis stream that has its offsets; `None` if it has a hidden stream.
    pub(in crate::firehose) source: Option<String>,
    /// It may stay for a while after its offsets were committed.
    pub(in crate::firehose) plan: Option<Plan>,
    #[serde(default)]
    pub(in crate::firehose) rewind: super::rewind::Rewind,
}

impl Progress {
    /// Its setting, for the delivery stream `of`.
    pub(in crate::firehose) fn key(of: &SettingKey) -> SettingKey {
        SettingKey::of_vhost(SettingKind::Progress, &of.vhost, &format!("{PREFIX}{}", of.name))
    }

    pub(in crate::firehose) fn of(settings: &Settings, stream: &SettingKey) -> Option<Progress> {
        from_table(settings.get(&Progress::key(stream))?)
    }

    /// The delivery streams that have one, even if they no longer exist.
    pub(super) fn all(settings: &Settings) -> impl Iterator<Item = SettingKey> {
        let keys = settings.of_kind(SettingKind::Progress).map(|(key, _)| key);
        keys.filter_map(|key| Some(key_of(&key.vhost, key.name.strip_prefix(PREFIX)?)))
    }
}

/// What decides on the keys and the bytes of a delivery.
#[derive(Clone, Serialize, Deserialize)]
pub(in crate::firehose) struct Plan {
    pub(super) id: [u8; 16],
    /// The version of the destination.
    pub(super) version: u64,
    /// The settings of that version if it is S3, the only destination where a repeat overwrites.
    pub(super) s3: Option<String>,
    /// The table's schema at that time.
    pub(super) schema: Option<serde_json::Value>,
    pub(super) ranges: Vec<Range>,
    /// See [`isthmus_firehose::Plan::object_span_ms`]. Plans from before data format 6 have none.
    #[serde(default)]
    pub(super) object_span_ms: Option<u64>,
}

/// The object span of a new plan.
pub(super) fn object_span_ms(destination: &Destination) -> u64 {
    destination.buffering().interval.as_millis() as u64 + SPAN_SLACK_MS
}

impl Plan {
    /// Whether it has to be repeated. Not if some of its records are gone: the repeat would replace
    /// complete objects with smaller ones.
    pub(super) fn is_pending(&self, shards: &[ShardState]) -> bool {
        let by_id: BTreeMap<_, _> = shards.iter().map(|shard| (shard.id, shard)).collect();
        let shard = |range: &Range| by_id.get(&range.id());
        let is_kept = |range: &Range| shard(range).is_some_and(|shard| shard.first <= range.first);
        let is_next = |range: &Range| shard(range).is_some_and(|s| s.stored == Some(range.first));
        self.ranges.iter().all(is_kept) && self.ranges.iter().any(is_next)
    }

    /// When its oldest record arrived.
    pub(super) fn time_ms(&self) -> u64 {
        self.ranges.iter().map(|range| range.times_ms.0).min().unwrap_or(0)
    }

    /// Its records and their bytes.
    pub(super) fn size(&self) -> (u64, u64) {
        let records = self.ranges.iter().map(|range| range.end - range.first).sum();
        (records, self.ranges.iter().map(|range| range.bytes).sum())
    }
}

/// Consecutive records of a shard.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Range {
    pub(super) shard: u32,
    queue: u64,
    pub(super) first: Offset,
    pub(super) end: Offset,
    /// The bytes of their properties and bodies, once they are read.
    pub(super) bytes: u64,
    /// When the first and the last one arrived, once they are read.
    pub(super) times_ms: (u64, u64),
}

impl Range {
    pub(super) fn new(shard: u32, id: QueueId, first: Offset, end: Offset) -> Range {
        Range { shard, queue: id.0, first, end, bytes: 0, times_ms: (0, 0) }
    }

    /// The id of the shard's stream.
    pub(super) fn id(&self) -> QueueId {
        QueueId(self.queue)
    }
}

/// The history of each shard in `ranges`, by its number.
pub(super) async fn histories(
    client: &Client,
    shards: &[ShardState],
    ranges: &[Range],
) -> Result<BTreeMap<u32, StreamHistory>, CommandError> {
    let numbers: BTreeMap<_, _> = ranges.iter().map(|range| (range.id(), range.shard)).collect();
    let mut histories = BTreeMap::new();
    for shard in shards {
        if let Some(number) = numbers.get(&shard.id) {
            histories.insert(*number, client.stream_history(&shard.stream).await?);
        }
    }
    Ok(histories)
}

/// Reads `wanted` in order, for as long as `has_room` for more than so many records and bytes. Returns
/// the records with their ranges; `None` if some were removed meanwhile.
pub(super) async fn read(
    client: &Client,
    shards: &[ShardState],
    wanted: &[Range],
    mut has_room: impl FnMut(u64, u64) -> bool,
) -> Result<Option<(Vec<Record>, Vec<Range>)>, CommandError> {
    let names: BTreeMap<_, _> = shards.iter().map(|shard| (shard.id, &shard.stream)).collect();
    let (mut records, mut ranges, mut bytes) = (Vec::new(), Vec::new(), 0);
    for wanted in wanted {
        let Some(stream) = names.get(&wanted.id()) else { return Ok(None) };
        let count = u32::try_from(wanted.end - wanted.first).unwrap_or(u32::MAX);
        let start = Start::Offset(wanted.first);
        let mut reader = client.browse_stream(stream, start, count, None).await?;
        let mut range = Range { end: wanted.first, bytes: 0, ..*wanted };
        while range.end < wanted.end {
            let messages = reader.next_up_to(READ_MAX).await?;
            if messages.is_empty() {
                if is_gap(client, stream, &range).await? {
                    break;
                }
                return Ok(None);
            }
            for message in messages {
                if range.end >= wanted.end {
                    break;
                }
                let delivery = message.delivery();
                let offset = delivery.stream_offset(delivery.first);
                let offset = offset.filter(|at| delivery.queue == range.id() && *at >= range.end);
                let Some(offset) = offset else { return Ok(None) };
                if offset > range.end && !is_gap(client, stream, &range).await? {
                    return Ok(None);
                }
                let arrived_ms = delivery.appended_at.map_or(0, |at| at.as_millis());
                let first_ms = if range.end == range.first { arrived_ms } else { range.times_ms.0 };
                let size = delivery.batch.payload_bytes(delivery.record, 1);
                (range.end, range.times_ms) = (offset + 1, (first_ms, arrived_ms));
                (range.bytes, bytes) = (range.bytes + size, bytes + size);
                let partition_key = message.routing_key().to_owned();
                // Copied, because a small record must not hold a large buffer.
                let data = Bytes::copy_from_slice(message.body());
                records.push(Record {
                    shard: range.shard,
                    offset,
                    partition_key,
                    arrived_ms,
                    data,
                });
                if !has_room(records.len() as u64, bytes) {
                    ranges.push(range);
                    return Ok(Some((records, ranges)));
                }
            }
        }
        ranges.extend((range.end > range.first).then_some(range));
    }
    Ok((!ranges.is_empty()).then_some((records, ranges)))
}

/// Whether the record after `range` is missing because of a salvage, rather than retention.
async fn is_gap(client: &Client, stream: &str, range: &Range) -> Result<bool, CommandError> {
    let held = client.describe_stream(stream).await?;
    Ok(held.id == range.id() && held.first <= range.end)
}
