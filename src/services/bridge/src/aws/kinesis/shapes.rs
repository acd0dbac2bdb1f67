//! The responses of Kinesis, and the messages in its records.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use isthmus_outbound::aws::kpl;
use serde::{Deserialize, Deserializer};

use crate::sharded::Position;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct SummaryResponse {
    pub(super) stream_description_summary: Summary,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Summary {
    /// In seconds.
    pub(super) stream_creation_timestamp: f64,
    pub(super) retention_period_hours: Option<u64>,
    #[serde(rename = "MaxRecordSizeInKiB")]
    pub(super) record_kib_max: Option<u64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ShardsResponse {
    pub(super) shards: Vec<Shard>,
    pub(super) next_token: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Shard {
    pub(super) shard_id: String,
    pub(super) parent_shard_id: Option<String>,
    pub(super) adjacent_parent_shard_id: Option<String>,
    pub(super) sequence_number_range: Option<SequenceNumberRange>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct SequenceNumberRange {
    pub(super) ending_sequence_number: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct IteratorResponse {
    /// `None` if a closed shard has no records from there on.
    pub(super) shard_iterator: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct RecordsResponse {
    pub(crate) records: Vec<Record>,
    /// `None` at the end of a closed shard.
    pub(super) next_shard_iterator: Option<String>,
    pub(super) millis_behind_latest: Option<f64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Record {
    pub(super) sequence_number: String,
    /// In seconds.
    approximate_arrival_timestamp: Option<f64>,
    #[serde(deserialize_with = "base64")]
    pub(super) data: Bytes,
    /// A stream that distributes records by itself needs none.
    partition_key: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct PutResponse {
    /// In the order of the request.
    pub(super) records: Vec<PutResult>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct PutResult {
    pub(super) sequence_number: Option<String>,
    pub(super) error_code: Option<String>,
    pub(super) error_message: Option<String>,
}

/// A record as its producer wrote it, before any aggregation.
pub(crate) struct UserRecord {
    pub(super) position: Position,
    pub(super) partition_key: Option<Bytes>,
    pub(super) data: Bytes,
    pub(super) arrived_ms: Option<u64>,
}

fn base64<'d, D: Deserializer<'d>>(from: D) -> Result<Bytes, D::Error> {
    STANDARD.decode(String::deserialize(from)?).map(Bytes::from).map_err(serde::de::Error::custom)
}

/// A time of the JSON protocol, in milliseconds.
pub(super) fn millis(seconds: f64) -> u64 {
    (seconds * 1000.0).round() as u64
}

impl Record {
    /// The records in it if it is an aggregate and it `deaggregates`, and otherwise itself.
    pub(crate) fn unpack(self, deaggregates: bool) -> impl Iterator<Item = UserRecord> {
        let Record { sequence_number, approximate_arrival_timestamp, data, partition_key } = self;
        let arrived_ms = approximate_arrival_timestamp.map(millis);
        let parts: Vec<_> = match deaggregates.then(|| kpl::deaggregate(&data)).flatten() {
            Some(all) => all.into_iter().map(|one| (Some(one.partition_key), one.data)).collect(),
            None => vec![(partition_key.map(Bytes::from), data)],
        };
        let count = parts.len();
        parts.into_iter().enumerate().map(move |(at, (partition_key, data))| {
            let part = (at + 1 < count).then_some(at);
            let position = Position { sequence: sequence_number.clone(), part };
            UserRecord { position, partition_key, data, arrived_ms }
        })
    }
}
