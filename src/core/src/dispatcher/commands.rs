//! What sessions ask for: each command is carried out at once, or waits its turn.
//!
//! A command that looks at the messages of a queue must see what its own session did before, so it
//! waits until that is committed; the session's later commands wait behind it.

use std::collections::VecDeque;

use isthmus_model::{
    Command, CommandError, ManageOp, Publish, Reply, SessionId, Token, TopologyChange, TransactOp,
    TransactionId, Will,
};

use super::Dispatcher;
use super::clients::Goodbye;
use super::departures::Departure;
use super::find::QueueSearch;
use super::formats::storable;
use super::proposals::Effect;
use super::purge::PurgeProgress;
use super::retained::RecallProgress;
use super::session::Session;
use super::settings::VhostDeletion;
use crate::Ledger;
use crate::clients::ClientKey;

/// Requests that wait, in the order in which they are carried out.
pub(super) type Requests = VecDeque<Request>;

/// What waits in a session.
#[derive(Debug)]
pub(super) enum Request {
    /// A command, or what is left to do of it.
    Command(Command),
    /// A command that was refused before it came here; it is answered in its turn.
    Refused { token: Token, error: CommandError, transaction: Option<TransactionId> },
    /// A recall that goes on.
    Recall(Box<RecallProgress>),
    /// A purge that goes on.
    Purge(Box<PurgeProgress>),
    /// The deletion of a virtual host that goes on.
    DeleteVhost(Box<VhostDeletion>),
    /// A search for queues that goes on.
    FindQueues(Box<QueueSearch>),
    /// The connection has ended; nothing comes behind this.
    Leave(Box<Departure>),
}

/// When a request goes on that was begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GoesOn {
    /// With the next turn.
    NextTurn,
    /// Once its pages are in memory.
    WithPages,
    /// Once messages may be moved ([`Dispatcher::may_move`]).
    WithMoves,
}

impl Dispatcher {
    /// Carries out what a session asks for, or lets it wait for what the session did before.
    pub fn execute(&mut self, ledger: &Ledger, id: SessionId, command: Command) {
        let Some(session) = self.sessions.get(&id) else { return };
        if session.has_waiting()
            || (self.has_outstanding(session) && self.sees_messages(session, &command))
        {
            let may_pass = self.may_pass_rejections(id, &command);
            self.defer(ledger, id, Request::Command(command));
            if may_pass && self.bring_forward(id) {
                self.end_waiting_to_move(id);
            }
        } else {
            self.carry_out(ledger, id, command);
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
        let Some(session) = self.sessions.get(&id) else { return };
        let request = Request::Refused { token, error, transaction };
        if session.has_waiting() {
            self.defer(ledger, id, request);
        } else {
            self.go_on_with(ledger, id, request);
        }
    }

    /// Puts `request` behind those that wait already; the first waits for what its session has
    /// outstanding.
    fn defer(&mut self, ledger: &Ledger, id: SessionId, request: Request) {
        let Some(session) = self.sessions.get_mut(&id) else { return };
        let is_first = !session.has_waiting();
        session.waiting.get_or_insert_default().push_back(request);
        if is_first {
            self.behind(ledger, id, Effect::Resume { session: id });
        }
    }

    /// Whether `command` sees which messages are in a queue, or which come into it from now on.
    fn sees_messages(&self, session: &Session, command: &Command) -> bool {
        match command {
            Command::Topology { change, .. } => match change {
                TopologyChange::LookUpQueue { .. } | TopologyChange::DeleteQueue { .. } => true,
                TopologyChange::DeclareQueue(def)
                | TopologyChange::DeclareQueueWith { def, .. } => {
                    self.topology.queue(&session.vhost, &def.name).is_ok()
                }
                _ => false,
            },
            // Its answer must come before its first delivery.
            Command::Attach(_)
            | Command::Manage { op: ManageOp::Purge { .. } | ManageOp::PurgeAll { .. }, .. } => {
                true
            }
            // Its copies lie behind what its session has published.
            Command::Recall(_) => true,
            _ => false,
        }
    }

    /// Goes on with the requests that wait, up to the next that must wait itself.
    pub(super) fn resume(&mut self, ledger: &Ledger, id: SessionId) {
        loop {
            let Some(session) = self.sessions.get(&id).filter(|s| !s.is_unfinished) else { return };
            let Some(next) = session.waiting.as_ref().and_then(|waiting| waiting.front()) else {
                break;
            };
            let sees_messages = match next {
                Request::Command(command) => self.sees_messages(session, command),
                Request::Refused { .. }
                | Request::DeleteVhost(_)
                | Request::FindQueues(_)
                | Request::Leave(_) => false,
                // No more of it is on its way through the log than one step makes.
                Request::Recall(_) | Request::Purge(_) => true,
            };
            if sees_messages && self.has_outstanding(session) {
                return self.behind(ledger, id, Effect::Resume { session: id });
            }
            let session = self.sessions.get_mut(&id);
            let waiting = session.and_then(|session| session.waiting.as_mut());
            if let Some(request) = waiting.and_then(|waiting| waiting.pop_front()) {
                self.go_on_with(ledger, id, request);
            }
        }
        if let Some(session) = self.sessions.get_mut(&id) {
            session.waiting = None;
        }
    }

    /// Puts back what is left to do of a request, ahead of all that its session asked for since.
    pub(super) fn go_on_later(&mut self, id: SessionId, rest: Request, when: GoesOn) {
        let Some(session) = self.sessions.get_mut(&id) else { return };
        session.waiting.get_or_insert_default().push_front(rest);
        session.is_unfinished = true;
        match when {
            GoesOn::NextTurn => self.agenda.add_session(id, false),
            GoesOn::WithPages => self.agenda.add_session(id, true),
            GoesOn::WithMoves => match self.bring_forward(id) {
                true => self.agenda.add_session(id, false),
                false => self.add_mover(id),
            },
        }
    }

    /// Goes on with the requests that were too much for one turn, or lacked pages.
    pub(super) fn go_on(&mut self, ledger: &Ledger) {
        self.pages.begin_round();
        for id in self.agenda.take_sessions() {
            if let Some(session) = self.sessions.get_mut(&id) {
                session.is_unfinished = false;
                self.resume(ledger, id);
            }
        }
    }

    /// Carries out a request whose turn it is.
    pub(super) fn go_on_with(&mut self, ledger: &Ledger, id: SessionId, request: Request) {
        match request {
            Request::Command(command) => self.carry_out(ledger, id, command),
            Request::Refused { token, error, transaction } => {
                if let Some(transaction) = transaction {
                    self.spoil(id, transaction);
                }
                self.answer(ledger, id, token, Err(error));
            }
            Request::Recall(recall) => self.go_on_recalling(ledger, id, recall),
            Request::Purge(purge) => self.go_on_purging(ledger, id, purge),
            Request::DeleteVhost(deletion) => self.go_on_deleting_vhost(ledger, id, deletion),
            Request::FindQueues(search) => self.go_on_finding(ledger, id, search),
            Request::Leave(departure) => self.go_on_leaving(ledger, id, departure),
        }
    }

    fn carry_out(&mut self, ledger: &Ledger, id: SessionId, command: Command) {
        if let Some((token, error)) = self.refuse_foreign_subscription(ledger, id, &command) {
            return self.answer(ledger, id, token, Err(error));
        }
        if self.awaits_clearing_away(id, &command) {
            return self.go_on_later(id, Request::Command(command), GoesOn::NextTurn);
        }
        self.ensure_policies_for(id, &command);
        match command {
            // Whoever accepts the connection answers these.
            Command::Authenticate { .. } | Command::Enter { .. } => {}
            Command::Publish(Publish { token, batch, transaction, apart: _ }) => {
                self.publish(ledger, id, token, storable(ledger, batch), transaction);
            }
            Command::Settle { token, settlements, transaction } => {
                self.settle(ledger, id, token, settlements, transaction);
            }
            Command::Credit { consumer, credit } => self.set_credit(id, consumer, credit),
            Command::Window { window, limit } => self.set_window(id, window, limit),
            Command::Extend { token, deliveries, deadline } => {
                self.extend(ledger, id, token, &deliveries, deadline);
            }
            Command::Attach(attach) => self.attach(ledger, id, &attach),
            Command::Detach { token, consumer } => self.detach(ledger, id, token, consumer),
            Command::Enqueue(enqueue) => self.enqueue_each(ledger, id, enqueue),
            Command::Take(take) => self.take(ledger, id, &take),
            Command::GiveUp { take } => self.give_up(ledger, id, take),
            Command::ChangeLeases(change) => self.change_leases(ledger, id, &change),
            Command::Topology { token, change: TopologyChange::FindQueues { pattern } } => {
                self.find_queues(ledger, id, token, &pattern);
            }
            Command::Topology { token, change } => self.change_topology(ledger, id, token, change),
            Command::Recall(recall) => {
                self.go_on_recalling(ledger, id, Box::new(RecallProgress::new(&recall)));
            }
            Command::OpenSession(mut open) => {
                open.will = open.will.map(|will| {
                    let batch = storable(ledger, will.batch);
                    Will { batch, ..will }
                });
                self.open_client(ledger, id, open);
            }
            Command::CloseSession { token, expiry_ms, publish_will, is_last } => {
                self.close_client(ledger, id, token, Goodbye { expiry_ms, publish_will }, is_last);
            }
            Command::Note { token, notes, of, transaction } => {
                self.note(ledger, id, token, notes, of, transaction);
            }
            Command::Transact { token, transaction, op } => match op {
                TransactOp::Begin => self.begin(ledger, id, token, transaction),
                TransactOp::Commit => self.commit(ledger, id, token, transaction),
                TransactOp::Rollback => self.rollback(ledger, id, token, transaction),
            },
            Command::TwoPhase { token, op } => self.step_two_phase(ledger, id, token, op),
            Command::Annotate { deliveries, headers } => {
                self.annotate(ledger, id, deliveries, headers);
            }
            Command::Discarded { reason, count } => self.count_discards(reason, count.into()),
            Command::Manage { token, op } => self.manage(ledger, id, token, op),
        }
    }

    fn manage(&mut self, ledger: &Ledger, id: SessionId, token: Token, op: ManageOp) {
        match op {
            ManageOp::Purge { queue } => self.purge(ledger, id, token, &queue, false),
            ManageOp::PurgeAll { queue } => self.purge(ledger, id, token, &queue, true),
            ManageOp::Transfer(transfer) => self.transfer(ledger, id, token, transfer),
            ManageOp::Set { key, value } => self.set_setting(ledger, id, token, key, value),
            ManageOp::DeclareVhost { name } => {
                let facts = self.proposals.facts_len();
                self.begin_change(id);
                self.declare_vhost(&name);
                self.end_change(facts);
                self.answer_committed(ledger, id, token, Ok(Reply::Ok));
            }
            ManageOp::DeleteVhost { name } => self.delete_vhost(ledger, id, token, name),
            ManageOp::Resolve { branch, resolution } => {
                let result = self.resolve(ledger, id, &branch, resolution);
                self.answer_committed(ledger, id, token, result);
            }
            ManageOp::EndSession { vhost, client } => {
                self.end_session_of(ledger, id, token, &ClientKey { vhost, client });
            }
        }
    }
}
