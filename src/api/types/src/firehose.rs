//! The delivery streams of Firehose, and the table schemas of their Parquet files.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::common::Object;
use crate::kinesis::RecordEncoding;
use crate::sqs::TagChanges;

/// Where a destination has the URL of an HTTP endpoint, as a JSON pointer. Some services have their
/// token in that URL.
pub const HTTP_ENDPOINT_URL: &str =
    "/HttpEndpointDestinationConfiguration/EndpointConfiguration/Url";

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct DeliveryStreamStatus {
    #[serde(flatten)]
    pub reading: DeliveryReading,
    pub receive_rate: f64,
    pub deliver_rate: f64,
}

/// What a delivery stream is doing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DeliveryState {
    /// Everything is delivered.
    #[default]
    Idle,
    /// Records wait for the buffer's size or interval.
    Buffering,
    /// Records are being sent.
    Delivering,
    /// The destination has failed, and is tried again.
    Retrying,
    /// Nothing can be sent until somebody fixes a permission, a setting or the source.
    Failed,
    /// It waits for an operator, because of its `pause_reason` or a restore from a backup.
    Paused,
}

impl DeliveryState {
    pub fn name(self) -> &'static str {
        match self {
            DeliveryState::Idle => "idle",
            DeliveryState::Buffering => "buffering",
            DeliveryState::Delivering => "delivering",
            DeliveryState::Retrying => "retrying",
            DeliveryState::Failed => "failed",
            DeliveryState::Paused => "paused",
        }
    }
}

/// A delivery stream at one moment. Times are in Unix milliseconds.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct DeliveryReading {
    pub vhost: String,
    pub name: String,
    pub arn: String,
    /// The data stream that it reads; `None` for direct puts.
    pub source: Option<String>,
    /// The kind of destination, such as `s3`.
    pub destination: String,
    /// The bucket, URL, index or table, without secrets.
    pub target: String,
    /// The size at which the buffer is delivered.
    pub buffer_bytes: u64,
    /// The age at which it is delivered.
    pub buffer_seconds: u64,
    /// How long the source keeps records.
    pub retention_seconds: Option<u64>,
    /// Whether undelivered records stay longer, as direct puts and the records of a data stream with
    /// the default retention do.
    #[serde(default)]
    pub keeps_undelivered: bool,
    pub state: DeliveryState,
    /// Why an upgrade or an import has paused it.
    pub pause_reason: Option<String>,
    /// Records that are not delivered yet.
    pub lag: u64,
    /// About how many bytes they have.
    pub lag_bytes: u64,
    /// The size at which direct puts are throttled; `None` with a data stream as the source.
    pub lag_bytes_max: Option<u64>,
    /// Why the next leader may be unable to decrypt the destination's secret.
    pub secret_error: Option<String>,
    /// The age of the oldest of them.
    pub oldest_seconds: Option<u64>,
    /// When the destination last accepted a record.
    pub last_delivery_at: Option<u64>,
    /// Since when every attempt has failed.
    pub failing_since: Option<u64>,
    /// The last error, even if deliveries have succeeded since.
    pub last_error: Option<String>,
    /// When that happened.
    pub last_error_at: Option<u64>,
    /// Counts since this node became the leader.
    pub counts: DeliveryCounts,
    /// Records that retention removed before their delivery, since losses were last acknowledged.
    #[serde(default)]
    pub expired_records: u64,
    /// What the running delivery is waiting for, such as `the Lambda function`.
    pub waiting_for: Option<String>,
    #[serde(default)]
    pub error_queue: ErrorQueueStatus,
    /// Only for PostgreSQL.
    pub database: Option<DatabaseStatus>,
}

/// The state of a PostgreSQL destination. Its losses stay until they are acknowledged.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct DatabaseStatus {
    /// Whether it has `ON CONFLICT DO UPDATE`. A redrive then only inserts missing rows.
    #[serde(default)]
    pub upserts: bool,
    /// When the broker last found that the database had lost committed records.
    pub last_rollback_at: Option<u64>,
    /// The records that were reloaded then.
    #[serde(default)]
    pub reloaded_records: u64,
    /// The most records that rollbacks have lost and that were not reloaded.
    #[serde(default)]
    pub missing_records: u64,
    /// The beginning of a replay that a rollback has undone. A complete replay from there clears it.
    pub lost_replay_from: Option<u64>,
    /// When the oldest missing record of a redrive arrived. A complete replay from there clears it.
    pub lost_redrive_from: Option<u64>,
    /// When the broker last found no positions in the offsets table. A complete replay clears it.
    pub positions_missing_at: Option<u64>,
    /// When it last found older positions after a change of the destination. A complete replay clears it.
    pub positions_outdated_at: Option<u64>,
    /// When it last found a new table with the old positions. A complete replay clears it.
    pub table_replaced_at: Option<u64>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = json!({"from": "1h"}))]
pub struct ReplayDeliveryStream {
    /// first, an age such as 1h, or a time such as 2026-01-31T12:00:00Z.
    pub from: String,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ReplayStarted {
    /// The records that are delivered again.
    pub records: u64,
    /// When the oldest of them arrived, in Unix milliseconds.
    pub oldest_at: Option<u64>,
}

/// The error records that are stored in the broker.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ErrorQueueStatus {
    pub records: u64,
    pub bytes: u64,
    /// The size at which deliveries pause.
    pub bytes_max: u64,
    /// How many of the records the running redrive has yet to send.
    pub redriving: u64,
    /// Why they cannot be written under the error prefix, if the destination has one.
    pub prefix_error: Option<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ErrorRecordPage {
    /// All records in the error queue.
    pub total: u64,
    pub records: Vec<FirehoseErrorRecord>,
}

/// A record in the error queue. Times are in Unix milliseconds.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct FirehoseErrorRecord {
    pub arrived_at: u64,
    pub failed_at: u64,
    /// The step that failed, such as `processing-failed`.
    pub error_type: String,
    pub error_code: String,
    pub error_message: String,
    pub attempts: u32,
    pub size: u64,
    /// The record as that step received it.
    pub data: String,
    pub encoding: RecordEncoding,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ErrorRecordCount {
    pub records: u64,
}

/// The counters of a delivery stream. `received + deaggregated + redriven` equals
/// `delivered + error_records + dropped + lost + skipped`, plus the lag.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct DeliveryCounts {
    /// Records that have arrived.
    pub received: u64,
    /// Records of puts that were rejected because the backlog was full.
    #[serde(default)]
    pub throttled: u64,
    /// Records that deaggregation has added.
    #[serde(default)]
    pub deaggregated: u64,
    /// Records that were sent again from the error queue.
    #[serde(default)]
    pub redriven: u64,
    /// Records delivered.
    pub delivered: u64,
    /// Their bytes.
    pub delivered_bytes: u64,
    /// Objects written and requests that succeeded.
    pub deliveries: u64,
    /// Attempts that failed, whether or not they were repeated.
    pub failed_attempts: u64,
    /// Records written to the error output instead of the destination.
    pub error_records: u64,
    /// Records that a processor dropped.
    pub dropped: u64,
    /// Records that retention removed before they were delivered, and `unrecoverable` ones.
    pub lost: u64,
    /// Records that the destination already had, or that a moved offset or a deleted source skipped.
    #[serde(default)]
    pub skipped: u64,
    /// Error records that were purged from the error queue.
    #[serde(default)]
    pub purged: u64,
    /// Records that PostgreSQL lost after committing them, and that are received again.
    #[serde(default)]
    pub reloaded: u64,
    /// Records that PostgreSQL lost after committing them, and that the broker cannot reload.
    #[serde(default)]
    pub unrecoverable: u64,
}

impl DeliveryReading {
    /// Its virtual host and name.
    pub fn full_name(&self) -> (Arc<str>, Arc<str>) {
        (self.vhost.as_str().into(), self.name.as_str().into())
    }
}

/// The input of Firehose's CreateDeliveryStream, with any of its members.
#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", example = json!({
    "ExtendedS3DestinationConfiguration": {
        "BucketARN": "arn:aws:s3:::events",
        "RoleARN": "arn:aws:iam::000000000000:role/firehose",
    },
}))]
pub struct CreateDeliveryStream {
    /// DirectPut or KinesisStreamAsSource.
    pub delivery_stream_type: Option<String>,
    /// The name of a data stream to read; short for KinesisStreamSourceConfiguration.
    #[schemars(rename = "source")]
    pub source: Option<String>,
    /// The destination, or another member that ends in DestinationConfiguration.
    pub extended_s3_destination_configuration: Option<Object>,
}

/// The input of Firehose's UpdateDestination; the version and DestinationId are optional.
#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase", example = json!({
    "ExtendedS3DestinationUpdate": {"BufferingHints": {"SizeInMBs": 64, "IntervalInSeconds": 60}},
}))]
pub struct UpdateDeliveryDestination {
    pub current_delivery_stream_version_id: Option<String>,
    /// The changes, or another member that ends in DestinationUpdate.
    pub extended_s3_destination_update: Option<Object>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = json!({"tags": {"team": "shop"}}))]
pub struct TagDeliveryStream {
    /// Tags to set; null removes one.
    pub tags: TagChanges,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = json!({"data": "hello"}))]
pub struct PutFirehoseRecord {
    pub data: String,
    #[serde(default)]
    pub encoding: RecordEncoding,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct FirehoseRecordId {
    pub record_id: String,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct StoredTableSchema {
    pub vhost: String,
    /// `DATABASE.TABLE`
    pub name: String,
    pub database: String,
    pub table: String,
    pub columns: Vec<GlueColumn>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct GlueColumn {
    pub name: String,
    #[serde(rename = "Type")]
    pub data_type: String,
}

/// The output of `aws glue get-table`, a TableInput and a bare list of columns are accepted too.
#[derive(JsonSchema)]
#[schemars(rename_all = "PascalCase")]
#[schemars(example = json!({"Columns": [{"Name": "id", "Type": "bigint"}]}))]
pub struct PutTableSchema {
    pub columns: Option<Vec<GlueColumn>>,
}
