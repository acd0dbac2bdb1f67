//! Subscriptions to topics.
//!
//! A subscription is a queue that is bound to its topics. The queue of a durable or shared one has
//! a name that follows from the subscription's, and arguments that record what was subscribed to.
//! So every protocol finds it, and operators list, limit and delete it like any other queue.

use std::sync::Arc;

use isthmus_model::jms::NO_LOCAL;
use isthmus_model::{BindingDef, CommandError, Destination as BoundTo, Table, Value, binding};

use super::{Destination, NAME_BYTES_MAX, TOPIC_EXCHANGE, binding_key};

/// The prefix of the queues of all subscriptions.
pub(super) const QUEUE_PREFIX: &str = isthmus_model::JMS_SUBSCRIPTION_PREFIX;

const TOPICS: &str = isthmus_model::jms::SUBSCRIBED_TOPICS;
const SHARED: &str = "x-jms-shared";
/// The user whom a subscription with a client id belongs to.
pub(super) const OWNER: &str = isthmus_model::JMS_SUBSCRIPTION_OWNER;

/// What a subscriber asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subscription {
    /// The topics, which may have wildcards.
    pub topics: Vec<Destination>,
    /// The selector that messages must match.
    pub selector: Option<String>,
    /// Whether messages of the subscriber's own connection are left out.
    pub no_local: bool,
    /// Whether several consumers may share it.
    pub shared: bool,
}

/// Identifies a durable or shared subscription.
#[derive(Clone, Copy, Debug)]
pub struct SubscriptionName<'a> {
    /// The client id; `None` for a subscription that all clients share.
    pub client_id: Option<&'a str>,
    /// The name that the application gave it.
    pub name: &'a str,
    /// The user who asks. A subscription with a client id belongs to the user who created it.
    pub user: &'a str,
    /// Whether it outlives its consumers. One that does not may have the name of one that does.
    pub durable: bool,
}

impl SubscriptionName<'_> {
    /// The name of its queue.
    pub(super) fn queue(&self) -> Result<Arc<str>, CommandError> {
        let part = |text: &str| text.replace('%', "%25").replace(':', "%3A");
        let (client, name) = (part(self.client_id.unwrap_or_default()), part(self.name));
        let suffix = if self.durable { "" } else { ":volatile" };
        let queue = format!("{QUEUE_PREFIX}{client}:{name}{suffix}");
        match queue.len().saturating_sub(NAME_BYTES_MAX) {
            0 => Ok(queue.into()),
            excess => Err(CommandError::Invalid(format!(
                "the client id and the subscription name are too long: shorten them by {excess} bytes"
            ))),
        }
    }

    pub(super) fn owner(&self) -> Option<String> {
        self.client_id.map(|_| self.user.to_owned())
    }
}

impl Subscription {
    fn filter(&self) -> Table {
        let argument = |text: &String| (binding::SELECTOR.to_owned(), Value::String(text.clone()));
        Table(self.selector.iter().map(argument).collect())
    }

    /// The bindings that fill `queue`.
    pub(super) fn bindings(&self, queue: &Arc<str>) -> Vec<BindingDef> {
        let binding = |topic: &Destination| BindingDef {
            source: Arc::clone(&topic.exchange),
            destination: BoundTo::Queue(Arc::clone(queue)),
            routing_key: match &*topic.exchange {
                TOPIC_EXCHANGE => binding_key(&topic.key).into(),
                _ => Arc::clone(&topic.key),
            },
            arguments: self.filter(),
        };
        self.topics.iter().map(binding).collect()
    }

    /// The queue arguments that record it.
    pub(super) fn to_arguments(&self, owner: Option<String>) -> Table {
        let topics = self.topics.iter().map(|topic| Value::String(topic.reply_to())).collect();
        let mut arguments = self.filter();
        arguments.0.extend([
            (TOPICS.to_owned(), Value::List(topics)),
            (NO_LOCAL.to_owned(), Value::Bool(self.no_local)),
            (SHARED.to_owned(), Value::Bool(self.shared)),
        ]);
        arguments.0.extend(owner.map(|user| (OWNER.to_owned(), Value::String(user))));
        arguments
    }

    /// The subscription that queue arguments record; `None` for any other queue.
    pub fn from_arguments(arguments: &Table) -> Option<Subscription> {
        let Value::List(topics) = arguments.get(TOPICS)? else { return None };
        let is_set = |name| arguments.get(name) == Some(&Value::Bool(true));
        Some(Subscription {
            topics: topics
                .iter()
                .filter_map(Value::as_str)
                .map(Destination::from_reply_to)
                .collect(),
            selector: arguments.get(binding::SELECTOR).and_then(Value::as_str).map(str::to_owned),
            no_local: is_set(NO_LOCAL),
            shared: is_set(SHARED),
        })
    }
}
