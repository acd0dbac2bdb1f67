//! How much a delivery stream has to deliver, and from which shards. No record is read for that.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use isthmus_broker::{Client, Leader};
use isthmus_model::internal::firehose_buffer;
use isthmus_model::shards::Shard;
use isthmus_model::stream::{Offset, StreamCommand, StreamOp, offset_of};
use isthmus_model::{Command, CommandError, QueueId, SettingKey};

use super::plan::Range;
use crate::common::shared::Shared;
use crate::firehose::access::find_source;
use crate::firehose::catalog::DeliveryStream;
use crate::firehose::definition::offset_name;
use crate::firehose::service_client;

/// Offsets that are set in one turn.
const SLICE: usize = 256;

/// A shard of a source at one moment. The stream of direct puts is one shard.
#[derive(Clone, Debug)]
pub(in crate::firehose) struct ShardState {
    pub(in crate::firehose) stream: Arc<str>,
    /// The offset of the next record that arrives.
    pub(in crate::firehose) next: Offset,
    pub(super) id: QueueId,
    pub(super) first: Offset,
    /// The delivery stream's named offset.
    pub(super) stored: Option<Offset>,
    pub(super) number: u32,
    parents: Vec<u32>,
    /// Where it ends, if it is closed.
    end: Option<Offset>,
    /// Bytes of the records that are kept, and of all that it ever had.
    bytes: (u64, u64),
    /// When its oldest and its newest record arrived.
    times_ms: (u64, u64),
    retention_ms: Option<u64>,
    /// Whether its age limit keeps undelivered records.
    keeps_undelivered: bool,
}

impl ShardState {
    pub(super) fn of(leader: &Leader<'_>, shard: &Shard, offset_name: &str) -> Option<ShardState> {
        let status = leader.dispatcher().stream_status(leader.ledger(), shard.id)?;
        let held = leader.ledger().queue(shard.id).and_then(|queue| queue.stream.as_deref());
        let stream = status.description;
        Some(ShardState {
            stream: Arc::clone(&shard.stream),
            next: stream.next,
            id: shard.id,
            first: stream.first,
            stored: status.offsets.get(offset_name).copied(),
            number: shard.number,
            parents: shard.parents.clone(),
            end: stream.end,
            bytes: (stream.bytes, held.map_or(0, |held| held.bytes)),
            times_ms: stream.times_ms.unwrap_or_default(),
            retention_ms: stream.options.age_ms_max,
            keeps_undelivered: held
                .is_some_and(|held| held.control.has_default_retention(stream.options)),
        })
    }

    /// The first record that is not delivered. A shard without an offset is read from its beginning.
    pub(in crate::firehose) fn position(&self) -> Offset {
        self.stored.unwrap_or(0).clamp(self.first, self.next)
    }

    /// As if its position were stored.
    pub(super) fn with_offset(self) -> ShardState {
        ShardState { stored: Some(self.position()), ..self }
    }

    pub(in crate::firehose) fn lag(&self) -> u64 {
        self.next - self.position()
    }

    pub(super) fn bytes_kept(&self) -> u64 {
        self.bytes.0
    }

    /// The offset before which delivered records must go, to keep it within `bytes_max`. It assumes
    /// records of equal size, and the next look corrects that.
    fn excess(&self, bytes_max: u64) -> Option<Offset> {
        let (kept, position) = (self.bytes.0, self.position());
        (kept > bytes_max && position > self.first).then(|| {
            // An eighth more, so that each trim removes many records.
            let bytes = u128::from(kept - bytes_max + bytes_max / 8);
            let count = (u128::from(self.next - self.first) * bytes).div_ceil(kept.into());
            position.min(self.first + count as u64)
        })
    }

    pub(super) fn watched(&self) -> Watched {
        Watched { id: self.id, offsets: (self.first, self.next) }
    }
}

/// A stream, and where it began and ended when it was last looked at.
pub(in crate::firehose) struct Watched {
    id: QueueId,
    offsets: (Offset, Offset),
}

impl Watched {
    pub(super) fn has_changed(&self, leader: &Leader<'_>) -> bool {
        let now = leader.ledger().queue(self.id).and_then(|queue| {
            Some((offset_of(queue.stream.as_ref()?.first.sequence), offset_of(queue.next)))
        });
        now != Some(self.offsets)
    }
}

/// The shards that the delivery stream `key` reads, in order; `None` if its source does not exist.
pub(in crate::firehose) async fn look(
    shared: &Shared,
    key: &SettingKey,
    source: Option<&str>,
) -> Result<Option<Vec<ShardState>>, CommandError> {
    let mut routes = None;
    if let Some(source) = source {
        let Some(found) = find_source(shared, &key.vhost, source).await? else { return Ok(None) };
        routes = Some(Arc::clone(&found.routes));
    }
    let key = key.clone();
    let shards = shared.broker.inspect(move |leader| {
        let name = offset_name(&key.name);
        let state = |shard: &Shard| ShardState::of(leader, shard, &name);
        let Some(routes) = routes else {
            let stream = firehose_buffer(&key.name);
            let id = leader.dispatcher().topology().queue(&key.vhost, &stream).ok()?.id;
            return Some(vec![state(&Shard {
                stream,
                id,
                ..Shard::new("", 0, 0..=u128::MAX, 0)
            })?]);
        };
        let shards: Vec<_> = routes.map.shards.iter().filter_map(state).collect();
        // The routes may be from the cache, and the stream deleted since.
        (!shards.is_empty()).then_some(shards)
    });
    shards.await.ok_or(CommandError::NotLeader)
}

/// Removes delivered direct puts before they expire, if undelivered ones need their space.
pub(super) async fn make_room(
    shared: &Shared,
    stream: &DeliveryStream,
    shards: &[ShardState],
) -> Result<(), CommandError> {
    if let Some((buffer, bytes_max)) = shards.first().zip(stream.backlog_bytes_max(shared))
        && let Some(offset) = buffer.excess(bytes_max)
    {
        let client = service_client(&shared.broker, &stream.key.vhost).await?;
        client.ask_stream(&buffer.stream, StreamOp::Release(offset)).await?;
    }
    Ok(())
}

/// Sets or removes a named offset in several streams. Streams that are gone are skipped.
pub(in crate::firehose) async fn set_offsets(
    client: &Client,
    name: &Arc<str>,
    offsets: Vec<(Arc<str>, Option<Offset>)>,
) -> Result<(), CommandError> {
    let mut refusal = None;
    for slice in offsets.chunks(SLICE) {
        let mut commands = Vec::new();
        for (stream, next) in slice {
            let (stream, op) = (Arc::clone(stream), StreamOp::ResetOffset(Arc::clone(name), *next));
            commands.push(|token| Command::Stream(StreamCommand { token, stream, op }));
        }
        let mut errors = client.ask_all(commands).await?.into_iter().filter_map(Result::err);
        refusal = refusal.or(errors.find(|error| !matches!(error, CommandError::NotFound(_))));
    }
    refusal.map_or(Ok(()), Err)
}

/// What is not delivered yet, over all shards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::firehose) struct Backlog {
    pub(in crate::firehose) records: u64,
    /// An estimate until the delivery has caught up in this term, or no delivered record is kept.
    pub(in crate::firehose) bytes: u64,
    /// When the oldest record arrived, or an earlier time.
    pub(in crate::firehose) oldest_ms: Option<u64>,
    pub(in crate::firehose) retention_ms: Option<u64>,
    /// Whether that age can remove undelivered records.
    pub(in crate::firehose) can_expire: bool,
    /// Records that retention has removed, and that the offsets have not skipped yet.
    pub(in crate::firehose) overtaken: u64,
}

/// What is known about the position in one shard.
#[derive(Clone, Copy)]
struct Cursor {
    position: Offset,
    /// The bytes of all records before it.
    bytes_before: u64,
    /// When the record there arrived, or an earlier time; `None` if there is none yet.
    since_ms: Option<u64>,
    /// The shard's end at the last look.
    next: Offset,
}

/// Follows the backlog of a delivery stream.
#[derive(Default)]
pub(super) struct Cursors {
    by_shard: BTreeMap<QueueId, Cursor>,
    /// The open shard that the last delivery ended with. The next one begins after it.
    last_shard: Option<u32>,
}

impl Cursors {
    /// The backlog, and how many records have arrived since the last call. The records of `held` are
    /// in memory, so retention cannot take them.
    pub(super) fn update(
        &mut self,
        shards: &[ShardState],
        held: &[Range],
        created_ms: u64,
    ) -> (Backlog, u64) {
        let (mut backlog, mut arrived) = (Backlog::default(), 0);
        let before = std::mem::take(&mut self.by_shard);
        let held: BTreeMap<_, _> = held.iter().map(|range| (range.id(), range.end)).collect();
        for shard in shards {
            let (position, next, (kept, total)) = (shard.position(), shard.next, shard.bytes);
            let (lag, old) = (next - position, before.get(&shard.id));
            let known = old.filter(|old| old.position == position && lag > 0);
            let mut cursor = known.copied().unwrap_or_else(|| {
                let count = u128::from(next - shard.first).max(1);
                let bytes_before = total - (u128::from(kept) * u128::from(lag) / count) as u64;
                let since_ms = (lag > 0).then_some(shard.times_ms.0.max(created_ms));
                Cursor { position, bytes_before, since_ms, next }
            });
            if position == shard.first {
                cursor.bytes_before = total - kept;
            }
            if lag > 0 {
                let since_ms = *cursor.since_ms.get_or_insert(shard.times_ms.1);
                backlog.oldest_ms = Some(backlog.oldest_ms.map_or(since_ms, |ms| ms.min(since_ms)));
            }
            arrived += next.saturating_sub(old.map_or(position, |old| old.next));
            backlog.records += lag;
            backlog.bytes += total.saturating_sub(cursor.bytes_before);
            backlog.retention_ms = backlog.retention_ms.into_iter().chain(shard.retention_ms).min();
            backlog.can_expire |= shard.retention_ms.is_some() && !shard.keeps_undelivered;
            let safe = shard.stored.max(held.get(&shard.id).copied());
            backlog.overtaken += safe.map_or(0, |safe| shard.first.saturating_sub(safe));
            self.by_shard.insert(shard.id, Cursor { next, ..cursor });
        }
        (backlog, arrived)
    }

    /// All that can be delivered now, in the order in which it is to be read: parents before their
    /// children, and open shards in turn.
    pub(super) fn ranges(&self, shards: &[ShardState]) -> Vec<Range> {
        let (mut unfinished, mut closed, mut open) = (BTreeSet::new(), Vec::new(), Vec::new());
        for shard in shards {
            let must_wait = shard.parents.iter().any(|parent| unfinished.contains(parent));
            if must_wait || shard.end.is_none_or(|end| shard.next < end) {
                unfinished.insert(shard.number);
            }
            if !must_wait && shard.position() < shard.next {
                let range = Range::new(shard.number, shard.id, shard.position(), shard.next);
                if shard.end.is_some() { &mut closed } else { &mut open }.push(range);
            }
        }
        let turn = open.partition_point(|range| Some(range.shard) <= self.last_shard);
        open.rotate_left(turn);
        closed.into_iter().chain(open).collect()
    }

    /// The records of `ranges` were read, so their times are known.
    pub(super) fn note_read(&mut self, ranges: &[Range]) {
        for range in ranges {
            if let Some(cursor) = self.by_shard.get_mut(&range.id()) {
                cursor.since_ms = Some(range.times_ms.0);
            }
        }
    }

    /// The records of `ranges` were delivered.
    pub(super) fn advance(&mut self, ranges: &[Range]) {
        for range in ranges {
            let cursor = self.by_shard.get_mut(&range.id());
            if let Some(cursor) = cursor.filter(|cursor| cursor.position == range.first) {
                (cursor.position, cursor.since_ms) = (range.end, Some(range.times_ms.1));
                cursor.bytes_before += range.bytes;
            }
            self.last_shard = Some(range.shard);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A shard whose records have 10 bytes, and arrived from 1,000 to 2,000 ms.
    fn shard(number: u32, parents: &[u32], stored: Offset, next: Offset) -> ShardState {
        ShardState {
            stream: Arc::default(),
            next,
            id: QueueId(number.into()),
            first: 0,
            stored: Some(stored),
            number,
            parents: parents.to_vec(),
            end: None,
            bytes: (10 * next, 10 * next),
            times_ms: (1_000, 2_000),
            retention_ms: None,
            keeps_undelivered: false,
        }
    }

    fn order(cursors: &Cursors, shards: &[ShardState]) -> Vec<u32> {
        cursors.ranges(shards).iter().map(|range| range.shard).collect()
    }

    #[test]
    fn children_wait_for_all_their_ancestors() {
        let closed = |shard, end| ShardState { end: Some(end), ..shard };
        let mut shards = [
            shard(0, &[], 0, 1),
            closed(shard(1, &[], 0, 4), 5),
            closed(shard(2, &[1], 0, 0), 0),
            shard(3, &[2], 0, 1),
        ];
        assert_eq!(order(&Cursors::default(), &shards), [1, 0], "a record of 1 is not committed");
        shards[1].next = 5;
        assert_eq!(order(&Cursors::default(), &shards), [1, 0, 3]);
    }

    #[test]
    fn open_shards_take_turns() {
        let (mut cursors, shards) = (Cursors::default(), [0, 1, 2].map(|n| shard(n, &[], 0, 9)));
        for expected in [[0, 1, 2], [1, 2, 0], [2, 0, 1], [0, 1, 2]] {
            assert_eq!(order(&cursors, &shards), expected);
            cursors.advance(&cursors.ranges(&shards)[..1]);
        }
    }

    #[test]
    fn the_backlog_is_exact_once_the_delivery_has_caught_up() {
        let mut cursors = Cursors::default();
        let (backlog, _) = cursors.update(&[shard(0, &[], 6, 10)], &[], 0);
        assert_eq!((backlog.records, backlog.bytes, backlog.oldest_ms), (4, 40, Some(1_000)));
        assert_eq!(cursors.update(&[shard(0, &[], 10, 10)], &[], 0), (Backlog::default(), 0));
        let large = ShardState { bytes: (600, 600), ..shard(0, &[], 10, 11) };
        let (backlog, arrived) = cursors.update(&[large], &[], 0);
        assert_eq!((arrived, backlog.bytes, backlog.oldest_ms), (1, 500, Some(2_000)));
    }

    #[test]
    fn only_delivered_records_make_room() {
        let excess = |delivered, bytes_max| shard(0, &[], delivered, 100).excess(bytes_max);
        assert_eq!([excess(90, 1_000), excess(0, 800)], [None, None]);
        assert_eq!([excess(90, 800), excess(5, 800)], [Some(30), Some(5)]);
    }

    #[test]
    fn an_estimate_is_corrected_once_the_delivered_records_are_gone() {
        let mut cursors = Cursors::default();
        let mut bytes = |shard| cursors.update(&[shard], &[], 0).0.bytes;
        let uneven = ShardState { bytes: (1_000, 1_000), ..shard(0, &[], 1, 10) };
        assert_eq!(bytes(uneven.clone()), 900);
        assert_eq!(bytes(ShardState { first: 1, bytes: (9, 1_000), ..uneven }), 9);
    }

    #[test]
    fn records_in_memory_are_not_lost_to_retention() {
        let trimmed = [ShardState { first: 7, ..shard(0, &[], 2, 10) }];
        let overtaken = |held: &[Range]| Cursors::default().update(&trimmed, held, 0).0.overtaken;
        assert_eq!((overtaken(&[]), overtaken(&[Range::new(0, QueueId(0), 2, 6)])), (5, 1));
    }
}
