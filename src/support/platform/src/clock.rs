//! Time that the machine spends suspended, which `Instant` does not count.

use std::time::Duration;

use crate::os::{time_awake, time_since_boot};

/// Clock readings count as simultaneous if they are closer together than this.
const CLOSE: Duration = Duration::from_millis(1);

/// How long the machine has been suspended since it booted, to within a millisecond: the difference
/// between the clock that includes suspension and the one that does not.
pub fn time_suspended() -> Duration {
    // Preemption between the two readings would look like suspension.
    loop {
        let before = time_awake();
        let since_boot = time_since_boot();
        if time_awake().saturating_sub(before) < CLOSE {
            return since_boot.saturating_sub(before);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sleeping_thread_is_no_suspension() {
        let before = time_suspended();
        std::thread::sleep(20 * CLOSE);
        assert!(time_suspended().abs_diff(before) < 2 * CLOSE);
    }
}
