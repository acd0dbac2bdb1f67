//! Local transactions, whose operations take effect atomically.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use isthmus_model::{
    Batch, Command, CommandError, Note, NotesOf, PublishException, Record, Reply, SessionId,
    Settlement, Token, TransactOp, TransactionId,
};

use super::Coordinator;
use super::memory::Reservation;
use crate::Ledger;
use crate::dispatcher::ingress::PublishProgress;
use crate::dispatcher::queues::Need;
use crate::dispatcher::sessions::{Request, ResumeOn, Sessions};

/// Bytes of a transaction at the most: it becomes one log entry, whose size is limited.
const TRANSACTION_BYTES_MAX: u64 = 512 << 20;

/// What a message counts in a transaction beside its head, its body and its address, in bytes.
const MESSAGE_BYTES: u64 = 24;

/// The memory that a message takes beyond that: its record, and its framing in the read buffer.
const MESSAGE_MEMORY_BYTES: u64 = 128;

/// The memory that a batch takes beside its messages.
const BATCH_MEMORY_BYTES: u64 = 256;

/// What a settlement counts in a transaction, in bytes.
const SETTLEMENT_BYTES: u64 = 64;

/// What a note counts in a transaction beside its key and value, in bytes.
const NOTE_BYTES: u64 = 64;

/// The transactions of a connection.
#[derive(Debug)]
pub(crate) struct SessionTransactions {
    open: BTreeMap<TransactionId, Transaction>,
    /// Empty; the reservations of all its transactions are siblings of this one.
    account: Reservation,
}

impl SessionTransactions {
    /// What they publish.
    pub(crate) fn batches(&self) -> impl Iterator<Item = &Arc<Batch>> {
        self.open.values().flat_map(Transaction::batches)
    }
}

/// What was asked for under a transaction since it began, or was last committed or rolled back.
#[derive(Debug)]
pub(crate) struct Transaction {
    batches: Vec<(Token, Arc<Batch>)>,
    pub(crate) settlements: Vec<Settlement>,
    /// For the persistent session that is open.
    notes: Vec<Note>,
    /// Notes (by their index) that depend on a message, named by publish and record: if it is refused,
    /// the note is left out.
    conditions: Vec<(usize, Token, u32)>,
    /// Bytes of heads and bodies in the batches, with something for each settlement.
    bytes: u64,
    pub(super) memory: Reservation,
    /// Whether a command under it was refused: nothing of it takes effect.
    pub(super) has_failed: bool,
    /// The limit that made it fail, for clients that see only the answer to their commit.
    exceeded: Option<CommandError>,
}

impl Transaction {
    /// An empty transaction of the connection that `account` belongs to.
    pub(crate) fn new(account: &Reservation) -> Transaction {
        Transaction {
            batches: Vec::new(),
            settlements: Vec::new(),
            notes: Vec::new(),
            conditions: Vec::new(),
            bytes: 0,
            memory: account.sibling(),
            has_failed: false,
            exceeded: None,
        }
    }

    /// Takes out what was gathered, and begins again.
    fn take(&mut self) -> Transaction {
        let empty = Transaction::new(&self.memory);
        std::mem::replace(self, empty)
    }

    /// Makes room for `bytes` more in the log entry, and for `memory_bytes` more until the commit.
    ///
    /// # Errors
    /// If that is more than a transaction may gather.
    fn grow(&mut self, bytes: u64, memory_bytes: u64) -> Result<(), CommandError> {
        if self.has_failed {
            return self.exceeded.clone().map_or(Ok(()), Err);
        }
        self.bytes += bytes;
        let grown = if self.bytes > TRANSACTION_BYTES_MAX {
            Err(CommandError::Limit(format!(
                "the transaction is larger than {} MiB; commit more often",
                TRANSACTION_BYTES_MAX >> 20
            )))
        } else {
            self.memory.grow(memory_bytes)
        };
        grown.inspect_err(|error| {
            self.fail();
            self.exceeded = Some(error.clone());
        })
    }

    /// Gives up what was gathered: nothing of it takes effect.
    pub(super) fn fail(&mut self) {
        self.exceeded = self.take().exceeded;
        self.has_failed = true;
    }

    /// Adds messages.
    ///
    /// # Errors
    /// As [`Transaction::grow`].
    pub(crate) fn publish(&mut self, token: Token, batch: Arc<Batch>) -> Result<(), CommandError> {
        let address = |record: &Record| u64::from(record.exchange.len + record.routing_key.len);
        let addresses = batch.records.iter().map(address).sum::<u64>();
        let rest = addresses + batch.records.len() as u64 * MESSAGE_BYTES;
        let bytes = batch.payload_bytes(0, batch.records.len() as u32) + rest;
        let overhead = BATCH_MEMORY_BYTES + batch.records.len() as u64 * MESSAGE_MEMORY_BYTES;
        self.grow(bytes, bytes + overhead)?;
        if !self.has_failed {
            self.batches.push((token, batch));
        }
        Ok(())
    }

    /// Whether it neither publishes nor settles.
    pub(crate) fn is_empty(&self) -> bool {
        self.batches.is_empty() && self.settlements.is_empty()
    }

    /// What it publishes.
    pub(super) fn batches(&self) -> impl Iterator<Item = &Arc<Batch>> {
        self.batches.iter().map(|(_, batch)| batch)
    }

    /// Adds the work of another transaction, for a branch of a two-phase transaction.
    ///
    /// # Errors
    /// As [`Transaction::grow`], and if the other has notes: they belong to one connection.
    pub(crate) fn append(&mut self, other: Transaction) -> Result<(), CommandError> {
        self.grow(other.bytes, 0)?;
        if !other.notes.is_empty() {
            self.fail();
            return Err(CommandError::Invalid("a two-phase transaction cannot hold notes".into()));
        }
        if self.has_failed || other.has_failed {
            self.fail();
        } else {
            self.memory.merge(other.memory);
            self.batches.extend(other.batches);
            self.settlements.extend(other.settlements);
        }
        Ok(())
    }

    /// Adds notes.
    ///
    /// # Errors
    /// As [`Transaction::grow`].
    pub(crate) fn note(
        &mut self,
        notes: Vec<Note>,
        of: Option<NotesOf>,
    ) -> Result<(), CommandError> {
        let size = |note: &Note| note.key.len() + note.value.as_ref().map_or(0, |v| v.len());
        let bytes = notes.iter().map(|note| size(note) as u64 + NOTE_BYTES).sum();
        self.grow(bytes, bytes)?;
        if self.has_failed {
            return Ok(());
        }
        if let Some(NotesOf { publish, records }) = of {
            let places = self.notes.len()..;
            self.conditions.extend(places.zip(records).map(|(at, record)| (at, publish, record)));
        }
        self.notes.extend(notes);
        Ok(())
    }

    /// The notes, without those about refused messages.
    fn notes_of_taken(&mut self, exceptions: &[PublishException]) -> Vec<Note> {
        let notes = std::mem::take(&mut self.notes);
        if self.conditions.is_empty() {
            return notes;
        }
        // A publish that was refused earlier has no batch here.
        let batches: HashMap<Token, &Arc<Batch>> =
            self.batches.iter().map(|(token, batch)| (*token, batch)).collect();
        let is_refused = |token: &Token, record: u32| match batches.get(token) {
            Some(batch) => {
                exceptions.iter().any(|e| e.record == record && Arc::ptr_eq(&e.batch, batch))
            }
            None => true,
        };
        let conditions = self.conditions.iter();
        let refused: HashSet<usize> = conditions
            .filter(|(_, token, record)| is_refused(token, *record))
            .map(|c| c.0)
            .collect();
        let taken = notes.into_iter().enumerate().filter(|(at, _)| !refused.contains(at));
        taken.map(|(_, note)| note).collect()
    }
}

impl Coordinator<'_> {
    /// Starts a transaction; one that is open stays as it is.
    pub(crate) fn begin(&mut self, id: SessionId, token: Token, tx: TransactionId) {
        if let Some(session) = self.sessions.get_mut(id) {
            let SessionTransactions { open, account } =
                &mut **session.transactions.get_or_insert_with(|| {
                    let account = self.transactions.memory.reserve(0);
                    Box::new(SessionTransactions { open: BTreeMap::new(), account })
                });
            open.entry(tx).or_insert_with(|| Transaction::new(account));
        }
        self.sessions.answer(self.turn, id, token, Ok(Reply::Ok));
    }

    /// All of it happens in this call and so goes into one entry: entries are only taken between
    /// calls.
    pub(crate) fn commit(
        &mut self,
        ledger: &Ledger,
        id: SessionId,
        token: Token,
        tx: TransactionId,
    ) {
        match self.need_pages_of(ledger, id, tx) {
            Need::Here => {}
            // The session is closing and cannot wait: nothing of it is better than a part.
            Need::Awaited if self.sessions.get(id).is_none_or(|s| s.closing) => return,
            Need::Awaited => {
                let op = TransactOp::Commit;
                let rest = Command::Transact { token, transaction: tx, op };
                return self.sessions.suspend(id, Request::Command(rest), ResumeOn::PagesLoaded);
            }
            Need::TooMuch => {
                let text = "the transaction rejects more than fits into memory at once; \
                            commit more often";
                let error = CommandError::Limit(text.to_owned());
                let restarted = self.sessions.transaction(id, tx).map(Transaction::take);
                return self.sessions.answer(self.turn, id, token, restarted.and(Err(error)));
            }
        }
        let mut gathered = match self.take_transaction(id, tx) {
            Ok(transaction) => transaction,
            Err(error) => return self.sessions.answer(self.turn, id, token, Err(error)),
        };
        let refused = self.ingress().predict_refusals(ledger, id, gathered.batches());
        // A session with notes learns what became of each message; for others, one refusal undoes
        // the whole transaction.
        if gathered.notes.is_empty() && !refused.is_empty() {
            let exceptions = refused;
            return self.sessions.answer(self.turn, id, token, Ok(Reply::Published { exceptions }));
        }
        let (mark, begun) = (self.turn.proposals.mark(), self.routing.fan_outs.begun);
        let mut exceptions = Vec::new();
        for (_, batch) in &gathered.batches {
            exceptions.extend(self.ingress().publish_batch_except(ledger, id, batch, &refused));
        }
        self.deliverer().settle_now(ledger, id, &gathered.settlements);
        let notes = gathered.notes_of_taken(&exceptions);
        self.clients.note_now(self.turn, self.sessions, id, notes);
        if self.ingress().await_fan_outs(id, begun) {
            let rest = Box::new(PublishProgress { token, rest: None, exceptions });
            return self.sessions.suspend(id, Request::Publish(rest), ResumeOn::FanOutPlaced);
        }
        self.sessions.answer_since(self.turn, mark, id, token, Ok(Reply::Published { exceptions }));
    }

    /// Takes out what a transaction has gathered, and lets it begin anew. If its notes exceed the
    /// session's limits, it stays as it is and nothing takes effect.
    fn take_transaction(
        &mut self,
        id: SessionId,
        tx: TransactionId,
    ) -> Result<Transaction, CommandError> {
        let gathered = self.sessions.transaction(id, tx)?.take();
        if gathered.has_failed {
            let why = gathered.exceeded.map(|limit| limit.to_string());
            let why = why.as_deref().unwrap_or("part of it was refused before");
            let text = format!("nothing of the transaction took effect: {why}");
            return Err(CommandError::Precondition(text));
        }
        self.turn.proposals.check_space(gathered.batches())?;
        if let Err(error) = self.clients.check_notes(self.sessions, id, &gathered.notes) {
            *self.sessions.transaction(id, tx)? = gathered;
            return Err(error);
        }
        Ok(gathered)
    }

    /// Whether the pages are here that all of a transaction needs to go into one entry.
    fn need_pages_of(&mut self, ledger: &Ledger, id: SessionId, tx: TransactionId) -> Need {
        let Ok(transaction) = self.sessions.transaction(id, tx) else { return Need::Here };
        let settlements = std::mem::take(&mut transaction.settlements);
        let need = self.queues.need_pages(ledger, &settlements);
        if let Ok(transaction) = self.sessions.transaction(id, tx) {
            transaction.settlements = settlements;
        }
        need
    }

    /// Forgets everything done under the transaction.
    pub(crate) fn rollback(&mut self, id: SessionId, token: Token, tx: TransactionId) {
        let result = self.sessions.transaction(id, tx).map(|transaction| {
            // What was delivered stays delivered: the session may settle it again.
            transaction.take();
            Reply::Ok
        });
        self.sessions.answer(self.turn, id, token, result);
    }
}

impl Sessions {
    /// Fails a transaction, if it is open: nothing of it takes effect.
    pub(crate) fn fail(&mut self, id: SessionId, tx: TransactionId) {
        if let Ok(transaction) = self.transaction(id, tx) {
            transaction.fail();
        }
    }

    /// Takes out what a transaction has gathered, and frees its id.
    pub(super) fn end_transaction(
        &mut self,
        id: SessionId,
        tx: TransactionId,
    ) -> Result<Transaction, CommandError> {
        let gathered = self.transaction(id, tx)?.take();
        if let Some(all) = self.get_mut(id).and_then(|s| s.transactions.as_mut()) {
            all.open.remove(&tx);
        }
        Ok(gathered)
    }

    /// An open transaction of a session.
    pub(crate) fn transaction(
        &mut self,
        id: SessionId,
        tx: TransactionId,
    ) -> Result<&mut Transaction, CommandError> {
        let transactions = self.get_mut(id).and_then(|s| s.transactions.as_mut());
        transactions
            .and_then(|t| t.open.get_mut(&tx))
            .ok_or_else(|| CommandError::Precondition(format!("transaction {tx} was not begun")))
    }

    /// Keeps settlements until their transaction is committed.
    pub(crate) fn settle_in(
        &mut self,
        id: SessionId,
        tx: TransactionId,
        settlements: Vec<Settlement>,
    ) -> Result<Reply, CommandError> {
        let transaction = self.transaction(id, tx)?;
        let bytes = settlements.len() as u64 * SETTLEMENT_BYTES;
        transaction.grow(bytes, bytes)?;
        if !transaction.has_failed {
            transaction.settlements.extend(settlements);
        }
        Ok(Reply::Ok)
    }
}
