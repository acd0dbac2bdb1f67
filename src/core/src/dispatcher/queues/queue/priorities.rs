//! `prioritized-messages`: priorities for a queue that was declared without them.

use super::Queue;
use crate::Ledger;
use crate::policy::is_quorum;

/// The highest priority of JMS.
const PRIORITY_MAX: u8 = 9;

impl Queue {
    fn wanted_priority_max(&self) -> Option<u8> {
        if self.def.options.priority_max.is_some() || is_quorum(&self.def) {
            return self.priority_max;
        }
        self.policies().delivery().is_prioritized.then_some(PRIORITY_MAX)
    }

    /// Its policies have changed. A backlog is reordered before the next delivery.
    pub(super) fn follow_priority_policy(&mut self) {
        let wanted = self.wanted_priority_max();
        // Strict groups ignore priorities.
        if self.ready.is_empty() || self.ready.groups().is_some() {
            self.priority_max = wanted;
        } else if wanted != self.priority_max {
            self.rare_mut().must_reorder = true;
        }
    }

    /// Sorts the ready messages again. Like a new leader's recovery, it reads no page.
    #[cold]
    pub(crate) fn reorder(&mut self, ledger: &Ledger) {
        self.rare_mut().must_reorder = false;
        self.priority_max = self.wanted_priority_max();
        if self.ready.groups().is_some() {
            return;
        }
        let mut ranges = Vec::new();
        while let Some(range) = self.ready.peek() {
            self.ready.take(range.priority, range.len);
            ranges.push(range);
        }
        self.ready_bytes = 0;
        ranges.sort_unstable_by_key(|range| range.first);
        for range in ranges {
            if range.returned() {
                self.requeue(ledger, range.first, range.len);
            } else {
                self.show(ledger, range.first, range.len);
            }
        }
    }
}
