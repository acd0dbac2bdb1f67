//! How far a PostgreSQL database has loaded each shard.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::plan::Origin;

/// The last record of a shard that a database has loaded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// Its offset.
    pub offset: u64,
    /// Its number among the records that came from that offset.
    pub subsequence: u32,
    /// When it arrived.
    pub arrived_ms: u64,
}

impl Position {
    pub(crate) fn of(Origin { offset, subsequence, arrived_ms, .. }: Origin) -> Position {
        Position { offset, subsequence, arrived_ms }
    }

    /// Whether a database at `stored` lacks this record. A restore of the broker assigns offsets
    /// again, but with later times.
    pub fn is_after(&self, stored: Option<&Position>) -> bool {
        stored.is_none_or(|stored| {
            (self.offset, self.subsequence) > (stored.offset, stored.subsequence)
                || self.arrived_ms > stored.arrived_ms
        })
    }

    /// Whether it is later in the same history, so that storing it moves nothing back.
    pub(crate) fn continues(&self, stored: Option<&Position>) -> bool {
        self.is_after(stored) && stored.is_none_or(|stored| !stored.is_after(Some(self)))
    }
}

/// By shard number.
pub type Positions = BTreeMap<u32, Position>;

/// What a database should have before a delivery.
#[derive(Clone, Debug, Default)]
pub struct Checkpoint {
    /// The value of `delivery_stream` in its offsets table.
    pub key: String,
    /// The positions that it has confirmed.
    pub positions: Positions,
    /// Only for a redrive: the next offset of each shard of the source.
    pub source_offsets: BTreeMap<u32, u64>,
}

/// What a database has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DatabaseState {
    /// The content of its offsets table.
    pub positions: Positions,
    /// Whether it lacks records that it has confirmed. A delivery stops at that.
    pub is_behind: bool,
    /// The zone in which it reads times without one, unless that is UTC or was chosen explicitly.
    pub time_zone: Option<String>,
}
