//! How applications receive from a queue. Moves and cutovers decide by this what is safe.

use isthmus_model::QueueId;

use super::Dispatcher;

/// The applications that receive from a queue. Browsers and yielding consumers do not count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Receivers {
    /// Its consumers, and one for any requests that wait for a lease.
    pub consumers: u32,
    /// Whether a consumer has a selector.
    pub is_selective: bool,
    /// Whether a consumer has the queue for itself.
    pub is_exclusive: bool,
    /// Whether the queue has a single active consumer.
    pub is_single_active: bool,
    /// Whether it has delivered messages of groups.
    pub is_grouped: bool,
    /// Whether it dead-letters messages after a time to live of its own.
    pub is_timer: bool,
    /// Its messages in all states.
    pub messages: u64,
}

impl Dispatcher {
    /// `None` if the queue does not exist.
    pub fn receivers_of(&self, id: QueueId) -> Option<Receivers> {
        let queue = self.queues.get(id)?;
        let all = || queue.consumers.iter().map(|key| &self.consumers[key]);
        let has_takers = queue.leased().is_some_and(|leased| !leased.takers.is_empty());
        let (options, stats) = (queue.options(), queue.stats());
        Some(Receivers {
            consumers: all().filter(|it| it.is_application()).count() as u32
                + u32::from(has_takers),
            is_selective: all().any(|it| it.is_application() && it.filter.is_some()),
            is_exclusive: queue.is_exclusive
                || queue.sole_consumer().is_some_and(|key| self.consumers[key].is_application()),
            is_single_active: options.single_active_consumer,
            is_grouped: queue.owners().is_some() || queue.ready.groups().is_some(),
            is_timer: options.message_ttl_ms.is_some() && options.dead_letter_exchange.is_some(),
            messages: stats.messages(),
        })
    }
}
