//! Transactions of one connection, and two-phase transactions.
//!
//! [`Transactions`] owns the branches of two-phase transactions and the memory limit of both kinds; the
//! open transactions of a connection are kept in its session. A commit publishes, settles and keeps
//! notes, so [`Coordinator`] borrows what ingress and delivery do, and the persistent sessions.

mod local;
mod memory;
mod two_phase;

use std::iter::repeat;
use std::sync::Arc;

use isthmus_model::{Batch, SessionId};

use self::memory::TransactionMemory;
use self::two_phase::TwoPhase;
use super::clients::ClientSessions;
use super::consumers::Consumers;
use super::queues::Queues;
use super::routing::Routing;
use super::sessions::Sessions;
use super::stats::Stats;
use super::topology::Catalog;
use super::turn::Turn;
use crate::Ledger;

pub(crate) use self::local::SessionTransactions;

/// The branches of two-phase transactions, and the memory limit of all transactions.
pub(crate) struct Transactions {
    two_phase: TwoPhase,
    memory: Arc<TransactionMemory>,
}

/// Commits, prepares and rolls back transactions.
pub(crate) struct Coordinator<'a> {
    pub(crate) turn: &'a mut Turn,
    pub(crate) queues: &'a mut Queues,
    pub(crate) stats: &'a mut Stats,
    pub(crate) catalog: &'a mut Catalog,
    pub(crate) routing: &'a mut Routing,
    pub(crate) sessions: &'a mut Sessions,
    pub(crate) consumers: &'a mut Consumers,
    pub(crate) clients: &'a mut ClientSessions,
    pub(crate) transactions: &'a mut Transactions,
}

impl Transactions {
    /// The prepared branches at the beginning of a term. All transactions may take `bytes_max` of memory.
    pub(crate) fn recover(ledger: &Ledger, bytes_max: u64) -> Transactions {
        let memory = TransactionMemory::new(bytes_max);
        Transactions { two_phase: TwoPhase::recover(ledger, &memory), memory }
    }

    /// What all open and prepared transactions publish, and in which virtual host.
    pub(crate) fn batches<'t>(
        &'t self,
        sessions: &'t Sessions,
    ) -> impl Iterator<Item = (&'t Arc<str>, &'t Arc<Batch>)> {
        let local = sessions.iter().filter_map(|session| {
            Some(repeat(&session.vhost).zip(session.transactions.as_ref()?.batches()))
        });
        local.flatten().chain(self.two_phase.batches())
    }

    /// See [`TwoPhase::stored_bytes_in`].
    pub(crate) fn prepared_bytes(&self, vhost: &Arc<str>) -> u64 {
        self.two_phase.stored_bytes_in(vhost)
    }

    /// See [`TwoPhase::forget_session`].
    pub(crate) fn forget_session(&mut self, session: SessionId) {
        self.two_phase.forget_session(session);
    }

    pub(crate) fn forget_vhost(&mut self, vhost: &str) {
        self.two_phase.forget_vhost(vhost);
    }
}
