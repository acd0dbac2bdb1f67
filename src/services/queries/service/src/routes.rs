//! The queues that a result reaches without a consumer: by bindings, `forward-to` and dead-lettering.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use isthmus_broker::policy::{Destinations, ForwardTarget, NameTemplate, NamedPolicy, forward};
use isthmus_broker::{Policies, Topology};
use isthmus_model::jms::TOPIC_EXCHANGE;
use isthmus_model::{CommandError, Lifetime, Overflow, QueueDef, QueueId, Table};
use parking_lot::Mutex;

use crate::term::Term;

/// The topology has no index by ID, and listing all queues for each commit would be slow.
pub(crate) type QueueIndex = Mutex<HashMap<QueueId, Arc<QueueDef>>>;

/// A queue, and the routing key that a message has there.
type Arrival = (QueueId, Arc<str>);

/// A snapshot of a virtual host's routing.
pub(crate) struct Routes<'a> {
    pub(crate) vhost: &'a str,
    pub(crate) topology: Topology,
    policies: Policies,
    index: &'a QueueIndex,
}

impl<'a> Routes<'a> {
    pub(crate) async fn of(term: &'a Term, vhost: &'a str) -> Result<Routes<'a>, CommandError> {
        let snapshot = term.shared.broker.inspect(|leader| {
            (leader.dispatcher().topology().clone(), leader.dispatcher().policies().clone())
        });
        let (topology, policies) = snapshot.await.ok_or(CommandError::NotLeader)?;
        Ok(Routes { vhost, topology, policies, index: &term.queue_index })
    }

    /// Every queue that a result can reach if it is published with this key.
    pub(crate) fn reached(&self, exchange: &str, key: &str) -> Vec<QueueId> {
        let topic = (exchange == TOPIC_EXCHANGE).then_some(key);
        let (mut routes, mut open) = (self, Vec::<Arrival>::new());
        for (queue, target) in forward(&mut routes, topic, self.bound(exchange, key)).queues {
            open.push((queue, target.map_or_else(|| key.into(), |it| Arc::clone(&it.name))));
        }
        let mut seen = BTreeSet::new();
        while let Some((queue, key)) = open.pop() {
            if seen.insert((queue, Arc::clone(&key))) {
                open.extend(self.dead_letters(queue, &key));
            }
        }
        seen.into_iter().map(|(queue, _)| queue).collect()
    }

    fn bound(&self, exchange: &str, key: &str) -> Vec<QueueId> {
        let mut queues = Vec::new();
        self.topology.route(self.vhost, exchange, &[key], &mut Table::default, &mut queues).ok();
        queues
    }

    /// Where a queue's TTL and length limit move a message. Rejections do not count, because the
    /// consumer decides when its retries end.
    fn dead_letters(&self, queue: QueueId, key: &str) -> Vec<Arrival> {
        let Some(def) = self.def(queue).filter(|def| !def.is_stream()) else { return Vec::new() };
        let effective = self.policies.of_queue(self.vhost, &def);
        let options = effective.options(&def);
        let policy = effective.policy.as_ref().map(|named| named.policy.definition());
        let names = policy.filter(|_| !matches!(def.lifetime, Lifetime::Exclusive(_)));
        let dead_letter_queue = names.and_then(|it| it.dead_letter_queue.as_ref());
        let exchange = options.dead_letter_exchange.as_deref();
        let key = options.dead_letter_routing_key.as_deref().unwrap_or(key);

        let route = |exchange: &str, key: &str| -> Vec<Arrival> {
            self.bound(exchange, key).into_iter().map(|queue| (queue, key.into())).collect()
        };
        let targets = |exchange: Option<&str>, fallback: Option<&NameTemplate>| {
            let routed = exchange.map(|exchange| route(exchange, key)).unwrap_or_default();
            match fallback {
                Some(name) if routed.is_empty() => route("", &name.fill(&def)),
                _ => routed,
            }
        };
        let mut arrivals = Vec::new();
        if options.message_ttl_ms.is_some() {
            let expiry_queue = names.and_then(|it| it.expiry_queue.as_ref());
            // Only a declared exchange takes precedence over an expiry queue.
            let uses_exchange =
                expiry_queue.is_none() || def.options.dead_letter_exchange.is_some();
            let is_kept = policy.is_none_or(|it| !it.discards_expired);
            let fallback = expiry_queue.or(dead_letter_queue).filter(|_| is_kept);
            arrivals.extend(targets(exchange.filter(|_| uses_exchange), fallback));
        }
        let is_limited = options.length_max.is_some() || options.bytes_max.is_some();
        if is_limited && options.overflow != Overflow::RejectPublish {
            arrivals.extend(targets(exchange, dead_letter_queue));
        }
        arrivals
    }

    fn def(&self, queue: QueueId) -> Option<Arc<QueueDef>> {
        let mut index = self.index.lock();
        if !index.contains_key(&queue) {
            index.clear();
            for vhost in self.topology.vhosts() {
                let queues = self.topology.unsorted_queues(vhost).into_iter().flatten();
                index.extend(queues.map(|entry| (entry.id, Arc::clone(&entry.def))));
            }
        }
        index.get(&queue).cloned()
    }
}

impl Destinations for &Routes<'_> {
    type Queue = QueueId;

    /// Results have no headers, so a selector usually excludes them.
    fn selects(&mut self, target: &ForwardTarget) -> bool {
        target.selector.is_none()
    }

    fn queues_of(&mut self, target: &ForwardTarget) -> Vec<QueueId> {
        self.bound(if target.is_topic { TOPIC_EXCHANGE } else { "" }, &target.name)
    }

    fn policy_of_queue(&mut self, queue: &QueueId) -> Option<Arc<NamedPolicy>> {
        let def = self.def(*queue)?;
        self.policies.of_queue(self.vhost, &def).policy
    }

    fn policy_of_topic(&self, topic: &str) -> Option<Arc<NamedPolicy>> {
        self.policies.of_topic(self.vhost, topic)
    }
}
