//! The source for a [`Feed`]: a task for each shard that is being read, and one that lists them.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use isthmus_model::CommandError;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tracing::Instrument;

use super::checkpoint::Checkpoint;
use super::tracker::{Covered, Tracker};
use super::{Feed, Fetched, Listing, Retention, ShardReader};
use crate::context::Context;
use crate::end::{Failure, Received, Source, Work};
use crate::message::{Message, Receipt};
use crate::meter::State;
use crate::remote::Trust;

/// The result of a read, with its shard.
type Read = (Arc<str>, Fetched);

struct ShardedSource {
    cx: Arc<Context>,
    feed: Arc<dyn Feed>,
    tracker: Tracker,
    retention: Option<Retention>,
    is_started: bool,
    /// A task ends when its shard does, or with a failure.
    tasks: JoinSet<Result<(), Failure>>,
    reads: (mpsc::Sender<Read>, mpsc::Receiver<Read>),
    /// The read whose records are being handed to the pump.
    current: Option<Read>,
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
    let listing = feed.list().await?;
    let mut stored = Checkpoint::load(&cx.shared, &cx.key(), &cx.definition.input, &listing);
    stored.is_configured = cx.trust == Trust::File;
    stored.pin_time(&*feed, &listing, listed_ms).await?;
    let deleted = stored.deleted_shards(&listing);
    let tracker = Tracker::new(stored, listing.shards);
    if !cx.is_test {
        report_deleted(cx, &deleted);
        // Already now, so that the start does not move on while the destination is unreachable.
        tracker.resting_checkpoint().store(Arc::clone(&cx.shared), cx.key()).await?;
    }
    let (mut tasks, list_now, (sender, listings)) =
        (JoinSet::new(), Arc::<Notify>::default(), mpsc::channel(1));
    let lister = keep_listing(Arc::clone(cx), Arc::clone(&feed), Arc::clone(&list_now), sender);
    isthmus_tasks::reported("bridge-source", lister.in_current_span()).spawn_in(&mut tasks);
    Ok(Box::new(ShardedSource {
        cx: Arc::clone(cx),
        feed,
        tracker,
        retention: listing.retention,
        is_started: false,
        tasks,
        reads: mpsc::channel(1),
        current: None,
        listings,
        list_now,
        storing: None,
    }))
}

fn report_deleted(cx: &Context, shards: &[Arc<str>]) {
    for shard in shards {
        cx.meter.lock().counts.gaps += 1;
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

async fn keep_reading(
    shard: Arc<str>,
    mut reader: Box<dyn ShardReader>,
    reads: mpsc::Sender<Read>,
) -> Result<(), Failure> {
    loop {
        let fetched = reader.read().await.map_err(|failure| failure.at(&shard))?;
        let is_end = fetched.is_end;
        if reads.send((Arc::clone(&shard), fetched)).await.is_err() || is_end {
            return Ok(());
        }
    }
}

impl ShardedSource {
    fn start_shards(&mut self) {
        if !self.is_started {
            return;
        }
        for (shard, from) in self.tracker.start_shards() {
            let reader = Arc::clone(&self.feed).reader(Arc::clone(&shard), from);
            isthmus_tasks::reported(
                "bridge-source",
                keep_reading(shard, reader, self.reads.0.clone()).in_current_span(),
            )
            .spawn_in(&mut self.tasks);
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
        if gap_ms > 0 && !self.cx.is_test && self.cx.meter.count_growing_gap() {
            tracing::warn!(
                gap_seconds = gap_ms.div_ceil(1000),
                retention_hours = retention.period_ms / 3_600_000,
                "records may have expired before the bridge read them; increase the stream's \
                 retention period"
            );
        }
    }

    fn hand_over(&mut self, room: usize) -> Vec<Message> {
        let Some((shard, fetched)) = &mut self.current else { return Vec::new() };
        let messages = self.tracker.hand_over(shard, fetched, room, self.cx.env().now_ms());
        if fetched.records.is_empty() {
            if fetched.is_end && self.tracker.lacks_children() {
                self.list_now.notify_one();
            }
            self.current = None;
        }
        messages
    }

    fn checkpoint(&mut self) -> BoxFuture<'static, Result<Covered, CommandError>> {
        let (checkpoint, covered) = self.tracker.checkpoint();
        let storing = checkpoint.store(Arc::clone(&self.cx.shared), self.cx.key());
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
                let messages = self.hand_over(room);
                if !messages.is_empty() {
                    return Ok(Received::Messages(messages));
                }
                if self.storing.is_none() && self.tracker.needs_checkpoint() {
                    self.storing = Some(self.checkpoint());
                }
                let storing = self.storing.as_mut();
                tokio::select! {
                    biased;
                    Some(stored) = async { Some(storing?.await) } => {
                        self.storing = None;
                        let ids = self.tracker.confirm(stored?);
                        self.start_shards();
                        return Ok(Received::Confirmed(ids));
                    }
                    Some(ended) = self.tasks.join_next() => {
                        ended.map_err(|error| Failure::temporary(error.to_string()))??;
                    }
                    Some(listing) = self.listings.recv() => self.follow(listing)?,
                    read = self.reads.1.recv(), if self.current.is_none() => self.current = read,
                    else => std::future::pending().await,
                }
            }
        })
    }

    fn accept(&mut self, receipts: &[Receipt]) {
        self.tracker.settle(receipts);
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
        let storing = last.map(|last| last.store(Arc::clone(&self.cx.shared), self.cx.key()));
        Box::pin(async {
            let Some(storing) = storing else { return Ok(()) };
            Ok(storing.await?)
        })
    }
}
