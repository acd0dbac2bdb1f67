//! Topics and subscriptions, parsed from the broker's settings and indexed.

use std::collections::{BTreeMap, HashMap};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use isthmus_broker::{Environment, Settings};
use isthmus_model::{SettingKey, SettingKind, Table};
use tokio::sync::watch;

use super::ended;
use super::mark::mix;
use super::subscription::{Protocol, State, Subscription, no_subscription, queue_of};
use super::topic::{Topic, no_topic};
use crate::error::Error;
use crate::head::uuid;
use crate::message::message_id;

/// A topic has one subscription for each endpoint: virtual host, topic, protocol, endpoint.
type EndpointKey = (Arc<str>, String, Protocol, String);

fn endpoint_key(vhost: &Arc<str>, topic: &str, protocol: Protocol, endpoint: &str) -> EndpointKey {
    // The region in a queue's ARN means nothing.
    let queue = queue_of(endpoint).map(|(account, name)| format!("{account}:{name}"));
    (Arc::clone(vhost), topic.to_owned(), protocol, queue.unwrap_or_else(|| endpoint.to_owned()))
}

pub(super) struct Catalog {
    source: watch::Receiver<Settings>,
    /// The settings that the maps show.
    settings: Settings,
    pub(super) topics: BTreeMap<SettingKey, Arc<Topic>>,
    pub(super) subscriptions: BTreeMap<SettingKey, Arc<Subscription>>,
    by_endpoint: HashMap<EndpointKey, SettingKey>,
    /// Deleted subscriptions whose outbox is being drained.
    pub(super) ended: BTreeMap<SettingKey, (Arc<Topic>, Arc<Subscription>)>,
    /// By topic: what the ids of new subscriptions of queues are derived from.
    seeds: HashMap<SettingKey, [u8; 16]>,
}

impl Catalog {
    pub(super) fn new(mut source: watch::Receiver<Settings>) -> Catalog {
        source.mark_changed();
        Catalog {
            source,
            settings: Settings::default(),
            topics: BTreeMap::new(),
            subscriptions: BTreeMap::new(),
            by_endpoint: HashMap::new(),
            ended: BTreeMap::new(),
            seeds: HashMap::new(),
        }
    }

    /// Parses what has changed.
    pub(super) fn refresh(&mut self) {
        if !self.source.has_changed().unwrap_or(false) {
            return;
        }
        let now = self.source.borrow_and_update().clone();
        let before = std::mem::replace(&mut self.settings, now.clone());
        for key in changed_keys(&before, &now) {
            let table = now.get(key).map(|table| &**table);
            match key.kind {
                SettingKind::Topic => self.set_topic(key, table),
                SettingKind::Subscription => self.set_subscription(key, table),
                SettingKind::Parameter => self.set_ended(key, table),
                _ => {}
            }
        }
    }

    pub(super) fn set_topic(&mut self, key: &SettingKey, table: Option<&Table>) {
        let old = self.topics.remove(key);
        if table.is_none() {
            self.seeds.remove(key);
        }
        let Some(mut topic) = table.and_then(|table| Topic::read(key, table)) else { return };
        if let Some(old) = old.filter(|old| old.id == topic.id) {
            topic.intake = Arc::clone(&old.intake);
        }
        self.topics.insert(key.clone(), Arc::new(topic));
    }

    pub(super) fn set_subscription(&mut self, key: &SettingKey, table: Option<&Table>) {
        let index = |s: &Subscription| endpoint_key(&key.vhost, s.topic(), s.protocol, &s.endpoint);
        let old = self.subscriptions.remove(key);
        if let Some(old) = old.as_ref().filter(|_| table.is_none()) {
            // The queue's next subscription must get another id.
            self.seeds.remove(&Topic::key(&key.vhost, old.topic()));
        }
        // A successor with the same endpoint may have been read first.
        if let Some(old) =
            old.as_deref().filter(|old| self.by_endpoint.get(&index(old)) == Some(key))
        {
            self.by_endpoint.remove(&index(old));
        }
        let Some(mut new) = table.and_then(|table| Subscription::read(key, table)) else { return };
        new.status = old.map(|old| Arc::clone(&old.status)).unwrap_or_default();
        self.by_endpoint.insert(index(&new), key.clone());
        self.subscriptions.insert(key.clone(), Arc::new(new));
    }

    fn set_ended(&mut self, record: &SettingKey, table: Option<&Table>) {
        let Some(key) = ended::subscription_key(record) else { return };
        self.ended.remove(&key);
        let Some((topic, mut subscription)) = table.and_then(|table| ended::read(&key, table))
        else {
            return;
        };
        if let Some(live) = self.subscriptions.get(&key) {
            subscription.status = Arc::clone(&live.status);
        }
        self.ended.insert(key, (Arc::new(topic), Arc::new(subscription)));
    }

    /// An id for a new subscription. Those of the topic's own queues let them
    /// [share a mark](super::mark::Mark::Subscription).
    pub(super) fn new_subscription_id(
        &mut self,
        env: &Environment,
        topic: &Topic,
        endpoint: &str,
    ) -> String {
        let random = message_id(env);
        match queue_of(endpoint).filter(|(account, _)| *account == topic.account()) {
            Some((_, queue)) => {
                uuid(&mix(*self.seeds.entry(topic.key.clone()).or_insert(random), queue))
            }
            None => uuid(&random),
        }
    }

    /// The subscription that an outbox delivers for, even if it was deleted.
    pub(super) fn of_outbox(&self, key: &SettingKey) -> Option<(Arc<Topic>, Arc<Subscription>)> {
        self.any_subscription(key).or_else(|| self.ended.get(key).cloned())
    }

    pub(super) fn topic(&self, vhost: &str, name: &str) -> Result<Arc<Topic>, Error> {
        self.topics.get(&Topic::key(vhost, name)).cloned().ok_or_else(no_topic)
    }

    /// A subscription in whatever state, with its topic.
    pub(super) fn any_subscription(
        &self,
        key: &SettingKey,
    ) -> Option<(Arc<Topic>, Arc<Subscription>)> {
        let subscription = self.subscriptions.get(key)?;
        Some((self.topic(&key.vhost, subscription.topic()).ok()?, Arc::clone(subscription)))
    }

    /// A subscription that was not ended, with its topic.
    pub(super) fn subscription(
        &self,
        key: &SettingKey,
    ) -> Result<(Arc<Topic>, Arc<Subscription>), Error> {
        let found = self.any_subscription(key);
        found.filter(|(_, found)| found.state != State::Unsubscribed).ok_or_else(no_subscription)
    }

    pub(super) fn of_endpoint(
        &self,
        topic: &Topic,
        protocol: Protocol,
        endpoint: &str,
    ) -> Option<Arc<Subscription>> {
        let key = endpoint_key(&topic.key.vhost, &topic.key.name, protocol, endpoint);
        self.subscriptions.get(self.by_endpoint.get(&key)?).cloned()
    }

    /// The subscriptions of a topic, in whatever state.
    pub(super) fn of_topic(&self, topic: &SettingKey) -> impl Iterator<Item = &Arc<Subscription>> {
        let first = Subscription::key(&topic.vhost, &topic.name, "");
        after(&self.subscriptions, first).take_while(|found| *found.topic() == *topic.name)
    }

    /// How many subscriptions of a topic are active, pending, and ended by their link.
    pub(super) fn counts(&self, topic: &SettingKey) -> [usize; 3] {
        let mut counts = [0; 3];
        for subscription in self.of_topic(topic) {
            counts[match subscription.state {
                State::Confirmed | State::Authenticated => 0,
                State::Pending => 1,
                State::Unsubscribed => 2,
            }] += 1;
        }
        counts
    }
}

/// What follows `key` in its virtual host.
pub(super) fn after<T>(map: &BTreeMap<SettingKey, T>, key: SettingKey) -> impl Iterator<Item = &T> {
    let vhost = Arc::clone(&key.vhost);
    let rest = map.range((Excluded(key), Unbounded));
    rest.take_while(move |(key, _)| key.vhost == vhost).map(|(_, value)| value)
}

/// The settings that were set or removed between two snapshots.
pub(super) fn changed_keys<'s>(before: &'s Settings, now: &'s Settings) -> Vec<&'s SettingKey> {
    now.changed_since(before).unwrap_or_else(|| {
        let removed = before.iter().filter(|(key, _)| now.get(key).is_none());
        let set = now.iter().filter(|(key, value)| {
            before.get(key).is_none_or(|earlier| !Arc::ptr_eq(earlier, value))
        });
        removed.chain(set).map(|(key, _)| key).collect()
    })
}
