//! The leader service. It alone changes the stored migration, one request at a time.

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use isthmus_api::migrations::cutover::{
    MigrationState, MigrationStatus, SwitchBrokers, SwitchCheck, SwitchResult,
};
use isthmus_bridge::Bridges;
use isthmus_bridge::old_broker::{Alignment, OldBroker};
use isthmus_broker::{Broker, Client, Environment, LeaderService, ServiceRunner};
use isthmus_model::{CommandError, SettingKey, Table};
use isthmus_relay::{Admission, Gate, Relay, Upstreams};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep};

use crate::Side;
use crate::backlogs::{end_pause, keep_moving, stops_within};
use crate::brokers::Brokers;
use crate::live::Live;
use crate::planner::plan;
use crate::record::{self, Record};
use crate::snapshot::Backlog;
use crate::stage::Stage;
use crate::switch::{Decision, switch};

/// How long a finished migration keeps its passwords, so that the old broker can still be checked.
const CHECKED_FOR_MS: u64 = 30 * 24 * 3_600_000;

/// How often a migration without work looks at its record again, as after a restore was resumed.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);

/// After a pause, clients get this long to reconnect before the remaining backlogs load both brokers.
const RECONNECT_WITHIN: Duration = Duration::from_secs(1);

/// A request for a switch stops waiting for its backlogs when they have failed for this long.
const FAILING_MAX: Duration = Duration::from_secs(20);

/// What the service does between two stretches of background work.
type Request = Box<dyn for<'a> FnOnce(&'a Coordinator) -> BoxFuture<'a, ()> + Send>;

/// What is derived from the stored record, which changes rarely and is needed for each client.
#[derive(Clone)]
struct Current {
    stored: Arc<Table>,
    record: Arc<Record>,
    old: Arc<OldBroker>,
    admission: Admission,
}

/// What the leader has seen in this term.
#[derive(Default)]
pub(crate) struct Progress {
    pub(crate) remaining: Option<u64>,
    pub(crate) error: Option<String>,
    /// The backlogs that the latest request has counted, until they are moved.
    counted: Option<Vec<Backlog>>,
    /// The messages that were moved during the latest pause, once that has ended.
    moved: Option<u64>,
}

/// The migration of a whole broker.
pub struct Coordinator {
    pub(crate) broker: Broker,
    pub(crate) bridges: Arc<Bridges>,
    pub(crate) relay: Arc<Relay>,
    /// Whether a listener for clients can be reached from other machines.
    pub(crate) has_remote_listener: bool,
    pub(crate) observing: tokio::sync::Mutex<()>,
    pub(crate) progress: Mutex<Progress>,
    key: SettingKey,
    current: Mutex<Option<Current>>,
    /// Set while the service runs.
    requests: Mutex<Option<mpsc::UnboundedSender<Request>>>,
}

pub(crate) fn refused(text: impl Into<String>) -> CommandError {
    CommandError::Precondition(text.into())
}

fn not_running() -> CommandError {
    refused("no migration is running; `isthmus migrate start` starts one")
}

impl Coordinator {
    /// From now on, `relay` admits clients by the stored migration.
    pub fn new(
        broker: Broker,
        bridges: Arc<Bridges>,
        relay: Arc<Relay>,
        has_remote_listener: bool,
    ) -> Arc<Self> {
        let coordinator = Arc::new(Coordinator {
            broker,
            bridges,
            relay,
            has_remote_listener,
            observing: tokio::sync::Mutex::default(),
            progress: Mutex::default(),
            key: record::key(),
            current: Mutex::default(),
            requests: Mutex::default(),
        });
        coordinator.relay.set_gate(Arc::new(WeakGate(Arc::downgrade(&coordinator))));
        coordinator
    }

    /// Runs the migration whenever this node leads and `serves` clients.
    pub fn run(self: Arc<Self>, runner: &mut ServiceRunner, serves: watch::Receiver<bool>) {
        runner.start_when(serves, Service(self));
    }

    pub(crate) fn old_broker(&self, record: &Record) -> Arc<OldBroker> {
        let owner =
            record.external_owner.as_ref().or(record.owner.as_ref()).map_or("", String::as_str);
        let (bridges, address) = (Arc::clone(&self.bridges), record.address.clone());
        Arc::new(OldBroker::new(bridges, address, owner, record.external_owner.is_some()))
    }

    fn admission_of(record: &Record, old: &OldBroker) -> Admission {
        match record.stage.reached() {
            _ if !record.is_running() => Admission::Serve,
            Some(Side::Here) => Admission::Serve,
            Some(Side::Old) => match old.relay_connector() {
                Ok(connector) => Admission::Relay(Arc::new(Upstreams {
                    routes: record.routes.clone(),
                    connector,
                })),
                Err(_) => Admission::Hold,
            },
            None => Admission::Hold,
        }
    }

    /// Fails if the record cannot be read. Either broker may then be in charge, so clients wait.
    fn read(&self) -> Result<Option<Current>, String> {
        let stored = self.broker.settings().borrow().get(&self.key).cloned();
        let Some(stored) = stored else { return Ok(None) };
        let mut current = self.current.lock();
        // The relay's CA file may appear later.
        let is_blocked = |it: &Current| {
            matches!(it.admission, Admission::Hold) && it.record.stage.reached().is_some()
        };
        if current.as_ref().is_none_or(|it| !Arc::ptr_eq(&it.stored, &stored) || is_blocked(it)) {
            let record = Record::read(&self.broker.open_secrets(&self.key, &stored));
            let record = record.map_err(|error| {
                format!(
                    "clients are waiting, because the stored migration cannot be read ({error}); \
                     `isthmus migrate start` replaces it, with the old broker in charge"
                )
            })?;
            let Some(record) = record.map(Arc::new) else { return Ok(None) };
            let is_same = |it: &Record| {
                (&it.address, &it.owner, &it.external_owner)
                    == (&record.address, &record.owner, &record.external_owner)
            };
            let kept = current.take().filter(|it| is_same(&it.record));
            let old = kept.map_or_else(|| self.old_broker(&record), |it| it.old);
            *current =
                Some(Current { admission: Self::admission_of(&record, &old), stored, record, old });
        }
        Ok(current.clone())
    }

    fn current(&self) -> Option<Current> {
        self.read().ok().flatten()
    }

    pub(crate) fn record(&self) -> Option<Arc<Record>> {
        self.current().map(|it| it.record)
    }

    /// Both brokers of the latest migration, also if it is finished.
    pub(crate) fn latest<'a>(&'a self, operator: &'a Client) -> Result<Live<'a>, CommandError> {
        let Current { record, old, .. } = self.read().map_err(refused)?.ok_or_else(not_running)?;
        let record = Mutex::new(Record::clone(&record));
        Ok(Live { coordinator: self, old, operator, record, owner: None })
    }

    /// Both brokers of the migration, if it may move messages.
    pub(crate) fn live<'a>(&'a self, operator: &'a Client) -> Result<Live<'a>, CommandError> {
        let live = self.latest(operator)?;
        let record = live.record.lock().clone();
        if record.is_paused(&self.broker) {
            return Err(refused(
                "the migration is paused after a restore; `isthmus migrate start` resumes it",
            ));
        }
        if record.is_running() { Ok(live) } else { Err(not_running()) }
    }

    /// Has the service run `change` while nothing else happens. It goes on if the caller does not wait.
    pub(crate) async fn exclusively<T: Send + 'static>(
        &self,
        change: impl for<'a> FnOnce(&'a Coordinator) -> BoxFuture<'a, Result<T, CommandError>>
        + Send
        + 'static,
    ) -> Result<T, CommandError> {
        let (reply, replied) = oneshot::channel();
        let request: Request =
            Box::new(move |this| Box::pin(async move { drop(reply.send(change(this).await)) }));
        let sent = self.requests.lock().as_ref().and_then(|it| it.send(request).ok());
        sent.ok_or(CommandError::NotLeader)?;
        replied.await.map_err(|_| CommandError::NotLeader)?
    }

    /// The latest migration. It asks no other broker.
    pub fn status(&self) -> Option<MigrationStatus> {
        let Current { record, old, admission, .. } = match self.read() {
            Ok(current) => current?,
            Err(error) => {
                let (state, error) = (MigrationState::CuttingOver, Some(error));
                return Some(MigrationStatus { state, error, ..MigrationStatus::default() });
            }
        };
        let is_blocked = matches!(admission, Admission::Hold) && record.stage.reached().is_some();
        let unrelayed = is_blocked.then(|| old.relay_connector().err()).flatten();
        let progress = self.progress.lock();
        let error = unrelayed.or_else(|| progress.error.clone()).or_else(|| old.failure());
        Some(MigrationStatus {
            from: record.address.origin.clone(),
            state: record.state(),
            paused: record.is_paused(&self.broker),
            rolled_back: record.is_rolled_back,
            started: record.started_ms,
            finished: record.finished_ms,
            relay: record.routes.clone(),
            relayed_connections: self.relay.open_connections(),
            remaining: progress.remaining.filter(|_| record.is_running()),
            pause_ms: record.latest.pause_ms,
            error: error.filter(|_| record.is_running()),
        })
    }

    /// Refuses manual moves while the old broker is in charge.
    ///
    /// # Errors
    /// If it is, or is changing.
    pub fn check_manual_move(&self) -> Result<(), CommandError> {
        let record = self.read().map_err(refused)?.map(|it| it.record);
        match record.filter(|it| it.is_running() && it.stage.reached() != Some(Side::Here)) {
            Some(record) => Err(refused(format!(
                "{} is in charge, so no client would receive messages that are moved here; use `isthmus \
                 migrate cutover`",
                record.address.origin
            ))),
            None => Ok(()),
        }
    }

    /// Whether the broker that is not in charge could take over. It changes nothing.
    ///
    /// # Errors
    /// If no migration runs, a switch is under way, or the old broker fails.
    #[inline(never)]
    pub fn check<'a>(
        &'a self,
        operator: &'a Client,
        terms: SwitchBrokers,
    ) -> BoxFuture<'a, Result<SwitchCheck, CommandError>> {
        Box::pin(async move {
            let live = Live { owner: terms.owner.clone(), ..self.live(operator)? };
            let from = live.record.lock().stage.reached();
            let from = from.ok_or_else(|| refused("the brokers are being switched"))?;
            Ok(plan(&live.observe(from, Alignment::Check).await.map_err(refused)?, from, &terms)
                .check)
        })
    }

    /// Puts `to` in charge, if it is not. `None` then.
    async fn decide(
        &self,
        operator: &Client,
        to: Side,
        terms: &SwitchBrokers,
    ) -> Result<Option<Decision>, CommandError> {
        let live = Live { owner: terms.owner.clone(), ..self.live(operator)? };
        let record = live.record.lock().clone();
        live.old.resume();
        self.progress.lock().error = None;
        match record.stage {
            Stage::Draining { at, .. } if at != to => Err(refused(
                "the previous switch is still moving its backlogs; wait for that, or repeat it with --force",
            )),
            Stage::Draining { .. } if terms.force => {
                tracing::warn!(
                    "the pause was ended by force, so new messages can overtake the backlogs"
                );
                live.store(Stage::Settled { at: to }).await.map(|()| None).map_err(refused)
            }
            Stage::Settled { at: Side::Old } if to == Side::Old => {
                Record { is_rolled_back: true, ..record }
                    .store(&self.broker, operator)
                    .await
                    .map(|()| None)
            }
            stage if stage.in_charge() == to => Ok(None),
            _ => {
                {
                    let latest = &mut live.record.lock().latest;
                    latest.has_accepted_loss = terms.accept_loss;
                    latest.stream_consumers.clone_from(&terms.stream_consumers);
                }
                let mut decision = switch(&live, to.other(), terms).await.map_err(refused)?;
                if let Some(counted) = decision.counted.take() {
                    *self.progress.lock() =
                        Progress { counted: Some(counted), ..Progress::default() };
                }
                Ok(Some(decision))
            }
        }
    }

    /// Waits until clients reach a broker again.
    async fn pause_ended(&self) -> Result<(), CommandError> {
        let (mut settings, mut worked_at) = (self.broker.settings(), Instant::now());
        while self.record().is_some_and(|it| it.is_running() && it.stage.reached().is_none()) {
            if self.requests.lock().is_none() {
                return Err(CommandError::NotLeader);
            }
            match self.status().and_then(|it| it.error) {
                Some(error) if worked_at.elapsed() >= FAILING_MAX => {
                    return Err(refused(format!(
                        "clients are waiting, because backlogs cannot be moved: {error}. The broker keeps \
                         retrying; to end the pause without them, repeat this with --force"
                    )));
                }
                Some(_) => {}
                None => worked_at = Instant::now(),
            }
            tokio::time::timeout(Duration::from_millis(250), settings.changed()).await.ok();
        }
        Ok(())
    }

    /// Puts `to` in charge, unless there is an obstacle, and waits until clients reach it.
    ///
    /// # Errors
    /// If no migration runs, or a broker fails. The status then says which one is in charge.
    #[inline(never)]
    pub fn switch(
        &self,
        operator: Client,
        to: Side,
        terms: SwitchBrokers,
    ) -> BoxFuture<'_, Result<SwitchResult, CommandError>> {
        Box::pin(async move {
            let decided = self.exclusively(move |this| {
                Box::pin(async move { this.decide(&operator, to, &terms).await })
            });
            let decision = decided.await?;
            self.pause_ended().await?;
            let pause_ms = decision
                .as_ref()
                .and_then(|it| it.paused_at)
                .map(|at| at.elapsed().as_millis() as u64);
            let switched = self.record().is_some_and(|it| it.stage.in_charge() == to);
            // The count follows the new stage.
            while switched
                && pause_ms.is_some()
                && self.progress.lock().moved.is_none()
                && self.requests.lock().is_some()
            {
                sleep(Duration::from_millis(5)).await;
            }
            let messages =
                self.progress.lock().moved.filter(|_| switched && pause_ms.is_some()).unwrap_or(0);
            Ok(SwitchResult { switched, check: decision.map(|it| it.check), pause_ms, messages })
        })
    }

    /// Encrypts the migration's passwords with the newest key of the ring.
    ///
    /// # Errors
    /// If this node no longer leads.
    #[inline(never)]
    pub fn renew_secrets(&self) -> BoxFuture<'_, Result<(), CommandError>> {
        Box::pin(async move {
            if self
                .current()
                .and_then(|it| self.broker.renewed_secrets(&self.key, &it.stored))
                .is_none()
            {
                return Ok(());
            }
            self.exclusively(|this| Box::pin(this.broker.renew_secrets(|key| *key == this.key)))
                .await
        })
    }

    /// Does what the stored stage asks for, until `stop` is true or that has changed.
    async fn work(&self, stop: &watch::Receiver<bool>) -> Result<(), CommandError> {
        let Some(record) = self.record() else { return Ok(()) };
        if let Some(finished_ms) = record.finished_ms {
            if record.address.from.is_empty()
                || self.broker.environment().now_ms() < finished_ms + CHECKED_FOR_MS
            {
                return Ok(());
            }
            return record
                .without_passwords()
                .store(&self.broker, &self.broker.operator().await?)
                .await;
        }
        let (at, operator) = (record.stage.in_charge(), self.broker.operator().await?);
        // A restored copy may end a pause in which nothing has moved.
        let live = if matches!(record.stage, Stage::Holding { .. }) {
            self.latest(&operator)
        } else {
            self.live(&operator)
        }?;
        let counted = self.progress.lock().counted.take();
        let moved = end_pause(&live, &record.stage, counted, stop).await;
        if record.stage.reached().is_none() {
            let mut progress = self.progress.lock();
            (progress.moved, progress.error) =
                (moved.or(Some(0)), progress.error.take().filter(|_| moved.is_none()));
        }
        if moved.is_some()
            && (at == Side::Here || record.is_rolled_back)
            && !record.is_paused(&self.broker)
        {
            if record.stage.reached().is_none() {
                stops_within(stop, RECONNECT_WITHIN).await;
            }
            keep_moving(&live, at.other(), stop).await;
        }
        Ok(())
    }

    async fn keep_working(&self, stop: watch::Receiver<bool>) {
        while !*stop.borrow() {
            // It fails while the migration is paused, and when the term ends.
            self.work(&stop).await.ok();
            stops_within(&stop, IDLE_INTERVAL).await;
        }
    }
}

/// The relay must not keep the coordinator, and so itself, alive.
struct WeakGate(std::sync::Weak<Coordinator>);

impl Gate for WeakGate {
    fn admission(&self) -> Admission {
        let Some(coordinator) = self.0.upgrade() else { return Admission::Hold };
        coordinator
            .read()
            .map_or(Admission::Hold, |it| it.map_or(Admission::Serve, |it| it.admission))
    }
}

struct Service(Arc<Coordinator>);

impl LeaderService for Service {
    fn name(&self) -> &'static str {
        "migration"
    }

    fn lead<'a>(&'a mut self, _: &'a Environment) -> BoxFuture<'a, ()> {
        Box::pin(async {
            let (sender, mut requests) = mpsc::unbounded_channel();
            *self.0.requests.lock() = Some(sender);
            loop {
                let (stop, stopped) = watch::channel(false);
                let mut working = pin!(self.0.keep_working(stopped));
                let request = tokio::select! {
                    biased;
                    Some(request) = requests.recv() => request,
                    () = &mut working => pending().await,
                };
                // Transfers settle what they hold, so that nothing is repeated.
                stop.send_replace(true);
                working.await;
                request(&self.0).await;
            }
        })
    }

    fn step_down(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            *self.0.requests.lock() = None;
            *self.0.progress.lock() = Progress::default();
            *self.0.current.lock() = None;
        })
    }
}
