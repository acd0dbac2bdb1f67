//! While memory is low, the largest in-memory backlogs of subscribers shrink first (ADR 54).
//!
//! Only the node's real memory starts this: backlogs share the bodies of a broadcast, so their sum
//! can be far above what they use.

use std::sync::Arc;
use std::time::Duration;

use isthmus_model::internal::Internal;
use isthmus_model::{AttachMode, ClientProblem, Lifetime, QueueId};

use super::{ClientName, Dispatcher, MemoryLevel};
use crate::Ledger;

/// Backlogs that cannot shrink and are passed over in one turn.
const SKIPPED_MAX: usize = 32;

/// A subscriber that catches up within this time has had a burst, and is not slow.
const BURST: Duration = Duration::from_secs(3);

impl Dispatcher {
    /// Shrinks the largest backlog until all fit their budget, or the turn's budget is spent.
    #[cold]
    pub(super) fn shed_backlogs(&mut self, ledger: &Ledger) {
        let (mut skipped, mut allowed) = (Vec::new(), self.turn.options.shares.backlog_bytes());
        self.turn.begin_slice();
        while skipped.len() < SKIPPED_MAX {
            let (total, backlogs) = self.stats.subscriber_backlogs();
            let largest = backlogs.iter().rev().find(|(_, id)| !skipped.contains(id));
            let Some(&(bytes, id)) = largest.filter(|_| total > allowed) else { return };
            if self.turn.is_budget_spent() {
                return self.queues.postpone_queue(id);
            }
            if self.is_burst(id, bytes) {
                skipped.push(id);
                allowed += bytes;
            } else if !self.shed(ledger, id, (total - allowed).min(bytes.div_ceil(2))) {
                self.end_clean_session(ledger, id, bytes);
                skipped.push(id);
                // Smaller backlogs must not pay for what stays of this one.
                allowed += bytes.saturating_sub(total - self.stats.subscriber_backlogs().0);
            }
        }
    }

    fn is_burst(&self, id: QueueId, bytes: u64) -> bool {
        let now = self.turn.clock.monotonic;
        self.turn.memory_level == MemoryLevel::Low
            && bytes <= self.turn.options.shares.backlog_bytes()
            && self.queues.get(id).is_some_and(|queue| queue.behind_for(now) < BURST)
    }

    /// Drops about `bytes` of a queue's at-most-once messages. Returns false if it has none.
    fn shed(&mut self, ledger: &Ledger, id: QueueId, bytes: u64) -> bool {
        let Some(queue) = self.queues.get(id) else { return false };
        let (before, ready) = (queue.volatile().unpaged_bytes(), queue.ready.len());
        let consumer = queue.consumers.iter().find_map(|key| self.consumers.get(key));
        // A QoS 0 subscription gets every message at most once.
        let is_qos0 = matches!(queue.def.lifetime, Lifetime::Exclusive(_))
            && Internal::of_name(&queue.def.name) == Some(Internal::MqttSession)
            && consumer.is_some_and(|it| it.mode == AttachMode::ConsumeSettled);
        let has_more =
            self.dead_letters().drop_at_most_once(ledger, id, is_qos0, before - bytes.min(before));
        let dropped = ready.saturating_sub(self.queues.get(id).map_or(0, |it| it.ready.len()));
        self.blame_subscriber(id, dropped);
        self.stats.update_queue(&self.turn, &mut self.queues, id);
        has_more
    }

    /// Moves a queue that ends with its connection to the trash, which disconnects the client. Taking
    /// only some of its messages would leave gaps that the client cannot notice.
    fn end_clean_session(&mut self, ledger: &Ledger, id: QueueId, bytes: u64) {
        let Some(queue) = self.queues.get(id) else { return };
        let is_large = bytes > self.turn.options.shares.backlog_bytes() / 2
            || self.turn.memory_level == MemoryLevel::Alarm;
        // A single message is most likely a broadcast.
        let messages = queue.volatile().len();
        if self.turn.limits_clients()
            && is_large
            && messages > 1
            && matches!(queue.def.lifetime, Lifetime::Exclusive(_))
            && !self.catalog.is_dying(id)
        {
            self.blame_subscriber(id, messages);
            self.delete_to_trash(ledger, id);
        }
    }

    /// Names the client of a subscription queue that has dropped messages.
    pub(super) fn blame_subscriber(&mut self, id: QueueId, dropped: u64) {
        let Some(queue) = self.queues.get(id).filter(|_| dropped > 0) else { return };
        let nobody = ClientName { vhost: Arc::clone(&queue.vhost), ..ClientName::default() };
        let name = match (Internal::of_name(&queue.def.name), queue.def.lifetime) {
            (Some(Internal::MqttShared), _) => None,
            (
                Some(Internal::MqttSession | Internal::StompSubscription),
                Lifetime::Exclusive(of),
            ) => self.sessions.name_of(of),
            (Some(Internal::MqttSession), _) => {
                self.clients.persistent().holder_of(id).map(|(key, client)| ClientName {
                    user: Arc::clone(&client.user),
                    client: Arc::clone(&key.client),
                    ..nobody.clone()
                })
            }
            _ => return,
        };
        let (problem, name) = (ClientProblem::SlowSubscriber, name.unwrap_or(nobody));
        self.stats.blame(&self.turn, problem, name, &queue.def.name, dropped);
    }
}
