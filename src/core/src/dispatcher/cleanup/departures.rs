//! Connections that have ended: their consumers, deliveries, transactions and exclusive queues.

use std::collections::BTreeSet;

use isthmus_model::{QueueId, SessionId};

use crate::Ledger;
use crate::dispatcher::Dispatcher;
use crate::dispatcher::clients::CloseOptions;
use crate::dispatcher::sessions::{Request, ResumeOn};

/// Runs of unsettled messages that are requeued between two checks of the turn's budget.
const REQUEUED_MAX: usize = 100;

/// Steps of a departure that are taken even if the turn's budget is spent, within reason.
const PROMPT_STEPS: u32 = 50;

/// Why a session of the dispatcher ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    /// The connection has ended. Its persistent session is closed, unless that was done before.
    Own(CloseOptions),
    /// Another connection takes over its persistent session, or an operator ends that.
    TakenOver,
}

/// A connection that has ended.
#[derive(Debug)]
pub(crate) struct Departure {
    ending: Ending,
    /// Queues that it consumed from: some may exist for their consumers only.
    consumed: Vec<QueueId>,
    /// How many of these [`Dispatcher::await_returns`] has looked at.
    looked_at: usize,
    /// Those that deliver nothing in order until its deliveries are back.
    awaited: BTreeSet<QueueId>,
    /// Steps so far.
    steps: u32,
}

impl Departure {
    fn new(ending: Ending) -> Box<Departure> {
        let (consumed, awaited) = (Vec::new(), BTreeSet::new());
        Box::new(Departure { ending, consumed, looked_at: 0, awaited, steps: 0 })
    }
}

impl Dispatcher {
    /// Closes a session whose connection has ended. What it has asked for is executed first, so that
    /// what it published stays published. Then its consumers are detached, its deliveries requeued, its
    /// transactions rolled back and its exclusive queues deleted. Its persistent session is closed as one
    /// that was lost.
    pub fn close_session(&mut self, ledger: &Ledger, id: SessionId) {
        let Some(session) = self.sessions.get_mut(id) else { return };
        session.has_left = true;
        let departure = Departure::new(Ending::Own(CloseOptions::CONNECTION_LOST));
        match &mut session.waiting {
            Some(waiting) if !waiting.is_empty() => {
                waiting.push_back(Request::Leave(departure));
                self.sessions.suspended.end_waiting_to_move(id);
            }
            _ => self.continue_departure(ledger, id, departure),
        }
    }

    /// Keeps the durable auto-delete queues that a session consumes from until their next consumer
    /// leaves, as a change of leader does.
    pub fn keep_durable_queues_of(&mut self, id: SessionId) {
        let Some(session) = self.sessions.get(id) else { return };
        for key in session.consumers.values() {
            let queue = self.consumers.get(*key).and_then(|it| self.queues.get_mut(it.queue));
            if let Some(queue) = queue.filter(|queue| queue.is_durable()) {
                queue.had_consumer = false;
            }
        }
    }

    /// As [`Dispatcher::close_session`], for a client whose last command is its goodbye.
    pub(crate) fn leave(&mut self, ledger: &Ledger, id: SessionId, options: CloseOptions) {
        let Some(session) = self.sessions.get_mut(id) else { return };
        session.has_left = true;
        self.continue_departure(ledger, id, Departure::new(Ending::Own(options)));
    }

    /// Ends the session of a connection at once, because another one takes its place.
    pub(crate) fn replace_session(&mut self, ledger: &Ledger, id: SessionId) {
        let Some(session) = self.sessions.get_mut(id) else { return };
        session.closing = true;
        for request in session.waiting.take().into_iter().flat_map(|waiting| *waiting) {
            // They may miss messages that are not committed yet, but nobody is left to notice.
            self.execute_request(ledger, id, request);
        }
        self.continue_departure(ledger, id, Departure::new(Ending::TakenOver));
    }

    /// Cleans up as much of a session as one turn may.
    pub(crate) fn continue_departure(
        &mut self,
        ledger: &Ledger,
        id: SessionId,
        mut departure: Box<Departure>,
    ) {
        loop {
            // A client that reconnects immediately should find a typical connection cleaned up,
            // even on a busy broker.
            let is_enough = if departure.steps < PROMPT_STEPS {
                self.turn.budget.is_overdrawn()
            } else {
                self.turn.is_budget_spent()
            };
            departure.steps += 1;
            let Some(session) = self.sessions.get_mut(id) else { return };
            if is_enough && !session.closing {
                self.await_returns(id, &mut departure);
                self.cleanup.departing.insert(id);
                return self.sessions.suspend(id, Request::Leave(departure), ResumeOn::NextTurn);
            }
            session.transactions = None;
            self.transactions.forget_session(id);
            if self.lease_manager().end_take_of(id) {
                self.turn.budget.add_steps(1);
                continue;
            }
            let Some(session) = self.sessions.get_mut(id) else { return };
            let checked_out = session.checked_out.as_mut();
            if let Some((_, key)) = session.consumers.pop_first() {
                self.turn.budget.add_steps(1);
                departure.consumed.push(self.consumer_manager().remove_consumer(key));
            } else if let Some(queue) = checked_out.and_then(|queues| queues.from.pop_first()) {
                if !self.deliverer().requeue_some_of(ledger, queue, id, REQUEUED_MAX) {
                    self.consumer_manager().note_checkout(id, queue);
                } else if departure.awaited.remove(&queue) {
                    if let Some(q) = self.queues.get_mut(queue) {
                        q.rare_mut().returning -= 1;
                        q.rare_mut().departing -= 1;
                    }
                    self.queues.mark_dirty(queue);
                }
            } else if let Some(queue) = departure.consumed.pop() {
                self.declarations().delete_if_abandoned(queue);
            } else if let Some((queue, ())) = session.exclusive_queues.pop_first() {
                if session.closing || !self.topology_editor().unbind_some_of_queue(queue) {
                    self.topology_editor().remove_queue(queue);
                } else if let Some(session) = self.sessions.get_mut(id) {
                    session.exclusive_queues.insert(queue, ());
                    // No ordinary connection has so many bindings.
                    departure.steps = PROMPT_STEPS;
                }
            } else {
                break;
            }
            self.clean_up_deleted_queues();
        }
        self.cleanup.departing.remove(&id);
        self.catalog.take_trash_record(id);
        let is_interrupted = self.sessions.interrupted.remove(&id);
        let Some(session) = self.sessions.remove(id) else { return };
        self.stats.traffic.forget_session(session.protocol);
        self.note_departure(id, &session);

        match (&session.client, departure.ending) {
            (None, _) => {}
            (Some(client), Ending::Own(CloseOptions::CONNECTION_LOST)) if is_interrupted => {
                self.client_manager().client_interrupted(client);
            }
            (Some(client), Ending::Own(options)) => {
                self.client_manager().client_disconnected(client, options)
            }
            (Some(client), Ending::TakenOver) => self.clients.client_taken_over(client),
        }
        self.clean_up_deleted_queues();
    }

    /// A session has lost its consumers but is not cleaned up yet. Their queues that deliver in
    /// order (`Queue::waits_for_returns`) wait until its messages are requeued.
    fn await_returns(&mut self, id: SessionId, departure: &mut Departure) {
        let session = self.sessions.get(id);
        let checked_out = session.and_then(|session| session.checked_out.as_ref());
        let Some(checked_out) = checked_out else { return };
        for queue in departure.consumed.iter().skip(departure.looked_at) {
            if checked_out.from.contains(queue)
                && let Some(q) = self.queues.get_mut(*queue)
                && q.checked_out() > 0
                && departure.awaited.insert(*queue)
            {
                q.rare_mut().returning += 1;
                q.rare_mut().departing += 1;
            }
        }
        departure.looked_at = departure.consumed.len();
    }
}
