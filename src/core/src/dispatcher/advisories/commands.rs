//! What connections ask for: subscribing, registering producers, and enqueuing advisories.

use std::sync::Arc;

use isthmus_model::advisory::{self, AdvisoryOp, PREFIX, Subject};
use isthmus_model::internal::Internal;
use isthmus_model::{
    Action, BindingDef, CommandError, Destination, ExchangeKind, Lifetime, Reply, SessionId,
    TopologyChange, Use,
};

use super::{Change, Watched};
use crate::Ledger;
use crate::dispatcher::Dispatcher;
use crate::dispatcher::sessions::Session;
use crate::topology::KeyPattern;

/// The words after [`PREFIX`] of advisories about objects, and of those about messages. ActiveMQ sends
/// the others only if it is configured to.
const OF_OBJECTS: [&str; 7] =
    ["Connection", "Consumer", "Producer", "Queue", "Topic", "TempQueue", "TempTopic"];
const OF_MESSAGES: [&str; 4] = ["Expired", "MessageDLQd", "*", "#"];

/// A subscription to an advisory that the broker never sends.
#[derive(Clone, Debug)]
pub struct SilentSubscription {
    /// Its virtual host.
    pub vhost: Arc<str>,
    /// The name of its queue.
    pub queue: Arc<str>,
    /// The kind of advisory, such as `SlowConsumer`.
    pub kind: Arc<str>,
}

fn not_durable() -> CommandError {
    let text = "a subscription to an advisory topic cannot be durable, shared or named: subscribe \
                with an ordinary consumer";
    CommandError::NotImplemented(text.to_owned())
}

impl Dispatcher {
    /// The subscriptions to advisories that are never sent, oldest first.
    pub fn silent_subscriptions(&self) -> impl Iterator<Item = &SilentSubscription> {
        self.stats.advisories.silent.values()
    }

    /// Executes `change` if it is part of a subscription to advisories.
    pub(crate) fn subscribe_to_advisories(
        &mut self,
        id: SessionId,
        vhost: &Arc<str>,
        change: &TopologyChange,
    ) -> Option<Result<Reply, CommandError>> {
        match change {
            TopologyChange::Bind(
                def @ BindingDef { destination: Destination::Queue(name), .. },
            ) if advisory::is_topic(&def.source, &def.routing_key)
                && Internal::of_name(name).is_some_and(Internal::is_jms_subscription) =>
            {
                Some(self.add_advisory_topic(id, vhost, name, def).map(|()| Reply::Ok))
            }
            // Refused before the queue is created, which would be left behind.
            TopologyChange::DeclareQueueFor { def, uses } => {
                let is_advisory = |each: &Use| matches!(each, Use::Topic(Action::Read, source, key) if advisory::is_topic(source, key));
                let is_refused = uses.iter().any(is_advisory)
                    && uses.contains(&Use::Queue(Action::Write, Arc::clone(&def.name)));
                is_refused.then(|| Err(not_durable()))
            }
            _ => None,
        }
    }

    fn add_advisory_topic(
        &mut self,
        id: SessionId,
        vhost: &Arc<str>,
        name: &str,
        def: &BindingDef,
    ) -> Result<(), CommandError> {
        let (queue, _) = self.catalog.usable_queue(&self.sessions, id, name)?;
        let queue = self.queues.get(queue).filter(|q| q.def.lifetime == Lifetime::Exclusive(id));
        let (queue, session) = queue.zip(self.sessions.get(id)).ok_or_else(not_durable)?;
        let filter = self.turn.options.filters.compile(ExchangeKind::Topic, &def.arguments);
        let filter = filter.map_err(CommandError::Precondition)?;
        let pattern = (def.clone(), KeyPattern::new(&def.routing_key)?);
        let word = def.routing_key[PREFIX.len()..].split('.').next().unwrap_or_default();
        let is_of_messages = OF_MESSAGES.contains(&word);
        if !is_of_messages && !OF_OBJECTS.contains(&word) {
            let (vhost, kind) = (Arc::clone(vhost), word.into());
            let silent = SilentSubscription { vhost, queue: Arc::clone(&queue.def.name), kind };
            self.stats.advisories.silent.insert(queue.id, silent);
            return Ok(());
        }
        let is_new = !self.stats.advisories.watched.contains_key(vhost);
        let new = if is_new { self.begin_to_watch(vhost) } else { Watched::default() };
        let watched = self.stats.advisories.watched.entry(Arc::clone(vhost)).or_insert(new);
        watched.wants_messages |= is_of_messages;
        let number = watched.subscribers.add(queue, (id, &session.user), filter, pattern)?;
        self.stats.advisories.note(vhost, || Change::Replay(queue.id, number, None));
        Ok(())
    }

    /// Lists what exists in a virtual host. Later turns index it.
    fn begin_to_watch(&self, vhost: &Arc<str>) -> Watched {
        let mut watched = Watched::default();
        let mut queues: Vec<_> =
            self.queues.iter().filter(|queue| queue.vhost == *vhost).map(|q| q.id).collect();
        queues.sort_unstable();
        watched.changes.extend(queues.into_iter().map(Change::Queue));
        for id in self.sessions.in_vhost(vhost) {
            watched.changes.push_back(Change::Connection(id));
            watched.changes.extend(self.stats.advisories.registrations.changes_of(id));
            let keys = self.sessions.get(id).into_iter().flat_map(|s| s.consumers.values());
            watched
                .changes
                .extend(keys.map(|key| Change::Consumer(*key, self.consumers[*key].number)));
        }
        watched
    }

    /// See [`AdvisoryOp`].
    pub(crate) fn execute_advisory_op(&mut self, ledger: &Ledger, id: SessionId, op: AdvisoryOp) {
        let Ok(vhost) = self.sessions.vhost_of(id) else { return };
        let advisories = &mut self.stats.advisories;
        match op {
            AdvisoryOp::OpenProducer(number, to) => {
                advisories.open_producer(&vhost, id, number, to)
            }
            AdvisoryOp::CloseProducers(numbers) => advisories.close_producers(&vhost, id, &numbers),
            AdvisoryOp::CreateTemporaryTopic(key) => {
                advisories.create_temporary_topic(&vhost, id, key);
            }
            AdvisoryOp::DeleteTemporaryTopic(key) => {
                advisories.delete_temporary_topic(&vhost, id, key);
            }
            AdvisoryOp::Enqueue { queue, batch, reported } => {
                let watched = advisories.watched.get_mut(&vhost);
                if watched.is_some_and(|watched| watched.subscribers.returned(id, queue, reported))
                {
                    self.ingress().enqueue_advisories(ledger, queue, &batch);
                }
            }
        }
    }

    /// Notes that a connection has claimed its client id.
    pub(crate) fn note_client(&mut self, id: SessionId) {
        if let Some(session) = self.sessions.get(id).filter(|session| session.client.is_some()) {
            self.stats.advisories.note(&session.vhost, || Change::Connection(id));
        }
    }

    /// Notes that a connection has ended.
    pub(crate) fn note_departure(&mut self, id: SessionId, session: &Session) {
        self.stats.advisories.forget_session(&session.vhost, id);
        if self.stats.advisories.watched.contains_key(&session.vhost)
            && let Some(owner) = self.owner_of(id, session)
        {
            let subject = Arc::new(Subject::Connection(owner));
            self.stats.advisories.note(&session.vhost, || Change::Departure(id, subject));
        }
    }
}
