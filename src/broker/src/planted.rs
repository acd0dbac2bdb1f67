//! Faults that tests inject, to verify that the test suites detect them. Release builds omit them.

use std::sync::atomic::{AtomicBool, Ordering};

static SKIPS_REPAIR: AtomicBool = AtomicBool::new(false);
static KEEPS_UNFIT_LEADERS: AtomicBool = AtomicBool::new(false);
static PURGES_LOG_FIRST: AtomicBool = AtomicBool::new(false);

/// Whether nodes lead and campaign whatever their condition.
pub fn keep_unfit_leaders(is_planted: bool) {
    KEEPS_UNFIT_LEADERS.store(is_planted, Ordering::SeqCst);
}

pub(crate) fn keeps_unfit_leaders() -> bool {
    KEEPS_UNFIT_LEADERS.load(Ordering::SeqCst)
}

/// Whether cluster members stop at damaged data instead of repairing it.
pub fn skip_repair(is_planted: bool) {
    SKIPS_REPAIR.store(is_planted, Ordering::SeqCst);
}

pub(crate) fn skips_repair() -> bool {
    SKIPS_REPAIR.load(Ordering::SeqCst)
}

/// Whether brokers of this process let the log forget what a checkpoint will hold before that is
/// written.
pub fn purge_log_first(is_planted: bool) {
    PURGES_LOG_FIRST.store(is_planted, Ordering::SeqCst);
}

pub(crate) fn purges_log_first() -> bool {
    PURGES_LOG_FIRST.load(Ordering::SeqCst)
}

static TRUSTS_OWN_CLOCK: AtomicBool = AtomicBool::new(false);

/// Whether leaders of this process take log time from their own clock instead of the majority's.
pub fn trust_own_clock(is_planted: bool) {
    TRUSTS_OWN_CLOCK.store(is_planted, Ordering::SeqCst);
}

pub(crate) fn trusts_own_clock() -> bool {
    TRUSTS_OWN_CLOCK.load(Ordering::SeqCst)
}
