//! Keeps the messages that a changed limit cuts off a queue (ADR 59). The queue discards them by its
//! usual rules, and they reach the trash on their way out.

use std::time::Duration;

use isthmus_model::loss::{Loss, LossReason};
use isthmus_model::{DeathReason, DiscardReason, Overflow, QueueId, Sequence, Time};

use super::{Exit, Queue, Removal};
use crate::dispatcher::stats::Stats;
use crate::dispatcher::topology::NewItem;
use crate::dispatcher::turn::Turn;
use crate::{Ledger, Part};

/// A cut is over when it has kept nothing for this long. Later discards are the limit's daily work.
pub const CUT_IDLE_TIME: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Cut {
    /// The item that gets the messages. Without one, they are recorded as a loss.
    pub(crate) item: Option<QueueId>,
    /// Messages from this sequence on have arrived after the change.
    pub(crate) end: Sequence,
    /// When it began or last kept something, in monotonic time.
    pub(crate) active_at: Time,
}

impl Cut {
    pub(crate) fn new(item: Option<QueueId>, end: Sequence, now: Time) -> Cut {
        Cut { item, end, active_at: now }
    }
}

impl Exit {
    /// Whether a limit or a purge has destroyed the messages.
    fn is_cut(self) -> bool {
        use DiscardReason::{Purged, Replaced, Retention};
        matches!(
            self,
            Exit::Dropped(DeathReason::MaxLength | DeathReason::Expired, _)
                | Exit::Discarded(Retention | Replaced | Purged)
        )
    }
}

impl Queue {
    #[inline]
    pub(crate) fn cut(&self) -> Option<&Cut> {
        self.rare()?.cut.as_ref()
    }

    /// The cut, if it is not over. It counts as active from now on.
    fn active_cut(&mut self, turn: &Turn, first: Sequence) -> Option<Cut> {
        let (now, cut) = (turn.clock.monotonic, self.rare_mut().cut.as_mut()?);
        if first >= cut.end || cut.item.is_none() && now.since(cut.active_at) > CUT_IDLE_TIME {
            return None;
        }
        cut.active_at = now;
        Some(*cut)
    }

    /// Adds messages that are about to be removed to the item of its cut.
    #[cold]
    pub(super) fn keep_cut_off(&mut self, turn: &mut Turn, stats: &mut Stats, removal: Removal) {
        let Removal { first, len, exit, is_logged, .. } = removal;
        if !is_logged && exit.is_cut() {
            self.keep(turn, stats, first, len);
        }
    }

    /// The same, whatever removes them.
    pub(crate) fn keep(&mut self, turn: &mut Turn, stats: &mut Stats, first: Sequence, len: u64) {
        let Some(cut) = self.active_cut(turn, first) else { return };
        let len = len.min(cut.end - first);
        let Some(mut item) = cut.item.map(|id| NewItem::reopen(id, turn)) else {
            return self.record_untrashed(stats, len);
        };
        for (mut at, len, is_stored) in self.by_durability(first, len) {
            let end = at + len;
            if is_stored {
                item.add(turn, self.id, at, len);
                continue;
            }
            while at < end
                && !self.is_memory_only()
                && let Some(run) = self.volatile().slice(at, end - at)
            {
                at = run.end();
                match turn.has_move_space(run.payload_bytes()) {
                    true => item.add_transient(turn, run),
                    false => self.record_untrashed(stats, run.len.into()),
                }
            }
        }
    }

    /// Retention removes the messages of this stream from `first` up to `end`.
    pub(crate) fn note_trim(
        &mut self,
        turn: &Turn,
        stats: &mut Stats,
        first: Sequence,
        end: Sequence,
    ) {
        if let Some(cut) = self.active_cut(turn, first) {
            self.record_untrashed(stats, end.min(cut.end).saturating_sub(first));
        }
    }

    /// Records messages that the trash should have kept, and could not.
    pub(crate) fn record_untrashed(&self, stats: &mut Stats, count: u64) {
        stats.record_loss(Loss::new(self.subject(), LossReason::NotInTrash, count));
    }

    /// Its messages in any state, as the log and the memory have them.
    fn parts<'q>(&'q self, ledger: &'q Ledger) -> [impl Iterator<Item = &'q Part>; 2] {
        let stored = ledger.queue(self.id).map(|queue| &queue.runs);
        [stored, Some(self.volatile())].map(|runs| runs.into_iter().flat_map(|runs| runs.iter()))
    }

    /// Whether a policy has changed its expiry, and it has not been used since.
    pub(crate) fn has_new_expiry(&self) -> bool {
        self.rare().and_then(|rare| rare.expiry.as_ref()).is_some_and(|expiry| expiry.is_new)
    }

    /// Whether its limits may discard some of the messages that it has now.
    pub(crate) fn exceeds_limits(&self, ledger: &Ledger, now: Time) -> bool {
        if let Some(stream) = self.stream() {
            let held = ledger.queue(self.id).and_then(|queue| queue.stream.as_deref());
            return held.is_some_and(|held| stream.exceeds_retention(held, now));
        }
        let (options, messages) = (self.options(), self.messages());
        let has_others = messages > self.ready.len();
        let is_too_long = options.overflow == Overflow::DropHead
            && (options.length_max.is_some_and(|max| messages > max)
                || options.bytes_max.is_some_and(|max| self.ready_bytes > max || has_others));
        let retention_ms = self.rare().and_then(|rare| rare.retention).map(|it| it.ms);
        let age_max = options.message_ttl_ms.into_iter().chain(retention_ms).min();
        let oldest = self.parts(ledger).into_iter().filter_map(|mut parts| parts.next());
        let oldest = oldest.map(Part::enqueued_from).min();
        let is_too_old = age_max
            .zip(oldest)
            .is_some_and(|(ms, oldest)| now.since(oldest) >= Duration::from_millis(ms));
        let replaces = self.policies().definition().is_some_and(|it| it.last_value_key.is_some());
        let expires = self.has_new_expiry() && self.consumers.is_empty();
        is_too_long || is_too_old || replaces && messages > 1 || expires && messages > 0
    }

    /// At most how many of its messages have arrived until `until`, and whether that is exact. Of a
    /// page only the time of its oldest message is known.
    pub(crate) fn arrived_until(&self, ledger: &Ledger, until: Time) -> (u64, bool) {
        let old = self.parts(ledger).into_iter().flatten();
        old.filter(|part| part.enqueued_from() <= until).fold(
            (0, true),
            |(count, is_exact), part| match part {
                Part::Here(run) => (count + u64::from(run.len), is_exact),
                Part::Paged(run) => (count + u64::from(run.left()), false),
            },
        )
    }
}
