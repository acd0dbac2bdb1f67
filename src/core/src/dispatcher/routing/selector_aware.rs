//! `virtual-topic-selector-aware`: a virtual topic's queue gets only what a connected consumer selects.

use isthmus_model::QueueId;
use isthmus_model::jms::TOPIC_EXCHANGE;

use super::Router;
use crate::dispatcher::queues::Queue;
use crate::filtering::Routed;

impl Queue {
    fn is_selector_aware(&self) -> bool {
        self.policies().definition().is_some_and(|policy| policy.selects_for(&self.def.name))
    }
}

impl Router<'_> {
    /// Removes the selector-aware queues in which no consumer wants a topic's message.
    #[inline]
    pub(super) fn skip_unselected(
        &mut self,
        exchange: &str,
        message: &mut Routed<'_>,
        queues: &mut Vec<QueueId>,
    ) {
        if self.catalog.policies().have_selected() && exchange == TOPIC_EXCHANGE {
            queues.retain(|id| self.is_selected(*id, message));
        }
    }

    #[inline(never)]
    fn is_selected(&mut self, id: QueueId, message: &mut Routed<'_>) -> bool {
        self.catalog.ensure_policies(self.turn, self.queues, id);
        let Some(queue) = self.queues.get(id).filter(|queue| queue.is_selector_aware()) else {
            return true;
        };
        let mut selectors = queue.rare().map(|rare| rare.selectors.values()).unwrap_or_default();
        queue.consumers.len() > selectors.len()
            || selectors.any(|filter| {
                let candidate = message.candidate();
                self.turn.budget.add_steps(filter.0.looks(&candidate));
                filter.0.wants(&candidate)
            })
    }
}
