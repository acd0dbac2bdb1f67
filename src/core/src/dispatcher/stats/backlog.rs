//! Backlog metrics for autoscalers, other than queue length. Computed on request, from memory.

use std::time::Duration;

use isthmus_model::{QueueId, Sequence, SessionId, Time};

use super::QueueStats;
use crate::Ledger;
use crate::dispatcher::Dispatcher;
use crate::dispatcher::queues::{Queue, Queues};
use crate::dispatcher::sessions::Sessions;

/// A queue's statistics, with those that change as time passes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// Its message counts and counters.
    pub stats: QueueStats,
    /// The age of the oldest message that is ready or unacknowledged; zero if there is none. If that
    /// message is in a page that has not been read, this is the age of the page's oldest message.
    pub oldest_age: Duration,
    /// Open sessions that have recently taken messages or tried to, such as SQS connections.
    pub pollers: u32,
    /// Their requests that ended without a message, since the term began.
    pub empty_takes: u64,
    /// Whether an operator has paused its deliveries.
    pub is_paused: bool,
}

impl Backlog {
    /// Ready and unacknowledged messages per consumer or poller. With neither it is the whole
    /// backlog, so that an autoscaler can start the first one.
    pub fn per_consumer(&self) -> f64 {
        let QueueStats { ready, unacked, consumers, .. } = self.stats;
        (ready + unacked) as f64 / f64::from(consumers.saturating_add(self.pollers).max(1))
    }
}

/// Whether a session that counts as a poller until `until` still does at `now`.
pub(crate) fn is_polling(sessions: &Sessions, now: Time) -> impl Fn(SessionId, Time) -> bool {
    move |id, until| until > now && sessions.get(id).is_some_and(|session| !session.has_left)
}

/// The lowest sequence at the front of any priority.
fn first_ready(queue: &Queue) -> Option<Sequence> {
    let below = |end: &Sequence| queue.ready.peek_below(*end).map(|range| range.first);
    std::iter::successors(below(&Sequence::MAX), below).last()
}

fn oldest_enqueued_at(queues: &Queues, ledger: &Ledger, queue: &Queue) -> Option<Time> {
    let delivered = queue.checkouts.as_ref().and_then(|checkouts| checkouts.next_from(0));
    let taken = queue.leased().and_then(|leased| leased.hidden.first_taken());
    let firsts = [first_ready(queue), delivered.map(|(first, _)| first), taken];
    let parts = firsts.into_iter().flatten().filter_map(|first| queue.find(ledger, first, 1));
    parts.map(|part| queues.enqueued_at(&part)).min()
}

impl Dispatcher {
    /// How long the oldest ready message of a queue has been there.
    pub(crate) fn ready_age(&self, ledger: &Ledger, id: QueueId) -> Duration {
        let oldest =
            self.queues.get(id).and_then(|queue| queue.find(ledger, first_ready(queue)?, 1));
        oldest
            .map(|part| self.turn.clock.log.since(self.queues.enqueued_at(&part)))
            .unwrap_or_default()
    }

    /// The backlogs of those queues that still exist, in order. No page is read for this.
    pub fn backlogs_of(&self, ledger: &Ledger, ids: &[QueueId]) -> Vec<(QueueId, Backlog)> {
        let clock = self.turn.clock;
        let is_polling = is_polling(&self.sessions, clock.monotonic);
        let backlog = |queue: &Queue| {
            let oldest = oldest_enqueued_at(&self.queues, ledger, queue);
            let pollers = queue.leased().map(|leased| &leased.pollers);
            Backlog {
                stats: queue.stats(),
                oldest_age: oldest.map(|since| clock.log.since(since)).unwrap_or_default(),
                pollers: pollers.map_or(0, |pollers| pollers.count(&is_polling) as u32),
                empty_takes: pollers.map_or(0, |pollers| pollers.empty_takes),
                is_paused: queue.is_paused(),
            }
        };
        ids.iter().filter_map(|id| Some((*id, backlog(self.queues.get(*id)?)))).collect()
    }
}
