//! Compares what the dispatcher delivers, answers and counts with the model.

use std::collections::BTreeSet;

use isthmus_model::{AttachMode, Event, Reply};

use super::*;
use crate::dispatcher::{Output, QueueStatus, QueueTotals};

impl Model {
    pub(super) fn dispatch(&mut self) {
        self.limit = self.limit_in_log;
        let mut outputs = self.rig.turn();
        // What is to be looked through may take several turns.
        while self.rig.dispatcher.next_timeout() <= self.rig.clock.monotonic {
            outputs.extend(self.rig.turn());
        }
        for (id, output) in outputs {
            let Some(session) = self.sessions.iter().position(|s| s.id == id) else { continue };
            for got in Got::of(&output) {
                self.delivered(session, got);
            }
            let Output::Event(event) = output else { continue };
            if let Event::CreditState { consumer, drained: true, .. } = &event {
                self.has_seen_all(session, consumer.0);
            }
            if let Event::Done { token, result } = event {
                let owed = self.owed.remove(&token).expect("every answer is owed, once");
                assert_eq!(owed.session, id);
                assert!(owed.entry <= self.committed, "answered before its entry is committed");
                if let Some(messages) = owed.messages {
                    assert!(matches!(result, Ok(Reply::Messages(n)) if n == messages));
                }
            }
        }
        self.check_progress();
    }

    fn delivered(&mut self, session: usize, got: Got) {
        let state = &self.sessions[session];
        let consumer = &state.consumers[&got.consumer.0];
        assert!(state.credit(consumer) > 0, "no credit for {got:?}");
        let queue = consumer.queue;
        let index = self
            .copies
            .iter()
            .position(|c| (c.queue, &c.body) == (queue, &got.body) && !is_gone(c))
            .unwrap_or_else(|| panic!("{got:?} is settled, lost or was never there"));
        assert!(consumer.wants(&self.copies[index]), "{got:?} is not wanted");
        if consumer.mode == AttachMode::Browse {
            return self.shown(session, &got, index);
        }
        let first = self.copies.iter().filter(|c| c.queue == queue && consumer.wants(c));
        let ready = first.filter(|c| matches!(c.place, Place::Ready));
        let highest = ready.map(|c| c.priority).max();
        let waits = self.waits_for_returns(queue);
        let copy = &mut self.copies[index];
        assert!(!waits, "{got:?} before what was refused is back");
        assert!(Some(copy.priority) >= highest, "{got:?} before one of priority {highest:?}");
        assert!(matches!(copy.place, Place::Ready), "{got:?}, but it is {:?}", copy.place);
        assert_eq!(got.redelivered, copy.delivered, "{got:?}");
        assert_eq!(got.delivery_count, copy.count, "{got:?}");
        if let Some((publisher, number)) = copy.published
            && !copy.delivered
        {
            let of = (queue, publisher, copy.priority, class_of(&copy.body));
            let last = self.first_deliveries.insert(of, number);
            assert!(last < Some(number), "{got:?} after {last:?} of the same publisher");
        }
        copy.delivered = true;
        let shared = consumer.kind == Kind::Shared;
        let (id, number, mode) = (state.id, consumer.number, consumer.mode);
        let consumer = self.sessions[session].consumers.get_mut(&got.consumer.0).unwrap();
        if let Kind::Explicit(credit) = &mut consumer.kind {
            *credit -= 1;
        }
        if mode == AttachMode::ConsumeSettled {
            let logged = copy.logged;
            copy.place = Place::Gone;
            if logged {
                self.gathered.push(Change::Settle(index));
            }
            return;
        }
        consumer.unsettled += 1;
        self.sessions[session].window_used += u32::from(shared);
        let copy = &mut self.copies[index];
        copy.place = Place::Held(Hold { got: got.clone(), session: id, consumer: number, shared });
        self.deliveries.push(got);
    }

    /// A consumer is shown a message, and nothing changes.
    fn shown(&mut self, session: usize, got: &Got, index: usize) {
        let copy = &self.copies[index];
        assert!(matches!(copy.place, Place::Ready), "{got:?}, but it is {:?}", copy.place);
        assert_eq!((got.redelivered, got.delivery_count), (copy.delivered, copy.count), "{got:?}");
        let state = &mut self.sessions[session];
        let Some(consumer) = state.consumers.get_mut(&got.consumer.0) else { return };
        consumer.to_show.remove(&index);
        if let Kind::Shown(credit) | Kind::Explicit(credit) = &mut consumer.kind {
            *credit -= 1;
        }
    }

    /// A consumer that is shown messages is told that there are no more.
    fn has_seen_all(&mut self, session: usize, consumer: u64) {
        let Some(consumer) = self.sessions[session].consumers.get_mut(&consumer) else { return };
        let missed = consumer.to_show.iter().map(|i| &self.copies[*i]);
        let missed: Vec<_> =
            missed.filter(|c| matches!(c.place, Place::Ready) && consumer.wants(c)).collect();
        assert!(missed.is_empty(), "{consumer:?} was not shown {missed:?}");
        consumer.kind = Kind::Explicit(0);
    }

    /// Whether deliveries wait for messages on their way back: whoever consumes alone gets them in their
    /// order.
    fn waits_for_returns(&self, queue: usize) -> bool {
        let all = self.sessions.iter().flat_map(|s| s.consumers.values());
        let consumers = all.filter(|c| c.queue == queue && c.mode != AttachMode::Browse).count();
        consumers <= 1 && !self.in_place(queue, |p| matches!(p, Place::Returning)).is_empty()
    }

    /// After a turn nothing is ready that somebody has credit for.
    fn check_progress(&self) {
        let consumers =
            self.sessions.iter().flat_map(|s| s.consumers.values().map(move |c| (s, c)));
        for (session, consumer) in consumers {
            if self.waits_for_returns(consumer.queue) {
                continue;
            }
            if consumer.mode == AttachMode::Browse {
                let ended = !matches!(consumer.kind, Kind::Shown(n) if n > 0);
                assert!(ended, "{consumer:?} is not told of the end");
            } else {
                let ready = self.copies.iter().filter(|c| c.queue == consumer.queue);
                let ready = ready.filter(|c| matches!(c.place, Place::Ready) && consumer.wants(c));
                let ready: Vec<_> = ready.map(|c| c.body.as_str()).collect();
                assert!(
                    ready.is_empty() || session.credit(consumer) == 0,
                    "{consumer:?} could have {ready:?}"
                );
            }
        }
    }

    fn in_place(&self, queue: usize, is: impl Fn(&Place) -> bool) -> Vec<&str> {
        let of_queue = self.copies.iter().filter(|c| c.queue == queue);
        of_queue.filter(|c| is(&c.place)).map(|c| c.body.as_str()).collect()
    }

    /// The counters of every queue are exact.
    pub(super) fn check_counts(&self) {
        for (queue, name) in QUEUES.iter().enumerate() {
            let ready = self.in_place(queue, |p| matches!(p, Place::Ready));
            let held = self.in_place(queue, |p| matches!(p, Place::Held(_) | Place::Returning));
            let status = self.rig.status(name);
            assert_eq!((status.ready, status.unacked), (ready.len() as u64, held.len() as u64));
            let bytes: usize = ready.iter().map(|body| body.len()).sum();
            assert_eq!(status.ready_bytes, bytes as u64);
        }
        let dispatcher = &self.rig.dispatcher;
        // Queues that wait to be served are taken into the totals then.
        if !dispatcher.queues.iter().any(|queue| queue.dirty) {
            let all = dispatcher.queue_statuses();
            let sum = |of: fn(&QueueStatus) -> u64| all.iter().map(of).sum();
            let (ready, ready_bytes) = (sum(|s| s.ready), sum(|s| s.ready_bytes));
            let (queues, unacked) = (all.len() as u64, sum(|s| s.unacked));
            let totals = QueueTotals { queues, ready, ready_bytes, unacked, ..Default::default() };
            assert_eq!(dispatcher.queue_totals(), totals);
            assert_eq!(dispatcher.consumer_count() as u64, sum(|s| s.consumers as u64));
        }
    }

    /// Everything comes to rest, everything owed is answered, and after a restart there is what
    /// is in the log and nothing else.
    pub(super) fn finish(mut self) {
        self.dispatch();
        while !self.gathered.is_empty() || !self.in_flight.is_empty() {
            self.commit_all();
            self.dispatch();
        }
        assert!(self.owed.is_empty(), "without an answer: {:?}", self.owed);
        self.check_counts();
        self.crash();
        self.check_counts();
        for (queue, name) in QUEUES.iter().enumerate() {
            let expected: BTreeSet<String> = self
                .copies
                .iter()
                .filter(|c| c.queue == queue && c.in_log)
                .map(|c| c.body.clone())
                .collect();
            let there = self.rig.drain(name);
            assert_eq!(there.len(), expected.len());
            assert_eq!(there.into_iter().collect::<BTreeSet<_>>(), expected, "queue {name}");
        }
    }
}
