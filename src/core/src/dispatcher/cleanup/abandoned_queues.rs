//! Auto-delete queues that have stayed because the cluster disconnected their consumers.
//!
//! A durable one waits without a limit, because the trash would discard its messages in the end.

use std::time::Duration;

use isthmus_model::{Lifetime, QueueId};

use crate::Ledger;
use crate::dispatcher::Dispatcher;
use crate::dispatcher::queues::{Queue, Queues};
use crate::dispatcher::turn::Turn;

/// How long a non-durable one waits for a consumer before it goes into the trash.
const CONSUMER_WAIT: Duration = Duration::from_mins(10);

impl Queue {
    /// Whether it is an auto-delete queue that has no consumer and no owner.
    fn can_await_consumer(&self) -> bool {
        self.def.auto_delete
            && self.consumers.is_empty()
            && !matches!(self.def.lifetime, Lifetime::Exclusive(_))
    }
}

impl Queues {
    /// Keeps an auto-delete queue that has lost its last consumer, until the next one leaves.
    pub(crate) fn await_consumer(&mut self, turn: &Turn, id: QueueId) {
        let Some(queue) = self.get_mut(id).filter(|queue| queue.can_await_consumer()) else {
            return;
        };
        queue.had_consumer = false;
        if queue.was_released() {
            queue.rare_mut().was_released = false;
        }
        if !queue.is_durable() {
            let at = turn.clock.monotonic + CONSUMER_WAIT;
            queue.rare_mut().abandoned_at = Some(at);
            self.wake_at(at, id);
        }
    }
}

impl Dispatcher {
    /// A term begins, so the consumers of all inherited queues have been disconnected.
    pub(crate) fn await_consumers(&mut self) {
        let inherited = self.queues.iter().filter(|queue| queue.can_await_consumer());
        for id in Vec::from_iter(inherited.map(|queue| queue.id)) {
            self.queues.await_consumer(&self.turn, id);
        }
    }

    /// Moves a queue whose timer has fired into the trash, if no consumer has returned.
    pub(crate) fn trash_if_abandoned(&mut self, ledger: &Ledger, id: QueueId) {
        let now = self.turn.clock.monotonic;
        let Some(queue) = self.queues.get_mut(id).filter(|queue| !queue.had_consumer) else {
            return;
        };
        let Some(rare) = queue.rare().filter(|it| it.abandoned_at.is_some_and(|at| at <= now))
        else {
            return;
        };
        // Clients that poll use it too, and nobody could return during an outage.
        let is_polled = queue.unacked() > 0 || queue.leased().is_some_and(|l| !l.takers.is_empty());
        let since = [is_polled.then_some(now), rare.polled_at, self.cleanup.outage_ended_at];
        let due = since.into_iter().flatten().max().map_or(now, |since| since + CONSUMER_WAIT);
        queue.rare_mut().abandoned_at = (due > now).then_some(due);
        if due > now {
            self.queues.wake_at(due, id);
        } else {
            self.delete_to_trash(ledger, id);
        }
    }
}
