//! Producers and temporary topics, which exist only in sessions. They are recorded whether or not
//! anybody subscribes, for replays and statistics.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use isthmus_model::SessionId;
use isthmus_model::advisory::{ProducerId, Target};

use super::{Advisories, Change, Source};
use crate::dispatcher::Dispatcher;

/// The most producers, and the most temporary topics, that are recorded for a connection.
const RECORDED_MAX: usize = 10_000;

#[derive(Default)]
pub(super) struct Registrations {
    of_sessions: BTreeMap<SessionId, Registered>,
    /// Producers by virtual host and destination.
    counts: BTreeMap<(Arc<str>, Target), u32>,
}

#[derive(Default)]
struct Registered {
    producers: BTreeSet<(ProducerId, Target)>,
    temporary_topics: BTreeSet<Arc<str>>,
}

impl Registrations {
    /// The changes that add a connection's registrations to an index.
    pub(super) fn changes_of(&self, id: SessionId) -> impl Iterator<Item = Change> {
        self.of_sessions.get(&id).into_iter().flat_map(move |registered| {
            let topic = move |key| Change::TemporaryTopic(id, Target::Topic(Arc::clone(key)));
            let producers = registered.producers.iter().cloned();
            let producers = producers.map(move |(number, to)| Change::Producer(id, number, to));
            registered.temporary_topics.iter().map(topic).chain(producers)
        })
    }
}

impl Advisories {
    pub(super) fn open_producer(
        &mut self,
        vhost: &Arc<str>,
        id: SessionId,
        number: ProducerId,
        target: Target,
    ) {
        let producers = &mut self.registrations.of_sessions.entry(id).or_default().producers;
        if producers.len() < RECORDED_MAX && producers.insert((number, target.clone())) {
            *self.registrations.counts.entry((Arc::clone(vhost), target.clone())).or_default() += 1;
            self.note(vhost, || Change::Producer(id, number, target));
        }
    }

    pub(super) fn close_producers(
        &mut self,
        vhost: &Arc<str>,
        id: SessionId,
        numbers: &RangeInclusive<ProducerId>,
    ) {
        let first = (*numbers.start(), Target::Queue(Arc::default()));
        while let Some(Registered { producers, .. }) = self.registrations.of_sessions.get_mut(&id)
            && let Some(next) = producers.range(&first..).next().cloned()
            && numbers.contains(&next.0)
        {
            producers.remove(&next);
            let (number, target) = next;
            if let Entry::Occupied(mut count) =
                self.registrations.counts.entry((Arc::clone(vhost), target))
            {
                *count.get_mut() -= 1;
                if *count.get() == 0 {
                    count.remove();
                }
            }
            self.note(vhost, || Change::Ended(Source::Producer(id, number)));
        }
    }

    pub(super) fn create_temporary_topic(
        &mut self,
        vhost: &Arc<str>,
        id: SessionId,
        key: Arc<str>,
    ) {
        let topics = &mut self.registrations.of_sessions.entry(id).or_default().temporary_topics;
        if topics.len() < RECORDED_MAX && topics.insert(Arc::clone(&key)) {
            self.note(vhost, || Change::TemporaryTopic(id, Target::Topic(key)));
        }
    }

    pub(super) fn delete_temporary_topic(
        &mut self,
        vhost: &Arc<str>,
        id: SessionId,
        key: Arc<str>,
    ) {
        let registered = self.registrations.of_sessions.get_mut(&id);
        if registered.is_some_and(|registered| registered.temporary_topics.remove(&key)) {
            self.note(vhost, || Change::Ended(Source::Topic(key)));
        }
    }

    /// Removes the registrations of a connection that has ended.
    pub(super) fn forget_session(&mut self, vhost: &Arc<str>, id: SessionId) {
        if !self.registrations.of_sessions.contains_key(&id) {
            return;
        }
        self.close_producers(vhost, id, &((i64::MIN, i64::MIN)..=(i64::MAX, i64::MAX)));
        let registered = self.registrations.of_sessions.remove(&id).unwrap_or_default();
        for key in registered.temporary_topics {
            self.note(vhost, || Change::Ended(Source::Topic(key)));
        }
    }
}

impl Dispatcher {
    /// How many producers are open for a destination.
    pub fn producer_count(&self, vhost: &Arc<str>, target: &Target) -> u32 {
        let counts = &self.stats.advisories.registrations.counts;
        counts.get(&(Arc::clone(vhost), target.clone())).copied().unwrap_or(0)
    }

    /// The topics of a virtual host that have producers, and how many.
    pub fn topic_producers(&self, vhost: &Arc<str>) -> Vec<(Target, u32)> {
        let first = (Arc::clone(vhost), Target::Topic(Arc::default()));
        let counts = self.stats.advisories.registrations.counts.range(first..);
        let counts = counts.take_while(|((other, _), _)| other == vhost);
        counts.map(|((_, topic), count)| (topic.clone(), *count)).collect()
    }
}
