//! Commands about persistent sessions. Opening or ending one may end another connection.

use std::sync::Arc;

use isthmus_model::presence::Disconnect;
use isthmus_model::{
    CloseReason, CommandError, Event, IfOpen, Note, NotesOf, OpenSession, Reply, SessionId, Token,
    TransactionId,
};

use crate::Ledger;
use crate::clients::ClientKey;
use crate::dispatcher::Dispatcher;
use crate::dispatcher::clients::{CloseOptions, check_sizes};

impl Dispatcher {
    /// Opens the persistent session of a client.
    pub(super) fn open_client(&mut self, ledger: &Ledger, id: SessionId, open: &OpenSession) {
        let token = open.token;
        let mark = self.turn.proposals.mark();
        match self.try_open_client(ledger, id, open) {
            Ok((reply, waits)) => {
                self.sessions.follow_facts_since(&self.turn, mark, id);
                if waits {
                    // The notes of the connection before may not be committed yet, nor its requeued
                    // deliveries.
                    self.sessions.answer_committed(&mut self.turn, id, token, Ok(reply));
                } else {
                    self.sessions.answer_since(&mut self.turn, mark, id, token, Ok(reply));
                }
                // Last, so that the client does not wait for the event to be stored.
                self.report_client_id(ledger, id);
            }
            Err(error) => self.sessions.answer(&mut self.turn, id, token, Err(error)),
        }
    }

    /// Returns the answer, and whether it must wait for what other connections have done.
    fn try_open_client(
        &mut self,
        ledger: &Ledger,
        id: SessionId,
        open: &OpenSession,
    ) -> Result<(Reply, bool), CommandError> {
        let vhost = self.sessions.vhost_of(id)?;
        let Some(session) = self.sessions.get(id) else {
            return Err(CommandError::Invalid("the session is over".into()));
        };
        if session.client.is_some() {
            let text = "a persistent session is already open";
            return Err(CommandError::Invalid(text.into()));
        }
        if open.will.as_ref().is_some_and(|will| will.batch.records.len() != 1) {
            return Err(CommandError::Invalid("a will is one message".into()));
        }
        let user = Arc::clone(&session.user);
        let key = ClientKey { vhost, client: Arc::clone(&open.client) };
        // It may have expired without its timer having run yet.
        self.client_manager().check_client(&key);
        let key = match &open.if_open {
            IfOpen::TakeOverInTemplate(template) => {
                self.client_manager().session_of_device(key, &user, template)
            }
            _ => key,
        };
        let was_leaving = self.finish_departure_of(ledger, &key);
        self.replace_orphaned_session(ledger, &key, &user);
        self.client_manager().check_owner(id, &key, &user)?;
        if open.expiry_ms > 0 {
            self.client_manager().check_new_session(&key, &user)?;
        }
        let holder = self.clients.connection_of(&key);
        if let Some(holder) = holder {
            self.clients.check_takeover(&key, &open.if_open)?;
            self.report_disconnect(ledger, holder, Disconnect::Broker(CloseReason::TakenOver));
            self.sessions.tell(holder, Event::Closed(CloseReason::TakenOver));
            self.replace_session(ledger, holder);
        }
        let waits =
            was_leaving || holder.is_some() || self.clients.persistent().get(&key).is_some();
        Ok((self.client_manager().begin_client(id, key, user, open), waits))
    }

    /// Cleans up the client's last connection if that has ended: its exclusive queues and consumers
    /// would be in the way of the next one. Returns whether there was one.
    fn finish_departure_of(&mut self, ledger: &Ledger, key: &ClientKey) -> bool {
        let has_left = |id: &SessionId| self.sessions.get(*id).is_some_and(|s| s.has_left);
        let Some(holder) = self.clients.connection_of(key).filter(has_left) else {
            return false;
        };
        self.replace_session(ledger, holder);
        true
    }

    /// Closes the persistent session of a client that says goodbye. If the connection ends with that, the
    /// session stays open until the connection is cleaned up, so that the next one finds it.
    pub(super) fn close_client(
        &mut self,
        ledger: &Ledger,
        id: SessionId,
        token: Token,
        options: CloseOptions,
        is_last: bool,
    ) {
        if let Err(error) = self.clients.check_expiry(&self.sessions, id, options.expiry_ms) {
            return self.sessions.answer(&mut self.turn, id, token, Err(error));
        }
        if is_last {
            self.sessions.answer(&mut self.turn, id, token, Ok(Reply::Ok));
            self.report_disconnect(ledger, id, Disconnect::Normal);
            return self.leave(ledger, id, options);
        }
        let mark = self.turn.proposals.mark();
        if let Some(client) = self.sessions.get_mut(id).and_then(|session| session.client.take()) {
            self.client_manager().client_disconnected(&client, options);
        }
        self.sessions.follow_facts_since(&self.turn, mark, id);
        self.sessions.answer_since(&mut self.turn, mark, id, token, Ok(Reply::Ok));
    }

    /// Closes the connection of a session that is about to be ended.
    pub(crate) fn force_close(&mut self, ledger: &Ledger, holder: SessionId) {
        self.report_disconnect(ledger, holder, Disconnect::Broker(CloseReason::Forced));
        self.sessions.tell(holder, Event::Closed(CloseReason::Forced));
        self.replace_session(ledger, holder);
    }

    /// Ends the session of a client for an operator, and the connection that has it open.
    pub(super) fn end_session_of(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        token: Token,
        key: &ClientKey,
    ) {
        let holder = self.clients.connection_of(key);
        if let Some(holder) = holder {
            self.force_close(ledger, holder);
        }
        let result = if holder.is_some() || self.clients.persistent().get(key).is_some() {
            self.client_manager().end_client(key, true);
            Ok(Reply::Ok)
        } else {
            let ClientKey { vhost, client } = key;
            Err(CommandError::NotFound(format!("no session '{client}' in vhost '{vhost}'")))
        };
        self.sessions.answer_committed(&mut self.turn, session, token, result);
    }

    /// Keeps notes in the persistent session of a connection, at once or with a transaction.
    pub(super) fn note(
        &mut self,
        id: SessionId,
        token: Token,
        notes: Vec<Note>,
        of: Option<NotesOf>,
        transaction: Option<TransactionId>,
    ) {
        let mark = self.turn.proposals.mark();
        let result = check_sizes(&notes).and_then(|()| match transaction {
            Some(transaction) => {
                self.sessions.open_client_of(id)?;
                self.sessions.transaction(id, transaction)?.note(notes, of)
            }
            None if of.is_some() => Err(CommandError::Invalid(
                "notes about messages belong to the transaction of these".to_owned(),
            )),
            None => {
                self.clients.check_notes(&self.sessions, id, &notes)?;
                self.clients.note_now(&mut self.turn, &mut self.sessions, id, notes);
                Ok(())
            }
        });
        self.sessions.answer_since(&mut self.turn, mark, id, token, result.map(|()| Reply::Ok));
    }
}
