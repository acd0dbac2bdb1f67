//! One link: its task starts it again after each failure, and cleans up once it is deleted.

mod backlog;
mod bindings;
mod convert;
mod dead_letters;
mod demand;
mod exchange;
mod flow;
mod forward;
pub mod fuzzing;
mod plan;
mod poison;
mod queue;
mod recent;
mod record;
mod replies;
mod sharing;
pub(crate) mod wanted;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use isthmus_bridge::remote::Backoff;
use isthmus_bridge::{Failure, State};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tracing::Instrument;

use self::demand::DemandCell;
pub(crate) use self::plan::{Object, ObjectKey, Plan};
use self::recent::Recent;
pub(crate) use self::record::{Record, buffers_of_members, mesh_name};
pub(crate) use self::replies::{Replies, Routes, reply_buffer_name};
use self::sharing::Claim;
pub(crate) use self::sharing::Sharing;
use self::wanted::Wanted;
use crate::amqp::{Channel, Pool};
use crate::service::Shared;
use crate::status::Meter;
use crate::upstream::Upstream;

/// How long a link that is told to stop may take to store what is in flight.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// The longest pause after a temporary failure, as RabbitMQ's default `reconnect-delay`.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// A link that has run this long starts its back-off anew.
const STABLE_AFTER: Duration = Duration::from_secs(10);

/// How often a deleted link tries to clean up, and the pause in between.
const RETIRE_ATTEMPTS: u32 = 12;

pub(crate) const NOT_FOUND: u16 = 404;
const PRECONDITION_FAILED: u16 = 406;

/// A flag that is set once, and that one task waits for.
#[derive(Default)]
pub(crate) struct Signal(AtomicBool, Notify);

impl Signal {
    fn set(&self) {
        self.0.store(true, Ordering::Release);
        self.1.notify_one();
    }

    async fn wait(&self) {
        while !self.0.load(Ordering::Acquire) {
            self.1.notified().await;
        }
    }
}

/// What the supervisor tells a link.
#[derive(Default)]
pub(crate) struct Inputs {
    pub(crate) bindings: Wanted,
    pub(crate) demand: DemandCell,
    started: Signal,
}

impl Inputs {
    /// Lets the link begin.
    pub(crate) fn start(&self) {
        self.started.set();
    }
}

/// The task of a link. Dropping it ends the link at once.
#[derive(Default)]
pub(crate) struct Task {
    stop: Arc<Signal>,
    running: JoinSet<()>,
}

impl Task {
    /// Runs `work` after `old` has ended, so that a link never runs twice.
    fn after<F: Future<Output = ()> + Send + 'static>(
        old: Option<Task>,
        work: impl FnOnce(Arc<Signal>) -> F,
    ) -> Task {
        let mut task = Task::default();
        let work = work(Arc::clone(&task.stop));
        isthmus_tasks::reported("federation-slot", async move {
            if let Some(old) = old {
                old.stop().await;
            }
            work.await;
        })
        .spawn_in(&mut task.running);
        task
    }

    pub(crate) async fn stop(mut self) {
        self.stop.set();
        timeout(STOP_TIMEOUT, self.running.join_next()).await.ok();
        self.running.shutdown().await;
    }

    pub(crate) fn has_ended(&mut self) -> bool {
        self.running.try_join_next().is_some()
    }
}

/// A running link.
struct Link {
    shared: Arc<Shared>,
    plan: Arc<Plan>,
    inputs: Arc<Inputs>,
    meter: Arc<Meter>,
    stop: Arc<Signal>,
    /// Only exchange links have one.
    claim: Option<Claim>,
    /// Whether the next message is too large to read. Each attempt would count against the delivery
    /// limit of all messages in flight, so the link waits for an operator.
    is_stuck: AtomicBool,
}

pub(crate) fn spawn(
    shared: &Arc<Shared>,
    plan: &Arc<Plan>,
    inputs: &Arc<Inputs>,
    meter: &Arc<Meter>,
    old: Option<Task>,
) -> Task {
    let (ObjectKey { vhost, name, .. }, upstream) = (&plan.key, &*plan.upstream.name);
    let span =
        tracing::warn_span!(parent: None, "federation", vhost = &**vhost, link = &**name, upstream);
    // Before the task runs, so that the cleanup of a link that it replaces sees it.
    let claim = Record::of(shared, plan)
        .filter(|record| record.has_queue)
        .map(|record| shared.sharing.claim(&record));
    let (shared, plan, inputs, meter) =
        (Arc::clone(shared), Arc::clone(plan), Arc::clone(inputs), Arc::clone(meter));
    Task::after(old, |stop| {
        Link { shared, plan, inputs, meter, stop, claim, is_stuck: AtomicBool::new(false) }
            .run()
            .instrument(span)
    })
}

impl Link {
    async fn run(self) {
        let (mut backoff, mut recent, mut deleted_at) =
            (Backoff::default(), Recent::default(), None);
        self.inputs.started.wait().await;
        loop {
            let began = Instant::now();
            let attempt = isthmus_tasks::contain(
                "federation-link",
                self.attempt(&mut recent, &mut deleted_at),
            );
            let Err(failure) = attempt.await.unwrap_or_else(|panic| Err(panic.into())) else {
                return;
            };
            self.meter.update(|status| (status.consuming, status.backlog) = (false, None));
            self.fail(&failure);
            if self.is_stuck.load(Ordering::Relaxed) {
                return self.stop.wait().await;
            }
            if began.elapsed() > STABLE_AFTER {
                backoff.failures = 0;
            }
            let pause = backoff.pause(&self.shared.options.env, &failure, None);
            let pause =
                if failure.state() == State::Refused { pause } else { pause.min(PAUSE_MAX) };
            if timeout(
                self.plan.upstream.settings.reconnect_delay.unwrap_or(pause),
                self.stop.wait(),
            )
            .await
            .is_ok()
            {
                return;
            }
        }
    }

    /// Moves messages until the link is stopped.
    async fn attempt(
        &self,
        recent: &mut Recent,
        deleted_at: &mut Option<Instant>,
    ) -> Result<(), Failure> {
        self.plan.upstream.trust.clone()?;
        match &self.plan.object {
            Object::Exchange(def) => exchange::run(self, def, recent).await,
            Object::Queue(queue) => queue::run(self, queue, recent, deleted_at).await,
            Object::Replies => replies::run(self, recent).await,
        }
    }

    /// Runs a step of the set-up; `None` if the link is stopped first.
    async fn unless_stopped<T>(
        &self,
        step: impl Future<Output = Result<T, Failure>>,
    ) -> Result<Option<T>, Failure> {
        tokio::select! {
            biased;
            () = self.stop.wait() => Ok(None),
            result = step => result.map(Some),
        }
    }

    async fn channel(&self) -> Result<Channel, Failure> {
        let channel = self
            .shared
            .pool
            .channel(&self.shared.options, &self.plan.upstream, &self.plan.cluster)
            .await?;
        self.meter.update(|status| status.uri = Arc::clone(&channel.server().uri));
        if let Some(claim) = &self.claim {
            claim.connected_to(channel.server());
        }
        Ok(channel)
    }

    async fn spare_channel(&self) -> Result<Channel, Failure> {
        Pool::spare_channel(&self.shared.options, &self.plan.upstream, &self.plan.cluster).await
    }

    fn fail(&self, failure: &Failure) {
        self.meter.set_state(Some(failure));
        let is_expected = matches!(failure.state(), State::Paused | State::Starting);
        if !is_expected && self.plan.upstream.is_news(failure) {
            tracing::warn!(error = %failure.text(), "the link cannot forward messages");
        }
    }

    fn recover(&self) {
        if self.meter.set_state(None) && self.plan.upstream.logged.lock().take().is_some() {
            tracing::info!("the link is running again");
        }
    }
}

/// Stops `old`, and deletes what its link has declared upstream.
pub(crate) fn retire(
    shared: &Arc<Shared>,
    upstream: &Arc<Upstream>,
    record: Option<Record>,
    old: Option<Task>,
) -> Task {
    let (shared, upstream) = (Arc::clone(shared), Arc::clone(upstream));
    Task::after(old, |stop| async move {
        // A link that is paused may share its upstream queue with the original of a restored copy.
        let Some(record) = record.filter(|_| upstream.trust.is_ok()) else { return };
        let attempts = async {
            for left in (0..RETIRE_ATTEMPTS).rev() {
                match record.remove(&shared, &upstream).await {
                    Ok(()) => return,
                    Err(_) if left > 0 => sleep(PAUSE_MAX).await,
                    Err(failure) => tracing::warn!(
                        upstream = &*upstream.name, name = &*record.name, error = %failure.text(),
                        "cannot clean up after a deleted link; unless another link uses them, delete the queue and the exchanges with this name upstream"
                    ),
                }
            }
        };
        tokio::select! {
            biased;
            () = stop.wait() => {}
            () = attempts => {}
        }
    })
}
