//! `forward-to`: ActiveMQ's composite destinations and Artemis's diverts.
//!
//! A policy's targets do not depend on the queue or topic that it matches. So each policy forwards a
//! message once, which bounds the work and ends cycles.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use isthmus_model::binding::SELECTOR;
use isthmus_model::jms::{TOPIC_EXCHANGE, is_pattern};
use isthmus_model::{Annotations, BindingFilter, BindingFilters, ExchangeKind, Table, Value};

use super::NamedPolicy;
use super::names::is_valid_target;
use crate::filtering::Routed;

/// The most targets of a policy.
const TARGETS_MAX: usize = 100;

/// The longest chain of policies. The message stays at the destination that it has reached then.
const DEPTH_MAX: usize = 16;

/// Whether the queue or topic that a message was sent to gets it too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ForwardMode {
    /// Always.
    #[default]
    Copy,
    /// Only if no target's selector matches.
    Divert,
    /// Never.
    Only,
}

impl ForwardMode {
    pub(super) fn from_name(name: &str) -> Option<ForwardMode> {
        let all = [ForwardMode::Copy, ForwardMode::Divert, ForwardMode::Only];
        all.into_iter().find(|mode| mode.name() == name)
    }

    /// Its value in a policy.
    pub fn name(self) -> &'static str {
        match self {
            ForwardMode::Copy => "copy",
            ForwardMode::Divert => "divert",
            ForwardMode::Only => "only",
        }
    }
}

/// A queue or topic that a policy forwards to.
#[derive(Debug)]
pub struct ForwardTarget {
    /// The name of the queue or topic.
    pub name: Arc<str>,
    /// Whether it is a topic.
    pub is_topic: bool,
    /// The JMS selector that messages must match.
    pub selector: Option<String>,
    /// The annotations of its copies: consumers see them as sent to the target.
    pub(crate) address: Arc<Annotations>,
    filter: OnceLock<Option<Arc<dyn BindingFilter>>>,
}

impl ForwardTarget {
    fn parse(value: &Value) -> Option<ForwardTarget> {
        let Value::Map(fields) = value else { return None };
        let text = |name| fields.get(name).and_then(Value::as_str);
        let selector = text("selector");
        let (name, is_topic) = match (text("queue"), text("topic")) {
            (Some(queue), None) => (queue, false),
            (None, Some(topic)) => (topic, true),
            _ => return None,
        };
        let has_no_more = fields.0.len() == 1 + usize::from(selector.is_some());
        let is_plain = !is_pattern(name) && !name.contains(['{', '}']);
        let name: Arc<str> = name.into();
        let address = Annotations {
            exchange: Some(if is_topic { TOPIC_EXCHANGE } else { "" }.into()),
            routing_key: Some(Arc::clone(&name)),
            ..Annotations::default()
        };
        (has_no_more && is_plain && is_valid_target(&name)).then(|| ForwardTarget {
            name,
            is_topic,
            selector: selector.map(str::to_owned),
            address: Arc::new(address),
            filter: OnceLock::new(),
        })
    }

    /// Compiles its selector, or says what is wrong with it.
    pub(crate) fn compile(
        &self,
        filters: BindingFilters,
    ) -> Result<Option<Arc<dyn BindingFilter>>, String> {
        let argument = |text: &String| (SELECTOR.to_owned(), Value::String(text.clone()));
        filters.compile(ExchangeKind::Topic, &Table(self.selector.iter().map(argument).collect()))
    }

    /// Whether a message matches its selector.
    pub fn selects(&self, message: &mut Routed<'_>) -> bool {
        let filter = self.filter.get_or_init(|| self.compile(message.filters()).ok().flatten());
        filter.as_ref().is_none_or(|filter| message.passes(filter))
    }
}

/// Reads the value of `forward-to`, or says what it must be.
pub(super) fn parse_targets(value: &Value) -> Result<Arc<[Arc<ForwardTarget>]>, &'static str> {
    let expected = "a list of 1 to 100 targets such as {\"queue\": \"a\"} or {\"topic\": \"b\", \
        \"selector\": \"c = 1\"}, whose names have no wildcards or braces and do not begin with 'amq.'";
    match value {
        Value::List(targets) if (1..=TARGETS_MAX).contains(&targets.len()) => {
            targets.iter().map(|t| ForwardTarget::parse(t).map(Arc::new).ok_or(expected)).collect()
        }
        _ => Err(expected),
    }
}

/// The queues and topics of a virtual host, as one message meets them.
pub trait Destinations {
    /// Identifies a queue.
    type Queue;

    /// Whether the message matches the target's selector.
    fn selects(&mut self, target: &ForwardTarget) -> bool;

    /// The target's queue, or the queues that are bound to its topic.
    fn queues_of(&mut self, target: &ForwardTarget) -> Vec<Self::Queue>;

    /// The policy of a queue.
    fn policy_of_queue(&mut self, queue: &Self::Queue) -> Option<Arc<NamedPolicy>>;

    /// The policy of a topic.
    fn policy_of_topic(&self, topic: &str) -> Option<Arc<NamedPolicy>>;
}

/// What one policy has done with a message.
#[derive(Debug)]
pub struct Hop {
    /// The policy.
    pub policy: Arc<NamedPolicy>,
    /// The targets whose selectors match.
    pub targets: Vec<Arc<ForwardTarget>>,
}

/// Where a message goes once policies have forwarded it.
#[derive(Debug)]
pub struct Forwarded<Q> {
    /// Each queue, perhaps more than once, with the target through which the message came.
    pub queues: Vec<(Q, Option<Arc<ForwardTarget>>)>,
    /// The policies that took part.
    pub hops: Vec<Hop>,
    /// False if the topic that it was published to does not get it.
    pub reaches_own_topic: bool,
}

/// Forwards a message that was routed to `queues`, and published to `topic` if to any.
pub fn forward<D: Destinations>(
    destinations: &mut D,
    topic: Option<&str>,
    queues: Vec<D::Queue>,
) -> Forwarded<D::Queue> {
    let (reached, hops) = (Vec::new(), Vec::new());
    let mut walk = Walk { destinations, reached, hops, keeps: BTreeMap::new(), depth: 0 };
    let reaches_own_topic = topic.is_none_or(|topic| walk.reaches_topic(topic));
    if reaches_own_topic {
        walk.enter(queues, None);
    }
    Forwarded { queues: walk.reached, hops: walk.hops, reaches_own_topic }
}

struct Walk<'d, D: Destinations> {
    destinations: &'d mut D,
    reached: Vec<(D::Queue, Option<Arc<ForwardTarget>>)>,
    hops: Vec<Hop>,
    /// For each policy that was met, whether its queues or topics keep the message.
    keeps: BTreeMap<Arc<str>, bool>,
    depth: usize,
}

impl<D: Destinations> Walk<'_, D> {
    fn enter(&mut self, queues: Vec<D::Queue>, through: Option<&Arc<ForwardTarget>>) {
        for queue in queues {
            let policy = self.destinations.policy_of_queue(&queue);
            if policy.is_none_or(|policy| self.apply(&policy)) {
                self.reached.push((queue, through.cloned()));
            }
        }
    }

    fn reaches_topic(&mut self, topic: &str) -> bool {
        self.destinations.policy_of_topic(topic).is_none_or(|policy| self.apply(&policy))
    }

    /// Forwards by a policy. Returns whether the destination that has it keeps the message.
    fn apply(&mut self, named: &Arc<NamedPolicy>) -> bool {
        let definition = named.policy.definition();
        let Some(all) = &definition.forward_to else { return true };
        if let Some(keeps) = self.keeps.get(&named.name) {
            return *keeps;
        }
        if self.depth == DEPTH_MAX {
            return true;
        }
        // A message that comes back to this policy stays where it is then, so a cycle loses nothing.
        self.keeps.insert(Arc::clone(&named.name), true);
        let selected = all.iter().filter(|target| self.destinations.selects(target));
        let targets: Vec<_> = selected.cloned().collect();
        self.hops.push(Hop { policy: Arc::clone(named), targets: targets.clone() });
        self.depth += 1;
        for target in &targets {
            if !target.is_topic || self.reaches_topic(&target.name) {
                let queues = self.destinations.queues_of(target);
                self.enter(queues, Some(target));
            }
        }
        self.depth -= 1;
        let keeps = match definition.forward_mode.unwrap_or_default() {
            ForwardMode::Copy => true,
            ForwardMode::Divert => targets.is_empty(),
            ForwardMode::Only => false,
        };
        self.keeps.insert(Arc::clone(&named.name), keeps);
        keeps
    }
}
