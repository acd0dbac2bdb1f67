//! Keeps a topic's message from reaching a queue twice during a migration.
//!
//! The old broker copies a topic's messages to its virtual topics' queues and durable subscriptions,
//! and other moves bring those here. So a message that has been or will be published there must not
//! enter the same queues directly.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use isthmus_model::{SettingKey, SettingKind, Table, Value};

use crate::Settings;

const NAME: &str = "migration/topics";
const FIELDS: [&str; 4] = ["moved", "awaited", "relays", "closed"];

/// The queues of one virtual host that the moves of JMS topics concern. The leader stores it as a
/// setting, which no user can write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicMoves {
    /// Those whose copies another move brings from the old broker.
    pub moved: BTreeSet<Arc<str>>,
    /// Those whose copies wait at the old broker for such a move.
    pub awaited: BTreeSet<Arc<str>>,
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
        let [moved, awaited, relays, closed] = FIELDS.map(|field| match table.get(field) {
            Some(Value::List(all)) => all.iter().filter_map(Value::as_str).map(Arc::from).collect(),
            _ => BTreeSet::new(),
        });
        TopicMoves { moved, awaited, relays, closed }
    }

    /// The value of its setting.
    pub fn to_table(&self) -> Table {
        let lists = [&self.moved, &self.awaited, &self.relays, &self.closed].map(|names| {
            Value::List(names.iter().map(|it| Value::String(it.to_string())).collect())
        });
        Table(FIELDS.map(str::to_owned).into_iter().zip(lists).collect())
    }

    /// Whether the old broker has the queue's copy of each message that is published there.
    pub fn has_copies_for(&self, queue: &str) -> bool {
        self.moved.contains(queue) || self.awaited.contains(queue)
    }

    /// Those of all virtual hosts.
    pub(super) fn all(settings: &Settings) -> HashMap<Arc<str>, TopicMoves> {
        let own =
            settings.of_kind(SettingKind::Progress).filter(|(key, _)| TopicMoves::is_key(key));
        own.map(|(key, table)| (Arc::clone(&key.vhost), TopicMoves::read(table))).collect()
    }
}
