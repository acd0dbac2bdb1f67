//! Applies `forward-to` to a routed message. Its copies are part of the same route, and so of the same
//! log entry.

use std::sync::Arc;

use isthmus_model::jms::TOPIC_EXCHANGE;
use isthmus_model::{Annotations, Overflow, QueueId};

use super::Router;
use crate::filtering::Routed;
use crate::policy::{Destinations, ForwardTarget, NamedPolicy, forward};

/// What forwarding has changed in a route, beside its queues.
pub(crate) struct Copies {
    /// The annotations of the copies that went through a target.
    pub(crate) addresses: Vec<(QueueId, Arc<Annotations>)>,
    /// False if the topic that the message was published to does not get it.
    pub(super) reaches_own_topic: bool,
}

impl Router<'_> {
    /// Changes the `queues` of a message as policies say. `None` if none forwards it.
    #[inline]
    pub(super) fn forward(
        &mut self,
        vhost: &Arc<str>,
        (exchange, key): (&str, &str),
        message: &mut Routed<'_>,
        queues: &mut Vec<QueueId>,
    ) -> Option<Box<Copies>> {
        if !self.catalog.policies().have_forwarded() {
            return None;
        }
        let topic = (exchange == TOPIC_EXCHANGE).then_some(key);
        Forwarder { router: self, vhost, message }.apply(topic, queues)
    }
}

struct Forwarder<'f, 'r, 'm> {
    router: &'f mut Router<'r>,
    vhost: &'f Arc<str>,
    message: &'f mut Routed<'m>,
}

impl Forwarder<'_, '_, '_> {
    #[inline(never)]
    fn apply(&mut self, topic: Option<&str>, queues: &mut Vec<QueueId>) -> Option<Box<Copies>> {
        let forwards = |named: Arc<NamedPolicy>| named.policy.definition().forward_to.is_some();
        if !topic.and_then(|topic| self.policy_of_topic(topic)).is_some_and(forwards)
            && !queues.iter().any(|queue| self.policy_of_queue(queue).is_some_and(forwards))
        {
            return None;
        }
        let mut forwarded = forward(self, topic, std::mem::take(queues));
        // A queue gets one copy, and the original if it has both.
        forwarded.queues.sort_by_key(|(queue, target)| (*queue, target.is_some()));
        forwarded.queues.dedup_by_key(|(queue, _)| *queue);
        queues.extend(forwarded.queues.iter().map(|(queue, _)| *queue));
        let mut reached = queues.iter().filter_map(|id| self.router.queues.get(*id));
        if reached.any(|queue| queue.options().overflow != Overflow::DropHead) {
            // Each message goes to all queues or to none.
            self.message.route_individually();
        }
        let copies = forwarded.queues.into_iter();
        let addresses =
            copies.filter_map(|(queue, target)| Some((queue, Arc::clone(&target?.address))));
        let reaches_own_topic = forwarded.reaches_own_topic;
        Some(Box::new(Copies { addresses: addresses.collect(), reaches_own_topic }))
    }
}

impl Destinations for Forwarder<'_, '_, '_> {
    type Queue = QueueId;

    fn selects(&mut self, target: &ForwardTarget) -> bool {
        target.selects(self.message)
    }

    fn queues_of(&mut self, target: &ForwardTarget) -> Vec<QueueId> {
        let (vhost, name, mut queues) = (self.vhost, &*target.name, Vec::new());
        self.router.turn.budget.add_steps(1);
        if target.is_topic {
            let catalog = &*self.router.catalog;
            // It fails only if the virtual host is gone.
            catalog
                .topology()
                .route_now(vhost, TOPIC_EXCHANGE, &[name], self.message, &mut queues)
                .ok();
            queues.retain(|queue| !catalog.is_dying(*queue));
            self.router.skip_unselected(TOPIC_EXCHANGE, self.message, &mut queues);
        } else {
            queues.extend(self.router.topology_editor().ensure_durable_queue(vhost, name));
        }
        queues
    }

    fn policy_of_queue(&mut self, id: &QueueId) -> Option<Arc<NamedPolicy>> {
        let Router { turn, queues, catalog, .. } = &mut *self.router;
        catalog.ensure_policies(turn, queues, *id);
        queues.get(*id)?.policies().policy.clone()
    }

    fn policy_of_topic(&self, topic: &str) -> Option<Arc<NamedPolicy>> {
        self.router.catalog.policies().of_topic(self.vhost, topic)
    }
}
