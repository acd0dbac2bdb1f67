//! Faults that tests inject, to verify that the test suites detect them. Release builds omit them.

use std::sync::atomic::{AtomicBool, Ordering};

static SAYS_TOO_EARLY: AtomicBool = AtomicBool::new(false);
static IGNORES_POSITIONS: AtomicBool = AtomicBool::new(false);
static FORGETS_THE_ABSENT: AtomicBool = AtomicBool::new(false);
static FORGETS_LEASES: AtomicBool = AtomicBool::new(false);
static OPENS_GROUPS_TWICE: AtomicBool = AtomicBool::new(false);
static ABANDONS_FAN_OUTS: AtomicBool = AtomicBool::new(false);
static FORGETS_FAILURES: AtomicBool = AtomicBool::new(false);

/// Whether dispatchers of this process answer when an entry is proposed instead of when it is
/// committed.
pub fn say_too_early(is_planted: bool) {
    SAYS_TOO_EARLY.store(is_planted, Ordering::SeqCst);
}

pub(crate) fn says_too_early() -> bool {
    SAYS_TOO_EARLY.load(Ordering::SeqCst)
}

/// Whether ledgers of this process apply void entries, too.
pub fn ignore_positions(is_planted: bool) {
    IGNORES_POSITIONS.store(is_planted, Ordering::SeqCst);
}

pub(crate) fn ignores_positions() -> bool {
    IGNORES_POSITIONS.load(Ordering::SeqCst)
}

/// Whether leaders of this process begin a format although the log does not say of every member that it
/// reads it.
pub fn forget_the_absent(is_planted: bool) {
    FORGETS_THE_ABSENT.store(is_planted, Ordering::SeqCst);
}

pub(crate) fn forgets_the_absent() -> bool {
    FORGETS_THE_ABSENT.load(Ordering::SeqCst)
}

/// Makes the leaders in this process skip logging leases.
pub fn forget_leases(is_planted: bool) {
    FORGETS_LEASES.store(is_planted, Ordering::SeqCst);
}

pub(crate) fn forgets_leases() -> bool {
    FORGETS_LEASES.load(Ordering::SeqCst)
}

/// Whether leaders of this process give out messages of a strict group whose earlier ones are away.
pub fn open_groups_twice(is_planted: bool) {
    OPENS_GROUPS_TWICE.store(is_planted, Ordering::SeqCst);
}

pub(crate) fn opens_groups_twice() -> bool {
    OPENS_GROUPS_TWICE.load(Ordering::SeqCst)
}

/// Makes the leaders in this process ignore the unfinished fan-outs of earlier terms.
pub fn abandon_fan_outs(is_planted: bool) {
    ABANDONS_FAN_OUTS.store(is_planted, Ordering::SeqCst);
}

pub(crate) fn abandons_fan_outs() -> bool {
    ABANDONS_FAN_OUTS.load(Ordering::SeqCst)
}

/// Whether ledgers of this process do not count failed deliveries.
pub fn forget_failures(is_planted: bool) {
    FORGETS_FAILURES.store(is_planted, Ordering::SeqCst);
}

pub(crate) fn forgets_failures() -> bool {
    FORGETS_FAILURES.load(Ordering::SeqCst)
}
