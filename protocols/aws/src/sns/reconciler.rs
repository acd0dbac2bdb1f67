//! Keeps bindings, outboxes and their tasks in line with the settings, on the leader.
//!
//! Settings are the only truth, so a new leader completes whatever the last one left half done.
//! A direct binding exists only while its deliveries are allowed. Whoever changes a permission or a
//! policy waits for [`Handle::catch_up`] before answering, so no later publish gets past the change.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use isthmus_broker::{Client, Environment, FORMAT_4, Leader, LeaderService, Settings, Topology};
use isthmus_model::{
    BindingDef, CommandError, QueueId, SettingKey, SettingKind, Table, TopologyChange, Value,
    attributes, binding,
};
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::MissedTickBehavior;

use super::actor::stored_subscriber;
use super::catalog::changed_keys;
use super::changes::Change;
use super::routing::{self, Plan, SUBSCRIPTION};
use super::subscription::Subscription;
use super::topic::Topic;
use super::{EXCHANGE, QUEUE_PREFIX, apply, delivery, ended, fifo, own_queue, service_client};
use crate::endpoint::Shared;
use crate::error::Error;
use crate::stats::Discard;

/// How often subscribed queues are looked at, which other protocols may delete and declare.
const TICK: Duration = Duration::from_secs(1);

/// Queues that are looked at in one turn.
const SLICE: usize = 1_000;

/// Subscriptions that are wired at a time, so that they share the log's syncs.
const CONCURRENCY: usize = 128;

/// What somebody has changed.
#[derive(Debug)]
pub(crate) enum Changed {
    /// Any settings.
    Settings,
    /// This topic or subscription. The answer says whether it works.
    Setting(SettingKey),
    /// Queues, or their attributes.
    Queues,
}

type Request = (Changed, oneshot::Sender<Result<(), Error>>);

/// The way to the reconciler.
pub(crate) struct Handle {
    requests: mpsc::Sender<Request>,
    /// Locked by the [`Reconciler`].
    inbox: Mutex<mpsc::Receiver<Request>>,
}

impl Default for Handle {
    fn default() -> Handle {
        let (requests, inbox) = mpsc::channel(SLICE);
        Handle { requests, inbox: Mutex::new(inbox) }
    }
}

impl Handle {
    /// Waits until the bindings follow everything that is committed.
    pub(crate) async fn catch_up(&self, changed: Changed) -> Result<(), Error> {
        let (answer, answered) = oneshot::channel();
        self.requests.send((changed, answer)).await.map_err(|_| CommandError::NotLeader)?;
        answered.await.map_err(|_| CommandError::NotLeader)?
    }
}

/// Reconciles during a term, and refuses requests between terms.
pub(crate) struct Reconciler(pub(crate) Arc<Shared>);

impl LeaderService for Reconciler {
    fn lead<'a>(&'a mut self, env: &'a Environment) -> BoxFuture<'a, ()> {
        Box::pin(async {
            let mut inbox = self.0.sns.reconciler.inbox.lock().await;
            loop {
                let Err(error) = serve(&self.0, env, &mut inbox).await;
                tracing::debug!(%error, "SNS deliveries stopped");
                tokio::time::sleep(TICK / 10).await;
            }
        })
    }

    fn stand_by(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            let mut inbox = self.0.sns.reconciler.inbox.lock().await;
            // A request that is dropped is answered with `NotLeader`.
            while inbox.recv().await.is_some() {}
        })
    }
}

async fn serve(
    shared: &Arc<Shared>,
    env: &Environment,
    inbox: &mut mpsc::Receiver<Request>,
) -> Result<Infallible, CommandError> {
    let mut settings = shared.broker.settings();
    let mut term = Term::begin(shared).await?;
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let mut requests = Vec::new();
        let is_tick = tokio::select! {
            biased;
            _ = ticks.tick() => true,
            _ = inbox.recv_many(&mut requests, SLICE) => false,
            Ok(()) = settings.changed() => false,
        };
        let now = settings.borrow_and_update().clone();
        term.follow(now);
        if is_tick || requests.iter().any(|(changed, _)| matches!(changed, Changed::Queues)) {
            term.look_for_changes().await?;
        }
        if is_tick {
            term.expire(env).await;
            term.dirty.extend(shared.sns.catalog().ended.keys().cloned());
        }
        for (changed, _) in &requests {
            if let Changed::Setting(key) = changed {
                term.dirty.insert(key.clone());
            }
        }
        term.reconcile().await?;
        for (changed, answer) in requests {
            let error = match changed {
                Changed::Setting(key) => term.failed.get(&key).cloned(),
                Changed::Settings | Changed::Queues => None,
            };
            // The client may have gone.
            answer.send(error.map_or(Ok(()), Err)).ok();
        }
    }
}

/// A task that ends when this is dropped.
struct Task(JoinHandle<()>);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The id and the attributes of a durable queue; `None` if there is none.
type Version = Option<(QueueId, Arc<Table>)>;

fn version(leader: &Leader<'_>, vhost: &str, queue: &str) -> Version {
    let id = leader.ledger().topology().queue(vhost, queue).ok()?.id;
    Some((id, Arc::clone(&leader.ledger().queue(id)?.attributes)))
}

/// How many messages are in an outbox or an intake.
async fn backlog(shared: &Shared, vhost: &Arc<str>, queue: &str) -> Result<u64, CommandError> {
    let (vhost, queue) = (Arc::clone(vhost), queue.to_owned());
    let counted = shared.broker.inspect(move |leader| {
        let (_, figures) = leader.dispatcher().queue_status(&vhost, &queue)?;
        // The figures lack messages that are being requeued, and the ledger lacks transient ones.
        let stored = leader.ledger().queue(version(leader, &vhost, &queue)?.0)?.runs.len();
        Some(stored.max(figures.ready + figures.unacked + figures.delayed))
    });
    Ok(counted.await.ok_or(CommandError::NotLeader)?.unwrap_or(0))
}

/// What exists for a subscription or a FIFO topic.
#[derive(Default)]
struct Wiring {
    /// One, unless a change was interrupted.
    bindings: Vec<BindingDef>,
    /// Its outbox or intake. It stays once it was needed, because messages may be on their way there.
    queue: Option<String>,
    /// Empties that queue.
    task: Option<Task>,
    /// The subscribed queue, as it was when the binding was planned.
    target: Option<(Arc<str>, Version)>,
}

impl Wiring {
    fn is_running(&self) -> bool {
        self.task.as_ref().is_some_and(|task| !task.0.is_finished())
    }

    /// Replaces its bindings by `wanted`.
    async fn bind(&mut self, client: &Client, wanted: Option<BindingDef>) -> Result<(), Error> {
        self.bindings.retain(|binding| Some(binding) != wanted.as_ref());
        let unbind = self.bindings.iter().cloned().map(TopologyChange::Unbind);
        let changes = wanted.clone().map(TopologyChange::Bind).into_iter().chain(unbind).collect();
        self.bindings.extend(wanted.clone());
        apply(client, changes).await?;
        self.bindings = Vec::from_iter(wanted);
        Ok(())
    }

    async fn remove(
        &mut self,
        shared: &Shared,
        client: &Client,
        key: &SettingKey,
    ) -> Result<(), Error> {
        (self.task, self.target) = (None, None);
        self.bind(client, None).await?;
        if let Some(name) = self.queue.as_deref().map(Arc::<str>::from) {
            let left = backlog(shared, &key.vhost, &name).await?;
            let delete = TopologyChange::DeleteQueue { name, if_unused: false, if_empty: false };
            apply(client, vec![delete]).await?;
            if left > 0 {
                shared.counts.discard(Discard::Unsubscribed, left);
                tracing::warn!(%key, messages = left, "discarded the backlog of a deleted SNS topic or subscription");
            }
        }
        self.queue = None;
        Ok(())
    }
}

/// The reconciler's state while this node leads.
struct Term<'t> {
    shared: &'t Arc<Shared>,
    settings: Settings,
    /// The format of the log, on which the marks of bindings depend.
    format: u32,
    wirings: BTreeMap<SettingKey, Wiring>,
    dirty: BTreeSet<SettingKey>,
    /// What is tried again at the next tick.
    failed: BTreeMap<SettingKey, Error>,
}

impl<'t> Term<'t> {
    /// Finds what earlier leaders have made.
    async fn begin(shared: &'t Arc<Shared>) -> Result<Term<'t>, CommandError> {
        let topology = shared.broker.inspect(|leader| leader.dispatcher().topology().clone()).await;
        let (topology, owned) = (topology.ok_or(CommandError::NotLeader)?, Arc::clone(shared));
        // The exchange may have millions of bindings of other protocols.
        let found = shared.broker.blocking("sns", move || existing(&owned, &topology)).await;
        let wirings = found.ok_or(CommandError::NotLeader)?;
        let dirty = wirings.keys().cloned().collect();
        let (settings, format) = (Settings::default(), 0);
        Ok(Term { shared, settings, format, wirings, dirty, failed: BTreeMap::new() })
    }

    /// Marks what the changes up to `now` concern.
    fn follow(&mut self, now: Settings) {
        let format = self.shared.broker.format().in_use;
        let mut concerns_all = std::mem::replace(&mut self.format, format) != format;
        let catalog = self.shared.sns.catalog();
        let (mut users, mut vhosts) = (BTreeSet::new(), BTreeSet::new());
        for key in changed_keys(&self.settings, &now) {
            match key.kind {
                SettingKind::Subscription => {
                    self.dirty.insert(key.clone());
                }
                SettingKind::Topic => {
                    self.dirty.insert(key.clone());
                    self.dirty.extend(catalog.of_topic(key).map(|found| found.key.clone()));
                }
                SettingKind::User
                | SettingKind::Permission
                | SettingKind::TopicPermission
                | SettingKind::IdentityPolicy => {
                    users.insert(&*key.name);
                }
                SettingKind::Policy | SettingKind::OperatorPolicy => {
                    vhosts.insert(&key.vhost);
                }
                SettingKind::Role => concerns_all = true,
                _ => {}
            }
        }
        if concerns_all || !users.is_empty() || !vhosts.is_empty() {
            let all: Vec<_> = catalog.subscriptions.values().cloned().collect();
            // Publishers wait for this lock.
            drop(catalog);
            // A role can have the permissions of a user other than the subscriber.
            let mut of_roles =
                now.of_kind(SettingKind::Role).filter_map(|(_, role)| role.get("user")?.as_str());
            concerns_all |= of_roles.any(|user| users.contains(user));
            let concerned = all.iter().filter(|one| {
                concerns_all
                    || vhosts.contains(&one.key.vhost)
                    || stored_subscriber(&one.subscriber)
                        .is_ok_and(|who| users.contains(who.user()))
            });
            self.dirty.extend(concerned.map(|one| one.key.clone()));
        }
        self.settings = now;
    }

    /// Marks what has failed, whose task has ended, or whose queue is not as it was.
    async fn look_for_changes(&mut self) -> Result<(), CommandError> {
        self.dirty.extend(self.failed.keys().cloned());
        let mut targets = Vec::new();
        for (key, wiring) in &self.wirings {
            if wiring.queue.is_some() && !wiring.is_running() {
                self.dirty.insert(key.clone());
            }
            targets.extend(wiring.target.clone().map(|target| (key.clone(), target)));
        }
        while !targets.is_empty() {
            let mut slice = targets.split_off(targets.len().saturating_sub(SLICE));
            let changed = self.shared.broker.inspect(move |leader| {
                let identity = |of: &Version| of.as_ref().map(|(id, set)| (*id, Arc::as_ptr(set)));
                slice.retain(|(key, (queue, before))| {
                    identity(&version(leader, &key.vhost, queue)) != identity(before)
                });
                slice
            });
            let changed = changed.await.ok_or(CommandError::NotLeader)?;
            self.dirty.extend(changed.into_iter().map(|(key, _)| key));
        }
        Ok(())
    }

    /// Removes subscriptions that nobody has confirmed in time, and records of ended ones that are
    /// drained or were restored.
    async fn expire(&self, env: &Environment) {
        let expired = || -> Vec<_> {
            let (catalog, now_s) = (self.shared.sns.catalog(), env.now_s());
            let expired = catalog.subscriptions.values().filter(|found| found.has_expired(now_s));
            let obsolete = catalog.ended.keys().filter(|key| {
                !self.wirings.contains_key(key) || catalog.subscriptions.contains_key(key)
            });
            let keys =
                expired.map(|found| found.key.clone()).chain(obsolete.map(ended::record_key));
            keys.map(|key| (key, None)).collect()
        };
        if !expired().is_empty()
            && let Err(error) = Change::begin(self.shared, None).await.write(expired()).await
        {
            tracing::debug!(reason = %error.message, "removing expired SNS subscriptions failed");
        }
    }

    async fn reconcile(&mut self) -> Result<(), CommandError> {
        while !self.dirty.is_empty() {
            let keys = std::iter::from_fn(|| self.dirty.pop_first()).take(CONCURRENCY);
            let mut work: Vec<_> =
                keys.map(|key| (self.wirings.remove(&key).unwrap_or_default(), key)).collect();
            let wiring: Vec<_> =
                work.iter_mut().map(|(wiring, key)| self.wire(key, wiring)).collect();
            let results = join_all(wiring).await;
            for ((wiring, key), result) in work.into_iter().zip(results) {
                let has_failed = self.failed.remove(&key).is_some();
                if let Err(error) = result {
                    if error == CommandError::NotLeader.into() {
                        return Err(CommandError::NotLeader);
                    }
                    if !has_failed {
                        let reason = &*error.message;
                        tracing::warn!(%key, reason, "SNS routing failed; retrying");
                    }
                    self.failed.insert(key.clone(), error);
                }
                if wiring.queue.is_some() || !wiring.bindings.is_empty() {
                    self.wirings.insert(key, wiring);
                }
            }
        }
        Ok(())
    }

    async fn wire(&self, key: &SettingKey, wiring: &mut Wiring) -> Result<(), Error> {
        let client = &match service_client(&self.shared.broker, &key.vhost).await {
            // The virtual host is gone, with everything in it.
            Err(error) if error != CommandError::NotLeader => {
                *wiring = Wiring::default();
                return Ok(());
            }
            opened => opened?,
        };
        let subscription = self.shared.sns.catalog().of_outbox(key);
        if let Some((topic, subscription)) = subscription {
            if subscription.ended_s.is_some() {
                return self.drain(client, &topic, &subscription, wiring).await;
            }
            let wired = self.wire_subscription(client, &topic, &subscription, wiring).await;
            return wired.inspect_err(|error| {
                subscription.status.lock().blocked = Some(error.message.to_string());
            });
        }
        let topic = self.shared.sns.catalog().topics.get(key).filter(|t| t.is_fifo()).cloned();
        let Some(topic) = topic else { return wiring.remove(self.shared, client, key).await };
        let queue = fifo::queue_name(&topic);
        if wiring.queue.as_ref() != Some(&queue) {
            wiring.remove(self.shared, client, key).await?;
        }
        if !wiring.is_running() {
            apply(client, vec![own_queue(&queue)]).await?;
            wiring.queue = Some(queue);
            wiring.task = Some(Task(fifo::start(self.shared, topic).await?));
        }
        Ok(())
    }

    /// Unbinds a deleted subscription, and deletes its outbox once that is empty.
    async fn drain(
        &self,
        client: &Client,
        topic: &Topic,
        subscription: &Subscription,
        wiring: &mut Wiring,
    ) -> Result<(), Error> {
        wiring.target = None;
        wiring.bind(client, None).await?;
        if backlog(self.shared, &subscription.key.vhost, &subscription.outbox()).await? == 0 {
            return wiring.remove(self.shared, client, &subscription.key).await;
        }
        self.open_outbox(client, topic, subscription, wiring).await?;
        Ok(delivery::end_retries(client, subscription).await?)
    }

    async fn wire_subscription(
        &self,
        client: &Client,
        topic: &Topic,
        subscription: &Subscription,
        wiring: &mut Wiring,
    ) -> Result<(), Error> {
        if !subscription.state.is_active() {
            wiring.bind(client, None).await?;
            return self.open_outbox(client, topic, subscription, wiring).await;
        }
        let local = routing::local_queue(self.shared, subscription);
        if let Some(name) = local.map(Arc::<str>::from) {
            // Before the plan is made, so that a change in between is noticed.
            let vhost = Arc::clone(&subscription.key.vhost);
            let look =
                move |leader: &Leader<'_>| (Arc::clone(&name), version(leader, &vhost, &name));
            wiring.target = self.shared.broker.inspect(look).await;
        }
        let (outbox, has_outbox) = (subscription.outbox(), wiring.queue.is_some());
        let (queue, blocked) = match routing::plan(self.shared, client, topic, subscription).await?
        {
            // New messages of a FIFO topic must not overtake those in the outbox.
            Plan::Direct if topic.is_fifo() && has_outbox => (Some(&*outbox), None),
            Plan::Direct => (local, None),
            Plan::Outbox(why) => (Some(&*outbox), why),
            Plan::Nowhere(why) => (None, Some(why)),
        };
        let mut opened = Ok(());
        if has_outbox || queue == Some(&outbox) {
            opened = self.open_outbox(client, topic, subscription, wiring).await;
        }
        // Also without an outbox: a binding that is not allowed any more must go.
        let wanted = queue
            .map(|queue| routing::binding(topic, subscription, queue, self.format >= FORMAT_4));
        opened.and(wiring.bind(client, wanted).await)?;
        let mut status = subscription.status.lock();
        let blocked = blocked.map(|error| error.message.into_owned());
        if let Some(reason) = blocked.as_ref().filter(|_| blocked != status.blocked) {
            tracing::warn!(subscription = subscription.arn, reason, "SNS subscription is blocked");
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
        client: &Client,
        topic: &Topic,
        subscription: &Subscription,
        wiring: &mut Wiring,
    ) -> Result<(), Error> {
        if wiring.is_running() {
            return Ok(());
        }
        subscription.status.lock().lacks_outbox = false;
        let name = subscription.outbox();
        let mut changes = vec![own_queue(&name)];
        if topic.is_fifo() {
            let strict = (attributes::GROUPS.to_owned(), Value::String("strict".to_owned()));
            let (name, attributes) = (name.as_str().into(), Table(vec![strict]));
            changes.push(TopologyChange::SetQueueAttributes { name, attributes });
        }
        apply(client, changes).await?;
        let task = tokio::spawn(delivery::run(Arc::clone(self.shared), subscription.key.clone()));
        (wiring.queue, wiring.task) = (Some(name), Some(Task(task)));
        Ok(())
    }
}

/// The bindings and queues of SNS in `topology`, by their owners.
fn existing(shared: &Shared, topology: &Topology) -> BTreeMap<SettingKey, Wiring> {
    let owners: BTreeMap<(Arc<str>, String), SettingKey> = {
        let catalog = shared.sns.catalog();
        let ended = catalog.ended.values().map(|(_, subscription)| subscription);
        let outboxes =
            ended.chain(catalog.subscriptions.values()).map(|s| (s.outbox(), s.key.clone()));
        let intakes = catalog.topics.values().map(|t| (fifo::queue_name(t), t.key.clone()));
        outboxes.chain(intakes).map(|(name, key)| ((Arc::clone(&key.vhost), name), key)).collect()
    };
    let mut wirings: BTreeMap<SettingKey, Wiring> = BTreeMap::new();
    for vhost in topology.vhosts() {
        for found in topology.bindings_from(vhost, EXCHANGE).into_iter().flatten() {
            if let Some(id) = found.arguments.get(SUBSCRIPTION).and_then(Value::as_str)
                && found.arguments.get(binding::MARK).is_some()
            {
                let key = Subscription::key(vhost, &found.routing_key, id);
                wirings.entry(key).or_default().bindings.push(found.clone());
            }
        }
        let names = topology.unsorted_queues(vhost).into_iter().flatten().map(|q| &*q.def.name);
        for name in names.filter(|name| name.starts_with(QUEUE_PREFIX)) {
            // A queue without an owner gets a key that no setting has, and so is deleted.
            let owner = owners.get(&(Arc::clone(vhost), name.to_owned()));
            let key = owner.cloned().unwrap_or_else(|| Subscription::key(vhost, "", name));
            wirings.entry(key).or_default().queue = Some(name.to_owned());
        }
    }
    wirings
}
