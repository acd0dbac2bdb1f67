//! Sticky groups: a group stays with one consumer until that leaves, or a message closes the group.
//!
//! A queue gets them when a JMS client creates it, or when it first delivers a message with
//! `JMSXGroupID`, in any protocol.
//!
//! Most queues with sticky groups never see a group. Their consumers are served in order, and start
//! scanning for their messages only once a group has an owner.
//!
//! A new group goes to the consumer with the fewest groups, among those that can take it. One with more
//! does not skip the message, but lets the other look first. So a group never waits for a consumer that
//! has no credit or whose selector does not match.

use std::cell::Cell;

use isthmus_model::{AttachMode, IdMap, Lifetime, QueueId, Sequence, attributes};

use super::consumer::Consumer;
use super::{ConsumerManager, Consumers};
use crate::MessageRun;
use crate::dispatcher::queues::Queue;
use crate::groups::{has_jms_group, membership};

/// Groups of a queue that have an owner of their own, at the most.
const GROUPS_MAX: usize = 8192;

/// Further groups are told apart by so many numbers. Those that share one share a consumer, which breaks
/// no order; they cannot be closed.
const SHARES: u32 = 4096;

/// Which consumer has which groups, by the consumer's number.
#[derive(Debug, Default)]
pub(crate) struct Owners {
    /// With the latest message of each that another consumer has skipped.
    groups: IdMap<u32, (u64, Cell<Sequence>)>,
    shares: IdMap<u32, u64>,
    /// How many groups and shares each consumer has.
    counts: IdMap<u64, u32>,
    /// Whether any group has had an owner.
    is_used: bool,
    /// Whether a group was closed since a consumer last left. With priorities or filters, its owner
    /// may leave earlier messages of it behind, which the others have skipped.
    has_closed: bool,
}

/// The consumer that competes with another for new groups.
#[derive(Clone, Copy)]
pub(crate) struct Rival {
    pub(crate) key: usize,
    /// How many new groups the other may take before this one has fewer.
    pub(crate) new_groups_max: u32,
}

impl Consumers {
    /// Of the consumers that take turns with `key`, the one with the fewest groups.
    pub(crate) fn rival(&self, queue: &Queue, key: usize) -> Option<Rival> {
        let (owners, own) = (queue.owners()?, Some(&self[key]).filter(|own| !own.look)?);
        let can_own = |other: &usize| !self[*other].look && self[*other].mode != AttachMode::Browse;
        let others = queue.turns.of(own.priority).filter(|other| *other != key).filter(can_own);
        let count = |consumer: &Consumer| owners.counts.get(&consumer.number).copied().unwrap_or(0);
        let key = others.min_by_key(|other| count(&self[*other]))?;
        Some(Rival { key, new_groups_max: (count(&self[key]) + 1).saturating_sub(count(own)) })
    }
}

impl Owners {
    /// The number of a group's consumer. 0 stands for no group.
    pub(crate) fn of(&self, group: u32) -> Option<u64> {
        if group == 0 {
            return None;
        }
        self.groups
            .get(&group)
            .map(|(owner, _)| owner)
            .or_else(|| self.shares.get(&(group % SHARES)))
            .copied()
    }

    /// Notes that a consumer has skipped a message of another's group.
    pub(crate) fn pass(&self, group: u32, sequence: Sequence) {
        if let Some((_, skipped)) = self.groups.get(&group) {
            skipped.set(skipped.get().max(sequence));
        }
    }

    /// Closes a group with the message `last`. Returns whether a later one was skipped.
    fn close(&mut self, group: u32, last: Sequence) -> bool {
        self.has_closed = true;
        let Some((owner, skipped)) = self.groups.remove(&group) else { return false };
        self.counts.entry(owner).and_modify(|count| *count -= 1);
        skipped.get() > last
    }

    /// False while every group is closed. The groups of a consumer that has left are still open.
    pub(crate) fn keeps_order(&self) -> bool {
        !self.has_closed || !self.groups.is_empty() || !self.shares.is_empty()
    }

    /// A consumer gets a message of a group, which stays with it.
    fn give(&mut self, group: u32, consumer: u64) {
        self.is_used = true;
        if self.of(group).is_some() {
            return;
        }
        *self.counts.entry(consumer).or_default() += 1;
        if self.groups.len() < GROUPS_MAX {
            self.groups.insert(group, (consumer, Cell::new(0)));
        } else {
            self.shares.insert(group % SHARES, consumer);
        }
    }

    /// Frees the groups whose owner `loses` them; returns whether others must look again.
    fn take_back(&mut self, loses: impl Fn(u64) -> bool) -> bool {
        let before = self.groups.len() + self.shares.len();
        self.groups.retain(|_, (owner, _)| !loses(*owner));
        self.shares.retain(|_, owner| !loses(*owner));
        self.counts.retain(|owner, _| !loses(*owner));
        std::mem::take(&mut self.has_closed) || self.groups.len() + self.shares.len() < before
    }
}

impl Queue {
    /// Whether it has sticky groups.
    pub(crate) fn is_sticky(&self) -> bool {
        self.rare().is_some_and(|rare| rare.owners.is_some())
    }

    /// Whether nobody has decided how it treats groups.
    fn may_become_sticky(&self) -> bool {
        !self.is_sticky()
            && !matches!(self.def.lifetime, Lifetime::Exclusive(_))
            && self.attributes().is_none_or(|set| set.get(attributes::GROUPS).is_none())
    }

    /// Lets its groups stay with their consumers, or no longer. Returns whether that is a change.
    pub(crate) fn set_sticky(&mut self, is_sticky: bool) -> bool {
        let is_change = self.is_sticky() != is_sticky;
        if is_change {
            self.rare_mut().owners = is_sticky.then(Box::default);
        }
        is_change
    }

    /// Its sticky groups, once any has had an owner.
    pub(crate) fn owners(&self) -> Option<&Owners> {
        self.rare()?.owners.as_deref().filter(|owners| owners.is_used)
    }
}

impl ConsumerManager<'_> {
    /// The groups of messages stay with the consumer that gets them, if its queue does that.
    pub(crate) fn give_groups(&mut self, id: QueueId, key: usize, run: &MessageRun) {
        let encodings = self.turn.options.encodings;
        let Some(encoding) = encodings.get(run.batch.encoding) else { return };
        let records = &run.batch.records[run.record as usize..(run.record + run.len) as usize];
        if self.queues.get(id).is_some_and(Queue::may_become_sticky)
            && records.iter().any(|record| has_jms_group(encoding, run.batch.head(record)))
        {
            self.queues.make_sticky(self.turn, id);
        }
        let consumer = &self.consumers[key];
        // A consumer that fetches single messages is only temporary.
        let queue = self.queues.get_mut(id).filter(|queue| queue.is_sticky() && !consumer.look);
        let Some(owners) = queue.and_then(|queue| queue.rare_mut().owners.as_mut()) else { return };
        let (was_used, mut is_reopened) = (owners.is_used, false);
        for (sequence, record) in (run.first..).zip(records) {
            match membership(encoding, run.batch.head(record)) {
                None => {}
                Some(member) if member.closes => {
                    is_reopened |= owners.close(member.group, sequence);
                }
                Some(member) => owners.give(member.group, consumer.number),
            }
        }
        if owners.is_used != was_used {
            self.update_choosing(id);
        }
        if is_reopened {
            self.offer_again(id, Some(key));
        }
    }

    /// Frees the groups of a queue whose owner, by its number, `loses` them.
    pub(super) fn take_groups_back(&mut self, id: QueueId, loses: impl Fn(u64) -> bool) {
        let queue = self.queues.get_mut(id).filter(|queue| queue.is_sticky());
        let owners = queue.and_then(|queue| queue.rare_mut().owners.as_mut());
        if owners.is_some_and(|owners| owners.take_back(loses)) {
            self.offer_again(id, None);
        }
    }

    /// A group is free: consumers look again at what they have skipped, so that its next owner
    /// begins with its oldest message.
    fn offer_again(&mut self, id: QueueId, except: Option<usize>) {
        let Some(queue) = self.queues.get_mut(id) else { return };
        let mut keys = queue.ready.choosing();
        keys.retain(|key| Some(*key) != except && self.consumers[*key].mode != AttachMode::Browse);
        queue.ready.reset_cursors(&keys);
        self.queues.mark_dirty(id);
    }

    /// Consumers that take any message choose only while groups have owners.
    pub(crate) fn update_choosing(&mut self, id: QueueId) {
        let Some(queue) = self.queues.get_mut(id) else { return };
        let keys = queue.receivers();
        let takes_any = |c: &Consumer| {
            c.filter.is_none() && c.declined.is_none() && c.mode != AttachMode::Browse
        };
        for key in keys.iter().filter(|key| takes_any(&self.consumers[**key])) {
            match queue.owners() {
                Some(_) => queue.ready.begin_choosing(*key, Sequence::MAX),
                None => queue.ready.end_choosing(*key),
            }
        }
        keys.into_iter().for_each(|key| self.wake_consumer(key));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_has_one_consumer_until_that_leaves() {
        let mut owners = Owners::default();
        owners.give(5, 1);
        owners.give(5, 2);
        assert_eq!([5, 6, 0].map(|group| owners.of(group)), [Some(1), None, None]);
        assert!(!owners.take_back(|c| c == 2) && owners.take_back(|c| c == 1));
        assert_eq!((owners.of(5), owners.counts.len()), (None, 0));
    }

    #[test]
    fn any_number_of_groups_have_owners_in_bounded_memory() {
        let mut owners = Owners::default();
        (1..50_000).for_each(|group| owners.give(group, 1));
        assert!((1..50_000).all(|group| owners.of(group) == Some(1)));
        assert_eq!(owners.groups.len() + owners.shares.len(), GROUPS_MAX + SHARES as usize);
    }
}
