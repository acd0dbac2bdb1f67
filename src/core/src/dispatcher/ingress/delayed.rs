//! Delayed messages.
//!
//! Each exchange that delays messages has a holding queue, which clients do not see. A message with a
//! delay is routed there, so that it is logged, confirmed and recovered as in any other queue. When it
//! is due it is routed through the exchange as if it had just been published, and moved.
//!
//! A virtual host has a holding queue of its own once it needs one, for messages that are delayed
//! whatever exchange they are published to ([`RecordFlags::DELAYED`]). These are routed at once as
//! well, so that their publisher is told if no queue would take them. They are jobs, which may fire
//! more than once ([`super::firing`]).

use std::sync::Arc;
use std::time::Duration;

use isthmus_model::{Annotations, DiscardReason, QueueId, RecordFlags};

use super::{Delays, Ingress};
use crate::dispatcher::dead_letters::Cause;
use crate::dispatcher::queues::Exit;
use crate::dispatcher::routing::{Arrival, Move, Origin, Targets, copied_bytes, headers_of};
use crate::topology::delay_ms;
use crate::{Ledger, MessageRun};

/// How often waiting messages check whether the alarm has ended, or the disks have space.
const ALARM_CHECK: Duration = Duration::from_secs(1);

impl Ingress<'_> {
    pub(super) fn delays(&mut self, id: QueueId) -> Option<&mut Delays> {
        self.queues.get_mut(id)?.delays.as_deref_mut()
    }

    /// Learns when the unread messages are due. Returns false if some need their page or another turn.
    pub(super) fn read_delays(&mut self, ledger: &Ledger, id: QueueId) -> bool {
        while let Some((first, len)) = self.delays(id).and_then(|d| d.unread.last().copied()) {
            if self.turn.is_budget_spent() {
                return false;
            }
            let Some(part) = self.queues.get(id).and_then(|q| q.find(ledger, first, 1)) else {
                panic!("queue {id}: message {first} is delayed and nowhere");
            };
            let Some(run) = self.queues.fetch(id, part) else { return false };
            let due = if self.delays(id).is_some_and(|delays| delays.exchange.is_empty()) {
                self.due_of(&run)
            } else {
                self.turn.budget.add_steps(1);
                let record = &run.batch.records[run.record as usize];
                let ms = delay_ms(&headers_of(self.turn.options.encodings, &run.batch, record));
                run.enqueued_at + Duration::from_millis(ms.unwrap_or(0))
            };
            let Some(delays) = self.delays(id) else { break };
            delays.set(first, due);
            delays.unread.pop();
            delays.unread.extend((len > 1).then_some((first + 1, len - 1)));
        }
        true
    }

    /// Publishes the due messages of a holding queue, and sets the timer for the next.
    pub(crate) fn release_due(&mut self, ledger: &Ledger, id: QueueId) {
        self.read_delays(ledger, id);
        let (now, is_paused) = (self.turn.clock.log, self.pauses_recurring_jobs(id));
        self.delays(id).filter(|_| !is_paused).into_iter().for_each(Delays::resume_paused);
        loop {
            if self.turn.is_budget_spent() {
                return self.queues.postpone_queue(id);
            }
            let Some(delays) = self.delays(id) else { return };
            let (first, exchange) = (delays.first(), Arc::clone(&delays.exchange));
            if delays.has_paused() {
                self.queues.serve_by(id, now + ALARM_CHECK);
            }
            let Some((due, sequence)) = first else { return };
            if due > now {
                return self.queues.serve_by(id, due);
            }
            if !self.queues.may_discard(self.turn, id) {
                return;
            }
            let Some(queue) = self.queues.get(id) else { return };
            let Some(part) = queue.find(ledger, sequence, 1) else {
                panic!("queue {id}: message {sequence} is due and nowhere");
            };
            let Some(run) = self.queues.fetch(id, part) else { return };
            if !self.router().has_space(Arrival::Due, copied_bytes(&run)) {
                return self.queues.serve_by(id, now + ALARM_CHECK);
            }
            self.delays(id).into_iter().for_each(Delays::pop);
            if exchange.is_empty() {
                self.fire(ledger, id, &run, due);
                continue;
            }
            let Some(queue) = self.queues.get_mut(id) else { return };
            queue.ready_bytes -= run.body_bytes();
            let is_volatile = queue.volatile().run(sequence).is_some();
            let from = if is_volatile { Origin::Memory } else { Origin::Log };
            let old = run.annotations.as_deref().cloned().unwrap_or_default();
            self.release(id, &exchange, &run, from, Annotations { delay_spent: true, ..old });
        }
    }

    /// Routes one message of a holding queue, or a copy of one, and moves it with `annotations`; it is
    /// dropped if no queue takes it.
    pub(super) fn release(
        &mut self,
        id: QueueId,
        exchange: &str,
        run: &MessageRun,
        from: Origin,
        annotations: Annotations,
    ) {
        let Some(queue) = self.queues.get(id) else { return };
        let (vhost, annotations) = (Arc::clone(&queue.vhost), Arc::new(annotations));
        let record = &run.batch.records[run.record as usize];
        let mut head = self.turn.routed(&run.batch, run.record);
        let own = run.batch.routing_key(record);
        let key = annotations.routing_key.as_deref().unwrap_or(own);
        // As with dead letters, a replaced routing key is the only one.
        let more = if key == own { head.more_keys() } else { Vec::new() };
        let keys: Vec<&str> = std::iter::once(key).chain(more.iter().map(|k| &**k)).collect();
        if exchange.is_empty() && record.flags.has(RecordFlags::MANDATORY) {
            self.topology_editor().restore_idle_queue(&vhost, key);
        }
        let mut routes = Vec::new();
        // If it fails, the exchange is being deleted.
        let _ = self.catalog.topology().route_now(&vhost, exchange, &keys, &mut head, &mut routes);
        let arrival = Arrival::Due;
        let copies = self.router().narrow(arrival, &vhost, (exchange, key), &mut head, &mut routes);
        let mut marks = self.router().end_routing(head, &routes);
        marks.readdress(copies.as_ref().map_or(&[], |copies| &copies.addresses));
        if routes.is_empty() {
            self.stats.counters.unroutable += 1;
            self.stats.count_discards(DiscardReason::Unroutable, 1);
        }
        let (exit, annotations) = (Exit::Released, &annotations);
        let moved = Move { queue: id, run, from, exit, arrival, annotations, keeps: None };
        // Its publisher cannot be told any more, so a full queue dead-letters it.
        for full in self.router().move_message(moved, Targets { queues: routes, marks }) {
            let late = MessageRun {
                annotations: Some(Arc::clone(annotations)),
                enqueued_at: self.turn.clock.log,
                ..run.clone()
            };
            self.dead_letters().dead_letter(full, &late, Origin::Publisher, Cause::FullWhenDue);
            self.stats.update_queue(self.turn, self.queues, full);
        }
        self.router().retain_moved(&vhost, exchange, key, run, annotations);
    }
}
