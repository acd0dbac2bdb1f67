//! Keeps one worker for each bridge while this node leads.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use isthmus_aws_mapping::forward::Notifications;
use isthmus_broker::{Broker, Environment, LeaderService, ServiceRunner, User};
use isthmus_outbound::Network;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::Instrument;

use crate::aws::outbound::late_ids;
use crate::config::Config;
use crate::index::{Index, changed_bridges};
use crate::meter::{Meter, State};
use crate::migration::compare::Comparisons;
use crate::migration::rehearsal::Rehearsals;
use crate::migration::survey::Surveys;
use crate::remote::Trust;
use crate::sharded::checkpoint;
use crate::stored::{Key, Mode, Owner, Plan};
use crate::worker::Worker;

/// How long a broker that stops waits for its bridges.
const STOP_TIMEOUT: Duration = Duration::from_secs(4);

/// How often all bridges are compared with their definitions, whatever has changed.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(5);

/// How often expired deduplication ids are removed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);

/// Gives the broker's own user of a name. One that does not exist has no tags and no permissions.
pub type Users = Box<dyn Fn(&str) -> Arc<dyn User> + Send + Sync>;

/// What all bridges share.
pub(crate) struct Shared {
    pub(crate) broker: Broker,
    pub(crate) env: Environment,
    pub(crate) config: Config,
    pub(crate) network: Network,
    pub(crate) users: Users,
    pub(crate) message_bytes_max: u64,
    /// Knows the envelopes of SNS notifications.
    pub(crate) endpoint: OnceLock<Box<dyn Notifications>>,
    /// Held while a bridge's setting is read, changed and written back.
    pub(crate) changing: tokio::sync::Mutex<()>,
    /// Held while a part of an MQTT import is stored.
    pub(crate) importing: tokio::sync::Mutex<()>,
    pub(crate) index: Mutex<Index>,
    pub(crate) surveys: Surveys,
    pub(crate) comparisons: Comparisons,
}

impl Shared {
    /// `None` if the owner may not have bridges.
    pub(crate) fn trust(&self, owner: &Owner) -> Option<Trust> {
        match owner {
            Owner::Nobody => None,
            Owner::File => Some(Trust::File),
            Owner::User(name) => Trust::of(&*(self.users)(name)),
            Owner::ExternalAdministrator(_) => Some(Trust::Administrator),
        }
    }
}

/// A bridge and its worker. Dropping it ends the worker at once.
struct Slot {
    /// `None` while a deleted bridge is cleaned up.
    plan: Option<Plan>,
    trust: Option<Trust>,
    /// The revision of the secrets that its definition names.
    secrets: u64,
    meter: Arc<Meter>,
    stop: watch::Sender<bool>,
    task: JoinSet<()>,
}

impl Slot {
    fn has_panicked(&mut self) -> bool {
        self.task.try_join_next().is_some_and(|ended| ended.is_err())
    }

    /// Lets the worker settle what is under way, and waits for it.
    async fn stop(&mut self) {
        self.stop.send_replace(true);
        self.task.join_next().await;
    }
}

/// Removes `only` these entries, or else all.
fn take_entries<T>(all: &mut BTreeMap<Key, T>, only: Option<&[Key]>) -> BTreeMap<Key, T> {
    match only {
        Some(keys) => keys.iter().filter_map(|key| all.remove_entry(key)).collect(),
        None => std::mem::take(all),
    }
}

/// Reconciles the workers with the definitions during a term, and ends them after it.
struct Supervisor(Arc<Bridges>);

impl LeaderService for Supervisor {
    fn name(&self) -> &'static str {
        "bridges"
    }

    fn lead<'a>(&'a mut self, _: &'a Environment) -> BoxFuture<'a, ()> {
        Box::pin(async {
            let mut settings = self.0.shared.broker.settings();
            // If this fails, the next leader tries again.
            checkpoint::remove_orphans(&self.0.shared).await.ok();
            let mut swept_at = Instant::now();
            // The settings of the last round, and when all bridges were last reconciled.
            let (mut seen, mut reconciled_at) = (None, Instant::now());
            loop {
                let (began, now) = (Instant::now(), settings.borrow_and_update().clone());
                let recent = seen.take().filter(|_| reconciled_at.elapsed() < RECONCILE_INTERVAL);
                let only = recent.and_then(|seen| changed_bridges(&now, &seen));
                self.0.reconcile_only(only.as_deref(), None);
                seen = Some(now);
                if only.is_none() {
                    reconciled_at = began;
                }
                // If this fails, the next round tries again.
                self.0.review_topic_moves().await.ok();
                let took = began.elapsed();
                if swept_at.elapsed() >= SWEEP_INTERVAL {
                    late_ids::remove_expired(&self.0.shared).await.ok();
                    swept_at = Instant::now();
                }
                // The directory of users may follow the settings a moment later.
                let changed = tokio::time::timeout(RECONCILE_INTERVAL, settings.changed());
                if matches!(changed.await, Ok(Err(_))) {
                    return;
                }
                // An import changes thousands of settings in a row, and a round may read all bridges.
                let pause = (took * 10).clamp(Duration::from_millis(20), Duration::from_secs(1));
                tokio::time::sleep(pause).await;
            }
        })
    }

    fn step_down(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async { self.0.reconcile() })
    }
}

/// The bridges of a broker.
pub struct Bridges {
    pub(crate) shared: Arc<Shared>,
    pub(crate) rehearsals: Rehearsals,
    /// Whether this node serves clients; set by [`Bridges::start`].
    serves: OnceLock<watch::Receiver<bool>>,
    /// `None` once the broker stops.
    slots: Mutex<Option<BTreeMap<Key, Slot>>>,
    /// Definitions that were replaced or deleted before they had a slot, as by an import at a start.
    replaced: Mutex<BTreeMap<Key, Plan>>,
}

impl Bridges {
    /// Nothing runs before [`Bridges::start`]. No message may be larger than `message_bytes_max`.
    pub fn new(
        broker: Broker,
        env: Environment,
        config: Config,
        network: Network,
        users: Users,
        message_bytes_max: u64,
    ) -> Bridges {
        let shared = Shared {
            broker,
            env,
            config,
            network,
            users,
            message_bytes_max,
            endpoint: OnceLock::new(),
            changing: tokio::sync::Mutex::default(),
            importing: tokio::sync::Mutex::default(),
            index: Mutex::default(),
            surveys: Surveys::default(),
            comparisons: Comparisons::default(),
        };
        Bridges {
            shared: Arc::new(shared),
            rehearsals: Rehearsals::default(),
            serves: OnceLock::new(),
            slots: Mutex::new(Some(BTreeMap::new())),
            replaced: Mutex::default(),
        }
    }

    /// Says who serves SNS. Only the first call has an effect.
    pub fn set_endpoint(&self, endpoint: impl Notifications + 'static) {
        self.shared.endpoint.set(Box::new(endpoint)).ok();
    }

    /// Runs the bridges whenever this node leads and `serves` clients. Before that, a bridge could
    /// declare a queue that the first definitions declare with other arguments.
    pub fn start(self: Arc<Self>, runner: &mut ServiceRunner, serves: watch::Receiver<bool>) {
        self.serves.get_or_init(|| serves.clone());
        runner.start_when(serves, Supervisor(self));
    }

    /// Stops all bridges for good, after they have settled what is under way.
    #[inline(never)]
    pub fn stop(&self) -> BoxFuture<'static, ()> {
        let mut slots = self.slots.lock().take().unwrap_or_default();
        Box::pin(async move {
            tokio::time::timeout(STOP_TIMEOUT, join_all(slots.values_mut().map(Slot::stop)))
                .await
                .ok();
        })
    }

    /// Has the next reconciliation retire `old`, also if it has not run in this term.
    pub(crate) fn note_replaced(&self, key: &Key, old: Plan) {
        self.replaced.lock().entry(key.clone()).or_insert(old);
    }

    /// Starts and stops workers until they match the definitions.
    pub(crate) fn reconcile(&self) {
        self.reconcile_only(None, None);
    }

    /// The same for `only` these bridges, if any are given. `restarted` gets a new worker anyway.
    pub(crate) fn reconcile_only(&self, only: Option<&[Key]>, restarted: Option<&Key>) {
        let mut slots = self.slots.lock();
        let Some(slots) = slots.as_mut() else { return };
        let mut before = take_entries(slots, only);
        // The management API calls this too, so it cannot rely on the runner having caught up.
        let serves = self.serves.get().is_some_and(|serves| *serves.borrow());
        if !serves || !*self.shared.broker.leads().borrow() {
            return;
        }
        for (key, plan) in take_entries(&mut self.replaced.lock(), only) {
            let meter = Arc::new(Meter::new(self.shared.env.clone()));
            let (plan, stop, task) = (Some(plan), watch::Sender::new(true), JoinSet::new());
            before.entry(key).or_insert(Slot { plan, trust: None, secrets: 0, meter, stop, task });
        }
        let plan_of = |key: &Key| Some((key.clone(), self.shared.plan(key)?));
        let plans = only
            .map_or_else(|| self.shared.plans(), |keys| keys.iter().filter_map(plan_of).collect());
        for (key, mut plan) in plans {
            if self.shared.is_paused_by_restore(&plan) && plan.mode.moves_messages() {
                plan.mode = Mode::Paused;
            }
            let is_current = |slot: &Slot| {
                slot.plan.as_ref().is_some_and(|old| old.is_same(&plan) && old.mode == plan.mode)
                    && slot.trust == self.shared.trust(&plan.owner)
                    && slot.secrets == self.shared.config.secrets.revision_of(&plan.value)
            };
            let mut old = before.remove(&key);
            let restarts = restarted == Some(&key) || old.as_mut().is_some_and(Slot::has_panicked);
            let slot = match old {
                Some(slot) if is_current(&slot) && !restarts => slot,
                old => self.replace(&key, old, Some(plan)),
            };
            slots.insert(key, slot);
        }
        for (key, mut slot) in before {
            if slot.plan.is_some() {
                slot = self.replace(&key, Some(slot), None);
            }
            if slot.task.try_join_next().is_none() {
                slots.insert(key, slot);
            }
        }
    }

    /// The new worker waits for the old one, so that a bridge never runs twice.
    fn replace(&self, key: &Key, old: Option<Slot>, plan: Option<Plan>) -> Slot {
        let kept = old.as_ref().filter(|old| old.plan.is_some());
        let meter = kept.map_or_else(
            || Arc::new(Meter::new(self.shared.env.clone())),
            |old| Arc::clone(&old.meter),
        );
        let state = match plan.as_ref().map(|plan| plan.mode) {
            Some(Mode::Paused) => State::Paused,
            Some(Mode::Drained) => State::Drained,
            _ => State::Starting,
        };
        // A bridge shows as paused only once it has stopped.
        if kept.is_none() || state == State::Starting {
            meter.rest(state);
        }
        // Before the worker reads them, so that no reload is missed.
        let secrets =
            plan.as_ref().map_or(0, |it| self.shared.config.secrets.revision_of(&it.value));
        let (stop, stopped) = watch::channel(false);
        let worker = Worker {
            shared: Arc::clone(&self.shared),
            key: key.clone(),
            meter: Arc::clone(&meter),
        };
        let next = plan.clone();
        let restored = plan.clone().filter(|plan| self.shared.is_paused_by_restore(plan));
        let work = async move {
            if let Some(mut old) = old {
                old.stop().await;
                worker.meter.rest(state);
                if let Some(old) = &old.plan {
                    worker.retire(old, next.as_ref()).await;
                }
            }
            if let Some(plan) = restored {
                // If this node no longer leads, the next leader does it.
                worker.forget_frontier(&plan).await.ok();
            }
            if let Some(plan) = &next {
                // Opening the source tries again.
                worker.load_tally(plan).await.ok();
            }
            if let Some(plan) = next.filter(|plan| plan.mode.moves_messages()) {
                worker.run(&plan, stopped).await;
            }
        };
        let mut task = JoinSet::new();
        isthmus_tasks::reported("bridge-slot", work.instrument(
            tracing::warn_span!(parent: None, "bridge", vhost = &*key.vhost, bridge = &*key.name),
        )).spawn_in(&mut task);
        let trust = plan.as_ref().and_then(|plan| self.shared.trust(&plan.owner));
        Slot { plan, trust, secrets, meter, stop, task }
    }

    /// Every bridge with its statistics. None where this node does not lead.
    pub(crate) fn running(&self) -> Vec<(Key, Plan, Arc<Meter>)> {
        self.running_only(None)
    }

    /// The same for `only` these bridges, if any are given.
    pub(crate) fn running_only(&self, only: Option<&[Key]>) -> Vec<(Key, Plan, Arc<Meter>)> {
        self.reconcile_only(only, None);
        let slots = self.slots.lock();
        let Some(slots) = slots.as_ref() else { return Vec::new() };
        let each = |(key, slot): (&Key, &Slot)| {
            Some((key.clone(), slot.plan.clone()?, Arc::clone(&slot.meter)))
        };
        match only {
            Some(keys) => keys.iter().filter_map(|key| each(slots.get_key_value(key)?)).collect(),
            None => slots.iter().filter_map(each).collect(),
        }
    }

    /// What `look` finds in each bridge, without waiting for changes that are not applied yet.
    pub(crate) fn each_meter<T>(&self, look: impl Fn(&Key, &Meter) -> T) -> Vec<T> {
        let slots = self.slots.lock();
        let existing = slots.iter().flatten().filter(|(_, slot)| slot.plan.is_some());
        existing.map(|(key, slot)| look(key, &slot.meter)).collect()
    }
}
