//! Topics and subscriptions, parsed from the broker's settings and indexed.
//!
//! Publishers wait for the catalog's lock. So nothing may visit all subscriptions, or all of a topic,
//! while it holds that: use a [`Scan`].

mod index;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use isthmus_broker::{Environment, Settings};
use isthmus_model::{SettingKey, SettingKind, Table};
use tokio::sync::watch;

use self::index::{Index, digests};
pub(super) use self::index::{Lookup, Scan, Selection};
use super::ended;
use super::mark::mix;
use super::subscription::{
    FILTER_POLICY, Protocol, State, Subscription, no_subscription, queue_of,
};
use super::topic::{Topic, no_topic};
use crate::common::error::Error;
use crate::common::head::uuid;
use crate::common::message::message_id;

/// Topics or subscriptions that are read at a time under the lock.
pub(super) const SLICE: usize = 1_000;

/// The subscriptions of one topic.
#[derive(Clone, Copy, Default, PartialEq)]
struct Counts {
    /// Active, pending, and ended by their link.
    by_state: [usize; 3],
    with_filter: usize,
    /// Queues that get envelopes.
    with_envelope: usize,
}

pub(super) struct Catalog {
    source: watch::Receiver<Settings>,
    /// The settings that the maps show.
    settings: Settings,
    pub(super) topics: BTreeMap<SettingKey, Arc<Topic>>,
    pub(super) subscriptions: BTreeMap<SettingKey, Arc<Subscription>>,
    /// Deleted subscriptions whose outbox is being drained.
    pub(super) ended: BTreeMap<SettingKey, (Arc<Topic>, Arc<Subscription>)>,
    index: Index,
    /// By topic.
    counts: BTreeMap<SettingKey, Counts>,
    /// Subscriptions that are not active, by the time since when.
    inactive: BTreeSet<(i64, SettingKey)>,
    /// By topic: what the ids of new subscriptions of queues are derived from.
    seeds: BTreeMap<SettingKey, [u8; 16]>,
}

impl Catalog {
    /// Parses all settings.
    pub(super) fn new(mut source: watch::Receiver<Settings>) -> Catalog {
        source.mark_changed();
        let mut catalog = Catalog { source, ..Catalog::empty() };
        catalog.refresh();
        catalog
    }

    /// A catalog that follows no settings.
    pub(super) fn empty() -> Catalog {
        Catalog {
            source: watch::channel(Settings::default()).1,
            settings: Settings::default(),
            topics: BTreeMap::new(),
            subscriptions: BTreeMap::new(),
            ended: BTreeMap::new(),
            index: Index::default(),
            counts: BTreeMap::new(),
            inactive: BTreeSet::new(),
            seeds: BTreeMap::new(),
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
            topic.counts = Arc::clone(&old.counts);
        }
        self.topics.insert(key.clone(), Arc::new(topic));
    }

    pub(super) fn set_subscription(&mut self, key: &SettingKey, table: Option<&Table>) {
        let old = self.subscriptions.remove(key);
        if let Some(old) = &old {
            digests(old).for_each(|digest| self.index.remove(digest, key));
            self.inactive.remove(&(old.since_s, key.clone()));
            self.count(old, |count| count - 1);
            if table.is_none() {
                // The queue's next subscription must get another id.
                self.seeds.remove(&Topic::key(&key.vhost, old.topic()));
            }
        }
        let Some(mut new) = table.and_then(|table| Subscription::read(key, table)) else { return };
        if let Some(old) = old {
            new.status = Arc::clone(&old.status);
        }
        digests(&new).for_each(|digest| self.index.insert(digest, key));
        if !new.state.is_active() {
            self.inactive.insert((new.since_s, key.clone()));
        }
        self.count(&new, |count| count + 1);
        self.subscriptions.insert(key.clone(), Arc::new(new));
    }

    /// Changes the counts that `subscription` is part of.
    fn count(&mut self, subscription: &Subscription, change: fn(usize) -> usize) {
        let topic = Topic::key(&subscription.key.vhost, subscription.topic());
        let counts = self.counts.entry(topic.clone()).or_default();
        let of_state = &mut counts.by_state[match subscription.state {
            State::Confirmed | State::Authenticated => 0,
            State::Pending => 1,
            State::Unsubscribed => 2,
        }];
        *of_state = change(*of_state);
        if subscription.get(FILTER_POLICY).is_some() {
            counts.with_filter = change(counts.with_filter);
        }
        if subscription.protocol == Protocol::Sqs && !subscription.is_raw() {
            counts.with_envelope = change(counts.with_envelope);
        }
        if *counts == Counts::default() {
            self.counts.remove(&topic);
        }
    }

    fn set_ended(&mut self, record: &SettingKey, table: Option<&Table>) {
        let Some(key) = ended::subscription_key(record) else { return };
        let digest =
            |of: &Subscription| Lookup::EndedId { vhost: &key.vhost, id: of.id() }.digest();
        if let Some((_, old)) = self.ended.remove(&key) {
            self.index.remove(digest(&old), &key);
        }
        let Some((mut topic, mut subscription)) = table.and_then(|table| ended::read(&key, table))
        else {
            return;
        };
        if let Some(live) = self.subscriptions.get(&key) {
            subscription.status = Arc::clone(&live.status);
        }
        if let Some(live) = self.topics.get(&topic.key).filter(|live| live.id == topic.id) {
            topic.counts = Arc::clone(&live.counts);
        }
        self.index.insert(digest(&subscription), &key);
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

    /// The subscription with an id, even if it was deleted.
    pub(super) fn of_id(&self, vhost: &str, id: &str) -> Option<Arc<Subscription>> {
        let live = self.index.find(Lookup::Id { vhost, id });
        let live = live.filter_map(|key| self.subscriptions.get(key));
        let ended = self.index.find(Lookup::EndedId { vhost, id });
        let ended = ended.filter_map(|key| self.ended.get(key)).map(|(_, one)| one);
        live.chain(ended).find(|one| *one.key.vhost == *vhost && one.id() == id).cloned()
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
        let wanted = Lookup::endpoint(&topic.key.vhost, &topic.key.name, protocol, endpoint);
        let mut found = self.index.find(wanted).filter_map(|key| self.subscriptions.get(key));
        found.find(|one| Lookup::endpoint_of(one) == wanted).cloned()
    }

    /// How many subscriptions of a topic are active, pending, and ended by their link.
    pub(super) fn counts(&self, topic: &SettingKey) -> [usize; 3] {
        self.counts.get(topic).map_or([0; 3], |counts| counts.by_state)
    }

    /// How many subscriptions of a topic have a filter policy.
    pub(super) fn filter_count(&self, topic: &SettingKey) -> usize {
        self.counts.get(topic).map_or(0, |counts| counts.with_filter)
    }

    /// How many queues get the envelopes of a topic.
    pub(super) fn envelope_count(&self, topic: &SettingKey) -> usize {
        self.counts.get(topic).map_or(0, |counts| counts.with_envelope)
    }

    /// The subscriptions that have waited for a confirmation for too long.
    pub(super) fn expired(&self, now_s: i64) -> impl Iterator<Item = &SettingKey> {
        let oldest_first = self.inactive.iter().map(|(_, key)| key);
        oldest_first.take_while(move |key| {
            self.subscriptions.get(key).is_some_and(|one| one.has_expired(now_s))
        })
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
