//! The record of losses (ADR 62).

pub(crate) mod findings;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query, State};
use isthmus_api::losses::{AcknowledgeLosses, AcknowledgedLosses, RecordedLoss};
use isthmus_api::previews::ValueChange;
use isthmus_broker::losses::Row;
use isthmus_model::loss::{Loss, LossId, LossReason};
use isthmus_model::{CommandError, DiscardReason, now_ms};
use serde::Deserialize;

use crate::api::body::Body;
use crate::api::caller::{Caller, Tag};
use crate::api::routes::{Route, table};
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError, ApiState, request};
use crate::pace;
use crate::resources::audit_log::{Action, Changed};
use crate::resources::vhosts;

pub(super) const ROUTES: &[Route] = table! {
    get    "/api/losses" management list "The unacknowledged losses, newest first; `?requested=true` lists recent discards that users asked for instead";
    get    "/api/losses/{vhost}" management list "The same for one virtual host";
    post   "/api/losses" policymaker acknowledge "Acknowledge losses by their IDs, which ends their findings";
};

/// The kind of a loss in the audit log.
const AUDITED: &str = "loss";

impl Api {
    pub(crate) async fn losses(&self) -> Result<Vec<Row>, ApiError> {
        let (settings, now_ms) = (self.settings().await?, now_ms());
        spawn_blocking(move || {
            pace::each(Row::all(&settings)).filter(|row| !row.has_expired(now_ms)).collect()
        })
        .await
    }
}

fn description(reason: LossReason) -> &'static str {
    match reason {
        LossReason::Discarded(DiscardReason::SessionEvicted) => {
            "The subscriber was not reading, so its session was ended before that set off an alarm."
        }
        LossReason::Discarded(DiscardReason::DeadLetterUnroutable) => {
            "Its dead letters reached no queue."
        }
        LossReason::Discarded(DiscardReason::DeadLetterCycle) => "Its dead letters formed a cycle.",
        LossReason::Discarded(_) => "The broker discarded them.",
        LossReason::LinkQueueFull => "Its queue stayed full, so a federation link stopped waiting.",
        LossReason::DiskFull => {
            "They were only in memory, and the disks had no space for them when the leader stopped."
        }
        LossReason::Overtaken => "Retention removed them before they were read.",
        LossReason::SourceGap => "Part of its source was removed before it was read.",
        LossReason::BridgeLoop => {
            "Either bridges form a loop, or an application has republished them with their headers."
        }
        LossReason::SnsUndeliverable => {
            "SNS could not deliver them, and an earlier release did not park them."
        }
        LossReason::SnsDiscarded => "They were not delivered, and were discarded on request.",
        LossReason::NotInTrash => "They were deleted, and the trash could not keep them.",
        LossReason::TrashEvicted => "The trash had them, and the disk space was needed.",
        LossReason::DatabaseRollback => "The database lost them, and they cannot be reloaded.",
        LossReason::RedriveRollback => "The database lost them after a redrive.",
        LossReason::ReplayRollback => "The database lost a replay.",
        LossReason::PositionsMissing => "The database lost its positions, and may lack rows.",
        LossReason::PositionsOutdated => "The database had older positions, and may lack rows.",
        LossReason::TableReplaced => "Its table was replaced, and may lack rows.",
    }
}

fn show(Row { loss, id, first_ms, last_ms }: &Row, caller: &Caller) -> RecordedLoss {
    let Loss { subject, reason, count, detail, .. } = loss;
    RecordedLoss {
        id: id.to_string(),
        vhost: subject.vhost.to_string(),
        kind: subject.kind.label().to_owned(),
        name: subject.name.to_string(),
        reason: reason.label().to_owned(),
        description: description(*reason).to_owned(),
        requested: reason.is_requested(),
        messages: reason.counts_messages().then_some(*count),
        incidents: (!reason.counts_messages()).then_some(*count),
        first_at: *first_ms,
        last_at: *last_ms,
        detail: detail.as_deref().filter(|_| caller.is(Tag::Administrator)).map(str::to_owned),
    }
}

/// The rows that the caller may see. Monitors also see those of deleted virtual hosts.
async fn visible(api: &Api, caller: &Caller) -> Result<Vec<Row>, ApiError> {
    let mut rows = api.losses().await?;
    if !caller.is(Tag::Monitoring) {
        let vhosts = BTreeSet::from_iter(vhosts::seen_by(caller, api).await?);
        rows.retain(|row| vhosts.contains(&row.loss.subject.vhost));
    }
    Ok(rows)
}

#[derive(Deserialize)]
struct Filter {
    #[serde(default)]
    requested: bool,
}

async fn list(
    State(api): ApiState,
    caller: Caller,
    vhost: Option<Path<String>>,
    filter: Result<Query<Filter>, QueryRejection>,
) -> Result<Json<Vec<RecordedLoss>>, ApiError> {
    let Query(filter) = filter.map_err(|rejection| ApiError::Invalid(rejection.body_text()))?;
    let mut rows = visible(&api, &caller).await?;
    if let Some(Path(vhost)) = vhost {
        rows.retain(|row| *row.loss.subject.vhost == *vhost);
        // The losses of a deleted virtual host stay.
        if rows.is_empty() {
            caller.must_see(&api, &vhost).await?;
        }
    }
    // Messages that come back to a bridge are parked.
    let is_listed =
        |it: LossReason| it.is_requested() == filter.requested && it != LossReason::BridgeLoop;
    rows.retain(|row| is_listed(row.loss.reason));
    rows.sort_by_key(|row| std::cmp::Reverse((row.last_ms, row.id.row)));
    Ok(Json(rows.iter().map(|row| show(row, &caller)).collect()))
}

/// Each row that `ids` have something left to acknowledge of, with the ID and that part of its count.
fn seen(rows: Vec<Row>, ids: &[String]) -> Result<Vec<(Row, LossId, u64)>, ApiError> {
    let mut latest = BTreeMap::<u64, u64>::new();
    for id in ids {
        let id: LossId = id.parse().map_err(ApiError::Invalid)?;
        latest.entry(id.row).and_modify(|total| *total = id.total.max(*total)).or_insert(id.total);
    }
    let mut seen = Vec::new();
    for row in rows {
        let Some(&total) = latest.get(&row.id.row) else { continue };
        let id = LossId { total, ..row.id };
        let Some(later) = row.id.total.checked_sub(total) else {
            let why = format!("there is no loss {id}; see `isthmus losses list`");
            return Err(CommandError::NotFound(why).into());
        };
        if let count @ 1.. = row.loss.count.saturating_sub(later) {
            seen.push((row, id, count));
        }
    }
    Ok(seen)
}

fn audited(Loss { subject, reason, .. }: &Loss, count: u64) -> Changed {
    let name = format!("{} {}", subject.kind.label(), subject.name);
    let mut change = Changed::new(Action::Changed, AUDITED, &subject.vhost, name.trim_end());
    change.operation = Some("acknowledged");
    change.messages = reason.counts_messages().then_some(count);
    let new = Some(reason.label().into());
    change.values.push(ValueChange { field: "reason".to_owned(), old: None, new });
    change
}

async fn acknowledge(
    State(api): ApiState,
    caller: Caller,
    body: Body<AcknowledgeLosses>,
) -> Result<Json<AcknowledgedLosses>, ApiError> {
    let seen = seen(visible(&api, &caller).await?, &body.0?.ids)?;
    if !caller.is(Tag::Administrator) {
        let vhosts = seen.iter().map(|(row, ..)| Arc::clone(&row.loss.subject.vhost));
        for vhost in BTreeSet::from_iter(vhosts) {
            caller.must_manage(&api, &vhost).await?;
        }
    }
    let ids = Vec::from_iter(seen.iter().map(|(_, id, _)| *id));
    let acknowledged = BTreeSet::from_iter(ids.iter().map(|id| id.row));
    if let Some((first, ..)) = seen.first() {
        api.audit_intent(AUDITED, &first.loss.subject.vhost, &first.loss.subject.name).await?;
        let (api, ids) = (Arc::clone(&api), ids.clone());
        // In its own task, so that a client that disconnects does not escape the audit log.
        let acknowledging = request::spawn(async move {
            api.broker()?.acknowledge_losses(ids).await?;
            for (row, _, count) in &seen {
                api.audit_change(audited(&row.loss, *count));
            }
            api.findings.reset().await;
            Ok(())
        });
        acknowledging.await.unwrap_or(Err(ApiError::Unavailable))?;
    }
    let rows = api.losses().await?;
    let remaining = rows.iter().filter(|row| acknowledged.contains(&row.id.row));
    Ok(Json(AcknowledgedLosses {
        acknowledged: ids.iter().map(LossId::to_string).collect(),
        remaining: remaining.map(|row| show(row, &caller)).collect(),
    }))
}
