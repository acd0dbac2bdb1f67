//! A queue's own delivery delay, which applies to the publishers of every protocol.

use isthmus_model::{QueueId, Sequence, Table, Time, Value};

use super::Queues;
use super::queue::Queue;
use crate::dispatcher::turn::Turn;
use crate::leases::{Lease, LeasedRun};

/// The attribute with the delay: seconds, as text.
const DELAY_SECONDS: &str = "DelaySeconds";

/// The delay that attributes set, in milliseconds.
pub(super) fn delay_ms_of(set: &Table) -> Option<u32> {
    let seconds: u32 = set.get(DELAY_SECONDS).and_then(Value::as_str)?.parse().ok()?;
    Some(seconds.saturating_mul(1_000))
}

/// The lease of a message that is delayed by `ms` milliseconds from `now`; `None` for no delay.
pub(crate) fn delay_lease(now: Time, ms: u32) -> Option<Lease> {
    (ms > 0).then(|| Lease::of_nobody(end_of_delay(now, ms.into()), false))
}

/// The end of a lease of `ms` milliseconds that nobody has taken. It may be a hundredth later, so that
/// messages which are sent one by one end together: ten million delayed ones are some thousand runs.
fn end_of_delay(now: Time, ms: u64) -> Time {
    let step = 1 << (ms / 128).clamp(1, 1024).ilog2();
    let end = now.as_millis().saturating_add(ms).saturating_add(1);
    Time::from_millis(end.div_ceil(step).saturating_mul(step))
}

/// A change of the delay of a queue with strict groups. It applies to waiting messages too, or they
/// would block their groups for the old delay.
#[derive(Debug)]
pub(crate) struct DelayChange {
    pub(super) queue: QueueId,
    /// Messages before this sequence have the old delay.
    pub(super) below: Sequence,
    pub(super) by_ms: i64,
}

impl Queue {
    /// Its delivery delay in milliseconds, if one was set.
    #[inline]
    pub(crate) fn delay_ms(&self) -> Option<u32> {
        self.rare()?.delay_ms
    }
}

impl Queues {
    /// Moves the end of running delays. Messages of the same second share a run, so there are few.
    pub(crate) fn shift_delays(&mut self, turn: &mut Turn, change: &DelayChange) {
        let DelayChange { queue: id, below, by_ms } = *change;
        let mut at = 0;
        while let Some(leased) = self.table.get_mut(&id).and_then(|queue| queue.leased_if_any())
            && let Some(run) = leased.hidden.next_from(at).filter(|run| run.first < below)
        {
            at = run.end().min(below);
            if run.lease == Lease::of_nobody(run.lease.until, false) {
                let (first, len) = (run.first, at - run.first);
                leased.hidden.take_out(first, len);
                let until_ms = run.lease.until.as_millis().saturating_add_signed(by_ms);
                let lease = Lease::of_nobody(Time::from_millis(until_ms), false);
                self.hide(turn, id, LeasedRun { first, len, lease });
            }
        }
        self.mark_dirty(id);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn delays_end_in_their_time_or_a_little_later() {
        let now = Time(1_234_567_890_123);
        for ms in [1, 5, 127, 1000, 30_000, 900_000, 100_000_000] {
            let late = end_of_delay(now, ms).since(now + Duration::from_millis(ms));
            assert!(late.as_millis() as u64 <= 1 + (ms / 64).min(1024), "{ms} ms, {late:?} late");
            assert!(end_of_delay(now, ms) >= now + Duration::from_millis(ms));
        }
        assert_eq!(
            end_of_delay(now, 900_000),
            end_of_delay(now + Duration::from_millis(9), 900_000)
        );
    }
}
