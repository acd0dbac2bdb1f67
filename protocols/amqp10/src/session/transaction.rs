//! Local transactions (part 4).

use std::collections::{BTreeMap, BTreeSet};

use isthmus_contract::{Command, CommandError, Reply, Token, TransactOp};
use isthmus_model::{Outcome, Settlement, TransactionId};

use super::confirm::{Pending, Received, refusal};
use super::publish::Incoming;
use super::settle::push_joined;
use super::unsettled::Run;
use super::{Amqp10Session, LinkId};
use crate::codec::{
    ACCEPTED, Binary, Declare, Declared, Discharge, Encoded, Item, Malformed, Sections,
    TransactionalState, descriptor,
};
use crate::fault::{
    DECODE_ERROR, Fault, LIMIT_EXCEEDED, NOT_IMPLEMENTED, ROLLBACK, UNKNOWN_TRANSACTION,
};

/// The most open transactions of one connection. Qpid JMS has up to two for each of its sessions.
const OPEN_MAX: usize = 4096;

/// The id that the client knows a transaction by. Ids start at 1 and are never reused.
pub(super) type TxnId = u64;

fn txn_id(bytes: Binary<'_>) -> TxnId {
    bytes.0.try_into().map_or(0, u64::from_be_bytes)
}

/// The transaction that a delivery state names.
#[inline]
pub(super) fn transaction_of(state: Item<'_>) -> Result<Option<TxnId>, Malformed> {
    match state.described() {
        Some((descriptor::TRANSACTIONAL_STATE, fields)) => {
            Ok(Some(txn_id(TransactionalState::from_list(fields)?.txn_id)))
        }
        _ => Ok(None),
    }
}

struct Transaction {
    /// Its id in the broker.
    id: TransactionId,
    coordinator: LinkId,
    is_committing: bool,
    /// Why it can no longer be committed.
    failure: Option<String>,
    /// Deliveries that the client has settled. A rollback requeues them.
    settled: Vec<Settlement>,
    /// Channels that have unsettled deliveries with an outcome in it.
    channels: BTreeSet<u16>,
}

#[derive(Default)]
pub(super) struct Transactions {
    open: BTreeMap<TxnId, Transaction>,
    /// Ids that were begun in the broker, which keeps them, and can be used again.
    free: Vec<TransactionId>,
    declared: TxnId,
}

impl Transactions {
    fn active(&mut self, txn: TxnId) -> Result<&mut Transaction, Fault> {
        self.open.get_mut(&txn).filter(|open| !open.is_committing).ok_or_else(|| {
            let text = "the transaction was not declared on this connection, or has ended";
            Fault::new(UNKNOWN_TRANSACTION, text)
        })
    }

    /// The broker's id of a transaction that still takes work.
    pub(super) fn id_of(&mut self, txn: TxnId) -> Result<TransactionId, Fault> {
        Ok(self.active(txn)?.id)
    }

    /// Makes the commit fail, because a part of the work has.
    pub(super) fn spoil(&mut self, txn: Option<TxnId>, why: &str) {
        if let Some(transaction) = txn.and_then(|txn| self.open.get_mut(&txn)) {
            transaction.failure.get_or_insert_with(|| why.to_owned());
        }
    }

    /// Keeps deliveries that the client has forgotten, in case of a rollback.
    pub(super) fn hold(&mut self, txn: TxnId, run: &Run) {
        if let Some(transaction) = self.open.get_mut(&txn) {
            push_joined(&mut transaction.settled, run.settlement(Outcome::Requeue));
        }
    }

    pub(super) fn note_unsettled(&mut self, txn: TxnId, channel: u16) {
        if let Some(transaction) = self.open.get_mut(&txn) {
            transaction.channels.insert(channel);
        }
    }
}

fn rolled_back(why: &str) -> Fault {
    Fault::new(ROLLBACK, format!("the transaction was rolled back: {why}"))
}

impl Amqp10Session {
    /// Takes a message for the coordinator.
    pub(super) fn control(&mut self, message: &Incoming) -> Result<(), Fault> {
        let received = Received { txn: None, ..message.received };
        if received.settled {
            return Err(Fault::new(ROLLBACK, "declare and discharge must be sent unsettled"));
        }
        let (_, body) = Sections::read(&message.bytes)?.body.take()?;
        match body.described() {
            Some((descriptor::DECLARE, fields)) => {
                self.declare(&received, &Declare::from_list(fields)?)
            }
            Some((descriptor::DISCHARGE, fields)) => {
                self.discharge(&received, &Discharge::from_list(fields)?)
            }
            _ => {
                Err(Fault::new(DECODE_ERROR, "the coordinator accepts only declare and discharge"))
            }
        }
    }

    fn transact(&mut self, transaction: TransactionId, op: TransactOp) {
        self.commands.push_back(Command::Transact { token: Token::SILENT, transaction, op });
    }

    fn declare(&mut self, received: &Received, declare: &Declare<'_>) -> Result<(), Fault> {
        if !declare.global_id.is_null() {
            return Err(Fault::new(NOT_IMPLEMENTED, "only local transactions are supported"));
        }
        let open = self.transactions.open.len();
        if open == OPEN_MAX {
            let text = format!("a connection may have at most {OPEN_MAX} open transactions");
            return Err(Fault::new(LIMIT_EXCEEDED, text));
        }
        let id = self.transactions.free.pop().unwrap_or_else(|| {
            // With none free, exactly the ids below this one are in use.
            let id = TransactionId(open as u32);
            self.transact(id, TransactOp::Begin);
            id
        });
        let transaction = Transaction {
            id,
            coordinator: received.place.id,
            is_committing: false,
            failure: None,
            settled: Vec::new(),
            channels: BTreeSet::new(),
        };
        self.transactions.declared += 1;
        let txn = self.transactions.declared;
        self.transactions.open.insert(txn, transaction);
        let declared = Encoded::of(&Declared { txn_id: Binary(&txn.to_be_bytes()) });
        self.send_outcome(received, declared.item());
        self.finished(received);
        Ok(())
    }

    fn discharge(&mut self, received: &Received, discharge: &Discharge<'_>) -> Result<(), Fault> {
        let txn = txn_id(discharge.txn_id);
        let mut partials = self.publishers.values().filter_map(|link| link.partial.as_ref());
        if self.partial_bytes > 0 && partials.any(|partial| partial.received.txn == Some(txn)) {
            self.transactions.spoil(Some(txn), "one of its messages was still incomplete");
        }
        let open = self.transactions.active(txn)?;
        match open.failure.take() {
            _ if discharge.fail => {
                self.conclude(txn, false);
                self.send_outcome(received, ACCEPTED);
                self.finished(received);
            }
            Some(why) => {
                self.conclude(txn, false);
                return Err(rolled_back(&why));
            }
            None => {
                open.is_committing = true;
                let (transaction, op) = (open.id, TransactOp::Commit);
                self.ask(Pending::Commit(*received, txn), |token| Command::Transact {
                    token,
                    transaction,
                    op,
                });
            }
        }
        Ok(())
    }

    pub(super) fn committed(
        &mut self,
        received: &Received,
        txn: TxnId,
        result: Result<Reply, CommandError>,
    ) {
        // One refused message undoes the whole transaction.
        let failure = match result {
            Ok(Reply::Published { exceptions }) => {
                exceptions.iter().for_each(|exception| self.forget_queue(exception));
                exceptions.first().map(|exception| refusal(exception).description)
            }
            other => other.err().map(|error| error.to_string()),
        };
        self.conclude(txn, failure.is_none());
        match failure {
            None => self.send_outcome(received, ACCEPTED),
            Some(why) => self.reject(received, &rolled_back(&why)),
        }
        self.finished(received);
    }

    /// Ends a transaction that was committed, or rolls it back.
    fn conclude(&mut self, txn: TxnId, is_committed: bool) {
        let Some(transaction) = self.transactions.open.remove(&txn) else { return };
        self.transactions.free.push(transaction.id);
        if !is_committed {
            self.transact(transaction.id, TransactOp::Rollback);
            transaction.settled.into_iter().for_each(|settlement| self.settle(settlement, None));
        }
        for number in transaction.channels {
            let Some(channel) = self.channels.get_mut(&number) else { continue };
            let runs = channel.unsettled.take_if(|run| run.transaction == Some(txn));
            if is_committed {
                for (first, last) in runs.iter().map(Run::ids) {
                    self.send_settled(number, first, last, Item::NULL);
                }
                continue;
            }
            // What the client has not settled stays with it (4.4.4.2).
            for mut run in runs {
                (run.transaction, run.was_rolled_back) = (None, true);
                channel.unsettled.insert(run);
            }
        }
    }

    /// Rolls back the transactions of a coordinator link that has ended (4.2).
    pub(super) fn abandon_transactions(&mut self, link: LinkId) {
        let open = self.transactions.open.iter();
        let abandoned = open.filter(|(_, open)| open.coordinator == link && !open.is_committing);
        for txn in abandoned.map(|(txn, _)| *txn).collect::<Vec<_>>() {
            self.conclude(txn, false);
        }
    }
}
