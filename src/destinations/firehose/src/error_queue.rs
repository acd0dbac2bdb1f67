//! Error records that stay in the broker: their stored form, and how they are redriven.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::error_records::Failure;
use crate::plan::Origin;
use crate::processors::Stage;
use crate::{Destination, Invalid, Plan, Record, blocking};

/// Leaves 9 bits of a subsequence for the up to 500 parts of a record.
const PART_SHIFT: u32 = 23;

/// A delivery stream's error queue, for one delivery.
pub trait ErrorQueue: Send + Sync {
    /// Whether it had records when the delivery began, apart from those of a redrive.
    fn has_backlog(&self) -> bool;

    /// Whether a repeat, replay or reload finds the record with this [id](QueuedRecord::id_of).
    fn contains(&self, id: u128) -> bool;

    /// Durably stores all of these encoded records, or none.
    fn append<'a>(&'a self, records: &'a [Vec<u8>]) -> BoxFuture<'a, Result<(), String>>;
}

/// A record in the error queue. It is stored as a 128-bit id, a line of JSON, and its data.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct QueuedRecord {
    /// See [`QueuedRecord::id_of`].
    #[serde(skip)]
    pub(crate) id: u128,
    /// Why it was not delivered.
    pub failure: Failure,
    pub(crate) stage: Stage,
    /// Its position in the source, however often it was redriven.
    pub(crate) origin: Origin,
    /// Those of a Kinesis source, for a function.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) sequence_number: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) partition_key: String,
    /// The partition keys that a function has returned.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) keys: Vec<(String, String)>,
    /// As the failed step received it.
    #[serde(skip)]
    pub data: Bytes,
}

impl QueuedRecord {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = self.id.to_be_bytes().to_vec();
        serde_json::to_writer(&mut out, self).expect("writing to memory does not fail");
        out.push(b'\n');
        out.extend_from_slice(&self.data);
        out
    }

    /// The id of an encoded record. Repeats, replays and redrives give a record the same id.
    pub fn id_of(encoded: &[u8]) -> Option<u128> {
        encoded.first_chunk().copied().map(u128::from_be_bytes)
    }

    /// Decodes a record of the error queue.
    ///
    /// # Errors
    /// If it is not one.
    pub fn decode(encoded: &Bytes) -> Result<QueuedRecord, Invalid> {
        let rest = encoded.get(size_of::<u128>()..).unwrap_or_default();
        let mut parts = rest.splitn(2, |byte| *byte == b'\n');
        let head = serde_json::from_slice(parts.next().unwrap_or_default())
            .map_err(|why| Invalid::of("a record in the error queue is unreadable", why))?;
        let id = QueuedRecord::id_of(encoded).unwrap_or_default();
        Ok(QueuedRecord { id, data: encoded.slice_ref(parts.next().unwrap_or_default()), ..head })
    }

    /// When it arrived in the source, in Unix milliseconds.
    pub fn arrived_ms(&self) -> u64 {
        self.origin.arrived_ms
    }
}

impl Plan {
    /// Decodes records that were read from the error queue. They keep their positions in it, since
    /// destinations skip positions that they have seen.
    ///
    /// # Errors
    /// As [`QueuedRecord::decode`].
    pub async fn decode_queued(mut self, destination: &Destination) -> Result<Plan, Invalid> {
        // PostgreSQL's positions need ascending times; indexes and prefixes need the original ones.
        let restores_times = destination.kind() != "postgresql";
        blocking(move || {
            for Record { partition_key, arrived_ms, data, .. } in &mut self.records {
                let queued = QueuedRecord::decode(data)?;
                (*partition_key, *data) = (queued.partition_key.clone(), queued.data.clone());
                if restores_times {
                    *arrived_ms = queued.arrived_ms();
                }
                self.time_ms = self.time_ms.min(queued.arrived_ms());
                self.queued.push(queued);
            }
            Ok(self)
        })
        .await
    }

    /// The queued record that `origin` comes from, if this is a redrive.
    pub(crate) fn queued_at(&self, origin: Origin) -> Option<&QueuedRecord> {
        let records = self.records.get(..self.queued.len())?;
        self.queued.get(records.binary_search_by_key(&origin.offset, |it| it.offset).ok()?)
    }

    /// The processing that a record has had before this plan.
    pub(crate) fn stage_at(&self, origin: Origin) -> Stage {
        self.queued_at(origin).map_or(Stage::Raw, |queued| queued.stage)
    }

    /// A record's identity, which redrives do not change. The parts of a record that only a redrive
    /// has split are numbered apart from its neighbours.
    pub(crate) fn identity(&self, origin: Origin) -> Origin {
        self.queued_at(origin).map_or(origin, |queued| Origin {
            subsequence: queued.origin.subsequence ^ (origin.subsequence << PART_SHIFT),
            ..queued.origin
        })
    }

    /// A record's position and sequence number in the source.
    pub(crate) fn in_source(&self, origin: Origin) -> (Origin, String) {
        match (self.queued_at(origin), &self.source) {
            (Some(queued), _) => (queued.origin, queued.sequence_number.clone()),
            (None, Some(source)) => (origin, (source.sequence_number)(origin.shard, origin.offset)),
            (None, None) => (origin, String::new()),
        }
    }
}
