//! Logs how far a backlog may be delivered, so that the next term does not mark the rest as
//! redelivered (ADR 50).
//!
//! Raising a watermark takes effect when that is committed, and lowering it immediately.

use std::time::Duration;

use isthmus_model::{Sequence, Time};

use super::{Queue, QueueEffect};
use crate::dispatcher::turn::Turn;
use crate::{Fact, Ledger};

const UNLIMITED: Sequence = Sequence::MAX;

/// The largest window, in multiples of the smallest.
const GROWTH_MAX: u64 = 256;

/// A window grows if half of it lasts less than the first time, and shrinks above the second.
const FAST: Duration = Duration::from_millis(100);
const SLOW: Duration = Duration::from_secs(1);

const FACT_BYTES: u64 = 16;

/// A queue's watermark, including a change that is not committed yet.
#[derive(Debug, Default)]
pub(crate) struct Watermark {
    /// Messages below may be delivered now.
    allowed: Sequence,
    /// The latest value that was logged, and its entry.
    proposed: Sequence,
    entry: u64,
    /// How far the watermark is raised beyond the head of the queue.
    window: u64,
    raised_at: Time,
    /// Whether a consumer has had to wait since then.
    was_reached: bool,
    /// Whether SQS clients receive from the queue. They do so out of order.
    has_takers: bool,
}

impl Queue {
    pub(super) fn recover_watermark(&mut self, below: Sequence) {
        if below != UNLIMITED {
            let watermark = self.watermark_mut();
            (watermark.allowed, watermark.proposed) = (below, below);
        }
    }

    fn watermark_mut(&mut self) -> &mut Watermark {
        let new = || Watermark { allowed: UNLIMITED, proposed: UNLIMITED, ..Watermark::default() };
        self.rare_mut().watermark.get_or_insert_with(|| Box::new(new()))
    }

    /// Whether a watermark limits its deliveries.
    #[inline]
    pub(crate) fn has_watermark(&self) -> bool {
        self.rare()
            .and_then(|rare| rare.watermark.as_ref())
            .is_some_and(|it| it.allowed != UNLIMITED)
    }

    fn can_have_watermark(&self) -> bool {
        self.is_stored() && self.is_listed() && self.stream().is_none()
    }

    pub(super) fn delivered_below(&self) -> Sequence {
        self.checkouts.as_ref().map_or(0, |checkouts| checkouts.delivered_below)
    }

    fn stored_len(&self, ledger: &Ledger) -> u64 {
        ledger.queue(self.id).map_or(0, |stored| stored.runs.len())
    }

    fn is_consumed_in_order(&mut self) -> bool {
        self.watermark_mut().has_takers |= self.leased().is_some_and(|it| !it.takers.is_empty());
        !self.watermark_mut().has_takers
            && !self.ready.is_chosen_from()
            && self.ready.groups().is_none()
    }

    fn log_watermark(&mut self, turn: &mut Turn, below: Sequence) {
        let (queue, watermark) = (self.id, self.watermark_mut());
        if watermark.proposed == below {
            return;
        }
        turn.proposals.add(Fact::Watermark { queue, below }, FACT_BYTES);
        (watermark.proposed, watermark.entry) = (below, turn.proposals.next_number());
        if below > watermark.allowed {
            turn.proposals.after_next(QueueEffect::Serve { queue });
        } else {
            watermark.allowed = below;
        }
    }

    /// Sets, tightens or removes the watermark before the queue is served. Returns whether serving
    /// must wait for a commit: only delivery from the head can stop at a watermark.
    #[inline]
    pub(crate) fn awaits_watermark(&mut self, turn: &mut Turn, ledger: &Ledger) -> bool {
        let window = turn.options.handover.watermark_window;
        let has_backlog = self.ready.len() > 2 * window
            && self.can_have_watermark()
            && self.stored_len(ledger) > window;
        if !has_backlog && !self.has_watermark() {
            return false;
        }
        let watermark = self.watermark_mut();
        if turn.proposals.is_committed(watermark.entry) {
            watermark.allowed = watermark.proposed;
        }
        if !self.is_consumed_in_order() {
            self.log_watermark(turn, UNLIMITED);
            return self.has_watermark();
        }
        // A queue whose consumers have credit may just have received a large batch.
        if has_backlog
            && self.turns.is_empty()
            && (!self.has_watermark() || self.consumers.is_empty())
        {
            let head = self.ready.peek().map_or(0, |head| head.first).max(self.delivered_below());
            if self.watermark_mut().proposed > head + 2 * window {
                self.watermark_mut().window = window;
                self.log_watermark(turn, head + window);
            }
        }
        false
    }

    /// How many messages at the head are below the watermark. Raises it ahead of the consumers.
    #[inline]
    pub(crate) fn deliverable(&mut self, turn: &mut Turn, ledger: &Ledger) -> u32 {
        let Some(head) = self.has_watermark().then(|| self.ready.peek()).flatten() else {
            return u32::MAX;
        };
        let (smallest, now) = (turn.options.handover.watermark_window, turn.clock.monotonic);
        let watermark = self.watermark_mut();
        let left = watermark.allowed.saturating_sub(head.first);
        watermark.was_reached |= left == 0;
        if left <= watermark.window.max(smallest) / 2 && watermark.allowed == watermark.proposed {
            let lasted = now.since(std::mem::replace(&mut watermark.raised_at, now));
            let window = if std::mem::take(&mut watermark.was_reached) || lasted < FAST {
                watermark.window * 4
            } else if lasted > SLOW {
                watermark.window / 4
            } else {
                watermark.window
            };
            watermark.window = window.clamp(smallest, GROWTH_MAX * smallest);
            // A smaller window must not take back what may have been delivered.
            let below = watermark.allowed.max(head.first + watermark.window);
            // Transient traffic must not wait for commits.
            let is_transient =
                self.volatile().run(head.first).is_some() && self.stored_len(ledger) <= smallest;
            self.log_watermark(turn, if is_transient { UNLIMITED } else { below });
        }
        left.try_into().unwrap_or(u32::MAX)
    }

    /// Logs exactly what this term has delivered.
    pub(crate) fn log_final_watermark(&mut self, turn: &mut Turn, ledger: &Ledger) {
        let has_messages =
            self.stored_len(ledger) + self.pending > 0 || self.runs_to_hand_over().next().is_some();
        if has_messages && self.can_have_watermark() {
            self.log_watermark(turn, self.delivered_below());
        }
    }
}
