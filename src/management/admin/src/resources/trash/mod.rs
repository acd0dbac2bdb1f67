//! The trash: what was purged, deleted or cut off, and can be restored (ADR 59).

mod admission;
mod captures;
mod keeper;
mod obstacles;
mod pruning;
mod record;
mod restore;
mod routes;
mod rule;
pub(crate) mod search;
mod subjects;
mod teams;

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use isthmus_api::trash::TrashItem;
use isthmus_broker::topology::{HOLDING_PREFIX, is_service_queue};
use isthmus_broker::{Client, Unrestricted};
use isthmus_contract::{Command, ManageOp};
use isthmus_model::internal::parked_from;
use isthmus_model::trash::TrashOp;
use isthmus_model::{Action as Access, CommandError, QueueId, Reply, TopologyChange, Use};
use parking_lot::Mutex;
use tokio::sync::Notify;

pub(crate) use self::pruning::Held;
use self::record::Item;
pub(crate) use self::routes::Rule;
pub(crate) use self::rule::{Permanence, enforce, needs_permanent};
use crate::api::body::NoBody;
use crate::api::caller::Caller;
use crate::api::routes::{Route, table};
use crate::api::{Api, ApiError, ApiState};
use crate::metrics::Page;
use crate::resources::audit_log::{Action, Changed};

pub(super) const ROUTES: &[Route] = table! {
    get    "/api/trash" policymaker list "What was purged, deleted or cut off and can be restored, newest first; for a policymaker, its team's deletions";
    post   "/api/trash/{id}/restore" policymaker restore::post "Restore an item of the trash with its messages";
    delete "/api/trash/{id}" policymaker delete "Delete an item of the trash permanently";
    get    "/api/queues/{vhost}/{name}/trash-preview" management admission::preview "Whether `?operation=purge` or `delete` could be undone";
    get    "/api/trash-preview/{vhost}" management admission::preview_deletion "How many messages the object `?kind=&name=` holds, and whether its deletion could be undone";
};

/// The kind of an item in the audit log.
const AUDITED: &str = "trash_item";

/// How long and how much the trash keeps.
#[derive(Clone, Copy, Debug, Default)]
pub struct TrashLimits {
    /// Zero disables the trash.
    pub retention: Duration,
    /// Whether a user has set the retention. Only then does it end the broker's own items.
    pub is_retention_set: bool,
    /// The size of all items but those.
    pub bytes: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Trash {
    limits: OnceLock<TrashLimits>,
    /// Wakes the keeper.
    changed: Notify,
    /// Held while items are deleted, or a restore begins.
    turn: tokio::sync::Mutex<()>,
    /// The captures whose requests are still running.
    captures_in_use: Mutex<BTreeSet<QueueId>>,
    /// The messages and bytes that the keeper last saw.
    totals: Mutex<(u64, u64)>,
}

impl Trash {
    fn limits(&self) -> TrashLimits {
        self.limits.get().copied().unwrap_or_default()
    }
}

impl Api {
    /// The items, oldest first, and the log's Unix time in milliseconds.
    async fn trash_items(&self) -> Result<(Vec<Item>, u64), ApiError> {
        let read = self.inspect(|leader| {
            (leader.dispatcher().trash(leader.ledger()), leader.dispatcher().unix_time())
        });
        let (stored, now) = read.await?;
        let mut items = Item::read_all(stored);
        for item in &mut items {
            item.restored_ms =
                item.all().filter_map(|it| self.jobs.last_active_on(&it.vhost, &it.name)).max();
        }
        Ok((items, now.as_millis()))
    }

    /// An item that `caller` may see.
    async fn trash_item(&self, caller: &Caller, id: u64) -> Result<Item, ApiError> {
        let (mut items, _) = self.trash_items().await?;
        items.retain(|item| item.stored.id.0 == id);
        let found = teams::seen_by(self, caller, items).await.pop();
        let why =
            || format!("item {id} is not in the trash: it has expired, or was restored or deleted");
        found.ok_or_else(|| CommandError::NotFound(why()).into())
    }

    /// Users cannot reach the queues of the trash.
    async fn trash_client(&self, vhost: &str) -> Result<Client, ApiError> {
        Ok(self.broker()?.client(vhost.into(), Box::new(Unrestricted)).await?)
    }

    /// Returns the number in the answer, if that has one.
    async fn manage_trash(&self, op: TrashOp) -> Result<u64, ApiError> {
        let op = ManageOp::Trash(op);
        match self.operator().await?.ask(|token| Command::Manage { token, op }).await? {
            Reply::Messages(number) => Ok(number),
            _ => Ok(0),
        }
    }

    async fn has_vhost(&self, name: &Arc<str>) -> Result<bool, ApiError> {
        let name = Arc::clone(name);
        self.inspect(move |leader| leader.dispatcher().has_vhost(&name)).await
    }

    fn is_restoring(&self, item: &Item) -> bool {
        item.all().any(|it| it.is_read || self.jobs.is_running_on(&it.vhost, &it.name))
    }

    async fn delete_trash_item(&self, item: &Item) -> Result<(), ApiError> {
        let ids = item.parts.iter().chain([&item.stored]).map(|it| it.id);
        let delete =
            |id| move |token| Command::Manage { token, op: ManageOp::Trash(TrashOp::Delete(id)) };
        for answer in self.operator().await?.ask_all(Vec::from_iter(ids.map(delete))).await? {
            answer?;
        }
        Ok(())
    }

    /// Deletes an item once all its messages are restored. Returns how many are left.
    pub(crate) async fn finish_restore(&self, id: QueueId) -> u64 {
        let item = self.inspect(move |leader| leader.dispatcher().trash_item(leader.ledger(), id));
        let Ok(Some(item)) = item.await else { return 0 };
        if item.messages == 0 {
            // Otherwise it expires.
            self.manage_trash(TrashOp::Delete(id)).await.ok();
        }
        item.messages
    }

    pub(crate) fn write_trash(&self, page: &mut Page) {
        let (messages, bytes) = *self.trash.totals.lock();
        page.gauge("isthmus_trash_messages", "Messages in the trash, on the leader", messages);
        page.gauge("isthmus_trash_bytes", "Approximate size of the trash, on the leader", bytes);
    }
}

fn audited_deletion(item: &Item, operation: Option<&'static str>) -> Changed {
    let mut change = Changed::new(Action::Deleted, AUDITED, &item.stored.vhost, &item.stored.queue);
    (change.operation, change.messages) = (operation, Some(item.messages()));
    change
}

async fn list(State(api): ApiState, caller: Caller) -> Result<Json<Vec<TrashItem>>, ApiError> {
    let items = teams::seen_by(&api, &caller, api.trash_items().await?.0).await;
    Ok(Json(items.iter().rev().map(|item| item.show(api.trash.limits())).collect()))
}

fn is_brokers_queue(name: &str) -> bool {
    name.starts_with(HOLDING_PREFIX) || is_service_queue(parked_from(name).unwrap_or(name))
}

/// The caller's session, if it may read the queues of an item and has these permissions. Their names
/// may have other owners by now. No permission covers the broker's own queues.
async fn authorize(
    api: &Api,
    caller: &Caller,
    item: &Item,
    mut uses: Vec<Use>,
) -> Result<Client, ApiError> {
    let queues =
        if item.parts.is_empty() { std::slice::from_ref(&item.stored) } else { &item.parts };
    let read = queues.iter().filter(|it| !is_brokers_queue(&it.queue));
    uses.extend(read.map(|it| Use::Queue(Access::Read, Arc::clone(&it.queue))));
    let client = caller.client(api, &item.stored.vhost).await?;
    client.ask(|token| Command::Topology { token, change: TopologyChange::Check(uses) }).await?;
    Ok(client)
}

async fn delete(
    State(api): ApiState,
    caller: Caller,
    Path(id): Path<u64>,
    _: NoBody,
) -> Result<StatusCode, ApiError> {
    let _turn = api.trash.turn.lock().await;
    let item = api.trash_item(&caller, id).await?;
    // A deleted virtual host has no permissions any more.
    if api.has_vhost(&item.stored.vhost).await? {
        authorize(&api, &caller, &item, Vec::new()).await?;
    }
    if api.is_restoring(&item) {
        let why = format!("item {id} is being restored; stop that job first");
        return Err(ApiError::Precondition(why));
    }
    api.audit_intent(AUDITED, &item.stored.vhost, &item.stored.queue).await?;
    api.manage_trash(TrashOp::Close(item.stored.id)).await?;
    api.delete_trash_item(&item).await?;
    api.audit_change(audited_deletion(&item, None));
    Ok(StatusCode::NO_CONTENT)
}
