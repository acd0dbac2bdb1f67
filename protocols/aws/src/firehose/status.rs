//! What operators are shown of delivery streams.

use std::sync::Arc;

use isthmus_broker::{Client, RestorePause};
use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::Notify;

use super::catalog::DeliveryStream;
use super::delivery::{Backlog, Watched};
use crate::endpoint::Shared;

/// What a delivery stream is doing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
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
    /// The broker was restored from a backup, and waits for an operator.
    Paused,
}

/// The totals of a delivery stream since this node began to lead.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct DeliveryCounts {
    /// Records that arrived at the source.
    pub records_in: u64,
    /// Records that reached the destination.
    pub records_delivered: u64,
    /// Their bytes.
    pub bytes_delivered: u64,
    /// Objects written and requests sent.
    pub deliveries: u64,
    /// Attempts that failed.
    pub failed_attempts: u64,
    /// Records that were written under the error prefix.
    pub error_records: u64,
    /// Records that a processor dropped.
    pub records_dropped: u64,
    /// Records that retention removed before they were delivered.
    pub records_lost: u64,
}

/// A failure, or the reason for error records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DeliveryError {
    /// When, in Unix milliseconds.
    pub at_ms: u64,
    /// It has no secrets.
    pub message: String,
}

/// A delivery stream, for operators. Only the leader knows its state, lag and totals.
#[derive(Clone, Debug, Serialize)]
pub struct DeliveryStatus {
    /// Its virtual host.
    pub vhost: String,
    /// Its name.
    pub name: String,
    /// Its ARN.
    pub arn: String,
    /// The Kinesis stream that it reads; `None` for direct puts.
    pub source: Option<String>,
    /// The kind of its destination, such as `s3`.
    pub destination: &'static str,
    /// The bucket, URL, index or table, without secrets.
    pub target: String,
    /// The size at which it delivers.
    pub buffer_bytes: u64,
    /// How long a record waits at most for that size.
    pub buffer_seconds: u64,
    /// What it is doing.
    pub state: DeliveryState,
    /// Records that are not delivered yet.
    pub lag_records: u64,
    /// About how many bytes they have.
    pub lag_bytes: u64,
    /// About when the oldest of them arrived, in Unix milliseconds.
    pub oldest_ms: Option<u64>,
    /// How long the source keeps records, if that is limited.
    pub retention_ms: Option<u64>,
    /// Its totals.
    #[serde(flatten)]
    pub counts: DeliveryCounts,
    /// When a delivery was last completed.
    pub last_delivery_ms: Option<u64>,
    /// Since when every attempt has failed.
    pub failing_since_ms: Option<u64>,
    /// It stays after a recovery.
    pub last_error: Option<DeliveryError>,
}

/// What a delivery stream's task shares with requests and with the service, during one term.
#[derive(Default)]
pub(super) struct Activity {
    pub(super) report: Mutex<Report>,
    /// The task is woken when one of these streams changes.
    pub(super) watched: Mutex<Vec<Watched>>,
    pub(super) wake: Notify,
    /// The session that appends direct puts.
    pub(super) writer: Mutex<Option<Client>>,
}

/// The part of a [`DeliveryStatus`] that the task knows.
#[derive(Clone, Default)]
pub(super) struct Report {
    pub(super) state: DeliveryState,
    pub(super) backlog: Backlog,
    pub(super) counts: DeliveryCounts,
    pub(super) last_delivery_ms: Option<u64>,
    pub(super) failing_since_ms: Option<u64>,
    pub(super) last_error: Option<DeliveryError>,
}

/// Every delivery stream, by virtual host and name. It needs no turn of the broker.
pub(crate) fn statuses(shared: &Shared) -> Vec<DeliveryStatus> {
    let catalog = &shared.firehose.catalog;
    let is_paused = RestorePause::of(&catalog.settings()).is_some();
    let status = |stream: Arc<DeliveryStream>| {
        let Report { state, backlog, mut counts, last_delivery_ms, failing_since_ms, last_error } =
            stream.activity.report.lock().clone();
        counts.records_lost += backlog.overtaken;
        let buffering = stream.destination.buffering();
        DeliveryStatus {
            vhost: stream.key.vhost.to_string(),
            name: stream.key.name.to_string(),
            arn: stream.arn(shared),
            source: stream.def.source_stream().map(str::to_owned),
            destination: stream.destination.kind(),
            target: stream.destination.target(),
            buffer_bytes: buffering.bytes as u64,
            buffer_seconds: buffering.interval.as_secs(),
            state: if is_paused { DeliveryState::Paused } else { state },
            lag_records: backlog.records,
            lag_bytes: backlog.bytes,
            oldest_ms: backlog.oldest_ms,
            retention_ms: backlog.retention_ms,
            counts,
            last_delivery_ms,
            failing_since_ms,
            last_error,
        }
    };
    catalog.all().into_iter().map(status).collect()
}
