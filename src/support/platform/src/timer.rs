//! A timer with microsecond precision.

#![allow(unsafe_code, reason = "registering a descriptor with Tokio is unsafe")]

use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;

use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use crate::os;

/// A kernel timer. Tokio's timers have a resolution of a millisecond, so at 2,000 messages/s a load
/// generator would send each up to a millisecond late, and the latencies would include that.
#[derive(Debug)]
pub struct Timer(AsyncFd<OwnedFd>);

impl Timer {
    /// Creates a timer in the current runtime.
    ///
    /// # Errors
    /// If the system refuses.
    pub fn new() -> io::Result<Timer> {
        let timer = os::create_timer()?;
        // SAFETY: the descriptor is owned, and is neither replaced nor closed before the `AsyncFd`.
        Ok(Timer(unsafe { AsyncFd::register_with_interest(timer, Interest::READABLE) }?))
    }

    /// Sleeps for `time`. Can be cancelled at any time.
    ///
    /// # Errors
    /// If the system refuses.
    pub async fn sleep(&mut self, time: Duration) -> io::Result<()> {
        if time.is_zero() {
            return Ok(());
        }
        os::set_timer(self.0.get_ref(), time)?;
        self.0.async_io(Interest::READABLE, os::take_expiration).await
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[tokio::test(flavor = "current_thread")]
    async fn never_wakes_early_and_can_be_cancelled() {
        let mut timer = Timer::new().expect("a timer");
        for _ in 0..20 {
            let start = Instant::now();
            timer.sleep(Duration::from_micros(300)).await.expect("slept");
            assert!(start.elapsed() >= Duration::from_micros(300));
        }
        let sleep = timer.sleep(Duration::from_micros(100));
        tokio::time::timeout(Duration::ZERO, sleep).await.ok();
        std::thread::sleep(Duration::from_millis(1));
        let start = Instant::now();
        timer.sleep(Duration::from_millis(5)).await.expect("slept");
        assert!(start.elapsed() >= Duration::from_millis(5));
    }
}
