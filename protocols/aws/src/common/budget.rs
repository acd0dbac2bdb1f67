//! Limits the memory of large requests and responses, over all connections.
//!
//! A large body needs a reservation, and waits for it in order of arrival. A client that transfers
//! its body too slowly while others wait is disconnected, so it cannot starve them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};

use crate::common::error::{Code, Error};

/// A body of up to this size needs no reservation.
pub(crate) const SMALL_BODY_BYTES_MAX: usize = 64 << 10;

/// While others wait, a client must transfer this much of its body within each [`STEP_TIME`].
pub(crate) const STEP_BYTES: usize = 256 << 10;

const STEP_TIME: Duration = Duration::from_secs(3);

/// Shorter than the SDKs' read timeouts, so that they get an error and back off.
const WAIT_MAX: Duration = Duration::from_secs(25);

/// The endpoint's budgets. They are separate so that no request waits for what it holds itself.
pub(crate) struct Budgets {
    /// For requests on connections without a valid signature so far. Their sender may know only the
    /// id of a key, and must not delay the others.
    pub(crate) first_requests: Budget,
    pub(crate) requests: Budget,
    pub(crate) responses: Budget,
    /// Concurrent HTTP/2 requests, beyond one per connection, whose bodies are still arriving on
    /// connections without a valid signature so far. Each may buffer a window.
    pub(crate) first_streams: Arc<Semaphore>,
}

impl Default for Budgets {
    fn default() -> Budgets {
        Budgets {
            first_requests: Budget::new(64 << 20),
            requests: Budget::new(128 << 20),
            responses: Budget::new(128 << 20),
            first_streams: Arc::new(Semaphore::new(512)),
        }
    }
}

/// An amount of memory.
pub(crate) struct Budget {
    bytes: u32,
    /// A permit is a byte.
    free: Arc<Semaphore>,
    waiting: Arc<AtomicUsize>,
}

impl Budget {
    pub(crate) fn new(bytes: u32) -> Budget {
        Budget { bytes, free: Arc::new(Semaphore::new(bytes as usize)), waiting: Arc::default() }
    }

    /// Waits until `bytes` are free.
    ///
    /// # Errors
    /// If that takes too long.
    pub(crate) async fn reserve(&self, bytes: usize) -> Result<Reservation, Error> {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(self.bytes);
        let permit = match Arc::clone(&self.free).try_acquire_many_owned(bytes) {
            Ok(permit) => permit,
            Err(_) => Box::pin(self.wait_for(bytes)).await?,
        };
        Ok(Reservation { permit, waiting: Arc::clone(&self.waiting) })
    }

    async fn wait_for(&self, bytes: u32) -> Result<OwnedSemaphorePermit, Error> {
        let _waiter = Waiter::new(&self.waiting);
        match timeout(WAIT_MAX, Arc::clone(&self.free).acquire_many_owned(bytes)).await {
            Ok(Ok(permit)) => Ok(permit),
            _ => {
                let text = "Too many large requests are in progress. Try again.";
                Err(Error::new(Code::RequestThrottled, text))
            }
        }
    }
}

/// Counts a waiter for as long as it lives.
struct Waiter<'b>(&'b AtomicUsize);

impl<'b> Waiter<'b> {
    fn new(count: &'b AtomicUsize) -> Waiter<'b> {
        count.fetch_add(1, Ordering::Relaxed);
        Waiter(count)
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A part of a [`Budget`], until it is dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    permit: OwnedSemaphorePermit,
    waiting: Arc<AtomicUsize>,
}

impl Reservation {
    /// Releases what a body of `bytes` does not need.
    pub(crate) fn shrink_to(mut self, bytes: usize) -> Option<Reservation> {
        let excess = self.permit.num_permits().saturating_sub(bytes);
        drop(self.permit.split(excess));
        (bytes > SMALL_BODY_BYTES_MAX).then_some(self)
    }

    /// Runs a transfer of [`STEP_BYTES`]. `None` if it was too slow while others waited.
    pub(crate) async fn step<T>(&self, transfer: impl Future<Output = T>) -> Option<T> {
        let stalled = async {
            loop {
                sleep(STEP_TIME).await;
                if self.waiting.load(Ordering::Relaxed) > 0 {
                    break;
                }
            }
        };
        tokio::select! {
            biased;
            done = transfer => Some(done),
            () = stalled => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::time::Instant;

    use super::*;

    const MIB: usize = 1 << 20;

    #[tokio::test(start_paused = true)]
    async fn a_reservation_waits_for_what_others_release() {
        let budget = Budget::new(4 << 20);
        let first = budget.reserve(9 * MIB).await.expect("the whole budget");
        let refused = budget.reserve(MIB).await.expect_err("nothing is free");
        assert_eq!(refused.code, Code::RequestThrottled);
        let first = first.shrink_to(MIB).expect("it is large");
        assert_eq!(budget.free.available_permits(), 3 * MIB);
        assert!(first.shrink_to(SMALL_BODY_BYTES_MAX).is_none());
        assert_eq!(budget.free.available_permits(), 4 * MIB);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_transfer_ends_only_when_another_waits() {
        let (budget, began) = (Budget::new(1 << 20), Instant::now());
        let held = budget.reserve(MIB).await.expect("free");
        assert_eq!(held.step(sleep(5 * STEP_TIME)).await, Some(()));
        let stalled = async move { held.step(pending::<()>()).await };
        let (stalled, next) = tokio::join!(stalled, budget.reserve(MIB));
        assert!(stalled.is_none() && next.is_ok());
        assert_eq!(began.elapsed(), 6 * STEP_TIME);
    }
}
