//! Sessions that take messages from a queue without being its consumers. Only metrics use this.

use isthmus_model::{IdMap, SessionId, Time};

/// The table is not pruned below this size.
const PRUNED_FROM: usize = 16;

/// The sessions that poll one queue.
#[derive(Debug, Default)]
pub(crate) struct Pollers {
    /// Until when each session counts, in monotonic time.
    until: IdMap<SessionId, Time>,
    /// The table's size after it was last pruned.
    pruned_len: usize,
    /// Requests that ended without a message.
    pub(crate) empty_takes: u64,
}

impl Pollers {
    /// Counts `session` until `until`. `is_active` says which entries still count.
    pub(crate) fn note(
        &mut self,
        session: SessionId,
        until: Time,
        is_active: impl Fn(SessionId, Time) -> bool,
    ) {
        self.until.insert(session, until);
        // Pruning each time the table doubles keeps the cost per request constant.
        if self.until.len() > PRUNED_FROM.max(2 * self.pruned_len) {
            self.until.retain(|session, until| is_active(*session, *until));
            self.pruned_len = self.until.len();
        }
    }

    /// How many sessions still count.
    pub(crate) fn count(&self, is_active: impl Fn(SessionId, Time) -> bool) -> usize {
        self.until.iter().filter(|(session, until)| is_active(**session, **until)).count()
    }
}
