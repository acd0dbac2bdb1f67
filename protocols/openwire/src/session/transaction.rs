//! Local transactions, and what they share with XA.
//!
//! After a rollback the client delivers its messages again by itself. So they stay with their
//! consumer, and are not dispatched again.

use std::collections::{BTreeSet, HashMap, VecDeque};

use isthmus_contract::Command as BrokerCommand;
use isthmus_model::{Outcome, Reply, Token, TransactOp, TransactionId};

use super::OpenWireSession;
use super::answers::{Answer, Wait};
use super::consumer::{Entry, in_runs, returned};
use super::xa::Branch;
use crate::codec::{Request, TransactionOp, TransactionRef};
use crate::fault::{Exception, Fault};

/// The most open transactions of a connection.
pub(super) const TRANSACTIONS_MAX: usize = 1000;

/// A transaction that takes sends and acknowledgements.
pub(super) struct Open {
    pub(super) id: TransactionId,
    /// The deliveries that it acknowledges.
    pub(super) held: Vec<Entry>,
    /// Why it must not be committed.
    pub(super) failure: Option<String>,
    /// Whether a failover client has sent it before.
    pub(super) is_repeated: bool,
    /// Whether a failover client may have lost its acknowledgements.
    pub(super) needs_acknowledgement: bool,
    /// How many XA starts have had no end.
    pub(super) starts: u64,
}

#[derive(Default)]
pub(super) struct Transactions {
    pub(super) open: HashMap<TransactionRef, Open>,
    /// XA transactions between their end and their completion, oldest first.
    pub(super) branches: VecDeque<Branch>,
    /// Ids that can be used again.
    free: Vec<TransactionId>,
}

impl Transactions {
    pub(super) fn id_of(&self, name: &TransactionRef) -> Result<TransactionId, Fault> {
        let not_open = || Exception::IllegalState.with("the message's transaction is not open");
        self.open.get(name).map(|open| open.id).ok_or_else(not_open)
    }

    /// Keeps a transaction from committing, because a part of it has failed.
    pub(super) fn fail(&mut self, name: Option<&TransactionRef>, fault: &Fault) {
        if let Some(open) = name.and_then(|name| self.open.get_mut(name)) {
            open.failure.get_or_insert_with(|| fault.text.clone());
        }
    }

    pub(super) fn fail_if(&mut self, fault: &Fault, is_affected: impl Fn(&Open) -> bool) {
        for open in self.open.values_mut().filter(|open| is_affected(open)) {
            open.failure.get_or_insert_with(|| fault.text.clone());
        }
    }
}

fn rolled_back(why: &str) -> Fault {
    Exception::RolledBack.with(format!("the transaction was rolled back: {why}"))
}

impl OpenWireSession {
    /// Takes a `TransactionInfo`.
    pub(super) fn transact(
        &mut self,
        request: Request,
        name: Option<TransactionRef>,
        op: TransactionOp,
    ) -> Result<(), Fault> {
        match (name, op) {
            (_, TransactionOp::Recover) => self.recover(request),
            (Some(TransactionRef::Xa(xid)), _) => self.transact_xa(request, *xid, op)?,
            (Some(name), TransactionOp::Begin) => {
                self.begin(name)?;
                self.respond(request);
            }
            (Some(name), TransactionOp::CommitOnePhase) => {
                let open =
                    self.end_work(&name, true).ok_or_else(|| rolled_back("it is not open"))?;
                if let Some(why) = open.failure {
                    self.give_back(open.held);
                    return Err(rolled_back(&why));
                }
                let (transaction, op) = (open.id, TransactOp::Commit);
                self.ask(Wait::Committed(request, open.held), |token| BrokerCommand::Transact {
                    token,
                    transaction,
                    op,
                });
            }
            (Some(name), TransactionOp::Rollback) => {
                self.roll_back(&name);
                self.respond(request);
            }
            _ => {
                return Err(Exception::IllegalState
                    .with(format!("{op:?} needs the id of an XA transaction")));
            }
        }
        Ok(())
    }

    /// Opens a transaction, unless it is open.
    pub(super) fn begin(&mut self, name: TransactionRef) -> Result<&mut Open, Fault> {
        let Transactions { open, free, .. } = &mut self.transactions;
        let count = open.len();
        if count >= TRANSACTIONS_MAX {
            return Err(Fault::limit(TRANSACTIONS_MAX, "open transactions"));
        }
        Ok(open.entry(name).or_insert_with(|| {
            // If none is free, the ids from 1 to `count` are in use.
            let id = free.pop().unwrap_or(TransactionId(count as u32 + 1));
            let (token, op) = (Token::SILENT, TransactOp::Begin);
            self.commands.push_back(BrokerCommand::Transact { token, transaction: id, op });
            Open {
                id,
                held: Vec::new(),
                failure: None,
                is_repeated: false,
                needs_acknowledgement: false,
                starts: 0,
            }
        }))
    }

    /// Closes a transaction for more work. If it is to be kept and has not failed, the broker has all
    /// of it afterwards, ready for a commit. Otherwise it is rolled back there.
    pub(super) fn end_work(&mut self, name: &TransactionRef, keep: bool) -> Option<Open> {
        let mut open = self.transactions.open.remove(name)?;
        if open.needs_acknowledgement && open.held.is_empty() {
            open.failure.get_or_insert_with(|| "a failover may have interrupted it".to_owned());
        }
        self.transactions.free.push(open.id);
        for run in open.held.chunk_by(|a, b| a.source == b.source) {
            if let Some(key) = self.consumers.sources.get(&run[0].source).map(|s| s.consumer) {
                self.consumers.all[key].in_transactions -= run.len();
                self.update_credit(key);
            }
        }
        let (token, transaction) = (Token::SILENT, open.id);
        if !keep || open.failure.is_some() {
            self.commands.push_back(BrokerCommand::Transact {
                token,
                transaction,
                op: TransactOp::Rollback,
            });
        } else if !open.held.is_empty() {
            let settlements = in_runs(&open.held, Outcome::Accept);
            self.commands.push_back(BrokerCommand::Settle {
                token,
                settlements,
                transaction: Some(transaction),
            });
        }
        Some(open)
    }

    fn roll_back(&mut self, name: &TransactionRef) {
        if let Some(open) = self.end_work(name, false) {
            self.give_back(open.held);
        }
    }

    pub(super) fn roll_back_local(&mut self) {
        let is_local = |name: &&TransactionRef| matches!(name, TransactionRef::Local(_));
        for name in self.transactions.open.keys().filter(is_local).cloned().collect::<Vec<_>>() {
            self.roll_back(&name);
        }
    }

    pub(super) fn committed(&mut self, request: Request, held: Vec<Entry>, answer: Answer) {
        let why = match answer {
            Ok(Reply::Published { exceptions }) if !exceptions.is_empty() => {
                self.not_taken(&exceptions[0]).text
            }
            Ok(_) => return self.respond(request),
            Err(error) => error.to_string(),
        };
        self.give_back(held);
        self.refuse(request, &rolled_back(&why));
    }

    /// Makes deliveries unacknowledged again. Those of closed consumers return to their queues.
    pub(super) fn give_back(&mut self, mut held: Vec<Entry>) {
        let mut keys = BTreeSet::new();
        held.retain(|entry| {
            let Some(source) = self.consumers.sources.get(&entry.source) else { return true };
            let consumer = &mut self.consumers.all[source.consumer];
            consumer.unacked.push_back(*entry);
            consumer.seen_up_to = consumer.seen_up_to.max(entry.tag);
            keys.insert(source.consumer);
            false
        });
        for key in keys {
            self.consumers.all[key].unacked.make_contiguous().sort_by_key(|entry| entry.tag);
            self.update_credit(key);
        }
        self.settle(Request::default(), in_runs(&held, returned(true)));
    }
}
