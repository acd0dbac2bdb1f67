//! The leader's lease: how long a leader may act as one.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

/// A leader may act only while no other leader can have been elected. After a follower answers the
/// leader, it votes for nobody else for some time. So the lease starts when the latest request that
/// a majority has acknowledged was sent, and lasts for that time.
///
/// A margin makes it shorter: clocks of different nodes run at slightly different speeds, and the
/// results of a decision take a moment to leave the node.
#[derive(Debug)]
pub struct Lease {
    /// The other times count from here.
    start: Instant,
    /// How long the lease lasts.
    term: Duration,
    /// When the lease expires, in nanoseconds since `start`: 0 if it does not hold, `u64::MAX` if
    /// it holds for as long as the node leads.
    until: AtomicU64,
    /// The consensus term in which this leader gave up leadership; 0 if none. The member that it
    /// asked to lead may be elected at once, whatever the lease says.
    given_up: AtomicU64,
    /// Notified when leadership was given up.
    pub(super) changed: Notify,
    /// How long the machine has been suspended in total, as of the last renewal, in nanoseconds.
    slept: AtomicU64,
    /// When the last suspension was noticed, in nanoseconds since `start`. Acknowledgements from
    /// before do not count: on the clocks of the other nodes they are older.
    woke: AtomicU64,
}

/// The lease is shorter by a hundredth, for differences between clocks, and by this much, for
/// results on their way out.
const MARGIN: Duration = Duration::from_millis(20);

/// The machine was suspended if the difference between its two clocks grew by more than this.
const ASLEEP: Duration = Duration::from_millis(10);

impl Lease {
    /// A lease that does not hold yet.
    pub(super) fn new(term: Duration) -> Lease {
        Lease {
            start: Instant::now(),
            term: term.saturating_sub(term / 100 + MARGIN),
            until: AtomicU64::new(0),
            given_up: AtomicU64::new(0),
            changed: Notify::new(),
            slept: AtomicU64::new(slept()),
            woke: AtomicU64::new(0),
        }
    }

    /// Ends the lease of this leader of `term`, which is about to ask another member to lead.
    pub(super) fn give_up(&self, term: u64) {
        self.given_up.store(term, Ordering::Release);
        self.until.store(0, Ordering::Release);
        self.changed.notify_one();
    }

    /// Whether this member gave up leadership in `term`.
    pub(super) fn is_given_up(&self, term: u64) -> bool {
        self.given_up.load(Ordering::Acquire) == term
    }

    /// Makes the lease permanent: this leader is the only voter, so nobody else can be elected.
    pub(super) fn keep(&self) {
        self.until.store(u64::MAX, Ordering::Release);
    }

    /// Renews the lease of a leader. A majority has acknowledged a request sent at `acknowledged`;
    /// `None` if there is none or this member does not lead.
    pub(super) fn renew(&self, acknowledged: Option<Instant>) {
        self.renew_at(acknowledged, slept());
    }

    /// As [`Lease::renew`], after the machine was suspended for `slept` in total. Only one task may
    /// call this.
    fn renew_at(&self, acknowledged: Option<Instant>, slept: u64) {
        if is_asleep(self.slept.swap(slept, Ordering::Relaxed), slept) {
            self.woke.store(nanos(self.start.elapsed()), Ordering::Relaxed);
        }
        let woke = self.start + Duration::from_nanos(self.woke.load(Ordering::Relaxed));
        let until = acknowledged
            .filter(|at| *at >= woke)
            .map_or(0, |at| nanos((at + self.term).saturating_duration_since(self.start)));
        self.until.store(until, Ordering::Release);
    }

    /// Whether the lease holds now.
    #[must_use]
    pub fn holds(&self) -> bool {
        let until = self.until.load(Ordering::Acquire);
        #[cfg(debug_assertions)]
        if crate::planted::ignores_leases() && until > 0 {
            return true;
        }
        if until == u64::MAX {
            return true;
        }
        let now = self.start.elapsed().as_nanos();
        now < u128::from(until) && !is_asleep(self.slept.load(Ordering::Relaxed), slept())
    }
}

/// Whether the machine was suspended between two values of [`slept`].
fn is_asleep(before: u64, now: u64) -> bool {
    before.abs_diff(now) >= ASLEEP.as_nanos() as u64
}

/// A time in nanoseconds, below `u64::MAX`, which means "always".
fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX - 1)
}

/// How long the machine has been suspended since it booted, in nanoseconds.
fn slept() -> u64 {
    nanos(isthmus_platform::time_suspended())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn lease_expires_after_its_term() {
        let lease = Lease::new(Duration::from_secs(1));
        assert!(!lease.holds(), "nobody has acknowledged the leader yet");
        lease.renew(Some(Instant::now()));
        assert!(lease.holds());
        tokio::time::advance(Duration::from_millis(969)).await;
        assert!(lease.holds());
        tokio::time::advance(Duration::from_millis(2)).await;
        assert!(!lease.holds(), "it must expire before the others may vote again");
        lease.renew(Some(Instant::now()));
        assert!(lease.holds());
        lease.renew(None);
        assert!(!lease.holds(), "the node no longer leads");
        lease.keep();
        tokio::time::advance(Duration::from_secs(3600)).await;
        assert!(lease.holds(), "nobody else can lead");
        lease.renew(Some(Instant::now()));
        tokio::time::advance(Duration::from_secs(1)).await;
        assert!(!lease.holds(), "there are others now");
    }

    #[tokio::test(start_paused = true)]
    async fn suspend_ends_the_lease() {
        let lease = Lease::new(Duration::from_secs(1));
        let before = Instant::now();
        let clocks = slept();
        lease.renew_at(Some(before), clocks);
        assert!(lease.holds());
        // Ten seconds of suspension, which this clock does not show.
        let after = clocks + Duration::from_secs(10).as_nanos() as u64;
        tokio::time::advance(Duration::from_millis(1)).await;
        for _ in 0..2 {
            lease.renew_at(Some(before), after);
            assert_eq!(lease.until.load(Ordering::Relaxed), 0, "old acknowledgements do not count");
        }
        lease.renew_at(Some(Instant::now()), after);
        assert!(lease.until.load(Ordering::Relaxed) > 0, "new acknowledgements count");
    }
}
