//! Fair turns for the consumers that share a prefetch window or a connection's outbox.
//!
//! Whoever is served first can use up such a limit. So when it has room again, the consumers that
//! waited for it come before all others, and the least recently served first.

use isthmus_model::{QueueId, SessionId, WindowId};

use super::{Consumer, ConsumerManager, Consumers};

/// A session whose outbox or window has room again.
pub(super) type SharedLimit = (SessionId, Option<WindowId>);

/// A consumer that has waited. The order of the fields is the order of service.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Waiter {
    /// Queues take turns as a whole. Otherwise, a consumer with a low priority or a selector would
    /// keep its queue in front by never being served.
    queue_served_at: u64,
    pub(crate) queue: QueueId,
    served_at: u64,
    key: usize,
}

impl Consumers {
    pub(super) fn reopen(&mut self, limit: SharedLimit) {
        if self.reopened.back() != Some(&limit) {
            self.reopened.push_back(limit);
        }
    }

    /// Whether [`ConsumerManager::next_waiters`] has any.
    pub(crate) fn has_reopened_limits(&self) -> bool {
        !self.reopened.is_empty()
    }
}

impl ConsumerManager<'_> {
    /// Takes out the consumers that waited for the next limit that has room again.
    pub(crate) fn next_waiters(&mut self) -> Option<Vec<Waiter>> {
        let (id, window) = self.consumers.reopened.pop_front()?;
        let Some(session) = self.sessions.get_mut(id) else { return Some(Vec::new()) };
        let state = window.and_then(|window| session.windows.get_mut(window));
        let for_window = state.map(|it| std::mem::take(&mut it.waiting)).unwrap_or_default();
        // A window's consumers compete for the outbox too.
        let for_outbox = std::mem::take(&mut session.paused);
        for_window.iter().for_each(|key| self.consumers[key].waits_for_window = false);
        for_outbox.iter().for_each(|key| self.consumers[key].waits_for_outbox = false);
        let waiter = |key| {
            let Consumer { queue, served_at, .. } = self.consumers[key];
            Waiter { queue_served_at: 0, queue, served_at, key }
        };
        let mut waiters: Vec<Waiter> =
            for_window.iter().chain(for_outbox.iter()).map(waiter).collect();
        #[cfg(test)]
        if crate::testing::Fault::UnorderedWaiters.is_planted() {
            waiters.drain(..).for_each(|waiter| self.wake_consumer(waiter.key));
        }
        waiters.sort_unstable();
        for of_queue in waiters.chunk_by_mut(|a, b| a.queue == b.queue) {
            let latest =
                self.last_served(id, of_queue[0].queue, window.filter(|_| for_outbox.is_empty()));
            of_queue.iter_mut().for_each(|waiter| waiter.queue_served_at = latest);
        }
        waiters.sort_unstable();
        Some(waiters)
    }

    /// When a queue last delivered to any consumer of a session or of its `window`, waiting or not.
    fn last_served(&self, id: SessionId, queue: QueueId, window: Option<WindowId>) -> u64 {
        let Some((session, queue)) = self.sessions.get(id).zip(self.queues.get(queue)) else {
            return 0;
        };
        let served_at = |key: usize| {
            let consumer = &self.consumers[key];
            let competes = window.is_none() || consumer.window() == window;
            (competes && consumer.session == id && consumer.queue == queue.id)
                .then_some(consumer.served_at)
        };
        // Either list can be long.
        let latest = if queue.consumers.len() <= session.consumers.len() {
            queue.consumers.iter().filter_map(served_at).max()
        } else {
            session.consumers.values().copied().filter_map(served_at).max()
        };
        latest.unwrap_or(0)
    }

    /// Lets waiters take turns in their queue again.
    pub(crate) fn resume_waiters(&mut self, waiters: &[Waiter]) {
        for waiter in waiters {
            // Serving an earlier queue can cancel consumers.
            if self.consumers.get(waiter.key).is_some() {
                self.queue_for_turn(waiter.key);
            }
        }
    }
}
