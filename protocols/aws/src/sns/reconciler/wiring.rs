//! Creates and removes the binding and the outbox of one subscription, or the intake and the archive
//! of one FIFO topic.

use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_broker::{Client, Topology};
use isthmus_model::{
    BindingDef, CommandError, SettingKey, Table, TopologyChange, Value, attributes, binding,
};

use super::Task;
use crate::common::error::Error;
use crate::common::queue::settings::is_fifo;
use crate::common::shared::Shared;
use crate::common::stats::Discard;
use crate::sns::routing::{self, Plan, SUBSCRIPTION};
use crate::sns::subscription::Subscription;
use crate::sns::topic::Topic;
use crate::sns::{
    EXCHANGE, QUEUE_PREFIX, apply, archive, delivery, fifo, mobile, own_queue, replay,
};

/// What exists for a subscription or a FIFO topic.
#[derive(Default)]
pub(super) struct Wiring {
    /// One, unless a change was interrupted.
    bindings: Vec<BindingDef>,
    /// Its outbox or intake. It stays once it was needed, because messages may be on their way there.
    queue: Option<String>,
    /// Empties an intake.
    task: Option<Task>,
    /// The stream of a topic's archive.
    archive: Option<String>,
    /// The task of a subscription's replay, with the replay's id.
    replay: Option<(String, Task)>,
    /// Whether the bindings and the queue are known to exist.
    pub(super) is_intact: bool,
}

impl Wiring {
    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_none()
            && self.bindings.is_empty()
            && self.archive.is_none()
            && self.replay.is_none()
    }

    /// Replaces its bindings by `wanted`.
    async fn bind(&mut self, client: &Client, wanted: Option<BindingDef>) -> Result<(), Error> {
        if self.is_intact && self.bindings == wanted.as_slice() {
            return Ok(());
        }
        self.bindings.retain(|binding| Some(binding) != wanted.as_ref());
        let unbind = self.bindings.iter().cloned().map(TopologyChange::Unbind);
        let changes = wanted.clone().map(TopologyChange::Bind).into_iter().chain(unbind).collect();
        self.bindings.extend(wanted.clone());
        apply(client, changes).await?;
        self.bindings = Vec::from_iter(wanted);
        Ok(())
    }
}

/// The bindings and queues of SNS in `topology`, by their owners.
pub(super) fn existing(
    shared: &Shared,
    topology: &Topology,
    fifo_topics: &[SettingKey],
) -> BTreeMap<SettingKey, Wiring> {
    let intake = |key: &SettingKey| {
        let name = fifo::queue_name(shared.sns().catalog().topics.get(key)?);
        Some(((Arc::clone(&key.vhost), name), key.clone()))
    };
    let intakes: BTreeMap<_, _> = fifo_topics.iter().filter_map(intake).collect();
    let archive = |key: &SettingKey| {
        let name = shared.sns().catalog().topics.get(key)?.archive()?;
        Some(((Arc::clone(&key.vhost), name), key.clone()))
    };
    let archives: BTreeMap<_, _> = fifo_topics.iter().filter_map(archive).collect();
    let mut wirings: BTreeMap<SettingKey, Wiring> = BTreeMap::new();
    for vhost in topology.vhosts() {
        for found in topology.bindings_from(vhost, EXCHANGE).into_iter().flatten() {
            if let Some(id) = found.arguments.get(SUBSCRIPTION).and_then(Value::as_str)
                && found.arguments.get(binding::MARK).is_some()
            {
                let key = Subscription::key(vhost, &found.routing_key, id);
                let bindings = &mut wirings.entry(key).or_default().bindings;
                bindings.reserve_exact(1);
                bindings.push(found.clone());
            }
        }
        for name in topology.unsorted_queues(vhost).into_iter().flatten().map(|q| &*q.def.name) {
            if archive::is_archive(name) {
                let owner = archives.get(&(Arc::clone(vhost), name.into())).cloned();
                let key = owner.unwrap_or_else(|| Subscription::key(vhost, "", name));
                wirings.entry(key).or_default().archive = Some(name.to_owned());
            }
            let id = name.strip_prefix(QUEUE_PREFIX);
            let Some(id) = id.filter(|_| !name.starts_with(mobile::QUEUE_PREFIX)) else { continue };
            let owner = shared.sns().catalog().of_id(vhost, id).map(|owner| owner.key.clone());
            let owner = owner.or_else(|| intakes.get(&(Arc::clone(vhost), name.into())).cloned());
            // A queue without an owner gets a key that no setting has, and so is deleted.
            let key = owner.unwrap_or_else(|| Subscription::key(vhost, "", name));
            wirings.entry(key).or_default().queue = Some(name.to_owned());
        }
    }
    for (key, wiring) in &mut wirings {
        // A crash may have come between an outbox and its strict groups.
        let topic = key.name.split(':').next().unwrap_or_default();
        wiring.is_intact = wiring.queue.is_none() || !is_fifo(topic);
    }
    wirings
}

/// Wires topics and subscriptions of one virtual host.
pub(super) struct Wirer<'w> {
    pub(super) shared: &'w Arc<Shared>,
    pub(super) client: &'w Client,
}

impl Wirer<'_> {
    pub(super) async fn wire(&self, key: &SettingKey, wiring: &mut Wiring) -> Result<(), Error> {
        let subscription = self.shared.sns().catalog().of_outbox(key);
        if let Some((topic, subscription)) = subscription {
            wiring
                .replay
                .take_if(|(id, _)| *id != subscription.replay_id || subscription.ended_s.is_some());
            if subscription.ended_s.is_some() {
                return self.drain(&topic, &subscription, wiring).await;
            }
            self.wire_subscription(&topic, &subscription, wiring).await.inspect_err(|error| {
                subscription.status.lock().blocked = Some(error.message.to_string());
            })?;
            return self.start_replay(&subscription, wiring).await;
        }
        let topic = self.shared.sns().catalog().topics.get(key).filter(|t| t.is_fifo()).cloned();
        // Before the intake is opened, so that no message misses the archive.
        self.wire_archive(topic.as_deref(), wiring).await?;
        let Some(topic) = topic else { return self.remove(key, wiring).await };
        let queue = fifo::queue_name(&topic);
        if wiring.queue.as_ref() != Some(&queue) {
            self.remove(key, wiring).await?;
        }
        if wiring.task.as_ref().is_none_or(|task| task.0.is_finished()) {
            apply(self.client, vec![own_queue(&queue)]).await?;
            wiring.queue = Some(queue);
            wiring.task = Some(Task(fifo::start(self.shared, topic).await?));
        }
        Ok(())
    }

    async fn wire_archive(&self, topic: Option<&Topic>, wiring: &mut Wiring) -> Result<(), Error> {
        let wanted = topic.and_then(Topic::archive);
        if let Some(name) = wiring.archive.as_deref().filter(|_| wiring.archive != wanted) {
            let name = name.into();
            let delete = TopologyChange::DeleteQueue { name, if_unused: false, if_empty: false };
            apply(self.client, vec![delete]).await?;
        }
        wiring.archive = wanted;
        if let Some((topic, name)) = topic.zip(wiring.archive.as_deref()) {
            archive::create(self.client, topic, name).await?;
        }
        Ok(())
    }

    /// Call it once the subscription is wired: what the replay does not cover must reach the outbox.
    async fn start_replay(&self, of: &Subscription, wiring: &mut Wiring) -> Result<(), Error> {
        if of.replay_id.is_empty() {
            replay::forget(self.shared, &of.key).await?;
        } else if wiring.replay.is_none() && replay::is_running(self.shared, of) {
            let (shared, key, id) = (Arc::clone(self.shared), of.key.clone(), of.replay_id.clone());
            let task = isthmus_tasks::restarting("sns-replay", move || {
                delivery::replay::run(Arc::clone(&shared), key.clone(), id.clone())
            })
            .spawn();
            wiring.replay = Some((of.replay_id.clone(), Task(task)));
        }
        Ok(())
    }

    async fn remove(&self, key: &SettingKey, wiring: &mut Wiring) -> Result<(), Error> {
        (wiring.task, wiring.replay) = (None, None);
        replay::forget(self.shared, key).await?;
        wiring.bind(self.client, None).await?;
        if let Some(name) = wiring.queue.as_deref().map(Arc::<str>::from) {
            let left = self.backlog(&key.vhost, &name).await?;
            let delete = TopologyChange::DeleteQueue { name, if_unused: false, if_empty: false };
            apply(self.client, vec![delete]).await?;
            if left > 0 {
                self.shared.counts.discard(Discard::Unsubscribed, left);
                tracing::warn!(%key, messages = left, "discarded the backlog of a deleted SNS topic or subscription");
            }
        }
        wiring.queue = None;
        Ok(())
    }

    /// How many messages are in an outbox or an intake.
    async fn backlog(&self, vhost: &Arc<str>, queue: &str) -> Result<u64, CommandError> {
        let (vhost, queue) = (Arc::clone(vhost), queue.to_owned());
        let counted = self.shared.broker.inspect(move |leader| {
            let (status, stats) = leader.dispatcher().queue_status(&vhost, &queue)?;
            // The statistics lack messages that are being requeued, and the ledger lacks transient ones.
            let stored = leader.ledger().queue(status.id)?.runs.len();
            Some(stored.max(stats.ready + stats.unacked + stats.delayed))
        });
        Ok(counted.await.ok_or(CommandError::NotLeader)?.unwrap_or(0))
    }

    /// Unbinds a deleted subscription, and deletes its outbox once that is empty.
    async fn drain(
        &self,
        topic: &Topic,
        subscription: &Subscription,
        wiring: &mut Wiring,
    ) -> Result<(), Error> {
        wiring.bind(self.client, None).await?;
        if self.backlog(&subscription.key.vhost, &subscription.outbox()).await? == 0 {
            return self.remove(&subscription.key, wiring).await;
        }
        self.open_outbox(topic, subscription, wiring).await?;
        Ok(delivery::end_retries(self.client, subscription).await?)
    }

    async fn wire_subscription(
        &self,
        topic: &Topic,
        subscription: &Subscription,
        wiring: &mut Wiring,
    ) -> Result<(), Error> {
        if !subscription.state.is_active() {
            wiring.bind(self.client, None).await?;
            return self.open_outbox(topic, subscription, wiring).await;
        }
        let local = routing::local_queue(self.shared, subscription);
        let (outbox, has_outbox) = (subscription.outbox(), wiring.queue.is_some());
        let plan = routing::plan(self.shared, self.client, topic, subscription).await?;
        let (queue, blocked) = match plan {
            // New messages of a FIFO topic must not overtake those in the outbox, or a replay.
            Plan::Direct
                if topic.is_fifo() && (has_outbox || !subscription.replay_id.is_empty()) =>
            {
                (Some(&*outbox), None)
            }
            Plan::Direct => (local, None),
            Plan::Outbox(why) => (Some(&*outbox), why),
        };
        let mut opened = Ok(());
        if has_outbox || queue == Some(&outbox) {
            opened = self.open_outbox(topic, subscription, wiring).await;
        }
        // Also without an outbox: a binding that is not allowed any more must go.
        let wanted = queue
            .filter(|_| !subscription.is_paused())
            .map(|queue| routing::binding(topic, subscription, queue));
        opened.and(wiring.bind(self.client, wanted).await)?;
        let mut status = subscription.status.lock();
        let blocked = blocked.map(|error| error.message.into_owned());
        if let Some(reason) = blocked.as_ref().filter(|_| blocked != status.blocked) {
            tracing::warn!(
                subscription = subscription.arn,
                reason,
                "SNS subscription is blocked, and gets no messages until the cause is fixed"
            );
        }
        status.blocked = blocked;
        status.lacks_outbox = wiring.queue.is_none();
        status.direct = queue.is_some() && queue == local;
        if status.direct {
            status.last_error = None;
        }
        Ok(())
    }

    async fn open_outbox(
        &self,
        topic: &Topic,
        subscription: &Subscription,
        wiring: &mut Wiring,
    ) -> Result<(), Error> {
        subscription.status.lock().lacks_outbox = false;
        if wiring.is_intact && wiring.queue.is_some() {
            return Ok(());
        }
        let name = subscription.outbox();
        let mut changes = vec![own_queue(&name)];
        if topic.is_fifo() {
            let strict = (attributes::GROUPS.to_owned(), Value::String("strict".to_owned()));
            let (name, attributes) = (name.as_str().into(), Table(vec![strict]));
            changes.push(TopologyChange::SetQueueAttributes { name, attributes });
        }
        apply(self.client, changes).await?;
        wiring.queue = Some(name);
        Ok(())
    }
}
