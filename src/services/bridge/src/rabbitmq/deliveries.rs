//! Halts a move before its reconnections take a message to a quorum queue's delivery limit.

use isthmus_model::{CommandError, QueueDescription, Value};

use super::DEFAULT_DELIVERY_LIMIT;
use crate::context::Context;
use crate::end::{Cause, Failure};
use crate::message::DELIVERY_COUNTS;

/// What a message's headers say about its returns to a quorum queue.
#[derive(Clone, Copy)]
pub(crate) struct Returns {
    pub(crate) is_returned: bool,
    /// Those that count towards the delivery limit. Since RabbitMQ 4.3, a nack is not among them.
    pub(crate) counted: u64,
}

pub(crate) fn returns(count_of: impl Fn(&str) -> Option<i64>) -> Returns {
    let [counted, acquired] = DELIVERY_COUNTS.map(|it| count_of(it).map_or(0, i64::unsigned_abs));
    Returns { is_returned: counted > 0 || acquired > 0, counted }
}

/// The queue here, which was declared like the old one.
pub(crate) async fn describe(cx: &Context, queue: &str) -> Result<QueueDescription, CommandError> {
    let client = cx.shared.broker.client(cx.vhost.clone(), Box::new(isthmus_broker::Unrestricted));
    client.await?.describe_queue(queue).await
}

/// The old queue's delivery limit, unless nothing suggests that it has one.
pub(crate) fn limit(cx: &Context, here: Option<&QueueDescription>) -> Option<u64> {
    super::reading(cx).and_then(|it| it.delivery_limit).or_else(|| {
        let QueueDescription { options, arguments, .. } = here?;
        // A negative one is no limit.
        let declared = arguments.get("x-delivery-limit").and_then(Value::as_i64);
        options.delivery_limit.or(declared.map(i64::cast_unsigned))
    })
}

/// An estimate of the highest delivery count at the source. It outlives connections.
#[derive(Clone, Debug, Default)]
pub(crate) struct Deliveries {
    limit: Option<u64>,
    /// The deliveries that the end of this connection uses; 0 until it consumes.
    cost: u64,
    used: u64,
    lost_connections: u64,
    /// Messages also count if they were sent and never arrived.
    may_hold: bool,
    /// Redeliveries come first, so more may follow one.
    was_last_returned: bool,
    /// Whether RabbitMQ has failed to deliver a message over AMQP 0-9-1.
    pub(crate) has_failed_to_convert: bool,
}

impl Deliveries {
    /// A connection starts to consume.
    pub(crate) fn begin(&mut self, limit: Option<u64>, cost: u64, backlog: u32) {
        (self.limit, self.cost, self.may_hold) = (limit, cost, backlog > 0);
    }

    pub(crate) fn receive(&mut self, returns: Returns) {
        (self.used, self.may_hold) = (self.used.max(returns.counted), true);
        self.was_last_returned = returns.is_returned;
        if returns.is_returned {
            self.limit.get_or_insert(DEFAULT_DELIVERY_LIMIT);
        }
    }

    /// RabbitMQ has processed the acknowledgements of all redeliveries that were received.
    pub(crate) fn confirm(&mut self, is_empty: bool) {
        self.may_hold = !is_empty;
        if is_empty || !self.was_last_returned {
            (self.used, self.lost_connections) = (0, 0);
        }
    }

    /// The reason to halt if this node crashes now. Earlier crashes show only as redeliveries.
    pub(crate) fn after_crash(&self) -> Option<Failure> {
        let lost_connections = self.lost_connections + u64::from(self.used > 0);
        Deliveries { lost_connections, ..*self }.end()
    }

    /// An attempt has ended. Returns the reason to halt, if there is one.
    pub(crate) fn end(&mut self) -> Option<Failure> {
        let cost = std::mem::take(&mut self.cost);
        let limit = self.limit.filter(|_| cost > 0 && self.may_hold)?;
        let used = self.used.saturating_add(cost);
        (self.used, self.lost_connections) = (used, self.lost_connections + 1);
        // The other half is left for restarts and the operator's retries.
        let keeps_failing = self.lost_connections > 1 && used > limit / 2;
        (keeps_failing || used.saturating_add(cost) > limit).then(|| {
            let text = format!(
                "stopped reconnecting, because RabbitMQ drops messages at the delivery limit of \
                 {limit}, and some have used up to {used} deliveries; make room in the queue here \
                 or fix the connection, then repeat the command"
            );
            Failure::refused(text).caused_by(Cause::Message)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nacks_at_rabbitmq_4_3_use_no_deliveries() {
        let nacked = returns(|name| (name == "x-acquired-count").then_some(25));
        assert!(nacked.is_returned);
        let mut deliveries = Deliveries::default();
        deliveries.begin(Some(20), 2, 1);
        deliveries.receive(nacked);
        assert!(deliveries.end().is_none());
        deliveries.begin(Some(20), 2, 1);
        deliveries.receive(returns(|_| Some(19)));
        assert!(deliveries.end().is_some());
    }
}
