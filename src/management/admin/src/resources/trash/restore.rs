//! Restores an item of the trash: in one step where its queues are unused, and otherwise by a job.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use isthmus_api::definitions::{LeftOut, LeftOutCode};
use isthmus_api::jobs::JobState;
use isthmus_api::previews::ValueChange;
use isthmus_api::trash::{RestoreFromTrash, TrashKind, TrashOperation, TrashRestore};
use isthmus_broker::topology::{HOLDING_PREFIX, is_service_queue};
use isthmus_broker::{Definition, TrashItem, trash_record};
use isthmus_contract::Command;
use isthmus_model::internal::{QUERY_INPUT_PREFIX, QUERY_STREAM_PREFIX, parked_from};
use isthmus_model::trash::TrashOp;
use isthmus_model::{Action as Access, CommandError, QueueId, SettingKind, TopologyChange, Use};
use serde_json::json;

use super::obstacles::Obstacle;
use super::record::Item;
use super::{AUDITED, authorize, teams};
use crate::api::body::Body;
use crate::api::caller::Caller;
use crate::api::{Api, ApiError, ApiState, request};
use crate::resources::audit_log::{Action, Changed, MESSAGES};
use crate::resources::messages::actions::{self, Restorable};
use crate::resources::messages::jobs::Job;

const NAME_BYTES_MAX: usize = 255;

#[derive(Default)]
struct Outcome {
    job: Option<Arc<Job>>,
    messages: u64,
    messages_left: u64,
    left_out: Vec<LeftOut>,
}

impl Outcome {
    /// Reports that the messages of one queue stay in the trash.
    fn leave(&mut self, part: &TrashItem, obstacle: &Obstacle) {
        let (code, why, action) = match obstacle {
            Obstacle::Missing(why) => (
                LeftOutCode::NotFound,
                why,
                "restore or create what is missing, and repeat this restore",
            ),
            Obstacle::InUse(why) => {
                (LeftOutCode::Exists, why, "delete the new one, and repeat this restore")
            }
            Obstacle::Replaced(why) => {
                (LeftOutCode::Exists, why, "restore them from `isthmus trash list` with --to")
            }
        };
        let entry = json!({ "vhost": &*part.vhost, "name": &*part.queue });
        let why = format!("its messages stay in the trash: {why}");
        self.messages_left += part.messages;
        self.left_out.push(LeftOut::new("queues", &entry, code, why, action));
    }
}

pub(super) async fn post(
    State(api): ApiState,
    caller: Caller,
    Path(id): Path<u64>,
    body: Body<RestoreFromTrash>,
) -> Result<(StatusCode, Json<TrashRestore>), ApiError> {
    let to = body.0?.to.map(Arc::from);
    // In a task of its own, so that a client that disconnects does not end it half-way.
    let restoring = request::spawn(async move {
        // The keeper must not delete the item before its job shows that it is in use.
        let _turn = api.trash.turn.lock().await;
        restore(&api, &caller, id, to).await
    });
    let Outcome { job, messages, messages_left, left_out } =
        restoring.await.unwrap_or(Err(ApiError::Unavailable))?;
    let (status, job) = match job {
        Some(job) => job.response().await.map(|(status, Json(job))| (status, Some(job)))?,
        None => (StatusCode::OK, None),
    };
    Ok((status, Json(TrashRestore { job, messages, messages_left, left_out })))
}

async fn restore(
    api: &Arc<Api>,
    caller: &Caller,
    id: u64,
    to: Option<Arc<str>>,
) -> Result<Outcome, ApiError> {
    let mut item = api.trash_item(caller, id).await?;
    teams::check_restore(caller, &item, to.is_some()).await?;
    if api.is_restoring(&item) {
        return Err(ApiError::Precondition(format!("item {id} is already being restored")));
    }
    let vhost = Arc::clone(&item.stored.vhost);
    let has_vhost = api.has_vhost(&vhost).await?;
    if !has_vhost && (item.kind != TrashKind::Vhost || to.is_some()) {
        let why = format!("vhost '{vhost}' does not exist; restore or create it first");
        return Err(ApiError::Precondition(why));
    }
    if item.stored.idle.is_some() {
        api.manage_trash(TrashOp::Close(item.stored.id)).await?;
        item = api.trash_item(caller, id).await?;
    }
    match (&item.parts[..], to) {
        ([], to) => restore_queue(api, caller, &item, to).await,
        (_, None) => {
            if has_vhost {
                authorize(api, caller, &item, Vec::new()).await?;
            }
            restore_group(api, caller, &item).await
        }
        ([only], to) => restore_queue(api, caller, &Item::read(only.clone()), to).await,
        (all, Some(_)) => Err(ApiError::Invalid(format!(
            "to: this {} had messages in {} queues; restore it as a whole",
            item.kind.noun(),
            all.len()
        ))),
    }
}

/// Restores an item that is one queue or stream.
async fn restore_queue(
    api: &Arc<Api>,
    caller: &Caller,
    item: &Item,
    to: Option<Arc<str>>,
) -> Result<Outcome, ApiError> {
    let TrashItem { queue, vhost, is_stream, .. } = &item.stored;
    let declares = to.is_none() && item.operation == TrashOperation::Delete;
    let target = to.clone().unwrap_or_else(|| Arc::clone(queue));
    let is_delayed = to.is_none() && queue.starts_with(HOLDING_PREFIX);
    let parked = parked_from(queue).filter(|_| target == *queue);
    if is_service_queue(&target) && parked.is_none() {
        let why = format!("queue '{target}' belongs to the broker; restore to another one");
        return Err(ApiError::Invalid(why));
    }
    let mut uses = Vec::new();
    if !is_delayed {
        uses.push(Use::Topic(Access::Write, Arc::default(), Arc::clone(&target)));
        uses.extend(
            (declares || *is_stream).then(|| Use::Queue(Access::Configure, Arc::clone(&target))),
        );
    }
    let client = authorize(api, caller, item, uses).await?;
    if declares {
        api.check_exchanges_of(item).await?;
    }
    let mut outcome = Outcome::default();
    if *is_stream && to.is_none() && item.operation == TrashOperation::Limit {
        let why =
            "to: what a retention has cut off is restored as a new stream, which needs a name";
        return Err(ApiError::Invalid(why.to_owned()));
    }
    if is_delayed {
        return restore_delayed(api, caller, item).await;
    }
    if *is_stream {
        if !(1..=NAME_BYTES_MAX).contains(&target.len()) {
            return Err(ApiError::Invalid(format!("to: a name has 1 to {NAME_BYTES_MAX} bytes")));
        }
        api.audit_intent(MESSAGES, vhost, queue).await?;
        outcome.messages =
            api.restore_in_one_step(&item.stored, to).await.map_err(|error| match error {
                ApiError::Broker(CommandError::Precondition(why)) => {
                    ApiError::Precondition(format!("{why}; restore it under another name"))
                }
                other => other,
            })?;
    }
    if declares {
        outcome.left_out = api.restore_definitions(item, item.definitions()?).await?;
        outcome.left_out.extend(item.omitted_bindings());
    }
    if *is_stream {
        return Ok(outcome);
    }
    let own = api.trash_client(vhost).await?;
    if let Some(source) = parked {
        own.open_parking(source).await?;
    }
    // No user may look up the parked messages of a service.
    let looks = if parked.is_some() { &own } else { &client };
    let change = TopologyChange::LookUpQueue { name: Arc::clone(&target) };
    match looks.ask(|token| Command::Topology { token, change }).await {
        Err(CommandError::NotFound(_)) => {
            let why = outcome.left_out.first().map_or("it does not exist", |first| &*first.reason);
            return Err(ApiError::Precondition(format!(
                "cannot restore to queue '{target}' in vhost '{vhost}': {why}; create it, or restore to another queue"
            )));
        }
        found => drop(found?),
    }
    must_not_expire(api, &item.stored, &target).await?;
    outcome.job = Some(start_job(api, caller, &item.stored, target).await?);
    if declares {
        restore_parked(api, caller, item, &mut outcome).await?;
    }
    Ok(outcome)
}

/// Refuses a queue that would expire as soon as the one whose messages it is to get.
async fn must_not_expire(api: &Api, item: &TrashItem, to: &Arc<str>) -> Result<(), ApiError> {
    let (vhost, name) = (Arc::clone(&item.vhost), Arc::clone(to));
    let expires_ms = api.inspect(move |leader| {
        let queue = leader.dispatcher().topology().queue(&vhost, &name).ok()?;
        leader.dispatcher().queue_options(queue.id)?.expires_ms
    });
    let before_ms = trash_record::number(&item.record, trash_record::EXPIRES);
    match expires_ms.await?.is_some_and(|ms| ms <= before_ms) {
        true => Err(ApiError::Precondition(format!(
            "queue '{to}' would expire again; raise or remove `expires` in its policy, or restore to another queue"
        ))),
        false => Ok(()),
    }
}

/// Restores delayed messages that are an item of their own.
async fn restore_delayed(
    api: &Arc<Api>,
    caller: &Caller,
    item: &Item,
) -> Result<Outcome, ApiError> {
    let TrashItem { vhost, queue, .. } = &item.stored;
    if let Some(Obstacle::Missing(why)) = api.obstacles(item).await?.get(queue) {
        let why = format!("{why}; create what is missing, or restore to a queue");
        return Err(ApiError::Precondition(why));
    }
    api.audit_intent(MESSAGES, vhost, queue).await?;
    match api.restore_in_one_step(&item.stored, None).await {
        Err(ApiError::Broker(CommandError::Precondition(_))) => {
            let job = start_job(api, caller, &item.stored, Arc::clone(queue)).await?;
            Ok(Outcome { job: Some(job), ..Outcome::default() })
        }
        restored => Ok(Outcome { messages: restored?, ..Outcome::default() }),
    }
}

/// Restores the parked messages that were deleted with a queue. They are an item of their own.
async fn restore_parked(
    api: &Arc<Api>,
    caller: &Caller,
    item: &Item,
    outcome: &mut Outcome,
) -> Result<(), ApiError> {
    let (items, TrashItem { vhost, queue, .. }) = (api.trash_items().await?.0, &item.stored);
    let Some(parked) = items.iter().find(|it| it.has_parked_messages_of(item)) else {
        return Ok(());
    };
    let restore = async {
        let own = api.trash_client(vhost).await?;
        own.open_parking(queue).await?;
        let name = Arc::clone(&parked.stored.queue);
        start_job(api, caller, &parked.stored, name).await?.response().await
    };
    let why = match restore.await {
        Ok((_, Json(job))) => {
            outcome.messages += job.progress.done;
            if job.state == JobState::Done {
                return Ok(());
            }
            outcome.messages_left += parked.messages().saturating_sub(job.progress.done);
            format!("job {} has restored only some of its messages so far", job.id)
        }
        Err(error) => {
            outcome.messages_left += parked.messages();
            format!("its messages stay in the trash: {error}")
        }
    };
    let entry = json!({ "vhost": &**vhost, "name": &*parked.stored.queue });
    let action = "see `isthmus trash list`";
    outcome.left_out.push(LeftOut::new("queues", &entry, LeftOutCode::Exists, why, action));
    Ok(())
}

async fn start_job(
    api: &Arc<Api>,
    caller: &Caller,
    item: &TrashItem,
    to: Arc<str>,
) -> Result<Arc<Job>, ApiError> {
    actions::restore(api, caller, None, vec![api.restorable(item, to).await?]).await
}

/// Whether a definition must exist before the messages of an object of this kind return. The others
/// would let new messages or consumers get ahead of them.
fn is_needed_first(kind: TrashKind, definition: &Definition) -> bool {
    use SettingKind::{OperatorPolicy, Policy, VhostProperties};
    match definition {
        Definition::Vhost(_) | Definition::Exchange { .. } => true,
        // SNS would empty the outbox of a subscription that it still takes for deleted.
        Definition::Setting { .. }
            if matches!(kind, TrashKind::Topic | TrashKind::Subscription) =>
        {
            true
        }
        Definition::Setting { key, .. } => {
            matches!(key.kind, Policy | OperatorPolicy | VhostProperties)
        }
        // Messages that are due or have expired are routed at once.
        Definition::Queue { .. } | Definition::Binding { .. } => {
            matches!(kind, TrashKind::Vhost | TrashKind::Exchange)
        }
    }
}

/// Restores an object with its queues. Its own item goes last, so an interrupted restore can be
/// repeated.
async fn restore_group(api: &Arc<Api>, caller: &Caller, item: &Item) -> Result<Outcome, ApiError> {
    let TrashItem { id, vhost, queue: name, record, .. } = &item.stored;
    api.audit_intent(AUDITED, vhost, name).await?;
    let (first, mut last): (Vec<_>, Vec<_>) = trash_record::definitions(record)
        .into_iter()
        .partition(|it| is_needed_first(item.kind, it));
    let mut outcome =
        Outcome { left_out: api.restore_definitions(item, first).await?, ..Outcome::default() };
    outcome.left_out.extend(item.omitted_definitions());
    if let Some(topics) = api.topics.get() {
        topics.catch_up().await.map_err(|_| ApiError::Unavailable)?;
    }
    let (obstacles, mut restored) = (api.obstacles(item).await?, BTreeSet::new());
    let (mut parts, mut rest) = (Vec::from_iter(&item.parts), Vec::new());
    // Delayed messages must not use a queue before its own messages are back.
    parts.sort_by_key(|part| part.queue.starts_with(HOLDING_PREFIX));
    for part in parts {
        if let Some(obstacle) = obstacles.get(&part.queue) {
            outcome.leave(part, obstacle);
        } else if part.queue.starts_with(QUERY_INPUT_PREFIX) {
            rest.push((part, "a restored query starts with a new buffer".to_owned()));
        } else if part.queue.starts_with(QUERY_STREAM_PREFIX) {
            api.manage_trash(TrashOp::Delete(part.id)).await?;
        } else {
            match api.restore_in_one_step(part, None).await {
                Ok(messages) => {
                    outcome.messages += messages;
                    restored.insert(&part.queue);
                }
                Err(ApiError::Broker(CommandError::Precondition(why))) => rest.push((part, why)),
                Err(error) => return Err(error),
            }
        }
    }
    last.retain(|it| !matches!(it, Definition::Queue { def, .. } if restored.contains(&def.name)));
    // Sessions hold queues, and must exist before their clients may connect.
    let (queues, last) = last.into_iter().partition(|it| matches!(it, Definition::Queue { .. }));
    outcome.left_out.extend(api.restore_definitions(item, queues).await?);
    api.manage_trash(TrashOp::RestoreSessions(*id)).await?;
    outcome.left_out.extend(api.restore_definitions(item, last).await?);
    // Its records can only be delivered from its own streams, so it must stay whole.
    if item.kind == TrashKind::DeliveryStream && !rest.is_empty() {
        rest.into_iter().for_each(|(part, why)| outcome.leave(part, &Obstacle::InUse(why)));
        return Ok(outcome);
    }
    let mut queues = Vec::new();
    for (part, why) in rest {
        if part.is_stream {
            outcome.leave(part, &Obstacle::Replaced(why));
            continue;
        }
        match api.restorable(part, Arc::clone(&part.queue)).await {
            Ok(queue) => queues.push(queue),
            Err(error) => outcome.leave(part, &Obstacle::Replaced(error.to_string())),
        }
    }
    if queues.is_empty() {
        api.finish_group(*id).await?;
    } else {
        outcome.job = Some(actions::restore(api, caller, Some(&item.stored), queues).await?);
    }
    Ok(outcome)
}

impl Api {
    /// Prepares the move of an item's messages to a queue.
    async fn restorable(&self, item: &TrashItem, to: Arc<str>) -> Result<Restorable, ApiError> {
        if !item.is_stranded {
            return Restorable::new(self, item.clone(), to).await;
        }
        let id = QueueId(self.manage_trash(TrashOp::Return(item.id)).await?);
        let item = self.inspect(move |leader| leader.dispatcher().trash_item(leader.ledger(), id));
        Restorable::new(self, item.await?.ok_or(ApiError::Unavailable)?, to).await
    }

    async fn group(&self, id: QueueId) -> Result<Option<Item>, ApiError> {
        Ok(self.trash_items().await?.0.into_iter().find(|item| item.stored.id == id))
    }

    /// The queues of an object that an interrupted job has yet to restore.
    pub(crate) async fn rest_of_group(&self, id: QueueId) -> Result<Vec<Restorable>, ApiError> {
        let Some(item) = self.group(id).await? else { return Ok(Vec::new()) };
        let (obstacles, mut queues) = (self.obstacles(&item).await?, Vec::new());
        for part in
            item.parts.iter().filter(|it| !it.is_stream && !obstacles.contains_key(&it.queue))
        {
            match self.restorable(part, Arc::clone(&part.queue)).await {
                Ok(queue) => queues.push(queue),
                // The request has reported it.
                Err(ApiError::Precondition(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(queues)
    }

    /// Deletes the definitions of a restored object, unless another attempt needs them. What is left
    /// of its queues then becomes items of their own.
    pub(crate) async fn finish_group(&self, id: QueueId) -> Result<(), ApiError> {
        let Some(item) = self.group(id).await? else { return Ok(()) };
        let obstacles = self.obstacles(&item).await?;
        let waits =
            |part: &TrashItem| matches!(obstacles.get(&part.queue), Some(Obstacle::Missing(_)));
        if !item.parts.iter().any(waits) {
            self.manage_trash(TrashOp::Delete(id)).await?;
        }
        Ok(())
    }

    async fn restore_definitions(
        &self,
        item: &Item,
        all: Vec<Definition>,
    ) -> Result<Vec<LeftOut>, ApiError> {
        let deleted_ms = trash_record::number(&item.stored.record, trash_record::TIME);
        let creators = trash_record::Creators::read(&item.stored.record);
        Ok(self.definitions()?.restore(all, deleted_ms, &creators, &self.access_keys).await?)
    }

    /// Returns the number of messages.
    async fn restore_in_one_step(
        &self,
        item: &TrashItem,
        to: Option<Arc<str>>,
    ) -> Result<u64, ApiError> {
        let mut change = Changed::new(Action::Created, MESSAGES, &item.vhost, &item.queue);
        let target = |to: &Arc<str>| ValueChange {
            field: "to".to_owned(),
            old: None,
            new: Some((**to).into()),
        };
        change.values.extend(to.as_ref().map(target));
        let messages = self.manage_trash(TrashOp::Restore { item: item.id, to }).await?;
        (change.operation, change.messages) = (Some("restored"), Some(messages));
        self.audit_change(change);
        Ok(messages)
    }
}
