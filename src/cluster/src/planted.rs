//! Faults that tests inject, to verify that the test suites detect them. Release builds omit them.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

static IGNORES_LEASES: AtomicBool = AtomicBool::new(false);
static SKIPS_MEMBERSHIP_GUARDS: AtomicBool = AtomicBool::new(false);
static FORGETS_PRIOR_ACKS: AtomicBool = AtomicBool::new(false);
static REFUSES_ONE_IN: AtomicU64 = AtomicU64::new(0);

/// Whether leases never expire.
pub fn ignore_leases(is_planted: bool) {
    IGNORES_LEASES.store(is_planted, Ordering::SeqCst);
}

pub(crate) fn ignores_leases() -> bool {
    IGNORES_LEASES.load(Ordering::SeqCst)
}

/// Whether a removal may lose the majority, and an empty node may evict a running member.
pub fn skip_membership_guards(is_planted: bool) {
    SKIPS_MEMBERSHIP_GUARDS.store(is_planted, Ordering::SeqCst);
}

pub(crate) fn skips_membership_guards() -> bool {
    SKIPS_MEMBERSHIP_GUARDS.load(Ordering::SeqCst)
}

/// Whether restarted nodes ignore what they had acknowledged before.
pub fn forget_prior_acks(is_planted: bool) {
    FORGETS_PRIOR_ACKS.store(is_planted, Ordering::SeqCst);
}

pub(crate) fn forgets_prior_acks() -> bool {
    FORGETS_PRIOR_ACKS.load(Ordering::SeqCst)
}

/// Refuses one in `one_in` proposals and accepts the following ones, as openraft may when a
/// node leads again; 0 refuses none. Works only with a seeded random source.
pub fn refuse_proposals(one_in: u64) {
    REFUSES_ONE_IN.store(one_in, Ordering::SeqCst);
}

/// If the next proposal is refused, after which time.
pub(crate) fn refusal() -> Option<Duration> {
    let one_in = REFUSES_ONE_IN.load(Ordering::SeqCst);
    let drawn = (one_in > 0).then(crate::draws::drawn).flatten()?;
    (drawn % one_in == 0).then(|| Duration::from_millis(drawn / one_in % 30))
}
