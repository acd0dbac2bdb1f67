//! Counters of exchanges, for operators.

use std::collections::HashMap;
use std::sync::Arc;

use slab::Slab;

use super::Stats;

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

/// One exchange that messages were published to.
#[derive(Debug)]
struct Counted {
    vhost: Arc<str>,
    name: Arc<str>,
    counters: ExchangeCounters,
}

/// The counters of all exchanges. Publishers mostly stay with one exchange for a while, so the last
/// one is tried first.
#[derive(Debug, Default)]
pub(super) struct ExchangeStats {
    counted: Slab<Counted>,
    places: HashMap<Arc<str>, HashMap<Arc<str>, usize>>,
    last: usize,
}

impl ExchangeStats {
    /// Counts `len` messages that were published to an exchange and went to `queues` queues each.
    pub(crate) fn count(&mut self, vhost: &Arc<str>, name: &str, len: u64, queues: u64) {
        // By their names: each connection has a copy of its virtual host's.
        let is_last = self
            .counted
            .get(self.last)
            .is_some_and(|counted| *counted.name == *name && counted.vhost == *vhost);
        if !is_last {
            self.last = self.place(vhost, name);
        }
        let counters = &mut self.counted[self.last].counters;
        counters.published_in += len;
        counters.published_out += len * queues;
        if queues == 0 {
            counters.unroutable += len;
        }
    }

    fn place(&mut self, vhost: &Arc<str>, name: &str) -> usize {
        if let Some(place) = self.places.get(vhost).and_then(|places| places.get(name)) {
            return *place;
        }
        let name: Arc<str> = name.into();
        let counted = Counted {
            vhost: Arc::clone(vhost),
            name: Arc::clone(&name),
            counters: ExchangeCounters::default(),
        };
        let place = self.counted.insert(counted);
        self.places.entry(Arc::clone(vhost)).or_default().insert(name, place);
        place
    }

    /// An exchange is gone.
    pub(crate) fn forget(&mut self, vhost: &str, name: &str) {
        if let Some(place) = self.places.get_mut(vhost).and_then(|places| places.remove(name)) {
            self.counted.remove(place);
        }
    }

    /// A virtual host is gone.
    pub(crate) fn forget_vhost(&mut self, vhost: &str) {
        for place in self.places.remove(vhost).into_iter().flat_map(HashMap::into_values) {
            self.counted.remove(place);
        }
    }
}

impl Stats {
    /// See [`ExchangeStats::count`].
    #[inline]
    pub(crate) fn count_routed(&mut self, vhost: &Arc<str>, name: &str, len: u64, queues: u64) {
        self.exchanges.count(vhost, name, len, queues);
    }

    /// See [`crate::Dispatcher::exchange_counters`].
    pub(crate) fn exchange_counters(
        &self,
        exchanges: &[(Arc<str>, Arc<str>)],
    ) -> Vec<ExchangeCounters> {
        let stats = &self.exchanges;
        let counters = |(vhost, name): &(Arc<str>, Arc<str>)| {
            let place = stats.places.get(vhost).and_then(|places| places.get(name));
            place.map_or_else(Default::default, |place| stats.counted[*place].counters)
        };
        exchanges.iter().map(counters).collect()
    }
}
