//! Delivering: ready messages meet consumers with credit.

use std::time::Duration;

use isthmus_model::{
    AttachMode, DeathReason, Delivery, LeaseEpoch, Overflow, QueueId, Record, Sequence, Time,
};

use super::checkouts::{Checkout, Holder};
use super::choose::Served;
use super::figures::count_delivery;
use super::formats::has_attributes;
use super::{Dispatcher, Output};
use crate::{Fact, Ledger, MessageRun, Part};

/// About how many bytes a delivery has in a session's outbox beside head and body: frames, consumer
/// tag, exchange and routing key.
const DELIVERY_OVERHEAD_BYTES: u64 = 64;

/// Sessions copy bodies up to this size into their outbox, and refer to larger ones.
const COPIED_BODY_BYTES: u64 = 4096;

impl Dispatcher {
    /// Delivers what can be delivered, expires and drops what is due. To be called once, at the end
    /// of every turn.
    pub fn dispatch(&mut self, ledger: &Ledger) {
        self.logs_attributes = has_attributes(ledger);
        self.begin_slice();
        self.fire_timers(ledger);
        self.end_takes(ledger);
        // Deliveries of one call share an epoch: no message is delivered twice within it.
        self.next_epoch += 1;
        self.begin_slice();
        self.go_on_clearing_away();
        self.go_on_dying();
        self.expire_clients();
        self.expire_retained();
        self.apply_changed_policies();
        self.begin_slice();
        self.budget.begin_serving();
        while !self.has_gathered_enough()
            && !self.budget.has_served_enough()
            && let Some(id) = self.agenda.next_queue()
        {
            self.budget.add_served();
            if let Some(queue) = self.queues.get_mut(&id) {
                queue.dirty = false;
                self.serve(ledger, id);
                self.note_figures(id);
            }
        }
        self.agenda.end_serving();
        if self.agenda.has_sessions() {
            // With a budget of their own, so that queues cannot keep them waiting for ever.
            self.begin_slice();
            self.go_on(ledger);
        }
        self.trim_pages();
    }

    fn begin_slice(&mut self) {
        self.budget.begin_slice(self.proposals.bytes());
    }

    /// Whether the budget of this slice is spent: the rest is left for the next turn.
    pub(super) fn has_gathered_enough(&self) -> bool {
        self.budget.is_spent(self.proposals.bytes())
    }

    /// Delivers from one queue until it is empty or nobody has credit.
    fn serve(&mut self, ledger: &Ledger, id: QueueId) {
        self.ensure_policies(id);
        self.discard_awaiting_pages(ledger, id);
        if self.queues.get(&id).is_some_and(|q| q.delays.is_some()) {
            return self.release_due(ledger, id);
        }
        let rare = self.queues.get(&id).and_then(|queue| queue.rare());
        let holds_dead_letters = rare.is_some_and(|rare| rare.held_dead_letters.is_some());
        if rare.is_some_and(|rare| rare.leased.is_some() || rare.retention.is_some()) {
            self.serve_leases(ledger, id);
        }
        let ready = self.queues.get(&id).map(|queue| &queue.ready);
        let served = if ready.is_some_and(|r| r.groups().is_some() || r.is_chosen_from()) {
            self.serve_choosing(ledger, id)
        } else {
            self.serve_in_order(ledger, id)
        };
        match (served, self.queues.get_mut(&id)) {
            (Served::Enough, _) => return self.postpone_queue(id),
            // New messages have been offered to the consumers that were waiting: they may expire now.
            (Served::Fully, Some(queue)) if !queue.waits_for_returns() => {
                queue.new_from = Sequence::MAX;
            }
            (Served::InPart, _) => self.postpone_queue(id),
            (Served::Fully, _) => {}
        }
        if holds_dead_letters {
            self.retry_dead_letters(ledger, id);
        }
        self.expire_front(ledger, id);
        self.drop_overflow(ledger, id);
        self.report_credit(id);
        self.resume_recalls(ledger, id);
    }

    /// Delivers from the front of a queue.
    fn serve_in_order(&mut self, ledger: &Ledger, id: QueueId) -> Served {
        loop {
            if self.has_gathered_enough() {
                return Served::Enough;
            }
            if !self.expire_front(ledger, id) {
                // The expired messages at the head must not be delivered.
                return if self.has_gathered_enough() { Served::Enough } else { Served::Fully };
            }
            let Some(queue) = self.queues.get(&id) else { return Served::Fully };
            if queue.ready.is_empty() || queue.waits_for_returns() {
                return Served::Fully;
            }
            if queue.ready.is_chosen_from() {
                // The last delivery has given a sticky group its owner.
                return self.serve_choosing(ledger, id);
            }
            // No page is read for a queue whose consumers have no credit.
            if queue.turns.is_empty() || !self.front_is_here(ledger, id) {
                return Served::Fully;
            }
            let Some((key, credit, room)) = self.next_consumer(id) else { return Served::Fully };
            self.deliver(ledger, id, key, credit, room);
        }
    }

    /// The next consumer that can take a message, with its credit and the bytes that its outbox has
    /// room for. Consumers of the highest priority take turns; lower ones follow if none of them can.
    pub(super) fn next_consumer(&mut self, id: QueueId) -> Option<(usize, u32, u64)> {
        loop {
            let key = self.queues.get_mut(&id)?.turns.pop()?;
            let (credit, room) = self.credit_of(key);
            let consumer = &mut self.consumers[key];
            if credit > 0 && room > 0 {
                self.queues.get_mut(&id)?.turns.push(consumer.priority, key);
                return Some((key, credit, room));
            }
            consumer.has_turn = false;
        }
    }

    /// Delivers the messages at the head to a consumer, as far as they lie in one run.
    pub(super) fn deliver(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        key: usize,
        credit: u32,
        room: u64,
    ) {
        let front = self.take_front(ledger, id, Some(key), u64::from(credit), room);
        let Some(Front { run, redelivered, cost, is_paged }) = front else { return };
        self.give_groups(id, key, &run);
        self.spend_credit(key, run.len, cost);
        self.send_delivery(ledger, id, key, redelivered, run, cost);
        if is_paged {
            self.read_ahead(ledger, id);
        }
    }

    /// Takes the messages at the head out of those that are ready, for a consumer if it has a key:
    /// `max` at the most, as far as they lie in one run and fit into `room` bytes of an outbox. The
    /// first must not have expired. `None` if there is none, or its page must be read first.
    #[inline]
    pub(super) fn take_front(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        consumer: Option<usize>,
        max: u64,
        room: u64,
    ) -> Option<Front> {
        let now = self.clock.log;
        let goes_on = self.clients.lasting.is_held(id);
        let queue = self.queues.get(&id)?;
        let range = queue.ready.peek()?;
        let below = queue.redelivered_below(ledger);
        let mut len = range.len.min(max);
        if consumer.is_some() {
            len = len.min(fair_turn(queue.ready.len(), queue.consumers.len()));
        }
        if range.first < below {
            len = len.min(below - range.first);
        }
        let Some(part) = queue.find(ledger, range.first, len) else {
            panic!("queue {id}: message {} is ready and nowhere", range.first);
        };
        let is_paged = matches!(part, Part::Paged(_));
        let run = self.fetch(id, part)?;
        let queue = self.queues.get_mut(&id)?;
        let ttl_ms = queue.options().message_ttl_ms;
        let may_expire = queue.can_expire && !(goes_on && range.returned());
        let live = if may_expire && run.first < queue.new_from {
            // The first has not expired. Expired ones behind it are dropped in the next round.
            (1..run.len).take_while(|i| run.expires_at(*i, ttl_ms) > now).count() as u32 + 1
        } else {
            run.len
        };
        let (len, cost) = fits(&run, live, room);
        let run = MessageRun { len, ..run };
        queue.ready.take(range.priority, u64::from(len));
        let bytes = run.body_bytes();
        queue.ready_bytes -= bytes;
        self.counters.delivered_bytes += bytes;
        self.counters.delivered += u64::from(len);
        let redelivered = range.returned() || run.first < below;
        if let Some(key) = consumer {
            let consumer = &self.consumers[key];
            count_delivery(&mut self.counters, queue, consumer, u64::from(len), redelivered);
        }
        Some(Front { run, redelivered, cost, is_paged })
    }

    /// Sends messages to a consumer: they wait for their settlement, or are settled at once.
    pub(super) fn send_delivery(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        key: usize,
        mut redelivered: bool,
        run: MessageRun,
        bytes: u64,
    ) {
        let epoch = LeaseEpoch::new(self.term, self.next_epoch);
        let consumer = &self.consumers[key];
        let session = consumer.session;
        let lease = consumer.lease_ms.filter(|_| consumer.mode == AttachMode::Consume);
        let now = self.clock.monotonic;
        let deadline = lease.map_or(Time::NEVER, |ms| now + Duration::from_millis(ms));
        if redelivered && consumer.flags_failed_only && run.delivery_count == 0 {
            redelivered = ledger.queue(id).is_some_and(|held| run.first < held.redelivered_below);
        }
        if redelivered && consumer.mode != AttachMode::Browse {
            self.counters.redelivered += u64::from(run.len);
        }
        match consumer.mode {
            AttachMode::Consume => {
                let holder = Holder {
                    session,
                    consumer: key,
                    consumer_number: consumer.number,
                    window: consumer.window(),
                };
                let (first, len) = (run.first, run.len);
                self.check_out(id, Checkout { first, len, epoch, deadline, holder });
            }
            AttachMode::ConsumeSettled => {
                self.counters.acknowledged += u64::from(run.len);
                self.remove_messages(id, run.first, u64::from(run.len));
            }
            AttachMode::Browse => {}
        }
        let delivery = Delivery {
            consumer: self.consumers[key].id,
            queue: id,
            salt: ledger.salt_of(id, run.first),
            first: run.first,
            len: run.len,
            epoch,
            deadline,
            batch: run.batch,
            record: run.record,
            redelivered,
            delivery_count: run.delivery_count,
            waited_ms: self.clock.log.since(run.enqueued_at).as_millis() as u64,
            annotations: run.annotations,
        };
        self.outputs.push((session, Output::Delivery { delivery, bytes }));
    }

    /// Notes deliveries that wait for their settlement.
    pub(super) fn check_out(&mut self, id: QueueId, checkout: Checkout) {
        if let Some(queue) = self.queues.get_mut(&id) {
            let checkouts = queue.checkouts_mut();
            checkouts.insert(checkout);
            if checkouts.needs_timer(checkout.deadline) {
                self.timers.wake_at(checkout.deadline, id);
            }
        }
        self.note_checkout(checkout.holder.session, id);
    }

    /// Removes messages from a queue for good. They are neither ready nor delivered any more.
    pub(super) fn remove_messages(&mut self, id: QueueId, first: Sequence, len: u64) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        if let Some(groups) = queue.ready.groups_mut() {
            groups.gone(first, len);
        }
        // Most queues have messages of one kind only, which need not be told apart.
        if !queue.is_durable() {
            return queue.volatile_mut().remove(first, len, drop);
        }
        if queue.volatile().is_empty() {
            return self.log_removal(id, first, len);
        }
        for (first, len, durable) in queue.by_durability(first, len) {
            if durable {
                self.log_removal(id, first, len);
            } else if let Some(queue) = self.queues.get_mut(&id) {
                queue.volatile_mut().remove(first, len, drop);
            }
        }
    }

    /// Adds a fact about durable messages that leave a queue for good.
    fn log_removal(&mut self, id: QueueId, first: Sequence, len: u64) {
        // Acknowledgements mostly come in order: neighbours are one fact.
        let is_neighbour = self.proposals.extend_last(0, |last| match last {
            Fact::Settle { queue, first: f, len: l } if *queue == id && *f + *l == first => {
                *l += len;
                true
            }
            _ => false,
        });
        if !is_neighbour {
            self.proposals.add(Fact::Settle { queue: id, first, len }, 24);
        }
    }

    /// Leaves the rest of a queue for the next turn, behind the others, so that a busy queue does not
    /// keep them waiting.
    pub(super) fn postpone_queue(&mut self, id: QueueId) {
        if let Some(queue) = self.queues.get_mut(&id).filter(|queue| !queue.dirty) {
            queue.dirty = true;
            self.agenda.add_queue_later(id);
        }
    }

    /// Drops or dead-letters messages from the head while a queue with `drop-head` is over its limits.
    /// A queue that refuses publishes keeps all that it has confirmed, even if requeued messages
    /// exceed the limits.
    fn drop_overflow(&mut self, ledger: &Ledger, id: QueueId) {
        loop {
            let Some(queue) = self.queues.get(&id) else { return };
            let options = queue.options();
            if options.overflow != Overflow::DropHead {
                return;
            }
            if self.has_gathered_enough() {
                return self.postpone_queue(id);
            }
            let moves = options.dead_letter_exchange.is_some();
            let excess = options.length_max.map_or(0, |max| queue.ready.len().saturating_sub(max));
            let bytes_over = options.bytes_max.is_some_and(|max| queue.ready_bytes > max);
            let excess = excess.max(u64::from(bytes_over && !queue.ready.is_empty()));
            if excess == 0 || !self.may_discard(id) {
                return;
            }
            let reason = DeathReason::MaxLength;
            if self.drop_from_front(ledger, id, u8::MAX, excess, reason, moves).is_none() {
                return;
            }
        }
    }
}

/// Messages that were at the head of a queue.
pub(super) struct Front {
    pub(super) run: MessageRun,
    pub(super) redelivered: bool,
    /// What they count in an outbox, in bytes.
    pub(super) cost: u64,
    /// Whether they come from a page.
    pub(super) is_paged: bool,
}

/// How many messages a consumer gets before the next has its turn: one while few are ready, which
/// spreads work evenly, and up to 64 when there is enough for all.
pub(super) fn fair_turn(ready: u64, consumers: usize) -> u64 {
    if consumers <= 1 { u64::MAX } else { (ready / (2 * consumers as u64)).clamp(1, 64) }
}

/// What a message counts in an outbox, in bytes. Large bodies are not copied and count a quarter, so
/// that several leave with one write.
pub(super) fn outbox_cost(record: &Record) -> u64 {
    let body = u64::from(record.body.len);
    let copied = body.min(COPIED_BODY_BYTES);
    u64::from(record.head.len) + copied + (body - copied) / 4 + DELIVERY_OVERHEAD_BYTES
}

/// How many of the first `len` messages of `run` fit into `room` bytes of an outbox (at least one),
/// and what they count there.
fn fits(run: &MessageRun, len: u32, room: u64) -> (u32, u64) {
    let mut cost = 0;
    let records = &run.batch.records[run.record as usize..(run.record + len) as usize];
    for (i, record) in records.iter().enumerate() {
        let own = outbox_cost(record);
        if i > 0 && cost + own > room {
            return (i as u32, cost);
        }
        cost += own;
    }
    (len, cost)
}
