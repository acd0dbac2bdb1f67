//! Clients delete the messages that they have taken, or change their leases.

use std::time::Duration;

use isthmus_model::{
    ChangeLeases, CommandError, LeaseAnswer, LeaseChange, LeaseEnd, QueueId, Reply, Sequence,
    SessionId, Taken,
};

use super::LeaseManager;
use super::takes::is_lost;
use crate::Ledger;
use crate::dispatcher::queues::{Exit, IN_DOUBT, TIMED_OUT};
use crate::leases::{Lease, LeasedRun};

/// Changes in one request at the most.
const CHANGES_MAX: usize = 1000;

/// The state of a message after a receiver's lease has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    /// It is available for delivery.
    Ready,
    /// It is visible again once that is committed.
    Returning,
    /// It is not visible, and nobody has it.
    Hidden,
    /// Another receiver has it.
    Taken,
}

impl LeaseManager<'_> {
    /// Changes leases, whoever has taken the messages.
    pub(crate) fn change_leases(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        change: &ChangeLeases,
    ) {
        let result = self.try_change_leases(ledger, session, change);
        // What is gone may be so only once an entry in flight is committed.
        self.sessions.answer_committed(self.turn, session, change.token, result);
    }

    fn try_change_leases(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        change: &ChangeLeases,
    ) -> Result<Reply, CommandError> {
        if change.changes.len() > CHANGES_MAX {
            let text = format!("more than {CHANGES_MAX} leases cannot be changed at a time");
            return Err(CommandError::Limit(text));
        }
        let (id, _) = self.catalog.usable_queue(self.sessions, session, &change.queue)?;
        let mut answers = Vec::with_capacity(change.changes.len());
        let is_current = |change: &LeaseChange| {
            change.queue == id && change.salt == ledger.salt_of(id, change.sequence)
        };
        let is_next = |one: &LeaseChange, next: &LeaseChange| {
            (one.epoch, one.to) == (next.epoch, next.to)
                && is_current(one)
                && is_current(next)
                && one.sequence.checked_add(1) == Some(next.sequence)
        };
        for run in change.changes.chunk_by(is_next) {
            if !is_current(&run[0]) {
                // Its queue was deleted, or a restore gave its sequence to another message.
                answers.extend(run.iter().map(|_| LeaseAnswer::Gone));
            } else if self.delete_run(&run[0], run.len() as u64) {
                answers.extend(run.iter().map(|_| LeaseAnswer::Done));
            } else {
                answers.extend(run.iter().map(|change| self.change_lease(ledger, id, change)));
            }
        }
        // A message over the delivery limit has left its group, which may unblock the next.
        self.queues.mark_dirty(id);
        Ok(Reply::Leases(answers))
    }

    /// Nobody is left to read the messages that were taken for a session: they go back as if they
    /// had not been delivered.
    pub(crate) fn take_back_unread(&mut self, ledger: &Ledger, taken: &Taken) {
        for run in &taken.deliveries {
            let (queue, epoch, to) = (run.queue, run.epoch, LeaseEnd::NotDelivered);
            for sequence in run.first..run.first + u64::from(run.len) {
                self.change_lease(
                    ledger,
                    queue,
                    &LeaseChange { queue, sequence, salt: run.salt, epoch, to },
                );
            }
            self.queues.mark_dirty(queue);
        }
    }

    /// Deletes `len` neighbours at once, if `first` asks for that and they are still under the lease
    /// that it names. Most receivers delete what they got together; one by one that takes five times
    /// as long.
    fn delete_run(&mut self, first: &LeaseChange, len: u64) -> bool {
        let LeaseChange { queue: id, sequence, epoch, to, .. } = *first;
        if to != LeaseEnd::Delete || is_lost(epoch, self.turn.term) {
            return false;
        }
        let leased = self.queues.get_mut(id).and_then(|queue| queue.leased_if_any());
        let Some(leased) = leased else { return false };
        let run = leased
            .hidden
            .next_from(sequence)
            .filter(|run| run.first == sequence && run.len >= len && run.lease.epoch == epoch);
        let Some(run) = run.filter(|run| run.lease != IN_DOUBT && run.lease.until != TIMED_OUT)
        else {
            return false;
        };
        leased.hidden.take_out(sequence, len);
        leased.attempts.forget(run.lease.attempt, epoch);
        self.turn.budget.add_steps(len);
        self.delete_taken(id, sequence, len);
        true
    }

    fn change_lease(&mut self, ledger: &Ledger, id: QueueId, change: &LeaseChange) -> LeaseAnswer {
        self.turn.budget.add_steps(1);
        let queue = self.queues.get(id).filter(|_| !is_lost(change.epoch, self.turn.term));
        let Some(queue) = queue else { return LeaseAnswer::Gone };
        let is_strict = queue.ready.is_fifo();
        // As in Amazon SQS, a message has one timeout, whoever has taken it since.
        let is_for_all = !is_strict && matches!(change.to, LeaseEnd::VisibleAfter(_));
        let may_change = |lease: &Lease| {
            lease.epoch == change.epoch || (is_for_all && lease.epoch != Lease::NOBODY)
        };
        let place = match queue.leased().and_then(|leased| leased.hidden.get(change.sequence)) {
            Some(IN_DOUBT) => return LeaseAnswer::TakenSince,
            Some(Lease { until: TIMED_OUT, .. }) if is_strict => return LeaseAnswer::Ended,
            Some(lease) if may_change(&lease) => {
                return self.change_persistent(ledger, id, change, lease);
            }
            Some(lease) if lease.epoch == Lease::NOBODY => Place::Hidden,
            Some(_) => Place::Taken,
            None => match self.place_of(ledger, id, change.sequence) {
                Some(place) => place,
                None => return LeaseAnswer::Gone,
            },
        };
        if is_strict {
            let is_taken = place == Place::Taken && !change.to.removes();
            return if is_taken { LeaseAnswer::TakenSince } else { LeaseAnswer::Ended };
        }
        match change.to {
            LeaseEnd::Delete | LeaseEnd::Discard => {
                self.pull_out(ledger, id, change.sequence, place);
                self.remove_one(id, change);
            }
            _ if place == Place::Taken => return LeaseAnswer::TakenSince,
            // It is visible, or will be by itself.
            LeaseEnd::NotDelivered | LeaseEnd::UnlessChanged(_) => {}
            LeaseEnd::VisibleAfter(0) if place != Place::Hidden => {}
            LeaseEnd::VisibleAfter(ms) => {
                self.pull_out(ledger, id, change.sequence, place);
                let lease = Lease::of_nobody(self.turn.clock.log + Duration::from_millis(ms), true);
                let run = LeasedRun { first: change.sequence, len: 1, lease };
                match ms {
                    0 => self.end_lease(ledger, id, run),
                    _ => self.queues.hide(self.turn, id, run),
                }
            }
        }
        LeaseAnswer::Done
    }

    /// Changes a lease that lasts.
    fn change_persistent(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        change: &LeaseChange,
        lease: Lease,
    ) -> LeaseAnswer {
        let first = change.sequence;
        let attempt = match change.to {
            LeaseEnd::UnlessChanged(_) if lease.attempt == Lease::CHANGED => {
                return LeaseAnswer::Done;
            }
            LeaseEnd::VisibleAfter(_) => Lease::CHANGED,
            _ => lease.attempt,
        };
        if let Some(leased) = self.queues.get_mut(id).and_then(|queue| queue.leased_if_any()) {
            leased.hidden.take_out(first, 1);
            leased.attempts.forget(lease.attempt, lease.epoch);
        }
        let run = LeasedRun { first, len: 1, lease };
        match change.to {
            LeaseEnd::Delete | LeaseEnd::Discard => self.remove_one(id, change),
            LeaseEnd::VisibleAfter(0) | LeaseEnd::UnlessChanged(0) => {
                self.end_lease(ledger, id, run)
            }
            LeaseEnd::VisibleAfter(ms) | LeaseEnd::UnlessChanged(ms) => {
                let until = self.turn.clock.log + Duration::from_millis(ms);
                let lease = Lease { until, attempt, ..lease };
                self.queues.hide(self.turn, id, LeasedRun { lease, ..run });
            }
            LeaseEnd::NotDelivered => {
                let lease = Lease::of_nobody(lease.until, true);
                self.end_lease(ledger, id, LeasedRun { lease, ..run });
            }
        }
        LeaseAnswer::Done
    }

    fn remove_one(&mut self, id: QueueId, change: &LeaseChange) {
        if change.to == LeaseEnd::Discard
            && let Some(queue) = self.queues.get_mut(id).filter(|queue| queue.cut().is_some())
        {
            queue.keep(self.turn, self.stats, change.sequence, 1);
        }
        self.delete_taken(id, change.sequence, 1);
    }

    fn delete_taken(&mut self, id: QueueId, first: Sequence, len: u64) {
        self.queues.remove_messages(self.turn, self.stats, Exit::Acknowledged.of(id, first, len));
        // Others of its group may be available now.
        self.queues.mark_dirty(id);
    }

    /// Where a message is that is not hidden; `None` if it is gone.
    fn place_of(&self, ledger: &Ledger, id: QueueId, sequence: Sequence) -> Option<Place> {
        let queue = self.queues.get(id)?;
        queue.find(ledger, sequence, 1)?;
        let is_first = |(first, _): (Sequence, u64)| first == sequence;
        let checkouts = queue.checkouts.as_ref();
        if checkouts.and_then(|checkouts| checkouts.next_from(sequence)).is_some_and(is_first) {
            return Some(Place::Taken);
        }
        let returning = queue.leased().and_then(|leased| leased.returning.next_from(sequence));
        if returning.is_some_and(is_first) {
            return Some(Place::Returning);
        }
        queue.ready.find(sequence).map(|_| Place::Ready)
    }

    /// Takes a message out of its current state, even if a receiver holds it.
    fn pull_out(&mut self, ledger: &Ledger, id: QueueId, sequence: Sequence, place: Place) {
        let Some(queue) = self.queues.get_mut(id) else { return };
        match place {
            Place::Ready => {
                let bytes = queue.find(ledger, sequence, 1).map_or(0, |part| part.body_bytes());
                if let Some(range) = queue.ready.find(sequence) {
                    queue.ready.remove(range);
                    queue.ready_bytes -= bytes;
                }
            }
            Place::Returning => {
                queue.leased_mut().hold_back(sequence);
            }
            Place::Hidden | Place::Taken => {
                if let Some(leased) = queue.leased_if_any() {
                    for LeasedRun { lease, .. } in leased.hidden.take_out(sequence, 1) {
                        leased.attempts.forget(lease.attempt, lease.epoch);
                    }
                }
                let checkouts = queue.checkouts.as_mut();
                let held = checkouts.map(|checkouts| checkouts.take_any(sequence, 1));
                for checkout in held.unwrap_or_default() {
                    self.consumer_manager().refund_credit(id, &checkout);
                }
            }
        }
    }
}
