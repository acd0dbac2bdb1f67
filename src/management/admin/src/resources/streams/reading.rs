//! Reads the status of many streams from the core, a few in each turn.

use isthmus_broker::{ConsumerStatus, Leader, QueueStats, ReaderStatus, StreamStatus};
use isthmus_model::stream::{Offset, StreamDescription};
use isthmus_model::{AttachMode, IdMap, QueueId};

use crate::api::{Api, ApiError};

/// Streams and consumers that are read in one turn.
const SLICE: usize = 500;

/// The most consumers of a stream whose lag is summarised.
pub(crate) const CONSUMERS_MAX: u32 = 1_000;

/// A stream at one moment.
#[derive(Debug)]
pub(crate) struct Reading {
    pub(crate) status: StreamStatus,
    pub(crate) stats: QueueStats,
    /// Empty if it has too many.
    consumers: Vec<ConsumerStatus>,
}

impl Reading {
    /// The active consumers, with their positions.
    pub(crate) fn readers(&self) -> impl Iterator<Item = (&ConsumerStatus, &ReaderStatus)> {
        // A subscription of the stream protocol that stands by is attached as a browser.
        let is_active = |one: &&ConsumerStatus| one.is_active && one.mode != AttachMode::Browse;
        let active = self.consumers.iter().filter(is_active);
        active.filter_map(|consumer| Some((consumer, consumer.reader.as_ref()?)))
    }

    /// The largest lag of an active consumer; `None` if there is none, or there are too many.
    pub(crate) fn max_lag(&self) -> Option<u64> {
        self.readers().map(|(_, reader)| reader.lag).max()
    }
}

/// The messages in a stream from the offset `next` on.
pub(crate) fn lag(stream: &StreamDescription, next: Offset) -> u64 {
    stream.next.saturating_sub(next.max(stream.first))
}

/// Those of `ids` that are streams. Their consumers are left out if there are more than
/// `consumers_max`.
pub(crate) async fn read(
    api: &Api,
    mut ids: &[QueueId],
    consumers_max: u32,
) -> Result<IdMap<QueueId, Reading>, ApiError> {
    let mut readings = IdMap::default();
    while !ids.is_empty() {
        let slice: Vec<_> = ids.iter().copied().take(SLICE).collect();
        let read = api.inspect(move |leader| read_some(leader, &slice, consumers_max)).await?;
        ids = &ids[read.len()..];
        readings.extend(read.into_iter().flatten());
        tokio::task::yield_now().await;
    }
    Ok(readings)
}

/// As many of `ids` as one turn allows, and at least one.
fn read_some(
    leader: &Leader<'_>,
    ids: &[QueueId],
    consumers_max: u32,
) -> Vec<Option<(QueueId, Reading)>> {
    let dispatcher = leader.dispatcher();
    let one = |id: QueueId| {
        let status = dispatcher.stream_status(leader.ledger(), id)?;
        let (_, stats) = dispatcher.stats_of(&[id]).pop()?;
        let are_few = (1..=consumers_max).contains(&stats.consumers);
        let consumers = if are_few { dispatcher.consumers_of(id) } else { Vec::new() };
        Some((id, Reading { status, stats, consumers }))
    };
    let (mut read, mut cost) = (Vec::new(), 0);
    for id in ids {
        let found = one(*id);
        cost += 1 + found.as_ref().map_or(0, |(_, reading)| reading.consumers.len());
        read.push(found);
        if cost >= SLICE {
            break;
        }
    }
    read
}
