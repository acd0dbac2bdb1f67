//! The trash: purged and deleted queues that an administrator can restore (ADR 59).

mod admission;
mod keeper;
mod record;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use isthmus_api::trash::{RestoreFromTrash, TrashItem, TrashOperation, TrashRestore};
use isthmus_broker::{Client, Unrestricted};
use isthmus_contract::Command;
use isthmus_model::internal::parked_from;
use isthmus_model::{Action as Access, CommandError, TopologyChange, Use};
use parking_lot::Mutex;
use tokio::sync::Notify;

pub(crate) use self::admission::Permanence;
use self::record::Item;
use crate::api::body::{Body, NoBody};
use crate::api::caller::Caller;
use crate::api::routes::{Route, table};
use crate::api::{Api, ApiError, ApiState};
use crate::metrics::Page;
use crate::resources::audit_log::{Action, Changed};
use crate::resources::messages::actions;

pub(super) const ROUTES: &[Route] = table! {
    get    "/api/trash" administrator list "The purged and deleted queues that can be restored, newest first";
    post   "/api/trash/{id}/restore" administrator restore "Restore a purged or deleted queue with its messages";
    delete "/api/trash/{id}" administrator delete "Delete an item of the trash permanently";
    get    "/api/queues/{vhost}/{name}/trash-preview" management admission::preview "Whether `?operation=purge` or `delete` could be undone";
};

/// The kind of an item in the audit log.
const AUDITED: &str = "trash_item";

/// How long and how much the trash keeps.
#[derive(Clone, Copy, Debug, Default)]
pub struct TrashLimits {
    /// Zero disables the trash.
    pub retention: Duration,
    /// The size of all items.
    pub bytes: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Trash {
    limits: OnceLock<TrashLimits>,
    /// Wakes the keeper.
    changed: Notify,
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
        let mut items = Vec::from_iter(stored.into_iter().map(Item::read));
        for item in &mut items {
            item.restored_ms = self.jobs.last_active_on(&item.stored.vhost, &item.stored.name);
        }
        Ok((items, now.as_millis()))
    }

    async fn trash_item(&self, id: u64) -> Result<Item, ApiError> {
        let found = self.trash_items().await?.0.into_iter().find(|item| item.stored.id.0 == id);
        let why =
            || format!("item {id} is not in the trash: it has expired, or was restored or deleted");
        found.ok_or_else(|| CommandError::NotFound(why()).into())
    }

    /// Users cannot reach the queues of the trash.
    async fn trash_client(&self, item: &Item) -> Result<Client, ApiError> {
        Ok(self.broker()?.client(Arc::clone(&item.stored.vhost), Box::new(Unrestricted)).await?)
    }

    async fn delete_trash_item(&self, item: &Item) -> Result<(), ApiError> {
        let name = Arc::clone(&item.stored.name);
        let change = TopologyChange::DeleteQueue { name, if_unused: false, if_empty: false };
        self.trash_client(item).await?.ask(|token| Command::Topology { token, change }).await?;
        Ok(())
    }

    /// Deletes an item once all its messages are restored.
    pub(crate) async fn finish_restore(&self, id: u64) {
        if let Ok(item) = self.trash_item(id).await
            && item.stored.messages == 0
        {
            // Otherwise it expires.
            self.delete_trash_item(&item).await.ok();
        }
    }

    pub(crate) fn write_trash(&self, page: &mut Page) {
        let (messages, bytes) = *self.trash.totals.lock();
        page.gauge("isthmus_trash_messages", "Messages in the trash, on the leader", messages);
        page.gauge("isthmus_trash_bytes", "Approximate size of the trash, on the leader", bytes);
    }
}

fn audited_deletion(item: &Item, operation: Option<&'static str>) -> Changed {
    let mut change = Changed::new(Action::Deleted, AUDITED, &item.stored.vhost, &item.stored.queue);
    (change.operation, change.messages) = (operation, Some(item.stored.messages));
    change
}

async fn list(State(api): ApiState) -> Result<Json<Vec<TrashItem>>, ApiError> {
    let (items, _) = api.trash_items().await?;
    Ok(Json(items.iter().rev().map(|item| item.show(api.trash.limits())).collect()))
}

/// The caller's session, if it has these permissions. The queue's name may have another owner by now.
async fn authorize(
    api: &Api,
    caller: &Caller,
    item: &Item,
    uses: Vec<Use>,
) -> Result<Client, ApiError> {
    let client = caller.client(api, &item.stored.vhost).await?;
    client.ask(|token| Command::Topology { token, change: TopologyChange::Check(uses) }).await?;
    Ok(client)
}

async fn restore(
    State(api): ApiState,
    caller: Caller,
    Path(id): Path<u64>,
    body: Body<RestoreFromTrash>,
) -> Result<(StatusCode, Json<TrashRestore>), ApiError> {
    let (RestoreFromTrash { to }, item) = (body.0?, api.trash_item(id).await?);
    if api.jobs.is_running_on(&item.stored.vhost, &item.stored.name) {
        return Err(ApiError::Precondition(format!("item {id} is already being restored")));
    }
    let declares = to.is_none() && item.operation == TrashOperation::Delete;
    let (queue, vhost) = (&item.stored.queue, &item.stored.vhost);
    let to = to.map_or_else(|| Arc::clone(queue), Arc::from);
    let mut uses = vec![
        Use::Queue(Access::Read, Arc::clone(queue)),
        Use::Topic(Access::Write, Arc::default(), Arc::clone(&to)),
    ];
    uses.extend(declares.then(|| Use::Queue(Access::Configure, Arc::clone(queue))));
    let client = authorize(&api, &caller, &item, uses).await?;
    let own = api.trash_client(&item).await?;
    if let Some(source) = parked_from(queue).filter(|_| to == *queue) {
        own.open_parking(source).await?;
    } else if isthmus_broker::topology::is_service_queue(&to) {
        return Err(ApiError::Invalid(format!("to: queue '{to}' belongs to the broker")));
    }
    let mut left_out = Vec::new();
    if declares {
        left_out = api.definitions()?.restore(item.definitions()?, &api.access_keys).await?;
        left_out.extend(item.omitted_bindings());
    }
    let change = TopologyChange::LookUpQueue { name: Arc::clone(&to) };
    match client.ask(|token| Command::Topology { token, change }).await {
        Err(CommandError::NotFound(_)) => {
            let why = left_out.first().map_or("it does not exist", |first| &*first.reason);
            return Err(ApiError::Precondition(format!(
                "cannot restore to queue '{to}' in vhost '{vhost}': {why}; create it, or restore to another queue"
            )));
        }
        found => drop(found?),
    }
    let job = actions::restore(&api, &caller, own, &item.stored, to).await?;
    let (status, Json(job)) = job.response().await?;
    Ok((status, Json(TrashRestore { job, left_out })))
}

async fn delete(
    State(api): ApiState,
    caller: Caller,
    Path(id): Path<u64>,
    _: NoBody,
) -> Result<StatusCode, ApiError> {
    let item = api.trash_item(id).await?;
    let uses = vec![Use::Queue(Access::Read, Arc::clone(&item.stored.queue))];
    authorize(&api, &caller, &item, uses).await?;
    api.audit_intent(AUDITED, &item.stored.vhost, &item.stored.queue).await?;
    api.delete_trash_item(&item).await?;
    api.audit_change(audited_deletion(&item, None));
    Ok(StatusCode::NO_CONTENT)
}
