//! Binds the queues of virtual topics from their creation, by their name or by a policy.
//!
//! A binding by name is made without anybody having asked for it, so it guards its queue: only
//! users who may read the topic can consume from it. An ordinary binding to the same topic replaces it.

use std::sync::Arc;

use isthmus_model::jms::{
    TOPIC_EXCHANGE, TOPIC_REFUSED, VIRTUAL_TOPIC, binding_key, is_pattern, virtual_topic,
};
use isthmus_model::{
    BindingDef, Command, CommandError, Destination, Lifetime, Overflow, QueueId, Table,
    TopologyChange, Value, attributes,
};

use super::{Catalog, DECLARATION_BYTES, TopologyEditor};
use crate::Fact;
use crate::dispatcher::queues::Queue;
use crate::policy::{VirtualTopics, durable_queue};
use crate::topology::{Declared, TopicScope};

/// The values of the argument [`VIRTUAL_TOPIC`].
const BY_NAME: &str = "by-name";
const BY_POLICY: &str = "by-policy";

fn binding(queue: &Arc<str>, topic: &str, by: &str) -> BindingDef {
    BindingDef {
        source: TOPIC_EXCHANGE.into(),
        destination: Destination::Queue(Arc::clone(queue)),
        routing_key: binding_key(topic).into(),
        arguments: Table(vec![(VIRTUAL_TOPIC.to_owned(), Value::String(by.to_owned()))]),
    }
}

impl Queue {
    /// The one topic that its policy binds it to.
    pub(super) fn topic_by_policy(&self) -> Option<&str> {
        let prefix = self.policies().definition()?.virtual_topic_prefix.as_ref()?;
        prefix.topic_of(&self.def.name).filter(|topic| !is_pattern(topic))
    }

    /// The topic that its name binds it to.
    fn topic_by_name(&self) -> Option<&str> {
        virtual_topic(&self.def.name).filter(|_| self.is_plain())
    }

    /// False if it would pass messages on, or refuse the topic's publishers.
    fn is_plain(&self) -> bool {
        self.def.options.dead_letter_exchange.is_none()
            && self.def.options.overflow == Overflow::DropHead
            && self.attributes().is_none_or(|set| set.get(attributes::DEAD_LETTER_QUEUE).is_none())
            && !matches!(self.def.lifetime, Lifetime::Exclusive(_))
    }
}

impl Catalog {
    /// The bindings that policies give a queue.
    fn bindings_by_policy(&self, queue: &Queue) -> Vec<BindingDef> {
        let name = &queue.def.name;
        if let Some(topic) = queue.topic_by_policy() {
            return vec![binding(name, topic, BY_POLICY)];
        }
        if !queue.is_plain() {
            return Vec::new();
        }
        // Without a scope, a wildcard would reach topics that the policy's pattern leaves out.
        let scoped = |topics: VirtualTopics<'_>| {
            let mut def = binding(name, topics.topic, BY_POLICY);
            let consumer = &name[..name.len() - topics.topic.len()];
            def.arguments.0.extend(TopicScope::arguments(consumer, &topics));
            def
        };
        self.policies.of_wildcard(&queue.vhost, &queue.def).into_iter().map(scoped).collect()
    }

    /// See [`TopologyChange::LookUpVirtualTopics`].
    pub(crate) fn look_up_virtual_topics(
        &self,
        vhost: &str,
        name: &str,
    ) -> Result<(), CommandError> {
        if self.policies.of_wildcard(vhost, &durable_queue(name)).is_empty() {
            return Err(CommandError::NotFound(format!("no virtual topics match '{name}'")));
        }
        Ok(())
    }

    /// The bindings of a queue that the broker has made in this way.
    fn bound_by(&self, vhost: &str, queue: &Arc<str>, by: &str) -> Vec<BindingDef> {
        let all = self.topology.bindings_to(vhost, &Destination::Queue(Arc::clone(queue)));
        let is_own =
            |b: &&BindingDef| b.arguments.get(VIRTUAL_TOPIC).and_then(Value::as_str) == Some(by);
        all.into_iter().flatten().filter(is_own).cloned().collect()
    }

    /// The refusal of a command that would get a virtual topic's messages without access to the topic.
    pub(super) fn refuse_unreadable_topic(
        &self,
        vhost: &str,
        queue: &Arc<str>,
        command: &Command,
    ) -> Option<CommandError> {
        let is_unchecked = match command {
            Command::Attach(attach) => attach.arguments.get(TOPIC_REFUSED).is_some(),
            Command::Take(_) => true,
            Command::Topology { change, .. } => {
                matches!(change, TopologyChange::SetQueueAttributes { .. })
            }
            _ => false,
        };
        let topic = virtual_topic(queue)?;
        (is_unchecked && !self.bound_by(vhost, queue, BY_NAME).is_empty()).then(|| {
            CommandError::Refused(format!(
                "queue '{queue}' collects the topic '{topic}': consume as a user with read access to \
                 that topic, or have such a user bind the queue to it at '{TOPIC_EXCHANGE}'"
            ))
        })
    }
}

impl TopologyEditor<'_> {
    /// Binds a new queue to the virtual topic of its policy, or else, if `by_name`, of its name.
    pub(crate) fn bind_virtual_topic(&mut self, id: QueueId, by_name: bool) {
        let Some(queue) = self.queues.get(id) else { return };
        let by_name = queue.topic_by_name().filter(|_| by_name);
        let mut bindings = self.catalog.bindings_by_policy(queue);
        if let (None, Some(topic)) = (queue.topic_by_policy(), by_name) {
            bindings.push(binding(&queue.def.name, topic, BY_NAME));
        }
        let (vhost, is_stored) = (Arc::clone(&queue.vhost), queue.is_stored());
        for def in bindings {
            if self.catalog.topology.bind(&vhost, &def) == Ok(Declared::New) && is_stored {
                let vhost = Arc::clone(&vhost);
                self.turn.proposals.add(Fact::Bind { vhost, def }, DECLARATION_BYTES);
            }
        }
    }

    /// Removes the binding by name that a user's binding replaces.
    pub(super) fn replace_binding_by_name(&mut self, vhost: &Arc<str>, def: &BindingDef) {
        let Destination::Queue(queue) = &def.destination else { return };
        let Some(topic) = virtual_topic(queue) else { return };
        let own = binding(queue, topic, BY_NAME);
        if (&own.source, &own.routing_key) == (&def.source, &def.routing_key)
            && def.arguments.get(VIRTUAL_TOPIC) != own.arguments.get(VIRTUAL_TOPIC)
        {
            self.remove_binding(vhost, own);
        }
    }

    /// Updates the bindings of queues whose `virtual-topic-prefix` may have changed.
    pub(crate) fn rebind_virtual_topics(&mut self) {
        while let Some(id) = self.catalog.rebinding.pop() {
            let queue = self.queues.get(id).filter(|_| !self.catalog.is_dying(id));
            let Some(queue) = queue else { continue };
            let (vhost, topic) = (Arc::clone(&queue.vhost), queue.topic_by_policy());
            let mut outdated = self.catalog.bound_by(&vhost, &queue.def.name, BY_POLICY);
            let wanted = self.catalog.bindings_by_policy(queue);
            outdated.retain(|def| !wanted.contains(def));
            if topic.is_some() {
                outdated.extend(self.catalog.bound_by(&vhost, &queue.def.name, BY_NAME));
            }
            // In this order: an imported binding may differ only in the order of its arguments.
            outdated.into_iter().for_each(|def| self.remove_binding(&vhost, def));
            self.bind_virtual_topic(id, false);
        }
    }

    fn remove_binding(&mut self, vhost: &Arc<str>, def: BindingDef) {
        let is_durable = self.catalog.topology.is_durable(vhost, &def).unwrap_or(false);
        // It fails only if the queue is gone, and with it the binding.
        self.unbind(vhost, def, is_durable).ok();
    }
}
