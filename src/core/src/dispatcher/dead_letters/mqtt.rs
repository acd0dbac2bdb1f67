//! A full MQTT queue drops QoS 0 and other transient messages before persistent ones, and can be
//! configured to keep its oldest messages.

use isthmus_model::internal::Internal;
use isthmus_model::{DeathReason, QueueId, Record};

use super::DeadLetters;
use crate::Ledger;

impl DeadLetters<'_> {
    /// Takes one step towards discarding the newest `excess` messages of a queue. Returns false if
    /// the queue drops from its head, or has only requeued messages.
    pub(super) fn evict_newest(&mut self, ledger: &Ledger, id: QueueId, excess: u64) -> bool {
        let Some(queue) = self.queues.get_mut(id) else { return false };
        let applies = self.turn.options.mqtt_drops_newest
            && Internal::of_name(&queue.def.name).is_some_and(Internal::is_mqtt);
        let Some(newest) = queue.ready.newest(excess).filter(|_| applies) else { return false };
        let Some(part) = queue.find(ledger, newest.first, newest.len) else { return false };
        let (len, bytes) = (part.len(), part.body_bytes());
        self.turn.budget.add_steps(1);
        queue.ready.remove(newest.part(0, len));
        queue.ready_bytes -= bytes;
        self.discard_range(ledger, id, newest.first, len, DeathReason::MaxLength);
        true
    }

    /// Discards the oldest QoS 0 messages, or any if `is_qos0`, until a queue has at most `bytes` in
    /// memory or the turn's budget is spent. Returns false if it ran out of them.
    pub(crate) fn drop_at_most_once(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        is_qos0: bool,
        bytes: u64,
    ) -> bool {
        while let Some(queue) = self.queues.get(id)
            && queue.volatile().unpaged_bytes() > bytes
            && !self.turn.is_budget_spent()
        {
            let moves = queue.has_dead_letter_target();
            let (len, reason) = (if moves { 1 } else { u64::MAX }, DeathReason::MaxLength);
            let has_dropped = self.queues.may_discard(self.turn, id)
                && if is_qos0 {
                    self.drop_from_front(ledger, id, u8::MAX, len, reason, moves).is_some()
                } else {
                    self.evict_qos0(id, len)
                };
            if !has_dropped {
                return false;
            }
            // The new head may have expired, or need a timer.
            self.expire_front(ledger, id);
        }
        true
    }

    /// Takes one step towards discarding the oldest `excess` QoS 0 messages of a queue. Returns false
    /// if it has none.
    pub(super) fn evict_qos0(&mut self, id: QueueId, excess: u64) -> bool {
        let Some(queue) = self.queues.get_mut(id) else { return false };
        let is_mqtt = Internal::of_name(&queue.def.name).is_some_and(Internal::is_mqtt);
        let Some(front) = queue.ready.peek().filter(|_| is_mqtt) else { return false };
        // The cursor only advances, so that each message is examined once.
        let from = front.first.max(queue.rare().map_or(0, |rare| rare.qos0_from));
        let volatile = queue.volatile();
        let next = volatile.first_from(from).and_then(|at| volatile.slice(at, u32::MAX.into()));
        let Some(mut run) = next else { return false };
        self.turn.budget.add_steps(1);
        let records = &run.batch.records[run.record as usize..][..run.len as usize];
        let is_qos0 = |record: &Record| record.flags.is_at_most_once();
        let kept = records.iter().take_while(|record| !is_qos0(record)).count() as u64;
        // Only at the front is it known that the following messages are ready too.
        let ready =
            if run.first == front.first { Some(front) } else { queue.ready.find(run.first) };
        let Some(ready) = ready.filter(|_| kept == 0) else {
            queue.rare_mut().qos0_from = run.first + kept.max(1);
            return true;
        };
        let candidates = records.iter().take(excess.min(ready.len) as usize);
        run.len = candidates.take_while(|record| is_qos0(record)).count() as u32;
        queue.ready.remove(ready.part(0, run.len.into()));
        queue.ready_bytes -= run.body_bytes();
        self.discard(id, &run, DeathReason::MaxLength);
        true
    }
}
