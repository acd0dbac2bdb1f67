//! Consumers that yield to applications: the bridges that send a queue back to an old broker.

use isthmus_model::{Attach, AttachMode, CommandError, DetachReason, QueueId};

use super::{Consumer, ConsumerManager};

/// A consumer argument. If it is true, the consumer is refused while an application consumes from
/// the queue, and is cancelled when one attaches.
pub const YIELDING_CONSUMER: &str = "x-isthmus-yield";

impl Consumer {
    /// Whether it removes messages, and does not yield.
    pub(crate) fn is_application(&self) -> bool {
        !self.yields && self.mode != AttachMode::Browse
    }
}

impl ConsumerManager<'_> {
    /// Runs before `attach` is checked against the queue's other consumers.
    pub(super) fn apply_yielding(
        &mut self,
        id: QueueId,
        attach: &Attach,
    ) -> Result<(), CommandError> {
        let Some(queue) = self.queues.get_mut(id).filter(|_| attach.mode != AttachMode::Browse)
        else {
            return Ok(());
        };
        if attach.look {
            queue.rare_mut().polled_at = Some(self.turn.clock.monotonic);
        } else if attach.asks_for(YIELDING_CONSUMER) {
            if queue.consumers.iter().any(|key| self.consumers[key].is_application()) {
                let text = format!("an application consumes from queue '{}'", attach.queue);
                return Err(CommandError::Precondition(text));
            }
            queue.rare_mut().may_have_yielding = true;
        } else if queue.rare().is_some_and(|rare| rare.may_have_yielding) {
            queue.rare_mut().may_have_yielding = false;
            let yielding = queue.consumers.iter().filter(|key| self.consumers[*key].yields);
            for key in yielding.collect::<Vec<_>>() {
                self.cancel_consumer(key, DetachReason::Reclaimed);
            }
        }
        Ok(())
    }
}
