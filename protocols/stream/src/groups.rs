//! Groups of single active consumers.
//!
//! All sessions run on the leader, so the groups live in its memory. One member of a group holds the
//! right to consume. If another member should have it, the holder keeps it until its client has
//! confirmed that it stopped, so two are never active at once.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;

use atomic_waker::AtomicWaker;
use isthmus_model::QueueId;
use parking_lot::Mutex;

/// The groups of single active consumers, which all sessions of a broker share.
#[derive(Debug, Default)]
pub struct Groups(Mutex<HashMap<Key, Group>>);

/// A stream and a consumer name.
type Key = (QueueId, Arc<str>);

#[derive(Debug, Default)]
struct Group {
    /// The stream's number in its super stream, or 0. It spreads partitions over the members.
    partition: usize,
    /// In the order in which they joined, each with its number.
    members: Vec<(u64, Arc<Signal>)>,
    last_number: u64,
    holder: Option<u64>,
}

/// What a member is to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Wait,
    Consume,
    /// Stop consuming, and then [release](Membership::release) the right to.
    StepDown,
}

/// Tells a session that the role of one of its subscriptions may have changed.
#[derive(Debug, Default)]
pub(crate) struct Signal {
    is_raised: AtomicBool,
    waker: AtomicWaker,
}

impl Signal {
    pub(crate) fn raise(&self) {
        self.is_raised.store(true, Ordering::Release);
        self.waker.wake();
    }

    /// Whether it was raised since the last call. The next raise wakes `waker`.
    pub(crate) fn take(&self, waker: &Waker) -> bool {
        self.waker.register(waker);
        self.is_raised.swap(false, Ordering::Acquire)
    }
}

impl Group {
    /// The member that should be active.
    fn chosen(&self) -> Option<u64> {
        Some(self.members[self.partition.checked_rem(self.members.len())?].0)
    }

    /// Passes on the right to consume if nobody has it, and notifies its holder.
    fn update(&mut self) {
        self.holder = self.holder.or(self.chosen());
        if let Some((_, signal)) = self.members.iter().find(|(n, _)| Some(*n) == self.holder) {
            signal.raise();
        }
    }
}

impl Groups {
    /// Adds a member; `None` if the group has another partition number.
    pub(crate) fn join(
        self: &Arc<Groups>,
        key: Key,
        partition: usize,
        signal: &Arc<Signal>,
    ) -> Option<Membership> {
        let mut groups = self.0.lock();
        let group = groups.entry(key.clone()).or_insert(Group { partition, ..Group::default() });
        if group.partition != partition {
            return None;
        }
        group.last_number += 1;
        group.members.push((group.last_number, Arc::clone(signal)));
        group.update();
        Some(Membership { groups: Arc::clone(self), key, number: group.last_number })
    }
}

/// A subscription's place in its group. Dropping it leaves the group.
#[derive(Debug)]
pub(crate) struct Membership {
    groups: Arc<Groups>,
    key: Key,
    number: u64,
}

impl Membership {
    pub(crate) fn role(&self) -> Role {
        let groups = self.groups.0.lock();
        match groups.get(&self.key).filter(|group| group.holder == Some(self.number)) {
            None => Role::Wait,
            Some(group) if group.chosen() == group.holder => Role::Consume,
            Some(_) => Role::StepDown,
        }
    }

    /// Gives up the right to consume.
    pub(crate) fn release(&self) {
        if let Some(group) = self.groups.0.lock().get_mut(&self.key) {
            group.holder.take_if(|holder| *holder == self.number);
            group.update();
        }
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        let mut groups = self.groups.0.lock();
        let Some(group) = groups.get_mut(&self.key) else { return };
        group.members.retain(|(number, _)| *number != self.number);
        group.holder.take_if(|holder| *holder == self.number);
        group.update();
        if group.members.is_empty() {
            groups.remove(&self.key);
        }
    }
}
