//! The disk space that is left for new entries, given that the members' reports lag behind.

use std::collections::VecDeque;

use isthmus_core::SPACE_REPORT_DELAY;
use isthmus_model::Time;

/// Recently committed entries that are too large for the disk reserve to absorb. Counting smaller
/// ones would refuse fast publishers, which an alarm should block instead.
#[derive(Debug, Default)]
pub(super) struct LargeEntries {
    /// The size above which an entry counts; `None` while there is plenty of space.
    threshold: Option<u64>,
    /// Their sizes and commit times.
    recent: VecDeque<(u64, Time)>,
    now: Time,
}

impl LargeEntries {
    pub(super) fn begin_turn(&mut self, threshold: Option<u64>, now: Time) {
        (self.threshold, self.now) = (threshold, now);
        while self.recent.pop_front_if(|(_, at)| *at + SPACE_REPORT_DELAY <= now).is_some() {}
    }

    pub(super) fn committed(&mut self, bytes: u64) {
        if self.threshold.is_some_and(|threshold| bytes > threshold) {
            self.recent.push_back((bytes, self.now));
        }
    }

    /// The space that they may take, in the log and in pages.
    pub(super) fn unreported_bytes(&self) -> u64 {
        self.recent.iter().map(|(bytes, _)| 2 * bytes).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_entries_count_until_they_are_reported() {
        let mut entries = LargeEntries::default();
        entries.begin_turn(Some(100), Time(0));
        entries.committed(100);
        entries.committed(300);
        entries.begin_turn(Some(100), Time(0) + SPACE_REPORT_DELAY / 2);
        assert_eq!(entries.unreported_bytes(), 600);
        entries.begin_turn(Some(100), Time(0) + SPACE_REPORT_DELAY);
        assert_eq!(entries.unreported_bytes(), 0);
    }
}
