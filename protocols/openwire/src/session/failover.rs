//! Recognises what a failover client sends a second time.
//!
//! After a reconnect the client repeats every send that got no response, and every open transaction
//! from its beginning, but without its acknowledgements. Two kinds of notes in the client's lasting
//! session tell such repeats from new work, also under a new leader:
//!
//! - For each JMS session, its last persistent message, noted in the same log entry. A JMS session
//!   waits for each response, so only that message can be both stored and unanswered.
//! - The command id of the last XA start. A repeated XA transaction must not be prepared: it lacks
//!   its acknowledgements, or it has been committed already.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use isthmus_contract::Command as BrokerCommand;
use isthmus_model::{Note, Time, Token, TransactOp, TransactionId};

use super::OpenWireSession;
use super::answers::Wait;
use crate::codec::{ConnectionInfo, MessageId, Request};

/// How long the notes wait for a client that has lost its connection, in milliseconds.
const KEPT_MS: u64 = 10 * 60 * 1000;

/// How long after a reconnect command ids are compared. They wrap around.
const REPEATS_WITHIN: Duration = Duration::from_secs(600);

const XA_KEY: &[u8] = b"xa";

/// The transaction that stores messages together with their notes.
pub(super) const NOTED: TransactionId = TransactionId(0);

#[derive(Default)]
pub(super) struct Failover {
    /// Whether the client uses the failover transport.
    pub(super) is_used: bool,
    pub(super) reconnects: bool,
    /// The fingerprint of each JMS session's last message before the reconnect.
    stored: HashMap<i64, u64>,
    /// The JMS sessions that have a note.
    noted: HashSet<i64>,
    /// The id of the last XA start before the reconnect, and until when it counts.
    started_before: Option<(i32, Time)>,
    started_last: Option<i32>,
}

fn note(key: &[u8], value: Option<&[u8]>) -> Note {
    Note { key: key.into(), value: value.map(Into::into) }
}

impl Failover {
    pub(super) fn connect(&mut self, info: &ConnectionInfo<'_>) {
        let (is_used, reconnects) = (info.fault_tolerant || info.reconnects, info.reconnects);
        *self = Failover { is_used, reconnects, ..Failover::default() };
    }

    pub(super) fn expiry_ms(&self) -> u64 {
        if self.is_used { KEPT_MS } else { 0 }
    }

    /// Whether the message was stored before the reconnect.
    #[inline]
    pub(super) fn is_stored(&self, id: &MessageId<'_>) -> bool {
        self.stored.get(&id.producer.session).is_some_and(|last| *last == id.fingerprint())
    }

    /// The note for the last message of a JMS session.
    pub(super) fn note_of(&mut self, session: i64, fingerprint: u64) -> Note {
        self.noted.insert(session);
        note(&session.to_be_bytes(), Some(&fingerprint.to_be_bytes()))
    }

    /// Whether an XA start was answered before the reconnect.
    pub(super) fn is_repeated(&self, start: Request, now: Time) -> bool {
        self.started_before.is_some_and(|(id, until)| now < until && id.wrapping_sub(start.id) >= 0)
    }
}

impl OpenWireSession {
    pub(super) fn restore_notes(&mut self, notes: &[Note]) {
        let failover = &mut self.failover;
        for Note { key, value } in notes {
            let (key, value) = (&**key, value.as_deref().unwrap_or_default());
            if let (Ok(session), Ok(fingerprint)) = (key.try_into(), value.try_into()) {
                failover
                    .stored
                    .insert(i64::from_be_bytes(session), u64::from_be_bytes(fingerprint));
            } else if let (XA_KEY, Ok(id)) = (key, value.try_into().map(i32::from_be_bytes)) {
                failover.started_before = Some((id, self.now + REPEATS_WITHIN));
                failover.started_last = Some(id);
            }
        }
        failover.noted.extend(failover.stored.keys());
        if failover.is_used {
            let (token, op) = (Token::SILENT, TransactOp::Begin);
            self.commands.push_back(BrokerCommand::Transact { token, transaction: NOTED, op });
        }
    }

    pub(super) fn forget_sends_of(&mut self, session: i64) {
        if self.failover.noted.remove(&session) {
            let notes = vec![note(&session.to_be_bytes(), None)];
            self.ask(Wait::Nothing, |token| BrokerCommand::Note {
                token,
                notes,
                of: None,
                transaction: None,
            });
        }
    }

    /// Responds to an XA start, once a repeat of it would be recognised.
    pub(super) fn respond_to_start(&mut self, start: Request) {
        if !self.failover.is_used {
            return self.respond(start);
        }
        // The threads of a client may send their commands in another order than they numbered them.
        let later = self.failover.started_last.filter(|last| last.wrapping_sub(start.id) > 0);
        let last = self.failover.started_last.insert(later.unwrap_or(start.id));
        let notes = vec![note(XA_KEY, Some(&last.to_be_bytes()))];
        self.ask(Wait::Respond(start), |token| BrokerCommand::Note {
            token,
            notes,
            of: None,
            transaction: None,
        });
    }
}
