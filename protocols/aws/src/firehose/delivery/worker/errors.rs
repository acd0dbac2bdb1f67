//! The worker's upkeep of its error queue.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use isthmus_api::firehose::DeliveryState;
use isthmus_firehose::{self as sinks, ErrorQueue};
use tokio::time::Instant;

use super::{Input, SLEEP_MAX, Worker, report_failure};
use crate::common::error::Error;
use crate::firehose::delivery::backlog::ShardState;
use crate::firehose::delivery::error_queue::{self, ErrorStreams, FULL, Writer};
use crate::firehose::{invalid, service_client};

/// The least pause between attempts at an error prefix that has failed.
pub(super) const EXPORT_PAUSE: Duration = Duration::from_secs(10);

/// The pause is also this multiple of the failed attempt, during which nothing was delivered.
const EXPORT_PAUSE_FACTOR: u32 = 20;

impl Worker {
    /// Returns the error queue, after deleting its streams that have no records left.
    pub(super) async fn look_at_errors(&mut self) -> Result<ErrorStreams, Error> {
        if !self.may_have_errors {
            return Ok(ErrorStreams::default());
        }
        let (shared, stream) = (&*self.shared, &*self.stream);
        let _guard = stream.lock(shared).await?;
        loop {
            let errors = stream.refresh_errors(shared).await?;
            let Some(empty) = errors.all().find(|it| it.lag() == 0).cloned() else {
                self.may_have_errors = errors.records() > 0;
                return Ok(errors);
            };
            let client = service_client(&shared.broker, &stream.key.vhost).await?;
            error_queue::delete(&client, &empty).await?;
        }
    }

    /// Reports whether a full error queue is what stops deliveries.
    pub(super) fn report_blocked(&mut self, is_blocked: bool) {
        match (std::mem::replace(&mut self.is_blocked, is_blocked), is_blocked) {
            (false, true) => {
                report_failure(&self.shared, &self.stream, DeliveryState::Failed, FULL)
            }
            (true, false) => self.stream.activity.report.lock().failing_since_ms = None,
            _ => {}
        }
    }

    /// The error queue for the next delivery.
    pub(super) async fn error_writer(
        &mut self,
        may_be_queued: bool,
    ) -> Result<Arc<dyn ErrorQueue>, Error> {
        let (shared, stream) = (Arc::clone(&self.shared), Arc::clone(&self.stream));
        let errors = self.look_at_errors().await?;
        self.may_have_errors = true;
        let mut stored = HashSet::new();
        if may_be_queued {
            // A redrive must not find its own records.
            let sealed = errors.sealed.clone().filter(|_| self.input == Input::Source);
            let searched = ErrorStreams { sealed, open: errors.open.clone() };
            let client = service_client(&shared.broker, &stream.key.vhost).await?;
            stored = searched.ids_after(&client, &self.errors_before_plan).await?;
        } else {
            self.errors_before_plan = errors.all().map(|it| (it.id, it.next)).collect();
        }
        Ok(Arc::new(Writer { shared, stream, has_backlog: errors.open.is_some(), stored }))
    }

    /// Moves queued records to the error prefix, if there is one. Returns when to continue.
    pub(super) async fn export_errors(&mut self, errors: &ErrorStreams) -> Duration {
        let open = errors.open.as_ref().filter(|_| !self.stream.destination.queues_errors());
        let Some(open) = open else { return SLEEP_MAX };
        let (start, mut first) = (Instant::now(), open.position());
        // A backlog is exported in turns with the deliveries.
        while self.export_at <= start && first < open.next && start.elapsed() < EXPORT_PAUSE {
            let attempt = Instant::now();
            let exported = self.export(open, first).await;
            self.stream.activity.report.lock().error_prefix_failure = match exported {
                Ok(end) => {
                    first = end;
                    None
                }
                Err(error) => {
                    let pause = EXPORT_PAUSE.max(EXPORT_PAUSE_FACTOR * attempt.elapsed());
                    self.export_at = Instant::now() + pause;
                    Some(error.message.into_owned())
                }
            };
        }
        self.export_at.saturating_duration_since(Instant::now())
    }

    /// Exports some records from `first` on, and returns the offset after them.
    async fn export(&self, open: &ShardState, first: u64) -> Result<u64, Error> {
        let (shared, stream) = (&*self.shared, &*self.stream);
        let client = service_client(&shared.broker, &stream.key.vhost).await?;
        let records = error_queue::read(&client, open, first, u64::MAX).await?;
        let last = records.last().ok_or_else(|| invalid("the error queue cannot be read"))?;
        let (end, destination) = (last.offset + 1, stream.def.open_destination(&*shared.keys)?);
        let plan = sinks::Plan {
            name: stream.key.name.to_string(),
            version: stream.def.version,
            id: (u128::from(open.id.0) << 64) | u128::from(first),
            time_ms: last.arrived_ms,
            records,
            ..sinks::Plan::default()
        };
        let plan = plan.decode_queued(&destination).await?;
        shared.firehose().sinks.export_errors(&destination, plan).await?;
        self.store_offsets(vec![(Arc::clone(&open.stream), Some(end))]).await.map(|()| end)
    }
}
