//! The migration of a whole broker: its routes, finding and metrics.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use futures_util::future::BoxFuture;
use isthmus_api::common::Unchecked;
use isthmus_api::migrations::SwitchOff;
use isthmus_api::migrations::cutover::{
    FinishMigration, FinishMigrationResult, MigrationPreview, MigrationState, MigrationStatus,
    StartMigration, SwitchBrokers, SwitchCheck, SwitchResult,
};
use isthmus_broker::{Client, User};
use isthmus_model::CommandError;
use serde::de::DeserializeOwned;

use super::{check_listing, fields};
use crate::api::body::Body;
use crate::api::caller::Caller;
use crate::api::findings::finding::{About, Finding, GRACE, Kind};
use crate::api::findings::words::quoted;
use crate::api::{Api, ApiError, ApiState};
use crate::metrics::{Page, Type};
use crate::resources::audit_log::Action;

type Outcome<'a, T> = BoxFuture<'a, Result<T, CommandError>>;

/// The coordinator of the migration. It stores its changes through the caller's `operator`.
pub trait Migration: Send + Sync {
    /// The latest migration. It asks no other broker.
    fn status(&self) -> Option<MigrationStatus>;

    /// Checks a request to start a migration, and changes nothing.
    fn preview<'a>(
        &'a self,
        user: &'a dyn User,
        operator: &'a Client,
        request: StartMigration,
    ) -> Outcome<'a, MigrationPreview>;

    /// Starts a migration, or changes its settings.
    fn start<'a>(
        &'a self,
        user: &'a dyn User,
        operator: Client,
        request: StartMigration,
    ) -> Outcome<'a, MigrationStatus>;

    /// Whether the broker that is not in charge could take over.
    fn check<'a>(&'a self, operator: &'a Client, terms: SwitchBrokers) -> Outcome<'a, SwitchCheck>;

    /// Puts this broker in charge.
    fn cut_over(&self, operator: Client, terms: SwitchBrokers) -> Outcome<'_, SwitchResult>;

    /// Puts the old broker in charge.
    fn roll_back(&self, operator: Client, terms: SwitchBrokers) -> Outcome<'_, SwitchResult>;

    /// Ends the migration, or says why it cannot end yet. A missing cutover needs the second operator.
    fn finish(&self, operators: [Client; 2], is_forced: bool)
    -> Outcome<'_, FinishMigrationResult>;

    /// Whether its old broker can be switched off, if that is still checked.
    fn switch_off<'a>(&'a self, operator: &'a Client) -> BoxFuture<'a, Option<SwitchOff>>;

    /// Fails while the old broker is in charge.
    fn check_manual_move(&self) -> Result<(), CommandError>;

    /// Encrypts its passwords with the newest key of the ring.
    fn renew_secrets(&self) -> Outcome<'_, ()>;
}

impl Api {
    /// Connects the API to the coordinator. Only the first call has an effect.
    pub fn set_migration(&self, migration: Arc<dyn Migration>) {
        self.migration.set(migration).ok();
    }

    pub(crate) fn migration(&self) -> Result<&dyn Migration, ApiError> {
        self.migration.get().map(|it| &**it).ok_or(ApiError::Unavailable)
    }
}

fn read<T: DeserializeOwned>(body: Body<Unchecked<T>>) -> Result<T, ApiError> {
    let request = serde_json::from_value(fields(body)?.into());
    Ok(request.map_err(|error| CommandError::Invalid(error.to_string()))?)
}

/// The stored stages alone do not show what was asked for, or what was accepted.
fn audit(api: &Api, kind: &'static str, accepted: &[(&str, bool)]) {
    let from = api.migration().ok().and_then(Migration::status).map(|it| it.from);
    let accepted = accepted.iter().filter(|it| it.1).map(|it| format!(" ({})", it.0));
    let Some(from) = from else { return };
    api.audit(Action::Requested, kind, "", &(from + &String::from_iter(accepted)));
}

pub(super) async fn get(
    State(api): ApiState,
    caller: Caller,
) -> Result<Json<Option<MigrationStatus>>, ApiError> {
    check_listing(&api, &caller, None).await?;
    Ok(Json(api.migration()?.status()))
}

pub(super) async fn preview(
    State(api): ApiState,
    caller: Caller,
    body: Body<Unchecked<StartMigration>>,
) -> Result<Json<MigrationPreview>, ApiError> {
    let (request, operator) = (read(body)?, api.operator().await?);
    Ok(Json(api.migration()?.preview(&*caller.user, &operator, request).await?))
}

pub(super) async fn start(
    State(api): ApiState,
    caller: Caller,
    body: Body<Unchecked<StartMigration>>,
) -> Result<Json<MigrationStatus>, ApiError> {
    let (request, operator) = (read(body)?, api.operator().await?);
    Ok(Json(api.migration()?.start(&*caller.user, operator, request).await?))
}

pub(super) async fn check(
    State(api): ApiState,
    _: Caller,
    body: Body<Unchecked<SwitchBrokers>>,
) -> Result<Json<SwitchCheck>, ApiError> {
    let (terms, operator) = (read(body)?, api.operator().await?);
    Ok(Json(api.migration()?.check(&operator, terms).await?))
}

pub(super) async fn cut_over(
    State(api): ApiState,
    _: Caller,
    body: Body<Unchecked<SwitchBrokers>>,
) -> Result<Json<SwitchResult>, ApiError> {
    let (terms, operator) = (read(body)?, api.operator().await?);
    audit(&api, "cutover", &[("force", terms.force), ("accept_loss", terms.accept_loss)]);
    Ok(Json(api.migration()?.cut_over(operator, terms).await?))
}

pub(super) async fn roll_back(
    State(api): ApiState,
    _: Caller,
    body: Body<Unchecked<SwitchBrokers>>,
) -> Result<Json<SwitchResult>, ApiError> {
    let (terms, operator) = (read(body)?, api.operator().await?);
    if terms.owner.is_some() || !terms.stream_consumers.is_empty() {
        let text = "owner and stream_consumers apply only to a cutover";
        return Err(CommandError::Invalid(text.to_owned()).into());
    }
    audit(&api, "rollback", &[("force", terms.force), ("accept_loss", terms.accept_loss)]);
    Ok(Json(api.migration()?.roll_back(operator, terms).await?))
}

pub(super) async fn finish(
    State(api): ApiState,
    _: Caller,
    body: Body<Unchecked<FinishMigration>>,
) -> Result<Json<FinishMigrationResult>, ApiError> {
    let FinishMigration { force } = read(body)?;
    let operators = [api.operator().await?, api.operator().await?];
    let result = api.migration()?.finish(operators, force).await?;
    if result.finished {
        audit(&api, "end of migration", &[("force", force)]);
    }
    Ok(Json(result))
}

pub(crate) fn finding(api: &Api) -> Option<Finding> {
    let MigrationStatus { state, error, paused, .. } = api.migration().ok()?.status()?;
    let is_pausing = matches!(state, MigrationState::CuttingOver | MigrationState::RollingBack);
    let error =
        error.or((paused && is_pausing).then(|| "it is paused after a restore".to_owned()))?;
    let (title, advice) = match is_pausing {
        true => (
            "Clients are waiting for a migration that cannot move its backlogs",
            "Fix the cause. To end the pause without those messages, repeat `isthmus migrate cutover` \
             or `isthmus migrate rollback --all` with --force.",
        ),
        false => (
            "The migration is failing",
            "Fix the cause, or run `isthmus migrate start` again with a working address and login.",
        ),
    };
    let reason = format!("Last error: {}", quoted(&error));
    let finding = Finding::new(Kind::MigrationFailing, About::Node(None), title, reason, advice);
    Some(if is_pausing { finding } else { finding.after(GRACE) })
}

pub(crate) fn write_metrics(api: &Api, page: &mut Page) {
    let status = api.migration().ok().and_then(Migration::status);
    let name = "isthmus_migration_state";
    page.family(name, Type::Gauge, "1 for the state of the latest migration of a whole broker");
    for state in MigrationState::ALL {
        let is_current = status.as_ref().is_some_and(|it| it.state == state);
        page.sample(name, &[("state", state.name())], u8::from(is_current));
    }
    let MigrationStatus { relayed_connections, remaining, .. } = status.unwrap_or_default();
    let help = "Connections that are relayed to the old broker";
    page.gauge("isthmus_migration_relayed_connections", help, relayed_connections);
    let help = "Messages that were last counted at the broker that is not in charge";
    page.gauge("isthmus_migration_remaining_messages", help, remaining.unwrap_or(0));
}
