//! Sessions whose first request was begun and continues in a later turn.

use std::collections::BTreeMap;

use isthmus_model::{IdMap, SessionId};

/// The sessions with a suspended request, without duplicates.
#[derive(Debug, Default)]
pub(crate) struct Suspended {
    /// Those that continue with the next turn.
    next_turn: Vec<SessionId>,
    /// Those that continue once their pages are in memory.
    lacking_pages: Vec<SessionId>,
    /// Those that reject messages and wait until these may be moved, in the order in which they came.
    movers: BTreeMap<u64, SessionId>,
    /// The position of each in `movers`.
    positions: IdMap<SessionId, u64>,
    next_position: u64,
}

impl Suspended {
    pub(crate) fn add(&mut self, session: SessionId, lacks_pages: bool) {
        match lacks_pages {
            true => self.lacking_pages.push(session),
            false => self.next_turn.push(session),
        }
    }

    /// Whether a turn has none to continue with.
    pub(crate) fn is_empty(&self) -> bool {
        self.next_turn.is_empty() && self.lacking_pages.is_empty()
    }

    /// Removes and returns them. Those waiting for pages come first, so that the longest waiter
    /// gets its pages.
    pub(crate) fn take(&mut self) -> Vec<SessionId> {
        let mut sessions = std::mem::take(&mut self.lacking_pages);
        sessions.append(&mut self.next_turn);
        sessions
    }

    /// Whether another turn has something to do at once. What lacks pages waits while any are being
    /// read: each brings a turn of its own.
    pub(crate) fn is_due(&self, is_reading_pages: bool) -> bool {
        !self.next_turn.is_empty() || (!self.lacking_pages.is_empty() && !is_reading_pages)
    }

    /// Adds a session that continues once messages may be moved.
    pub(super) fn add_mover(&mut self, session: SessionId) {
        self.movers.insert(self.next_position, session);
        self.positions.insert(session, self.next_position);
        self.next_position += 1;
    }

    pub(super) fn waits_to_move(&self, session: SessionId) -> bool {
        self.positions.contains_key(&session)
    }

    /// Lets a session continue that waits to move messages, if it does: its connection has ended, or it
    /// has something else to do first.
    pub(crate) fn end_waiting_to_move(&mut self, session: SessionId) {
        if let Some(position) = self.positions.remove(&session) {
            self.movers.remove(&position);
            self.next_turn.push(session);
        }
    }

    /// Lets all continue that wait to move messages.
    pub(crate) fn wake_movers(&mut self) {
        if !self.movers.is_empty() {
            self.positions.clear();
            self.next_turn.extend(std::mem::take(&mut self.movers).into_values());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_without_their_pages_wait_for_reads() {
        let mut suspended = Suspended::default();
        suspended.add(SessionId(1), true);
        assert!(!suspended.is_due(true) && suspended.is_due(false));
        suspended.add(SessionId(2), false);
        assert!(suspended.is_due(true));
        assert_eq!(suspended.take(), [SessionId(1), SessionId(2)]);
        assert!(suspended.is_empty() && !suspended.is_due(false));
    }
}
