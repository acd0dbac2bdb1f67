//! Keeps a topic's message from reaching a queue twice during a migration.
//!
//! The old broker copies a topic's messages to its virtual topics' queues and durable subscriptions,
//! and other moves bring those here. So a message that has been or will be published there must not
//! enter the same queues directly.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use isthmus_model::jms::SUBSCRIBED_TOPICS;
use isthmus_model::{QueueDef, SettingKey, SettingKind, Table, Value, binding};

use crate::Settings;

const NAME: &str = "migration/topics";
const COPIES: [&str; 2] = ["moved", "awaited"];
const RELAYS: [&str; 2] = ["relays", "closed"];

/// What a durable subscription at the old broker receives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subscribed {
    topics: Vec<String>,
    selector: String,
}

impl Subscribed {
    /// `topics` are written as in the arguments of a subscription's queue.
    pub fn new(topics: Vec<String>, selector: Option<&str>) -> Subscribed {
        Subscribed { topics, selector: selector.unwrap_or_default().trim().to_owned() }
    }

    /// Whether `queue` holds a subscription with other topics or another selector.
    pub fn is_replaced_in(&self, queue: &QueueDef) -> bool {
        let Some(Value::List(topics)) = queue.arguments.get(SUBSCRIBED_TOPICS) else {
            return false;
        };
        let selector = queue.arguments.get(binding::SELECTOR).and_then(Value::as_str);
        !topics.iter().filter_map(Value::as_str).eq(&self.topics)
            || selector.unwrap_or_default().trim() != self.selector
    }

    /// A list of the selector and the topics.
    fn to_value(&self) -> Value {
        let texts = std::iter::once(&self.selector).chain(&self.topics);
        Value::List(texts.cloned().map(Value::String).collect())
    }

    fn read(value: &Value) -> Option<Subscribed> {
        let Value::List(texts) = value else { return None };
        let mut texts = texts.iter().filter_map(Value::as_str).map(str::to_owned);
        Some(Subscribed { selector: texts.next()?, topics: texts.collect() })
    }
}

/// Queues by name. That of a durable subscription counts only while it holds the same subscription.
pub type CopiedQueues = BTreeMap<Arc<str>, Option<Subscribed>>;

/// The queues of one virtual host that the moves of JMS topics concern. The leader stores it as a
/// setting, which no user can write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicMoves {
    /// Those whose copies another move brings from the old broker.
    pub moved: CopiedQueues,
    /// Those whose copies wait at the old broker for such a move.
    pub awaited: CopiedQueues,
    /// Those whose messages are published at the old broker.
    pub relays: BTreeSet<Arc<str>>,
    /// The relays that are about to be deleted, and take no more messages.
    pub closed: BTreeSet<Arc<str>>,
}

impl TopicMoves {
    /// The key of its setting.
    pub fn key(vhost: &str) -> SettingKey {
        SettingKey::of_vhost(SettingKind::Progress, vhost, NAME)
    }

    /// Whether `key` is that of any virtual host.
    pub fn is_key(key: &SettingKey) -> bool {
        key.kind == SettingKind::Progress && &*key.name == NAME
    }

    /// Reads the value of its setting.
    pub fn read(table: &Table) -> TopicMoves {
        let [moved, awaited] = COPIES.map(|field| match table.get(field) {
            Some(Value::Map(all)) => {
                all.0.iter().map(|(name, it)| (Arc::from(&**name), Subscribed::read(it))).collect()
            }
            _ => CopiedQueues::new(),
        });
        let [relays, closed] = RELAYS.map(|field| match table.get(field) {
            Some(Value::List(all)) => all.iter().filter_map(Value::as_str).map(Arc::from).collect(),
            _ => BTreeSet::new(),
        });
        TopicMoves { moved, awaited, relays, closed }
    }

    /// The value of its setting.
    pub fn to_table(&self) -> Table {
        let value = |it: &Option<Subscribed>| it.as_ref().map_or(Value::Null, Subscribed::to_value);
        let copies = [&self.moved, &self.awaited].map(|queues| {
            Value::Map(Table(
                queues.iter().map(|(name, it)| (name.to_string(), value(it))).collect(),
            ))
        });
        let relays = [&self.relays, &self.closed].map(|names| {
            Value::List(names.iter().map(|it| Value::String(it.to_string())).collect())
        });
        let fields = COPIES.into_iter().zip(copies).chain(RELAYS.into_iter().zip(relays));
        Table(fields.map(|(name, value)| (name.to_owned(), value)).collect())
    }

    /// Whether the old broker has the queue's copy of each message that is published there.
    pub fn has_copies_for(&self, queue: &QueueDef) -> bool {
        let mut found =
            [&self.moved, &self.awaited].into_iter().filter_map(|it| it.get(&queue.name));
        found.any(|old| old.as_ref().is_none_or(|old| !old.is_replaced_in(queue)))
    }

    /// Those of all virtual hosts.
    pub(super) fn all(settings: &Settings) -> HashMap<Arc<str>, TopicMoves> {
        let own =
            settings.of_kind(SettingKind::Progress).filter(|(key, _)| TopicMoves::is_key(key));
        own.map(|(key, table)| (Arc::clone(&key.vhost), TopicMoves::read(table))).collect()
    }
}
