//! Estimates how many bytes have been appended to the log since a given entry.

use std::collections::VecDeque;

use isthmus_storage::Extent;

/// Bytes of the log between two marks, about: how exactly an entry's age is known.
const STEP_BYTES: u64 = 4 << 20;

/// Marks at the most; the oldest are forgotten, which makes entries look older than they are.
/// They cover more than the 64 GiB that can be kept for other nodes.
const MARKS_MAX: usize = 20_000;

/// A count of the bytes that go into the log, and which entry was the last at some of them.
#[derive(Debug)]
pub(crate) struct LogPositions {
    bytes: u64,
    /// (entry, bytes up to its end), ascending.
    log_positions: VecDeque<(u64, u64)>,
}

impl LogPositions {
    /// A log that lies in `extents`.
    pub(crate) fn new(extents: &[Extent]) -> LogPositions {
        let mut log_positions = LogPositions { bytes: 0, log_positions: VecDeque::new() };
        for extent in extents {
            log_positions.bytes += extent.bytes;
            log_positions.log_positions.push_back((extent.last, log_positions.bytes));
        }
        let surplus = log_positions.log_positions.len().saturating_sub(MARKS_MAX);
        log_positions.log_positions.drain(..surplus);
        log_positions
    }

    /// Bytes so far.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The entry `index` follows, with so many bytes.
    pub(crate) fn add(&mut self, index: u64, bytes: u64) {
        self.bytes += bytes;
        if self.log_positions.back().is_none_or(|(_, at)| self.bytes - at >= STEP_BYTES) {
            self.log_positions.push_back((index, self.bytes));
            if self.log_positions.len() > MARKS_MAX {
                self.log_positions.pop_front();
            }
        }
    }

    /// The last marked entry that has at least `bytes` behind it; 0 if none has.
    pub(crate) fn index_before(&self, bytes: u64) -> u64 {
        let Some(upto) = self.bytes.checked_sub(bytes) else { return 0 };
        let after = self.log_positions.partition_point(|(_, at)| *at <= upto);
        after.checked_sub(1).and_then(|i| self.log_positions.get(i)).map_or(0, |(index, _)| *index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_old_once_enough_follows() {
        let mut log_positions = LogPositions::new(&[Extent { last: 10, bytes: 0 }]);
        for index in 11..=100 {
            log_positions.add(index, 1 << 20);
        }
        assert_eq!(log_positions.bytes(), 90 << 20);
        assert_eq!(log_positions.index_before(200 << 20), 0);
        let old = log_positions.index_before(50 << 20);
        assert!((46..=50).contains(&old), "{old}");
        assert!(log_positions.index_before(0) > 96);
        for index in 101..30_000 {
            log_positions.add(index, STEP_BYTES);
        }
        assert_eq!(log_positions.log_positions.len(), MARKS_MAX);
    }

    #[test]
    fn segment_bytes_age_earlier_entries() {
        let segment = |last| Extent { last, bytes: 64 << 20 };
        let log_positions =
            LogPositions::new(&[segment(3), segment(6), Extent { last: 9, bytes: 4096 }]);
        assert_eq!(log_positions.bytes(), (128 << 20) + 4096);
        assert_eq!(log_positions.index_before(0), 9);
        assert_eq!(log_positions.index_before(4096), 6);
        assert_eq!(log_positions.index_before(4097), 3);
        assert_eq!(log_positions.index_before(64 << 20), 3);
        assert_eq!(log_positions.index_before(129 << 20), 0);
    }
}
