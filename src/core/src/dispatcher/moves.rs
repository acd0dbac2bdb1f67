//! Messages that are moved to other queues (dead letters, and delayed ones that are due) no faster than
//! memory allows.
//!
//! What is moved is in memory until it is written to a page, as what is published is. If a million
//! messages were moved at once, all publishers would be held until paging has caught up. So moves wait
//! before it comes to that, and what waits is noted here.
//!
//! Whoever rejects messages meanwhile may still settle others, change credit and detach consumers: that
//! frees memory and disk, and passes the rejections. All else that the session asks for waits behind
//! them.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_model::{Command, ConsumerId, IdMap, Outcome, QueueId, SessionId, Settlement, Token};

use super::Dispatcher;
use super::commands::{Request, Requests};

/// Moved messages whose entry is not committed yet, at the most.
const UNCOMMITTED_MAX: u64 = 20_000;

/// Who waits to move messages.
#[derive(Debug, Default)]
pub(super) struct Moves {
    /// Whether memory is short.
    is_held: bool,
    /// Queues whose first messages are to be moved.
    queues: BTreeSet<QueueId>,
    /// Sessions that reject messages, in the order in which they came.
    sessions: BTreeMap<u64, SessionId>,
    /// The place of each.
    places: IdMap<SessionId, u64>,
    /// The place of the next.
    next_place: u64,
}

/// What stays behind rejections that wait, as far as it matters to what would pass them.
#[derive(Debug, Default)]
struct Staying {
    /// Queues whose messages are rejected.
    rejecting: BTreeSet<QueueId>,
    /// Consumers that are yet to be attached.
    attaching: BTreeSet<ConsumerId>,
    /// Whether messages must not return to their queues yet: these are purged before, or a consumer is
    /// detached that would get them again.
    keeps_returns: bool,
}

impl Staying {
    fn add(&mut self, request: &Request) {
        match request {
            Request::Command(Command::Attach(attach)) => {
                self.attaching.insert(attach.consumer);
            }
            Request::Command(Command::Manage { .. } | Command::Detach { .. })
            | Request::Purge(_) => self.keeps_returns = true,
            _ => {}
        }
    }
}

impl Dispatcher {
    /// Holds moves while so much is in memory that publishers would soon have to wait, or lets them go
    /// on. To be called before [`Dispatcher::dispatch`].
    pub fn hold_moves(&mut self, is_held: bool) {
        if std::mem::replace(&mut self.moves.is_held, is_held) && !is_held {
            self.resume_moves();
        }
    }

    /// Whether messages may be moved to other queues now.
    pub(super) fn may_move(&self) -> bool {
        !self.moves.is_held && self.proposals.moves() < UNCOMMITTED_MAX
    }

    /// Whether a settlement may dead-letter its messages. Dropping them takes no memory, and need not
    /// wait.
    pub(super) fn is_move(&self, settlement: &Settlement) -> bool {
        match self.effective_outcome(settlement.queue, settlement.outcome) {
            Outcome::Reject => self.moves_from(settlement.queue),
            Outcome::DeadLetter(_) => self.jms_dead_letters || self.moves_from(settlement.queue),
            _ => false,
        }
    }

    /// Whether messages that leave a queue without being accepted are moved.
    fn moves_from(&self, id: QueueId) -> bool {
        self.queues.get(&id).is_some_and(|queue| {
            queue.delays.is_some() || queue.options().dead_letter_exchange.is_some()
        })
    }

    /// Whether messages may leave a queue now other than by being accepted. If not, the queue is served
    /// again when they may.
    pub(super) fn may_discard(&mut self, id: QueueId) -> bool {
        !self.moves_from(id) || self.may_move_from(id)
    }

    /// As [`Dispatcher::may_discard`], for messages that are known to be moved.
    pub(super) fn may_move_from(&mut self, id: QueueId) -> bool {
        let may_move = self.may_move();
        if !may_move {
            self.moves.queues.insert(id);
        }
        may_move
    }

    /// Lets a session go on with its first request when messages may be moved.
    pub(super) fn add_mover(&mut self, session: SessionId) {
        let place = self.moves.next_place;
        self.moves.next_place += 1;
        self.moves.sessions.insert(place, session);
        self.moves.places.insert(session, place);
    }

    /// Lets a session go on that waits to move messages, if it does: its connection has ended, or it has
    /// something else to do first.
    pub(super) fn end_waiting_to_move(&mut self, session: SessionId) {
        if let Some(place) = self.moves.places.remove(&session) {
            self.moves.sessions.remove(&place);
            self.agenda.add_session(session, false);
        }
    }

    /// Whether a session waits to move messages, and `command` is of a kind that need not wait behind
    /// that.
    pub(super) fn may_pass_rejections(&self, id: SessionId, command: &Command) -> bool {
        self.moves.places.contains_key(&id)
            && matches!(
                command,
                Command::Settle { transaction: None, .. }
                    | Command::Credit { .. }
                    | Command::Window { .. }
                    | Command::Extend { .. }
                    | Command::Detach { .. }
            )
    }

    /// Puts those requests of a session first that need not wait behind its rejections. Returns whether
    /// there are any.
    pub(super) fn bring_forward(&mut self, id: SessionId) -> bool {
        let waiting = self.sessions.get_mut(&id).and_then(|session| session.waiting.take());
        let Some(waiting) = waiting else { return false };
        let (mut first, mut rest) = (Requests::new(), Requests::new());
        let mut staying = Staying::default();
        for request in *waiting {
            match request {
                Request::Command(Command::Settle { token, settlements, transaction: None }) => {
                    let (mut free, mut held): (Vec<Settlement>, Vec<Settlement>) =
                        settlements.into_iter().partition(|s| self.may_settle(s, &staying));
                    // One answer is for all of them.
                    if token != Token::SILENT && !held.is_empty() {
                        held.append(&mut free);
                    }
                    let settle = |settlements| {
                        Request::Command(Command::Settle { token, settlements, transaction: None })
                    };
                    if held.is_empty() || !free.is_empty() {
                        first.push_back(settle(free));
                    }
                    if !held.is_empty() {
                        staying.rejecting.extend(held.iter().map(|s| s.queue));
                        rest.push_back(settle(held));
                    }
                }
                Request::Command(command) if self.may_pass(id, &command, &staying) => {
                    first.push_back(Request::Command(command));
                }
                request => {
                    staying.add(&request);
                    rest.push_back(request);
                }
            }
        }
        let are_any = !first.is_empty();
        first.append(&mut rest);
        if let Some(session) = self.sessions.get_mut(&id) {
            session.waiting = Some(Box::new(first));
        }
        are_any
    }

    /// Whether deliveries may be settled before what stays.
    fn may_settle(&self, settlement: &Settlement, staying: &Staying) -> bool {
        match self.effective_outcome(settlement.queue, settlement.outcome) {
            Outcome::Accept => true,
            Outcome::Reject | Outcome::DeadLetter(_) => !self.is_move(settlement),
            Outcome::Requeue | Outcome::Modify { .. } => !staying.keeps_returns,
        }
    }

    /// Whether a command other than a settlement may be carried out before what stays.
    fn may_pass(&self, id: SessionId, command: &Command, staying: &Staying) -> bool {
        match command {
            Command::Window { .. } | Command::Extend { .. } => true,
            Command::Credit { consumer, .. } => !staying.attaching.contains(consumer),
            Command::Detach { consumer, .. } => {
                let key = self.sessions.get(&id).and_then(|s| s.consumers.get(*consumer));
                let queue = key.and_then(|key| self.consumers.get(*key)).map(|c| c.queue);
                // A queue that goes with its consumer would take along what is rejected.
                let takes_along = queue
                    .filter(|queue| staying.rejecting.contains(queue))
                    .and_then(|queue| self.queues.get(&queue))
                    .is_some_and(|queue| queue.def.auto_delete || queue.was_released);
                !takes_along && !staying.attaching.contains(consumer)
            }
            _ => false,
        }
    }

    /// Goes on with what waits, if messages may be moved again.
    pub(super) fn resume_moves(&mut self) {
        let is_awaited = !self.moves.queues.is_empty() || !self.moves.sessions.is_empty();
        if !is_awaited || !self.may_move() {
            return;
        }
        for queue in std::mem::take(&mut self.moves.queues) {
            self.mark_dirty(queue);
        }
        self.moves.places.clear();
        for session in std::mem::take(&mut self.moves.sessions).into_values() {
            self.agenda.add_session(session, false);
        }
    }
}
