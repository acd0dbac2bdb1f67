//! Recognises what a failover client sends a second time.
//!
//! After a reconnect the client repeats every send that got no response, and every open transaction
//! from its beginning, but without its acknowledgements. Two kinds of notes in the client's lasting
//! session tell such repeats from new work, also under a new leader:
//!
//! - Each producer's highest sequence ([`super::producer_audit`]).
//! - The command id of the last XA start. A repeated XA transaction must not be prepared: it lacks
//!   its acknowledgements, or it has been committed already.

use std::collections::HashSet;
use std::time::Duration;

use isthmus_contract::Command as BrokerCommand;
use isthmus_model::{Note, Time, Token, TransactOp, TransactionId};

use super::OpenWireSession;
use super::answers::Wait;
use super::producer_audit::ProducerAudit;
use crate::codec::{ConnectionInfo, Message, Request, TransactionRef};

/// How long the notes wait for a client that has lost its connection, in milliseconds.
const KEPT_MS: u64 = 10 * 60 * 1000;

/// How long after a reconnect command ids are compared. They wrap around.
const REPEATS_WITHIN: Duration = Duration::from_secs(600);

/// How long after a reconnect a client may still be repeating its open transactions.
const REPLAY_WITHIN: Duration = Duration::from_secs(10);

const XA_KEY: &[u8] = b"xa";

/// Whose command IDs those are. An earlier process may have had the same client ID.
const XA_OWNER_KEY: &[u8] = b"xa-connection";

/// The transaction that stores messages together with their notes.
pub(super) const NOTED: TransactionId = TransactionId(0);

#[derive(Default)]
pub(super) struct Failover {
    /// Whether the client uses the failover transport.
    pub(super) is_used: bool,
    pub(super) reconnects: bool,
    pub(super) audit: ProducerAudit,
    /// The id of the last XA start before the reconnect, and until when it counts.
    started_before: Option<(i32, Time)>,
    started_last: Option<i32>,
    replays_until: Time,
    /// The JMS sessions with consumers that have sent in an XA transaction until then.
    resumed: HashSet<i64>,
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

    /// Whether an XA start was answered before the reconnect.
    pub(super) fn is_repeated(&self, start: Request, now: Time) -> bool {
        self.started_before.is_some_and(|(id, until)| now < until && id.wrapping_sub(start.id) >= 0)
    }
}

impl OpenWireSession {
    pub(super) fn restore_notes(&mut self, notes: &[Note]) {
        let failover = &mut self.failover;
        let owner = notes.iter().find(|note| *note.key == *XA_OWNER_KEY);
        let is_own =
            owner.is_none_or(|it| it.value.as_deref() == Some(self.peer.connection_id.as_bytes()));
        for Note { key, value } in notes {
            let (key, value) = (&**key, value.as_deref().unwrap_or_default());
            failover.audit.restore(key, value);
            if is_own && let (XA_KEY, Ok(id)) = (key, value.try_into().map(i32::from_be_bytes)) {
                failover.started_before = Some((id, self.now + REPEATS_WITHIN));
                failover.started_last = Some(id);
            }
        }
        if failover.reconnects {
            failover.replays_until = self.now + REPLAY_WITHIN;
        }
        if failover.is_used {
            let (token, op) = (Token::SILENT, TransactOp::Begin);
            self.commands.push_back(BrokerCommand::Transact { token, transaction: NOTED, op });
        }
    }

    /// A start that was lost with the connection has no note. So a worker's first XA transaction
    /// after a reconnect must have an acknowledgement, or it could commit its result twice.
    #[inline]
    pub(super) fn watch_for_replay(&mut self, message: &Message<'_>) {
        let session = message.id.producer.session;
        if self.now < self.failover.replays_until
            && let Some(name @ TransactionRef::Xa(_)) = &message.transaction
            && self
                .consumers
                .by_id
                .range((session, i64::MIN)..=(session, i64::MAX))
                .next()
                .is_some()
            && self.failover.resumed.insert(session)
            && let Some(open) = self.transactions.open.get_mut(name)
        {
            open.needs_acknowledgement = true;
        }
    }

    pub(super) fn write_notes(&mut self, wait: Wait, notes: Vec<Note>) {
        self.ask(wait, |token| BrokerCommand::Note { token, notes, of: None, transaction: None });
    }

    /// Responds to an XA start, once a repeat of it would be recognised.
    pub(super) fn respond_to_start(&mut self, start: Request) {
        if !self.failover.is_used {
            return self.respond(start);
        }
        // The threads of a client may send their commands in another order than they numbered them.
        let later = self.failover.started_last.filter(|last| last.wrapping_sub(start.id) > 0);
        let last = later.unwrap_or(start.id);
        let mut notes = vec![note(XA_KEY, Some(&last.to_be_bytes()))];
        if self.failover.started_last.replace(last).is_none() {
            notes.push(note(XA_OWNER_KEY, Some(self.peer.connection_id.as_bytes())));
        }
        self.write_notes(Wait::Respond(start), notes);
    }
}
