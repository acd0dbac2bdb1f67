//! The durable subscriptions of JMS and STOMP clients, for Jolokia.

use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_core::topology::Topology;
use isthmus_model::advisory::Target;
use isthmus_model::internal::STOMP_SUBSCRIPTION_PREFIX;
use isthmus_model::{
    CommandError, Destination, JMS_SUBSCRIPTION_PREFIX, Lifetime, QueueDef, Value, binding,
};

use super::{DestinationStatistics, Destinations};

/// A durable subscription to a topic.
#[derive(Clone, Debug)]
pub struct DurableSubscription {
    /// Empty if all clients share it.
    pub client_id: String,
    /// The name that the application gave it.
    pub name: String,
    /// Its topics, separated by commas.
    pub topic: String,
    /// Its selector. That of a STOMP subscription is not stored.
    pub selector: Option<String>,
    /// The statistics of its queue.
    pub statistics: DestinationStatistics,
}

impl DurableSubscription {
    fn of(topology: &Topology, vhost: &str, def: &QueueDef) -> Option<DurableSubscription> {
        let prefixes = [JMS_SUBSCRIPTION_PREFIX, STOMP_SUBSCRIPTION_PREFIX];
        let names = prefixes.into_iter().find_map(|prefix| def.name.strip_prefix(prefix));
        let names = names.filter(|_| def.lifetime == Lifetime::Durable)?;
        let mut names = names.split(':').map(|part| part.replace("%3A", ":").replace("%25", "%"));
        let queue = Destination::Queue(Arc::clone(&def.name));
        let bindings = topology.bindings_to(vhost, &queue).ok()?;
        let topics = bindings.filter_map(|def| Target::at(&def.source, &def.routing_key));
        let topic = Vec::from_iter(topics.map(|topic| topic.name())).join(",");
        Some(DurableSubscription {
            client_id: names.next()?,
            name: names.next()?,
            topic: Some(topic).filter(|topic| !topic.is_empty())?,
            selector: def.arguments.get(binding::SELECTOR).and_then(Value::as_str).map(Into::into),
            statistics: DestinationStatistics::default(),
        })
    }
}

impl Destinations {
    /// The durable subscriptions, in the order of their queues' names.
    pub async fn durable_subscriptions(&self) -> Result<Vec<DurableSubscription>, CommandError> {
        let listed = self.list(|topology, vhost| {
            let queues = topology.unsorted_queues(vhost).into_iter().flatten();
            BTreeMap::from_iter(queues.filter_map(|queue| {
                let subscription = DurableSubscription::of(topology, vhost, &queue.def)?;
                Some((Arc::clone(&queue.def.name), subscription))
            }))
        });
        let mut by_queue = listed.await?;
        let names = Vec::from_iter(by_queue.keys().cloned());
        let queues = self.queues_named(&names).await?;
        let found = queues.into_iter().filter_map(|(queue, statistics)| {
            Some(DurableSubscription { statistics, ..by_queue.remove(queue.key())? })
        });
        Ok(found.collect())
    }
}
