//! Sends responses and events to sessions in order, and only after their cause is committed.
//!
//! Each session tracks the latest log entry that it depends on (`Session::last_entry`): one with an
//! effect that it has caused or observed. Its responses wait until that entry is committed.

use isthmus_model::{CommandError, Event, Reply, SessionId, Token};

use super::{Output, Sessions};
use crate::dispatcher::turn::{Effect, Mark, Turn};

impl Sessions {
    /// Sends an event to a session immediately.
    pub(crate) fn tell(&mut self, session: SessionId, event: Event) {
        self.outputs.push((session, Output::Event(event)));
    }

    /// Lets `effect` happen behind all that `session` has outstanding. If it has nothing, the effect is
    /// returned, to happen at once. It waits for the session's own latest entry and not for the newest of
    /// all, so that what the session does once that is committed cannot overtake it.
    #[must_use]
    pub(crate) fn behind<E: Into<Effect>>(
        &self,
        turn: &mut Turn,
        session: SessionId,
        effect: E,
    ) -> Option<E> {
        let last = self.table.get(&session).map_or(0, |s| s.last_entry);
        turn.proposals.after(last, effect)
    }

    /// `session` follows the next entry if any facts were added to it since `mark`: it has caused
    /// them. Extending the fact of another session counts.
    pub(crate) fn follow_facts_since(&mut self, turn: &Turn, mark: Mark, session: SessionId) {
        if turn.proposals.has_grown_since(mark) {
            self.follow_next_entry(turn, session);
        }
    }

    /// `session` follows the next entry: it has caused a fact of it.
    pub(crate) fn follow_next_entry(&mut self, turn: &Turn, session: SessionId) {
        assert!(turn.proposals.has_facts(), "a session waits for an entry without facts");
        let next = turn.proposals.next_number();
        if let Some(session) = self.table.get_mut(&session) {
            session.last_entry = next;
        }
    }

    /// Makes `session` depend on the newest entry, because it may have seen uncommitted state.
    pub(crate) fn follow_newest_entry(&mut self, turn: &Turn, session: SessionId) {
        if let Some(session) = self.table.get_mut(&session) {
            session.last_entry = session.last_entry.max(turn.proposals.newest_number());
        }
    }

    /// Answers a request: behind what the session has outstanding, at once if it has nothing.
    pub(crate) fn answer(
        &mut self,
        turn: &mut Turn,
        session: SessionId,
        token: Token,
        result: Result<Reply, CommandError>,
    ) {
        if token == Token::SILENT && result.is_ok() {
            return;
        }
        self.tell_in_order(turn, session, Event::Done { token, result });
    }

    /// Sends an event behind the answers that the session has outstanding.
    #[inline]
    pub(crate) fn tell_in_order(&mut self, turn: &mut Turn, session: SessionId, event: Event) {
        let tell = Effect::Tell { session, event };
        if let Some(Effect::Tell { session, event }) = self.behind(turn, session, tell) {
            self.tell(session, event);
        }
    }

    /// Answers a request once the facts that it has caused since `mark`, if any, are committed.
    pub(crate) fn answer_since(
        &mut self,
        turn: &mut Turn,
        mark: Mark,
        session: SessionId,
        token: Token,
        result: Result<Reply, CommandError>,
    ) {
        if turn.proposals.has_grown_since(mark) {
            self.answer_committed(turn, session, token, result);
        } else {
            self.answer(turn, session, token, result);
        }
    }

    /// Responds to a request once the pending facts of all sessions are committed.
    pub(crate) fn answer_committed(
        &mut self,
        turn: &mut Turn,
        session: SessionId,
        token: Token,
        result: Result<Reply, CommandError>,
    ) {
        if token == Token::SILENT && result.is_ok() {
            return;
        }
        self.follow_newest_entry(turn, session);
        self.answer(turn, session, token, result);
    }
}
