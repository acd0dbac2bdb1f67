//! A message delivered to an in-process consumer.

use isthmus_model::{Batch, Delivery, Outcome, Record, Settlement};
use tokio::time::Instant;

/// A message that a client of the process got.
#[derive(Clone, Debug)]
pub struct Message(Delivery, Instant);

impl Message {
    /// The first message of `run`, which it leaves.
    pub(super) fn first_of(run: &mut Delivery, arrived_at: Instant) -> Message {
        let first = Delivery { len: 1, ..run.clone() };
        run.first += 1;
        run.record += 1;
        run.len -= 1;
        Message(first, arrived_at)
    }

    /// When it reached the consumer's buffer. [`Delivery::waited_ms`] ends there.
    pub fn arrived_at(&self) -> Instant {
        self.1
    }

    /// The batch that it was published in, and its record there.
    pub fn record(&self) -> (&Batch, &Record) {
        (&self.0.batch, &self.0.batch.records[self.0.record as usize])
    }

    /// Its body.
    pub fn body(&self) -> &[u8] {
        let (batch, record) = self.record();
        batch.body(record)
    }

    /// The exchange that it was published to; empty for the default exchange.
    pub fn exchange(&self) -> &str {
        let (batch, record) = self.record();
        batch.exchange(record)
    }

    /// The routing key that it was published with.
    pub fn routing_key(&self) -> &str {
        let (batch, record) = self.record();
        batch.routing_key(record)
    }

    /// All that the broker says of its delivery: whether it may have been delivered before, until
    /// when it is leased, and what was written beside it.
    pub fn delivery(&self) -> &Delivery {
        &self.0
    }

    /// What settles it with this outcome, for [`Client::settle`](super::Client::settle).
    pub fn settled(&self, outcome: Outcome) -> Settlement {
        settled(&self.0, outcome)
    }
}

/// What settles a whole run.
pub(super) fn settled(run: &Delivery, outcome: Outcome) -> Settlement {
    let Delivery { queue, first, len, epoch, .. } = *run;
    Settlement { queue, first, len, epoch, outcome }
}
