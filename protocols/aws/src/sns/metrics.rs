//! The counters of each topic. Direct and filtered deliveries are counted where they are routed.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use isthmus_api::aws::{Subscriber, TopicMetrics};
use isthmus_model::SettingKey;
use parking_lot::{Mutex, MutexGuard};

use super::Sns;
use super::catalog::after;
use super::routing::local_queue;
use super::topic::Topic;
use crate::common::shared::Shared;

/// Topics that are read under one lock of the catalog, which every publish needs too.
const SLICE: usize = 100;

/// The counters behind [`TopicMetrics`].
#[derive(Debug, Default)]
pub(super) struct TopicCounts {
    pub(super) published: AtomicU64,
    pub(super) published_bytes: AtomicU64,
    pub(super) delivered: AtomicU64,
    pub(super) failed_attempts: AtomicU64,
    pub(super) dead_lettered: AtomicU64,
    pub(super) dropped: AtomicU64,
    /// Whether the topic is among the [`ChangedTopics`].
    is_listed: AtomicBool,
}

/// The topics whose counters have changed since they were last taken.
pub(super) type ChangedTopics = Mutex<BTreeSet<SettingKey>>;

/// Where the subscription with this id delivers to.
pub(crate) fn subscriber(shared: &Shared, vhost: &str, id: &str) -> Option<Subscriber> {
    let one = shared.sns().catalog().of_id(vhost, id)?;
    let queue =
        local_queue(shared, &one).filter(|_| one.protocol == super::subscription::Protocol::Sqs);
    Some(Subscriber {
        topic: one.topic().to_owned(),
        protocol: one.protocol.name(),
        queue: queue.map(str::to_owned),
    })
}

fn stats_of(topic: &Topic, subscriptions: usize) -> TopicMetrics {
    let (counts, now) = (&topic.counts, |count: &AtomicU64| count.load(Ordering::Relaxed));
    TopicMetrics {
        topic: topic.key.clone(),
        subscriptions: subscriptions as u64,
        published: now(&counts.published),
        published_bytes: now(&counts.published_bytes),
        delivered: now(&counts.delivered),
        failed_attempts: now(&counts.failed_attempts),
        dead_lettered: now(&counts.dead_lettered),
        dropped: now(&counts.dropped),
    }
}

impl Sns {
    /// To be called after a counter of `topic` was changed.
    pub(super) fn note_counted(&self, topic: &Topic) {
        if !topic.counts.is_listed.swap(true, Ordering::AcqRel) {
            self.changed_topics.lock().insert(topic.key.clone());
        }
    }

    /// The counters of the topics that have changed since the last call, and of `others`.
    pub(crate) fn take_changed(&self, others: Vec<SettingKey>) -> Vec<TopicMetrics> {
        let mut keys = std::mem::take(&mut *self.changed_topics.lock());
        keys.extend(others);
        let stats = |key: SettingKey| {
            let catalog = self.catalog();
            let topic = catalog.topics.get(&key)?;
            topic.counts.is_listed.swap(false, Ordering::AcqRel);
            Some(stats_of(topic, catalog.counts(&key)[0]))
        };
        keys.into_iter().filter_map(stats).collect()
    }

    /// The statistics of every topic of a virtual host, in the order of their names.
    pub(crate) fn topic_stats(&self, vhost: &str) -> Vec<TopicMetrics> {
        let mut all: Vec<TopicMetrics> = Vec::new();
        loop {
            let last = all.last().map_or_else(|| Topic::key(vhost, ""), |last| last.topic.clone());
            let (catalog, before) = (self.catalog(), all.len());
            let topics = after(&catalog.topics, last).take(SLICE);
            all.extend(topics.map(|topic| stats_of(topic, catalog.counts(&topic.key)[0])));
            MutexGuard::unlock_fair(catalog);
            if all.len() < before + SLICE {
                return all;
            }
        }
    }
}
