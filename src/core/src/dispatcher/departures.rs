//! Connections that have ended, and queues that were deleted: what is left to do for them.
//!
//! A connection may have had a hundred thousand consumers, as many exclusive queues and a million
//! unsettled messages; a queue, as many consumers. All others would wait if that were cleared away in
//! one turn, so the next ones go on with it.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use isthmus_model::{DetachReason, QueueId, SessionId};

use super::Dispatcher;
use super::checkouts::Checkout;
use super::clients::{Ending, Goodbye};
use super::commands::{GoesOn, Request};
use super::queue::Queue;
use crate::{Ledger, RunMap};

/// Runs of unsettled messages that are requeued between two checks of the turn's budget.
const REQUEUED_MAX: usize = 100;

/// Steps of a departure that are taken even if the turn's budget is spent, within reason.
const PROMPT_STEPS: u32 = 50;

/// Steps that the deletion of a queue counts for.
const DELETION_STEPS: u64 = 3;

/// Runs of messages that are forgotten in one step.
const FORGOTTEN_IN_A_STEP: usize = 8;

/// A connection that has ended.
#[derive(Debug)]
pub(super) struct Departure {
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

/// What is left of a deleted queue.
pub(super) struct Remains {
    queue: QueueId,
    /// Keys of its consumers.
    consumers: std::vec::IntoIter<usize>,
    /// Its unsettled messages, which no longer use anybody's credit.
    checkouts: Box<dyn Iterator<Item = Checkout> + Send>,
    /// Messages that were not in the log.
    volatile: Option<Box<RunMap>>,
    /// Requests that wait for its messages.
    takers: std::collections::btree_set::IntoIter<u64>,
    name: Arc<str>,
}

impl Dispatcher {
    /// Closes a session whose connection has ended. What it has asked for is carried out first, so that
    /// what it published stays published. Then its consumers are detached, its deliveries requeued, its
    /// transactions rolled back and its exclusive queues deleted. Its lasting session is closed as one
    /// that was lost.
    pub fn close_session(&mut self, ledger: &Ledger, id: SessionId) {
        let Some(session) = self.sessions.get_mut(&id) else { return };
        session.has_left = true;
        let departure = Departure::new(Ending::Own(Goodbye::UNSAID));
        match &mut session.waiting {
            Some(waiting) if !waiting.is_empty() => {
                waiting.push_back(Request::Leave(departure));
                self.end_waiting_to_move(id);
            }
            _ => self.go_on_leaving(ledger, id, departure),
        }
    }

    /// As [`Dispatcher::close_session`], for a client whose last command is its goodbye.
    pub(super) fn leave(&mut self, ledger: &Ledger, id: SessionId, goodbye: Goodbye) {
        let Some(session) = self.sessions.get_mut(&id) else { return };
        session.has_left = true;
        self.go_on_leaving(ledger, id, Departure::new(Ending::Own(goodbye)));
    }

    /// Ends the session of a connection at once, because another one takes its place.
    pub(super) fn replace_session(&mut self, ledger: &Ledger, id: SessionId) {
        let Some(session) = self.sessions.get_mut(&id) else { return };
        session.closing = true;
        for request in session.waiting.take().into_iter().flat_map(|waiting| *waiting) {
            // They may miss messages that are not committed yet, but nobody is left to notice.
            self.go_on_with(ledger, id, request);
        }
        self.go_on_leaving(ledger, id, Departure::new(Ending::TakenOver));
    }

    /// Clears away as much of a session as one turn may.
    pub(super) fn go_on_leaving(
        &mut self,
        ledger: &Ledger,
        id: SessionId,
        mut departure: Box<Departure>,
    ) {
        loop {
            // Whoever comes back at once is to find an ordinary connection cleared away, though others
            // keep the broker busy.
            let is_enough = if departure.steps < PROMPT_STEPS {
                self.budget.is_overdrawn()
            } else {
                self.has_gathered_enough()
            };
            departure.steps += 1;
            let Some(session) = self.sessions.get_mut(&id) else { return };
            if is_enough && !session.closing {
                self.await_returns(id, &mut departure);
                self.departing.insert(id);
                return self.go_on_later(id, Request::Leave(departure), GoesOn::NextTurn);
            }
            session.transactions = None;
            self.two_phase.forget_session(id);
            if self.end_take_of(id) {
                self.budget.add_steps(1);
                continue;
            }
            let Some(session) = self.sessions.get_mut(&id) else { return };
            let checked_out = session.checked_out.as_mut();
            if let Some((_, key)) = session.consumers.pop_first() {
                self.budget.add_steps(1);
                departure.consumed.push(self.remove_consumer(key));
            } else if let Some(queue) = checked_out.and_then(|queues| queues.from.pop_first()) {
                if !self.requeue_some_of(ledger, queue, id, REQUEUED_MAX) {
                    self.note_checkout(id, queue);
                } else if departure.awaited.remove(&queue) {
                    if let Some(q) = self.queues.get_mut(&queue) {
                        q.rare_mut().returning -= 1;
                        q.rare_mut().departing -= 1;
                    }
                    self.mark_dirty(queue);
                }
            } else if let Some(queue) = departure.consumed.pop() {
                self.delete_if_abandoned(queue);
            } else if let Some((queue, ())) = session.exclusive_queues.pop_first() {
                if session.closing || !self.unbind_some_of_queue(queue) {
                    self.remove_queue(queue);
                } else if let Some(session) = self.sessions.get_mut(&id) {
                    session.exclusive_queues.insert(queue, ());
                    // No ordinary connection has so many bindings.
                    departure.steps = PROMPT_STEPS;
                }
            } else {
                break;
            }
        }
        self.departing.remove(&id);
        let Some(session) = self.sessions.remove(&id) else { return };
        session.unread.end(&mut self.unread);
        match (&session.client, departure.ending) {
            (None, _) => {}
            (Some(client), Ending::Own(goodbye)) => self.client_disconnected(client, goodbye),
            (Some(client), Ending::TakenOver) => self.client_taken_over(client),
        }
    }

    /// A session is not cleared away yet, but has lost consumers. Whoever gets messages in order from
    /// their queues now ([`Queue::waits_for_returns`]) waits for what it had of them.
    fn await_returns(&mut self, id: SessionId, departure: &mut Departure) {
        let session = self.sessions.get(&id);
        let checked_out = session.and_then(|session| session.checked_out.as_ref());
        let Some(checked_out) = checked_out else { return };
        for queue in departure.consumed.iter().skip(departure.looked_at) {
            if checked_out.from.contains(queue)
                && let Some(q) = self.queues.get_mut(queue)
                && q.checked_out() > 0
                && departure.awaited.insert(*queue)
            {
                q.rare_mut().returning += 1;
                q.rare_mut().departing += 1;
            }
        }
        departure.looked_at = departure.consumed.len();
    }

    /// Ends the consumers of a queue that was deleted, and forgets what was in it.
    pub(super) fn clear_away(&mut self, mut queue: Box<Queue>) {
        self.budget.add_steps(DELETION_STEPS);
        self.count_deleted(&queue);
        let (id, consumers) = (queue.id, queue.receivers().into_iter());
        let checkouts = queue.checkouts.take().map(|checkouts| checkouts.into_runs());
        let checkouts = Box::new(checkouts.into_iter().flatten());
        let volatile = queue.take_volatile();
        let leased = queue.leased_if_any();
        let takers = leased.map(|leased| std::mem::take(&mut leased.takers)).unwrap_or_default();
        let (takers, name) = (takers.into_iter(), Arc::clone(&queue.def.name));
        self.remains.push_back(Remains { queue: id, consumers, checkouts, volatile, takers, name });
        // Its consumers are mostly told before whoever has deleted it is answered.
        if self.remains.len() == 1 {
            self.go_on_clearing_away();
        }
    }

    /// Whether anything is left of deleted queues.
    pub(super) fn has_remains(&self) -> bool {
        !self.remains.is_empty()
    }

    /// Clears away as much of deleted queues as one turn may.
    pub(super) fn go_on_clearing_away(&mut self) {
        while let Some(mut remains) = self.remains.pop_front() {
            while self.clear_step(&mut remains) {
                self.budget.add_steps(1);
                if self.has_gathered_enough() {
                    return self.remains.push_front(remains);
                }
            }
        }
    }

    /// Returns whether there was anything to do.
    fn clear_step(&mut self, remains: &mut Remains) -> bool {
        let id = remains.queue;
        if let Some(key) = remains.consumers.next() {
            // It may have been detached since, and its key given to another.
            if self.consumers.get(key).is_some_and(|consumer| consumer.queue == id) {
                self.cancel_consumer(key, DetachReason::QueueDeleted);
            }
        } else if let Some(take) = remains.takers.next() {
            self.refuse_take(take, &remains.name);
        } else if let Some(checkout) = remains.checkouts.next() {
            self.refund_credit(id, &checkout);
        } else if let Some(volatile) = &mut remains.volatile {
            if !volatile.forget_first(FORGOTTEN_IN_A_STEP) {
                remains.volatile = None;
            }
        } else {
            return false;
        }
        true
    }
}

/// What is left of deleted queues, the oldest first.
pub(super) type AllRemains = VecDeque<Remains>;
