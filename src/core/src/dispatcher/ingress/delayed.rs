//! Delayed messages.
//!
//! Each exchange that delays messages has a holding queue, which clients do not see. A message with a
//! delay is routed there, so that it is logged, confirmed and recovered as in any other queue. When it
//! is due it is routed through the exchange as if it had just been published, and moved.
//!
//! A virtual host has a holding queue of its own once it needs one, for messages that are delayed
//! whatever exchange they are published to ([`RecordFlags::DELAYED`]). These are routed at once as
//! well, so that their publisher is told if no queue would take them.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;
use std::time::Duration;

use isthmus_model::{Annotations, DiscardReason, Encodings, QueueDef, QueueId, Sequence, Time};

use super::Ingress;
use crate::dispatcher::dead_letters::Cause;
use crate::dispatcher::routing::{Admission, Checks, Origin, Targets, headers_of};
use crate::topology::{HOLDING_PREFIX, delay_ms};
use crate::{Ledger, MessageRun, Part};

/// The timetable of a holding queue.
pub(crate) struct Delays {
    /// Empty for the holding queue of the virtual host.
    exchange: Arc<str>,
    encodings: Encodings,
    /// When each message is due, in log time; those due at the same time leave in their order.
    due: BinaryHeap<Reverse<(Time, Sequence)>>,
    /// Messages whose page must be read to know when they are due: the first sequence, how many.
    unread: Vec<(Sequence, u64)>,
}

impl std::fmt::Debug for Delays {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} messages of exchange {}", self.due.len(), self.exchange)
    }
}

impl Delays {
    /// `None` if the queue is not a holding queue.
    pub(crate) fn of(def: &QueueDef, encodings: Encodings) -> Option<Delays> {
        let exchange = def.name.strip_prefix(HOLDING_PREFIX)?.into();
        Some(Delays { exchange, encodings, due: BinaryHeap::new(), unread: Vec::new() })
    }

    /// Adds messages that were enqueued. Their delay counts from then.
    pub(crate) fn add(&mut self, part: &Part) {
        let paged = match part {
            Part::Here(run) => return self.add_run(run),
            Part::Paged(paged) => paged,
        };
        let is_moved = paged.over.as_ref().is_some_and(|over| over.moved.is_some());
        let (false, Some(delays)) = (is_moved, &paged.page.delays) else {
            return self.unread.push((paged.first, part.len()));
        };
        for (offset, sequence) in (paged.first..paged.end()).enumerate() {
            let ms = delays.get(paged.position + offset as u32);
            let due = paged.page.enqueued_from + Duration::from_millis(ms.into());
            self.due.push(Reverse((due, sequence)));
        }
    }

    fn add_run(&mut self, run: &MessageRun) {
        let records = &run.batch.records[run.record as usize..(run.record + run.len) as usize];
        for (sequence, record) in (run.first..).zip(records) {
            let ms = delay_ms(&headers_of(self.encodings, &run.batch, record)).unwrap_or(0);
            self.due.push(Reverse((run.enqueued_at + Duration::from_millis(ms), sequence)));
        }
    }

    /// How many messages wait.
    pub(crate) fn count(&self) -> u64 {
        self.due.len() as u64 + self.unread.iter().map(|(_, len)| len).sum::<u64>()
    }

    fn first(&self) -> Option<(Time, Sequence)> {
        self.due.peek().map(|Reverse(first)| *first)
    }
}

impl Ingress<'_> {
    /// Learns when messages are due whose pages have been read since.
    fn read_delays(&mut self, ledger: &Ledger, id: QueueId) {
        loop {
            let Some(queue) = self.queues.get_mut(id) else { return };
            let Some(delays) = &mut queue.delays else { return };
            let Some((first, len)) = delays.unread.pop() else { return };
            let Some(part) = queue.find(ledger, first, len) else { continue };
            let run = self.queues.fetch(id, part);
            let delays = self.queues.get_mut(id).and_then(|q| q.delays.as_mut());
            let Some(delays) = delays else { return };
            let Some(run) = run else { return delays.unread.push((first, len)) };
            delays.add_run(&run);
            if run.end() < first + len {
                delays.unread.push((run.end(), first + len - run.end()));
            }
        }
    }

    /// Publishes the due messages of a holding queue, and sets the timer for the next.
    pub(crate) fn release_due(&mut self, ledger: &Ledger, id: QueueId) {
        self.read_delays(ledger, id);
        loop {
            if self.turn.is_budget_spent() {
                return self.queues.postpone_queue(id);
            }
            let Some(queue) = self.queues.get_mut(id) else { return };
            let Some(delays) = &mut queue.delays else { return };
            let Some((due, sequence)) = delays.first() else { return };
            if due > self.turn.clock.log {
                return self.queues.serve_by(id, due);
            }
            let exchange = Arc::clone(&delays.exchange);
            if !self.queues.may_discard(self.turn, id) {
                return;
            }
            let Some(queue) = self.queues.get(id) else { return };
            let Some(part) = queue.find(ledger, sequence, 1) else {
                panic!("queue {id}: message {sequence} is due and nowhere");
            };
            let Some(run) = self.queues.fetch(id, part) else { return };
            let Some(queue) = self.queues.get_mut(id) else { return };
            if let Some(delays) = &mut queue.delays {
                delays.due.pop();
            }
            queue.ready_bytes -= run.body_bytes();
            self.release(id, &exchange, &run);
        }
    }

    /// Routes one due message and moves it; it is dropped if no queue takes it.
    fn release(&mut self, id: QueueId, exchange: &str, run: &MessageRun) {
        let Some(queue) = self.queues.get(id) else { return };
        let vhost = Arc::clone(&queue.vhost);
        let is_volatile = queue.volatile().run(run.first).is_some();
        let old = run.annotations.as_deref().cloned().unwrap_or_default();
        let record = &run.batch.records[run.record as usize];
        let exchange = if exchange.is_empty() { run.batch.exchange(record) } else { exchange };
        let mut head = self.turn.routed(&run.batch, run.record);
        let own = run.batch.routing_key(record);
        let key = old.routing_key.as_deref().unwrap_or(own);
        // As with dead letters, a replaced routing key is the only one.
        let more = if key == own { head.more_keys() } else { Vec::new() };
        let keys: Vec<&str> = std::iter::once(key).chain(more.iter().map(|k| &**k)).collect();
        let mut routes = Vec::new();
        // If it fails, the exchange is being deleted.
        let _ = self.catalog.topology().route_now(&vhost, exchange, &keys, &mut head, &mut routes);
        let marks = self.router().end_routing(head, &routes);
        if routes.is_empty() {
            self.stats.counters.unroutable += 1;
            self.stats.count_discards(DiscardReason::Unroutable, 1);
        }
        let from = if is_volatile { Origin::Memory } else { Origin::Log };
        let annotations = Arc::new(Annotations { delay_spent: true, ..old.clone() });
        let late = MessageRun {
            annotations: Some(Arc::clone(&annotations)),
            enqueued_at: self.turn.clock.log,
            ..run.clone()
        };
        routes.retain(|target| self.admits(*target, &late));
        self.router().move_message(
            id,
            run,
            from,
            Targets { queues: routes, marks },
            &annotations,
            None,
        );
        self.router().retain_moved(&vhost, exchange, key, run, &annotations);
    }

    /// Whether a queue takes a due message: a full one does not, nor one that has seen it before. Its
    /// publisher cannot be told any more, so a full queue dead-letters it.
    fn admits(&mut self, id: QueueId, run: &MessageRun) -> bool {
        let Some(queue) = self.queues.get(id) else { return false };
        // An at-least-once queue exceeds its limit, because it can hold only its own dead letters.
        let may_exceed = queue.holds_unroutable(Cause::FullWhenDue);
        let checks = if may_exceed { Checks::DuplicatesOnly } else { Checks::All };
        match self.router().admit(id, &run.batch, run.record, 1, checks) {
            Admission::Admitted { key, .. } => {
                if let Some(key) = key {
                    self.routing.remember(self.turn, &key, &run.batch.records[run.record as usize]);
                }
                return true;
            }
            Admission::Duplicate => self.stats.count_duplicate(),
            Admission::Full => {
                self.dead_letters().dead_letter(id, run, Origin::Publisher, Cause::FullWhenDue);
                self.stats.update_queue(self.turn, self.queues, id);
            }
            Admission::NoQueue => {}
        }
        false
    }
}
