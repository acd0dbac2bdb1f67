//! Log entries that are being built or waiting to be committed.
//!
//! Decisions about durable messages are added to the next entry as facts. Work that must wait for
//! the commit is attached as an [`Effect`]. The entry is taken and proposed, and its effects run
//! when it is reported as committed.
//!
//! Entries have numbers, from 1 in each term, in the order in which they are taken and committed.

use std::collections::VecDeque;
use std::sync::Arc;

use isthmus_model::{Batch, CommandError, Event, SessionId, SettingKey, Time};

use crate::dispatcher::queues::{DelayChange, QueueEffect};
use crate::dispatcher::topology::DefinitionChange;
use crate::{Fact, LogEntry};

/// Up to this size, publishes rely on the disk reserve, and alarms block their publishers in time.
const UNCHECKED_BYTES_MAX: u64 = 1 << 20;

/// What happens once an entry is committed.
#[derive(Debug)]
pub(crate) enum Effect {
    /// Messages of a queue change.
    Queue(QueueEffect),
    /// A session is told something.
    Tell { session: SessionId, event: Event },
    /// A session's waiting requests go on.
    Resume { session: SessionId },
    /// A policy that has changed applies.
    ApplyPolicy { key: SettingKey },
    /// The limits of a virtual host have changed.
    ApplyQuota { vhost: Arc<str> },
    /// The global parameter `rabbitmq_version` has changed.
    FollowRabbitMqVersion,
    /// The settings of a virtual host that was deleted apply no longer.
    ForgetPolicies { vhost: Arc<str> },
    /// A changed delivery delay applies to the messages that are waiting.
    ShiftDelays { change: DelayChange },
    /// Definitions have changed.
    Report { change: Box<DefinitionChange> },
}

impl From<QueueEffect> for Effect {
    fn from(effect: QueueEffect) -> Effect {
        Effect::Queue(effect)
    }
}

/// The next log entry, and the effects of uncommitted entries.
#[derive(Debug, Default)]
pub(crate) struct Proposals {
    next: Draft,
    /// The effects of each entry that is taken and not committed, oldest first, and how many messages it
    /// moves.
    in_flight: VecDeque<(Vec<Effect>, u64)>,
    /// Messages that entries in flight and the next one move to other queues.
    moves: u64,
    /// The number of the latest entry that is committed.
    committed: u64,
    /// The disk space for the next entry and later ones; `None` if there is plenty.
    space_bytes: Option<u64>,
}

/// The next entry, as far as it is gathered.
#[derive(Debug, Default)]
struct Draft {
    facts: Vec<Fact>,
    effects: Vec<Effect>,
    /// About how large its facts are.
    bytes: u64,
    /// How often a fact was added or extended.
    changes: u64,
    /// Messages that it moves to other queues.
    moves: u64,
}

/// How far the next entry was gathered at some moment; it is of use until the entry is taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Mark(u64);

impl Proposals {
    /// Adds a fact of about `bytes` bytes to the next entry.
    pub(crate) fn add(&mut self, fact: Fact, bytes: u64) {
        self.next.bytes += bytes;
        self.next.changes += 1;
        self.next.facts.push(fact);
    }

    /// Notes that the latest fact of the next entry moves a message.
    pub(crate) fn add_move(&mut self) {
        self.next.moves += 1;
        self.moves += 1;
    }

    /// Messages that are moved to other queues by entries that are not committed yet.
    pub(super) fn moves(&self) -> u64 {
        self.moves
    }

    /// Lets `extend` add about `bytes` bytes to the latest fact of the next entry, if there is one
    /// and it fits; returns whether it did.
    pub(crate) fn extend_last(
        &mut self,
        bytes: u64,
        extend: impl FnOnce(&mut Fact) -> bool,
    ) -> bool {
        let is_extended = self.next.facts.last_mut().is_some_and(extend);
        if is_extended {
            self.next.bytes += bytes;
            self.next.changes += 1;
        }
        is_extended
    }

    /// Lets `effect` happen when the next entry is committed.
    pub(crate) fn after_next(&mut self, effect: impl Into<Effect>) {
        self.next.effects.push(effect.into());
    }

    /// Lets `effect` happen when entry `number` is committed, behind the effects that wait for it
    /// already. Gives it back if that has happened.
    pub(crate) fn after<E: Into<Effect>>(&mut self, number: u64, effect: E) -> Option<E> {
        let Some(ahead) = number.checked_sub(self.committed + 1) else { return Some(effect) };
        match self.in_flight.get_mut(ahead as usize) {
            Some((effects, _)) => effects.push(effect.into()),
            None => self.next.effects.push(effect.into()),
        }
        None
    }

    /// The changes of definitions in the next entry.
    pub(crate) fn definition_changes(&mut self) -> Vec<&mut DefinitionChange> {
        let changes = self.next.effects.iter_mut().filter_map(|effect| match effect {
            Effect::Report { change } => Some(&mut **change),
            _ => None,
        });
        changes.collect()
    }

    /// How many facts the next entry has so far.
    pub(crate) fn facts_len(&self) -> usize {
        self.next.facts.len()
    }

    /// The facts of the next entry from number `from` on.
    pub(crate) fn facts_since(&self, from: usize) -> &[Fact] {
        &self.next.facts[from..]
    }

    /// How far the next entry is gathered now.
    pub(crate) fn mark(&self) -> Mark {
        Mark(self.next.changes)
    }

    /// Whether facts were added or extended since `mark`.
    pub(crate) fn has_grown_since(&self, mark: Mark) -> bool {
        self.mark() != mark
    }

    /// About how many bytes the next entry has so far.
    pub(crate) fn bytes(&self) -> u64 {
        self.next.bytes
    }

    pub(crate) fn set_space(&mut self, bytes: Option<u64>) {
        self.space_bytes = bytes;
    }

    /// As [`Proposals::check_space`], but a fast publisher's batch of small messages always passes.
    pub(crate) fn check_batch_space(&self, batch: &Arc<Batch>) -> Result<(), CommandError> {
        let is_large = |record: u32| batch.payload_bytes(record, 1) > UNCHECKED_BYTES_MAX;
        if self.space_bytes.is_some() && (0..batch.records.len() as u32).any(is_large) {
            return self.check_space([batch]);
        }
        Ok(())
    }

    /// Refuses messages that could not be committed, because no later entry could pass them.
    pub(crate) fn check_space<'b>(
        &self,
        batches: impl IntoIterator<Item = &'b Arc<Batch>>,
    ) -> Result<(), CommandError> {
        let Some(space) = self.space_bytes else { return Ok(()) };
        let size = |batch: &Arc<Batch>| batch.payload_bytes(0, batch.records.len() as u32);
        let bytes: u64 = batches.into_iter().map(size).sum();
        // Messages are stored twice for a while: in the log and in pages.
        let limit = (space.saturating_sub(self.next.bytes) / 2).max(UNCHECKED_BYTES_MAX);
        if bytes <= limit {
            return Ok(());
        }
        Err(CommandError::Limit(format!(
            "the cluster has no disk space for a message or transaction of {} KiB, only for {} \
             KiB; consume or purge messages, or add disk space",
            bytes.div_ceil(1024),
            limit / 1024
        )))
    }

    /// Whether the next entry has any facts.
    pub(crate) fn has_facts(&self) -> bool {
        !self.next.facts.is_empty()
    }

    /// Whether anything waits for the commit of the next entry.
    pub(crate) fn is_awaited(&self) -> bool {
        !self.next.effects.is_empty()
    }

    /// The number that the next entry will have.
    pub(crate) fn next_number(&self) -> u64 {
        self.committed + self.in_flight.len() as u64 + 1
    }

    /// The number of the newest entry that has facts, be it committed, in flight or the next.
    pub(crate) fn newest_number(&self) -> u64 {
        self.next_number() - u64::from(!self.has_facts())
    }

    /// Whether entry `number` is committed.
    pub(crate) fn is_committed(&self, number: u64) -> bool {
        number <= self.committed
    }

    /// Takes the next entry, if it has any facts.
    pub(crate) fn take(&mut self, time: Time) -> Option<LogEntry> {
        if !self.has_facts() {
            return None;
        }
        let Draft { facts, effects, moves, bytes, .. } = std::mem::take(&mut self.next);
        self.space_bytes = self.space_bytes.map(|space| space.saturating_sub(bytes));
        self.in_flight.push_back((effects, moves));
        Some(LogEntry { time, facts })
    }

    /// The oldest entry in flight is committed; returns its effects, in order.
    ///
    /// # Panics
    /// If none is in flight.
    pub(crate) fn commit(&mut self) -> Vec<Effect> {
        let entry = self.in_flight.pop_front();
        self.committed += 1;
        let (effects, moves) = entry.expect("an entry is committed that was never proposed");
        self.moves -= moves;
        effects
    }

    /// Takes out what sessions are to be told when the next entry is committed.
    #[cfg(debug_assertions)]
    pub(crate) fn take_events(&mut self) -> Vec<(SessionId, Event)> {
        let (mut events, mut others) = (Vec::new(), Vec::new());
        for effect in std::mem::take(&mut self.next.effects) {
            match effect {
                Effect::Tell { session, event } => events.push((session, event)),
                other => others.push(other),
            }
        }
        self.next.effects = others;
        events
    }
}

#[cfg(test)]
mod tests {
    use isthmus_model::QueueId;

    use super::*;

    fn resume(session: u64) -> Effect {
        Effect::Resume { session: SessionId(session) }
    }

    /// The sessions that `effects` resume.
    fn resumed(effects: Vec<Effect>) -> Vec<u64> {
        let session = |effect| match effect {
            Effect::Resume { session } => session.0,
            other => panic!("unexpected {other:?}"),
        };
        effects.into_iter().map(session).collect()
    }

    #[test]
    fn effects_wait_for_their_own_entry() {
        let mut proposals = Proposals::default();
        assert!(proposals.take(Time(0)).is_none(), "an entry without facts");
        for number in 1..=3 {
            assert_eq!(proposals.next_number(), number);
            proposals.add(Fact::Term(number), 8);
            proposals.after_next(resume(number));
            if number < 3 {
                let entry = proposals.take(Time(number)).expect("an entry");
                assert_eq!(entry.facts, [Fact::Term(number)]);
            }
        }
        assert_eq!((proposals.in_flight.len(), proposals.newest_number()), (2, 3));
        assert!(
            proposals.after(2, resume(20)).is_none() && proposals.after(3, resume(30)).is_none()
        );
        assert_eq!(resumed(proposals.commit()), [1]);
        assert!(proposals.is_committed(1) && !proposals.is_committed(2));
        assert!(proposals.after(1, resume(10)).is_some(), "it need not wait");
        assert_eq!(resumed(proposals.commit()), [2, 20]);
        assert!(proposals.take(Time(3)).is_some() && !proposals.is_awaited());
        assert_eq!(resumed(proposals.commit()), [3, 30]);
    }

    #[test]
    fn extending_a_fact_counts_as_growth() {
        let mut proposals = Proposals::default();
        let one_more = |fact: &mut Fact| match fact {
            Fact::Settle { len, .. } => {
                *len += 1;
                true
            }
            _ => false,
        };
        assert!(!proposals.extend_last(1, one_more), "there is no fact");
        proposals.add(Fact::Settle { queue: QueueId(1), first: 1, len: 1 }, 24);
        let mark = proposals.mark();
        assert!(!proposals.has_grown_since(mark));
        assert!(proposals.extend_last(2, one_more) && proposals.has_grown_since(mark));
        assert_eq!(proposals.bytes(), 26);
        let entry = proposals.take(Time(9)).expect("an entry");
        assert_eq!(entry.facts, [Fact::Settle { queue: QueueId(1), first: 1, len: 2 }]);
        assert_eq!((proposals.bytes(), proposals.has_facts()), (0, false));
    }
}
