//! Executes the commands of sessions, immediately or after those that they must wait for.
//!
//! A command that looks at the messages of a queue must see what its own session did before, so it
//! waits until that is committed; the session's later commands wait behind it.

mod clients;
mod consumers;
mod prerequisites;
mod super_streams;
mod topology;
mod vhosts;

use std::sync::Arc;

use isthmus_model::advisory;
use isthmus_model::stream::StreamOp;
use isthmus_model::{
    Batch, Command, CommandError, ManageOp, Publish, Reply, SessionId, Token, TopologyChange,
    TransactOp, TransactionId,
};

use super::Dispatcher;
use super::clients::CloseOptions;
use super::ingress::{PublishProgress, RecallProgress};
use super::routing::Arrival;
use super::sessions::{Request, ResumeOn, Session};
use super::turn::Effect;
use crate::Ledger;
use crate::clients::ClientKey;
use crate::dispatcher::topology::Declaring;

pub(crate) use self::vhosts::VhostDeletion;

impl Dispatcher {
    /// Executes what a session asks for, or lets it wait for what the session did before.
    pub fn execute(&mut self, ledger: &Ledger, id: SessionId, command: Command) {
        let Some(session) = self.sessions.get(id) else { return };
        if session.has_waiting()
            || (session.has_outstanding(&self.turn.proposals)
                && self.sees_messages(session, &command))
        {
            let may_pass = self.sessions.may_pass_rejections(id, &command);
            self.defer(ledger, id, Request::Command(command));
            if may_pass && self.deliverer().bring_forward(id) {
                self.sessions.suspended.end_waiting_to_move(id);
            }
        } else {
            self.execute_now(ledger, id, command);
        }
    }

    /// Answers a command that was refused elsewhere, in its turn. If it was to take effect with a
    /// transaction, nothing of that does.
    pub fn refuse(
        &mut self,
        ledger: &Ledger,
        id: SessionId,
        token: Token,
        error: CommandError,
        transaction: Option<TransactionId>,
    ) {
        let Some(session) = self.sessions.get(id) else { return };
        let request = Request::Refused { token, error, transaction };
        if session.has_waiting() {
            self.defer(ledger, id, request);
        } else {
            self.execute_request(ledger, id, request);
        }
    }

    /// Puts `request` behind those that wait already; the first waits for what its session has
    /// outstanding.
    fn defer(&mut self, ledger: &Ledger, id: SessionId, request: Request) {
        let Some(session) = self.sessions.get_mut(id) else { return };
        let is_first = !session.has_waiting();
        session.waiting.get_or_insert_default().push_back(request);
        if is_first {
            self.resume_behind(ledger, id);
        }
    }

    /// Resumes a session once all that it has outstanding is committed.
    fn resume_behind(&mut self, ledger: &Ledger, id: SessionId) {
        if self.sessions.behind(&mut self.turn, id, Effect::Resume { session: id }).is_some() {
            self.resume(ledger, id);
        }
    }

    /// Whether `command` sees which messages are in a queue, or which come into it from now on.
    fn sees_messages(&self, session: &Session, command: &Command) -> bool {
        match command {
            Command::Topology { change, .. } => match change {
                TopologyChange::LookUpQueue { .. } | TopologyChange::DeleteQueue { .. } => true,
                TopologyChange::DeclareQueue(def)
                | TopologyChange::DeclareQueueWith { def, .. } => {
                    self.catalog.topology().queue(&session.vhost, &def.name).is_ok()
                }
                _ => false,
            },
            // Its answer must come before its first delivery.
            Command::Attach(_)
            | Command::Manage { op: ManageOp::Purge { .. } | ManageOp::PurgeAll { .. }, .. } => {
                true
            }
            Command::Manage { op: ManageOp::Jobs { .. }, .. } => true,
            Command::Stream(command) => {
                matches!(command.op, StreamOp::Describe | StreamOp::History)
            }
            _ => false,
        }
    }

    /// Continues the requests that wait, up to the next that must wait itself.
    pub(crate) fn resume(&mut self, ledger: &Ledger, id: SessionId) {
        loop {
            let is_unfinished = self.sessions.unfinished.contains(&id);
            let Some(session) = self.sessions.get(id).filter(|_| !is_unfinished) else { return };
            let Some(next) = session.waiting.as_ref().and_then(|waiting| waiting.front()) else {
                break;
            };
            let sees_messages = match next {
                Request::Command(command) => self.sees_messages(session, command),
                Request::Refused { .. }
                | Request::DeleteVhost(_)
                | Request::FindQueues(_)
                | Request::Publish(_)
                | Request::Leave(_) => false,
                // No more of it is on its way through the log than one step makes.
                Request::Recall(_) | Request::Purge(_) => true,
            };
            if sees_messages && session.has_outstanding(&self.turn.proposals) {
                return self.resume_behind(ledger, id);
            }
            let session = self.sessions.get_mut(id);
            let waiting = session.and_then(|session| session.waiting.as_mut());
            if let Some(request) = waiting.and_then(|waiting| waiting.pop_front()) {
                self.execute_request(ledger, id, request);
            }
        }
        if let Some(session) = self.sessions.get_mut(id) {
            session.waiting = None;
        }
    }

    /// Continues the requests that were too much for one turn, or lacked pages.
    pub(crate) fn resume_suspended(&mut self, ledger: &Ledger) {
        self.queues.pages.begin_round();
        for id in self.sessions.suspended.take() {
            self.sessions.unfinished.remove(&id);
            self.resume(ledger, id);
        }
    }

    /// Executes a request whose turn it is.
    pub(crate) fn execute_request(&mut self, ledger: &Ledger, id: SessionId, request: Request) {
        match request {
            Request::Command(command) => self.execute_now(ledger, id, command),
            Request::Refused { token, error, transaction } => {
                self.refuse_now(id, token, error, transaction);
            }
            Request::Publish(publish) => {
                // The last copies may not be committed yet.
                self.sessions.follow_newest_entry(&self.turn, id);
                self.ingress().continue_publish(ledger, id, *publish);
                self.clean_up_deleted_queues();
            }
            Request::Recall(recall) => self.ingress().continue_recall(ledger, id, recall),
            Request::Purge(purge) => self.deliverer().continue_purge(ledger, id, purge),
            Request::DeleteVhost(deletion) => self.continue_vhost_deletion(id, deletion),
            Request::FindQueues(search) => self.declarations().continue_search(id, search),
            Request::Leave(departure) => self.continue_departure(ledger, id, departure),
        }
    }

    /// Answers a refused command. If it was part of a transaction, nothing of that takes effect.
    fn refuse_now(
        &mut self,
        id: SessionId,
        token: Token,
        error: CommandError,
        transaction: Option<TransactionId>,
    ) {
        if let Some(transaction) = transaction {
            self.sessions.fail(id, transaction);
        }
        self.sessions.answer(&mut self.turn, id, token, Err(error));
    }

    fn execute_now(&mut self, ledger: &Ledger, id: SessionId, command: Command) {
        if let Command::Topology { change: TopologyChange::DeclareQueueFor { def, .. }, .. } =
            &command
        {
            self.replace_orphaned_subscription(ledger, id, def);
        }
        let refusal = self.catalog.refuse_access(&self.sessions, id, &command);
        if let Some((token, error)) = refusal.or_else(|| self.refuse_on_stream(id, &command)) {
            return self.sessions.answer(&mut self.turn, id, token, Err(error));
        }
        if self.waits_for_cleanup(id, &command) {
            return self.sessions.suspend(id, Request::Command(command), ResumeOn::NextTurn);
        }
        if self.waits_for_keys(id, &command) {
            return self.sessions.suspend(id, Request::Command(command), ResumeOn::PagesLoaded);
        }
        self.catalog.ensure_policies_for(
            &self.turn,
            &mut self.queues,
            &self.sessions,
            id,
            &command,
        );
        self.apply_limits_for(ledger, id, &command);
        match command {
            // The connection handles these itself.
            Command::Authenticate { .. } | Command::Enter { .. } => {}
            Command::Request(Publish { token, .. }) => {
                let text = "only connections can send requests to the broker".to_owned();
                self.refuse_now(id, token, CommandError::NotImplemented(text), None);
            }
            Command::Publish(Publish { token, batch, transaction, independent: _ }) => {
                self.publish(ledger, id, token, batch, transaction);
            }
            Command::Settle { token, settlements, transaction: None } => {
                self.deliverer().settle(ledger, id, token, settlements);
            }
            Command::Settle { token, settlements, transaction: Some(transaction) } => {
                let result = self.sessions.settle_in(id, transaction, settlements);
                self.sessions.answer(&mut self.turn, id, token, result);
            }
            Command::Credit { consumer, credit } => {
                self.consumer_manager().set_credit(id, consumer, credit)
            }
            Command::Window { window, limit } => {
                self.consumer_manager().set_window(id, window, limit)
            }
            Command::Extend { token, deliveries, deadline } => {
                self.deliverer().extend(id, token, &deliveries, deadline);
            }
            Command::Attach(attach) => self.attach(ledger, id, &attach),
            Command::Stream(command) if command.op.is_of_super_stream() => {
                self.execute_super_stream_op(ledger, id, command);
            }
            Command::Stream(command) => self.execute_stream_op(ledger, id, command),
            Command::Detach { token, consumer } => self.detach(id, token, consumer),
            Command::Enqueue(enqueue) => self.ingress().enqueue_each(ledger, id, enqueue),
            Command::Take(take) => self.lease_manager().take(ledger, id, &take),
            Command::GiveUp { take } => self.lease_manager().cancel_take(id, take),
            Command::ChangeLeases(change) => {
                self.lease_manager().change_leases(ledger, id, &change)
            }
            Command::Topology { token, change: TopologyChange::FindQueues { pattern } } => {
                self.declarations().find_queues(id, token, &pattern);
            }
            Command::Topology { token, change } => self.change_topology(ledger, id, token, change),
            // Only clients can have retained a message there.
            Command::Recall(recall) if advisory::is_topic(&recall.exchange, &recall.pattern) => {
                self.sessions.answer(&mut self.turn, id, recall.token, Ok(Reply::Messages(0)));
            }
            Command::Advisory(op) => self.execute_advisory_op(ledger, id, op),
            Command::Recall(recall) => {
                self.ingress().continue_recall(ledger, id, Box::new(RecallProgress::new(&recall)));
            }
            Command::OpenSession(open) => {
                self.open_client(ledger, id, &open);
                self.note_client(id);
            }
            Command::CloseSession { token, expiry_ms, publish_will, is_last } => {
                self.close_client(
                    ledger,
                    id,
                    token,
                    CloseOptions { expiry_ms, publish_will },
                    is_last,
                );
            }
            Command::Note { token, notes, of, transaction } => {
                self.note(id, token, notes, of, transaction);
            }
            Command::Transact { token, transaction, op } => match op {
                TransactOp::Begin => self.coordinator().begin(id, token, transaction),
                TransactOp::Commit => self.coordinator().commit(ledger, id, token, transaction),
                TransactOp::Rollback => self.coordinator().rollback(id, token, transaction),
            },
            Command::TwoPhase { token, op } => {
                self.coordinator().step_two_phase(ledger, id, token, op)
            }
            Command::Annotate { deliveries, headers } => {
                self.deliverer().annotate(ledger, id, deliveries, headers);
            }
            Command::Discarded { reason, count } => self.stats.count_discards(reason, count.into()),
            Command::Report { problem, subject } => {
                if let Some(name) = self.sessions.name_of(id) {
                    self.stats.blame(&self.turn, problem, name, &subject, 1);
                }
            }
            Command::Manage { token, op } => self.manage(ledger, id, token, op),
        }
        self.capture_changed_limits(ledger);
        self.clean_up_deleted_queues();
    }

    fn manage(&mut self, ledger: &Ledger, id: SessionId, token: Token, op: ManageOp) {
        match op {
            ManageOp::Purge { queue } => self.deliverer().purge(ledger, id, token, &queue, false),
            ManageOp::PurgeAll { queue } => self.deliverer().purge(ledger, id, token, &queue, true),
            ManageOp::UseTrash { record } => {
                let result = self.declarations().use_trash(id, record);
                self.sessions.answer(&mut self.turn, id, token, result);
            }
            ManageOp::DeclareAs { creator, adopts } => {
                let declaring = self.sessions.contains(id).then_some(Declaring { creator, adopts });
                self.catalog.set_declaring(id, declaring);
            }
            ManageOp::Trash(op) => self.manage_trash(ledger, id, token, op),
            ManageOp::OpenParking { queue } => {
                let result = self.open_parking(ledger, id, &queue);
                self.sessions.answer_committed(&mut self.turn, id, token, result);
            }
            ManageOp::Transfer(transfer) => self.deliverer().transfer(ledger, id, token, transfer),
            ManageOp::Set { key, value } => {
                self.declarations().set_setting(ledger, id, token, key, value)
            }
            ManageOp::AcknowledgeLosses(ids) => self.acknowledge_losses(id, token, &ids),
            ManageOp::DeclareVhost { name } => {
                let facts = self.turn.proposals.facts_len();
                self.catalog.begin_change(id);
                self.topology_editor().declare_vhost(&name);
                self.catalog.end_change(&mut self.turn, facts);
                self.sessions.answer_committed(&mut self.turn, id, token, Ok(Reply::Ok));
            }
            ManageOp::DeleteVhost { name } => self.delete_vhost(ledger, id, token, name),
            ManageOp::Resolve { branch, resolution } => {
                let result = self.coordinator().resolve(ledger, id, &branch, resolution);
                self.sessions.answer_committed(&mut self.turn, id, token, result);
            }
            ManageOp::Jobs { vhost, op } => {
                self.ingress().manage_jobs(ledger, id, token, vhost, op)
            }
            ManageOp::EndSession { vhost, client } => {
                self.end_session_of(ledger, id, token, &ClientKey { vhost, client });
            }
            ManageOp::SetSessionOwner { vhost, client, user } => {
                let result = self.client_manager().set_owner(&ClientKey { vhost, client }, user);
                self.sessions.answer_committed(&mut self.turn, id, token, result);
            }
        }
    }

    /// Publishes a batch, or adds it to a transaction.
    fn publish(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        token: Token,
        batch: Arc<Batch>,
        transaction: Option<TransactionId>,
    ) {
        if let Some(transaction) = transaction {
            let result = self.add_to_transaction(session, transaction, token, batch);
            return self.sessions.answer(&mut self.turn, session, token, result);
        }
        if let Err(error) = self.router().check_space(Arrival::of(&batch), &batch) {
            // A link's later messages must not overtake these.
            if let Some(halt) = batch.marks.halt() {
                halt.set();
            }
            return self.refuse_now(session, token, error, None);
        }
        let publish = PublishProgress { token, rest: Some((batch, 0)), exceptions: Vec::new() };
        self.ingress().continue_publish(ledger, session, publish);
    }

    /// Keeps a batch until its transaction is committed.
    fn add_to_transaction(
        &mut self,
        session: SessionId,
        transaction: TransactionId,
        token: Token,
        batch: Arc<Batch>,
    ) -> Result<Reply, CommandError> {
        self.sessions.transaction(session, transaction)?.publish(token, batch)?;
        Ok(Reply::Published { exceptions: Vec::new() })
    }
}
