//! Times log entries from their proposal until they are applied.

use std::collections::VecDeque;
use std::time::Duration;

use isthmus_storage::Threads;
use parking_lot::Mutex;

use crate::durations::Durations;

pub(crate) struct CommitMonitor {
    threads: Threads,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// When each entry in flight was proposed, and its size in bytes.
    in_flight: VecDeque<(Duration, u64)>,
    last_commit: Duration,
    durations: Durations,
}

impl CommitMonitor {
    pub(super) fn new(threads: Threads) -> CommitMonitor {
        CommitMonitor { threads, state: Mutex::default() }
    }

    pub(crate) fn proposed(&self, bytes: u64) {
        let now = self.threads.uptime();
        self.state.lock().in_flight.push_back((now, bytes));
    }

    /// The oldest entry in flight was committed.
    pub(crate) fn committed(&self) {
        let now = self.threads.uptime();
        let mut state = self.state.lock();
        if let Some((proposed, _)) = state.in_flight.pop_front() {
            state.durations.add(now.saturating_sub(proposed));
            state.last_commit = now;
        }
    }

    /// Forgets the entries in flight, when a term begins or ends.
    pub(crate) fn reset(&self) {
        self.state.lock().in_flight.clear();
    }

    pub(crate) fn durations(&self) -> Durations {
        self.state.lock().durations
    }

    /// Whether entries are waiting and none was committed for `timeout`. Large entries get an
    /// additional second per MB.
    pub(super) fn is_stalled(&self, timeout: Duration) -> bool {
        let now = self.threads.uptime();
        let state = self.state.lock();
        let Some((proposed, _)) = state.in_flight.front() else { return false };
        let largest = state.in_flight.iter().map(|(_, bytes)| *bytes).max().unwrap_or(0);
        now >= state.last_commit.max(*proposed) + timeout + Duration::from_micros(largest)
    }
}
