//! What the engine needs to know to slow down only the publishers that cause a shortage.

use std::sync::Arc;

use isthmus_model::{Command, QueueId, SessionId};

use super::Dispatcher;
use super::sessions::Request;
use crate::{Fact, Ledger, Placement};

/// Limits the queues that each command is checked against.
const LARGEST_QUEUES_MAX: usize = 32;

/// A queue whose backlog takes much memory, and cannot go to disk.
#[derive(Clone, Debug)]
pub struct LargeQueue {
    /// Its ID.
    pub id: QueueId,
    /// Its virtual host and name.
    pub name: (Arc<str>, Arc<str>),
    /// The memory of its transient messages.
    pub bytes: u64,
}

impl Dispatcher {
    /// The largest such queue, and those with at least half of its size.
    pub fn largest_in_memory(&self) -> Vec<LargeQueue> {
        let large = || self.stats.large_in_memory().iter().filter_map(|id| self.queues.get(*id));
        let max = large().map(|queue| queue.volatile().unpaged_bytes()).max().unwrap_or(0);
        let described = large().map(|queue| LargeQueue {
            id: queue.id,
            name: (Arc::clone(&queue.vhost), Arc::clone(&queue.def.name)),
            bytes: queue.volatile().unpaged_bytes(),
        });
        described.filter(|queue| queue.bytes >= max / 2).take(LARGEST_QUEUES_MAX).collect()
    }

    /// How many messages these queues have accepted in this term.
    pub fn accepted_by(&self, queues: &[LargeQueue]) -> Vec<u64> {
        let each = queues.iter().map(|large| self.queues.get(large.id));
        each.map(|queue| queue.map_or(0, |it| it.stats().counters.published + it.pending)).collect()
    }

    /// As [`Dispatcher::execute`]; returns about how many bytes the command adds to backlogs.
    pub fn execute_metered(&mut self, ledger: &Ledger, id: SessionId, command: Command) -> u64 {
        let before = self.turn.proposals.facts_len();
        self.execute(ledger, id, command);
        let bytes = |fact: &Fact| match fact {
            Fact::Enqueue { batch, placements, .. } => placements
                .chunk_by(Placement::has_same_messages)
                .filter(|copies| copies.iter().any(|copy| self.has_backlog(ledger, copy.queue)))
                .map(|copies| {
                    self.turn
                        .new_run(batch, copies[0].record, copies[0].len)
                        .footprint_in(copies.len())
                })
                .sum(),
            Fact::FanOut(fan_out) => fan_out.bytes(),
            _ => 0,
        };
        self.turn.proposals.facts_since(before).iter().map(bytes).sum()
    }

    /// Whether a new message is likely to stay until it is paged.
    fn has_backlog(&self, ledger: &Ledger, id: QueueId) -> bool {
        self.queues.get(id).is_some_and(|queue| {
            queue.stream().is_some()
                || queue.consumers.is_empty()
                || !queue.ready.is_empty()
                || ledger.queue(id).is_some_and(|stored| stored.runs.paged_len() > 0)
        })
    }

    /// Whether any fan-out is unfinished.
    #[inline]
    pub fn has_fan_outs(&self) -> bool {
        !self.routing.fan_outs.jobs.is_empty()
    }

    /// Whether a session's commands wait for its fan-out.
    pub fn waits_for_fan_out(&self, id: SessionId) -> bool {
        let waiting = self.sessions.get(id).and_then(|session| session.waiting.as_ref());
        matches!(waiting.and_then(|waiting| waiting.front()), Some(Request::Publish(_)))
    }

    /// Pauses fan-outs while paging is behind. To be called before [`Dispatcher::dispatch`].
    pub fn hold_fan_outs(&mut self, is_held: bool) {
        self.turn.holds_fan_outs = is_held;
    }
}
