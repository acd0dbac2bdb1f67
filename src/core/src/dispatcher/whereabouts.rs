//! The state of a message that a search has found.

use std::sync::Arc;
use std::time::Duration;

use isthmus_model::{QueueId, Sequence, SessionId};

use super::Dispatcher;
use crate::Ledger;
use crate::leases::Lease;

/// Where a message is within its queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Whereabouts {
    /// It waits for a consumer.
    Ready,
    /// A consumer has it.
    Delivered {
        /// The consumer's connection.
        session: SessionId,
        /// `None` after `basic.get`, or if the consumer was cancelled.
        tag: Option<Arc<str>>,
        /// The time since the delivery.
        held_for: Duration,
    },
    /// A polling client has received it, and it returns after this time.
    Leased(Duration),
    /// It becomes ready after this time; `None` if it is routed only then.
    Delayed(Option<Duration>),
}

impl Dispatcher {
    /// `None` if the message has left the queue.
    pub fn whereabouts(
        &self,
        ledger: &Ledger,
        id: QueueId,
        sequence: Sequence,
    ) -> Option<Whereabouts> {
        let (queue, clock) = (self.queues.get(id)?, self.turn.clock);
        queue.find(ledger, sequence, 1)?;
        if let Some(checkout) = queue.checkouts.as_ref().and_then(|all| all.get(sequence)) {
            let consumer = self.consumers.get(checkout.holder.consumer);
            let consumer = consumer.filter(|it| it.number == checkout.holder.consumer_number);
            return Some(Whereabouts::Delivered {
                session: checkout.holder.session,
                tag: consumer.map(|it| Arc::clone(&it.tag)),
                held_for: clock.monotonic.since(checkout.since),
            });
        }
        Some(match queue.leased().and_then(|leased| leased.hidden.get(sequence)) {
            Some(Lease { epoch: Lease::NOBODY, until, .. }) => {
                Whereabouts::Delayed(Some(until.since(clock.log)))
            }
            Some(lease) => Whereabouts::Leased(lease.until.since(clock.log)),
            None if queue.delays.is_some() => Whereabouts::Delayed(None),
            None => Whereabouts::Ready,
        })
    }

    /// Whether a queue holds messages that are routed after a delay.
    pub fn is_holding_queue(&self, id: QueueId) -> bool {
        self.queues.get(id).is_some_and(|queue| queue.delays.is_some())
    }
}
