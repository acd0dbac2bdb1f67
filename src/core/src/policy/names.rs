//! Names that a policy derives from a queue's name: its dead-letter queue, and its virtual topic.

use std::sync::Arc;

use isthmus_model::jms::{SUBSCRIBED_TOPICS, after_prefix};
use isthmus_model::{Lifetime, QueueDef, SharedOptions, Table, Value};
use isthmus_pattern::{Names, Pattern};

/// The longest name of a queue or topic, in bytes.
const NAME_BYTES_MAX: usize = 255;

/// Whether the broker may create a queue of this name for a policy.
pub(crate) fn is_valid_target(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.starts_with("amq.")
}

/// A queue as the broker creates it on demand.
pub(crate) fn durable_queue(name: &str) -> QueueDef {
    QueueDef {
        name: name.into(),
        lifetime: Lifetime::Durable,
        auto_delete: false,
        options: SharedOptions::default(),
        arguments: Table::default(),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Variable {
    /// The queue's name.
    Queue,
    /// The topic of a JMS subscription, and the name of any other queue.
    Destination,
}

const VARIABLES: [(&str, Variable); 2] =
    [("{queue}", Variable::Queue), ("{destination}", Variable::Destination)];

/// A queue name with at most one variable, such as `DLQ.{queue}`.
#[derive(Clone, Debug)]
pub struct NameTemplate {
    prefix: Arc<str>,
    /// The variable, and what follows it.
    rest: Option<(Variable, Arc<str>)>,
}

impl NameTemplate {
    pub(super) const EXPECTED: &str = "a queue name of up to 255 bytes that does not begin with \
        'amq.', and may contain {queue} or {destination} once, as in DLQ.{queue}";

    pub(super) fn parse(text: &str) -> Option<NameTemplate> {
        let split = |(name, variable)| Some((text.split_once(name)?, variable));
        let (prefix, rest) = match VARIABLES.into_iter().find_map(split) {
            Some(((prefix, suffix), variable)) => (prefix, Some((variable, suffix))),
            None => (text, None),
        };
        let fixed = [prefix, rest.map_or("", |(_, suffix)| suffix)].concat();
        let is_valid = is_valid_target(text) && !fixed.is_empty() && !fixed.contains(['{', '}']);
        is_valid.then(|| NameTemplate {
            prefix: prefix.into(),
            rest: rest.map(|(variable, suffix)| (variable, suffix.into())),
        })
    }

    /// The name for a queue. It may be too long, or reserved.
    pub fn fill(&self, def: &QueueDef) -> String {
        let Some((variable, suffix)) = &self.rest else { return self.prefix.to_string() };
        let topic = (*variable == Variable::Destination).then(|| subscribed_topic(def)).flatten();
        format!("{}{}{suffix}", self.prefix, topic.as_deref().unwrap_or(&def.name))
    }

    /// Whether it can result in this name.
    pub(super) fn fits(&self, name: &str) -> bool {
        match (name.strip_prefix(&*self.prefix), &self.rest) {
            (None, _) => false,
            (Some(rest), None) => rest.is_empty(),
            (Some(rest), Some((_, suffix))) => {
                rest.len() > suffix.len() && rest.ends_with(&**suffix)
            }
        }
    }

    /// All names that it can result in for the queues `sources`.
    pub(super) fn names(&self, sources: &Names) -> Names {
        let prefix = &self.prefix;
        match (&self.rest, sources) {
            (None, _) => Names::Exactly(prefix.to_string()),
            (Some((Variable::Queue, suffix)), Names::Exactly(name)) => {
                Names::Exactly(format!("{prefix}{name}{suffix}"))
            }
            (Some((Variable::Queue, _)), Names::StartingWith(start)) => {
                Names::StartingWith(format!("{prefix}{start}"))
            }
            // Whoever declares a queue chooses its arguments.
            (Some((Variable::Destination, _)), _) => Names::StartingWith(prefix.to_string()),
        }
    }
}

/// The first topic of a JMS subscription.
pub(super) fn subscribed_topic(def: &QueueDef) -> Option<String> {
    let Value::List(topics) = def.arguments.get(SUBSCRIBED_TOPICS)? else { return None };
    Some(topics.first()?.as_str()?.strip_prefix("/topic/")?.replace("%25", "%"))
}

/// The words before the topic in the queue names of virtual topics, such as `Consumer.*.`.
#[derive(Clone, Debug)]
pub struct VirtualTopicPrefix(Arc<str>);

impl VirtualTopicPrefix {
    pub(super) const EXPECTED: &str =
        "words that each end with a dot, where * stands for any one word, as in Consumer.*.";

    pub(super) fn parse(text: &str) -> Option<VirtualTopicPrefix> {
        let is_word =
            |word: &str| word == "*" || !word.is_empty() && !word.contains(['*', '>', '#']);
        let words = text.strip_suffix('.').filter(|words| words.split('.').all(is_word))?;
        Some(VirtualTopicPrefix(words.into()))
    }

    /// The topic that a queue of this name collects. It may have wildcards.
    pub(crate) fn topic_of<'n>(&self, queue: &'n str) -> Option<&'n str> {
        after_prefix(&self.0, queue).filter(|topic| !topic.is_empty())
    }

    /// All topics that the queues `queues` can collect.
    pub(super) fn topics(&self, queues: &Names) -> Option<Names> {
        Some(match queues {
            Names::Exactly(name) => Names::Exactly(self.topic_of(name)?.to_owned()),
            Names::StartingWith(start) => {
                Names::StartingWith(self.topic_of(start).unwrap_or_default().to_owned())
            }
        })
    }
}

/// False if `pattern` cannot match any name that `wildcard` stands for.
pub(super) fn may_overlap(pattern: &Pattern, wildcard: &str) -> bool {
    let fixed = wildcard.split(['*', '>', '#']).next().unwrap_or_default().trim_end_matches('.');
    pattern.names().iter().any(|names| match names {
        Names::Exactly(name) => name.starts_with(fixed),
        Names::StartingWith(start) => start.starts_with(fixed) || fixed.starts_with(start),
    })
}
