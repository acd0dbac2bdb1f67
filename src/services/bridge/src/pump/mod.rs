//! Moves messages from an open source to the destination.
//!
//! When the destination fails, the pump keeps its messages and opens the destination again. Giving
//! them back would count as failed deliveries, and queues drop messages after too many of those.

mod function_health;
mod intake;
mod isolation;
mod pace;
mod rate;
mod redrive;
mod retries;
mod sending;
mod throttle;

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until, timeout};

use self::function_health::FunctionHealth;
use self::intake::Intake;
use self::isolation::{Isolation, Step};
use self::pace::Pace;
use self::retries::Retries;
use self::sending::{Sent, send};
pub(crate) use self::throttle::Throttle;
use crate::backoff;
use crate::context::Context;
use crate::definition::{Definition, Order};
use crate::discard::Discard;
use crate::end::{Destination, Failure, Received, Source};
use crate::lanes::{Closed, Lanes};
use crate::local::{dead_letters, parking};
use crate::message::{Id, Message, Receipt};
use crate::meter::{Part, State};
use crate::open::open_destination;
use crate::transform::{self, Fate};

/// The pump takes no more messages while it holds this many bytes.
const HELD_BYTES_MAX: usize = 64 << 20;

/// How long a stopping pump waits for answers, and then for each goodbye.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a stopping move forwards what it has prefetched.
const PREFETCH_TIMEOUT: Duration = Duration::from_secs(3);

/// Without messages for this long, a bridge is idle.
const IDLE_AFTER: Duration = Duration::from_secs(2);

/// With messages in flight and no progress for this long, a bridge is stalled.
const STALLED_AFTER: Duration = Duration::from_secs(30);

/// When a pump is done. It outlives the pump's source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Goal {
    Never,
    /// After this many more messages.
    Count(u64),
    /// After the messages that waited at the beginning (`None` until counted), or when the source is
    /// empty.
    Backlog(Option<u64>),
}

impl Goal {
    pub(crate) fn remaining(self) -> Option<u64> {
        match self {
            Goal::Count(count) | Goal::Backlog(Some(count)) => Some(count),
            Goal::Never | Goal::Backlog(None) => None,
        }
    }
}

/// The result of something that ran beside the pump.
enum Done {
    Opened(Result<Box<dyn Destination>, Failure>),
    Sent(Sent),
    DeadLettered(Vec<Receipt>),
    Parked(parking::Outcome, Vec<Message>),
}

/// What the pump remembers of an unsettled message.
struct Held {
    bytes: usize,
    received_at: Instant,
    waited_ms: u64,
}

/// The transfer loop for one open source.
pub(crate) struct Pump<'g> {
    cx: Arc<Context>,
    /// The pump ends when it reaches the first of these: that of the definition, and that of a drain.
    goals: &'g mut [Goal; 2],
    source: Box<dyn Source>,
    is_started: bool,
    /// `None` while it is closed, or busy and cannot be shared.
    destination: Option<Box<dyn Destination>>,
    jobs: FuturesUnordered<BoxFuture<'static, Done>>,
    is_opening: bool,
    batches: usize,
    /// Whether messages are being dead-lettered or parked.
    is_dead_lettering: bool,
    lanes: Lanes,
    rejected: Vec<Message>,
    /// Those that may be in a loop.
    suspected: Vec<Message>,
    delayed: redrive::Delayed,
    function_health: FunctionHealth,
    /// By their tags.
    held: BTreeMap<u64, Held>,
    held_bytes: usize,
    /// Ids that the destination may forget.
    confirmed: Vec<Id>,
    pace: Pace,
    intake: Intake,
    isolation: Isolation,
    retries: Retries,
    /// Until when a batch that is not full waits for more messages.
    linger_until: Option<Instant>,
    /// When a message was last settled, or came to an empty pump.
    active_at: Instant,
    /// The time and the count of the last tick.
    last_tick: (Instant, u64),
}

impl<'g> Pump<'g> {
    pub(crate) fn new(
        cx: &Arc<Context>,
        source: Box<dyn Source>,
        goals: &'g mut [Goal; 2],
    ) -> Self {
        let order = match (cx.definition.order, source.lease_terms()) {
            (Order::None, Some(terms)) if terms.is_fifo => Order::Batch,
            (order, _) => order,
        };
        cx.meter.throttle.lock().set_rate(cx.definition.rate_limit.map(|limit| limit.rate));
        Pump {
            cx: Arc::clone(cx),
            goals,
            source,
            is_started: false,
            destination: None,
            jobs: FuturesUnordered::new(),
            is_opening: false,
            batches: 0,
            is_dead_lettering: false,
            lanes: Lanes::new(order),
            delayed: redrive::Delayed::new(),
            function_health: FunctionHealth::default(),
            rejected: Vec::new(),
            suspected: Vec::new(),
            held: BTreeMap::new(),
            held_bytes: 0,
            confirmed: Vec::new(),
            pace: Pace::new(cx),
            intake: Intake::default(),
            isolation: Isolation::default(),
            retries: Retries::default(),
            linger_until: None,
            active_at: Instant::now(),
            last_tick: (Instant::now(), cx.meter.lock().counts.forwarded),
        }
    }

    /// Runs until a goal is reached or `stop` is true.
    ///
    /// # Errors
    /// If the source fails.
    pub(crate) async fn run(mut self, stop: &mut watch::Receiver<bool>) -> Result<(), Failure> {
        self.cx.meter.lock().has_stopped_cleanly = false;
        let mut result = self.pump(stop).await;
        if result.is_ok() && *stop.borrow() && self.cx.definition.migration.is_some() {
            result = timeout(PREFETCH_TIMEOUT, self.forward_prefetched()).await.unwrap_or(Ok(()));
        }
        // What the destination has accepted is settled, so that a planned stop repeats nothing.
        timeout(STOP_TIMEOUT, self.finish_batches()).await.ok();
        self.end_intake(result.is_err());
        let is_closed = timeout(STOP_TIMEOUT, self.source.close()).await == Ok(Ok(()));
        self.cx.meter.lock().has_stopped_cleanly = result.is_ok() && self.batches == 0 && is_closed;
        if let Some(destination) = self.destination {
            timeout(STOP_TIMEOUT, destination.close()).await.ok();
        }
        result
    }

    async fn pump(&mut self, stop: &mut watch::Receiver<bool>) -> Result<(), Failure> {
        let mut ticks = interval(Duration::from_secs(1));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        self.tick().await?;
        while !*stop.borrow() && self.remaining() != Some(0) {
            if !self.is_started && self.destination.is_some() {
                self.begin_intake();
                let window = self.window();
                self.source.set_window(window);
                self.source.start().await?;
                (self.is_started, self.active_at) = (true, Instant::now());
                self.tick().await?;
            }
            let (wake_at, room, window) = (self.dispatch(), self.room(), self.window());
            let wake_at = wake_at.into_iter().chain(self.retries.wake_at).min();
            self.source.set_window(window);
            tokio::select! {
                // In this order, so that a simulation replays. Jobs end without new messages, so the
                // source gets its turn; and each round starts what is due.
                biased;
                _ = stop.changed() => break,
                _ = ticks.tick() => self.tick().await?,
                Some(done) = self.jobs.next() => self.finish(done),
                Err(failure) = idle(&mut self.destination) => {
                    self.destination = None;
                    self.fail(&failure, true);
                }
                received = self.source.next(room) => match received? {
                    Received::Messages(messages) => self.take(messages),
                    Received::Confirmed(ids) => self.confirmed.extend(ids),
                },
                () = sleep_until(wake_at.unwrap_or(self.active_at)), if wake_at.is_some() => {}
            }
            // Local ends may always be ready.
            tokio::task::coop::consume_budget().await;
        }
        Ok(())
    }

    /// Messages that a stopping move returned would be flagged as redelivered, and get
    /// closer to their delivery limit.
    async fn forward_prefetched(&mut self) -> Result<(), Failure> {
        while self.is_open() && !self.is_destination_down() && self.source.stop_intake() {
            let (wake_at, room) = (self.dispatch(), self.room());
            tokio::select! {
                biased;
                Some(done) = self.jobs.next() => self.finish(done),
                received = self.source.next(room) => match received? {
                    Received::Messages(messages) => self.take(messages),
                    Received::Confirmed(ids) => self.confirmed.extend(ids),
                },
                () = sleep_until(wake_at.unwrap_or(self.active_at)), if wake_at.is_some() => {}
            }
            tokio::task::coop::consume_budget().await;
        }
        Ok(())
    }

    async fn finish_batches(&mut self) {
        while (self.batches > 0 || self.is_dead_lettering)
            && let Some(done) = self.jobs.next().await
        {
            self.finish(done);
        }
    }

    fn remaining(&self) -> Option<u64> {
        self.goals.iter().filter_map(|goal| goal.remaining()).min()
    }

    fn is_open(&self) -> bool {
        self.destination.is_some() || self.batches > 0
    }

    /// How many messages the source may hand over.
    fn room(&self) -> usize {
        // A bad message may fill the pump by itself.
        let needs_probe = self.held.len() == 1 && self.isolation.lacks_probe();
        if !self.is_open() || self.held_bytes >= HELD_BYTES_MAX && !needs_probe {
            return 0;
        }
        let window = u64::from(self.cx.definition.prefetch);
        (self.remaining().map_or(window, |left| left.min(window)) as usize)
            .saturating_sub(self.held.len())
    }

    fn take(&mut self, messages: Vec<Message>) {
        let (received_at, mut dropped) = (Instant::now(), Vec::new());
        if self.held.is_empty() {
            self.active_at = received_at;
        }
        // New messages do not wait out the back-off of a suspect.
        if self.isolation.lacks_probe() {
            self.pace.resume_at = received_at;
        }
        let policy = self.redrive_policy();
        for mut message in messages {
            if let Some(policy) = policy {
                self.receive(&mut message, policy);
            }
            let (bytes, waited_ms) = (message.bytes(), message.waited_ms);
            self.held.insert(message.receipt.tag, Held { bytes, received_at, waited_ms });
            self.held_bytes += bytes;
            match transform::apply(&self.cx, &mut message) {
                Fate::Forward => self.lanes.push(message),
                Fate::DeadLetter => self.rejected.push(message),
                Fate::Park => self.suspected.push(message),
                Fate::Drop(reason) => {
                    self.source.note_dropped(&message, reason);
                    dropped.push(message.receipt);
                }
            }
        }
        self.settle(&dropped);
    }

    fn settle(&mut self, receipts: &[Receipt]) {
        if !receipts.is_empty() {
            self.source.accept(receipts);
        }
        self.release(receipts);
    }

    /// The pump is done with these messages.
    fn release(&mut self, receipts: &[Receipt]) {
        for goal in self.goals.iter_mut() {
            if let Goal::Count(left) | Goal::Backlog(Some(left)) = goal {
                *left = left.saturating_sub(receipts.len() as u64);
            }
        }
        if !receipts.is_empty() {
            self.intake.note_progress(receipts.len(), self.cx.definition.prefetch);
            self.active_at = Instant::now();
            self.cx.meter.lock().progress_at = Some(self.active_at);
        }
        receipts.iter().for_each(|receipt| self.function_health.forget(receipt));
        self.let_go(receipts);
    }

    /// The pump no longer holds these messages.
    fn let_go(&mut self, receipts: &[Receipt]) {
        for held in receipts.iter().filter_map(|receipt| self.held.remove(&receipt.tag)) {
            self.held_bytes -= held.bytes;
        }
        let mut stats = self.cx.meter.lock();
        (stats.in_flight, stats.remaining) = (self.held.len() as u64, self.goals[0].remaining());
    }

    /// Takes expired messages out of the lanes.
    fn expire(&mut self, now: Instant) {
        let expired = self.lanes.remove_expired(now);
        if expired.is_empty() {
            return;
        }
        self.cx.meter.lock().counts.expired += expired.len() as u64;
        let receipts: Vec<Receipt> = expired.iter().map(|message| message.receipt).collect();
        receipts.iter().for_each(|receipt| self.isolation.forget(receipt.tag));
        if self.source.return_expired(&receipts) {
            self.release(&receipts);
        } else if self.cx.definition.source.subscribes {
            expired.iter().for_each(|each| self.source.note_dropped(each, Discard::Expired));
            self.settle(&receipts);
        } else {
            // The remote queue might have dead-lettered them.
            for message in expired {
                self.reject(message, "its TTL expired".to_owned());
            }
        }
    }

    fn reject(&mut self, message: Message, reason: String) {
        self.rejected.push(Message { rejection: Some(reason), ..message });
    }

    /// Starts whatever can start. Returns when to look again, if something waits for a time.
    fn dispatch(&mut self) -> Option<Instant> {
        let now = Instant::now();
        self.resume_delayed(now);
        self.resume_retries(now);
        self.expire(now);
        if !self.rejected.is_empty() && !std::mem::replace(&mut self.is_dead_lettering, true) {
            let storing =
                dead_letters::store(Arc::clone(&self.cx), std::mem::take(&mut self.rejected));
            self.jobs.push(Box::pin(async { Done::DeadLettered(storing.await) }));
        }
        if !self.suspected.is_empty() && !std::mem::replace(&mut self.is_dead_lettering, true) {
            let (cx, mut messages) = (Arc::clone(&self.cx), std::mem::take(&mut self.suspected));
            self.jobs.push(Box::pin(async move {
                Done::Parked(parking::park(&cx, &mut messages).await, messages)
            }));
        }
        if let Some(destination) = &mut self.destination {
            destination.forget(&std::mem::take(&mut self.confirmed));
        }
        if now < self.pace.resume_at {
            return Some(self.pace.resume_at);
        }
        if self.destination.is_none() && self.batches == 0 && !self.is_opening {
            let cx = Arc::clone(&self.cx);
            self.jobs.push(Box::pin(async move { Done::Opened(open_destination(&cx).await) }));
            self.is_opening = true;
        }
        if self.isolation.is_active() {
            return self.isolate(now);
        }
        while self.lanes.is_ready() && self.pace.has_room(self.batches) {
            if let Some(at) = self.pace.next_batch_at(now) {
                return Some(at);
            }
            let max = match self.cx.meter.throttle.lock().allowance(now) {
                Ok(allowed) => allowed.min(self.pace.batch),
                Err(at) => return Some(at),
            };
            let bytes_max = self.destination.as_ref()?.batch_bytes_max();
            let bytes_max = bytes_max.min(self.pace.batch_bytes_max());
            let linger_until = *self.linger_until.get_or_insert(now + self.cx.definition.linger);
            if now < linger_until && !self.lanes.has_waiting(max, bytes_max) {
                return Some(linger_until);
            }
            self.start_batch(|lanes| lanes.take(max, bytes_max))?;
        }
        None
    }

    /// Sends the batch that `take` chooses; `None` if the destination is not ready.
    fn start_batch(
        &mut self,
        take: impl FnOnce(&mut Lanes) -> (Vec<Message>, Closed),
    ) -> Option<()> {
        let shared = self.destination.as_ref()?.share();
        let destination = shared.or_else(|| self.destination.take())?;
        let (batch, closed) = take(&mut self.lanes);
        self.cx.meter.throttle.lock().spend(batch.len(), Instant::now());
        let transfer = self.pace.start(&batch);
        self.jobs.push(Box::pin(send(Arc::clone(&self.cx), destination, batch, closed, transfer)));
        (self.batches, self.linger_until) = (self.batches + 1, None);
        Some(())
    }

    /// Takes the next step of isolation. Returns when to look again.
    fn isolate(&mut self, now: Instant) -> Option<Instant> {
        if self.batches > 0 || self.destination.is_none() {
            return None;
        }
        if let Err(at) = self.cx.meter.throttle.lock().allowance(now) {
            return Some(at);
        }
        match self.isolation.next(self.lanes.eligible(), now)? {
            Step::Send(tag) => self.start_batch(|lanes| lanes.take_one(tag)).and(None),
            Step::DeadLetter(bad) => {
                for message in self.lanes.remove(|each| bad.contains_key(&each.receipt.tag)) {
                    let reason = format!("it failed repeatedly: {}", bad[&message.receipt.tag]);
                    self.reject(message, reason);
                }
                self.pace.succeed();
                self.cx.meter.recover(Part::Destination);
                Some(now)
            }
            Step::Pause(failure) => {
                self.pause(&failure, Some(backoff::FIRST));
                Some(self.pace.resume_at)
            }
        }
    }

    fn finish(&mut self, done: Done) {
        match done {
            Done::Opened(Ok(destination)) => {
                (self.destination, self.is_opening) = (Some(destination), false);
                // Otherwise the next batch shows whether it works.
                if !self.lanes.is_ready() {
                    self.cx.meter.recover(Part::Destination);
                }
            }
            Done::Opened(Err(failure)) => {
                self.is_opening = false;
                self.fail(&failure, true);
            }
            Done::Sent(sent) => self.finish_batch(sent),
            Done::DeadLettered(receipts) => {
                self.is_dead_lettering = false;
                self.cx.meter.lock().counts.rejected += receipts.len() as u64;
                self.settle(&receipts);
            }
            Done::Parked(outcome, messages) => {
                self.is_dead_lettering = false;
                match outcome {
                    parking::Outcome::Unsupported => return self.rejected.extend(messages),
                    parking::Outcome::Unwanted => {
                        for message in &messages {
                            self.source.note_dropped(message, Discard::Undeliverable);
                        }
                    }
                    parking::Outcome::Parked => {}
                }
                self.settle(&Vec::from_iter(messages.iter().map(|message| message.receipt)));
            }
        }
    }

    /// The destination itself has failed.
    fn fail(&mut self, failure: &Failure, reconnects: bool) {
        self.isolation.clear();
        self.intake.note_failure();
        self.pause(failure, self.cx.definition.reconnect_delay.filter(|_| reconnects));
    }

    fn pause(&mut self, failure: &Failure, first: Option<Duration>) {
        let pause = self.pace.fail(self.cx.env(), failure, first);
        self.cx.meter.fail(Part::Destination, failure, pause);
    }

    fn stalled_after(&self) -> Duration {
        let Definition { linger, rate_limit, .. } = &self.cx.definition;
        let interval = rate_limit.map_or(Duration::ZERO, |limit| limit.interval());
        STALLED_AFTER + self.pace.allowance(self.held_bytes) + *linger + interval
    }

    async fn tick(&mut self) -> Result<(), Failure> {
        self.cx.check_owner().await?;
        let backlog = self.source.tick().await?;
        // On a slow link, one batch can take minutes.
        if self.cx.meter.take_confirmation() && self.batches > 0 {
            self.active_at = Instant::now();
        }
        let (now, quiet) = (Instant::now(), self.active_at.elapsed());
        let is_idle = self.held.is_empty() && self.destination.is_some() && quiet >= IDLE_AFTER;
        // What a selector leaves in the queue is never moved.
        let found_empty = self.source.was_found_empty();
        let count = backlog.filter(|_| found_empty.is_none());
        let is_empty = found_empty.unwrap_or(backlog.unwrap_or(0) == 0)
            || self.cx.definition.leaves_unselected;
        for goal in self.goals.iter_mut() {
            if let Goal::Backlog(left) = goal {
                *left = if is_idle && is_empty { Some(0) } else { left.or(count) };
            }
        }
        self.pace.tick();
        self.review_intake(now);
        if is_idle && now >= self.pace.resume_at + STALLED_AFTER {
            self.pace.succeed();
        }
        let mut stats = self.cx.meter.lock();
        let Definition { source, destination, .. } = &self.cx.definition;
        stats.window_bytes = if destination.uses_uplink {
            Some(self.cx.uplink.window())
        } else {
            source.uses_downlink.then(|| self.cx.downlink.window())
        };
        let awaits_retry = self.source.lease_terms().is_some()
            && self.held.is_empty()
            && backlog.is_some_and(|count| count > 0);
        if awaits_retry {
            self.function_health.postpone(now);
        }
        stats.function_failure = self.function_health.report(stats.counts.forwarded, now);
        stats.state = match () {
            () if !self.is_started => State::Starting,
            () if !self.held.is_empty() && quiet >= self.stalled_after() => State::Stalled,
            () if self.goals[1] != Goal::Never => State::Draining,
            () if is_idle && !awaits_retry && stats.function_failure.is_none() => State::Idle,
            () => State::Running,
        };
        (stats.backlog, stats.remaining) = (backlog, self.goals[0].remaining());
        stats.lag = self.source.lag();
        stats.oldest = (self.held.values().next())
            .map(|held| now - held.received_at + Duration::from_millis(held.waited_ms));
        let forwarded = stats.counts.forwarded;
        let (then, before) = std::mem::replace(&mut self.last_tick, (now, forwarded));
        stats.rate = (forwarded - before) as f64 / (now - then).as_secs_f64().max(1.0);
        Ok(())
    }
}

async fn idle(destination: &mut Option<Box<dyn Destination>>) -> Result<(), Failure> {
    match destination {
        Some(destination) => destination.idle().await,
        None => pending().await,
    }
}
