//! ActiveMQ's advisories: events about destinations, consumers, producers, connections and messages.
//!
//! The dispatcher reports events to the subscriber's connection ([`Reports`]). The connection checks
//! permissions, encodes the messages, and returns them for the subscription's queue
//! ([`AdvisoryOp::Enqueue`]). See ADR 21.

use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::internal::Internal;
use crate::{
    Action, Annotations, Batch, BindingFilter, Lifetime, QueueDef, QueueId, REPLY_QUEUE_PREFIX,
    SessionId, Token, Use,
};

/// The prefix of all advisory topics.
pub const PREFIX: &str = "ActiveMQ.Advisory.";

/// The exchange of topics.
pub const TOPIC_EXCHANGE: &str = "amq.topic";

/// The prefix of the routing keys of temporary topics.
pub const TEMPORARY_TOPIC_PREFIX: &str = "jms-temp-topic.";

/// The [`Annotations::mark`] of advisories. Clients cannot set marks.
pub const MARK: &str = "advisory";

/// The token of [`Reports`]. They are for the connection, and never reach its session.
pub const REPORTS: Token = Token(u64::MAX - 21);

/// Whether a routing key or binding key of this exchange is an advisory topic.
pub fn is_topic(exchange: &str, key: &str) -> bool {
    key.starts_with(PREFIX) && exchange == TOPIC_EXCHANGE
}

/// Whether a message with these annotations is an advisory that the broker has created.
pub fn is_genuine(annotations: &Annotations) -> bool {
    annotations.mark.as_deref() == Some(MARK)
}

/// A JMS destination, by the broker's name for it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    /// A queue.
    Queue(Arc<str>),
    /// A routing key or binding key of [`TOPIC_EXCHANGE`].
    Topic(Arc<str>),
}

impl Target {
    /// The destination of messages with this address; `None` for other exchanges and advisory topics.
    pub fn at(exchange: &str, key: &Arc<str>) -> Option<Target> {
        match exchange {
            "" => Some(Target::Queue(Arc::clone(key))),
            TOPIC_EXCHANGE if !key.starts_with(PREFIX) => Some(Target::Topic(Arc::clone(key))),
            _ => None,
        }
    }

    /// The destination that a queue is; `None` for subscriptions and the broker's internal queues.
    pub fn of_queue(def: &QueueDef) -> Option<Target> {
        let is_listed = def.name.starts_with(REPLY_QUEUE_PREFIX)
            || !(def.name.starts_with("amq.") || is_subscription(def));
        is_listed.then(|| Target::Queue(Arc::clone(&def.name)))
    }

    /// The broker's name for it.
    pub fn key(&self) -> &Arc<str> {
        let (Target::Queue(key) | Target::Topic(key)) = self;
        key
    }

    /// Whether it ends with a connection.
    pub fn is_temporary(&self) -> bool {
        match self {
            Target::Queue(name) => name.starts_with(REPLY_QUEUE_PREFIX),
            Target::Topic(key) => key.starts_with(TEMPORARY_TOPIC_PREFIX),
        }
    }

    /// Whether it is a topic that is listed while it has a subscription or a producer.
    pub fn is_plain_topic(&self) -> bool {
        let is_wildcard = |word| matches!(word, "*" | "#" | ">");
        matches!(self, Target::Topic(key) if !key.split('.').any(is_wildcard))
            && !self.is_temporary()
    }

    /// `Queue` or `Topic`.
    pub fn family(&self) -> &'static str {
        match self {
            Target::Queue(_) => "Queue",
            Target::Topic(_) => "Topic",
        }
    }

    /// `Queue`, `Topic`, `TempQueue` or `TempTopic`.
    pub fn kind(&self) -> &'static str {
        match (self, self.is_temporary()) {
            (Target::Queue(_), true) => "TempQueue",
            (Target::Topic(_), true) => "TempTopic",
            (_, false) => self.family(),
        }
    }

    /// The name that JMS clients know it by.
    pub fn name(&self) -> String {
        let key = self.key();
        if self.is_temporary() {
            // OpenWire clients choose the name, and the broker adds a prefix.
            return key.find(".ID:").map_or(&**key, |at| &key[at + 1..]).to_owned();
        }
        match (self, key.strip_suffix('#')) {
            (Target::Topic(_), Some(start)) if start.is_empty() || start.ends_with('.') => {
                format!("{start}>")
            }
            _ => key.to_string(),
        }
    }

    /// Its name with a scheme, such as `queue://orders`.
    pub fn qualified_name(&self) -> String {
        let temporary = if self.is_temporary() { "temp-" } else { "" };
        format!("{temporary}{}://{}", self.family().to_ascii_lowercase(), self.name())
    }

    /// The permission to consume from it.
    pub fn reading(&self) -> Use {
        match self {
            Target::Queue(name) => Use::Queue(Action::Read, Arc::clone(name)),
            Target::Topic(key) => Use::Topic(Action::Read, TOPIC_EXCHANGE.into(), Arc::clone(key)),
        }
    }

    /// The permission to send to it.
    pub fn writing(&self) -> Use {
        let exchange = if matches!(self, Target::Queue(_)) { "" } else { TOPIC_EXCHANGE };
        Use::Topic(Action::Write, exchange.into(), Arc::clone(self.key()))
    }
}

/// Whether the consumers of a queue count as subscribers of the topics that it is bound to.
pub fn is_subscription(def: &QueueDef) -> bool {
    matches!(def.lifetime, Lifetime::Exclusive(_))
        || Internal::of_name(&def.name).is_some_and(Internal::is_subscription)
}

/// A producer's JMS session and its number there.
pub type ProducerId = (i64, i64);

/// What a connection tells the dispatcher for advisories and statistics. It is not answered.
#[derive(Debug)]
pub enum AdvisoryOp {
    /// A producer was opened for a destination; for a composite one, once for each part. It is
    /// ignored unless the user may send there.
    OpenProducer(ProducerId, Target),
    /// These producers were closed.
    CloseProducers(RangeInclusive<ProducerId>),
    /// A temporary topic was created, which the dispatcher would not know otherwise.
    CreateTemporaryTopic(Arc<str>),
    /// A temporary topic was deleted.
    DeleteTemporaryTopic(Arc<str>),
    /// The messages for some [`Reports`].
    Enqueue {
        /// The subscription's queue.
        queue: QueueId,
        /// The advisories that the subscriber may see.
        batch: Arc<Batch>,
        /// How many were reported.
        reported: u64,
    },
}

/// Events for one subscription, in order.
#[derive(Clone, Debug)]
pub struct Reports {
    /// The subscription's queue.
    pub queue: QueueId,
    /// The subscription's selector.
    pub filter: Option<Arc<dyn BindingFilter>>,
    /// The events.
    pub advisories: Vec<Advisory>,
}

/// One event.
#[derive(Clone, Debug)]
pub struct Advisory {
    /// The advisory topic.
    pub topic: Arc<str>,
    /// What it is about.
    pub subject: Arc<Subject>,
    /// Whether the subject has ended.
    pub is_removed: bool,
    /// How many subjects this topic has now: the destination's consumers, or its producers.
    pub count: u32,
}

/// What an advisory is about.
#[derive(Debug)]
pub enum Subject {
    /// A connection.
    Connection(Owner),
    /// A destination, and the creator of a temporary one.
    Destination(Target, Option<Owner>),
    /// A consumer.
    Consumer(Target, ConsumerInfo),
    /// A producer.
    Producer(Target, Owner, ProducerId),
    /// A message that has expired or was dead-lettered.
    Message {
        /// Where it was.
        target: Target,
        /// The connection that its queue is exclusive to.
        owner: Option<Owner>,
        /// Its batch.
        batch: Arc<Batch>,
        /// Its record there.
        record: u32,
    },
}

impl Subject {
    /// The destination that it concerns.
    pub fn target(&self) -> Option<&Target> {
        match self {
            Subject::Connection(_) => None,
            Subject::Destination(target, _)
            | Subject::Consumer(target, _)
            | Subject::Producer(target, ..)
            | Subject::Message { target, .. } => Some(target),
        }
    }

    /// Whether it is hidden from `user` whatever the permissions are. The name of a temporary
    /// destination is all that protects it from other users' messages.
    pub fn is_hidden_from(&self, user: &str) -> bool {
        let owner = match self {
            Subject::Connection(owner) | Subject::Producer(_, owner, _) => Some(owner),
            Subject::Destination(_, owner) | Subject::Message { owner, .. } => owner.as_ref(),
            Subject::Consumer(_, info) => Some(&info.owner),
        };
        self.target().is_some_and(Target::is_temporary)
            && owner.is_none_or(|owner| *owner.user != *user)
    }
}

/// A client's connection.
#[derive(Clone, Debug)]
pub struct Owner {
    /// Its session.
    pub session: SessionId,
    /// Its user.
    pub user: Arc<str>,
    /// The id that an OpenWire client gave it, or one made from `session`.
    pub connection_id: Arc<str>,
    /// The client id, if the client has claimed one.
    pub client_id: Option<Arc<str>>,
}

/// A consumer.
#[derive(Clone, Debug)]
pub struct ConsumerInfo {
    /// Its connection.
    pub owner: Owner,
    /// Its JMS session and its number there.
    pub id: (i64, i64),
    /// The most unacknowledged messages; `None` if it has no such limit of its own.
    pub prefetch: Option<u32>,
    /// The selector of a topic subscriber.
    pub selector: Option<Arc<str>>,
    /// The name of its durable subscription.
    pub subscription: Option<Arc<str>>,
    /// Whether it leaves out its own connection's messages.
    pub no_local: bool,
    /// Whether it has asked for the queue's messages for itself.
    pub is_exclusive: bool,
    /// Higher ones are served first.
    pub priority: i64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_have_activemqs_names() {
        let temporary = format!("{REPLY_QUEUE_PREFIX}jms.00ff.ID:host-1:1:1");
        for (target, name) in [
            (Target::Queue("a.#".into()), "queue://a.#"),
            (Target::Queue(temporary.into()), "temp-queue://ID:host-1:1:1"),
            (Target::Topic("news.#".into()), "topic://news.>"),
            (Target::Topic("c#".into()), "topic://c#"),
            (Target::Topic("jms-temp-topic.00ff.7".into()), "temp-topic://jms-temp-topic.00ff.7"),
        ] {
            assert_eq!(target.qualified_name(), name);
        }
    }
}
