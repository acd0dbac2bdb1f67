//! The disk space for dead letters, due messages and transfers, which no alarm can block.

use std::collections::VecDeque;
use std::time::Duration;

use isthmus_model::Time;

use super::Turn;

/// By then, the nodes' reports of their free space include a committed entry.
pub const SPACE_REPORT_DELAY: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct MoveBudget {
    /// `None` if there is plenty of space.
    reported_bytes: Option<u64>,
    /// What the report may not include yet, oldest first.
    charges: VecDeque<Charge>,
    charged_bytes: u64,
}

#[derive(Debug)]
struct Charge {
    entry: u64,
    bytes: u64,
    /// [`Time::NEVER`] until the entry is committed.
    reported_at: Time,
}

impl Turn {
    /// See [`crate::Dispatcher::set_move_space`].
    pub(crate) fn set_move_space(&mut self, bytes: Option<u64>) {
        let (budget, now) = (&mut self.move_budget, self.clock.monotonic);
        budget.reported_bytes = bytes;
        for charge in budget.charges.iter_mut().rev().take_while(|c| c.reported_at == Time::NEVER) {
            if self.proposals.is_committed(charge.entry) {
                charge.reported_at = now + SPACE_REPORT_DELAY;
            }
        }
        while let Some(old) = budget.charges.pop_front_if(|charge| charge.reported_at <= now) {
            budget.charged_bytes -= old.bytes;
        }
    }

    /// Whether moves may add so many bytes to the log.
    pub(crate) fn has_move_space(&self, bytes: u64) -> bool {
        let MoveBudget { reported_bytes, charged_bytes, .. } = self.move_budget;
        // Messages are stored twice for a while: in the log and in pages.
        bytes == 0 || reported_bytes.is_none_or(|space| charged_bytes + bytes <= space / 2)
    }

    /// Counts the bytes of a move in the next entry.
    pub(crate) fn charge_move(&mut self, bytes: u64) {
        let (budget, entry) = (&mut self.move_budget, self.proposals.next_number());
        if budget.reported_bytes.is_none() {
            return;
        }
        budget.charged_bytes += bytes;
        match budget.charges.back_mut() {
            Some(last) if last.entry == entry => last.bytes += bytes,
            _ => budget.charges.push_back(Charge { entry, bytes, reported_at: Time::NEVER }),
        }
    }
}
