//! Starts a delivery task for each outbox that has messages ready. An idle outbox has no task, no
//! session and no timer: the broker reports when it needs one.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use isthmus_broker::QueueName;
use isthmus_notify::push::Provider;
use tokio::sync::Semaphore;
use tokio::task::{self, JoinSet};

use crate::common::shared::Shared;
use crate::sns::subscription::Protocol;
use crate::sns::{QUEUE_PREFIX, delivery, mobile};

/// Outboxes of one protocol that are served at a time. If more have messages, they take turns.
const ACTIVE_MAX: usize = 1_024;

struct Outboxes {
    shared: Arc<Shared>,
    /// Reported, and not looked at yet.
    due: BTreeSet<QueueName>,
    /// Those with a task, and whether they were reported again since it began.
    running: BTreeMap<QueueName, bool>,
    tasks: JoinSet<()>,
    names: HashMap<task::Id, QueueName>,
    /// By protocol and push provider, so that slow mail does not hold up queues, nor FCM APNs.
    slots: HashMap<(Protocol, Option<Provider>), Arc<Semaphore>>,
}

/// Runs until it is dropped, with the term.
pub(super) async fn run(shared: Arc<Shared>) {
    let reported = &shared.broker.queue_notices().unattended;
    let mut outboxes = Outboxes {
        shared: Arc::clone(&shared),
        due: BTreeSet::new(),
        running: BTreeMap::new(),
        tasks: JoinSet::new(),
        names: HashMap::new(),
        slots: HashMap::new(),
    };
    loop {
        tokio::select! {
            biased;
            Some(ended) = outboxes.tasks.join_next_with_id() => {
                outboxes.end(ended.map_or_else(|error| error.id(), |(id, ())| id));
            }
            () = reported.wait() => outboxes.due = reported.take(),
        }
        while let Some(outbox) = outboxes.due.pop_first() {
            outboxes.start(outbox);
            task::consume_budget().await;
        }
    }
}

impl Outboxes {
    fn start(&mut self, outbox: QueueName) {
        if let Some(is_reported) = self.running.get_mut(&outbox) {
            *is_reported = true;
            return;
        }
        let id = outbox.1.strip_prefix(QUEUE_PREFIX).unwrap_or_default();
        let Some(owner) = self.shared.sns().catalog().of_id(&outbox.0, id) else { return };
        let new = || Arc::new(Semaphore::new(ACTIVE_MAX));
        let kind = (owner.protocol, mobile::push_provider(&owner));
        let slots = Arc::clone(self.slots.entry(kind).or_insert_with(new));
        let (shared, key) = (Arc::clone(&self.shared), owner.key.clone());
        let task = isthmus_tasks::restarting("sns-outbox", move || {
            let (shared, key, slots) = (Arc::clone(&shared), key.clone(), Arc::clone(&slots));
            async move {
                let _slot = slots.acquire().await;
                // Boxed, so that a task is small while it waits for its turn.
                Box::pin(delivery::run(shared, key, &slots)).await;
            }
        })
        .spawn_in(&mut self.tasks);
        self.names.insert(task.id(), outbox.clone());
        self.running.insert(outbox, false);
    }

    fn end(&mut self, task: task::Id) {
        let Some(outbox) = self.names.remove(&task) else { return };
        if self.running.remove(&outbox) == Some(true) {
            self.due.insert(outbox);
        }
    }
}

impl Drop for Outboxes {
    /// The reports may be from the next term already, and would not be repeated.
    fn drop(&mut self) {
        let (due, running) = (std::mem::take(&mut self.due), std::mem::take(&mut self.running));
        self.shared.broker.queue_notices().unattended.add(running.into_keys().chain(due));
    }
}
