//! What must hold whenever the dispatcher has nothing to do.

use std::collections::BTreeMap;

use isthmus_model::{Credit, DiscardReason, Outcome};

use super::super::rig::*;
use super::operations::is_selected;
use super::{CLIENTS, QUEUES, World};
use crate::dispatcher::consumers::Consumer;
use crate::dispatcher::queues::{Exit, Queue};

impl World {
    pub(super) fn check_idle(&self) {
        self.check_queue_counters();
        self.check_broker_counters();
        self.rig.check_storage_usage();
        for consumer in self.waiting_consumers() {
            let session = self.rig.dispatcher.sessions.get(consumer.session).unwrap();
            let room = session.unread.room(&self.rig.options(), self.rig.clock.monotonic);
            assert!(room == 0 || self.is_window_full(consumer), "{consumer:?} is not served");
        }
    }

    fn check_queue_counters(&self) {
        let (mut ready, mut unacked) = (0, 0);
        for queue in self.rig.dispatcher.queues.iter() {
            let (account, stats, name) =
                (&self.books.accounts[&queue.id], queue.stats(), &queue.def.name);
            if !queue.is_trash() {
                (ready, unacked) = (ready + stats.ready, unacked + stats.unacked);
            }
            if queue.stream().is_some() {
                continue;
            }
            let scheduled = queue.delays.as_ref().map_or(0, |delays| delays.count());
            let depth = stats.ready + stats.unacked + stats.delayed + scheduled;
            let transient: u64 = queue.volatile().iter().map(|part| part.len()).sum();
            assert_eq!(depth, account.copies.len() as u64 + transient, "{name} shows {stats:?}");
            assert_eq!(
                account.opening + stats.counters.published,
                depth + account.removed,
                "{name}"
            );
            assert_eq!((queue.pending, queue.pending_bytes), (0, 0), "{name}");
            assert_eq!(stats.ready + scheduled == 0, stats.ready_bytes == 0, "{name}: {stats:?}");
        }
        let totals = self.rig.dispatcher.queue_totals();
        assert_eq!((totals.ready, totals.unacked), (ready, unacked), "the totals are stale");
    }

    fn check_broker_counters(&self) {
        let (counters, term) = (self.rig.dispatcher.counters(), &self.books.term);
        let removed = |is_counted: &dyn Fn(Exit) -> bool| -> u64 {
            term.removals.iter().filter(|it| is_counted(it.exit)).map(|it| it.len).sum()
        };
        let discarded: BTreeMap<_, _> = counters.discarded.by_label().collect();
        assert_eq!(
            counters.acknowledged,
            removed(&|it| matches!(it, Exit::Acknowledged | Exit::AutoAcknowledged))
        );
        for (label, reason) in [
            ("purged", DiscardReason::Purged),
            ("deleted", DiscardReason::Deleted),
            ("replaced", DiscardReason::Replaced),
            ("retention", DiscardReason::Retention),
            ("expired", DiscardReason::Expired),
            ("rejected", DiscardReason::Rejected),
            ("delivery_limit", DiscardReason::DeliveryLimit),
        ] {
            let count = removed(
                &|it| matches!(it, Exit::Discarded(why) | Exit::Dropped(_, why) if why == reason),
            );
            assert_eq!(discarded[label], count, "{label}");
        }
        assert_eq!(discarded["purged"], term.purged, "purges have reported another number");
        // These also count messages that a full queue has refused, and transient ones.
        assert!(counters.dead_lettered >= removed(&|it| matches!(it, Exit::DeadLettered(_))));
        assert!(counters.dropped >= removed(&|it| matches!(it, Exit::Dropped(..))));
        let deleted = discarded["queue_deleted"] + discarded["queue_expired"];
        assert!(deleted >= term.deleted_with_queues, "deleted queues have uncounted messages");
    }

    fn waits_for_rate(&self, queue: &Queue) -> bool {
        !queue.ready.is_empty() && queue.rate_allowance(self.rig.clock.monotonic) == Some(0)
    }

    /// Lets time pass if a consumer waits for the rate of its queue.
    fn wait_for_rates(&mut self) -> bool {
        let is_waiting = |queue: &Queue| !queue.turns.is_empty() && self.waits_for_rate(queue);
        let waits = self.rig.dispatcher.queues.iter().any(is_waiting);
        if waits {
            self.rig.advance_ms(500);
        }
        waits
    }

    fn is_window_full(&self, consumer: &Consumer) -> bool {
        let session = self.rig.dispatcher.sessions.get(consumer.session).unwrap();
        consumer.window().and_then(|id| session.windows.get(id)).is_some_and(|it| it.left() == 0)
    }

    fn consumers(&self) -> impl Iterator<Item = (usize, &Consumer)> {
        let consumers = &self.rig.dispatcher.consumers;
        (0..consumers.capacity()).filter_map(|key| Some((key, consumers.get(key)?)))
    }

    /// The consumers with credit of their own and a matching message.
    fn waiting_consumers(&self) -> Vec<&Consumer> {
        let waits = |(key, consumer): &(usize, &Consumer)| {
            let queue = self.rig.dispatcher.queues.get(consumer.queue).unwrap();
            let has_credit = match consumer.credit {
                Credit::Window { limit: Some(limit), .. } => consumer.unsettled < limit,
                _ => true,
            };
            let mut copies = self.books.accounts[&queue.id].copies.iter();
            let waits_for_keys = queue.ready.all_groups_wait()
                || queue.ready.groups().is_some() && consumer.filter.is_some();
            // Groups and expired messages that cannot be moved hold others back on purpose.
            let is_blocked =
                self.holds_moves || queue.ready.is_fifo() || queue.is_sticky() || waits_for_keys;
            has_credit
                && !is_blocked
                && !self.waits_for_rate(queue)
                && queue.serves(*key)
                && !queue.ready.is_empty()
                && (consumer.filter.is_none()
                    || copies.any(|(at, copy)| {
                        is_selected(copy.message) && queue.ready.find(*at).is_some()
                    }))
        };
        self.consumers().filter(waits).map(|(_, consumer)| consumer).collect()
    }

    /// Clients work through a backlog one message at a time, and none of their consumers starves.
    pub(super) fn work_through_backlog(&mut self) {
        let names = &CLIENTS[..=self.random.below(2) as usize];
        for _ in 0..3 {
            self.attach_to(names[0]);
        }
        self.publish_backlog(30);
        self.run();
        let mut passed_over = BTreeMap::new();
        for _ in 0..30 {
            self.served.clear();
            self.has_stalled = false;
            for name in names {
                let client = self.client(name);
                let oldest: Vec<Got> = client.held.drain(..client.held.len().min(1)).collect();
                self.settle_these(name, &oldest, Outcome::Accept);
                self.read_outbox(name);
            }
            self.run();
            let before = std::mem::take(&mut passed_over);
            for consumer in self.waiting_consumers() {
                let others = || self.consumers().map(|(_, other)| other);
                let is_outranked = others()
                    .any(|it| it.queue == consumer.queue && it.priority > consumer.priority);
                // A selector can spend its turn on messages that it skips, while others take its own.
                let is_overtaken = consumer.filter.is_some()
                    && others()
                        .any(|it| it.queue == consumer.queue && self.served.contains(&it.id));
                let rivals = || others().filter(|other| other.session == consumer.session);
                // Queues take turns at the outbox as a whole, also with consumers outside the window.
                let is_represented = rivals().any(|it| {
                    it.queue == consumer.queue
                        && it.window() != consumer.window()
                        && self.served.contains(&it.id)
                });
                let is_served = self.served.contains(&consumer.id);
                if is_outranked || is_overtaken || is_represented || is_served {
                    continue;
                }
                let has_lost = rivals().any(|rival| {
                    self.served.contains(&rival.id)
                        && (rival.window() == consumer.window() || !self.is_window_full(consumer))
                });
                let turns = before.get(&consumer.id).unwrap_or(&0)
                    + usize::from(has_lost && !self.has_stalled);
                let bound =
                    QUEUES.len() * (1 + rivals().filter(|it| it.queue == consumer.queue).count());
                assert!(turns <= bound, "{consumer:?} is starved");
                passed_over.insert(consumer.id, turns);
            }
        }
    }

    /// Consumes everything. Only dead letters without a target may be left.
    pub(super) fn drain(&mut self) {
        self.set_pressure(false, false);
        self.run();
        while !self.branches.is_empty() {
            self.complete_branch();
        }
        CLIENTS.iter().for_each(|name| self.reconnect_as(name));
        for _ in 0..8 {
            self.rig.advance_ms(1100);
            self.run();
            let mut idle = self.rig.dispatcher.queue_statuses();
            idle.retain(|status| !status.def.is_stream() && status.consumers == 0);
            let trash = self.rig.dispatcher.trash(&self.rig.ledger).into_iter();
            for name in idle.into_iter().map(|it| it.name).chain(trash.map(|it| it.name)) {
                let attach = taking(self.rig.token().0, &name);
                self.client(CLIENTS[0]).auto_ack.insert(attach.consumer);
                self.rig.attach(CLIENTS[0], attach);
            }
            self.dispatch();
            while self.client(CLIENTS[0]).unread_bytes > 0
                || self.read_pages()
                || self.rig.propose()
                || self.commit()
                || self.wait_for_rates()
            {
                self.read_outbox(CLIENTS[0]);
                self.dispatch();
            }
            self.run();
        }
        for queue in self.rig.dispatcher.queues.iter() {
            let (left, held) =
                (&self.books.accounts[&queue.id].copies, queue.held_dead_letters().0);
            let blocks_groups = held > 0 && queue.ready.groups().is_some();
            assert!(
                blocks_groups || left.len() as u64 <= held,
                "stuck in {}: {:?}",
                queue.id,
                left.keys()
            );
        }
    }
}
