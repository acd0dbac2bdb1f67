//! Whether the writer waits for more jobs before its next sync.
//!
//! Many clients send one message and wait for its confirm. Without a wait they split into two groups
//! that take turns: each comes back just after the other's sync has begun, so each message takes the
//! time of two syncs. If the writer waits until they are back, one sync serves all.
//!
//! Clients that send at their own pace do not come back any sooner for a confirm. Waiting only delays
//! them, so the writer tries it less and less often.

use std::time::Duration;

/// The longest wait. It is also at most half the time that the last group took.
const WAIT_MAX: Duration = Duration::from_millis(1);

/// With a disk that would allow only shorter waits, a second sync costs no more than the wait.
const WAIT_MIN: Duration = Duration::from_micros(300);

/// From this size on, in bytes, the time of a sync depends on its bytes: a larger group saves
/// little.
const LARGE_BYTES: usize = 128 << 10;

/// Groups that go without a wait from a large one on. A small group between large ones is the rest
/// of a client's window, and the next large one may be queued already.
const SKIPS_AFTER_LARGE: u32 = 16;

/// The most groups that go without a wait after one that was in vain.
const SKIPS_MAX: u32 = 255;

/// A group that was synced.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Group {
    pub(super) jobs: usize,
    pub(super) bytes: usize,
    /// How long writing and syncing took.
    pub(super) took: Duration,
    /// Jobs that were queued when the sync returned.
    pub(super) queued: usize,
}

impl Group {
    /// How many jobs are queued once all clients of this group are back.
    pub(super) fn expected(&self) -> usize {
        self.jobs + self.queued
    }

    /// Whether a larger group would have been cheaper, and several clients are there to make one.
    pub(super) fn is_small_and_shared(&self) -> bool {
        self.bytes < LARGE_BYTES && self.expected() >= 2
    }
}

#[derive(Debug, Default)]
pub(super) struct Grouping {
    /// How many groups go without a wait after one that was in vain.
    backoff: u32,
    /// How many of them are left.
    skips: u32,
}

impl Grouping {
    /// How long to wait after `group` for [`Group::expected`] jobs, if at all.
    pub(super) fn wait_after(&mut self, group: &Group) -> Option<Duration> {
        if group.bytes >= LARGE_BYTES {
            self.skips = self.skips.max(SKIPS_AFTER_LARGE);
        }
        let wait = (group.took / 2).min(WAIT_MAX);
        if group.expected() < 2 || wait < WAIT_MIN {
            return None;
        }
        if let Some(skips) = self.skips.checked_sub(1) {
            self.skips = skips;
            return None;
        }
        Some(wait)
    }

    /// Notes that `queued` jobs were there when the wait after `group` ended. It has paid if half of
    /// the group is back; one job can hold the messages of several clients.
    pub(super) fn waited(&mut self, group: &Group, queued: usize) {
        if 2 * queued.saturating_sub(group.queued) >= group.jobs {
            self.backoff /= 2;
        } else {
            self.skips = self.backoff;
            self.backoff = (2 * self.backoff + 1).min(SKIPS_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: Group = Group { jobs: 4, bytes: 4_000, took: Duration::from_millis(1), queued: 3 };

    /// After how many of 1,000 groups it waits, if `back` clients come back each time.
    fn waits(grouping: &mut Grouping, back: usize) -> usize {
        let mut waits = 0;
        for _ in 0..1_000 {
            if grouping.wait_after(&GROUP).is_some() {
                grouping.waited(&GROUP, GROUP.queued + back);
                waits += 1;
            }
        }
        waits
    }

    #[test]
    fn waits_are_short_and_only_after_small_shared_syncs() {
        let wait = |group| Grouping::default().wait_after(&group);
        assert_eq!(wait(GROUP), Some(GROUP.took / 2));
        assert_eq!(wait(Group { took: Duration::from_secs(1), ..GROUP }), Some(WAIT_MAX));
        assert_eq!(wait(Group { took: WAIT_MIN, ..GROUP }), None);
        assert_eq!(wait(Group { bytes: LARGE_BYTES, ..GROUP }), None);
        assert_eq!(wait(Group { jobs: 1, queued: 0, ..GROUP }), None);
    }

    #[test]
    fn small_groups_between_large_ones_are_not_followed_by_waits() {
        let mut grouping = Grouping::default();
        grouping.wait_after(&Group { bytes: LARGE_BYTES, ..GROUP });
        assert_eq!(waits(&mut grouping, 4), 1_001 - SKIPS_AFTER_LARGE as usize);
    }

    #[test]
    fn waits_become_rare_while_they_do_not_pay() {
        let mut grouping = Grouping::default();
        assert_eq!(waits(&mut grouping, 2), 1_000);
        assert!(waits(&mut grouping, 1) <= 12);
        assert!(waits(&mut grouping, 4) >= 1_000 - SKIPS_MAX as usize);
    }
}
