//! The source for a [`Feed`]. It gives each shard its share of the pump, and follows the list of shards.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use isthmus_model::CommandError;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};
use tracing::Instrument;

use super::checkpoint::Checkpoint;
use super::order::ArrivalOrder;
use super::readers::{Read, Readers};
use super::tracker::{Covered, Tracker};
use super::{Cursor, Feed, Listing, Retention};
use crate::context::Context;
use crate::definition::Output;
use crate::end::{Failure, LeaseTerms, Received, Source, Work};
use crate::message::{Message, Receipt};
use crate::meter::State;
use crate::remote::Trust;

/// Each retry reads its shard again, and Kinesis allows five reads per second.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(250);

struct ShardedSource {
    cx: Arc<Context>,
    feed: Arc<dyn Feed>,
    tracker: Tracker,
    retention: Option<Retention>,
    is_started: bool,
    /// It ends only with a failure.
    lister: JoinSet<Result<(), Failure>>,
    readers: Readers,
    /// Set if shards are merged by arrival time, instead of taking turns.
    order: Option<ArrivalOrder>,
    /// The shards whose records a function has failed, and when each is read again.
    returned: BTreeMap<Arc<str>, Instant>,
    listings: mpsc::Receiver<Listing>,
    /// Asks for a listing before it is due.
    list_now: Arc<Notify>,
    storing: Option<BoxFuture<'static, Result<Covered, CommandError>>>,
}

/// Opens the source of a bridge whose input is `feed`.
pub(crate) async fn open(
    cx: &Arc<Context>,
    feed: Arc<dyn Feed>,
) -> Result<Box<dyn Source>, Failure> {
    let listed_ms = cx.env().now_ms();
    if !cx.is_test {
        Checkpoint::record_attempt(cx, listed_ms).await?;
    }
    let listing = feed.list().await?;
    let mut stored =
        Checkpoint::load(&cx.shared, &cx.key(), &cx.definition.input, &listing, listed_ms);
    stored.is_configured = cx.trust == Trust::File;
    stored.pin_time(&*feed, &listing, listed_ms).await?;
    let deleted = stored.deleted_shards(&listing);
    let tracker = Tracker::new(stored, listing.shards);
    if !cx.is_test {
        report_deleted(cx, &deleted);
        // Already now, so that the start does not move on while the destination is unreachable.
        store(Arc::clone(cx), tracker.resting_checkpoint()).await?;
    }
    let (mut tasks, list_now, (sender, listings)) =
        (JoinSet::new(), Arc::<Notify>::default(), mpsc::channel(1));
    let lister = keep_listing(Arc::clone(cx), Arc::clone(&feed), Arc::clone(&list_now), sender);
    isthmus_tasks::reported("bridge-source", lister.in_current_span()).spawn_in(&mut tasks);
    // Elsewhere one shard can be blocked alone, and must not stop the others.
    let is_merged = matches!(cx.definition.output, Output::Local(..));
    Ok(Box::new(ShardedSource {
        cx: Arc::clone(cx),
        feed,
        tracker,
        retention: listing.retention,
        is_started: false,
        lister: tasks,
        readers: Readers::default(),
        order: is_merged.then(ArrivalOrder::default),
        returned: BTreeMap::new(),
        listings,
        list_now,
        storing: None,
    }))
}

async fn store(cx: Arc<Context>, checkpoint: Checkpoint) -> Result<(), CommandError> {
    checkpoint.store(Arc::clone(&cx.shared), cx.key()).await
}

fn report_deleted(cx: &Context, shards: &[Arc<str>]) {
    for shard in shards {
        cx.report_gap(None);
        tracing::warn!(
            shard = &**shard,
            "a shard expired or was deleted before the bridge finished it; records may be missing"
        );
    }
}

async fn keep_listing(
    cx: Arc<Context>,
    feed: Arc<dyn Feed>,
    now: Arc<Notify>,
    listings: mpsc::Sender<Listing>,
) -> Result<(), Failure> {
    loop {
        timeout(feed.list_interval(), now.notified()).await.ok();
        match feed.list().await {
            Ok(listing) => drop(listings.send(listing).await),
            Err(failure) if failure.state == State::Refused => return Err(failure),
            // The shards that are known can still be read.
            Err(failure) => cx.meter.note_error(failure.at("source"), false, Duration::ZERO),
        }
    }
}

impl ShardedSource {
    fn start_shards(&mut self) {
        if !self.is_started {
            return;
        }
        for (shard, from) in self.tracker.start_shards() {
            self.read(shard, from);
        }
        if let Some(order) = self.order.as_mut().filter(|_| !self.tracker.awaits_children()) {
            order.children_have_started();
        }
    }

    fn follow(&mut self, listing: Listing) -> Result<(), Failure> {
        if listing.generation != self.tracker.generation() {
            return Err(Failure::temporary("the stream was deleted and created again"));
        }
        if self.tracker.is_restored(&listing.shards) {
            return Err(Failure::temporary("the stream was restored to an earlier state"));
        }
        self.retention = listing.retention;
        report_deleted(&self.cx, &self.tracker.update(listing.shards));
        self.start_shards();
        Ok(())
    }

    /// Kinesis skips expired records silently, and its sequence numbers show no gaps.
    fn report_expiry(&self) {
        let Some((retention, read_ms)) = self.retention.zip(self.tracker.watermark_ms()) else {
            return;
        };
        let gap_ms = retention.horizon_ms(self.cx.env().now_ms()).saturating_sub(read_ms);
        if gap_ms > 0 && !self.cx.is_test && self.cx.meter.is_growing_gap_due() {
            self.cx.report_gap(None);
            tracing::warn!(
                gap_seconds = gap_ms.div_ceil(1000),
                retention_hours = retention.period_ms / 3_600_000,
                "records may have expired before the bridge read them; increase the stream's \
                 retention period"
            );
        }
    }

    /// How many more records of `shard` the pump gets, so that a delayed one leaves room for others.
    fn share(&self, shard: &str, room: usize) -> usize {
        let (definition, held) = (&self.cx.definition, self.tracker.held(shard));
        let batch = definition.destination.function.map_or(0, |_| definition.destination.batch_max);
        let share = if definition.sends_kinesis_events() {
            // A shard is in one invocation at a time.
            (2 * batch).saturating_sub(held)
        } else if self.readers.len() == 1 || self.order.is_some() {
            room
        } else {
            // Three quarters of what the others leave.
            (3 * room).saturating_sub(held).div_ceil(4).max(batch.saturating_sub(held))
        };
        share.min(room)
    }

    /// Takes up to `room` records of a read.
    fn serve(&mut self, mut read: Read, room: usize) -> Vec<Message> {
        let Read { shard, fetched, .. } = &mut read;
        let (share, now_ms) = (self.share(shard, room), self.cx.env().now_ms());
        let messages = self.tracker.hand_over(shard, fetched, share, now_ms);
        if fetched.records.is_empty() && fetched.is_end && self.tracker.lacks_children() {
            self.list_now.notify_one();
        }
        if let Some(order) = &mut self.order {
            order.update(shard, fetched);
            if fetched.records.is_empty() && fetched.is_end && self.tracker.awaits_children() {
                order.await_children();
            }
        }
        self.readers.proceed(read);
        messages
    }

    /// Serves the shards that have records in turn.
    fn hand_over(&mut self, room: usize) -> Vec<Message> {
        let (mut messages, mut turns) = (Vec::new(), self.readers.waiting.len());
        while turns > 0
            && messages.len() < room
            && let Some(read) = self.readers.waiting.pop_front()
        {
            messages.append(&mut self.serve(read, room - messages.len()));
            turns -= 1;
        }
        messages
    }

    /// Serves the records that arrived first, as far as no read that is under way can have earlier ones.
    fn merge(&mut self, room: usize) -> Result<Vec<Message>, Failure> {
        while let Some(Some(read)) = self.readers.next().now_or_never() {
            self.serve(read?, 0);
        }
        let (mut messages, now) = (Vec::new(), Instant::now());
        while messages.len() < room
            && let Some(order) = &mut self.order
        {
            let waiting = &mut self.readers.waiting;
            let head = |read: &Read| read.fetched.remaining_arrivals()[0];
            let first = (0..waiting.len()).min_by_key(|at| head(&waiting[*at]));
            let Some(read) = first.and_then(|at| waiting.swap_remove_back(at)) else { break };
            let limit = waiting.iter().map(head).fold(order.limit(head(&read), now), u64::min);
            let arrivals = read.fetched.remaining_arrivals().iter().take(room - messages.len());
            let count = arrivals.take_while(|ms| **ms <= limit).count();
            let mut served = self.serve(read, count);
            // Records that an earlier run has settled yield no message.
            if served.is_empty() && (count == 0 || self.tracker.is_full()) {
                break;
            }
            messages.append(&mut served);
        }
        Ok(messages)
    }

    /// The returned shard that is read again next, and when.
    fn next_retry(&self) -> Option<(Instant, Arc<str>)> {
        let ready = self.returned.iter().filter(|(shard, _)| self.tracker.held(shard) == 0);
        ready.map(|(shard, at)| (*at, shard)).min().map(|(at, shard)| (at, Arc::clone(shard)))
    }

    fn read(&mut self, shard: Arc<str>, from: Cursor) {
        let reader = Arc::clone(&self.feed).reader(Arc::clone(&shard), from);
        if let Some(order) = &mut self.order {
            order.start(&shard);
        }
        self.readers.start(shard, reader);
    }

    fn checkpoint(&mut self) -> BoxFuture<'static, Result<Covered, CommandError>> {
        let (checkpoint, covered) = self.tracker.checkpoint();
        let storing = store(Arc::clone(&self.cx), checkpoint);
        Box::pin(async { storing.await.map(|()| covered) })
    }
}

impl Source for ShardedSource {
    fn start(&mut self) -> Work<'_> {
        Box::pin(async {
            // It tells the next run that records may have been forwarded.
            let covered = self.checkpoint().await?;
            self.tracker.confirm(covered);
            self.is_started = true;
            self.start_shards();
            Ok(())
        })
    }

    fn next(&mut self, room: usize) -> Work<'_, Received> {
        Box::pin(async move {
            loop {
                let messages = match self.order {
                    Some(_) => self.merge(room)?,
                    None => self.hand_over(room),
                };
                if !messages.is_empty() {
                    return Ok(Received::Messages(messages));
                }
                if self.storing.is_none() && self.tracker.needs_checkpoint() {
                    self.storing = Some(self.checkpoint());
                }
                let deadline = self.order.as_ref().and_then(ArrivalOrder::deadline);
                let deadline = deadline.filter(|at| *at > Instant::now());
                let (retry, storing) = (self.next_retry(), self.storing.as_mut());
                tokio::select! {
                    biased;
                    Some(stored) = async { Some(storing?.await) } => {
                        self.storing = None;
                        let ids = self.tracker.confirm(stored?);
                        self.start_shards();
                        return Ok(Received::Confirmed(ids));
                    }
                    Some(ended) = self.lister.join_next() => {
                        ended.map_err(|error| Failure::temporary(error.to_string()))??;
                    }
                    Some(listing) = self.listings.recv() => self.follow(listing)?,
                    Some(shard) = async {
                        let (at, shard) = retry?;
                        sleep_until(at).await;
                        Some(shard)
                    } => {
                        self.returned.remove(&shard);
                        if let Some(from) = self.tracker.start(&shard) {
                            self.read(shard, from);
                        }
                    }
                    Some(()) = async { sleep_until(deadline?).await; Some(()) } => {}
                    // Without room, so that only a read without records takes effect.
                    Some(read) = self.readers.next() => drop(self.serve(read?, 0)),
                    else => std::future::pending().await,
                }
            }
        })
    }

    fn accept(&mut self, receipts: &[Receipt]) {
        self.tracker.settle(receipts);
    }

    fn lease_terms(&self) -> Option<LeaseTerms> {
        // Only then is a shard one lane, of which nothing else is in flight when a batch fails.
        let terms = LeaseTerms { is_fifo: true, ..LeaseTerms::default() };
        self.cx.definition.sends_kinesis_events().then_some(terms)
    }

    fn give_back(&mut self, receipts: &[Receipt], delay: Option<Duration>) {
        let at = Instant::now() + delay.unwrap_or_default().max(RETRY_DELAY_MIN);
        for receipt in receipts {
            if let Some(shard) = self.tracker.give_back(receipt.tag, delay.is_some()) {
                self.readers.stop(&shard);
                self.returned.entry(shard).and_modify(|old| *old = at.max(*old)).or_insert(at);
            }
        }
    }

    fn tick(&mut self) -> Work<'_, Option<u64>> {
        // In this order, or a read that has skipped records would hide them.
        self.report_expiry();
        self.tracker.advance_watermark();
        if self.storing.is_none() && self.tracker.has_advanced() {
            self.storing = Some(self.checkpoint());
        }
        if self.tracker.lacks_children() {
            self.list_now.notify_one();
        }
        Box::pin(std::future::ready(Ok(self.tracker.backlog())))
    }

    fn was_found_empty(&self) -> Option<bool> {
        self.tracker.backlog().is_none().then(|| self.tracker.is_caught_up())
    }

    fn lag(&self) -> Option<Duration> {
        self.tracker.lag_ms(self.cx.env().now_ms()).map(Duration::from_millis)
    }

    fn close(self: Box<Self>) -> Work<'static> {
        let last = self.is_started.then(|| self.tracker.resting_checkpoint());
        let storing = last.map(|last| store(Arc::clone(&self.cx), last));
        Box::pin(async {
            let Some(storing) = storing else { return Ok(()) };
            Ok(storing.await?)
        })
    }
}
