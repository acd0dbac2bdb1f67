//! Reads a stream that has shards, in order for each partition key.
//!
//! A [`Feed`] lists the shards and reads single ones. The `tracker` lets a shard start once its parents
//! are finished, and knows how far each is settled. That is stored as a `checkpoint`.

pub(crate) mod checkpoint;
mod order;
mod readers;
mod source;
mod tracker;

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub(crate) use self::source::open;
pub(crate) use self::tracker::Tracker;
use crate::end::Work;
use crate::message::Message;

/// A record of a shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Position {
    /// A sequence number or an offset, in decimal.
    pub(crate) sequence: String,
    /// Its index in an aggregate, unless it is the last there. With offsets, that aggregate is the
    /// record after `sequence`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) part: Option<usize>,
}

impl Position {
    pub(crate) fn at_offset(offset: u64) -> Position {
        Position { sequence: offset.to_string(), part: None }
    }

    /// The position from which `offset` is read next.
    pub(crate) fn before_offset(offset: u64) -> Position {
        Position { sequence: (i128::from(offset) - 1).to_string(), part: None }
    }

    /// The offset of the next record, in a shard that has offsets.
    pub(crate) fn next_offset(&self) -> u64 {
        self.sequence.parse::<u64>().map_or(0, |offset| offset.saturating_add(1))
    }
}

/// Where a reader begins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Cursor {
    Oldest,
    /// At this Unix time, in milliseconds.
    Since(u64),
    After(Position),
}

/// A shard as a feed lists it.
#[derive(Clone, Debug)]
pub(crate) struct Listed {
    pub(crate) id: Arc<str>,
    /// Those that have expired are not listed themselves.
    pub(crate) parents: Vec<Arc<str>>,
    /// The offsets of its records, if the feed knows them.
    pub(crate) offsets: Option<Range<u64>>,
    /// The ending sequence number of a closed Kinesis shard.
    pub(crate) end: Option<String>,
}

/// All shards of a stream.
pub(crate) struct Listing {
    /// Differs if the stream was created again, and reuses the ids of its shards.
    pub(crate) generation: u64,
    pub(crate) shards: Vec<Listed>,
    /// Only for a stream without offsets, where only times reveal expired records.
    pub(crate) retention: Option<Retention>,
}

/// Which records a stream still has.
#[derive(Clone, Copy)]
pub(crate) struct Retention {
    pub(crate) created_ms: u64,
    pub(crate) period_ms: u64,
}

impl Retention {
    /// Records that arrived before this time have expired.
    fn horizon_ms(self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.period_ms)
    }
}

/// The result of one read. It may have no records.
#[derive(Default)]
pub(crate) struct Fetched {
    /// Each message has an id, and no tag yet.
    pub(crate) records: VecDeque<(Position, Message)>,
    /// When each of the records arrived, including those that were taken.
    pub(crate) arrivals: Vec<u64>,
    /// How far these are behind the newest record, if that is known.
    pub(crate) behind_ms: Option<u64>,
    /// The arrival times up to which the shard is read, before and after these records.
    pub(crate) read_ms: Range<u64>,
    /// Whether the shard is closed, and has no further records.
    pub(crate) is_end: bool,
}

impl Fetched {
    /// When each of the remaining records arrived.
    fn remaining_arrivals(&self) -> &[u64] {
        &self.arrivals[self.arrivals.len() - self.records.len()..]
    }
}

/// A stream with shards.
pub(crate) trait Feed: Send + Sync {
    fn list(&self) -> Work<'_, Listing>;

    /// How long a listing is used, unless the children of a shard are missing in it.
    fn list_interval(&self) -> Duration;

    /// The offset of a listed shard's first record since a Unix time, if it has offsets and such a record.
    fn seek<'a>(&'a self, _shard: &'a str, _ms: u64) -> Work<'a, Option<u64>> {
        Box::pin(async { Ok(None) })
    }

    /// A reader of a listed shard.
    fn reader(self: Arc<Self>, shard: Arc<str>, from: Cursor) -> Box<dyn ShardReader>;
}

/// Reads one shard.
pub(crate) trait ShardReader: Send {
    /// Waits for the next records. A failure ends the source.
    fn read(&mut self) -> Work<'_, Fetched>;
}
