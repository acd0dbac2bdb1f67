//! Scheduled messages of JMS, STOMP and AMQP 1.0 clients. RabbitMQ's API has no counterpart.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use isthmus_api::messages::{ScheduledMessage, ScheduledPage, ScheduledRemoval};
use isthmus_broker::{Client, JobFilter, Scheduler, Unrestricted};
use isthmus_contract::jms::{Destination, Kind};
use isthmus_model::jobs::Job;
use isthmus_model::{CommandError, Sequence};
use serde::Deserialize;

use crate::api::caller::{Caller, Tag};
use crate::api::{Api, ApiError, ApiState, request};

/// The most jobs in one response.
const COUNT_MAX: usize = 1_000;

/// Selects jobs. Unknown names are refused: a misspelt filter would remove every job.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Selection {
    /// A queue's name, or `topic://NAME`.
    destination: Option<String>,
    /// The earliest next firing, in milliseconds since 1970.
    start: Option<u64>,
    /// The latest.
    end: Option<u64>,
    /// For a list: how many jobs; [`COUNT_MAX`] if not given.
    count: Option<usize>,
    /// For a list: `next` of the previous response.
    from: Option<Sequence>,
}

impl Selection {
    fn filter(&self) -> Result<JobFilter, ApiError> {
        let destination = self.destination.as_deref().map(|to| Destination::parse(to, Kind::Queue));
        let destination = destination.transpose()?;
        Ok(JobFilter { destination, ..JobFilter::between(self.start, self.end) })
    }
}

/// The jobs of `vhost`, with the caller's permissions.
async fn scheduler(api: &Api, caller: &Caller, vhost: &str) -> Result<Scheduler<Client>, ApiError> {
    caller.must_see(api, vhost).await?;
    let vhost: Arc<str> = vhost.into();
    let access = caller.user.enter(&vhost).await?;
    Ok(Scheduler::new(api.operator().await?, access, vhost))
}

/// Lists jobs, oldest first and without their messages: with the tag `monitoring` all, otherwise those
/// whose destination the caller may read.
pub(super) async fn list(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
    Query(selection): Query<Selection>,
) -> Result<Json<ScheduledPage>, ApiError> {
    let mut scheduler = if caller.is(Tag::Monitoring) {
        caller.must_see(&api, &vhost).await?;
        Scheduler::new(api.operator().await?, Box::new(Unrestricted), vhost.into())
    } else {
        scheduler(&api, &caller, &vhost).await?
    };
    let count = selection.count.unwrap_or(COUNT_MAX).clamp(1, COUNT_MAX);
    let (filter, from) = (selection.filter()?, selection.from.unwrap_or(0));
    let (jobs, next) = scheduler.list(&filter, from, count).await?;
    Ok(Json(ScheduledPage { jobs: jobs.iter().map(show).collect(), next }))
}

fn show(job: &Job) -> ScheduledMessage {
    ScheduledMessage {
        id: job.id.to_string(),
        destination: Destination::new(&job.exchange, &job.routing_key).to_string(),
        next_at: job.due.as_millis(),
        delay: job.schedule.delay_ms,
        period: job.schedule.period_ms,
        repeat: job.schedule.repeat,
        cron: job.schedule.cron.clone(),
        fired: job.fired,
        payload_bytes: job.body_bytes,
    }
}

pub(super) async fn remove(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, id)): Path<(String, String)>,
) -> Result<StatusCode, ApiError> {
    if !scheduler(&api, &caller, &vhost).await?.remove(&id).await? {
        let text = format!("job '{id}' does not exist; it may have fired for the last time");
        return Err(CommandError::NotFound(text).into());
    }
    audit(&vhost, &id, true);
    Ok(StatusCode::NO_CONTENT)
}

/// Removes the selected jobs to whose destination the caller may send.
pub(super) async fn remove_all(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
    Query(selection): Query<Selection>,
) -> Result<Json<ScheduledRemoval>, ApiError> {
    if selection.count.is_some() || selection.from.is_some() {
        let text = "'count' and 'from' are for lists: select by 'destination', 'start' and 'end'";
        return Err(ApiError::Invalid(text.to_owned()));
    }
    let (filter, mut scheduler) = (selection.filter()?, scheduler(&api, &caller, &vhost).await?);
    // It finishes, and is logged, even if the client disconnects.
    let removing = request::spawn(async move {
        let removed = scheduler.remove_all(&filter).await;
        let Selection { destination, start, end, .. } = selection;
        let parts = [
            destination.map(|to| format!(" for {to}")),
            start.map(|ms| format!(" from {ms}")),
            end.map(|ms| format!(" until {ms}")),
        ];
        let which = format!("all{}", parts.into_iter().flatten().collect::<String>());
        audit(&vhost, &which, removed.is_ok());
        removed
    });
    let removed = removing.await.map_err(|_| ApiError::Unavailable)??;
    Ok(Json(ScheduledRemoval { removed }))
}

fn audit(vhost: &str, jobs: &str, is_complete: bool) {
    let Some(author) = request::author() else { return };
    let (user, address) = (author.user, author.address);
    tracing::info!(%user, %address, vhost, jobs, is_complete, "scheduled messages removed");
}
