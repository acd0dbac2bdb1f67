//! Acting on messages of a queue: deleting, moving, copying them, and returning dead letters to where
//! they died.
//!
//! A job takes the messages out in batches, as a consumer does, and the broker moves each batch in one
//! log entry. So every message is in one place, whatever fails meanwhile; what cannot be moved goes back.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use futures_util::future::BoxFuture;
use isthmus_api::jobs::{
    ActOnMessages, JobPreview, JobProgress, JobStatus, JobTask, MessageAction, SkippedMessages,
};
use isthmus_api::previews::ValueChange;
use isthmus_broker::redrive::Sources;
use isthmus_broker::{Broker, Client, Room, TrashItem, Unrestricted};
use isthmus_contract::{AttachMode, Command, Reply, TopologyChange};
use isthmus_model::internal::BRIDGE_RETRY_PREFIX;
use isthmus_model::{
    Annotations, Candidate, CommandError, Filter, Outcome, Sequence, Settlement, SharedFilter,
    Value, attributes,
};

use super::jobs::Job;
use super::publish;
use super::scan::{Conditions, Place, Search, ranges};
use crate::api::body::Unread;
use crate::api::caller::Caller;
use crate::api::signature::Either;
use crate::api::{Api, ApiError, ApiState};
use crate::resources::audit_log::{Action, Changed, MESSAGES};
use crate::resources::streams;

/// Messages that are taken out together.
const BATCH: u32 = 100;

/// The most sequences in a request.
const SEQUENCES_MAX: usize = 10_000;

/// Back into the queue, as if nothing had been.
const UNTOUCHED: Outcome = Outcome::Modify { delivery_failed: false, undeliverable_here: false };

/// Why a selected message is not redriven.
const NO_SOURCE: &str = "they have no recorded source queue; move them instead";

/// Why a selected message stays in a FIFO queue.
const BLOCKED: &str = "an earlier message of their group is in flight or stays in the queue";

/// What is done to which messages.
#[derive(Debug)]
struct Operation {
    vhost: Arc<str>,
    queue: Arc<str>,
    action: MessageAction,
    /// Only for `return`.
    sources: Option<Sources>,
    to: Option<Arc<str>>,
    conditions: Arc<Conditions>,
    /// The sequences of the messages.
    within: Vec<Range<Sequence>>,
    /// Queues that do not take them, and why.
    closed: Mutex<BTreeMap<Arc<str>, String>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Nothing is left half done under these locks.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(super) async fn post(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, queue)): Path<(String, String)>,
    permanence: crate::resources::trash::Permanence,
    body: Unread<ActOnMessages>,
) -> Result<Either<Json<JobPreview>, (StatusCode, Json<JobStatus>)>, ApiError> {
    let client = caller.client(&api, &vhost).await?;
    caller.admit_to_parked(&api, &client, &vhost, &queue).await?;
    let request: ActOnMessages = body.read().await.0?;
    let is_dry = request.dry_run;
    let erases = request.action == MessageAction::Delete && request.sequences.is_none();
    streams::refuse(&api, &vhost, &queue, "acting on messages").await?;
    let name: Arc<str> = queue.into();
    let change = TopologyChange::LookUpQueue { name: Arc::clone(&name) };
    let ready = match client.ask(|token| Command::Topology { token, change }).await? {
        Reply::Queue { ready, .. } => ready,
        _ => 0,
    };
    let operation = Operation::new(&api, &vhost, Arc::clone(&name), request).await?;
    if let Some(to) = &operation.to {
        let change = TopologyChange::LookUpQueue { name: Arc::clone(to) };
        client.ask(|token| Command::Topology { token, change }).await?;
    }
    if is_dry {
        return Ok(Either::Left(Json(operation.preview(&api, &client).await?)));
    }
    if erases {
        permanence.must_erase()?;
    }
    if operation.action == MessageAction::Copy {
        publish::must_have_room(&api)?;
    }
    let (action, to) = (operation.action, operation.to.clone());
    let task = JobTask { action, vhost, queue: name, to, messages: ready };
    let broker = api.broker()?.clone();
    // Its own task: a client that disconnects does not end it half-way.
    let job = api.jobs.start(caller.user.name(), task, |job| {
        let (operation, mut progress) = (Arc::new(operation), Progress::default());
        let (vhost, queue) = (Arc::clone(&operation.vhost), Arc::clone(&operation.queue));
        let audited = api.audit_messages((&vhost, &queue), async move {
            let result = operation.run(&broker, &client, &job, &mut progress).await;
            (result, operation.audited(&progress))
        });
        async { audited.await? }
    })?;
    job.response().await.map(Either::Right)
}

/// An item of the trash, and the queue that is to get its messages.
pub(crate) struct Restorable {
    item: TrashItem,
    to: Arc<str>,
    operation: Arc<Operation>,
}

impl Restorable {
    pub(crate) async fn new(api: &Api, item: TrashItem, to: Arc<str>) -> Result<Self, ApiError> {
        let request = ActOnMessages {
            action: MessageAction::Move,
            to: Some(to.to_string()),
            sequences: None,
            selector: None,
            text: None,
            all: true,
            dry_run: false,
        };
        let operation = Operation::new(api, &item.vhost, Arc::clone(&item.name), request).await?;
        Ok(Restorable { item, to, operation: Arc::new(operation) })
    }

    fn audited(&self, messages: u64) -> Changed {
        let Restorable { item, to, .. } = self;
        let mut change = Changed::new(Action::Created, MESSAGES, &item.vhost, &item.queue);
        let target = ValueChange { field: "to".to_owned(), old: None, new: Some((**to).into()) };
        change.values.extend((*to != item.queue).then_some(target));
        (change.operation, change.messages) = (Some("restored"), Some(messages));
        change
    }
}

/// Starts the job that restores one queue from the trash, or the `queues` of the object `group`.
pub(crate) async fn restore(
    api: &Arc<Api>,
    caller: &Caller,
    group: Option<&TrashItem>,
    queues: Vec<Restorable>,
) -> Result<Arc<Job>, ApiError> {
    let first = queues.first().ok_or(ApiError::NotFound)?;
    let item = group.unwrap_or(&first.item).clone();
    let task = JobTask {
        action: MessageAction::Move,
        vhost: item.vhost.to_string(),
        queue: Arc::clone(&item.name),
        to: group.is_none().then(|| Arc::clone(&first.to)),
        messages: queues.iter().map(|queue| queue.item.messages).sum(),
    };
    let work = restoring(api, &task, item, queues).await?;
    api.jobs.start_restore(caller.user.name(), task, work)
}

/// The work of a job.
type Work = Box<dyn FnOnce(Arc<Job>) -> BoxFuture<'static, Result<(), CommandError>> + Send>;

/// What is left of a restore that an earlier leader has begun.
pub(super) async fn rest_of_restore(api: &Arc<Api>, task: &JobTask) -> Result<Work, ApiError> {
    let items = api.inspect(|leader| leader.dispatcher().trash(leader.ledger())).await?;
    let item = items.into_iter().find(|item| *item.vhost == *task.vhost && item.name == task.queue);
    let Some(item) = item else {
        return Err(CommandError::NotFound("its item was deleted from the trash".to_owned()).into());
    };
    let queues = match task.to.clone() {
        Some(to) => vec![Restorable::new(api, item.clone(), to).await?],
        None => api.rest_of_group(item.id).await?,
    };
    restoring(api, task, item, queues).await
}

/// The work of a restore of `item`, of which `queues` are left.
async fn restoring(
    api: &Arc<Api>,
    task: &JobTask,
    item: TrashItem,
    queues: Vec<Restorable>,
) -> Result<Work, ApiError> {
    let (broker, api, to) = (api.broker()?.clone(), Arc::clone(api), task.to.clone());
    // Users cannot reach the queues of the trash.
    let client = broker.client(Arc::clone(&item.vhost), Box::new(Unrestricted)).await?;
    // The stored progress is up to a second old.
    let done = task.messages.saturating_sub(queues.iter().map(|it| it.item.messages).sum());
    Ok(Box::new(move |job| {
        let (owner, id, is_group) = (Arc::clone(&api), item.id, to.is_none());
        let audited = api.audit_messages((&item.vhost, &item.queue), async move {
            let goals = Goals::from_iter(to.filter(|_| done > 0).map(|to| (to, done)));
            let mut progress = Progress { done, goals, looked_at: done };
            let (mut result, mut changes, mut recorded) = (Ok(()), Vec::new(), 0);
            progress.report(&job, &Counts::default());
            for queue in queues.iter().take_while(|_| !job.is_stopping()) {
                let moved = queue.operation.run(&broker, &client, &job, &mut progress).await;
                // The next leader continues the restore, and records the rest of it.
                if matches!(moved, Err(CommandError::NotLeader)) || job.save().await.is_err() {
                    return (Err(CommandError::NotLeader), changes);
                }
                let left = owner.finish_restore(queue.item.id).await;
                result = result.and(moved);
                // The progress shows only what the last queue has left.
                if is_group && left > 0 && !job.is_stopping() {
                    let why = format!("queue '{}' did not take {left} of its messages", queue.to);
                    result = result.and(Err(CommandError::Precondition(why)));
                }
                let messages = progress.done - std::mem::replace(&mut recorded, progress.done);
                changes.extend((messages > 0).then(|| queue.audited(messages)));
            }
            if is_group {
                // Otherwise it expires.
                owner.finish_group(id).await.ok();
            }
            (result, changes)
        });
        Box::pin(async { audited.await? })
    }))
}

/// Refuses a target in which the messages would expire on arrival, without a dead-letter target.
async fn must_keep_messages(api: &Api, vhost: &str, to: &str) -> Result<(), ApiError> {
    let (vhost, name) = (vhost.to_owned(), to.to_owned());
    let discards = api.inspect(move |leader| {
        let dispatcher = leader.dispatcher();
        let queue = dispatcher.topology().queue(&vhost, &name).ok();
        let options = queue.and_then(|queue| dispatcher.queue_options(queue.id));
        options.is_some_and(|it| it.message_ttl_ms == Some(0) && it.dead_letter_exchange.is_none())
    });
    match discards.await? {
        true => Err(ApiError::Precondition(format!(
            "queue '{to}' has a message TTL of 0, and would discard the messages; select another queue"
        ))),
        false => Ok(()),
    }
}

impl Operation {
    async fn new(
        api: &Api,
        vhost: &str,
        queue: Arc<str>,
        request: ActOnMessages,
    ) -> Result<Operation, ApiError> {
        let ActOnMessages { action, to, sequences, selector, text, all, dry_run: _ } = request;
        let needs_target = matches!(action, MessageAction::Move | MessageAction::Copy);
        if needs_target != to.is_some() {
            let why = if needs_target { "names no queue" } else { "goes with move and copy only" };
            return Err(ApiError::Invalid(format!("to: it {why}")));
        }
        let encodings = api.broker()?.encodings();
        let conditions = Conditions::new(selector.as_deref(), text.as_deref(), encodings)?;
        if sequences.is_none() && conditions.are_none() && !all {
            let why = "select the messages: `sequences`, `selector`, `text`, or `\"all\": true`";
            return Err(ApiError::Invalid(why.to_owned()));
        }
        if let Some(to) = &to {
            must_keep_messages(api, vhost, to).await?;
        }
        // What comes later is left alone: it could be what was moved, on its way back.
        let (host, name) = (vhost.to_owned(), Arc::clone(&queue));
        let end = api.inspect(move |leader| {
            let dispatcher = leader.dispatcher();
            let id = dispatcher.topology().queue(&host, &name).ok()?.id;
            dispatcher.next_sequence(id)
        });
        let end = end.await?.ok_or(ApiError::NotFound)?;
        let within = match sequences {
            Some(sequences) if sequences.len() > SEQUENCES_MAX => {
                let why = format!("sequences: more than {SEQUENCES_MAX}; use `selector` or `text`");
                return Err(ApiError::Invalid(why));
            }
            Some(mut sequences) => {
                sequences.retain(|sequence| *sequence < end);
                ranges(sequences)
            }
            None => std::iter::once(0..end).collect(),
        };
        let (to, conditions, closed) = (to.map(Arc::from), Arc::new(conditions), Mutex::default());
        let sources = match action {
            MessageAction::Return => Some(Sources::of(api.broker()?, vhost, &queue).await),
            _ => None,
        };
        Ok(Operation {
            vhost: vhost.into(),
            queue,
            action,
            sources,
            to,
            conditions,
            within,
            closed,
        })
    }

    /// The queue that a message is for, with an empty name if it is deleted.
    fn goal(&self, annotations: Option<&Annotations>) -> Option<Arc<str>> {
        match &self.sources {
            Some(sources) => sources.find(annotations),
            None => Some(self.to.clone().unwrap_or_default()),
        }
    }

    /// Counts what would be done, as far as that can be found out in a moment.
    async fn count(self: &Arc<Operation>, client: &Client) -> Result<Arc<Look>, CommandError> {
        let look = Arc::new(Look::new(self, None, true));
        let filter = SharedFilter(Arc::<Look>::clone(&look));
        let mut found = client.look(&self.queue, AttachMode::Browse, 1, filter).await?;
        while found.next_if_any().await?.is_some() {}
        Ok(look)
    }

    async fn preview(self, api: &Api, client: &Client) -> Result<JobPreview, ApiError> {
        let vhost = Arc::clone(&self.vhost);
        let look = Arc::new(self).count(client).await?;
        let mut counts = std::mem::take(&mut *lock(&look.counts));
        let names = Vec::from_iter(counts.goals.keys().cloned());
        let rooms =
            api.inspect(move |leader| {
                let dispatcher = leader.dispatcher();
                let room = |name: Arc<str>| {
                    let queue = dispatcher.topology().queue(&vhost, &name).ok();
                    (queue.and_then(|queue| dispatcher.room_of(queue.id)), name)
                };
                let rooms = names.into_iter().filter(|name| !name.is_empty()).map(room);
                // A redrive creates a bridge's retry queue.
                Vec::from_iter(rooms.filter(|(room, name)| {
                    room.is_some() || !name.starts_with(BRIDGE_RETRY_PREFIX)
                }))
            });
        for (room, name) in rooms.await? {
            if let Some(room) = room {
                counts.limit(name, room);
            } else if let Some(count) = counts.goals.remove(&name) {
                let why = format!("queue '{name}' does not exist");
                counts.refused.insert(name, (count, why));
            }
        }
        Ok(JobPreview {
            messages: counts.goals.values().sum(),
            to: named(&counts.goals),
            left: counts.skipped(),
            looked_at: look.search.looked_at(),
            complete: look.search.stopped().is_none(),
        })
    }

    /// What it has done, for the audit log.
    fn audited(&self, progress: &Progress) -> Vec<Changed> {
        let (action, operation) = match self.action {
            MessageAction::Delete => (Action::Deleted, None),
            MessageAction::Move => (Action::Changed, Some("moved")),
            MessageAction::Copy => (Action::Created, Some("copied")),
            MessageAction::Return => (Action::Changed, Some("redriven")),
        };
        let change = |(to, count): (&Arc<str>, &u64)| {
            let mut change = Changed::new(action, MESSAGES, &self.vhost, &self.queue);
            (change.operation, change.messages) = (operation, Some(*count));
            let target =
                ValueChange { field: "to".to_owned(), old: None, new: Some((**to).into()) };
            change.values.extend(operation.map(|_| target));
            change
        };
        progress.goals.iter().filter(|(_, count)| **count > 0).map(change).collect()
    }

    async fn run(
        self: &Arc<Operation>,
        broker: &Broker,
        client: &Client,
        job: &Job,
        progress: &mut Progress,
    ) -> Result<(), CommandError> {
        loop {
            let before = (progress.done, lock(&self.closed).len());
            self.pass(broker, client, job, progress).await?;
            if self.action == MessageAction::Copy || job.is_stopping() {
                return Ok(());
            }
            // Messages can become ready out of order, behind the place of a pass. And what was put
            // back is counted by the next one.
            if before == (progress.done, lock(&self.closed).len()) {
                break;
            }
        }
        // A FIFO queue hands out only the front of each group, so the passes may not have seen all.
        let queue = client.describe_queue(&self.queue).await?;
        if queue.attributes.get(attributes::GROUPS).and_then(Value::as_str) == Some("strict") {
            let look = self.count(client).await?;
            let mut left = lock(&look.counts);
            left.blocked = left.goals.values().sum();
            progress.report(job, &left);
        }
        Ok(())
    }

    /// Goes through the queue once.
    async fn pass(
        self: &Arc<Operation>,
        broker: &Broker,
        client: &Client,
        job: &Job,
        progress: &mut Progress,
    ) -> Result<(), CommandError> {
        let mut from = None;
        let mut left = Counts::default();
        while !job.is_stopping() {
            let look = Arc::new(Look::new(self, from, false));
            let batch = self.take(client, &look).await?;
            let last = batch.last().map(|(_, message)| message.first);
            let is_full = batch.len() == BATCH as usize;
            let result = self.carry_out(broker, client, batch, progress).await;
            left.add(&lock(&look.counts));
            progress.looked_at += look.search.looked_at();
            progress.report(job, &left);
            result?;
            from = match (look.search.stopped(), last) {
                (Some(place), _) => Some(place),
                (None, Some(last)) if is_full => Some(look.search.behind(last)),
                _ => return Ok(()),
            };
        }
        Ok(())
    }

    /// The next messages, each with the queue that it is for.
    async fn take(
        &self,
        client: &Client,
        look: &Arc<Look>,
    ) -> Result<Vec<(Arc<str>, Settlement)>, CommandError> {
        let mode = if self.action == MessageAction::Copy {
            AttachMode::Browse
        } else {
            AttachMode::Consume
        };
        let filter = SharedFilter(Arc::<Look>::clone(look));
        let mut found = client.look(&self.queue, mode, BATCH, filter).await?;
        let mut batch = Vec::new();
        while let Some(message) = found.next_if_any().await? {
            // Wanted is only what has a goal.
            if let Some(goal) = self.goal(message.delivery().annotations.as_deref()) {
                batch.push((goal, message.settled(UNTOUCHED)));
            }
        }
        Ok(batch)
    }

    async fn carry_out(
        &self,
        broker: &Broker,
        client: &Client,
        batch: Vec<(Arc<str>, Settlement)>,
        progress: &mut Progress,
    ) -> Result<(), CommandError> {
        let mut by_goal: BTreeMap<Arc<str>, Vec<Settlement>> = BTreeMap::new();
        for (goal, message) in batch {
            by_goal.entry(goal).or_default().push(message);
        }
        let mut failure = Ok(());
        for (goal, messages) in by_goal {
            if self.action == MessageAction::Delete {
                let count = messages.len() as u64;
                let outcome = Outcome::Delete;
                client.settle(messages.into_iter().map(|m| Settlement { outcome, ..m })).await?;
                progress.add(&goal, count);
            } else if failure.is_ok() {
                failure = self.transfer(broker, client, &goal, messages, progress).await;
            } else {
                client.settle(messages).await?;
            }
        }
        failure
    }

    /// Puts messages into the queue `to`, in parts if they are large. What it does not take goes back.
    async fn transfer(
        &self,
        broker: &Broker,
        client: &Client,
        to: &Arc<str>,
        messages: Vec<Settlement>,
        progress: &mut Progress,
    ) -> Result<(), CommandError> {
        let copies = self.action == MessageAction::Copy;
        let mut parts = vec![messages];
        while let Some(mut part) = parts.pop() {
            let result = match &self.sources {
                Some(sources) => {
                    sources.redrive(broker, &self.vhost, client, to, part.clone()).await
                }
                None => client.transfer(&self.queue, to, part.clone(), copies).await,
            };
            let error = match result {
                Ok(count) => {
                    progress.add(to, count);
                    continue;
                }
                Err(error) => error,
            };
            // One may fit where all do not: into memory, or into a queue that is nearly full.
            let may_fit = matches!(error, CommandError::Limit(_) | CommandError::Precondition(_));
            if may_fit && part.len() > 1 {
                let rest = part.split_off(part.len() / 2);
                parts.extend([rest, part]);
                continue;
            }
            if !copies {
                client.settle(part.into_iter().chain(parts.into_iter().flatten())).await?;
            }
            if self.action != MessageAction::Return {
                return Err(error);
            }
            // Others may return elsewhere.
            lock(&self.closed).insert(Arc::clone(to), error.to_string());
            return Ok(());
        }
        Ok(())
    }
}

/// Messages by the queue that they are for.
type Goals = BTreeMap<Arc<str>, u64>;

fn named(goals: &Goals) -> Goals {
    let mut named = goals.clone();
    named.remove("");
    named
}

/// What a look has counted.
#[derive(Debug, Default)]
struct Counts {
    /// What it would do.
    goals: Goals,
    /// The bytes of those messages' bodies.
    bytes: Goals,
    /// What stays, by the queue that does not take it.
    refused: BTreeMap<Arc<str>, (u64, String)>,
    without_goal: u64,
    /// What stays behind another message of its group.
    blocked: u64,
}

impl Counts {
    fn add(&mut self, other: &Counts) {
        self.without_goal += other.without_goal;
        for (goal, (count, why)) in &other.refused {
            self.refused.entry(Arc::clone(goal)).or_insert((0, why.clone())).0 += count;
        }
    }

    /// Lets the messages stay for which the queue `to` has no room now.
    fn limit(&mut self, to: Arc<str>, room: Room) {
        let (count, bytes) = (self.goals[&to], self.bytes[&to].max(1));
        let by_size = u128::from(count) * u128::from(room.bytes.min(bytes)) / u128::from(bytes);
        let fitting = room.messages.min(by_size as u64);
        if fitting < count {
            self.goals.insert(Arc::clone(&to), fitting);
            let why = format!("queue '{to}' would be full, unless its consumers make room");
            self.refused.insert(to, (count - fitting, why));
        }
    }

    fn skipped(&self) -> Vec<SkippedMessages> {
        let skipped = |messages, to, reason: &str| SkippedMessages {
            messages,
            to,
            reason: reason.to_owned(),
        };
        let refused = self
            .refused
            .iter()
            .map(|(to, (count, why))| skipped(*count, Some(Arc::clone(to)), why));
        let lost = (self.without_goal > 0).then(|| skipped(self.without_goal, None, NO_SOURCE));
        let blocked = (self.blocked > 0).then(|| skipped(self.blocked, None, BLOCKED));
        refused.chain(lost).chain(blocked).collect()
    }
}

#[derive(Debug, Default)]
struct Progress {
    done: u64,
    goals: Goals,
    looked_at: u64,
}

impl Progress {
    fn add(&mut self, goal: &Arc<str>, count: u64) {
        self.done += count;
        *self.goals.entry(Arc::clone(goal)).or_default() += count;
    }

    fn report(&self, job: &Job, left: &Counts) {
        job.set_progress(JobProgress {
            done: self.done,
            done_to: Some(named(&self.goals)),
            looked_at: Some(self.looked_at),
            left: Some(left.skipped()),
        });
    }
}

/// Finds what an operation is about, and counts what it cannot do.
#[derive(Debug)]
struct Look {
    operation: Arc<Operation>,
    search: Search,
    /// Whether it only counts.
    is_dry: bool,
    counts: Mutex<Counts>,
}

impl Look {
    fn new(operation: &Arc<Operation>, from: Option<Place>, is_dry: bool) -> Look {
        let search = Search::new(Arc::clone(&operation.conditions), from, operation.within.clone());
        Look { operation: Arc::clone(operation), search, is_dry, counts: Mutex::default() }
    }
}

impl Filter for Look {
    fn wants(&self, candidate: &Candidate<'_>) -> bool {
        if !self.search.wants(candidate) {
            return false;
        }
        let Some(goal) = self.operation.goal(candidate.annotations) else {
            lock(&self.counts).without_goal += 1;
            return false;
        };
        if let Some(why) = lock(&self.operation.closed).get(&goal) {
            let mut counts = lock(&self.counts);
            counts.refused.entry(goal).or_insert((0, why.clone())).0 += 1;
            return false;
        }
        if self.is_dry {
            let mut counts = lock(&self.counts);
            *counts.bytes.entry(Arc::clone(&goal)).or_default() +=
                u64::from(candidate.record.body.len);
            *counts.goals.entry(goal).or_default() += 1;
        }
        !self.is_dry
    }

    fn looks(&self, candidate: &Candidate<'_>) -> u64 {
        self.search.looks(candidate)
    }

    fn next(&self, priority: u8, first: Sequence) -> Range<Sequence> {
        self.search.next(priority, first)
    }
}

#[cfg(test)]
mod tests {
    use axum::http::Method;
    use isthmus_broker::Receive;
    use isthmus_model::{Batch, BatchBuilder, EncodingId, RecordFlags};
    use serde_json::{Value, json};

    use super::*;
    use crate::api::tests::{Answer, World};

    /// Messages for a queue, with these bodies.
    fn batch(queue: &str, bodies: impl Iterator<Item = String>) -> Arc<Batch> {
        let mut batch = BatchBuilder::new(EncodingId::AMQP_0_9_1);
        let address = batch.address("", queue);
        bodies
            .for_each(|body| batch.add(address, b"", body.as_bytes(), RecordFlags::DURABLE.into()));
        Arc::new(batch.finish())
    }

    async fn client(world: &World) -> Client {
        let broker = world.api.broker().expect("it has started");
        broker.client("/".into(), Box::new(Unrestricted)).await.expect("it leads")
    }

    /// A world with the queue `q`, which holds so many messages, and others.
    async fn with_messages(count: usize, others: &[(&str, Value)]) -> World {
        let world = World::start();
        for (name, arguments) in others {
            let body = json!({ "durable": true, "arguments": arguments });
            assert_eq!(world.put(&format!("queues/%2F/{name}"), &body).await, 201);
        }
        let bodies = (0..count).map(|n| format!("number {n}."));
        client(&world).await.publish(batch("q", bodies)).await.expect("it is taken");
        world
    }

    async fn ready(world: &World, queue: &str) -> Value {
        world.get(&format!("queues/%2F/{queue}")).await.json["messages_ready"].clone()
    }

    async fn act(world: &World, queue: &str, body: Value) -> Answer {
        let path = format!("queues/%2F/{queue}/messages/act?permanent=true");
        world.ask(Method::POST, &path, &body).await
    }

    fn bodies(answer: &Value) -> Vec<&str> {
        let messages = answer["messages"].as_array().expect("a list").iter();
        messages.filter_map(|message| message["payload"].as_str()).collect()
    }

    #[tokio::test]
    async fn messages_are_looked_at_and_stay() {
        let world = with_messages(25, &[("q", json!({}))]).await;
        let mut seen = Vec::new();
        let mut next = String::new();
        loop {
            let page =
                world.get(&format!("queues/%2F/q/messages?limit=10&after={next}")).await.json;
            seen.extend(bodies(&page).into_iter().map(str::to_owned));
            match page["next"].as_str() {
                Some(place) => next = place.to_owned(),
                None => break,
            }
        }
        assert_eq!(seen, (0..25).map(|n| format!("number {n}.")).collect::<Vec<_>>());
        let found = world.get("queues/%2F/q/messages?text=NUMBER%201&truncate=9").await.json;
        assert_eq!(bodies(&found).len(), 11, "{found}");
        assert_eq!((&found["looked_at"], bodies(&found)[10]), (&json!(25), "number 19"));
        let chosen = world.get("queues/%2F/q/messages?sequences=3,24").await.json;
        assert_eq!(bodies(&chosen), ["number 2.", "number 23."]);
        let consumed = client(&world).await;
        let wait = std::time::Duration::ZERO;
        let all = Receive { max: 100, wait, mode: AttachMode::Consume, lease: None };
        let consumed = consumed.receive("q", all).await.expect("it is there");
        assert!(consumed.len() == 25 && consumed.iter().all(|m| !m.delivery().redelivered));
        for wrong in
            ["limit=0", "selector=a%20b%20c", "after=x", "truncate=99999999", "sequences=a"]
        {
            let refused = world.get(&format!("queues/%2F/q/messages?{wrong}")).await;
            assert_eq!(refused.status, 400, "{wrong}: {}", refused.json);
            let field = wrong.split_once('=').expect("a field").0;
            assert!(refused.json["reason"].as_str().is_some_and(|why| why.contains(field)));
        }
        assert_eq!(world.get("queues/%2F/missing/messages").await.status, 404);
    }

    #[tokio::test]
    async fn dead_letters_return_to_where_they_died() {
        let dead = json!({ "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead" });
        let others = [("q", dead), ("dead", json!({}))];
        let world = with_messages(250, &others).await;
        let consumer = client(&world).await;
        let wait = std::time::Duration::ZERO;
        let all = Receive { max: 250, wait, mode: AttachMode::Consume, lease: None };
        let taken = consumer.receive("q", all).await.expect("it is there");
        consumer.settle(taken.iter().map(|m| m.settled(Outcome::Reject))).await.expect("settled");
        consumer.publish(batch("dead", ["lives".to_owned()].into_iter())).await.expect("taken");
        let looked = world.get("queues/%2F/dead/messages?limit=1").await.json;
        assert_eq!(looked["messages"][0]["deaths"][0]["reason"], "rejected", "{looked}");

        let request = json!({ "do": "return", "all": true });
        let mut dry = request.clone();
        dry["dry_run"] = true.into();
        let told = act(&world, "dead", dry).await.json;
        assert_eq!((&told["to"], &told["left"][0]["messages"]), (&json!({ "q": 250 }), &json!(1)));
        assert_eq!(ready(&world, "dead").await, 251, "it was only told");
        let job = act(&world, "dead", request).await;
        assert_eq!((&job.json["state"], &job.json["done"]), (&json!("done"), &json!(250)));
        assert_eq!(job.json["left"][0]["messages"], 1, "{}", job.json);
        assert_eq!((ready(&world, "q").await, ready(&world, "dead").await), (json!(250), json!(1)));
        let id = job.json["id"].as_str().expect("an id");
        assert_eq!(world.get(&format!("jobs/{id}")).await.json, job.json);
    }

    #[tokio::test]
    async fn queue_takes_what_it_has_room_for() {
        let small = json!({ "x-max-length": 120, "x-overflow": "reject-publish" });
        let world = with_messages(250, &[("q", json!({})), ("small", small)]).await;
        let moved =
            act(&world, "q", json!({ "do": "move", "to": "small", "all": true })).await.json;
        assert_eq!((&moved["state"], &moved["done"]), (&json!("failed"), &json!(120)), "{moved}");
        assert!(moved["reason"].as_str().is_some_and(|why| why.contains("is full")), "{moved}");
        assert_eq!(
            (ready(&world, "q").await, ready(&world, "small").await),
            (json!(130), json!(120))
        );
        let deleted = act(&world, "small", json!({ "do": "delete", "text": "1." })).await.json;
        assert_eq!(deleted["done"], 12, "{deleted}");
        let copied = act(&world, "small", json!({ "do": "copy", "to": "q", "sequences": [1, 2] }));
        assert_eq!(copied.await.json["done"], 1, "the second was deleted");
        assert_eq!(
            (ready(&world, "q").await, ready(&world, "small").await),
            (json!(131), json!(108))
        );
    }

    #[tokio::test]
    async fn request_must_say_what_to_do_with_which_messages() {
        let world = with_messages(1, &[("q", json!({}))]).await;
        for wrong in [
            json!({ "do": "delete" }),
            json!({ "do": "move", "all": true }),
            json!({ "do": "delete", "to": "q", "all": true }),
            json!({ "do": "burn", "all": true }),
            json!({ "do": "delete", "al": true }),
            json!({ "do": "move", "to": "q", "all": true }),
        ] {
            let refused = act(&world, "q", wrong).await;
            assert_eq!(refused.status, 400, "{}", refused.json);
        }
        let nowhere = json!({ "do": "move", "to": "nowhere", "all": true });
        assert_eq!(act(&world, "q", nowhere).await.status, 404);
        assert_eq!(
            act(&world, "missing", json!({ "do": "delete", "all": true })).await.status,
            404
        );
        assert_eq!(ready(&world, "q").await, 1);
    }
}
