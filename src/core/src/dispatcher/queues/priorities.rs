//! The priority levels of a queue.

use std::num::NonZeroU8;

use isthmus_model::internal::Internal;
use isthmus_model::{Encodings, QueueDef, Sequence};

use super::Queue;
use crate::dispatcher::turn::Turn;
use crate::policy::{follows_4_3, is_quorum};
use crate::{Ledger, Part};

/// The highest priority of JMS.
const JMS_MAX: u8 = 9;

/// The highest priority in a quorum queue without `x-max-priority`.
const QUORUM_MAX: u8 = 31;

/// RabbitMQ 4.2's quorum queues treat priorities up to this one as normal, and 4.3's give it to messages
/// without one. It is the default of AMQP 1.0 and JMS, whose messages would otherwise overtake those
/// of other protocols.
const QUORUM_NORMAL: u8 = 4;

/// The priorities that a queue distinguishes. Others count as the nearest of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Priorities {
    min: u8,
    max: NonZeroU8,
}

impl Priorities {
    pub(super) fn of(def: &QueueDef, follows_4_3: bool) -> Option<Priorities> {
        let (min, max) = match def.options.priority_max {
            Some(max) => (0, max),
            None if !is_quorum(def) => return None,
            None if follows_4_3 => (0, QUORUM_MAX),
            None => (QUORUM_NORMAL, QUORUM_MAX),
        };
        Some(Priorities { min, max: NonZeroU8::new(max)? })
    }
}

/// How a queue finds the level of a message.
#[derive(Clone, Copy)]
pub(super) struct Levels {
    priorities: Priorities,
    /// If a message without a priority is normal instead of the lowest. Only its head tells.
    encodings: Option<Encodings>,
}

impl Levels {
    #[inline]
    pub(super) fn of(self, priority: Option<u8>) -> u8 {
        let priority = priority.unwrap_or(if self.encodings.is_some() { QUORUM_NORMAL } else { 0 });
        priority.min(self.priorities.max.get()).saturating_sub(self.priorities.min)
    }
}

/// A part without gaps, cut where the level changes: (level, first sequence, how many). Nothing if the
/// queue has no priorities.
pub(super) fn by_priority(
    part: &Part,
    levels: Option<Levels>,
) -> impl Iterator<Item = (u8, Sequence, u64)> + '_ {
    let (mut at, len) = (0, levels.map_or(0, |_| part.len() as u32));
    std::iter::from_fn(move || {
        let (first, levels) = (at, levels.filter(|_| at < len)?);
        at += part.alike_in_priority(first, levels.encodings, |priority| levels.of(priority));
        let level = levels.of(part.priority(first, levels.encodings));
        Some((level, part.first() + u64::from(first), u64::from(at - first)))
    })
}

impl Queue {
    #[inline]
    pub(super) fn levels(&self) -> Option<Levels> {
        let priorities = self.priorities?;
        Some(Levels { priorities, encodings: self.rare().and_then(|rare| rare.rabbitmq_4_3) })
    }

    /// `prioritized-messages` gives priorities to a queue that was declared without them.
    fn wanted_priorities(&self) -> Option<Priorities> {
        if self.def.options.priority_max.is_some() || is_quorum(&self.def) {
            return Priorities::of(&self.def, self.follows_4_3());
        }
        let max = NonZeroU8::new(JMS_MAX)?;
        // MQTT's packet identifiers, retransmissions and evictions rely on the order of arrival.
        let applies = self.policies().delivery().is_prioritized
            && !Internal::of_name(&self.def.name).is_some_and(Internal::is_mqtt);
        applies.then_some(Priorities { min: 0, max })
    }

    /// Its policies have changed. A backlog is reordered before the next delivery.
    pub(super) fn follow_priority_policy(&mut self) {
        let wanted = self.wanted_priorities();
        // FIFO queues have no priorities.
        if self.ready.is_empty() || self.ready.is_fifo() {
            self.priorities = wanted;
        } else if wanted != self.priorities {
            self.rare_mut().must_reorder = true;
        }
    }

    /// Changes between the rules of RabbitMQ 4.2 and 4.3, if it must. Returns whether it has.
    pub(crate) fn follow_rabbitmq(&mut self, turn: &Turn, ledger: &Ledger) -> bool {
        let is_4_3 = follows_4_3(&self.def, turn.options.rabbitmq);
        if is_4_3 == self.follows_4_3() {
            return false;
        }
        let retry = self.policies().retry(&self.def, is_4_3);
        let rare = self.rare_mut();
        (rare.rabbitmq_4_3, rare.retry) = (is_4_3.then_some(turn.options.encodings), retry);
        self.reorder(ledger);
        true
    }

    /// Sorts the ready messages again. Like a new leader's recovery, it reads no page.
    #[cold]
    pub(crate) fn reorder(&mut self, ledger: &Ledger) {
        self.rare_mut().must_reorder = false;
        self.priorities = self.wanted_priorities();
        if self.ready.is_fifo() {
            return;
        }
        let mut ranges = Vec::new();
        while let Some(range) = self.ready.peek() {
            // A queue that is ordered by key keeps new and requeued messages together.
            let (is_requeued, alike) = match self.ready.groups() {
                Some(groups) => groups.delivered_from(range.first),
                None => (range.returned(), range.len),
            };
            let range = range.part(0, range.len.min(alike));
            self.ready.take(range.priority, range.len);
            ranges.push((range, is_requeued));
        }
        self.ready_bytes = 0;
        ranges.sort_unstable_by_key(|(range, _)| range.first);
        for (range, is_requeued) in ranges {
            if is_requeued {
                self.requeue(ledger, range.first, range.len);
            } else {
                self.show(ledger, range.first, range.len);
            }
        }
    }
}
