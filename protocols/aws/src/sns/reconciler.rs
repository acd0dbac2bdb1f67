//! Keeps bindings, outboxes and their tasks in line with the settings, on the leader.
//!
//! Settings are the only truth, so a new leader completes whatever the last one left half done.
//! A direct binding exists only while its deliveries are allowed. Whoever changes a permission or a
//! policy waits for [`Handle::catch_up`] before answering, so no later publish gets past the change.
//!
//! Only the first pass of a term visits every subscription. After that, `causes` finds those that a
//! change concerns, `jobs` schedules them, and `wiring` changes the topology. `outboxes` and `expiry`
//! run beside that.

mod causes;
mod expiry;
mod jobs;
mod outboxes;
#[cfg(test)]
mod tests;
mod wiring;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join, join_all};
use isthmus_broker::{Client, Environment, LeaderService, Settings};
use isthmus_model::{CommandError, SettingKey, SettingKind};
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::MissedTickBehavior;

use self::jobs::{Cause, Jobs, Work};
use self::wiring::{Wirer, Wiring};
use super::catalog::Selection;
use super::service_client;
use crate::common::error::Error;
use crate::common::queue::settings::is_fifo;
use crate::common::shared::Shared;

/// How often failures are retried, and the outboxes of ended subscriptions are looked at.
const TICK: Duration = Duration::from_secs(1);

/// Requests that are accepted at a time.
const REQUESTS_MAX: usize = 1_000;

/// What somebody has changed.
#[derive(Clone, Debug)]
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
    /// FIFO topics whose task has ended.
    stopped: parking_lot::Mutex<BTreeSet<SettingKey>>,
}

impl Default for Handle {
    fn default() -> Handle {
        let (requests, inbox) = mpsc::channel(REQUESTS_MAX);
        Handle { requests, inbox: Mutex::new(inbox), stopped: parking_lot::Mutex::default() }
    }
}

impl Handle {
    /// Waits until the bindings follow a committed change.
    pub(crate) async fn catch_up(&self, changed: Changed) -> Result<(), Error> {
        let (answer, answered) = oneshot::channel();
        self.requests.send((changed, answer)).await.map_err(|_| CommandError::NotLeader)?;
        answered.await.map_err(|_| CommandError::NotLeader)?
    }

    /// Has the task of a FIFO topic started again at the next tick.
    pub(super) fn restart(&self, topic: SettingKey) {
        self.stopped.lock().insert(topic);
    }
}

/// Reconciles during a term, and refuses requests between terms.
pub(crate) struct Reconciler(pub(crate) Arc<Shared>);

impl LeaderService for Reconciler {
    fn name(&self) -> &'static str {
        "sns-routing"
    }

    fn lead<'a>(&'a mut self, _: &'a Environment) -> BoxFuture<'a, ()> {
        let shared = &self.0;
        let reconcile = async move {
            let mut inbox = shared.sns().reconciler.inbox.lock().await;
            loop {
                let Err(error) = serve(shared, &mut inbox).await;
                tracing::debug!(%error, "SNS routing stopped");
                tokio::time::sleep(TICK / 10).await;
            }
        };
        Box::pin(async move {
            // A task of its own, so that deliveries do not wait for a round.
            let owned = Arc::clone(shared);
            let _deliveries = Task(
                isthmus_tasks::restarting("sns-outboxes", move || {
                    outboxes::run(Arc::clone(&owned))
                })
                .spawn(),
            );
            let ((), ()) = join(reconcile, expiry::run(shared)).await;
        })
    }

    fn stand_by(&mut self) -> BoxFuture<'_, ()> {
        let shared = &self.0;
        let refuse = async move {
            let mut inbox = shared.sns().reconciler.inbox.lock().await;
            // A request that is dropped is answered with `NotLeader`.
            while inbox.recv().await.is_some() {}
        };
        Box::pin(async move {
            join(refuse, keep_catalog_current(shared)).await;
        })
    }
}

/// On a standby. Otherwise the first publish after a failover would wait until all settings are parsed.
async fn keep_catalog_current(shared: &Arc<Shared>) {
    let (settings, mut parsed) = (shared.broker.settings(), None);
    loop {
        tokio::time::sleep(TICK).await;
        let version = Some(settings.borrow().version());
        if std::mem::replace(&mut parsed, version) != version {
            let owned = Arc::clone(shared);
            shared.broker.blocking("sns", move || drop(owned.sns().catalog())).await;
        }
    }
}

async fn serve(
    shared: &Arc<Shared>,
    inbox: &mut mpsc::Receiver<Request>,
) -> Result<!, CommandError> {
    let (mut settings, notices) = (shared.broker.settings(), shared.broker.queue_notices());
    notices.keep_redefined();
    shared.requesting_queues.reset();
    let at_start = settings.borrow_and_update().clone();
    let mut term = Term::begin(shared, at_start).await?;
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let mut requests = Vec::new();
        tokio::select! {
            biased;
            _ = ticks.tick() => term.retry(),
            _ = inbox.recv_many(&mut requests, REQUESTS_MAX) => {}
            Ok(()) = settings.changed() => {}
            () = notices.redefined.wait() => {}
            () = tokio::task::yield_now(), if !term.jobs.is_empty() => {}
        }
        // After the requests were read, so that their changes are among these.
        let now = settings.borrow_and_update().clone();
        term.follow(now);
        term.accept(requests);
        term.reconcile().await?;
    }
}

/// A task that ends when this is dropped.
struct Task(JoinHandle<()>);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The reconciler's state while this node leads.
struct Term<'t> {
    shared: &'t Arc<Shared>,
    settings: Settings,
    wirings: BTreeMap<SettingKey, Wiring>,
    jobs: Jobs<Request>,
    /// What is tried again at the next tick.
    failed: BTreeMap<SettingKey, Error>,
}

impl<'t> Term<'t> {
    /// Finds what earlier leaders have made, and plans the first pass.
    async fn begin(shared: &'t Arc<Shared>, settings: Settings) -> Result<Term<'t>, CommandError> {
        let topology = shared.broker.inspect(|leader| leader.dispatcher().topology().clone()).await;
        let topology = topology.ok_or(CommandError::NotLeader)?;
        let (owned, snapshot) = (Arc::clone(shared), settings.clone());
        // The exchange may have millions of bindings.
        let found = shared.broker.blocking("sns", move || {
            let topics = snapshot.of_kind(SettingKind::Topic).map(|(key, _)| key);
            let mut keys: Vec<_> = topics.filter(|key| is_fifo(&key.name)).cloned().collect();
            let wirings = wiring::existing(&owned, &topology, &keys);
            let is_stray = |key: &&SettingKey| {
                key.kind == SettingKind::Subscription
                    && owned.sns().catalog().any_subscription(key).is_none()
            };
            keys.extend(wirings.keys().filter(is_stray).cloned());
            (wirings, keys)
        });
        let (wirings, keys) = found.await.ok_or(CommandError::NotLeader)?;
        let mut jobs = Jobs::new();
        jobs.add(Cause::Start, keys.into_iter().map(Work::Key).chain([Selection::All.into()]));
        Ok(Term { shared, settings, wirings, jobs, failed: BTreeMap::new() })
    }

    /// Adds the jobs for what has changed up to `now`.
    fn follow(&mut self, now: Settings) {
        let (Shared { broker, accounts, .. }, sns) = (&**self.shared, self.shared.sns());
        causes::follow_settings(&mut self.jobs, &self.settings, &now);
        self.settings = now;
        let queues = broker.queue_notices().redefined.take();
        // These notices have only one reader.
        self.shared.requesting_queues.note(&queues);
        let work = queues.iter().filter_map(|one| causes::of_queue(&sns.catalog(), accounts, one));
        self.jobs.add(Cause::Queues, work);
    }

    /// Adds a job for what has failed, has stopped or is being drained, unless the last one is unfinished.
    fn retry(&mut self) {
        if self.jobs.has(&Cause::Retry) {
            return;
        }
        let mut keys = std::mem::take(&mut *self.shared.sns().reconciler.stopped.lock());
        keys.extend(self.failed.keys().cloned());
        let catalog = self.shared.sns().catalog();
        let draining = catalog.ended.iter().filter(|(_, (_, one))| !one.status.lock().lacks_outbox);
        keys.extend(draining.map(|(key, _)| key.clone()));
        drop(catalog);
        self.jobs.add(Cause::Retry, keys.into_iter().map(Work::Key));
    }

    fn accept(&mut self, requests: Vec<Request>) {
        // The first pass may not have come to them, and a FIFO topic may lack its task.
        let named = requests.iter().filter_map(|(changed, _)| match changed {
            Changed::Setting(key) => Some(Work::Key(key.clone())),
            Changed::Settings | Changed::Queues => None,
        });
        self.jobs.add(Cause::Objects, named);
        for request in requests {
            if let Some(request) = self.jobs.wait(&request.0.clone(), request) {
                self.answer(request);
            }
        }
    }

    fn answer(&self, (changed, answer): Request) {
        let error = match changed {
            Changed::Setting(key) => self.failed.get(&key).cloned(),
            Changed::Settings | Changed::Queues => None,
        };
        // The client may have gone.
        answer.send(error.map_or(Ok(()), Err)).ok();
    }

    /// Wires one round of the jobs, and answers those who have waited for it.
    async fn reconcile(&mut self) -> Result<(), CommandError> {
        let round = self.jobs.next_round(&self.shared.sns().catalog());
        let mut work = Vec::with_capacity(round.len());
        for (key, is_in_doubt) in round {
            let mut wiring = self.wirings.remove(&key).unwrap_or_default();
            wiring.is_intact &= !is_in_doubt;
            work.push((key, wiring));
        }
        let clients = self.clients(work.iter().map(|(key, _)| &key.vhost).collect()).await?;
        let shared = self.shared;
        let mut wires = Vec::with_capacity(work.len());
        for (key, wiring) in &mut work {
            let client = clients.get(&key.vhost);
            wires.push(async move {
                let Some(client) = client else {
                    // The virtual host is gone, with everything in it.
                    *wiring = Wiring::default();
                    return Ok(());
                };
                Wirer { shared, client }.wire(key, wiring).await
            });
        }
        let results = join_all(wires).await;
        for ((key, wiring), result) in work.into_iter().zip(results) {
            self.record(key, wiring, result)?;
        }
        self.jobs.end_round().into_iter().for_each(|request| self.answer(request));
        Ok(())
    }

    /// A session in each of `vhosts` that exists.
    async fn clients(
        &self,
        vhosts: BTreeSet<&Arc<str>>,
    ) -> Result<BTreeMap<Arc<str>, Client>, CommandError> {
        let mut clients = BTreeMap::new();
        for vhost in vhosts {
            match service_client(&self.shared.broker, vhost).await {
                Err(CommandError::NotLeader) => return Err(CommandError::NotLeader),
                opened => clients.extend(opened.ok().map(|client| (Arc::clone(vhost), client))),
            }
        }
        Ok(clients)
    }

    fn record(
        &mut self,
        key: SettingKey,
        mut wiring: Wiring,
        result: Result<(), Error>,
    ) -> Result<(), CommandError> {
        let has_failed = self.failed.remove(&key).is_some();
        wiring.is_intact = result.is_ok();
        if let Err(error) = result {
            if error == CommandError::NotLeader.into() {
                return Err(CommandError::NotLeader);
            }
            if !has_failed {
                tracing::warn!(%key, reason = &*error.message, "cannot update the routing of an SNS subscription or topic; retrying every second");
            }
            self.failed.insert(key.clone(), error);
        }
        if !wiring.is_empty() {
            self.wirings.insert(key, wiring);
        } else if wiring.is_intact
            && let Some((_, ended)) = self.shared.sns().catalog().ended.get(&key)
        {
            // So that its record is removed.
            ended.status.lock().lacks_outbox = true;
        }
        Ok(())
    }
}
