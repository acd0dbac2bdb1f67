//! The prefetch and the limit on pending messages that a policy sets for a consumer.

use isthmus_model::jms::{ConsumerPolicy, TOPIC_PREFETCH};
use isthmus_model::{Attach, Credit};

use super::{ConsumerManager, Consumers};
use crate::dispatcher::queues::Queue;

impl ConsumerManager<'_> {
    /// Applies a policy to a consumer that has just attached.
    pub(crate) fn apply_policy(&mut self, key: usize, attach: &Attach, policy: ConsumerPolicy) {
        let consumer = &mut self.consumers[key];
        if let Credit::Window { limit: limit @ None, .. } = &mut consumer.credit
            && attach.asks_for(Attach::DEFAULT_PREFETCH)
        {
            // It cannot pull.
            *limit = policy.prefetch.map(|prefetch| prefetch.max(1));
        }
        if let Some(queue) = self.queues.get_mut(consumer.queue)
            && (policy.pending_max.is_some() || queue.rare().is_some())
        {
            queue.rare_mut().pending_max = policy.pending_max;
        }
    }
}

impl Consumers {
    /// How many ready messages the queue of a slow subscriber keeps, if that is limited.
    #[inline]
    pub(crate) fn pending_max(&self, queue: &Queue) -> Option<u64> {
        let limit = queue.rare()?.pending_max?;
        // A burst waits here for room in the outbox, although it is within the prefetch.
        let credits = queue.consumers.iter().map(|key| self[key].own_credit().min(TOPIC_PREFETCH));
        Some(credits.chain([limit]).map(u64::from).sum())
    }
}
