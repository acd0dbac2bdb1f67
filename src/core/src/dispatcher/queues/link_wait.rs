//! How long a full queue may keep exchange links, and with them other subscribers, waiting.

use std::time::Duration;

use isthmus_model::Time;

/// Long enough for a burst, or for a consumer to reconnect.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// What each accepted message earns: links keep waiting for a queue that takes 100 messages/s.
const PER_MESSAGE: Duration = Duration::from_millis(10);

/// A link that is waiting retries sooner than this.
const RETRY_WITHIN: Duration = Duration::from_secs(2);

/// Limits how long a full queue blocks exchange links.
#[derive(Debug, Default)]
pub(crate) struct LinkWait {
    waited: Duration,
    checked_at: Time,
    was_full: bool,
}

impl LinkWait {
    /// A link has a message for the queue. Returns whether the queue is full and its time is up.
    pub(crate) fn is_over(&mut self, now: Time, is_full: bool) -> bool {
        let elapsed = now.since(std::mem::replace(&mut self.checked_at, now));
        let was_full = std::mem::replace(&mut self.was_full, is_full);
        self.waited = if was_full && (is_full || elapsed < RETRY_WITHIN) {
            WAIT_MAX.min(self.waited + elapsed)
        } else {
            self.waited.saturating_sub(elapsed)
        };
        if !is_full {
            self.waited = self.waited.saturating_sub(PER_MESSAGE);
        }
        self.waited == WAIT_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// When the wait is over for a queue that takes `burst` messages every 100 ms, within a minute.
    fn over_after_ms(burst: usize) -> Option<u64> {
        let mut wait = LinkWait::default();
        (0..60_000).step_by(50).find(|ms| {
            let now = Time::default() + Duration::from_millis(*ms);
            for _ in 0..if ms % 100 == 0 { burst } else { 0 } {
                assert!(!wait.is_over(now, false));
            }
            wait.is_over(now, true)
        })
    }

    #[test]
    fn links_wait_only_for_queues_that_make_progress() {
        assert_eq!(over_after_ms(0), Some(5_000));
        assert_eq!(over_after_ms(1), Some(5_550));
        assert_eq!(over_after_ms(10), None);
    }

    #[test]
    fn a_queue_gets_its_time_back_only_by_having_room() {
        let mut wait = LinkWait::default();
        let checks = [(0, true), (5, true), (90, true), (99, false), (99, true), (100, true)];
        let over = checks
            .map(|(s, is_full)| wait.is_over(Time::default() + Duration::from_secs(s), is_full));
        assert_eq!(over, [false, true, true, false, false, false]);
    }
}
