//! Finds subscriptions by what they depend on, and reads large selections a slice at a time.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::{Arc, LazyLock};

use isthmus_model::{SettingKey, SettingKind};

use super::Catalog;
use crate::common::access::Subscriber;
use crate::sns::subscription::{Protocol, Subscription, queue_of};

/// Random, so that clients cannot choose names that collide.
static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// What a subscription can be looked up by.
#[derive(Clone, Copy, Hash, PartialEq)]
pub(in crate::sns) enum Lookup<'l> {
    /// A topic has one subscription for each endpoint. That of a queue is its account and name.
    Endpoint { vhost: &'l str, topic: &'l str, protocol: Protocol, endpoint: (&'l str, &'l str) },
    /// Its id, which names its outbox.
    Id { vhost: &'l str, id: &'l str },
    /// The same for a subscription that has ended.
    EndedId { vhost: &'l str, id: &'l str },
    /// The subscribed queue.
    Queue { account: &'l str, name: &'l str },
    /// The subscriber, or the user whose permissions a chain of roles has passed on.
    User(&'l str),
    /// The role that the subscriber had assumed.
    Role { vhost: &'l str, name: &'l str },
}

impl<'l> Lookup<'l> {
    pub(super) fn endpoint(
        vhost: &'l str,
        topic: &'l str,
        protocol: Protocol,
        to: &'l str,
    ) -> Self {
        // The region in a queue's ARN means nothing.
        Lookup::Endpoint { vhost, topic, protocol, endpoint: queue_of(to).unwrap_or(("", to)) }
    }

    pub(super) fn endpoint_of(of: &'l Subscription) -> Self {
        Lookup::endpoint(&of.key.vhost, of.topic(), of.protocol, &of.endpoint)
    }

    pub(in crate::sns) fn digest(self) -> Digest {
        Digest(HASHER.hash_one(self))
    }
}

/// The hash of a [`Lookup`]. Storing only this keeps the index small.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::sns) struct Digest(u64);

/// What a subscription that has not ended is found by.
pub(super) fn digests(of: &Subscription) -> impl Iterator<Item = Digest> + use<> {
    let subscriber = Subscriber::read(&of.subscriber);
    let assumed = subscriber.as_ref().and_then(Subscriber::assumed);
    let lookups = [
        Some(Lookup::endpoint_of(of)),
        Some(Lookup::Id { vhost: &of.key.vhost, id: of.id() }),
        queue_of(&of.endpoint).map(|(account, name)| Lookup::Queue { account, name }),
        subscriber.as_ref().map(|who| Lookup::User(who.user())),
        assumed.map(|assumed| Lookup::User(&assumed.by)),
        assumed.map(|assumed| Lookup::Role { vhost: &assumed.vhost, name: &assumed.role }),
    ];
    lookups.map(|lookup| lookup.map(Lookup::digest)).into_iter().flatten()
}

/// Sorts before the key of every subscription of `vhost`.
fn before_all(vhost: &str) -> SettingKey {
    SettingKey::of_vhost(SettingKind::Subscription, vhost, "")
}

/// A tree, because a hash table would hold up publishers whenever it grows.
#[derive(Default)]
pub(super) struct Index(BTreeSet<(Digest, SettingKey)>);

impl Index {
    pub(super) fn insert(&mut self, digest: Digest, key: &SettingKey) {
        self.0.insert((digest, key.clone()));
    }

    pub(super) fn remove(&mut self, digest: Digest, key: &SettingKey) {
        self.0.remove(&(digest, key.clone()));
    }

    /// The keys for `lookup`, and in rare cases those for another with the same hash.
    pub(super) fn find(&self, lookup: Lookup<'_>) -> impl Iterator<Item = &SettingKey> + use<'_> {
        self.after(lookup.digest(), before_all(""))
    }

    fn after(&self, digest: Digest, key: SettingKey) -> impl Iterator<Item = &SettingKey> {
        let rest = self.0.range((Excluded((digest, key)), Unbounded));
        rest.take_while(move |(other, _)| *other == digest).map(|(_, key)| key)
    }
}

/// Some subscriptions that have not ended.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::sns) enum Selection {
    All,
    Vhost(Arc<str>),
    Topic(SettingKey),
    Indexed(Digest),
}

/// A position in a selection. The catalog may change between slices.
#[derive(Debug)]
pub(in crate::sns) struct Scan {
    selection: Selection,
    /// The last key that was read; `None` at the end.
    last: Option<SettingKey>,
}

impl Scan {
    pub(in crate::sns) fn new(selection: Selection) -> Scan {
        let start = match &selection {
            Selection::All | Selection::Indexed(_) => before_all(""),
            Selection::Vhost(vhost) => before_all(vhost),
            Selection::Topic(topic) => Subscription::key(&topic.vhost, &topic.name, ""),
        };
        Scan { selection, last: Some(start) }
    }

    pub(in crate::sns) fn is_done(&self) -> bool {
        self.last.is_none()
    }

    /// The next subscriptions, up to `max`.
    pub(in crate::sns) fn next(&mut self, catalog: &Catalog, max: usize) -> Vec<Arc<Subscription>> {
        let Some(last) = self.last.take() else { return Vec::new() };
        let slice: Vec<_> = if let Selection::Indexed(digest) = self.selection {
            let keys = catalog.index.after(digest, last);
            keys.filter_map(|key| catalog.subscriptions.get(key)).take(max).cloned().collect()
        } else {
            let rest = catalog.subscriptions.range((Excluded(last), Unbounded)).map(|(_, one)| one);
            let selected = rest.take_while(|one| match &self.selection {
                Selection::Vhost(vhost) => one.key.vhost == *vhost,
                Selection::Topic(of) => one.key.vhost == of.vhost && *one.topic() == *of.name,
                Selection::All | Selection::Indexed(_) => true,
            });
            selected.take(max).cloned().collect()
        };
        self.last = slice.last().filter(|_| slice.len() == max).map(|one| one.key.clone());
        slice
    }
}
