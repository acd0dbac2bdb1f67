//! Which order a queue gives its groups: that of a FIFO queue, or that of its policy.

use isthmus_model::internal::Internal;
use isthmus_model::{Sequence, Table};

use super::group_line::Order;
use super::{Queue, QueueEffect};
use crate::dispatcher::turn::Turn;
use crate::groups::{Groups, OrderKey};

impl Queue {
    /// Makes it a FIFO queue, or no longer one, as its attributes say.
    pub(super) fn set_fifo(&mut self, attributes: &Table) {
        let is_fifo = Groups::of(attributes) == Groups::Strict;
        if is_fifo != self.ready.is_fifo() {
            self.set_order(is_fifo.then_some(Order::Fifo));
        }
    }

    /// Why a policy cannot order it by key, if that is so.
    pub(crate) fn why_not_ordered_by_key(&self) -> Option<&'static str> {
        if self.ready.is_fifo() {
            Some("a FIFO queue is ordered by its message groups")
        } else if Internal::of_name(&self.def.name) == Some(Internal::MqttSession) {
            Some("an MQTT session receives all its messages in order")
        } else {
            None
        }
    }

    /// Applies the order of its policy.
    pub(super) fn set_order_key(&mut self, key: Option<&OrderKey>) {
        if key.is_none() && self.ready.groups().is_none() || self.why_not_ordered_by_key().is_some()
        {
            return;
        }
        self.set_order(key.cloned().map(Order::ByKey));
        if key.is_some() {
            // It lists the messages that are being requeued, which block their keys too.
            self.leased_mut();
        }
    }

    fn set_order(&mut self, order: Option<Order>) {
        if self.ready.set_groups(order) && self.priorities.is_some() {
            self.rare_mut().must_reorder = true;
        }
    }

    /// Whether a commit is about to free a key. A poll waits for it, because a client that has just
    /// settled a message would otherwise take its backlog for an empty queue.
    pub(crate) fn frees_keys_soon(&self) -> bool {
        self.ready.groups().is_some_and(|groups| groups.key().is_some())
            && self.rare().is_some_and(|rare| rare.releasing > 0 || rare.returning > 0)
    }

    /// Lets the groups of messages that leave the queue go on.
    ///
    /// A key waits until the removal is committed. Otherwise a failover could bring an acknowledged
    /// message back after the next one with its key has been processed.
    #[inline]
    pub(super) fn release_groups(&mut self, turn: &mut Turn, first: Sequence, len: u64) {
        let Some(groups) = self.ready.groups_mut() else { return };
        if groups.key().is_none() {
            return groups.gone(first, len);
        }
        for (first, len, is_durable) in self.by_durability(first, len) {
            if is_durable {
                self.rare_mut().releasing += len;
                turn.proposals.after_next(QueueEffect::ReleaseKeys { queue: self.id, first, len });
            } else if let Some(groups) = self.ready.groups_mut() {
                groups.gone(first, len);
            }
        }
    }
}
