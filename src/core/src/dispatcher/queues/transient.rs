//! When a queue writes transient messages to the log (ADR 50).

use std::sync::Arc;

use isthmus_model::internal::Internal;
use isthmus_model::{Lifetime, QueueId, RecordFlags, Sequence, Table};

use super::{Queue, Queues};
use crate::dispatcher::turn::Turn;
use crate::policy::TransientMessages;
use crate::runs::is_sparse;
use crate::{MessageRun, Part};

/// From this many runs on, a waiting backlog keeps no mostly unused read buffers alive.
const COMPACTED_FROM: usize = 64;

impl Queue {
    /// Whether a new message with these flags is written to the log.
    #[inline]
    pub(crate) fn stores(&self, flags: RecordFlags) -> bool {
        self.is_durable()
            && (flags.has(RecordFlags::DURABLE)
                || self.rare().is_some_and(|rare| rare.spills)
                || self.transient_messages() == TransientMessages::Store
                || flags.has(RecordFlags::CONFIRMED) && !self.is_memory_only())
    }

    /// Whether its policy forbids storing transient messages.
    pub(crate) fn is_memory_only(&self) -> bool {
        let chosen = self.policies().definition().and_then(|policy| policy.transient_messages);
        chosen == Some(TransientMessages::Memory)
            && self.transient_by_type != Some(TransientMessages::Store)
    }

    /// Whether it may store new transient messages, and so must keep them in order with stored ones.
    #[inline]
    pub(crate) fn keeps_transient(&self) -> bool {
        self.transient_messages() != TransientMessages::Memory
    }

    /// The messages in memory that a planned stop or leader change stores. MQTT's clients get them
    /// with QoS 0, which forbids a second delivery.
    pub(crate) fn runs_to_hand_over(&self) -> impl Iterator<Item = MessageRun> {
        let from = match self.transient_by_type {
            _ if self.is_memory_only() => self.next,
            Some(TransientMessages::Memory) => self.delivered_below(),
            _ => 0,
        };
        let parts = self.volatile().iter().filter(move |part| part.end() > from);
        parts.filter_map(move |part| match part {
            Part::Here(run) => Some(run.part(from, u64::MAX)),
            Part::Paged(_) => None,
        })
    }

    /// Whether it survives a planned leader change. A mesh's reply proxies and the holding queues
    /// of its routes belong to links, which end with the term.
    pub(crate) fn is_handed_over(&self) -> bool {
        self.is_stored()
            || self.def.lifetime == Lifetime::Volatile
                && self.is_listed()
                && Internal::of(&self.def) != Some(Internal::Mesh)
    }

    #[inline]
    fn transient_messages(&self) -> TransientMessages {
        if !self.is_durable() {
            return TransientMessages::Memory;
        }
        let policies = self.policies();
        let mut both = policies.policy.iter().chain(&policies.operator);
        match self.transient_by_type.or_else(|| policies.definition()?.transient_messages) {
            Some(chosen) => chosen,
            None if both.any(|it| it.policy.definition().is_mirrored) => TransientMessages::Store,
            None => TransientMessages::Auto,
        }
    }

    /// Starts or stops storing new arrivals. All durable queues have `total_bytes` of transient
    /// messages in memory.
    pub(crate) fn decide_spilling(&mut self, turn: &Turn, total_bytes: u64) {
        let (bytes, budget) =
            (self.volatile().unpaged_bytes(), turn.options.handover.transient_bytes_max);
        let before = self.rare().is_some_and(|rare| rare.spills);
        // A few unacknowledged messages are not a backlog.
        let has_backlog = !self.ready.is_empty() || bytes > budget / 64;
        let spills = has_backlog
            && (before || bytes > budget / 4 || bytes > 0 && total_bytes > budget)
            && self.keeps_transient();
        if spills != before {
            self.rare_mut().spills = spills;
        }
    }

    /// Copies a run that will have to wait out of a larger buffer, which no budget counts.
    #[inline]
    pub(super) fn unpin(&self, run: &mut MessageRun) {
        let waits = self.turns.is_empty() && self.volatile().count() >= COMPACTED_FROM;
        if waits && self.is_durable() && self.transient_by_type.is_none() && is_sparse(run) {
            (run.batch, run.record) = (Arc::new(run.batch.compacted(run.record, run.len)), 0);
        }
    }
}

impl Queues {
    /// Logs the attributes of a non-durable queue whose declaration was just logged, and from now on
    /// their changes and the removal of its stored messages.
    pub(crate) fn mark_stored(&mut self, turn: &mut Turn, id: QueueId) {
        let Some(queue) = self.get_mut(id) else { return };
        queue.rare_mut().was_handed_over = true;
        if queue.attributes().is_some() {
            self.change_attributes(turn, id, Table::default());
        }
    }

    /// The first sequence of accepted transient messages, or 0 to assign it when they become ready.
    /// After a promotion, only their sequences keep them ahead of later persistent ones. A
    /// deduplication key needs its message's sequence too.
    #[inline]
    pub(crate) fn early_sequence(&mut self, id: QueueId, len: u32) -> Sequence {
        let queue =
            self.get_mut(id).filter(|it| it.keeps_transient() || it.queued_keys().is_some());
        queue.map_or(0, |queue| queue.assign_sequences(len))
    }

    /// The entry that `len` accepted transient messages without a session wait for, or 0. Earlier
    /// ones may have been spilled, and must not be overtaken.
    pub(crate) fn preceding_entry(&self, turn: &Turn, id: QueueId, len: u32) -> u64 {
        let queue = self.get(id).filter(|it| it.pending > len.into() && it.keeps_transient());
        queue.map_or(0, |_| turn.proposals.newest_number())
    }
}
