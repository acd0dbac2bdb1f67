//! The rate limit of SMS, which direct publishes and subscriptions share.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use crate::common::shared::Shared;

const WINDOW: Duration = Duration::from_secs(60);

/// Allows a number of messages in any minute.
#[derive(Default)]
pub(super) struct Limiter {
    /// When those of the last minute were allowed.
    allowed: Mutex<VecDeque<Instant>>,
    /// Subscriptions wait here in turn, so that only one of them wakes for a free slot.
    line: tokio::sync::Mutex<()>,
}

impl Limiter {
    /// Takes a slot, or says when the next one is free.
    pub(super) fn try_acquire(&self, per_minute: usize) -> Result<(), Instant> {
        let (mut allowed, now) = (self.allowed.lock(), Instant::now());
        while allowed.front().is_some_and(|at| *at + WINDOW <= now) {
            allowed.pop_front();
        }
        if allowed.len() >= per_minute {
            return Err(*allowed.front().unwrap_or(&now) + WINDOW);
        }
        allowed.push_back(now);
        Ok(())
    }

    async fn acquire(&self, per_minute: usize) {
        let _turn = self.line.lock().await;
        while let Err(free_at) = self.try_acquire(per_minute) {
            sleep_until(free_at).await;
        }
    }
}

/// Lets a subscription wait for a slot while its message is back in the outbox. The wait then uses up
/// neither a lease nor a retry.
#[derive(Default)]
pub(in crate::sns) struct Pace {
    needs_slot: AtomicBool,
    has_slot: AtomicBool,
}

impl Pace {
    /// Whether an SMS may be sent now.
    pub(super) fn admits(&self, shared: &Shared) -> bool {
        let sns = shared.sns();
        let admits = self.has_slot.swap(false, Ordering::Relaxed)
            || sns.mobile.sms_rate.try_acquire(sns.options.mobile.sms_per_minute).is_ok();
        self.needs_slot.store(!admits, Ordering::Relaxed);
        admits
    }

    /// Waits for a slot if the last attempt has found none. Returns whether it has waited.
    pub(in crate::sns) async fn wait(&self, shared: &Shared) -> bool {
        let waits = self.needs_slot.swap(false, Ordering::Relaxed);
        if waits {
            shared.sns().mobile.sms_rate.acquire(shared.sns().options.mobile.sms_per_minute).await;
            self.has_slot.store(true, Ordering::Relaxed);
        }
        waits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn no_minute_has_more_than_the_limit() {
        let (limiter, start) = (Limiter::default(), Instant::now());
        assert_eq!(limiter.try_acquire(2), Ok(()));
        tokio::time::advance(WINDOW / 2).await;
        assert_eq!(limiter.try_acquire(2), Ok(()));
        assert_eq!(limiter.try_acquire(2), Err(start + WINDOW));
        limiter.acquire(2).await;
        assert_eq!(start.elapsed().as_secs(), 60);
        assert_eq!(limiter.try_acquire(2), Err(start + WINDOW / 2 + WINDOW));
    }
}
