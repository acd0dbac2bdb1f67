//! Limits the binding of a wildcard queue, such as `Consumer.A.>`, to the virtual topics of a policy.

use std::sync::OnceLock;

use isthmus_model::{BindingDef, CommandError, Destination, Value};
use isthmus_pattern::Pattern;

/// The binding argument with the words before the topic in the queue's name.
const CONSUMER: &str = "x-virtual-topic-consumer";

/// The binding argument with the policy's pattern.
const QUEUES: &str = "x-virtual-topic-queues";

/// The topics for which a policy would bind an ordinary queue of the same consumer.
#[derive(Debug)]
pub(crate) struct TopicScope {
    consumer: String,
    queues: String,
    /// Compiled at its first use, so that standbys compile nothing.
    compiled: OnceLock<Option<Pattern>>,
}

impl TopicScope {
    /// The arguments that give a binding this scope.
    pub(crate) fn arguments(consumer: &str, queues: &Pattern) -> [(String, Value); 2] {
        [(CONSUMER, consumer), (QUEUES, queues.as_str())]
            .map(|(name, text)| (name.to_owned(), Value::String(text.to_owned())))
    }

    pub(crate) fn of(def: &BindingDef) -> Option<TopicScope> {
        let Destination::Queue(_) = def.destination else { return None };
        let text = |name| def.arguments.get(name)?.as_str().map(str::to_owned);
        let compiled = OnceLock::new();
        Some(TopicScope { consumer: text(CONSUMER)?, queues: text(QUEUES)?, compiled })
    }

    fn pattern(&self) -> Option<&Pattern> {
        self.compiled.get_or_init(|| Pattern::new(&self.queues).ok()).as_ref()
    }

    /// Checks a scope from a client or an import, which must not slow down every publisher.
    pub(crate) fn check(&self) -> Result<(), CommandError> {
        if self.consumer.len() <= u8::MAX.into() && self.pattern().is_some_and(|p| !p.backtracks())
        {
            return Ok(());
        }
        Err(CommandError::Precondition(format!(
            "invalid arg '{QUEUES}': leave this binding to a policy with virtual-topic-prefix"
        )))
    }

    pub(super) fn contains(&self, topic: &str) -> bool {
        self.pattern().is_some_and(|queues| queues.matches(&[&self.consumer, topic].concat()))
    }
}
