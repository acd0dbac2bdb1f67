//! Delivering: ready messages meet consumers with credit.

use std::time::Duration;

use isthmus_model::{AttachMode, Delivery, QueueId, Record, SHARED_BODY_DIVISOR, Time};

use super::Deliverer;
use super::choose::Served;
use crate::dispatcher::queues::{Checkout, Exit, Holder};
use crate::dispatcher::stats::count_delivery;
use crate::{Ledger, MessageRun, Part};

/// About how many bytes a delivery has in a session's outbox beside head and body: frames, consumer
/// tag, exchange and routing key.
const DELIVERY_OVERHEAD_BYTES: u64 = 64;

/// Sessions copy bodies up to this size into their outbox, and refer to larger ones.
const COPIED_BODY_BYTES: u64 = 4096;

/// Messages that were at the head of a queue.
pub(crate) struct Front {
    pub(crate) run: MessageRun,
    pub(crate) redelivered: bool,
    /// What they count in an outbox, in bytes.
    pub(crate) cost: u64,
    /// Whether they come from a page.
    pub(crate) is_paged: bool,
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
    let shared = (body - copied) / SHARED_BODY_DIVISOR;
    u64::from(record.head.len) + copied + shared + DELIVERY_OVERHEAD_BYTES
}

/// How many of the first `len` messages of `run` fit into `room` bytes of an outbox (at least one),
/// and what they count there.
pub(crate) fn fits(run: &MessageRun, len: u32, room: u64) -> (u32, u64) {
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

/// Messages that leave those that are ready.
pub(crate) struct Found {
    pub(crate) run: MessageRun,
    pub(crate) redelivered: bool,
}

/// What came of looking for messages.
pub(crate) enum Search {
    /// These are there.
    Found(Vec<Found>),
    /// None is there.
    Nothing,
    /// It goes on with a later turn: a page is being read, or this turn has done enough.
    Later,
}

impl Deliverer<'_> {
    /// Delivers from the front of a queue.
    pub(crate) fn serve_in_order(&mut self, ledger: &Ledger, id: QueueId) -> Served {
        loop {
            if self.turn.is_budget_spent() {
                return Served::Enough;
            }
            if !self.dead_letters().expire_front(ledger, id) {
                // The expired messages at the head must not be delivered.
                return if self.turn.is_budget_spent() { Served::Enough } else { Served::Fully };
            }
            let Some(queue) = self.queues.get(id) else { return Served::Fully };
            if queue.ready.is_empty() || queue.waits_for_returns() {
                return Served::Fully;
            }
            if queue.ready.is_chosen_from() {
                // The last delivery has given a sticky group its owner.
                return if queue.has_watermark() {
                    Served::Enough
                } else {
                    self.serve_choosing(ledger, id)
                };
            }
            // No page is read for a queue whose consumers have no credit.
            if queue.turns.is_empty() || !self.queues.front_is_here(ledger, id) {
                return Served::Fully;
            }
            let allowed = self.queues.get_mut(id).map_or(0, |it| it.deliverable(self.turn, ledger));
            if allowed == 0 {
                return Served::UpToWatermark;
            }
            let Some((key, credit, room)) = self.consumer_manager().next_consumer(id) else {
                return Served::Fully;
            };
            self.deliver(ledger, id, key, credit.min(allowed), room);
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
        self.consumer_manager().give_groups(id, key, &run);
        self.consumer_manager().spend_credit(key, run.len, cost);
        self.send_delivery(ledger, id, key, redelivered, run, cost);
        if is_paged {
            self.queues.read_ahead(ledger, id);
        }
    }

    /// Takes the messages at the head out of those that are ready, for a consumer if it has a key:
    /// `max` at the most, as far as they lie in one run and fit into `room` bytes of an outbox. The
    /// first must not have expired. `None` if there is none, or its page must be read first.
    #[inline]
    pub(crate) fn take_front(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        consumer: Option<usize>,
        max: u64,
        room: u64,
    ) -> Option<Front> {
        let now = self.turn.clock.log;
        let is_held = self.clients.is_held(id);
        let queue = self.queues.get(id)?;
        let range = queue.ready.peek()?;
        let below = queue.redelivered_below(ledger);
        let mut len = range.len.min(max);
        if consumer.is_some() {
            len = len.min(fair_turn(queue.ready.len(), queue.competing_consumers()));
        }
        if range.first < below {
            len = len.min(below - range.first);
        }
        let Some(part) = queue.find(ledger, range.first, len) else {
            panic!("queue {id}: message {} is ready and nowhere", range.first);
        };
        let is_paged = matches!(part, Part::Paged(_));
        let run = self.queues.fetch(id, part)?;
        let queue = self.queues.get_mut(id)?;
        let ttl_ms = queue.ttl_ms_at(run.enqueued_at);
        let may_expire = queue.can_expire && !(is_held && range.returned());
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
        self.stats.counters.delivered_bytes += bytes;
        self.stats.counters.delivered += u64::from(len);
        let redelivered = range.returned() || run.first < below || queue.has_failed(&run);
        if let Some(key) = consumer {
            let consumer = &self.consumers[key];
            count_delivery(&mut self.stats.counters, queue, consumer, u64::from(len), redelivered);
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
        let epoch = self.turn.epoch();
        let consumer = &self.consumers[key];
        let session = consumer.session;
        let lease = consumer.lease_ms.or_else(|| consumer.timeout_ms(self.queues.get(id)?));
        let lease = lease.filter(|_| consumer.mode == AttachMode::Consume);
        let now = self.turn.clock.monotonic;
        let deadline = lease.map_or(Time::NEVER, |ms| now + Duration::from_millis(ms));
        if redelivered && consumer.flags_failed_only && run.delivery_count == 0 {
            let checkouts = self.queues.get(id).and_then(|queue| queue.checkouts.as_ref());
            redelivered = ledger.queue(id).is_some_and(|held| run.first < held.redelivered_below)
                || checkouts.is_some_and(|checkouts| run.first < checkouts.interrupted_below);
        }
        redelivered |= run.annotations.as_ref().is_some_and(|added| added.is_possible_duplicate());
        if let Some(queue) = self.queues.get_mut(id).filter(|_| consumer.obeys_pause()) {
            queue.spend_rate(run.len, now, false);
        }
        if consumer.mode != AttachMode::Browse {
            let len = u64::from(run.len);
            self.stats.counters.redelivered += if redelivered { len } else { 0 };
            self.stats.traffic.count_delivered(self.sessions, id, session, len);
        }
        match consumer.mode {
            AttachMode::Consume => {
                let holder = Holder {
                    session,
                    consumer: key,
                    consumer_number: consumer.number,
                    window: consumer.window(),
                    is_link: consumer.is_mesh_link(),
                    timeout: consumer.timeout,
                };
                let (first, len) = (run.first, run.len);
                self.consumer_manager().check_out(
                    id,
                    Checkout { first, len, epoch, deadline, since: now, retry_at: Time(0), holder },
                );
            }
            AttachMode::ConsumeSettled => {
                let removal = Exit::AutoAcknowledged.of(id, run.first, run.len.into());
                self.queues.remove_messages(self.turn, self.stats, removal);
            }
            AttachMode::Browse => {}
        }
        let run = self.with_acquired_count(id, run);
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
            waited_ms: self.turn.clock.log.since(run.enqueued_at).as_millis() as u64,
            appended_at: None,
            annotations: run.annotations,
        };
        self.sessions.deliver(session, delivery, bytes);
    }
}
