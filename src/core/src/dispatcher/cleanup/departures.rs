//! Connections that have ended: their consumers, deliveries, transactions and exclusive queues.

use std::collections::BTreeSet;

use isthmus_model::presence::Disconnect;
use isthmus_model::{QueueId, SessionId};

use super::rules::{Departure, WillRule};
use crate::Ledger;
use crate::dispatcher::Dispatcher;
use crate::dispatcher::clients::{CloseOptions, OpenClient};
use crate::dispatcher::sessions::{Request, ResumeOn};

/// Runs of unsettled messages that are requeued between two checks of the turn's budget.
const REQUEUED_MAX: usize = 100;

/// Steps of a departure that are taken even if the turn's budget is spent, within reason.
const PROMPT_STEPS: u32 = 50;

/// The cleanup of a connection that has ended.
#[derive(Debug)]
pub(crate) struct DepartureProgress {
    /// What the client has asked for in its goodbye.
    options: CloseOptions,
    /// Queues that it consumed from: some may exist for their consumers only.
    consumed: Vec<QueueId>,
    /// How many of these [`Dispatcher::await_returns`] has looked at.
    looked_at: usize,
    /// Those that deliver nothing in order until its deliveries are back.
    awaited: BTreeSet<QueueId>,
    /// Steps so far.
    steps: u32,
}

impl DepartureProgress {
    fn new(options: CloseOptions) -> Box<DepartureProgress> {
        let (consumed, awaited) = (Vec::new(), BTreeSet::new());
        Box::new(DepartureProgress { options, consumed, looked_at: 0, awaited, steps: 0 })
    }
}

impl Dispatcher {
    /// The session's connection ends. The first reason decides its rules, and is the one that is
    /// reported. They already apply to the commands with which its protocol cleans up.
    pub fn report_disconnect(&mut self, ledger: &Ledger, id: SessionId, reason: Disconnect) {
        if let Some(session) = self.sessions.get_mut(id) {
            session.departure.get_or_insert(Departure::of(reason));
        }
        self.report_end(ledger, id, reason);
    }

    /// The node stops, and with it the clients within the process, such as bridges.
    pub fn report_stop(&mut self) {
        for (id, session) in self.sessions.iter_mut() {
            if !self.presence.contains_key(&id) && !session.has_left {
                session.departure.get_or_insert(Departure::NodeStopped);
            }
        }
    }

    /// Closes a session whose connection has ended. What it has asked for is executed first, so that
    /// what it published stays published. Then its consumers are detached, its deliveries requeued, its
    /// transactions rolled back and its exclusive queues deleted. Without a reported reason, the
    /// connection counts as lost.
    pub fn close_session(&mut self, ledger: &Ledger, id: SessionId) {
        let Some(session) = self.sessions.get_mut(id) else { return };
        session.has_left = true;
        let departure = DepartureProgress::new(CloseOptions::CONNECTION_LOST);
        match &mut session.waiting {
            Some(waiting) if !waiting.is_empty() => {
                waiting.push_back(Request::Leave(departure));
                self.sessions.suspended.end_waiting_to_move(id);
            }
            _ => self.continue_departure(ledger, id, departure),
        }
    }

    /// As [`Dispatcher::close_session`], for a client whose last command is its goodbye.
    pub(crate) fn leave(&mut self, ledger: &Ledger, id: SessionId, options: CloseOptions) {
        let Some(session) = self.sessions.get_mut(id) else { return };
        session.has_left = true;
        self.continue_departure(ledger, id, DepartureProgress::new(options));
    }

    /// Ends the session of a connection at once, because somebody else needs its persistent session.
    pub(crate) fn replace_session(&mut self, ledger: &Ledger, id: SessionId) {
        let Some(session) = self.sessions.get_mut(id) else { return };
        session.closing = true;
        for request in session.waiting.take().into_iter().flat_map(|waiting| *waiting) {
            // They may miss messages that are not committed yet, but nobody is left to notice.
            self.execute_request(ledger, id, request);
        }
        self.continue_departure(ledger, id, DepartureProgress::new(CloseOptions::CONNECTION_LOST));
    }

    /// Cleans up as much of a session as one turn may.
    pub(crate) fn continue_departure(
        &mut self,
        ledger: &Ledger,
        id: SessionId,
        mut departure: Box<DepartureProgress>,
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
        self.catalog.set_declaring(id, None);
        let Some(session) = self.sessions.remove(id) else { return };
        self.stats.traffic.forget_session(session.protocol);
        self.note_departure(id, &session);

        if let Some(client) = &session.client {
            self.close_client_of(client, session.rules().will, departure.options);
        }
        self.clean_up_deleted_queues();
    }

    /// Closes the persistent session of a connection that is cleaned up.
    fn close_client_of(&mut self, client: &OpenClient, will: WillRule, options: CloseOptions) {
        // A goodbye counts even if a node failed before it was executed.
        let has_asked = options != CloseOptions::CONNECTION_LOST;
        match if has_asked { WillRule::Due } else { will } {
            WillRule::Due => self.client_manager().client_disconnected(client, options),
            WillRule::LeftToSuccessor => self.clients.client_taken_over(client),
            WillRule::AfterGrace => self.client_manager().client_interrupted(client, true),
            WillRule::AfterKeepAlive => self.client_manager().client_interrupted(client, false),
        }
    }

    /// A session has lost its consumers but is not cleaned up yet. Their queues that deliver in
    /// order (`Queue::waits_for_returns`) wait until its messages are requeued.
    fn await_returns(&mut self, id: SessionId, departure: &mut DepartureProgress) {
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
