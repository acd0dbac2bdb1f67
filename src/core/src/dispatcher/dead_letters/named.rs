//! Dead-letter and expiry queues that a policy names. They are created on demand.

use std::sync::Arc;

use isthmus_model::jms::DEAD_LETTER_QUEUE;
use isthmus_model::{Annotations, DeathReason, DiscardReason, Lifetime, QueueId, RecordFlags};

use super::deaths::is_cycle;
use super::{Cause, DeadLetters};
use crate::MessageRun;
use crate::dispatcher::queues::Queue;
use crate::policy::{Definition, Effective, NameTemplate, is_valid_target};

impl Queue {
    /// Its policy's definition. Exclusive queues have generated names, and each would leave a
    /// dead-letter queue behind.
    fn dead_letter_policy(&self) -> Option<&Definition> {
        self.dead_letter_policy_in(self.policies())
    }

    fn dead_letter_policy_in<'p>(&self, policies: &'p Effective) -> Option<&'p Definition> {
        let definition = policies.dead_letters()?;
        (!matches!(self.def.lifetime, Lifetime::Exclusive(_))).then_some(definition)
    }

    /// Whether it has a dead-letter exchange or a dead-letter queue.
    pub(crate) fn has_dead_letter_target(&self) -> bool {
        self.has_target_for(Cause::Poison)
    }

    /// Whether it has an exchange or a queue for messages that leave for this cause.
    pub(super) fn has_target_for(&self, cause: Cause) -> bool {
        cause != Cause::Retention && self.options().dead_letter_exchange.is_some()
            || self.dead_letter_template(cause).is_some()
    }

    /// Whether poison messages are retried before they are dead-lettered.
    pub(crate) fn retries_poison(&self) -> bool {
        self.rare().and_then(|rare| rare.retry).is_some_and(|retry| retry.poison)
    }

    /// Whether its policy discards expired messages.
    pub(super) fn discards_expired(&self) -> bool {
        self.policies().dead_letters().is_some_and(|policy| policy.discards_expired)
    }

    /// The name of the queue for messages that leave for this cause.
    fn dead_letter_template(&self, cause: Cause) -> Option<&NameTemplate> {
        let template = self.dead_letter_template_in(self.policies(), cause.reason());
        template.filter(|_| cause != Cause::Retention)
    }

    /// The same if the queue had these policies.
    pub(crate) fn dead_letter_template_in<'p>(
        &self,
        policies: &'p Effective,
        reason: DeathReason,
    ) -> Option<&'p NameTemplate> {
        let policy = self.dead_letter_policy_in(policies)?;
        match reason {
            DeathReason::Expired if policy.discards_expired => None,
            DeathReason::Expired if policy.expiry_queue.is_some() => policy.expiry_queue.as_ref(),
            _ => policy.dead_letter_queue.as_ref(),
        }
    }

    /// Whether the expiry queue takes precedence over the dead-letter exchange. An exchange that the
    /// application has declared comes first: it may retry by letting messages expire.
    pub(super) fn prefers_expiry_queue(&self, cause: Cause) -> bool {
        cause.reason() == DeathReason::Expired
            && self.def.options.dead_letter_exchange.is_none()
            && self.dead_letter_policy().is_some_and(|policy| policy.expiry_queue.is_some())
    }
}

impl DeadLetters<'_> {
    /// A copy of a non-persistent dead letter that survives a restart, if the policy asks for that.
    pub(super) fn stored_copy(&self, id: QueueId, run: &MessageRun) -> Option<MessageRun> {
        self.queues.get(id)?.dead_letter_policy().filter(|policy| policy.stores_non_persistent)?;
        let mut batch = run.batch.compacted(run.record, 1);
        batch.records[0].flags = batch.records[0].flags.with(RecordFlags::DURABLE);
        Some(MessageRun { batch: Arc::new(batch), record: 0, ..run.clone() })
    }

    /// Addresses a dead letter to the queue that its policy names, and returns that queue. If that
    /// cannot keep it, `ActiveMQ.DLQ` does. `None` if the policy names none for this message.
    pub(super) fn route_to_named_queue(
        &mut self,
        id: QueueId,
        run: &MessageRun,
        cause: Cause,
        annotations: &mut Annotations,
    ) -> Option<Result<QueueId, DiscardReason>> {
        let queue = self.queues.get(id)?;
        let name = queue.dead_letter_template(cause)?.fill(&queue.def);
        let is_persistent = run.batch.records[run.record as usize].flags.has(RecordFlags::DURABLE);
        if !is_persistent && queue.dead_letter_policy()?.discards_non_persistent {
            return None;
        }
        let vhost = Arc::clone(&queue.vhost);
        let existing = self.catalog.topology().queue(&vhost, &name).ok();
        let is_permanent = existing
            .is_none_or(|entry| entry.def.lifetime == Lifetime::Durable && !entry.def.auto_delete);
        let named = (is_permanent && is_valid_target(&name)).then_some(name.as_str());
        let mut names = named.into_iter().chain([DEAD_LETTER_QUEUE]);
        let Some(name) = names.find(|name| !is_cycle(name, &annotations.deaths)) else {
            return Some(Err(DiscardReason::DeadLetterCycle));
        };
        self.route_to_queue(&vhost, name, run, annotations).map(Ok)
    }
}
