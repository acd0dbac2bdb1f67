//! Limits the binding of a wildcard queue, such as `Consumer.A.>`, to the virtual topics of a policy.

use std::sync::OnceLock;

use isthmus_model::{BindingDef, CommandError, Destination, Value};
use isthmus_pattern::Pattern;

use crate::policy::VirtualTopics;

/// The binding argument with the words before the topic in the queue's name.
const CONSUMER: &str = "x-virtual-topic-consumer";

/// The binding argument with the policy's pattern.
const QUEUES: &str = "x-virtual-topic-queues";

/// The binding argument with the patterns of the policies that override it.
const EXCEPT: &str = "x-virtual-topic-except";

/// The most patterns in a scope that a client or an import defines.
const PATTERNS_MAX: usize = 16;

/// The topics for which a policy would bind an ordinary queue of the same consumer.
#[derive(Debug)]
pub(crate) struct TopicScope {
    consumer: String,
    /// The policy's pattern, then the exceptions.
    patterns: Vec<String>,
    /// Compiled at their first use, so that standbys compile nothing.
    compiled: OnceLock<Option<Vec<Pattern>>>,
}

impl TopicScope {
    /// The arguments that give a binding this scope.
    pub(crate) fn arguments(consumer: &str, topics: &VirtualTopics<'_>) -> [(String, Value); 3] {
        let text = |text: &str| Value::String(text.to_owned());
        let except = Value::List(topics.except.iter().map(|one| text(one.as_str())).collect());
        [(CONSUMER, text(consumer)), (QUEUES, text(topics.queues.as_str())), (EXCEPT, except)]
            .map(|(name, value)| (name.to_owned(), value))
    }

    pub(crate) fn of(def: &BindingDef) -> Option<TopicScope> {
        let Destination::Queue(_) = def.destination else { return None };
        let text = |name| def.arguments.get(name)?.as_str().map(str::to_owned);
        let (consumer, mut patterns) = (text(CONSUMER)?, vec![text(QUEUES)?]);
        if let Some(Value::List(except)) = def.arguments.get(EXCEPT) {
            patterns.extend(except.iter().filter_map(Value::as_str).map(str::to_owned));
        }
        Some(TopicScope { consumer, patterns, compiled: OnceLock::new() })
    }

    fn compiled(&self) -> Option<&[Pattern]> {
        let compile = || self.patterns.iter().map(|text| Pattern::new(text).ok()).collect();
        self.compiled.get_or_init(compile).as_deref()
    }

    /// Checks a scope from a client or an import, which must not slow down every publisher.
    pub(crate) fn check(&self) -> Result<(), CommandError> {
        if self.consumer.len() <= u8::MAX.into()
            && self.patterns.len() <= PATTERNS_MAX
            && self.compiled().is_some_and(|all| !all.iter().any(Pattern::backtracks))
        {
            return Ok(());
        }
        Err(CommandError::Precondition(format!(
            "invalid arg '{QUEUES}': leave this binding to a policy with virtual-topic-prefix"
        )))
    }

    pub(super) fn contains(&self, topic: &str) -> bool {
        let Some([queues, except @ ..]) = self.compiled() else { return false };
        let queue = [&self.consumer, topic].concat();
        queues.matches(&queue) && !except.iter().any(|other| other.matches(&queue))
    }
}
