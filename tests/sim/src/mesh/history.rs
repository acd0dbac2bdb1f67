//! What the clients of a mesh were told, and the checks of it.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use super::site::MEMBERS;
use crate::oracle::Violation;
use crate::runtime::virtual_time;

/// Who must get a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Audience {
    /// The topic's subscriber at this member.
    Subscriber(usize),
    /// The consumers of the mesh queue that is bound to the topic.
    VirtualTopic,
    /// The consumers of the mesh queue that gets messages directly.
    Jobs,
}

impl Audience {
    pub(super) fn all() -> impl Iterator<Item = Audience> {
        (0..MEMBERS.len()).map(Audience::Subscriber).chain([Audience::VirtualTopic, Audience::Jobs])
    }

    pub(super) fn queue(self) -> &'static str {
        match self {
            Audience::Subscriber(_) => "subscriber",
            Audience::VirtualTopic => "shared.virtual",
            Audience::Jobs => "shared.jobs",
        }
    }

    fn wants(self, message: &Published) -> bool {
        message.is_job == (self == Audience::Jobs)
    }
}

#[derive(Hash)]
struct Published {
    member: usize,
    is_job: bool,
    is_confirmed: bool,
}

/// One delivery to a consumer.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct Got {
    /// With `sequence`, it tells the copies of a message apart.
    pub(super) member: usize,
    pub(super) sequence: u64,
    pub(super) redelivered: bool,
    /// Whether a link has marked it as a possible duplicate.
    pub(super) is_marked: bool,
}

/// How much happened in runs of a mesh.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MeshTally {
    /// Messages that reached a subscriber at another member.
    pub copied: u64,
    /// Messages of mesh queues that were consumed at another member.
    pub moved: u64,
    /// Messages that a link marked as possible duplicates.
    pub marked: u64,
    /// Messages that a subscriber's queue stored more than once.
    pub duplicates: u64,
}

impl MeshTally {
    /// The sum of both.
    #[must_use]
    pub fn and(self, other: MeshTally) -> MeshTally {
        MeshTally {
            copied: self.copied + other.copied,
            moved: self.moved + other.moved,
            marked: self.marked + other.marked,
            duplicates: self.duplicates + other.duplicates,
        }
    }
}

#[derive(Default, Hash)]
pub(super) struct History {
    /// A message's id is its index.
    published: Vec<Published>,
    deliveries: BTreeMap<(Audience, u64), Vec<(Duration, Got)>>,
}

impl History {
    /// The ids of `count` new messages.
    pub(super) fn publishing(&mut self, member: usize, is_job: bool, count: u64) -> Vec<u64> {
        let first = self.published.len() as u64;
        self.published.extend((0..count).map(|_| Published {
            member,
            is_job,
            is_confirmed: false,
        }));
        (first..first + count).collect()
    }

    pub(super) fn confirmed(&mut self, ids: &[u64]) {
        ids.iter().for_each(|id| self.published[*id as usize].is_confirmed = true);
    }

    pub(super) fn delivered(&mut self, audience: Audience, id: u64, got: Got) {
        self.deliveries.entry((audience, id)).or_default().push((virtual_time(), got));
    }

    pub(super) fn digest(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.hash(&mut hasher);
        hasher.finish()
    }

    /// The first confirmed message that has not reached all of its audiences.
    pub(super) fn missing(&self) -> Option<Violation> {
        let mut confirmed = (0..).zip(&self.published).filter(|(_, message)| message.is_confirmed);
        confirmed.find_map(|(id, message)| {
            let lacks = |audience: &Audience| {
                audience.wants(message) && !self.deliveries.contains_key(&(*audience, id))
            };
            let audience = Audience::all().find(lacks)?;
            Some(format!("message {id} of member {} has not reached {audience:?}", message.member))
        })
    }

    /// Checks the flags and the order of all deliveries.
    pub(super) fn check(&self) -> Result<MeshTally, Violation> {
        let mut tally = MeshTally::default();
        // By subscriber and publisher: the sequence of the last first copy.
        let mut latest: BTreeMap<(Audience, usize), u64> = BTreeMap::new();
        for ((audience, id), all) in &self.deliveries {
            let fault = |what| format!("message {id} for {audience:?} {what}: {all:?}");
            let message = self.published.get(*id as usize).filter(|each| audience.wants(each));
            let message = message.ok_or_else(|| fault("was not published"))?;
            let all = || all.iter().map(|(_, got)| got);
            // The flagged copy of a queue's message may be consumed first, at another member.
            if all().filter(|got| !got.redelivered).count() > 1 {
                return Err(fault("came twice without the redelivered flag"));
            }
            let has_crossed = u64::from(all().any(|got| got.member != message.member));
            tally.marked += u64::from(all().any(|got| got.is_marked));
            // A queue's message may cross several links. If an acknowledgement is lost, the member
            // that passed it on keeps an unmarked copy, which has only the redelivered flag.
            if !matches!(audience, Audience::Subscriber(_)) {
                tally.moved += has_crossed;
                continue;
            }
            let first = all().map(|got| got.sequence).min().unwrap_or_default();
            let mut copies = all().filter(|got| got.sequence != first).peekable();
            tally.duplicates += u64::from(copies.peek().is_some());
            tally.copied += has_crossed;
            if copies.any(|got| !got.is_marked || !got.redelivered) {
                return Err(fault("has a second copy that is not marked"));
            }
            // A publish without an answer may take effect after later ones of the next connection.
            if message.is_confirmed
                && latest.insert((*audience, message.member), first) >= Some(first)
            {
                return Err(fault("has overtaken an earlier one"));
            }
        }
        Ok(tally)
    }
}
