//! How far a PostgreSQL database has loaded each shard.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::plan::Origin;

/// The last record of a shard that a database has loaded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The [`Checkpoint::epoch`] in which it was loaded.
    #[serde(default)]
    pub epoch: u64,
    /// Its offset.
    pub offset: u64,
    /// Its number among the records that came from that offset.
    pub subsequence: u32,
    /// When it arrived.
    pub arrived_ms: u64,
}

impl Position {
    pub(crate) fn of(origin: Origin, epoch: u64) -> Position {
        let Origin { offset, subsequence, arrived_ms, .. } = origin;
        Position { epoch, offset, subsequence, arrived_ms }
    }

    /// Whether a database at `stored` lacks this record. A restore of the broker assigns offsets
    /// again, but with later times.
    pub fn is_after(&self, stored: Option<&Position>) -> bool {
        stored.is_none_or(|stored| match self.epoch.cmp(&stored.epoch) {
            Ordering::Equal => self.is_later_than(stored),
            order => order.is_gt(),
        })
    }

    fn is_later_than(&self, other: &Position) -> bool {
        (self.offset, self.subsequence) > (other.offset, other.subsequence)
            || self.arrived_ms > other.arrived_ms
    }

    /// Whether it is later in the same history, so that storing it moves nothing back.
    pub(crate) fn continues(&self, stored: Option<&Position>) -> bool {
        stored.is_none_or(|stored| self.is_later_than(stored) && !stored.is_later_than(self))
    }
}

/// By shard number.
pub type Positions = BTreeMap<u32, Position>;

/// The records from one shard of the source that a redrive has loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Redriven {
    /// Their number.
    pub count: u64,
    /// Their lowest offset in the source.
    pub first: u64,
    /// When the oldest arrived there.
    pub first_ms: u64,
}

impl Redriven {
    /// Adds these records to those of `shard`.
    pub fn add_to(self, shards: &mut BTreeMap<u32, Redriven>, shard: u32) {
        let sum = shards.entry(shard).or_insert(Redriven { count: 0, ..self });
        sum.count += self.count;
        (sum.first, sum.first_ms) = (sum.first.min(self.first), sum.first_ms.min(self.first_ms));
    }
}

/// PostgreSQL's object ids, which change when a table is dropped and created again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableIds {
    /// That of the destination table.
    pub destination: u32,
    /// That of the offsets table.
    pub offsets: u32,
}

/// What a database should have before a delivery.
#[derive(Clone, Debug, Default)]
pub struct Checkpoint {
    /// The id of the delivery stream.
    pub stream_id: String,
    /// Increases with each replay, so that its records are not skipped as a repeat.
    pub epoch: u64,
    /// The positions that it has confirmed.
    pub positions: Positions,
    /// Whether it is known to have none. The next transaction then stores `positions` again.
    pub lacks_positions: bool,
    /// Only for a redrive: the next offset of each shard of the source.
    pub source_offsets: BTreeMap<u32, u64>,
}

/// What a database has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DatabaseState {
    /// The position of each shard in its latest epoch.
    pub positions: Positions,
    /// Whether it lacks records that it has confirmed. A delivery stops at that.
    pub is_behind: bool,
    /// `None` for a view, or without an offsets table.
    pub tables: Option<TableIds>,
    /// The schema of the offsets table, if that exists.
    pub schema: Option<String>,
}
