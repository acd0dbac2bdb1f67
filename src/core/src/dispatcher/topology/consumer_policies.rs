//! Finds what policies set for a new consumer. A subscriber has the policy of its topic, not of its
//! queue.

use std::sync::Arc;

use isthmus_model::Destination;
use isthmus_model::advisory::{Target, is_subscription};
use isthmus_model::internal::Internal;
use isthmus_model::jms::ConsumerPolicy;

use super::Catalog;
use crate::dispatcher::queues::Queue;

impl Catalog {
    /// For a consumer of a JMS destination.
    pub(crate) fn consumer_policy(
        &self,
        vhost: &str,
        target: &Target,
        is_durable: bool,
    ) -> ConsumerPolicy {
        match target {
            _ if target.is_temporary() => ConsumerPolicy::default(),
            Target::Queue(name) => {
                let policies = match self.topology.queue(vhost, name) {
                    Ok(entry) => self.policies.of_queue(vhost, &entry.def),
                    Err(_) => self.policies.of_new_queue(vhost, name),
                };
                policies.delivery().of_consumer(false)
            }
            Target::Topic(_) => {
                let named = self.policies.of_topic(vhost, &target.name());
                let keys = named.map(|named| named.policy.definition().delivery);
                keys.unwrap_or_default().of_consumer(is_durable)
            }
        }
    }

    /// For a consumer of `queue`, which may hold a subscription.
    pub(crate) fn consumer_policy_at(&self, queue: &Queue) -> Option<ConsumerPolicy> {
        if self.policies.is_empty(&queue.vhost) {
            return None;
        }
        if !is_subscription(&queue.def) {
            return Some(queue.policies().delivery().of_consumer(false));
        }
        Internal::of_name(&queue.def.name).filter(|class| class.is_jms_subscription())?;
        let destination = Destination::Queue(Arc::clone(&queue.def.name));
        let mut bindings = self.topology.bindings_to(&queue.vhost, &destination).ok()?;
        let topic = bindings.find_map(|def| Target::at(&def.source, &def.routing_key))?;
        Some(self.consumer_policy(&queue.vhost, &topic, queue.is_durable()))
    }
}
