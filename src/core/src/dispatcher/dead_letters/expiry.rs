//! Messages whose time to live is over.

use isthmus_model::{DeathReason, QueueId, Time};

use super::DeadLetters;
use crate::dispatcher::advisories::Fate;
use crate::{Ledger, MessageRun, Part};

impl DeadLetters<'_> {
    /// Drops or dead-letters expired messages at the head of the queue, and sets the timer for the
    /// next. Like RabbitMQ, it looks at the head only: a message that expires behind one that does not
    /// stays until it gets there, or until a scan finds it. Each priority has a head of its own.
    /// In a queue that a persistent session holds, requeued messages do not expire: their delivery is
    /// repeated when the client is back.
    ///
    /// Returns whether the first message may be delivered: not if expired ones are left there.
    pub(crate) fn expire_front(&mut self, ledger: &Ledger, id: QueueId) -> bool {
        let mut priority = u8::MAX;
        let is_held = self.clients.is_held(id);
        loop {
            if self.turn.is_budget_spent() {
                self.queues.postpone_queue(id);
                return false;
            }
            let Some(queue) = self.queues.get_mut(id).filter(|q| q.can_expire) else {
                return true;
            };
            let Some(range) = queue.ready.peek_up_to(priority) else { return true };
            // With strict groups, new messages lie among the returned ones too.
            if is_held && range.returned() && queue.ready.groups().is_none() {
                let Some(lower) = range.priority.checked_sub(1) else { return true };
                priority = lower;
                continue;
            }
            let Some(part) = queue.find(ledger, range.first, range.len) else { return true };
            let ttl_ms = queue.options().message_ttl_ms;
            let now = self.turn.clock.log;
            let is_new = part.first() >= queue.new_from;
            // A delivery needs the page, too.
            let Some((at, expired)) = self.expired(id, part, ttl_ms, now) else { return true };
            let Some(expired) = expired.filter(|_| !is_new) else {
                if !is_new {
                    self.queues.serve_by(id, at);
                }
                let Some(lower) = range.priority.checked_sub(1) else { return true };
                priority = lower;
                continue;
            };
            let reason = DeathReason::Expired;
            let moves = self.dead_letters_any(id, &expired, reason.into());
            if moves && !self.queues.may_move_from(self.turn, id) {
                let front = self.queues.get(id).and_then(|queue| queue.ready.peek());
                return front.is_some_and(|front| front.priority != range.priority);
            }
            let taken =
                self.drop_from_front(ledger, id, priority, expired.len.into(), reason, moves);
            let Some(taken) = taken else { return true };
            if !moves {
                let dropped = MessageRun { len: taken as u32, ..expired };
                self.stats.note_messages(self.queues, id, &dropped, Fate::Expired);
            }
        }
    }

    /// When the first message of a part expires (or a time before), and which messages from there
    /// on have expired by `now`. A page is read only once something in it may have expired; `None` if
    /// it must be read first.
    fn expired(
        &mut self,
        id: QueueId,
        part: Part,
        ttl_ms: Option<u64>,
        now: Time,
    ) -> Option<(Time, Option<MessageRun>)> {
        if let Part::Paged(paged) = &part {
            let from = paged.expires_from(ttl_ms);
            if from > now {
                return Some((from, None));
            }
        }
        let run = self.queues.fetch(id, part)?;
        let ttl_ms = self.queues.get(id)?.ttl_ms_at(run.enqueued_at);
        let expired = (0..run.len).take_while(|i| run.expires_at(*i, ttl_ms) <= now).count();
        Some((
            run.expires_at(0, ttl_ms),
            (expired > 0).then_some(MessageRun { len: expired as u32, ..run }),
        ))
    }
}
