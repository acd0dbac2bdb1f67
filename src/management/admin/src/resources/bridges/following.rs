//! The migration of a whole broker: its routes, findings and metrics.

use axum::Json;
use axum::extract::State;
use isthmus_api::common::Unchecked;
use isthmus_api::migrations::following::{
    FinishMigration, FinishMigrationResult, FollowDirection, FollowedQueue, MigrationPreview,
    MigrationState, MigrationStatus, StartMigration,
};
use isthmus_model::CommandError;
use serde::de::DeserializeOwned;

use super::{check_listing, fields};
use crate::api::body::Body;
use crate::api::caller::Caller;
use crate::api::findings::finding::{About, Finding, GRACE, Kind};
use crate::api::findings::words::quoted;
use crate::api::{Api, ApiError, ApiState};
use crate::metrics::{Page, Type};

fn read<T: DeserializeOwned>(body: Body<Unchecked<T>>) -> Result<T, ApiError> {
    let request = serde_json::from_value(fields(body)?.into());
    Ok(request.map_err(|error| CommandError::Invalid(error.to_string()))?)
}

pub(super) async fn get(
    State(api): ApiState,
    caller: Caller,
) -> Result<Json<Option<MigrationStatus>>, ApiError> {
    check_listing(&api, &caller, None).await?;
    Ok(Json(api.bridges()?.migration()))
}

pub(super) async fn preview(
    State(api): ApiState,
    caller: Caller,
    body: Body<Unchecked<StartMigration>>,
) -> Result<Json<MigrationPreview>, ApiError> {
    let (request, operator) = (read(body)?, api.operator().await?);
    Ok(Json(api.bridges()?.preview_migration(&*caller.user, &operator, request).await?))
}

pub(super) async fn start(
    State(api): ApiState,
    caller: Caller,
    body: Body<Unchecked<StartMigration>>,
) -> Result<Json<MigrationStatus>, ApiError> {
    let (request, operator) = (read(body)?, api.operator().await?);
    Ok(Json(api.bridges()?.start_migration(&*caller.user, &operator, request).await?))
}

pub(super) async fn finish(
    State(api): ApiState,
    caller: Caller,
    body: Body<Unchecked<FinishMigration>>,
) -> Result<Json<FinishMigrationResult>, ApiError> {
    let (FinishMigration { force }, operator) = (read(body)?, api.operator().await?);
    Ok(Json(api.bridges()?.finish_migration(&*caller.user, &operator, force).await?))
}

fn running(api: &Api) -> Option<MigrationStatus> {
    api.bridges().ok()?.migration().filter(|it| it.state == MigrationState::Running)
}

/// Why messages of `queue` may not reach its consumers. A running bridge reports its own failures.
fn why_stuck(queue: &FollowedQueue) -> Option<&str> {
    if queue.direction != FollowDirection::None || queue.manual {
        return None;
    }
    let has_backlog = queue.messages_here > Some(0) || queue.messages_old > Some(0);
    let advice = queue.attention.first().filter(|_| has_backlog).map(|it| it.advice());
    queue.problem.as_deref().or(advice)
}

pub(crate) fn findings(api: &Api) -> Vec<Finding> {
    let Some(migration) = running(api) else { return Vec::new() };
    let mut found = Vec::from_iter(migration.error.as_deref().map(|error| {
        Finding::new(
            Kind::MigrationFailing,
            About::Node(None),
            "The migration cannot keep both brokers in step",
            format!("Last error: {}", quoted(error)),
            "Fix the cause, or run `isthmus migrate start` again with a working login.",
        )
    }));
    found.extend(migration.queues.iter().filter_map(|queue| {
        Some(Finding::new(
            Kind::MigrationNeedsOperator,
            About::Queue((queue.vhost.as_str().into(), queue.name.as_str().into())),
            format!("Queue {} is not being forwarded", queue.name),
            format!("Reason: {}", quoted(why_stuck(queue)?)),
            "Set its direction with `isthmus migrate move` or `isthmus migrate rollback`.",
        ))
    }));
    found.into_iter().map(|finding| finding.after(GRACE)).collect()
}

pub(crate) fn write_metrics(api: &Api, page: &mut Page) {
    let queues = running(api).map(|it| it.queues).unwrap_or_default();
    let name = "isthmus_migration_queues";
    page.family(name, Type::Gauge, "Queues of the migration, by where they are forwarded to");
    for direction in FollowDirection::ALL {
        let count = queues.iter().filter(|it| it.direction == direction).count();
        page.sample(name, &[("direction", direction.name())], count);
    }
    let consumers: u32 = queues.iter().filter_map(|it| it.consumers_old).sum();
    let help = "Consumers of those queues that are still at the old broker";
    page.gauge("isthmus_migration_old_consumers", help, consumers);
}
