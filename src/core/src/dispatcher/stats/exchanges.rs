//! Counters of exchanges, for operators.

use std::sync::Arc;

use super::{Stats, Stop};

/// What came to an exchange and what went out since the term began; none ever goes down.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExchangeCounters {
    /// Messages published to it.
    pub published_in: u64,
    /// Messages that it put into queues, one for each queue.
    pub published_out: u64,
    /// Messages published to it that no queue took.
    pub unroutable: u64,
}

impl Stats {
    /// Counts `len` messages that were published to an exchange and went to `queues` queues each.
    /// Returns the exchange, unless it is the default one.
    #[inline]
    pub(crate) fn count_routed(
        &mut self,
        vhost: &Arc<str>,
        name: &str,
        len: u64,
        queues: u64,
    ) -> Option<Stop> {
        let exchange = self.exchanges.change(vhost, name, || true)?;
        exchange.counters.published_in += len;
        exchange.counters.published_out += len * queues;
        if queues == 0 {
            exchange.counters.unroutable += len;
        }
        (!name.is_empty()).then_some(Stop::Exchange(exchange.id))
    }

    /// See [`crate::Dispatcher::exchange_counters`].
    pub(crate) fn exchange_counters(
        &self,
        exchanges: &[(Arc<str>, Arc<str>)],
    ) -> Vec<ExchangeCounters> {
        exchanges.iter().map(|(vhost, name)| self.exchanges.get(vhost, name)).collect()
    }
}
