//! Following messages while the broker runs: who published them, where they went, who got them, and
//! how they were settled.
//!
//! While a trace is active, each turn records what it did ([`Notes`]), copying one reference per
//! run of messages. Each [`Trace`] resolves names and routes in its own task, which sleeps four
//! times as long as it works. If it falls behind, events are skipped and counted; messages never
//! wait for it.

mod events;
mod notes;
mod queue_names;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use isthmus_core::topology::Topology;
use isthmus_storage::Threads;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use self::events::Resolver;
pub use self::events::{TraceEvent, Traced, TracedClient};
pub(crate) use self::notes::Notes;
use self::notes::Turn;
use crate::connection::Common;

/// Bytes of messages that wait for one watcher. They stay in memory for its sake.
const WAITING_BYTES_MAX: u64 = 8 << 20;

/// Notes that a watcher works on at a time, and messages in them after which it stops earlier: one note
/// may be about thousands, and other tasks of the thread wait meanwhile.
const SLICE: usize = 256;
const SLICE_MESSAGES: u64 = 1024;

/// How long a watcher works at a time; only a single note may take longer.
const SLICE_TIME: Duration = Duration::from_millis(1);

/// How much longer a watcher rests than it works: messages need the processor more than it does.
const REST: u32 = 4;

/// The shortest rest; shorter ones are put together. It is the least that timers can do.
const REST_MIN: Duration = Duration::from_millis(1);

/// The longest sleep after a piece of work, whose duration may include waiting for a response.
const REST_MAX: Duration = Duration::from_secs(1);

/// Where turns leave their notes.
#[derive(Debug, Default)]
pub(crate) struct Feed {
    /// Whether anybody watches. Read in every turn, so it must cost nothing.
    is_watched: AtomicBool,
    watchers: Mutex<Watchers>,
}

#[derive(Debug, Default)]
struct Watchers {
    inboxes: Vec<Arc<Inbox>>,
    /// The broker has stopped: nothing comes any more.
    is_over: bool,
}

/// Notes that wait for one watcher.
#[derive(Debug, Default)]
struct Inbox {
    waiting: Mutex<Waiting>,
    arrived: Notify,
}

#[derive(Debug, Default)]
struct Waiting {
    turns: VecDeque<Arc<Turn>>,
    bytes: u64,
    /// Messages that were left out.
    skipped: u64,
    is_over: bool,
}

impl Feed {
    /// What a turn that begins writes its notes into; `None` if nobody watches.
    pub(crate) fn begin_turn(&self, threads: &Threads, topology: &Topology) -> Option<Box<Notes>> {
        let is_watched = self.is_watched.load(Ordering::Relaxed);
        is_watched.then(|| Box::new(Notes::new(threads.wall_clock(), topology)))
    }

    /// Passes the records of a turn to the active traces.
    pub(crate) fn end_turn(&self, notes: Notes, topology: &Topology) {
        let Some(turn) = notes.end(topology) else { return };
        let turn = Arc::new(turn);
        for inbox in &self.watchers.lock().inboxes {
            inbox.add(&turn);
        }
    }

    /// The broker has stopped.
    pub(crate) fn end(&self) {
        let mut watchers = self.watchers.lock();
        watchers.is_over = true;
        for inbox in &watchers.inboxes {
            inbox.waiting.lock().is_over = true;
            inbox.arrived.notify_one();
        }
    }

    fn watch(&self) -> Arc<Inbox> {
        let inbox = Arc::<Inbox>::default();
        let mut watchers = self.watchers.lock();
        inbox.waiting.lock().is_over = watchers.is_over;
        watchers.inboxes.push(Arc::clone(&inbox));
        self.is_watched.store(true, Ordering::Relaxed);
        inbox
    }

    fn forget(&self, inbox: &Arc<Inbox>) {
        let mut watchers = self.watchers.lock();
        watchers.inboxes.retain(|other| !Arc::ptr_eq(other, inbox));
        self.is_watched.store(!watchers.inboxes.is_empty(), Ordering::Relaxed);
    }
}

impl Inbox {
    fn add(&self, turn: &Arc<Turn>) {
        let mut waiting = self.waiting.lock();
        // A single turn may be larger: otherwise nobody would ever see a message of that size.
        if !waiting.turns.is_empty() && waiting.bytes + turn.bytes > WAITING_BYTES_MAX {
            waiting.skipped += turn.messages;
            return;
        }
        waiting.bytes += turn.bytes;
        waiting.turns.push_back(Arc::clone(turn));
        drop(waiting);
        self.arrived.notify_one();
    }

    /// The oldest notes that wait, and whether more will come if there are none.
    fn take(&self) -> (Option<Arc<Turn>>, bool) {
        let mut waiting = self.waiting.lock();
        let turn = waiting.turns.pop_front();
        waiting.bytes -= turn.as_ref().map_or(0, |turn| turn.bytes);
        (turn, !waiting.is_over)
    }
}

/// What happens to messages from now on, on the node that leads. Ends when it is dropped.
pub struct Trace {
    feed: Arc<Feed>,
    inbox: Arc<Inbox>,
    resolver: Resolver,
    /// The notes that it is working on, and how many of them are done.
    current: Option<(Arc<Turn>, usize)>,
    /// For how long it should rest, beside the rest that has begun.
    rest: Duration,
    /// When the rest that has begun is over.
    rests_until: Instant,
}

impl Trace {
    pub(crate) fn begin(feed: &Arc<Feed>, common: &Arc<Common>) -> Trace {
        Trace {
            feed: Arc::clone(feed),
            inbox: feed.watch(),
            resolver: Resolver::new(Arc::clone(common)),
            current: None,
            rest: Duration::ZERO,
            rests_until: Instant::now(),
        }
    }

    /// What has happened next, in order: to about a thousand messages at the most, unless more were
    /// published together. `None` once the broker has stopped. Nothing is lost if the future is dropped.
    pub async fn next(&mut self) -> Option<Vec<Traced>> {
        loop {
            if self.rest >= REST_MIN {
                let rest = std::mem::take(&mut self.rest).min(REST_MAX);
                self.rests_until = self.rests_until.max(Instant::now()) + rest;
            }
            // A cancelled and repeated call does not restart the sleep.
            if self.rests_until > Instant::now() {
                tokio::time::sleep_until(self.rests_until).await;
            }
            let begun = Instant::now();
            let mut events = Vec::new();
            let more_will_come = self.work(begun, &mut events);
            self.rest += begun.elapsed() * REST;
            if !events.is_empty() {
                return Some(events);
            }
            match more_will_come {
                Some(true) => {
                    self.inbox.arrived.notified().await;
                    // Turns that come close together wake it once: waking costs them time.
                    self.rest = self.rest.max(REST_MIN);
                }
                Some(false) => return None,
                None => {}
            }
        }
    }

    /// Works on some notes; it has `begun` just now. If it ran out of them, it returns whether more
    /// will come.
    fn work(&mut self, begun: Instant, events: &mut Vec<Traced>) -> Option<bool> {
        let mut messages = 0;
        for _ in 0..SLICE {
            let (turn, done) = match self.current.take() {
                Some(current) => current,
                None => match self.inbox.take() {
                    (Some(turn), _) => (turn, 0),
                    (None, more_will_come) => return Some(more_will_come),
                },
            };
            if let Some(note) = turn.notes.get(done) {
                let known = events.len();
                self.resolver.resolve(&turn, note, events);
                self.current = Some((turn, done + 1));
                messages += events[known..].iter().map(Traced::messages).sum::<u64>();
                if messages >= SLICE_MESSAGES || begun.elapsed() >= SLICE_TIME {
                    return None;
                }
            }
        }
        None
    }

    /// The caller has worked on events for so long: a rest from that comes before the next ones.
    pub fn rest_from(&mut self, work: Duration) {
        self.rest += work * REST;
    }

    /// How many messages were left out since the last call, because too much happened at once.
    pub fn take_skipped(&mut self) -> u64 {
        std::mem::take(&mut self.inbox.waiting.lock().skipped)
    }
}

impl Drop for Trace {
    fn drop(&mut self) {
        self.feed.forget(&self.inbox);
    }
}
