//! The end of a turn: timers fire, and each queue that has something new is served.

use isthmus_model::{QueueId, Sequence, Time};

use super::delivery::Served;
use super::{Dispatcher, MemoryLevel};
use crate::Ledger;

impl Dispatcher {
    /// Delivers what can be delivered, expires and drops what is due. To be called once, at the end
    /// of every turn.
    pub fn dispatch(&mut self, ledger: &Ledger) {
        self.turn.follow(ledger);
        self.turn.begin_slice();
        self.fire_timers(ledger);
        self.lease_manager().end_takes();
        // Deliveries of one call share an epoch: no message is delivered twice within it.
        self.turn.begin_epoch();
        self.turn.begin_slice();
        self.continue_queue_cleanup();
        self.continue_queue_deletions();
        self.client_manager().expire_clients();
        self.clean_up_deleted_queues();
        self.router().expire_retained();
        self.catalog.apply_changed_policies(&mut self.turn, &mut self.queues);
        self.capture_changed_limits(ledger);
        self.topology_editor().rebind_virtual_topics();
        if self.has_fan_outs() {
            self.ingress().continue_fan_outs();
        }
        if self.consumers.has_reopened_limits() {
            self.serve_waiters(ledger);
        }
        self.turn.begin_serving();
        while self.turn.may_serve()
            && let Some(id) = self.queues.next_to_serve()
        {
            self.queues.get_mut(id).into_iter().for_each(|queue| queue.dirty = false);
            self.serve_and_count(ledger, id);
        }
        // Before the end of serving, so that a queue which it postpones asks for another turn.
        if self.turn.memory_level != MemoryLevel::Normal && self.paused.is_none() {
            self.shed_backlogs(ledger);
        }
        self.evict_sessions(ledger);
        self.queues.end_serving();
        // A dead letter may have replaced a dying queue.
        self.clean_up_deleted_queues();
        if !self.sessions.suspended.is_empty() {
            // With a budget of their own, so that queues cannot keep them waiting for ever.
            self.turn.begin_slice();
            self.resume_suspended(ledger);
        }
        self.limit_parking(ledger);
        self.check_remaining_quotas(ledger);
        self.routing.recalls.forget_finished(&self.turn);
        self.report_advisories();
        self.stats.losses.write_due(&mut self.turn);
        self.queues.trim_pages();
        self.consumers.reads.trim(self.turn.options.page_bytes_max);
    }

    /// Serves the consumers that have waited for a shared limit, before others can use it up.
    fn serve_waiters(&mut self, ledger: &Ledger) {
        self.turn.begin_serving();
        while self.turn.may_serve()
            && let Some(waiters) = self.consumer_manager().next_waiters()
        {
            for of_queue in waiters.chunk_by(|a, b| a.queue == b.queue) {
                self.consumer_manager().resume_waiters(of_queue);
                if self.turn.may_serve() {
                    self.serve_and_count(ledger, of_queue[0].queue);
                } else {
                    self.queues.mark_dirty(of_queue[0].queue);
                }
            }
        }
    }

    pub(super) fn serve_and_count(&mut self, ledger: &Ledger, id: QueueId) {
        self.turn.budget.add_served();
        let Some(queue) = self.queues.get(id) else { return };
        let is_federated = queue.federation().is_some();
        if let Some(paused) = &mut self.paused {
            paused.insert(id);
        } else {
            self.serve(ledger, id);
            if is_federated {
                self.serve_links(ledger, id);
            }
        }
        self.stats.update_queue(&self.turn, &mut self.queues, id);
    }

    /// Delivers from one queue until it is empty or nobody has credit.
    pub(super) fn serve(&mut self, ledger: &Ledger, id: QueueId) {
        self.catalog.ensure_policies(&self.turn, &mut self.queues, id);
        self.capture_changed_limits(ledger);
        self.dead_letters().discard_awaiting_pages(ledger, id);
        if let Some(queue) = self.queues.get(id).filter(|q| q.delays.is_some()) {
            if queue.ready.is_chosen_from() {
                if self.deliverer().serve_choosing(ledger, id) != Served::Fully {
                    self.queues.postpone_queue(id);
                }
                self.consumer_manager().report_credit(id);
            }
            return self.ingress().release_due(ledger, id);
        }
        if self.queues.is_reading_keys(id) {
            self.queues.read_keys(&mut self.turn, ledger, id);
        }
        let Some(queue) = self.queues.get_mut(id) else { return };
        if queue.stream().is_some() {
            // The identities of direct sends are forgotten on time.
            if queue.leased().is_some() {
                self.lease_manager().serve_leases(ledger, id);
            }
            return self.stream_manager().serve(ledger, id);
        }
        if queue.rare().is_some_and(|rare| rare.must_reorder) {
            queue.reorder(ledger);
        }
        if queue.awaits_watermark(&mut self.turn, ledger) {
            return;
        }
        let has_last_values = queue.ready.last_values_mut().is_some();
        let (rare, serves_takes_last) = (queue.rare(), queue.serves_consumers_first());
        let scans = rare.is_some_and(|rare| rare.expiry_scan.is_some());
        let limits_pending = rare.is_some_and(|rare| rare.pending_max.is_some());
        let holds_dead_letters = rare.is_some_and(|rare| rare.held_dead_letters.is_some());
        if rare.is_some_and(|rare| rare.leased.is_some() || rare.retention.is_some()) {
            if has_last_values && !self.deliverer().replace_old_values(ledger, id) {
                return;
            }
            self.lease_manager().serve_leases(ledger, id);
        }
        if has_last_values && !self.deliverer().replace_old_values(ledger, id) {
            return;
        }
        let ready = self.queues.get(id).map(|queue| &queue.ready);
        let served = if ready.is_some_and(|r| r.groups().is_some() || r.is_chosen_from()) {
            self.deliverer().serve_choosing(ledger, id)
        } else {
            self.deliverer().serve_in_order(ledger, id)
        };
        if serves_takes_last {
            self.lease_manager().serve_takes(ledger, id);
        }
        match (served, self.queues.get_mut(id)) {
            (Served::Enough, _) => return self.queues.postpone_queue(id),
            // New messages have been offered to the consumers that were waiting: they may expire now.
            (Served::Fully, Some(queue)) if !queue.waits_for_returns() => {
                queue.new_from = Sequence::MAX;
            }
            (Served::InPart, _) => self.queues.postpone_queue(id),
            (Served::Fully | Served::UpToWatermark, _) => {}
        }
        if holds_dead_letters {
            self.dead_letters().retry_dead_letters(ledger, id);
        }
        self.dead_letters().expire_front(ledger, id);
        if scans {
            self.dead_letters().expire_behind_front(ledger, id);
        }
        if limits_pending
            && let Some(max) = self.queues.get(id).and_then(|q| self.consumers.pending_max(q))
        {
            self.dead_letters().evict_pending(ledger, id, max);
        }
        let dropped_before = self.stats.counters.dropped;
        self.dead_letters().drop_overflow(ledger, id);
        let dropped = self.stats.counters.dropped - dropped_before;
        if dropped > 0 && self.queues.get(id).is_some_and(|queue| !queue.consumers.is_empty()) {
            self.blame_subscriber(id, dropped);
        }
        // Only now is it known whether the consumers keep up.
        if let Some(queue) = self.queues.get_mut(id).filter(|queue| !queue.has_watermark()) {
            queue.awaits_watermark(&mut self.turn, ledger);
        }
        self.consumer_manager().report_credit(id);
        self.ingress().resume_recalls(ledger, id);
    }

    /// The monotonic time at which the dispatcher wants a turn even if nothing comes in;
    /// [`Time::NEVER`] if it wants none.
    pub fn next_timeout(&self) -> Time {
        let is_reading_pages = self.queues.pages_awaited() > 0;
        if self.queues.is_due()
            || self.consumers.has_reopened_limits()
            || self.sessions.suspended.is_due(is_reading_pages)
            || self.routing.fan_outs.due(&self.turn).is_some()
            || self.catalog.has_work()
            || self.has_deleted_queues()
            || self.stats.events.are_pending()
        {
            return self.turn.clock.monotonic;
        }
        let (in_log_time, monotonic) = self.queues.next_timers();
        let next = in_log_time.min(self.routing.next_expiry()).min(self.clients.next_due());
        let next = match next {
            Time::NEVER => Time::NEVER,
            at => self.turn.clock.monotonic + at.since(self.turn.clock.log),
        };
        next.min(monotonic)
            .min(self.takes.next_end())
            .min(self.turn.quotas.next_due())
            .min(self.stats.losses.next_due())
            .min(self.stats.advisories.next_due().max(self.turn.clock.monotonic))
    }

    /// Marks the queues whose time has come. If too many leases or queues end at once, the rest does with
    /// the next turn.
    fn fire_timers(&mut self, ledger: &Ledger) {
        self.queues.fire_expiry_timers(&self.turn);
        let mut awaited = None;
        while !self.turn.is_budget_spent()
            && let Some((at, queue)) = self.queues.pop_due(self.turn.clock.monotonic)
        {
            if !self.deliverer().expire_leases(ledger, queue) {
                self.queues.wake_at(at, queue);
            }
            self.declarations().delete_if_unused(queue);
            self.delete_if_idle(queue, &mut awaited);
            self.trash_if_abandoned(ledger, queue);
            self.clean_up_deleted_queues();
            self.queues.mark_dirty(queue);
        }
    }

    /// Removes as many bindings of dying queues, and stores as much of the trash, as one turn may.
    fn continue_queue_deletions(&mut self) {
        while !self.turn.is_budget_spent() && self.topology_editor().step_deletion() {
            self.clean_up_deleted_queues();
        }
        self.topology_editor().fill_trash();
    }
}
