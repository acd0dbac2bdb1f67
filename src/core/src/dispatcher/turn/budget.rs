//! Limits the work of one turn; the rest is deferred to the next.
//!
//! All clients wait for a turn, so no single operation may take more than a few milliseconds of it,
//! even if it expires a million messages or closes a connection with as many consumers.

/// Bytes gathered for the log in one slice of a turn at which the rest is left for the next turn: a
/// million messages that expire at once are not to become one entry, nor one turn.
const BYTES_ENOUGH: u64 = 8 << 20;

/// Steps at which the same is done. A step takes a microsecond or two: a message that is requeued
/// by itself, a consumer that is detached.
const STEPS_ENOUGH: u64 = 1000;

/// Queues that are served in one turn at the most: a message to all subscribers, or a policy for all
/// queues, may give each of a hundred thousand something to do.
const QUEUES_SERVED_MAX: u64 = 1000;

/// How many messages of one queue selective consumers examine per turn. At 1 to 2 µs each, this
/// bounds the latency that scanning a deep backlog adds for other clients.
const LOOKS_OF_QUEUE: u64 = 500;

/// Queues that may be looked through in one turn to their bound.
const QUEUES_LOOKED_THROUGH: u64 = 4;

/// What the current turn has spent. A turn has several slices (timers, queues, unfinished requests),
/// so that none of them can keep the others waiting for ever.
#[derive(Debug)]
pub(crate) struct Budget {
    /// Bytes that the next entry had when the slice began.
    bytes_before: u64,
    /// Steps in this slice.
    steps: u64,
    /// Queues that were served in this turn.
    served: u64,
    /// Messages that were looked at in this turn.
    looks: u64,
    /// How many of one queue these may be.
    pub(crate) looks_of_queue: u64,
}

impl Default for Budget {
    fn default() -> Budget {
        Budget { bytes_before: 0, steps: 0, served: 0, looks: 0, looks_of_queue: LOOKS_OF_QUEUE }
    }
}

impl Budget {
    /// Begins a turn's serving of queues.
    pub(crate) fn begin_serving(&mut self) {
        self.served = 0;
        self.looks = 0;
    }

    /// Counts a queue that is served.
    pub(crate) fn add_served(&mut self) {
        self.served += 1;
    }

    /// Begins a slice; the next entry has `bytes` bytes so far.
    pub(crate) fn begin_slice(&mut self, bytes: u64) {
        self.bytes_before = bytes;
        self.steps = 0;
    }

    /// The next entry begins empty.
    pub(crate) fn entry_taken(&mut self) {
        self.bytes_before = 0;
    }

    /// Counts steps.
    pub(crate) fn add_steps(&mut self, steps: u64) {
        self.steps += steps;
    }

    /// Whether the slice is over, now that the next entry has `bytes` bytes.
    pub(super) fn is_spent(&self, bytes: u64) -> bool {
        bytes - self.bytes_before >= BYTES_ENOUGH || self.steps >= STEPS_ENOUGH
    }

    /// Whether so many more steps were taken than the slice allows that nothing small is let through.
    pub(crate) fn is_overdrawn(&self) -> bool {
        self.steps >= 3 * STEPS_ENOUGH
    }

    /// Counts messages that were looked at.
    pub(crate) fn add_looks(&mut self, looks: u64) {
        self.looks += looks;
    }

    /// Looks so far in this turn.
    pub(crate) fn looks(&self) -> u64 {
        self.looks
    }

    /// Whether queues that are still to be served are left for the next turn.
    pub(crate) fn has_served_enough(&self) -> bool {
        self.served >= QUEUES_SERVED_MAX
            || self.looks >= self.looks_of_queue * QUEUES_LOOKED_THROUGH
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_slice_has_its_own_budget() {
        let mut budget = Budget::default();
        budget.begin_slice(100);
        assert!(!budget.is_spent(BYTES_ENOUGH) && budget.is_spent(BYTES_ENOUGH + 100));
        budget.begin_slice(BYTES_ENOUGH + 100);
        assert!(!budget.is_spent(BYTES_ENOUGH + 100));
        budget.entry_taken();
        assert!(!budget.is_spent(1), "the next entry is a new one");
        budget.add_steps(STEPS_ENOUGH);
        assert!(budget.is_spent(1));
        budget.begin_slice(1);
        assert!(!budget.is_spent(1));
    }
}
