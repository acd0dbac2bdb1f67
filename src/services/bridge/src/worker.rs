//! The life of one bridge: it opens the source, runs the pump, and starts again after failures.

use std::sync::Arc;
use std::time::Duration;

use isthmus_model::CommandError;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::backoff::Backoff;
use crate::context::Context;
use crate::definition::{Definition, Input, Output};
use crate::end::{Cause, Failure};
use crate::local::destination::end_session;
use crate::local::source::Frontier;
use crate::meter::{Meter, Part, State};
use crate::migration::tally;
use crate::open::{open_source, retire_source};
use crate::pump::{Goal, Pump};
use crate::stored::{Key, Mode, Owner, Plan, store};
use crate::supervisor::Shared;

/// A source that has lasted this long starts its back-off anew.
const STABLE_AFTER: Duration = Duration::from_secs(30);

/// The time allowed for cleaning up at a source.
const RETIRE_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs one bridge, and restarts it after failures.
pub(crate) struct Worker {
    pub(crate) shared: Arc<Shared>,
    pub(crate) key: Key,
    pub(crate) meter: Arc<Meter>,
}

impl Worker {
    async fn context(&self, plan: &Plan) -> Result<Arc<Context>, CommandError> {
        let origin = self.shared.origin().await?;
        Context::new(&self.shared, &self.key, plan, &origin, Arc::clone(&self.meter)).map(Arc::new)
    }

    /// Moves messages until the bridge is done or `stop` is true.
    pub(crate) async fn run(&self, plan: &Plan, mut stop: watch::Receiver<bool>) {
        let (mut backoff, mut drain) = (Backoff::default(), Goal::Never);
        if plan.mode == Mode::Draining {
            drain = Goal::Backlog(None);
        }
        let mut suspected_message = false;
        while !*stop.borrow() {
            let (began, mut first_pause) = (Instant::now(), None);
            let result = match (&plan.halt, self.context(plan).await) {
                (Some(why), _) => Err(Failure::refused(why.clone()).caused_by(Cause::Message)),
                (None, Ok(cx)) => {
                    first_pause = cx.definition.reconnect_delay;
                    let attempt = self.attempt(&cx, plan, &mut drain, &mut stop);
                    isthmus_tasks::contain("bridge", attempt)
                        .await
                        .unwrap_or_else(|it| Err(it.into()))
                }
                (None, Err(error)) => Err(error.into()),
            };
            let halt = self.meter.deliveries.lock().end();
            let Err(mut failure) = result else { return };
            let suspects_message = failure.cause == Cause::Message;
            if suspects_message && suspected_message && began.elapsed() < STABLE_AFTER {
                failure.state = State::Refused;
            }
            suspected_message = suspects_message;
            if let Some(halt) = halt.filter(|_| !failure.halts()) {
                failure = halt.at(&failure.text);
            }
            let progressed = self.meter.lock().progress_at.is_some_and(|at| at > began);
            if progressed || began.elapsed() > STABLE_AFTER {
                backoff.failures = 0;
            }
            let pause = backoff.pause(&self.shared.env, &failure, first_pause);
            if failure.halts() && plan.is_move() {
                self.record_halt(plan, Some(&failure)).await.ok();
            }
            self.meter.let_go();
            self.meter.fail(Part::Source, &failure, pause);
            if failure.halts() {
                stop.wait_for(|stops| *stops).await.ok();
                return;
            }
            timeout(pause, stop.changed()).await.ok();
        }
    }

    async fn attempt(
        &self,
        cx: &Arc<Context>,
        plan: &Plan,
        drain: &mut Goal,
        stop: &mut watch::Receiver<bool>,
    ) -> Result<(), Failure> {
        // The previous worker may have reached the goal while it stopped. The count must not restart.
        let is_finished = self.shared.plan(&self.key).is_none_or(|now| now.mode == Mode::Drained);
        if is_finished && cx.definition.delete_after != Goal::Never {
            return Ok(());
        }
        cx.check_owner().await?;
        let source = tokio::select! {
            biased;
            _ = stop.changed() => return Ok(()),
            source = open_source(cx) => source?,
        };
        self.meter.recover(Part::Source);
        let delete_after = match (
            cx.definition.delete_after,
            self.shared.plan(&self.key).and_then(|now| now.remaining),
        ) {
            (Goal::Count(_), Some(left)) => Goal::Count(left),
            (Goal::Backlog(_), left) => Goal::Backlog(left),
            (goal, _) => goal,
        };
        let mut goals = [delete_after, *drain];
        let result = tokio::select! {
            biased;
            never = self.keep_record(cx, plan) => match never {},
            result = Pump::new(cx, source, &mut goals).run(stop) => result,
        };
        // A failed source repeats messages whose settlements were lost, and they must not count twice.
        *drain = match goals[1] {
            Goal::Backlog(_) if result.is_err() => Goal::Backlog(None),
            goal => goal,
        };
        self.record(plan, goals[0].remaining(), drain.remaining() == Some(0)).await?;
        result
    }

    /// Stores what the next leader needs, every second.
    async fn keep_record(&self, cx: &Context, plan: &Plan) -> ! {
        let end_ms = cx.definition.lifetime.map(|span| cx.defined_ms + span.as_millis() as u64);
        // Reading the stored halt would decrypt the definition every second.
        let mut stored_halt = None;
        loop {
            sleep(Duration::from_secs(1)).await;
            let is_over = end_ms.is_some_and(|end_ms| cx.env().now_ms() >= end_ms);
            let remaining = if is_over { Some(0) } else { self.meter.lock().remaining };
            // A failure is tried again in a second.
            self.record(plan, remaining, false).await.ok();
            if plan.is_move() {
                // A crash also ends the connection, and leaves no time to store this.
                let halt = self.meter.deliveries.lock().after_crash();
                let text = halt.as_ref().map(|failure| Arc::clone(&failure.text));
                if stored_halt.as_ref() != Some(&text)
                    && self.record_halt(plan, halt.as_ref()).await.is_ok()
                {
                    stored_halt = Some(text);
                }
            }
        }
    }

    /// Stores whether the move stays halted after a restart or failover.
    async fn record_halt(&self, plan: &Plan, why: Option<&Failure>) -> Result<(), CommandError> {
        let halt = why.map(|failure| failure.text.to_string());
        let _changing = self.shared.changing.lock().await;
        let stored = self.shared.plan(&self.key).filter(|it| it.is_same(plan) && it.halt != halt);
        let Some(stored) = stored else { return Ok(()) };
        let broker = &self.shared.broker;
        store(broker, &broker.operator().await?, &self.key, Some(&Plan { halt, ..stored })).await
    }

    /// Stores progress, unless the bridge has been defined anew. With nothing `remaining`, it deletes
    /// the bridge, or pauses it if the file defines it.
    async fn record(
        &self,
        plan: &Plan,
        remaining: Option<u64>,
        is_drained: bool,
    ) -> Result<(), CommandError> {
        if remaining.is_none() && !is_drained {
            return Ok(());
        }
        let _changing = self.shared.changing.lock().await;
        let Some(stored) = self.shared.plan(&self.key).filter(|stored| stored.is_same(plan)) else {
            return Ok(());
        };
        let next = match remaining {
            Some(0) if plan.owner != Owner::File => None,
            Some(0) => Some(Plan { mode: Mode::Drained, remaining: None, ..stored.clone() }),
            _ if is_drained && stored.mode == Mode::Draining => {
                Some(Plan { mode: Mode::Drained, remaining, ..stored.clone() })
            }
            _ => Some(Plan { remaining, ..stored.clone() }),
        };
        if next.as_ref() == Some(&stored) {
            return Ok(());
        }
        let broker = &self.shared.broker;
        store(broker, &broker.operator().await?, &self.key, next.as_ref()).await
    }

    /// Lets a move show its tally while it is paused, or cannot connect.
    pub(crate) async fn load_tally(&self, plan: &Plan) -> Result<(), CommandError> {
        if plan.is_move() {
            tally::load(&*self.context(plan).await?).await?;
        }
        Ok(())
    }

    /// The original of a restored copy has forwarded more than the copy knows.
    pub(crate) async fn forget_frontier(&self, plan: &Plan) -> Result<(), CommandError> {
        let cx = self.context(plan).await?;
        if Frontier::is_kept(&cx.definition) { Frontier::forget(&cx).await } else { Ok(()) }
    }

    /// Removes what the definition `old` has made for itself and `next` does not need.
    pub(crate) async fn retire(&self, old: &Plan, next: Option<&Plan>) {
        if next.is_some_and(|next| next.value == old.value) || old.owner == Owner::Nobody {
            return;
        }
        let (Key { vhost, name }, next_plan) = (&self.key, next);
        let next = next.map(|next| self.shared.config.read(vhost, name, &next.value));
        // An invalid import must not cost the messages in the bridge's own queue.
        let Ok(next) = next.transpose() else { return };
        let cleaning = async {
            if next.is_none() {
                crate::sharded::checkpoint::remove(&self.shared, &self.key).await?;
            }
            let cx = self.context(old).await?;
            if let Output::Local(place, _) = &cx.definition.output
                && !matches!(&next, Some(Definition { output: Output::Local(same, _), .. }) if same.vhost == place.vhost)
            {
                end_session(&cx, place).await?;
            }
            if Frontier::is_kept(&cx.definition) && !next.as_ref().is_some_and(Frontier::is_kept) {
                Frontier::forget(&cx).await?;
            }
            if next.is_none() {
                crate::local::source::retries::retire(&cx).await?;
                crate::stream::forget(&cx).await?;
                if cx.definition.migration.is_some() {
                    tally::delete(&cx).await?;
                    crate::migration::losses::delete(&cx).await?;
                    let baseline = crate::mqtt::retained::baseline_session(&cx.name);
                    crate::local::end_session(&cx, &cx.vhost, &baseline).await?;
                }
            }
            // A restored copy shares its remote queues and sessions with the original.
            if self.shared.is_paused_by_restore(old)
                && !matches!(cx.definition.input, Input::Local(..))
            {
                tracing::info!("paused after a restore: the remote source is left unchanged");
                return Ok(());
            }
            if next.is_none() && self.meter.lock().keeps_backlog {
                if let Input::Local(place, from) = &cx.definition.input {
                    crate::local::source::release(&cx, place, from).await?;
                }
                return Ok(());
            }
            // The trash has only the queues of a deleted virtual host itself.
            if next.is_none() && cx.definition.input.subscribes() && !self.has_vhost().await {
                match &cx.definition.input {
                    Input::Local(place, from) => {
                        return crate::local::source::release(&cx, place, from).await;
                    }
                    Input::Amqp091(..) => {}
                    _ => return Err(Failure::refused("its virtual host was deleted")),
                }
            }
            // After a finished rollback, consumers may still retry through a delivery's exchange.
            if let (Output::Amqp091(uris, _), None) = (&cx.definition.output, &next)
                && !old.mode.moves_messages()
            {
                crate::amqp091::destination::retire(&cx, uris).await?;
            }
            // The new subscription begins before the old one ends, so that nothing falls between them.
            if let (Some(plan), Some(next)) = (next_plan, &next)
                && next.input.replaces_subscription(&cx.definition.input)
            {
                let mut source = open_source(&self.context(plan).await?).await?;
                source.tick().await?;
                source.close().await?;
            }
            retire_source(&cx, next.as_ref().map(|next| &next.input)).await
        };
        let cleaned = timeout(RETIRE_TIMEOUT, cleaning).await;
        if let Err(failure) = cleaned.unwrap_or_else(|_| Err(Failure::temporary("timed out"))) {
            tracing::warn!(error = %failure.text, "cannot clean up after the bridge: its own queue or subscription may keep collecting \
                 messages, and its stream offset stays; delete them manually at the source");
        }
    }

    async fn has_vhost(&self) -> bool {
        let vhost = Arc::clone(&self.key.vhost);
        let found = self.shared.broker.inspect(move |leader| leader.dispatcher().has_vhost(&vhost));
        found.await.unwrap_or(false)
    }
}
