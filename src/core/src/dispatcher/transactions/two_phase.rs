//! Two-phase transactions: gathering branches, preparing them, and completing them.
//!
//! Each step happens within one call, so all of its facts go into one log entry. See
//! [`crate::branches`] for what is stored.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::iter::repeat;
use std::sync::Arc;

use isthmus_model::{
    Batch, BranchKey, BranchState, CommandError, Outcome, PublishRefusal, QueueId, Reply,
    Resolution, SessionId, Settlement, Token, TransactionId, TwoPhaseOp, Xid,
};

use super::Coordinator;
use super::local::Transaction;
use super::memory::{Reservation, TransactionMemory};
use crate::branches::{Branch, Consumed};
use crate::dispatcher::queues::{Checkout, IN_DOUBT};
use crate::leases::LeasedRun;
use crate::{Fact, Ledger};

/// The longest id in an xid. XA allows 64 bytes, which not every coordinator keeps to.
const ID_BYTES_MAX: usize = 256;

/// Unprepared branches of one connection at the most.
const OPEN_MAX: usize = 1000;

/// Branches that are remembered as having lost a part.
const BROKEN_MAX: usize = 10_000;

/// Bytes of the stored branches of one user in one virtual host at the most. They stay in memory, and
/// every checkpoint holds them.
const STORED_BYTES_MAX: u64 = 128 << 20;

/// About how many bytes the removal of a branch has in the log.
const REMOVAL_BYTES: u64 = 256;

/// The branches as the leader knows them, with what is not committed yet.
#[derive(Debug, Default)]
pub(crate) struct TwoPhase {
    open: BTreeMap<BranchKey, Open>,
    /// The open branches that each session has added to.
    of_session: BTreeMap<SessionId, BTreeSet<BranchKey>>,
    /// Unprepared branches that were rolled back with their connection. Another connection may still
    /// add to one, and that part must not commit alone.
    broken: BTreeSet<BranchKey>,
    /// The same, oldest first.
    broken_in_order: VecDeque<BranchKey>,
    stored: BTreeMap<BranchKey, Stored>,
    /// Bytes of the stored branches, by virtual host and user.
    stored_bytes: BTreeMap<(Arc<str>, Arc<str>), u64>,
}

/// A branch that is not prepared yet.
#[derive(Debug)]
struct Open {
    work: Transaction,
    /// The participating sessions, and what each has consumed.
    sessions: BTreeMap<SessionId, Vec<Settlement>>,
}

/// A branch that the log has.
#[derive(Debug)]
struct Stored {
    branch: Arc<Branch>,
    /// What it has consumed, transient messages included, with the deliveries if they were made in this
    /// term.
    held: Vec<(Consumed, Option<Checkout>)>,
    memory: Reservation,
}

fn owner(key: &BranchKey) -> (Arc<str>, Arc<str>) {
    (Arc::clone(&key.vhost), Arc::clone(&key.user))
}

impl TwoPhase {
    /// The branches at the beginning of a term.
    pub(crate) fn recover(ledger: &Ledger, memory: &Arc<TransactionMemory>) -> TwoPhase {
        let mut all = TwoPhase::default();
        for (key, branch) in ledger.branches() {
            let held = branch.consumed.iter().map(|run| (*run, None)).collect();
            let memory = memory.reserve(branch.bytes());
            all.store(key, Stored { branch: Arc::clone(branch), held, memory });
        }
        all
    }

    /// The size of the stored branches of a virtual host.
    pub(super) fn stored_bytes_in(&self, vhost: &Arc<str>) -> u64 {
        let of_users = self.stored_bytes.range((Arc::clone(vhost), Arc::<str>::default())..);
        of_users.take_while(|((own, _), _)| own == vhost).map(|(_, bytes)| bytes).sum()
    }

    fn store(&mut self, key: &BranchKey, stored: Stored) {
        *self.stored_bytes.entry(owner(key)).or_default() += stored.branch.bytes();
        self.stored.insert(key.clone(), stored);
    }

    fn take_stored(&mut self, key: &BranchKey) -> Option<Stored> {
        let stored = self.stored.remove(key)?;
        let left = self.stored_bytes.remove(&owner(key))? - stored.branch.bytes();
        if left > 0 {
            self.stored_bytes.insert(owner(key), left);
        }
        Some(stored)
    }

    fn take_open(&mut self, key: &BranchKey) -> Result<Open, CommandError> {
        let open = self.open.remove(key).ok_or_else(|| unknown(key))?;
        for session in open.sessions.keys() {
            if let Some(keys) = self.of_session.get_mut(session) {
                keys.remove(key);
            }
        }
        Ok(open)
    }

    /// What the open and the prepared branches publish, and in which virtual host.
    pub(super) fn batches(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<Batch>)> {
        let open = self.open.iter();
        let open = open.flat_map(|(key, open)| repeat(&key.vhost).zip(open.work.batches()));
        let stored = self.stored.iter();
        open.chain(stored.flat_map(|(key, stored)| repeat(&key.vhost).zip(&stored.branch.batches)))
    }

    fn state(&self, key: &BranchKey) -> Option<BranchState> {
        self.stored.get(key).map(|stored| stored.branch.state)
    }

    /// Rolls back the open branches of a session that has ended. One that others have added to stays
    /// as failed.
    pub(crate) fn forget_session(&mut self, session: SessionId) {
        for key in self.of_session.remove(&session).into_iter().flatten() {
            let Some(open) = self.open.get_mut(&key) else { continue };
            open.sessions.remove(&session);
            open.work.fail();
            if open.sessions.is_empty() {
                self.open.remove(&key);
                if self.broken.insert(key.clone()) {
                    self.broken_in_order.push_back(key);
                }
            }
        }
        let excess = self.broken_in_order.len().saturating_sub(BROKEN_MAX);
        for key in self.broken_in_order.drain(..excess) {
            self.broken.remove(&key);
        }
    }

    /// Forgets the branches of a deleted virtual host.
    pub(crate) fn forget_vhost(&mut self, vhost: &str) {
        self.open.retain(|key, _| &*key.vhost != vhost);
        self.stored.retain(|key, _| &*key.vhost != vhost);
        self.stored_bytes.retain(|(of, _), _| &**of != vhost);
    }
}

fn unknown(key: &BranchKey) -> CommandError {
    let BranchKey { vhost, user, xid } = key;
    CommandError::NotFound(format!("no transaction {xid} of user '{user}' in vhost '{vhost}'"))
}

fn out_of_order(key: &BranchKey, what: &str) -> CommandError {
    CommandError::Invalid(format!("transaction {} {what}", key.xid))
}

fn rolled_back(key: &BranchKey, why: &str) -> CommandError {
    CommandError::Precondition(format!("transaction {} was rolled back: {why}", key.xid))
}

/// A batch that keeps no large read buffer alive.
fn trimmed(batch: &Arc<Batch>) -> Arc<Batch> {
    let len = batch.records.len() as u32;
    if batch.payload_bytes(0, len) * 2 >= batch.chunk.len() as u64 {
        return Arc::clone(batch);
    }
    let copy = batch.compacted(0, len);
    copy.verdicts.replace(batch.verdicts.get());
    Arc::new(copy)
}

impl Coordinator<'_> {
    /// Takes a step of a two-phase transaction.
    pub(crate) fn step_two_phase(
        &mut self,
        ledger: &Ledger,
        id: SessionId,
        token: Token,
        op: TwoPhaseOp,
    ) {
        let only_gathers = matches!(op, TwoPhaseOp::End { .. });
        let result = self.try_two_phase(ledger, id, op);
        if only_gathers {
            self.sessions.answer(self.turn, id, token, result);
        } else {
            // Even "unknown" must wait: the branch's completion may be on its way through the log.
            self.sessions.answer_committed(self.turn, id, token, result);
        }
    }

    fn try_two_phase(
        &mut self,
        ledger: &Ledger,
        id: SessionId,
        op: TwoPhaseOp,
    ) -> Result<Reply, CommandError> {
        let vhost = self.sessions.vhost_of(id)?;
        let user = self.sessions.get(id).map(|s| Arc::clone(&s.user)).unwrap_or_default();
        let key = |xid: Xid| {
            if xid.global.len().max(xid.branch.len()) > ID_BYTES_MAX {
                let text = format!("the ids in an xid may have {ID_BYTES_MAX} bytes each");
                return Err(CommandError::Invalid(text));
            }
            Ok(BranchKey { vhost, user, xid })
        };
        match op {
            TwoPhaseOp::End { transaction, xid } => self.add_to_branch(id, transaction, key(xid)),
            TwoPhaseOp::Prepare(xid) => self.prepare(ledger, id, &key(xid)?).map(Reply::Branch),
            TwoPhaseOp::Commit { xid, one_phase: true } => {
                self.commit_in_one_phase(ledger, id, &key(xid)?).map(Reply::Branch)
            }
            TwoPhaseOp::Commit { xid, one_phase: false } => {
                self.complete(ledger, id, &key(xid)?, BranchState::Committed).map(Reply::Branch)
            }
            TwoPhaseOp::Rollback(xid) => {
                let (key, state) = (key(xid)?, BranchState::RolledBack);
                if let Ok(open) = self.transactions.two_phase.take_open(&key) {
                    self.roll_back_open(ledger, id, open);
                    return Ok(Reply::Branch(state));
                }
                self.complete(ledger, id, &key, state).map(Reply::Branch)
            }
            TwoPhaseOp::Forget(xid) => self.forget_branch(&key(xid)?),
            TwoPhaseOp::Recover => {
                let first = key(Xid { format: i32::MIN, global: [].into(), branch: [].into() })?;
                let keys = self.transactions.two_phase.stored.range(&first..).map(|(key, _)| key);
                let own = keys.take_while(|key| key.vhost == first.vhost && key.user == first.user);
                Ok(Reply::Xids(own.map(|key| key.xid.clone()).collect()))
            }
        }
    }

    /// Completes or forgets a stored branch for an operator.
    pub(crate) fn resolve(
        &mut self,
        ledger: &Ledger,
        id: SessionId,
        key: &BranchKey,
        resolution: Resolution,
    ) -> Result<Reply, CommandError> {
        let (wanted, otherwise) = match resolution {
            Resolution::Commit => (BranchState::CommittedByOperator, "is already rolled back"),
            Resolution::Rollback => (BranchState::RolledBackByOperator, "is already committed"),
            Resolution::Forget => return self.forget_branch(key),
        };
        if self.complete(ledger, id, key, wanted)? != wanted {
            return Err(out_of_order(key, otherwise));
        }
        Ok(Reply::Branch(wanted))
    }

    /// Moves the work of a transaction into a branch. The transaction ends even if that is refused.
    fn add_to_branch(
        &mut self,
        id: SessionId,
        transaction: TransactionId,
        key: Result<BranchKey, CommandError>,
    ) -> Result<Reply, CommandError> {
        let work = self.sessions.end_transaction(id, transaction)?;
        let key = key?;
        if self.transactions.two_phase.stored.contains_key(&key) {
            return Err(out_of_order(&key, "is already prepared"));
        }
        let keys = self.transactions.two_phase.of_session.entry(id).or_default();
        if keys.len() >= OPEN_MAX && !self.transactions.two_phase.open.contains_key(&key) {
            return Err(CommandError::Limit(format!(
                "the connection has {OPEN_MAX} unprepared transactions; complete some first"
            )));
        }
        keys.insert(key.clone());
        let is_broken = self.transactions.two_phase.broken.contains(&key);
        let new = || Open { work: Transaction::new(&work.memory), sessions: BTreeMap::new() };
        let open = self.transactions.two_phase.open.entry(key).or_insert_with(new);
        if is_broken {
            open.work.fail();
        }
        open.sessions.entry(id).or_default().extend(&work.settlements);
        open.work.append(work).map(|()| Reply::Ok)
    }

    /// Requeues what other sessions than `id` have consumed in a branch: they do not hear of its end.
    fn roll_back_open(&mut self, ledger: &Ledger, id: SessionId, mut open: Open) {
        open.sessions.remove(&id);
        for consumed in open.sessions.into_values().flatten() {
            self.deliverer().settle_now(
                ledger,
                id,
                &[Settlement { outcome: Outcome::Requeue, ..consumed }],
            );
        }
    }

    /// Takes an open branch out, and rolls it back unless all of it can take effect now. With
    /// `is_stored`, there must also be room to prepare it.
    fn take_work(
        &mut self,
        ledger: &Ledger,
        id: SessionId,
        key: &BranchKey,
        is_stored: bool,
    ) -> Result<Transaction, CommandError> {
        let open = self.transactions.two_phase.take_open(key)?;
        let mut checked = self.check_work(ledger, id, key, &open.work);
        if is_stored && !open.work.is_empty() {
            checked = checked.and_then(|()| self.check_storable(key, &open.work));
        }
        if let Err(error) = checked {
            self.roll_back_open(ledger, id, open);
            return Err(error);
        }
        Ok(open.work)
    }

    fn check_storable(&self, key: &BranchKey, work: &Transaction) -> Result<(), CommandError> {
        let before =
            self.transactions.two_phase.stored_bytes.get(&owner(key)).copied().unwrap_or(0);
        if before + Branch::bytes_of(work.batches(), work.settlements.len()) <= STORED_BYTES_MAX {
            return Ok(());
        }
        Err(CommandError::Limit(format!(
            "the prepared transactions of user '{}' would exceed {} MiB; use smaller \
             transactions, or complete those that `isthmus transactions` lists",
            key.user,
            STORED_BYTES_MAX >> 20
        )))
    }

    fn check_work(
        &mut self,
        ledger: &Ledger,
        id: SessionId,
        key: &BranchKey,
        work: &Transaction,
    ) -> Result<(), CommandError> {
        if work.has_failed {
            return Err(rolled_back(key, "a part was refused, or one of its connections closed"));
        }
        if work.settlements.iter().any(|settlement| self.queues.is_stream(settlement.queue)) {
            return Err(rolled_back(key, "streams cannot be consumed in XA transactions"));
        }
        if !work.settlements.iter().all(|settlement| self.is_checked_out(settlement)) {
            return Err(rolled_back(key, "a message that it consumed was requeued or deleted"));
        }
        if let Err(error) = self.turn.proposals.check_space(work.batches()) {
            return Err(rolled_back(key, &error.to_string()));
        }
        let refused = self.ingress().predict_refusals(ledger, id, work.batches());
        let Some(refused) = refused.first() else { return Ok(()) };
        let record = &refused.batch.records[refused.record as usize];
        let why = match refused.refusal {
            PublishRefusal::Full | PublishRefusal::Duplicate => "a queue is full",
            PublishRefusal::TooLarge => "the message exceeds a queue's MaximumMessageSize",
            PublishRefusal::NoExchange | PublishRefusal::Unroutable => "it does not exist",
            PublishRefusal::InternalExchange | PublishRefusal::Forbidden => "access is refused",
        };
        let to = refused.batch.routing_key(record);
        Err(rolled_back(key, &format!("cannot publish to '{to}': {why}")))
    }

    /// Whether all messages of a settlement are still with the consumer that settles them.
    fn is_checked_out(&self, s: &Settlement) -> bool {
        // A subscriber's queue may be deleted before the transaction ends. Nobody gets those again.
        let Some(queue) = self.queues.get(s.queue) else { return true };
        let held = queue.checkouts.iter().flat_map(|all| all.held(s.first, s.len, s.epoch));
        held.map(|(_, len)| len).sum::<u64>() == u64::from(s.len)
    }

    fn commit_in_one_phase(
        &mut self,
        ledger: &Ledger,
        id: SessionId,
        key: &BranchKey,
    ) -> Result<BranchState, CommandError> {
        if self.transactions.two_phase.stored.contains_key(key) {
            return Err(out_of_order(key, "is prepared: commit it in two phases"));
        }
        let work = self.take_work(ledger, id, key, false)?;
        for batch in work.batches() {
            self.ingress().publish_promised(ledger, id, &key.vhost, batch);
        }
        self.deliverer().settle_now(ledger, id, &work.settlements);
        Ok(BranchState::Committed)
    }

    fn prepare(
        &mut self,
        ledger: &Ledger,
        id: SessionId,
        key: &BranchKey,
    ) -> Result<BranchState, CommandError> {
        if let Some(state) = self.transactions.two_phase.state(key) {
            return Ok(state);
        }
        let work = self.take_work(ledger, id, key, true)?;
        if work.is_empty() {
            return Ok(BranchState::ReadOnly);
        }
        let (state, prepared_at) = (BranchState::Prepared, self.turn.unix_time());
        let batches = work.batches().map(trimmed).collect();
        let mut branch = Branch { state, prepared_at, batches, consumed: Vec::new() };
        let held = self.hide_consumed(&work.settlements, &mut branch.consumed);
        self.store_branch(key, Stored { branch: Arc::new(branch), held, memory: work.memory });
        Ok(state)
    }

    /// Takes deliveries from their consumers and hides them. Adds the durable ones to `durable`.
    fn hide_consumed(
        &mut self,
        settlements: &[Settlement],
        durable: &mut Vec<Consumed>,
    ) -> Vec<(Consumed, Option<Checkout>)> {
        let mut held = Vec::new();
        for s in settlements {
            let Some(queue) = self.queues.get_mut(s.queue) else { continue };
            let consumed = |first, len| Consumed { queue: s.queue, first, len, outcome: s.outcome };
            let taken = queue.checkouts_mut().take(s.first, s.len, s.epoch);
            let parts = taken.iter().flat_map(|c| queue.by_durability(c.first, c.len.into()));
            durable.extend(parts.filter(|part| part.2).map(|(first, len, _)| consumed(first, len)));
            for checkout in taken {
                let (first, len) = (checkout.first, u64::from(checkout.len));
                self.consumer_manager().refund_credit(s.queue, &checkout);
                self.queues.hide(self.turn, s.queue, LeasedRun { first, len, lease: IN_DOUBT });
                held.push((consumed(first, len), Some(checkout)));
            }
        }
        held
    }

    fn store_branch(&mut self, key: &BranchKey, stored: Stored) {
        let fact = Fact::Branch { key: key.clone(), branch: Some(Arc::clone(&stored.branch)) };
        self.turn.proposals.add(fact, stored.branch.bytes());
        self.transactions.two_phase.store(key, stored);
    }

    fn remove_branch(&mut self, key: &BranchKey) -> Result<Stored, CommandError> {
        let stored = self.transactions.two_phase.take_stored(key).ok_or_else(|| unknown(key))?;
        self.turn.proposals.add(Fact::Branch { key: key.clone(), branch: None }, REMOVAL_BYTES);
        Ok(stored)
    }

    fn forget_branch(&mut self, key: &BranchKey) -> Result<Reply, CommandError> {
        if self.transactions.two_phase.state(key) == Some(BranchState::Prepared) {
            return Err(out_of_order(key, "is prepared: commit it or roll it back"));
        }
        self.remove_branch(key).map(|_| Reply::Ok)
    }

    /// Brings a prepared branch into `state`. Returns its state, which is another one if an operator
    /// has completed it before.
    fn complete(
        &mut self,
        ledger: &Ledger,
        id: SessionId,
        key: &BranchKey,
        state: BranchState,
    ) -> Result<BranchState, CommandError> {
        if self.transactions.two_phase.open.contains_key(key) {
            return Err(out_of_order(key, "is not prepared"));
        }
        if let Some(earlier) =
            self.transactions.two_phase.state(key).filter(|s| *s != BranchState::Prepared)
        {
            return Ok(earlier);
        }
        let Stored { branch, held, memory } = self.remove_branch(key)?;
        // Transient messages wait for this entry too: if it is lost, the branch is still prepared.
        self.sessions.follow_next_entry(self.turn, id);
        let commits = matches!(state, BranchState::Committed | BranchState::CommittedByOperator);
        if commits {
            for batch in &branch.batches {
                self.ingress().publish_promised(ledger, id, &key.vhost, batch);
            }
        }
        for (run, delivery) in held {
            let outcome = if commits { run.outcome } else { Outcome::Requeue };
            let back_to = delivery.filter(|delivery| !commits && delivery.holder.session == id);
            self.release_consumed(ledger, Consumed { outcome, ..run }, back_to);
        }
        if matches!(state, BranchState::CommittedByOperator | BranchState::RolledBackByOperator) {
            let (batches, consumed) = (Vec::new(), Vec::new());
            let branch = Branch { state, prepared_at: branch.prepared_at, batches, consumed };
            self.store_branch(
                key,
                Stored { branch: Arc::new(branch), held: Vec::new(), memory: memory.sibling() },
            );
        }
        Ok(state)
    }

    /// Ends the lease of consumed messages, unless their queue is deleted. They go back to the
    /// consumer of `back_to` if that is still attached, and are settled otherwise.
    fn release_consumed(&mut self, ledger: &Ledger, run: Consumed, back_to: Option<Checkout>) {
        let id = run.queue;
        self.catalog.ensure_policies(self.turn, self.queues, id);
        let Some(queue) = self.queues.get_mut(id) else { return };
        let hidden = queue.leased_mut().hidden.take_out(run.first, run.len);
        for LeasedRun { first, len, .. } in hidden {
            if run.outcome != Outcome::Accept {
                self.queues.log_lease_end(self.turn, id, first, len);
            }
            let checkout = back_to.map(|old| Checkout { first, len: len as u32, ..old });
            if !checkout.is_some_and(|checkout| self.check_out_again(id, checkout)) {
                self.deliverer().settle_range(ledger, id, first, len, run.outcome);
            }
        }
        self.queues.mark_dirty(id);
    }

    /// Makes messages unsettled deliveries again. Returns false if their consumer is gone.
    fn check_out_again(&mut self, id: QueueId, mut checkout: Checkout) -> bool {
        let holder = checkout.holder;
        let consumer = self.consumers.get(holder.consumer);
        let Some(consumer) = consumer.filter(|c| c.number == holder.consumer_number) else {
            return false;
        };
        checkout.holder.window = consumer.window();
        let timeout_ms = self.queues.get(id).and_then(|queue| queue.consumer_timeout_ms());
        checkout.deadline = checkout.deadline_with(timeout_ms);
        self.consumer_manager().count_unsettled(holder.consumer, checkout.len);
        self.consumer_manager().check_out(id, checkout);
        true
    }
}
