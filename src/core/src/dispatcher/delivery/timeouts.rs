//! Deliveries that a consumer has held for too long.

use std::time::Duration;

use isthmus_model::{DetachReason, Outcome, QueueId};

use super::Deliverer;
use crate::Ledger;
use crate::dispatcher::queues::{Checkout, Holder, Timeout};

/// Runs of deliveries whose lease ends between two checks of the turn's budget.
const LEASES_AT_ONCE: usize = 100;

/// How long a timeout is put off while the page of its message is read.
const PAGE_WAIT: Duration = Duration::from_millis(20);

impl Deliverer<'_> {
    /// Requeues deliveries whose lease or timeout has run out: [`LEASES_AT_ONCE`] runs at the most.
    /// Returns whether that was all.
    pub(crate) fn expire_leases(&mut self, ledger: &Ledger, id: QueueId) -> bool {
        let follows_4_3 = self.follows_4_3(id);
        let queue = self.queues.get_mut(id);
        let Some(checkouts) = queue.and_then(|queue| queue.checkouts.as_mut()) else { return true };
        let due = checkouts.take_due(self.turn.clock.monotonic, LEASES_AT_ONCE);
        if let Some(next) = checkouts.next_timer(self.turn.clock.monotonic) {
            self.queues.wake_at(next, id);
        }
        for checkout in &due {
            if checkout.is_disconnected() {
                self.queues.note_settled(self.turn, id);
                self.requeue_interrupted(ledger, id, checkout);
            } else if follows_4_3 && checkout.holder.timeout != Timeout::Never {
                self.return_timed_out(ledger, id, checkout);
            } else {
                self.consumer_manager().refund_credit(id, checkout);
                self.settle_checkout(ledger, id, checkout, Outcome::Requeue);
            }
        }
        for Holder { consumer, consumer_number, .. } in due.iter().map(|run| run.holder) {
            let late = self.consumers.get(consumer).filter(|c| c.number == consumer_number);
            if late.and_then(|late| late.timeout_ms(self.queues.get(id)?)).is_some() {
                let reason = DetachReason::TimedOut { keeps_channel: follows_4_3 };
                self.consumer_manager().cancel_consumer(consumer, reason);
                self.declarations().delete_if_abandoned(id);
            }
        }
        due.len() < LEASES_AT_ONCE
    }

    /// In RabbitMQ 4.3, a timeout is no failure. Counting the return needs the message's page.
    fn return_timed_out(&mut self, ledger: &Ledger, id: QueueId, checkout: &Checkout) {
        let mut at = checkout.first;
        while let Some(run) = self.run_at(ledger, id, at, checkout.end()) {
            at = run.end();
        }
        let len = (at - checkout.first) as u32;
        if len < checkout.len
            && let Some(queue) = self.queues.get_mut(id)
        {
            let deadline = self.turn.clock.monotonic + PAGE_WAIT;
            let rest = Checkout { first: at, len: checkout.len - len, deadline, ..*checkout };
            queue.checkouts_mut().insert(rest);
            self.queues.wake_at(deadline, id);
        }
        if len > 0 {
            let returned = Checkout { len, ..*checkout };
            let outcome = Outcome::Modify { delivery_failed: false, undeliverable_here: false };
            self.consumer_manager().refund_credit(id, &returned);
            self.settle_checkout(ledger, id, &returned, outcome);
        }
    }
}
