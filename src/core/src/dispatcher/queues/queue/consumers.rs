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

    /// Removes a consumer. Returns the single active consumer that is served because of this.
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
            let next = rare.successors.first();
            rare.outranked.take_if(|own| next.is_none_or(|(next, _)| next.0 >= own.0))?;
            return rare.active_consumer;
        }
        rare.outranked = None;
        rare.active_consumer = rare.successors.pop_first().map(|(_, next)| next);
        rare.active_consumer
    }

    /// Stops deliveries to the single active consumer, which has this `seniority`.
    pub(crate) fn outrank(&mut self, seniority: Seniority) {
        self.rare_mut().outranked = Some(seniority);
    }

    /// Activates the next consumer and returns it, if `key` is the active one and is outranked.
    pub(crate) fn replace_outranked(&mut self, key: usize) -> Option<usize> {
        let own = self.rare()?.outranked.filter(|_| self.active_consumer() == Some(key))?;
        let rare = self.rare_mut();
        rare.outranked = None;
        rare.successors.insert((own, key));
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
            return self.rare().is_some_and(|rare| {
                rare.active_consumer == Some(consumer) && rare.outranked.is_none()
            });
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
        let Some(rare) = self.rare() else { return false };
        let keeps_order = || {
            self.options().single_active_consumer
                || self.sole_consumer().is_some()
                || self.owners().is_some_and(Owners::keeps_order)
        };
        // A consumer that only happens to be alone does not wait for a silent node.
        rare.returning > 0 && (self.competing_consumers() <= 1 || keeps_order())
            || rare.disconnected_timeout_ms.is_some()
                && keeps_order()
                && self.checkouts.as_ref().is_some_and(|all| all.has_disconnected())
    }
}
