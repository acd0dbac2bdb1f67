//! Bounds the memory of all running deliveries.
//!
//! A delivery that has failed keeps its records while it retries. Such deliveries may hold half of the
//! memory together, so dead destinations cannot stall the others.

use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::{Semaphore, SemaphorePermit};

/// Memory is counted in units of this many bytes.
const UNIT: u64 = 64 << 10;

/// What a record takes beside its data.
const RECORD_BYTES: u64 = 256;

/// The data exists as it was read, as it was processed, and as it is sent.
const COPIES: u64 = 3;

/// The memory that a delivery needs.
pub(super) fn needed(records: u64, bytes: u64) -> u64 {
    records.saturating_mul(RECORD_BYTES).saturating_add(bytes.saturating_mul(COPIES))
}

/// The memory budget of all deliveries.
pub(in crate::firehose) struct Memory {
    all: Semaphore,
    /// The share of failing deliveries. They hold it in addition.
    failing: Semaphore,
    /// Deliveries that wait for that share.
    waiting: AtomicUsize,
    /// The most units of one delivery: half of all.
    units_max: u32,
}

/// Memory that a delivery holds.
pub(super) struct Reservation<'m> {
    memory: &'m Memory,
    held: SemaphorePermit<'m>,
    failing: Option<SemaphorePermit<'m>>,
}

/// Counts a waiting delivery, also if that is cancelled.
struct Waiting<'m>(&'m AtomicUsize);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

async fn acquire(semaphore: &Semaphore, units: u32) -> SemaphorePermit<'_> {
    semaphore.acquire_many(units).await.expect("nobody closes it")
}

impl Memory {
    pub(in crate::firehose) fn new(bytes: u64) -> Memory {
        let units_max = u32::try_from(bytes / UNIT / 2).unwrap_or(u32::MAX).max(1);
        Memory {
            all: Semaphore::new(2 * units_max as usize),
            failing: Semaphore::new(units_max as usize),
            waiting: AtomicUsize::new(0),
            units_max,
        }
    }

    /// The most that one delivery gets.
    pub(super) fn bytes_max(&self) -> u64 {
        u64::from(self.units_max) * UNIT
    }

    /// Waits for `bytes`, or for as much as one delivery gets.
    pub(super) async fn reserve(&self, bytes: u64, has_failed: bool) -> Reservation<'_> {
        let (units, mut failing) = (bytes.min(self.bytes_max()).div_ceil(UNIT) as u32, None);
        if has_failed {
            self.waiting.fetch_add(1, Ordering::Relaxed);
            let _waiting = Waiting(&self.waiting);
            failing = Some(acquire(&self.failing, units).await);
        }
        Reservation { memory: self, held: acquire(&self.all, units).await, failing }
    }
}

impl Reservation<'_> {
    /// Whether it covers `bytes`. It grows if that needs no waiting.
    pub(super) fn covers(&mut self, bytes: u64) -> bool {
        let missing = bytes.div_ceil(UNIT).saturating_sub(self.held.num_permits() as u64);
        if missing == 0 {
            return true;
        }
        if self.failing.is_some() || bytes > self.memory.bytes_max() {
            return false;
        }
        self.memory.all.try_acquire_many(missing as u32).map(|more| self.held.merge(more)).is_ok()
    }

    /// Whether a delivery that has just failed may keep its records for the next attempt. Failing
    /// deliveries take turns when their share is used up; one that `has_had_its_turn` gives way.
    pub(super) fn may_keep(&mut self, has_had_its_turn: bool) -> bool {
        if self.failing.is_none() {
            self.failing =
                self.memory.failing.try_acquire_many(self.held.num_permits() as u32).ok();
        }
        let is_wanted = self.memory.waiting.load(Ordering::Relaxed) > 0;
        self.failing.is_some() && !(is_wanted && has_had_its_turn)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn now(memory: &Memory, units: u64, has_failed: bool) -> Option<Reservation<'_>> {
        memory.reserve(units * UNIT, has_failed).now_or_never()
    }

    #[test]
    fn failing_deliveries_leave_half_of_the_memory_to_the_others() {
        let memory = Memory::new(8 * UNIT);
        let mut dead = now(&memory, 4, false).expect("free");
        assert!(dead.may_keep(true));
        assert!(!now(&memory, 1, false).expect("free").may_keep(true));
        let mut retry = Box::pin(memory.reserve(UNIT, true));
        assert!(retry.as_mut().now_or_never().is_none());
        assert!(now(&memory, 100, false).is_some(), "the largest delivery still fits");
        assert!(dead.may_keep(false) && !dead.may_keep(true), "it is the other one's turn");
        drop(dead);
        assert!(retry.now_or_never().expect("its turn").may_keep(true));
    }

    #[test]
    fn a_reservation_grows_up_to_half_of_the_memory() {
        let memory = Memory::new(8 * UNIT);
        let mut reservation = now(&memory, 1, false).expect("free");
        assert!(reservation.covers(4 * UNIT) && !reservation.covers(4 * UNIT + 1));
        let mut other = now(&memory, 3, false).expect("free");
        let _last = now(&memory, 1, false).expect("free");
        assert!(!other.covers(4 * UNIT) && now(&memory, 1, false).is_none());
    }
}
