//! What operators are shown of delivery streams.

use std::sync::Arc;

use isthmus_api::firehose::{
    DatabaseStatus, DeliveryCounts, DeliveryReading, DeliveryState, ErrorQueueStatus,
};
use isthmus_broker::{Client, RestorePause};
use isthmus_firehose::Step;
use isthmus_model::loss::LossReason;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::catalog::DeliveryStream;
use super::delivery::error_queue::ErrorStreams;
use super::delivery::{Backlog, Watched};
use super::missing::Missing;
use super::pause;
use crate::common::shared::Shared;

/// A failure, or the reason for error records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DeliveryError {
    /// When, in Unix milliseconds.
    pub(super) at_ms: u64,
    /// It has no secrets.
    pub(super) message: String,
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

/// The part of a [`DeliveryReading`] that the task knows.
#[derive(Clone, Default)]
pub(super) struct Report {
    pub(super) state: DeliveryState,
    pub(super) backlog: Backlog,
    pub(super) counts: DeliveryCounts,
    pub(super) last_delivery_ms: Option<u64>,
    pub(super) failing_since_ms: Option<u64>,
    pub(super) last_error: Option<DeliveryError>,
    /// That of the running delivery.
    pub(super) step: Option<Step>,
    pub(super) errors: ErrorStreams,
    pub(super) error_prefix_failure: Option<String>,
}

/// Every delivery stream, by virtual host and name. It needs no turn of the broker.
pub(crate) fn statuses(shared: &Shared) -> Vec<DeliveryReading> {
    let (catalog, now_ms) = (&shared.firehose().catalog, shared.env.now_ms());
    let is_paused = RestorePause::of(&catalog.settings()).is_some();
    let status = |stream: Arc<DeliveryStream>| {
        let Report {
            state,
            backlog,
            mut counts,
            last_delivery_ms,
            failing_since_ms,
            last_error,
            step,
            errors,
            error_prefix_failure,
        } = stream.activity.report.lock().clone();
        counts.lost += backlog.overtaken;
        let (rollback, missing) =
            (stream.rewind(shared).notes.rollback, Missing::of(shared, &stream.key));
        let pause_reason = stream.destination.pause_reason().map(str::to_owned);
        let retention_ms = backlog.retention_ms.filter(|_| !pause::is_held(shared, &stream));
        let buffering = stream.destination.buffering();
        DeliveryReading {
            vhost: stream.key.vhost.to_string(),
            name: stream.key.name.to_string(),
            arn: stream.arn(shared),
            source: stream.def.source_stream().map(str::to_owned),
            destination: stream.destination.kind().to_owned(),
            target: stream.destination.target(),
            buffer_bytes: buffering.bytes as u64,
            buffer_seconds: buffering.interval.as_secs(),
            state: if is_paused || pause_reason.is_some() { DeliveryState::Paused } else { state },
            pause_reason,
            lag: backlog.records,
            lag_bytes: backlog.bytes,
            lag_bytes_max: stream.backlog_bytes_max(shared),
            secret_error: stream.def.secret_error(&*shared.keys),
            oldest_seconds: backlog.oldest_ms.map(|at_ms| now_ms.saturating_sub(at_ms) / 1000),
            retention_seconds: retention_ms.map(|ms| ms / 1000),
            keeps_undelivered: retention_ms.is_some() && !backlog.can_expire,
            counts,
            expired_records: missing.count(LossReason::Overtaken) + backlog.overtaken,
            waiting_for: step.map(|step| step.description().to_owned()),
            error_queue: ErrorQueueStatus {
                records: errors.records(),
                bytes: errors.bytes(),
                bytes_max: shared.firehose().error_queue_bytes,
                redriving: errors.sealed.as_ref().map_or(0, |sealed| sealed.lag()),
                prefix_error: error_prefix_failure
                    .filter(|_| errors.open.is_some() && !stream.destination.queues_errors()),
            },
            database: (stream.destination.kind() == "postgresql").then(|| DatabaseStatus {
                upserts: stream.destination.upserts(),
                last_rollback_at: rollback.at_ms,
                reloaded_records: rollback.reloaded,
                ..missing.database_status()
            }),
            last_delivery_at: last_delivery_ms,
            failing_since: failing_since_ms,
            last_error_at: last_error.as_ref().map(|error| error.at_ms),
            last_error: last_error.map(|error| error.message),
        }
    };
    catalog.all().into_iter().map(status).collect()
}
