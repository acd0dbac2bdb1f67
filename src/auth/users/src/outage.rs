//! Tracks whether a remote backend responds, for the health findings.

use std::pin::pin;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Failures are an outage once there are this many, over this long.
const FAILURES_MIN: u32 = 3;
const DURATION_MIN: Duration = Duration::from_secs(10);

/// Ends a streak of failures. Client libraries back off for up to two minutes.
const PAUSE: Duration = Duration::from_secs(150);

/// A request counts as failed after this long, because its client may cancel it before it times out.
const SLOW_AFTER: Duration = Duration::from_secs(3);

/// A backend that keeps failing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outage {
    /// What fails.
    pub impact: Impact,
    /// The last error. It contains no secrets.
    pub error: String,
}

/// What an outage affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Impact {
    /// Logins fail.
    Logins,
    /// Permissions cannot be checked.
    Permissions,
    /// Signing keys cannot be refreshed. Tokens with known keys still work.
    KeyRefresh,
}

/// The failures of one kind of request since the backend last answered one.
#[derive(Default)]
pub(crate) struct Availability(Mutex<Option<Streak>>);

struct Streak {
    first: Instant,
    last: Instant,
    count: u32,
    error: String,
}

impl Availability {
    pub(crate) fn answered(&self) {
        *self.0.lock() = None;
    }

    pub(crate) fn failed(&self, error: &str) {
        let (mut streak, last) = (self.0.lock(), Instant::now());
        let before = streak.take().filter(|streak| streak.last.elapsed() < PAUSE);
        let (first, count) = before.map_or((last, 0), |streak| (streak.first, streak.count));
        *streak =
            Some(Streak { first, last, count: count.saturating_add(1), error: error.to_owned() });
    }

    /// Awaits `request`, and counts a failure if it is slow.
    pub(crate) async fn watch<T>(&self, request: impl Future<Output = T>) -> T {
        let mut request = pin!(request);
        if let Ok(response) = tokio::time::timeout(SLOW_AFTER, &mut request).await {
            return response;
        }
        self.failed(&format!("no response within {} s", SLOW_AFTER.as_secs()));
        request.await
    }

    pub(crate) fn outage(&self, impact: Impact) -> Option<Outage> {
        let streak = self.0.lock();
        let streak = streak.as_ref().filter(|streak| streak.last.elapsed() < PAUSE)?;
        (streak.count >= FAILURES_MIN && streak.last - streak.first >= DURATION_MIN)
            .then(|| Outage { impact, error: streak.error.clone() })
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{sleep, timeout};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_outage_needs_lasting_failures_and_ends_with_an_answer_or_a_pause() {
        let backend = Availability::default();
        let is_down = || backend.outage(Impact::Logins).is_some();
        for ends_with_answer in [true, false] {
            (0..100).for_each(|_| backend.failed("refused"));
            assert!(!is_down());
            sleep(DURATION_MIN).await;
            let hanging = backend.watch(std::future::pending::<()>());
            timeout(2 * SLOW_AFTER, hanging).await.expect_err("the client gives up");
            assert!(is_down());
            if ends_with_answer {
                backend.answered();
            } else {
                sleep(PAUSE).await;
            }
            assert!(!is_down());
        }
    }
}
