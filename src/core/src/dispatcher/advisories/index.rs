//! The objects of a watched virtual host by advisory topic, for counts, replays and removals.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use isthmus_model::advisory::{Advisory, PREFIX, ProducerId, Subject, Target};
use isthmus_model::{QueueId, SessionId};

/// The longest routing key, in bytes.
const TOPIC_BYTES_MAX: usize = 255;

/// What entries belong to, and end with.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    Connection(SessionId),
    Queue(QueueId),
    /// By its number.
    Consumer(u64),
    Producer(SessionId, ProducerId),
    Topic(Arc<str>),
}

/// An entry's advisory topic and source.
pub(super) type Position = (Arc<str>, Source);

#[derive(Default)]
pub(super) struct Index {
    entries: BTreeMap<Position, Arc<Subject>>,
    /// The advisory topics of `entries`.
    advised: Relation,
    /// The topics that queues are bound to and producers send to.
    used: Relation,
    /// What has happened since this was last emptied.
    pub(super) events: Vec<Advisory>,
}

/// Which sources have which names.
#[derive(Default)]
struct Relation {
    pairs: BTreeSet<(Source, Arc<str>)>,
    counts: BTreeMap<Arc<str>, u32>,
}

impl Relation {
    /// Returns how many sources have the name now; `None` if the pair existed.
    fn add(&mut self, source: &Source, name: &Arc<str>) -> Option<u32> {
        self.pairs.insert((source.clone(), Arc::clone(name))).then(|| {
            let count = self.counts.entry(Arc::clone(name)).or_default();
            *count += 1;
            *count
        })
    }

    /// Returns how many sources have the name now; `None` if the pair did not exist.
    fn remove(&mut self, source: &Source, name: &Arc<str>) -> Option<u32> {
        self.pairs.take(&(source.clone(), Arc::clone(name)))?;
        let Entry::Occupied(mut count) = self.counts.entry(Arc::clone(name)) else { return None };
        *count.get_mut() -= 1;
        Some(if *count.get() == 0 { count.remove() } else { *count.get() })
    }

    fn names_of(&self, source: &Source) -> Vec<Arc<str>> {
        let pairs = self.pairs.range((source.clone(), Arc::<str>::default())..);
        pairs.take_while(|(other, _)| other == source).map(|(_, name)| Arc::clone(name)).collect()
    }

    fn into_steps(self) -> impl Iterator<Item = ()> {
        self.pairs.into_iter().map(drop).chain(self.counts.into_iter().map(drop))
    }
}

/// The advisory topic `PREFIX.WHAT.KIND.NAME`.
pub(super) fn topic_name(what: &str, kind: &str, target: &Target) -> Arc<str> {
    let mut topic = format!("{PREFIX}{what}.{kind}.{}", target.name());
    while topic.len() > TOPIC_BYTES_MAX {
        topic.pop();
    }
    topic.into()
}

impl Index {
    pub(super) fn len(&self) -> u64 {
        self.entries.len() as u64
    }

    /// Adds an entry, unless it exists.
    pub(super) fn add(&mut self, source: Source, subject: Arc<Subject>) {
        let topic: Arc<str> = match &*subject {
            Subject::Connection(_) => format!("{PREFIX}Connection").into(),
            Subject::Destination(target, _) => format!("{PREFIX}{}", target.kind()).into(),
            Subject::Consumer(target, _) => topic_name("Consumer", target.family(), target),
            Subject::Producer(target, ..) => topic_name("Producer", target.family(), target),
            Subject::Message { .. } => return,
        };
        let Some(count) = self.advised.add(&source, &topic) else { return };
        self.entries.insert((Arc::clone(&topic), source), Arc::clone(&subject));
        self.events.push(Advisory { topic, subject, is_removed: false, count });
    }

    /// Removes the entry of a source for one advisory topic.
    pub(super) fn remove(&mut self, source: &Source, topic: Arc<str>) {
        if let Some(count) = self.advised.remove(source, &topic)
            && let Some(subject) = self.entries.remove(&(Arc::clone(&topic), source.clone()))
        {
            self.events.push(Advisory { topic, subject, is_removed: true, count });
        }
    }

    /// Removes all that a source has.
    pub(super) fn remove_all(&mut self, source: &Source) {
        for topic in self.advised.names_of(source) {
            self.remove(source, topic);
        }
        for topic in self.used.names_of(source) {
            self.release_topic(source, &topic);
        }
    }

    /// Topics are not declared: one exists while any source uses it.
    pub(super) fn use_topic(&mut self, source: &Source, target: &Target) {
        if target.is_plain_topic() && self.used.add(source, target.key()) == Some(1) {
            let subject = Subject::Destination(target.clone(), None);
            self.add(Source::Topic(Arc::clone(target.key())), Arc::new(subject));
        }
    }

    pub(super) fn release_topic(&mut self, source: &Source, topic: &Arc<str>) {
        if self.used.remove(source, topic) == Some(0) {
            self.remove_all(&Source::Topic(Arc::clone(topic)));
        }
    }

    /// The next entry whose advisory topic begins with `prefix`.
    pub(super) fn next(
        &self,
        prefix: &str,
        after: Option<Position>,
    ) -> Option<(Position, Advisory)> {
        let first = || Bound::Included((prefix.into(), Source::Connection(SessionId(0))));
        let from: Bound<Position> = after.map_or_else(first, Bound::Excluded);
        let (position, subject) = self.entries.range((from, Bound::Unbounded)).next()?;
        let (topic, subject) = (Arc::clone(&position.0), Arc::clone(subject));
        let count = self.advised.counts.get(&topic).copied().unwrap_or(0);
        let advisory = Advisory { topic, subject, is_removed: false, count };
        advisory.topic.starts_with(prefix).then(|| (position.clone(), advisory))
    }

    /// Frees it a piece at a time.
    pub(super) fn into_steps(self) -> impl Iterator<Item = ()> {
        let relations = self.advised.into_steps().chain(self.used.into_steps());
        self.entries.into_iter().map(drop).chain(relations)
    }
}
