//! The part of a route that policies add with `forward-to`.

use std::sync::Arc;

use isthmus_api::routing::{ForwardingStep, ForwardingTarget};
use isthmus_broker::policy::{Destinations, ForwardTarget, Forwarded, Hop, NamedPolicy, forward};
use isthmus_broker::topology::Step;
use isthmus_model::jms::TOPIC_EXCHANGE;

use super::{Properties, queues_of};
use crate::api::view::View;

/// A virtual host as the message meets it. Missing queues are not created.
struct Named<'n, 'm> {
    view: &'n View,
    vhost: &'n str,
    properties: &'n mut Properties<'m>,
}

impl Destinations for Named<'_, '_> {
    type Queue = Arc<str>;

    fn selects(&mut self, target: &ForwardTarget) -> bool {
        match &mut self.properties.message {
            Some(message) => target.selects(message),
            None => target.selector.is_none(),
        }
    }

    fn queues_of(&mut self, target: &ForwardTarget) -> Vec<Arc<str>> {
        if !target.is_topic {
            return vec![Arc::clone(&target.name)];
        }
        let topology = &self.view.topology;
        let steps = topology.explain(self.vhost, TOPIC_EXCHANGE, &target.name, self.properties);
        queues_of(&steps.unwrap_or_default())
    }

    fn policy_of_queue(&mut self, name: &Arc<str>) -> Option<Arc<NamedPolicy>> {
        let View { topology, policies, .. } = self.view;
        match topology.queue(self.vhost, name) {
            Ok(entry) => policies.of_queue(self.vhost, &entry.def).policy,
            Err(_) => policies.of_new_queue(self.vhost, name).policy,
        }
    }

    fn policy_of_topic(&self, topic: &str) -> Option<Arc<NamedPolicy>> {
        self.view.policies.of_topic(self.vhost, topic)
    }
}

/// Where a message with the routing key `key` ends that has taken `steps`.
pub(super) fn explain(
    view: &View,
    vhost: &str,
    key: &str,
    steps: &[Step],
    properties: &mut Properties<'_>,
) -> Forwarded<Arc<str>> {
    let is_topic = steps.first().is_some_and(|step| &*step.exchange.name == TOPIC_EXCHANGE);
    forward(&mut Named { view, vhost, properties }, is_topic.then_some(key), queues_of(steps))
}

/// One policy's part, with the targets whose selectors match.
pub(super) fn show(hop: &Hop) -> ForwardingStep {
    let target = |target: &Arc<ForwardTarget>| ForwardingTarget {
        kind: if target.is_topic { "topic" } else { "queue" },
        name: Arc::clone(&target.name),
        selector: target.selector.clone(),
    };
    ForwardingStep {
        policy: hop.policy.name.to_string(),
        mode: hop.policy.policy.definition().forward_mode.unwrap_or_default().name(),
        targets: hop.targets.iter().map(target).collect(),
    }
}
