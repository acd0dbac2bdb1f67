//! The input and the result of a delivery.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use jiff::Timestamp;
use md5::{Digest, Md5};
use serde::{Deserialize, Serialize};

use crate::{ErrorQueue, QueuedRecord, TableSchema};

/// Records that are delivered together. A repeat must have the same id, times, version and records.
#[derive(Clone, Default)]
pub struct Plan {
    /// The delivery stream's name.
    pub name: String,
    /// Its ARN.
    pub arn: String,
    /// Distinguishes it from an earlier delivery stream with the same name.
    pub stream_id: String,
    /// What a PostgreSQL destination should have.
    pub checkpoint: crate::Checkpoint,
    /// The version of its settings, which is part of object keys.
    pub version: u64,
    /// A random number.
    pub id: u128,
    /// The time in object keys: when the oldest record arrived.
    pub time_ms: u64,
    /// A record that arrived more than this after an object's time, and has another time prefix, begins
    /// a new object. With `None`, all objects have `time_ms`.
    pub object_span_ms: Option<u64>,
    /// How long earlier deliveries of this plan have been failing. It counts as retry time.
    pub failing_for: Duration,
    /// The Kinesis stream that the records come from; `None` for direct puts.
    pub source: Option<Source>,
    /// The schema of [`Destination::table`](crate::Destination::table).
    pub schema: Option<Arc<TableSchema>>,
    /// In offset order within each shard.
    pub records: Vec<Record>,
    /// One for each record after [`Plan::decode_queued`], and otherwise empty.
    pub queued: Vec<QueuedRecord>,
    /// `None` only for [`Sinks::export_errors`](crate::Sinks::export_errors).
    pub error_queue: Option<Arc<dyn ErrorQueue>>,
    /// Whether an earlier run may have delivered some of its records, or queued them as errors.
    pub is_repeat: bool,
    /// Whether it belongs to a replay or reload, so that the error queue may have its records.
    pub is_rewound: bool,
    /// Called when the delivery begins a step.
    pub on_step: Option<Arc<dyn Fn(Step) + Send + Sync>>,
}

/// What a delivery can wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Its share of the memory of all deliveries.
    Memory,
    /// Reading the records.
    Source,
    /// The upload of their backup.
    Backup,
    /// Their transformation.
    Function,
    /// Their destination.
    Destination,
    /// The error prefix or the error queue.
    ErrorOutput,
}

impl Step {
    /// Completes "waiting for".
    pub fn description(self) -> &'static str {
        match self {
            Step::Memory => "memory (aws.firehose.memory_bytes)",
            Step::Source => "the source",
            Step::Backup => "the backup bucket",
            Step::Function => "the Lambda function",
            Step::Destination => "the destination",
            Step::ErrorOutput => "the error output",
        }
    }
}

/// A Kinesis stream.
#[derive(Clone)]
pub struct Source {
    /// Its ARN.
    pub arn: String,
    /// The sequence number of a shard's offset.
    pub sequence_number: Arc<dyn Fn(u32, u64) -> String + Send + Sync>,
}

/// A record as its stream has it.
#[derive(Clone, Debug, Default)]
pub struct Record {
    /// The number of its shard.
    pub shard: u32,
    /// Its position there.
    pub offset: u64,
    /// Empty for direct puts.
    pub partition_key: String,
    /// When it was appended.
    pub arrived_ms: u64,
    /// Its data.
    pub data: Bytes,
}

/// What became of a plan's records. They are counted after deaggregation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// Records that the destination has.
    pub records_delivered: u64,
    /// Their size after processing, and before compression.
    pub bytes_delivered: u64,
    /// Objects, requests or transactions that carried them.
    pub requests: u64,
    /// Failed attempts after which records were given up. The earlier ones were reported at once.
    pub final_failures: u64,
    /// Records that the destination already had.
    pub records_skipped: u64,
    /// What a PostgreSQL destination has now. If it is behind, the delivery is incomplete.
    pub database: Option<crate::DatabaseState>,
    /// What a redrive has loaded into PostgreSQL, by the shard of the source.
    pub redriven: BTreeMap<u32, crate::Redriven>,
    /// Records that a processor dropped.
    pub records_dropped: u64,
    /// Records that deaggregation added to those of the plan.
    pub records_deaggregated: u64,
    /// Why the error prefix could not be written.
    pub error_output_failure: Option<String>,
    /// Records that were written under the error prefix, or to the error queue.
    pub error_records: u64,
    /// Why the last of them failed.
    pub last_error: Option<String>,
}

/// Identifies a record after deaggregation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Origin {
    pub(crate) shard: u32,
    pub(crate) offset: u64,
    /// Its number among the records that came from the same offset.
    pub(crate) subsequence: u32,
    /// A restore from a backup assigns offsets again, but not with the same time.
    pub(crate) arrived_ms: u64,
}

/// A 128-bit id that depends only on what it was derived from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Id(pub(crate) u128);

impl Id {
    pub(crate) fn derive(self, purpose: &str, origins: impl IntoIterator<Item = Origin>) -> Id {
        let mut hash = Md5::new_with_prefix(self.0.to_be_bytes()).chain_update(purpose);
        for Origin { shard, offset, subsequence, arrived_ms } in origins {
            for number in [shard.into(), offset, subsequence.into(), arrived_ms] {
                hash.update(u64::to_be_bytes(number));
            }
        }
        Id(u128::from_be_bytes(hash.finalize().into()))
    }

    /// In the form of a random UUID.
    pub(crate) fn uuid(self) -> String {
        let hex = format!("{:032x}", self.0);
        format!("{}-{}-4{}-8{}-{}", &hex[..8], &hex[8..12], &hex[13..16], &hex[17..20], &hex[20..])
    }
}

pub(crate) fn timestamp(ms: u64) -> Timestamp {
    let time = i64::try_from(ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    time.unwrap_or(Timestamp::UNIX_EPOCH)
}

pub(crate) fn now_ms() -> u64 {
    Timestamp::now().as_millisecond().unsigned_abs()
}
