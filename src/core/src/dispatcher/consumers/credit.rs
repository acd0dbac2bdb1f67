//! Credit and turns: which consumer may get how many messages.

use isthmus_model::{AttachMode, ConsumerId, Credit, Event, QueueId, SessionId, WindowId};

use super::ConsumerManager;
use crate::dispatcher::queues::{Checkout, Queue};
use crate::dispatcher::sessions::CheckedOut;

/// Queues with deliveries to one session at which those that were deleted are first forgotten.
const CHECKED_OUT_MIN: usize = 64;

impl ConsumerManager<'_> {
    /// Serves a consumer again: its credit may have grown.
    pub(super) fn wake_consumer(&mut self, key: usize) {
        self.queue_for_turn(key);
        self.queues.mark_dirty(self.consumers[key].queue);
    }

    /// Lets a consumer wait for its turn, unless it does already, it waits for a shared limit, or its
    /// queue does not serve it.
    pub(crate) fn queue_for_turn(&mut self, key: usize) {
        let session = self.sessions.get(self.consumers[key].session);
        if !self.consumers[key].has_turn && session.is_some_and(|it| !it.paused.is_empty()) {
            // It joins those that wait for the outbox, or it would be ahead of them when they resume.
            self.credit_of(key);
        }
        let consumer = &mut self.consumers[key];
        let (id, priority) = (consumer.queue, consumer.priority);
        if let Some(queue) = self.queues.get_mut(id)
            && (consumer.look || queue.serves(key))
            && !(consumer.waits_for_window || consumer.waits_for_outbox)
            && !std::mem::replace(&mut consumer.has_turn, true)
        {
            queue.turns.push(priority, key);
        }
    }

    /// Remembers to tell a consumer with draining credit when that ends.
    pub(super) fn watch_drain(&mut self, key: usize) {
        let consumer = &self.consumers[key];
        let Credit::Explicit { drain: true, deadline, .. } = consumer.credit else { return };
        if let Some(queue) = self.queues.get_mut(consumer.queue) {
            queue.drains = true;
        }
        if deadline > self.turn.clock.monotonic {
            self.queues.wake_at(deadline, consumer.queue);
        }
    }

    /// A consumer no longer waits for its shared window: it is detached, or has other credit.
    pub(super) fn stop_waiting(&mut self, key: usize) {
        let consumer = &mut self.consumers[key];
        if std::mem::take(&mut consumer.waits_for_window)
            && let Some(window) = consumer.window()
            && let Some(session) = self.sessions.get_mut(consumer.session)
            && let Some(window) = session.windows.get_mut(window)
        {
            window.waiting.remove(key);
        }
    }

    /// Changes a consumer's credit.
    pub(crate) fn set_credit(&mut self, session: SessionId, consumer: ConsumerId, credit: Credit) {
        let key = self.sessions.get(session).and_then(|s| s.consumers.get(consumer)).copied();
        let Some(key) = key else { return };
        self.stop_waiting(key);
        self.consumers[key].set_credit(credit);
        self.watch_drain(key);
        self.wake_consumer(key);
    }

    /// Sets the size of a shared window.
    pub(crate) fn set_window(&mut self, session: SessionId, window: WindowId, limit: Option<u32>) {
        let Some(s) = self.sessions.get_mut(session) else { return };
        s.windows.get_or_default(window).limit = limit;
        self.refund_window(session, window, 0);
    }

    /// How many messages a consumer may get now by its own credit and its shared window, and how many
    /// bytes its session's outbox has room for.
    pub(crate) fn credit_of(&mut self, key: usize) -> (u32, u64) {
        let consumer = &mut self.consumers[key];
        let window = consumer.window();
        let own = consumer.own_credit();
        let serves_links =
            |queue: &Queue| queue.federation().is_some_and(|state| state.serves_links);
        if consumer.is_mesh_link() && !self.queues.get(consumer.queue).is_some_and(serves_links) {
            return (0, 0);
        }
        let session = self.sessions.get_mut(consumer.session).filter(|session| !session.has_left);
        let Some(session) = session else { return (0, 0) };
        let mut shared = u32::MAX;
        if let Some(window) = window.and_then(|w| session.windows.get_mut(w)) {
            // Nobody passes those that wait already.
            shared = if window.waiting.is_empty() { window.left() } else { 0 };
            if shared == 0 && !std::mem::replace(&mut consumer.waits_for_window, true) {
                window.waiting.push_back(key);
            }
        }
        let room = session.unread.room(&self.turn.options, self.turn.clock.monotonic);
        let room = if session.paused.is_empty() { room } else { 0 };
        let credit = own.min(shared);
        let is_paused = credit > 0 && room == 0;
        if is_paused && !std::mem::replace(&mut consumer.waits_for_outbox, true) {
            session.paused.push_back(key);
        }
        (credit, room)
    }

    /// Counts `len` deliveries of `bytes` bytes in all against the credit of a consumer.
    pub(crate) fn spend_credit(&mut self, key: usize, len: u32, bytes: u64) {
        self.consumers.deliveries += 1;
        let consumer = &mut self.consumers.table[key];
        consumer.served_at = self.consumers.deliveries;
        let window = consumer.window();
        if consumer.mode == AttachMode::Consume {
            consumer.add_unsettled(len, self.turn.clock.monotonic);
        }
        consumer.delivered += u64::from(len);
        if let Credit::Explicit { credit, .. } = &mut consumer.credit {
            *credit = credit.saturating_sub(len);
        }
        if let Some(session) = self.sessions.add_unread(consumer.session, bytes)
            && let Some(window) = window
        {
            session.windows.get_or_default(window).used += len;
        }
    }

    /// Counts earlier deliveries as unsettled again, against the windows of their consumer.
    pub(crate) fn count_unsettled(&mut self, key: usize, len: u32) {
        let consumer = &mut self.consumers[key];
        consumer.add_unsettled(len, self.turn.clock.monotonic);
        if let Some(window) = consumer.window()
            && let Some(session) = self.sessions.get_mut(consumer.session)
        {
            session.windows.get_or_default(window).used += len;
        }
    }

    /// Tells consumers with draining credit when it is spent, or given up because nothing is ready.
    pub(crate) fn report_credit(&mut self, queue: QueueId) {
        let Some(q) = self.queues.get(queue).filter(|q| q.drains) else { return };
        let (ready, is_federated) = (q.ready.len(), q.federation().is_some());
        // Nothing is there either where all groups wait for an earlier message, as far as they are
        // known.
        let frees_keys = ready > 0 && q.frees_keys_soon();
        let all_wait = q.ready.all_groups_wait() && !frees_keys;
        // Where messages are on their way back, there is something to wait for.
        let is_empty = ready == 0 && !q.waits_for_returns() && q.stream().is_none();
        let now = self.turn.clock.monotonic;
        let is_withheld = all_wait || q.is_paused() || q.rate_allowance(now) == Some(0);
        let (mut drains, browsing) = (false, q.ready.browsers_of_held());
        for key in q.receivers() {
            let consumer = &mut self.consumers[key];
            let stands_by =
                !consumer.look && self.queues.get(queue).is_some_and(|queue| !queue.serves(key));
            let is_empty = (is_empty && browsing.binary_search(&key).is_err())
                || (is_withheld && consumer.obeys_pause());
            let has_seen_all = consumer.has_seen_all && !(frees_keys && consumer.obeys_pause());
            let drained = (is_empty || stands_by || has_seen_all) && consumer.drains_at(now);
            let Credit::Explicit { credit, drain: drain @ true, .. } = &mut consumer.credit else {
                continue;
            };
            if !drained && *credit > 0 {
                drains = true;
                continue;
            }
            // They are told once.
            *credit = 0;
            *drain = false;
            if consumer.mode != AttachMode::Browse && is_federated {
                let selector = consumer.filter.as_ref().and_then(|filter| filter.0.selector());
                self.queues.note_poll(self.turn, queue, selector, drained);
            }
            let (session, consumer) = (consumer.session, consumer.id);
            self.sessions.tell(session, Event::CreditState { consumer, credit: 0, drained, ready });
        }
        if let Some(q) = self.queues.get_mut(queue) {
            q.drains = drains;
        }
    }

    /// The next consumer that can take a message, with its credit and the bytes that its outbox has
    /// room for. Consumers of the highest priority take turns; lower ones follow if none of them can.
    pub(crate) fn next_consumer(&mut self, id: QueueId) -> Option<(usize, u32, u64)> {
        loop {
            let queue = self.queues.get_mut(id)?;
            let allowance = queue.rate_allowance(self.turn.clock.monotonic);
            // The consumers share a burst.
            let share = allowance.map(|it| it.div_ceil(queue.competing_consumers().max(1) as u32));
            let is_throttled = share == Some(0);
            let key = if is_throttled { self.next_despite_rate(id)? } else { queue.turns.pop()? };
            let queue = self.queues.get(id)?;
            let is_paused = queue.is_paused() && self.consumers[key].obeys_pause();
            let (credit, room) = if is_paused { (0, 0) } else { self.credit_of(key) };
            let consumer = &mut self.consumers[key];
            if credit > 0 && room > 0 {
                self.queues.get_mut(id)?.turns.push(consumer.priority, key);
                let share = share.filter(|_| consumer.obeys_pause());
                return Some((key, credit.min(share.unwrap_or(u32::MAX)), room));
            }
            consumer.has_turn = false;
        }
    }

    /// While a queue waits for its rate, takes out a browser or an operator's job. The other
    /// consumers keep their places.
    #[cold]
    fn next_despite_rate(&mut self, id: QueueId) -> Option<usize> {
        let queue = self.queues.get_mut(id).filter(|queue| !queue.turns.is_empty())?;
        let is_exempt = |key: &usize| {
            let consumer = &self.consumers[*key];
            !consumer.obeys_pause() && queue.turns.of(consumer.priority).any(|it| it == *key)
        };
        let Some(key) = queue.ready.choosing().into_iter().find(is_exempt) else {
            self.queues.wait_for_rate(id, self.turn.clock.monotonic);
            return None;
        };
        queue.turns.remove(self.consumers[key].priority, key);
        Some(key)
    }

    /// Notes deliveries that wait for their settlement.
    pub(crate) fn check_out(&mut self, id: QueueId, checkout: Checkout) {
        if let Some(queue) = self.queues.get_mut(id) {
            let checkouts = queue.checkouts_mut();
            checkouts.insert(checkout);
            if checkouts.needs_timer(checkout.deadline) {
                self.queues.wake_at(checkout.deadline, id);
            }
        }
        self.note_checkout(checkout.holder.session, id);
    }

    /// See [`crate::Dispatcher::written`].
    pub(crate) fn written(&mut self, id: SessionId, bytes: u64) {
        if self.sessions.written(id, bytes, self.turn.clock.monotonic) {
            self.consumers.reopen((id, None));
        }
    }

    /// Remembers that a session has deliveries of a queue. Deleted queues are forgotten as the set
    /// grows: a session may outlive any number of them.
    pub(crate) fn note_checkout(&mut self, id: SessionId, queue: QueueId) {
        let Some(session) = self.sessions.get_mut(id) else { return };
        let CheckedOut { from, max } = &mut **session.checked_out.get_or_insert_default();
        if from.insert(queue) && from.len() > *max {
            from.retain(|id| self.queues.contains(*id));
            *max = 2 * from.len() + CHECKED_OUT_MIN;
        }
    }

    /// Gives the credit of settled deliveries back to their consumer and its shared window.
    pub(crate) fn refund_credit(&mut self, queue: QueueId, c: &Checkout) {
        let holder = c.holder;
        if let Some(consumer) = self.consumers.get_mut(holder.consumer)
            && consumer.number == holder.consumer_number
        {
            consumer.note_settled(c.len, self.turn.clock.monotonic);
            self.give_way(holder.consumer);
            self.wake_consumer(holder.consumer);
        } else {
            self.queues.note_settled(self.turn, queue);
        }
        self.queues.mark_dirty(queue);
        if let Some(window) = holder.window {
            self.refund_window(holder.session, window, c.len);
        }
    }

    /// Gives `len` of credit back to a consumer and its shared window, and serves it again.
    pub(crate) fn refund_to(&mut self, key: usize, len: u32) {
        let consumer = &mut self.consumers[key];
        consumer.note_settled(len, self.turn.clock.monotonic);
        if let (session, Some(window)) = (consumer.session, consumer.window()) {
            self.refund_window(session, window, len);
        }
        self.wake_consumer(key);
    }

    /// Gives `len` of credit back to a shared window.
    pub(crate) fn refund_window(&mut self, session: SessionId, id: WindowId, len: u32) {
        let window = self.sessions.get_mut(session).and_then(|s| s.windows.get_mut(id));
        let Some(window) = window else { return };
        window.used = window.used.saturating_sub(len);
        if !window.waiting.is_empty() {
            self.consumers.reopen((session, Some(id)));
        }
    }
}
