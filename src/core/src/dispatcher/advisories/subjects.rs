//! Describes the dispatcher's objects in the terms of JMS.

use std::sync::Arc;

use isthmus_model::advisory::{ConsumerInfo, Owner, Subject, Target, is_subscription};
use isthmus_model::{
    BindingDef, Credit, Destination, JMS_SUBSCRIPTION_PREFIX, Lifetime, SessionId, Value, binding,
};

use crate::dispatcher::Dispatcher;
use crate::dispatcher::queues::Queue;
use crate::dispatcher::sessions::Session;

/// A consumer of one destination, and its counters.
#[derive(Debug)]
pub struct ConsumerStatistics {
    /// A [`Subject::Consumer`].
    pub subject: Subject,
    /// Deliveries since it was attached.
    pub delivered: u64,
    /// Those that it has not settled.
    pub unsettled: u32,
    /// Messages that wait in its subscription; 0 for a consumer of a queue.
    pub pending: u64,
}

/// The topic that a binding subscribes to.
pub(super) fn topic_of(def: &BindingDef) -> Option<Target> {
    Target::at(&def.source, &def.routing_key).filter(|to| matches!(to, Target::Topic(_)))
}

/// The name that a JMS client gave its durable subscription.
fn subscription_name(queue: &Queue) -> Option<Arc<str>> {
    let name =
        queue.def.name.strip_prefix(JMS_SUBSCRIPTION_PREFIX).filter(|_| queue.is_durable())?;
    Some(name.split_once(':')?.1.replace("%3A", ":").replace("%25", "%").into())
}

impl Dispatcher {
    /// `None` for the broker's own sessions.
    pub(super) fn owner_of(&self, id: SessionId, session: &Session) -> Option<Owner> {
        let key = session.client.as_ref().map(|client| &client.key);
        let given = key.and_then(|key| self.clients.connection_id(key)).cloned();
        (!session.user.is_empty()).then(|| Owner {
            session: id,
            user: Arc::clone(&session.user),
            connection_id: given.unwrap_or_else(|| format!("ID:isthmus-{id}").into()),
            client_id: key.map(|key| key.client.strip_prefix("jms:").unwrap_or(&key.client).into()),
        })
    }

    pub(super) fn owner(&self, id: SessionId) -> Option<Owner> {
        self.owner_of(id, self.sessions.get(id)?)
    }

    /// The connection that a queue is exclusive to.
    pub(super) fn queue_owner(&self, queue: &Queue) -> Option<Owner> {
        let Lifetime::Exclusive(id) = queue.def.lifetime else { return None };
        self.owner(id)
    }

    pub(super) fn bindings_of<'a>(&'a self, queue: &Queue) -> impl Iterator<Item = &'a BindingDef> {
        let end = Destination::Queue(Arc::clone(&queue.def.name));
        self.catalog.topology().bindings_to(&queue.vhost, &end).into_iter().flatten()
    }

    /// A consumer as one of its queue, or as a subscriber of the topic of `binding`.
    pub(super) fn consumer_subject(
        &self,
        key: usize,
        binding: Option<&BindingDef>,
    ) -> Option<Subject> {
        let consumer = self.consumers.get(key).filter(|consumer| !consumer.look)?;
        let queue = self.queues.get(consumer.queue)?;
        let target = match binding {
            Some(binding) => topic_of(binding).filter(|_| is_subscription(&queue.def))?,
            None => Target::of_queue(&queue.def)?,
        };
        let owner = self.owner(consumer.session)?;
        // An OpenWire consumer's tag is its id: `CONNECTION:SESSION:NUMBER`.
        let given = consumer.tag.strip_prefix(&*owner.connection_id).and_then(|rest| {
            let (session, number) = rest.strip_prefix(':')?.split_once(':')?;
            session.parse().ok().zip(number.parse().ok())
        });
        let selector = binding.and_then(|def| def.arguments.get(binding::SELECTOR));
        let shared = consumer
            .window()
            .and_then(|window| self.sessions.get(consumer.session)?.windows.get(window)?.limit);
        let is_sole = queue.rare().is_some_and(|rare| rare.sole.iter().any(|sole| sole == key));
        let info = ConsumerInfo {
            owner,
            id: given.unwrap_or((0, consumer.number.cast_signed())),
            prefetch: match consumer.credit {
                Credit::Window { limit, .. } => limit.or(shared),
                _ => None,
            },
            selector: selector.and_then(Value::as_str).map(Arc::from),
            subscription: subscription_name(queue),
            no_local: consumer.no_local,
            is_exclusive: binding.is_none() && (queue.is_exclusive || is_sole),
            priority: consumer.priority,
        };
        Some(Subject::Consumer(target, info))
    }

    /// A consumer once for each destination that it reads.
    pub(super) fn consumer_subjects(&self, key: usize) -> Vec<Subject> {
        let queue = self.consumers.get(key).and_then(|consumer| self.queues.get(consumer.queue));
        let subscription = queue.filter(|queue| is_subscription(&queue.def));
        let bindings = subscription.into_iter().flat_map(|queue| self.bindings_of(queue)).map(Some);
        let all = std::iter::once(None).chain(bindings);
        all.filter_map(|binding| self.consumer_subject(key, binding)).collect()
    }

    /// The consumers of a virtual host among `max` places of the table from `from` on, and where to
    /// continue; `None` at the end.
    pub fn consumer_statistics(
        &self,
        vhost: &str,
        from: usize,
        max: usize,
    ) -> (Vec<ConsumerStatistics>, Option<usize>) {
        let (end, mut found) = ((from + max).min(self.consumers.capacity()), Vec::new());
        for key in from..end {
            let Some(consumer) = self.consumers.get(key) else { continue };
            let queue = self.queues.get(consumer.queue).filter(|queue| *queue.vhost == *vhost);
            let Some(queue) = queue else { continue };
            let pending = if is_subscription(&queue.def) { queue.ready.len() } else { 0 };
            found.extend(self.consumer_subjects(key).into_iter().map(|subject| {
                let (delivered, unsettled) = (consumer.delivered, consumer.unsettled);
                ConsumerStatistics { subject, delivered, unsettled, pending }
            }));
        }
        (found, (end < self.consumers.capacity()).then_some(end))
    }
}
