//! The one way out of a queue. Only deleting the whole queue bypasses it.

use isthmus_model::{DeathReason, DiscardReason, QueueId, Sequence};

use super::Queues;
use crate::dispatcher::stats::Stats;
use crate::dispatcher::turn::Turn;

/// Why messages leave their queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    Acknowledged,
    /// They were sent to a consumer that does not acknowledge.
    AutoAcknowledged,
    /// An operator has moved them.
    Transferred,
    /// Their delay has ended, and they were routed.
    Released,
    DeadLettered(DeathReason),
    /// They died for the first reason, and no dead-letter target took them for the second.
    Dropped(DeathReason, DiscardReason),
    /// They are deleted whether or not the queue has a dead-letter target.
    Discarded(DiscardReason),
}

/// Consecutive messages that leave a queue.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Removal {
    pub(crate) queue: QueueId,
    pub(crate) first: Sequence,
    pub(crate) len: u64,
    pub(crate) exit: Exit,
    /// Whether another fact already removes them.
    pub(crate) is_logged: bool,
}

impl Exit {
    #[inline]
    pub(crate) fn of(self, queue: QueueId, first: Sequence, len: u64) -> Removal {
        Removal { queue, first, len, exit: self, is_logged: false }
    }
}

impl Queues {
    /// Removes and counts messages that are no longer ready, hidden or checked out.
    pub(crate) fn remove_messages(&mut self, turn: &mut Turn, stats: &mut Stats, removal: Removal) {
        let Removal { queue: id, first, len, exit, is_logged } = removal;
        let Some(queue) = self.table.get_mut(&id) else { return };
        if queue.cut().is_some() {
            queue.keep_cut_off(turn, stats, removal);
        }
        stats.count_exit(queue, exit, len);
        #[cfg(test)]
        stats.removals.push(removal);
        queue.release_groups(turn, first, len);
        queue.release_keys(first, len);
        if is_logged {
            return;
        }
        // Most queues have messages of one kind only, which need not be told apart.
        if !queue.is_stored() {
            return queue.volatile_mut().remove(first, len, drop);
        }
        if queue.volatile().is_empty() {
            return turn.log_removal(id, first, len);
        }
        for (first, len, durable) in queue.by_durability(first, len) {
            if durable {
                turn.log_removal(id, first, len);
            } else {
                queue.volatile_mut().remove(first, len, drop);
            }
        }
    }
}
