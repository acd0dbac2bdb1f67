//! What a change would do to a queue's messages, by the rules that would then apply.

use std::time::Duration;

use isthmus_model::{Overflow, QueueId, QueueOptions, Table};

use super::Dispatcher;
use super::queues::Queue;
use crate::Ledger;
use crate::policy::Effective;

/// What other policies would do to the messages that are in a queue now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PolicyImpact {
    /// Messages above its new length limits. For a limit in bytes, this assumes equal sizes.
    pub over_limit: u64,
    /// Whether those go to a dead-letter target.
    pub dead_letters: bool,
    /// The most further messages that are lost: to a TTL, retention, a last-value key or the queue's
    /// expiry, to the length limits once they are ready, or as dead letters that match no binding.
    pub at_risk: u64,
}

/// What a queue can take before it reaches a length limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Room {
    /// Messages.
    pub messages: u64,
    /// Bytes of their bodies.
    pub bytes: u64,
}

impl Queue {
    pub(crate) fn room(&self) -> Room {
        let (options, waiting, held) = (self.options(), self.waiting(), self.held_dead_letters());
        let left = |max: Option<u64>, used| max.map_or(u64::MAX, |max| max.saturating_sub(used));
        let messages = left(options.length_max, waiting.0 + held.0);
        let bytes = left(options.bytes_max, waiting.1 + held.1);
        Room { messages: if self.is_closed() { 0 } else { messages }, bytes }
    }
}

fn is_lower(new: Option<u64>, old: Option<u64>) -> bool {
    new.is_some_and(|new| old.is_none_or(|old| new < old))
}

/// How many of `messages` with `bytes` in all must go to meet the limits.
fn excess((messages, bytes): (u64, u64), length_max: Option<u64>, bytes_max: Option<u64>) -> u64 {
    let fitting = bytes_max
        .filter(|max| bytes > *max)
        .map(|max| (u128::from(messages) * u128::from(max) / u128::from(bytes)) as u64);
    messages.saturating_sub(length_max.into_iter().chain(fitting).min().unwrap_or(messages))
}

impl Dispatcher {
    /// `None` if the queue does not exist.
    pub fn room_of(&self, id: QueueId) -> Option<Room> {
        self.queues.get(id).map(Queue::room)
    }

    /// What happens if the policies of a queue change from `old` to `new`.
    pub fn policy_impact(
        &self,
        ledger: &Ledger,
        id: QueueId,
        (old, new): (&Effective, &Effective),
    ) -> PolicyImpact {
        let Some(queue) = self.queues.get(id).filter(|queue| queue.delays.is_none()) else {
            return PolicyImpact::default();
        };
        let size @ (messages, _) = queue.size();
        if queue.stream().is_some() {
            let [old, new] = [old, new].map(|it| it.stream_options(&queue.def, None));
            let at_risk = match is_lower(new.age_ms_max, old.age_ms_max) {
                true => messages,
                false => {
                    excess(size, None, new.bytes_max.filter(|_| new.bytes_max != old.bytes_max))
                }
            };
            return PolicyImpact { at_risk, ..PolicyImpact::default() };
        }
        let attributes = queue.attributes().map(|set| &**set);
        let [before, after] = [old, new].map(|it| it.options_with(&queue.def, attributes));
        let QueueOptions { length_max, bytes_max, overflow, .. } = after;
        let over_limit =
            if overflow == Overflow::DropHead { excess(size, length_max, bytes_max) } else { 0 };
        let [old_key, new_key] = [old, new].map(|it| it.definition()?.last_value_key.as_ref());
        let has_expired = |ms| self.ready_age(ledger, id) >= Duration::from_millis(ms);
        let expires = !new.spares_backlog
            && is_lower(after.message_ttl_ms, before.message_ttl_ms)
            && after.message_ttl_ms.is_some_and(has_expired);
        let is_deleted =
            is_lower(after.expires_ms, before.expires_ms) && queue.consumers.is_empty();
        let rest = messages - over_limit;
        let at_risk = match new_key {
            _ if expires || is_deleted => rest,
            Some(_) if new_key != old_key => rest.saturating_sub(1),
            _ => 0,
        };
        let stats = queue.stats();
        let hidden = stats.unacked + stats.delayed;
        let has_lower_limit = overflow == Overflow::DropHead
            && (is_lower(length_max, before.length_max) || is_lower(bytes_max, before.bytes_max));
        // The sizes of those messages are not known here.
        let later = match bytes_max {
            _ if !has_lower_limit => 0,
            Some(_) => hidden,
            None => excess((rest + hidden, 0), length_max, None),
        };
        let route = match new.definition().is_some_and(|it| it.dead_letter_queue.is_some()) {
            true => Some(true),
            false => self.has_dead_letter_route(queue, &after),
        };
        let (over_limit, at_risk) = match route {
            Some(true) => (over_limit, at_risk),
            Some(false) => (over_limit, at_risk + later),
            None => (0, at_risk + later + over_limit),
        };
        PolicyImpact { over_limit, dead_letters: route == Some(true), at_risk }
    }

    /// Whether dead letters would reach another queue; `None` if that depends on each message.
    fn has_dead_letter_route(&self, queue: &Queue, options: &QueueOptions) -> Option<bool> {
        let Some(exchange) = &options.dead_letter_exchange else { return Some(false) };
        let (topology, key) = (self.topology(), options.dead_letter_routing_key.as_deref());
        let (keys, mut targets) = ([key.unwrap_or(&queue.def.name)], Vec::new());
        let mut headers = Table::default;
        if topology.route(&queue.vhost, exchange, &keys, &mut headers, &mut targets).is_err() {
            return Some(false);
        }
        let is_bound = topology
            .bindings_from(&queue.vhost, exchange)
            .is_ok_and(|mut all| all.next().is_some());
        match targets.iter().any(|target| *target != queue.id) {
            false if is_bound => None,
            is_routed => Some(is_routed),
        }
    }
}
