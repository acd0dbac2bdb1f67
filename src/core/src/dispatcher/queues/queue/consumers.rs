//! The consumers of one queue, and which of them it serves.

use super::Queue;
use crate::dispatcher::consumers::{Owners, Seniority};

impl Queue {
    /// Adds a consumer.
    pub(crate) fn add_consumer(&mut self, key: usize, seniority: Seniority, exclusive: bool) {
        self.consumers.push_back(key);
        self.had_consumer = true;
        self.is_exclusive |= exclusive;
        if self.options().single_active_consumer {
            let rare = self.rare_mut();
            match rare.active_consumer {
                None => rare.active_consumer = Some(key),
                Some(_) => {
                    rare.successors.insert((seniority, key));
                }
            }
        }
    }

    /// Removes a consumer. Returns the next single active consumer, if it was the one before.
    pub(crate) fn remove_consumer(&mut self, key: usize, seniority: Seniority) -> Option<usize> {
        self.consumers.remove(key);
        // An exclusive consumer has no others beside it.
        self.is_exclusive = false;
        if !self.options().single_active_consumer {
            return None;
        }
        let rare = self.rare_mut();
        if rare.active_consumer != Some(key) {
            rare.successors.remove(&(seniority, key));
            return None;
        }
        rare.active_consumer = rare.successors.pop_first().map(|(_, next)| next);
        rare.active_consumer
    }

    /// Its consumers, and those that only look.
    pub(crate) fn receivers(&self) -> Vec<usize> {
        let looks = self.rare().map_or(&[][..], |rare| &rare.looks);
        self.consumers.iter().chain(looks.iter().copied()).collect()
    }

    /// How many consumers share its messages now. Mesh links do so only while they are served.
    #[inline]
    pub(crate) fn competing_consumers(&self) -> usize {
        let waiting = self.federation().filter(|state| !state.serves_links);
        self.consumers.len() - waiting.map_or(0, |state| state.links.len())
    }

    /// Whether a consumer of this queue may get messages.
    pub(crate) fn serves(&self, consumer: usize) -> bool {
        if self.options().single_active_consumer {
            return self.active_consumer() == Some(consumer);
        }
        self.sole_consumer().is_none_or(|sole| sole == consumer)
    }

    /// The consumer that has the queue for itself while others stand by, if it asked for that.
    pub(crate) fn sole_consumer(&self) -> Option<usize> {
        self.rare()?.sole.iter().next()
    }

    /// Whether deliveries wait for messages that are being requeued. A sole consumer, a single
    /// active consumer and the owner of a group receive in queue order, so requeued messages come
    /// first.
    pub(crate) fn waits_for_returns(&self) -> bool {
        self.rare().is_some_and(|rare| rare.returning > 0)
            && (self.competing_consumers() <= 1
                || self.options().single_active_consumer
                || self.sole_consumer().is_some()
                || self.owners().is_some_and(Owners::keeps_order))
    }
}
