//! What a change would do to a queue's messages, by the rules that would then apply.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use isthmus_model::internal::Internal;
use isthmus_model::{DeathReason, Destination, Overflow, QueueId, QueueOptions, Table};

use super::Dispatcher;
use super::queues::Queue;
use crate::policy::{Effective, durable_queue};
use crate::topology::Topology;
use crate::{Ledger, Part};

/// Only a binding that matches every routing key matches this one.
const UNBOUND_KEY: &str = "\0.\0.\0.\0.\0.\0.\0.\0";

/// The runs of one queue whose sizes are added up, and the most messages in each. They bound the turn.
const RUNS_MAX: usize = 4_096;
const RUN_MESSAGES_MAX: u64 = 256;

/// What other policies would do to the messages that are in a queue now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PolicyImpact {
    /// Messages that are certain to be above its new length limits.
    pub over_limit: u64,
    /// The queues to which those are dead-lettered, whatever their room; empty if they are deleted.
    pub targets: Vec<Arc<str>>,
    /// The most further messages that follow them to `targets`.
    pub dead_lettered_later: u64,
    /// An upper bound for the body of each message that goes to `targets`.
    pub message_bytes: u64,
    /// The most further messages that are lost: to a TTL, retention, a last-value key or the queue's
    /// expiry, to the length limits, or as dead letters that match no binding.
    pub at_risk: u64,
    /// The reasons for which messages are dead-lettered now, and may be deleted afterwards.
    pub stops_dead_lettering: Vec<DeathReason>,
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
        self.room_with(self.options())
    }

    fn room_with(&self, options: &QueueOptions) -> Room {
        let (waiting, held) = (self.waiting(), self.held_dead_letters());
        let left = |max: Option<u64>, used| max.map_or(u64::MAX, |max| max.saturating_sub(used));
        let messages = left(options.length_max, waiting.0 + held.0);
        let bytes = left(options.bytes_max, waiting.1 + held.1);
        Room { messages: if self.is_closed() { 0 } else { messages }, bytes }
    }
}

fn is_lower(new: Option<u64>, old: Option<u64>) -> bool {
    new.is_some_and(|new| old.is_none_or(|old| new < old))
}

/// The ready messages that must go to meet length limits.
#[derive(Clone, Copy, Default)]
struct Excess {
    certain: u64,
    /// The most further ones, if their sizes or their order are not known.
    possible: u64,
    /// An upper bound for the size of each.
    message_bytes: u64,
}

impl Queue {
    fn excess(&self, ledger: &Ledger, options: &QueueOptions) -> Excess {
        let (messages, bytes) = self.size();
        let [too_many, too_large] = [(messages, options.length_max), (bytes, options.bytes_max)]
            .map(|(used, max)| max.map_or(0, |max| used.saturating_sub(max)));
        if options.overflow != Overflow::DropHead || too_many + too_large == 0 {
            return Excess::default();
        }
        self.head_of(ledger, too_many, too_large).unwrap_or(Excess {
            certain: too_many,
            possible: if too_large > 0 { messages - too_many } else { 0 },
            message_bytes: bytes,
        })
    }

    /// The shortest head that has at least `messages` and `bytes`. `None` if it has too many runs, or
    /// if the queue may drop its messages in another order than that of their sequences.
    fn head_of(&self, ledger: &Ledger, messages: u64, bytes: u64) -> Option<Excess> {
        let ranges = Vec::from_iter(self.ready.ranges().take(RUNS_MAX));
        if ranges.len() == RUNS_MAX
            || !ranges.is_sorted_by_key(|(priority, first, _)| (Reverse(*priority), *first))
            || Internal::of_name(&self.def.name).is_some_and(Internal::is_mqtt)
        {
            return None;
        }
        let (mut head, mut head_bytes, mut runs_left) = (Excess::default(), 0, RUNS_MAX);
        for (_, first, len) in ranges {
            let (mut at, end) = (first, first + len);
            while at < end {
                runs_left = runs_left.checked_sub(1)?;
                let part = self.find(ledger, at, (end - at).min(RUN_MESSAGES_MAX))?;
                for offset in 0..part.len() as u32 {
                    let size = match &part {
                        Part::Here(run) => run.batch.body_bytes(run.record + offset, 1),
                        Part::Paged(run) => run.page.sizes.get(run.position + offset).into(),
                    };
                    head.certain += 1;
                    head.message_bytes = head.message_bytes.max(size);
                    head_bytes += size;
                    if head.certain >= messages && head_bytes >= bytes {
                        return Some(head);
                    }
                }
                at = part.end();
            }
        }
        None
    }
}

/// The most messages that a stream loses to keep `bytes_max`. Only its segments are known without
/// reading it. `None` if the cut is behind them.
fn stream_excess(ledger: &Ledger, id: QueueId, bytes_max: u64) -> Option<u64> {
    let stream = ledger.queue(id)?.stream.as_ref()?;
    let cut = stream.bytes.saturating_sub(bytes_max);
    let last = stream.segments.get(stream.segments.partition_point(|it| it.end.bytes < cut))?;
    Some(last.end.sequence.saturating_sub(stream.first.sequence))
}

/// The reasons whose dead-letter target is removed or changed, if the new route may not keep messages.
fn lost_dead_lettering(
    queue: &Queue,
    old: (&Effective, &QueueOptions),
    new: (&Effective, &QueueOptions),
    is_rerouted: bool,
) -> Vec<DeathReason> {
    let after = new.1;
    let has_limit = after.overflow == Overflow::DropHead
        && (after.length_max.is_some() || after.bytes_max.is_some());
    let possible = [
        (DeathReason::Expired, after.message_ttl_ms.is_some() || queue.can_expire),
        (DeathReason::MaxLength, has_limit),
        (DeathReason::DeliveryLimit, after.delivery_limit.is_some()),
        (DeathReason::Rejected, true),
    ];
    let is_lost = |reason: DeathReason| {
        let [was, is] = [old, new].map(|(policies, options)| {
            let key = &options.dead_letter_routing_key;
            let exchange = options.dead_letter_exchange.as_ref().map(|name| (name, key));
            // A named queue is created on demand, so only what it accepts matters.
            let named = queue.dead_letter_template_in(policies, reason);
            let takes_all = policies.dead_letters().is_some_and(|it| !it.discards_non_persistent);
            (exchange, named.map(|_| takes_all))
        });
        let is_kept = is.1 >= was.1 && (is.0 == was.0 && !is_rerouted || was.0.is_none());
        !is_kept && is.1 != Some(true)
    };
    let possible = possible.into_iter().filter_map(|(reason, is)| is.then_some(reason));
    possible.filter(|reason| is_lost(*reason)).collect()
}

impl Dispatcher {
    /// `None` if the queue does not exist.
    pub fn room_of(&self, id: QueueId) -> Option<Room> {
        self.queues.get(id).map(Queue::room)
    }

    /// The room that a queue would have with `policies`. It may be one that is created on demand.
    pub fn room_under(&self, vhost: &str, name: &str, policies: &Effective) -> Room {
        // Any message can replace another.
        if policies.definition().is_some_and(|it| it.last_value_key.is_some()) {
            return Room { messages: 0, bytes: 0 };
        }
        let entry = self.topology().queue(vhost, name).ok();
        let Some(queue) = entry.and_then(|entry| self.queues.get(entry.id)) else {
            let options = policies.options(&durable_queue(name));
            let [messages, bytes] =
                [options.length_max, options.bytes_max].map(|max| max.unwrap_or(u64::MAX));
            return Room { messages, bytes };
        };
        if queue.stream().is_some() {
            return queue.room();
        }
        queue.room_with(&policies.options_with(&queue.def, queue.attributes().map(|set| &**set)))
    }

    /// What happens if the policies of a queue change from `old` to `new`. `rerouted` is the topology
    /// afterwards, if alternate exchanges change too.
    pub fn policy_impact(
        &self,
        ledger: &Ledger,
        id: QueueId,
        (old, new): (&Effective, &Effective),
        rerouted: Option<&Topology>,
    ) -> PolicyImpact {
        let Some(queue) = self.queues.get(id).filter(|queue| queue.delays.is_none()) else {
            return PolicyImpact::default();
        };
        let (messages, bytes) = queue.size();
        if queue.stream().is_some() {
            let [old, new] = [old, new].map(|it| it.stream_options(&queue.def, None));
            let at_risk = match new.bytes_max {
                _ if is_lower(new.age_ms_max, old.age_ms_max) => messages,
                Some(max) if bytes > max && new.bytes_max != old.bytes_max => {
                    stream_excess(ledger, id, max).unwrap_or(messages)
                }
                _ => 0,
            };
            return PolicyImpact { at_risk, ..PolicyImpact::default() };
        }
        let attributes = queue.attributes().map(|set| &**set);
        let [before, after] = [old, new].map(|it| it.options_with(&queue.def, attributes));
        let QueueOptions { length_max, bytes_max, overflow, .. } = after;
        let excess = queue.excess(ledger, &after);
        let over_limit = excess.certain;
        let [old_key, new_key] = [old, new].map(|it| it.definition()?.last_value_key.as_ref());
        let expires = is_lower(after.message_ttl_ms, before.message_ttl_ms) && {
            let age = self.ready_age(ledger, id);
            let has_expired = |ms| age >= Duration::from_millis(ms);
            after.message_ttl_ms.is_some_and(has_expired)
                && queue.shortest_arrival_ttl_ms(&self.turn, age).is_some_and(has_expired)
        };
        let is_deleted =
            is_lower(after.expires_ms, before.expires_ms) && queue.consumers.is_empty();
        let rest = messages - over_limit;
        let at_risk = match new_key {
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
            None => length_max.map_or(0, |max| (rest + hidden).saturating_sub(max)),
        };
        let message_bytes = if later > 0 { u64::MAX } else { excess.message_bytes };
        let later = (later + excess.possible).min(rest + hidden - at_risk);
        let route = self.dead_letter_route(rerouted.unwrap_or(self.topology()), queue, &after);
        let stops_dead_lettering = match &route {
            (targets, true) if !targets.is_empty() => Vec::new(),
            _ => {
                let current = self.dead_letter_route(self.topology(), queue, &before);
                let is_rerouted = !current.0.is_empty() && current != route;
                lost_dead_lettering(queue, (old, &before), (new, &after), is_rerouted)
            }
        };
        // Only consumers decide about rejections. The other reasons can affect every message.
        let affects_all = expires
            || is_deleted
            || stops_dead_lettering.iter().any(|reason| *reason != DeathReason::Rejected);
        let (at_risk, later) = if affects_all { (rest + hidden, 0) } else { (at_risk, later) };
        let impact = PolicyImpact { stops_dead_lettering, ..PolicyImpact::default() };
        let named = queue.dead_letter_template_in(new, DeathReason::MaxLength);
        let (mut targets, is_certain) = route;
        if targets.is_empty() || !is_certain {
            targets.extend(named.map(|template| Arc::<str>::from(template.fill(&queue.def))));
        }
        if !is_certain && named.is_none() {
            return PolicyImpact { at_risk: at_risk + later + over_limit, ..impact };
        }
        if targets.is_empty() {
            return PolicyImpact { over_limit, at_risk: at_risk + later, ..impact };
        }
        PolicyImpact {
            over_limit,
            targets,
            dead_lettered_later: later,
            message_bytes,
            at_risk,
            ..impact
        }
    }

    /// The other queues that the dead-letter exchange routes to, and whether that holds for every
    /// message.
    fn dead_letter_route(
        &self,
        topology: &Topology,
        queue: &Queue,
        options: &QueueOptions,
    ) -> (Vec<Arc<str>>, bool) {
        let Some(exchange) = &options.dead_letter_exchange else { return (Vec::new(), true) };
        let vhost = &queue.vhost;
        let route = |key: &str| -> Option<Vec<Arc<str>>> {
            let (mut headers, mut ids) = (Table::default, Vec::new());
            topology.route(vhost, exchange, &[key], &mut headers, &mut ids).ok()?;
            let others = ids.into_iter().filter(|id| *id != queue.id);
            Some(others.filter_map(|id| Some(Arc::clone(&self.queues.get(id)?.def.name))).collect())
        };
        let key = options.dead_letter_routing_key.as_deref();
        let Some(targets) = route(key.unwrap_or(&queue.def.name)) else {
            return (Vec::new(), true);
        };
        let is_certain = if targets.is_empty() {
            !topology.bindings_from(vhost, exchange).is_ok_and(|mut all| all.next().is_some())
        } else {
            // Messages that came through a binding have routing keys other than the queue's name.
            let own = Destination::Queue(Arc::clone(&queue.def.name));
            key.is_some()
                || topology.binding_count_to(vhost, &own).is_ok_and(|count| count == 0)
                || route(UNBOUND_KEY).is_some_and(|others| !others.is_empty())
        };
        (targets, is_certain)
    }
}
