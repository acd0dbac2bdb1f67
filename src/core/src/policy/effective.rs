//! Which policies apply to a queue or an exchange, and which options result.
//!
//! One policy applies to an object, the one of the highest priority and of these the first by
//! name; and beside it one operator policy, picked in the same way. What they and the declaration
//! say is merged as RabbitMQ does it (<https://www.rabbitmq.com/docs/policies>):
//!
//! | key | what holds |
//! |---|---|
//! | numbers | the smallest that is given |
//! | settings of streams | the smaller of both policies', else the declaration's |
//! | `delivery-limit` | the same; a negative one is no limit. The default of quorum queues counts only where none is given |
//! | `overflow` | of a quorum queue the operator policy's, else the policy's, else the declaration's; of others the declaration's comes first |
//! | `consumer-timeout`, `delayed-retry-type`, `-min`, `-max` | the declaration's, else the operator policy's, else the policy's, each by itself |
//! | the rest | the declaration's, else the policy's |

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use isthmus_model::internal::Internal;
use isthmus_model::jms::{SUBSCRIBED_TOPICS, is_pattern};
use isthmus_model::stream::StreamOptions;
use isthmus_model::{
    Overflow, QueueDef, QueueOptions, SettingKey, SettingKind, Table, Value, attributes,
};
use isthmus_pattern::Pattern;

use super::internal::MeshScopes;
use super::names::{durable_queue, may_overlap, subscribed_topic};
use super::retry::RETRY_MAX_MS;
use super::topic_moves::TopicMoves;
use super::{
    ApplyTo, CONSUMER_TIMEOUT, DISCONNECTED_TIMEOUT_ARGUMENT, DedupKeys, Definition, DeliveryKeys,
    MS_MAX, Policy, Retry, RetryType, UNLIMITED, is_quorum, milliseconds,
};
use crate::Settings;
use crate::dedup::declares_cache;

/// The argument that [`attributes::DELIVERY_LIMIT`] stands for.
const DELIVERY_LIMIT_ARGUMENT: &str = "x-delivery-limit";

/// A policy by its name.
#[derive(Clone, Debug)]
pub struct NamedPolicy {
    /// Its name.
    pub name: Arc<str>,
    /// The policy.
    pub policy: Policy,
}

impl NamedPolicy {
    /// Smaller comes first.
    fn rank(&self) -> (Reverse<i64>, &str) {
        (Reverse(self.policy.priority), &self.name)
    }
}

/// What applies to one queue or exchange.
#[derive(Clone, Debug, Default)]
pub struct Effective {
    /// Its policy.
    pub policy: Option<Arc<NamedPolicy>>,
    /// Its operator policy.
    pub operator: Option<Arc<NamedPolicy>>,
    /// For a JMS subscription, the policy of its topic, if that names a dead-letter queue.
    pub topic: Option<Arc<NamedPolicy>>,
    /// The queue holds messages in transit, and the operator policy is a catch-all: that may limit
    /// its size, but not discard messages.
    pub operator_keeps_messages: bool,
}

impl Effective {
    /// None at all.
    pub const NONE: Effective =
        Effective { policy: None, operator: None, topic: None, operator_keeps_messages: false };

    /// Whether there is one.
    pub fn are_any(&self) -> bool {
        self.policy.is_some() || self.operator.is_some() || self.topic.is_some()
    }

    /// The names of the policy and the operator policy.
    pub fn names(&self) -> (Option<Arc<str>>, Option<Arc<str>>) {
        let name = |named: &Option<Arc<NamedPolicy>>| named.as_ref().map(|n| Arc::clone(&n.name));
        (name(&self.policy), name(&self.operator))
    }

    fn of(&self, kind: SettingKind) -> Option<&Arc<NamedPolicy>> {
        if kind == SettingKind::OperatorPolicy { &self.operator } else { &self.policy }.as_ref()
    }

    /// The options of a queue that was declared as `def` and has `attributes`.
    pub fn options_with(&self, def: &QueueDef, attributes: Option<&Table>) -> QueueOptions {
        self.options(attributes.and_then(|set| with_attributes(def, set)).as_ref().unwrap_or(def))
    }

    /// What holds for a queue that was declared as `def`.
    pub fn options(&self, def: &QueueDef) -> QueueOptions {
        let declared = &def.options;
        let of = |named: &'_ Option<Arc<NamedPolicy>>| {
            named.as_ref().map(|n| n.policy.definition.clone()).unwrap_or_default()
        };
        let (policy, mut operator) = (of(&self.policy), of(&self.operator));
        let mut rejects = false;
        if self.operator_keeps_messages {
            let Definition { length_max, bytes_max, .. } = operator;
            operator = Definition { length_max, bytes_max, ..Definition::default() };
            let lowers = |limit, own, by_policy| {
                least([limit, own, by_policy]) != least([None, own, by_policy])
            };
            rejects = lowers(length_max, declared.length_max, policy.length_max)
                || lowers(bytes_max, declared.bytes_max, policy.bytes_max);
        }
        let overflow = merged_overflow(def, operator.overflow.or(policy.overflow));
        QueueOptions {
            message_ttl_ms: least([
                declared.message_ttl_ms,
                policy.message_ttl_ms,
                operator.message_ttl_ms,
            ]),
            expires_ms: least([declared.expires_ms, policy.expires_ms, operator.expires_ms]),
            length_max: least([declared.length_max, policy.length_max, operator.length_max]),
            bytes_max: least([declared.bytes_max, policy.bytes_max, operator.bytes_max]),
            delivery_limit: match least([
                declared_delivery_limit(def),
                policy.delivery_limit,
                operator.delivery_limit,
            ]) {
                None => declared.delivery_limit,
                limit => limit.filter(|limit| *limit < UNLIMITED),
            },
            overflow: if rejects { Overflow::RejectPublish } else { overflow },
            dead_letter_exchange: declared
                .dead_letter_exchange
                .clone()
                .or(policy.dead_letter_exchange),
            dead_letter_routing_key: declared
                .dead_letter_routing_key
                .clone()
                .or(policy.dead_letter_routing_key),
            priority_max: declared.priority_max,
            single_active_consumer: declared.single_active_consumer,
        }
    }

    /// The settings of a stream that was declared as `def`. `age_ms_max` is the retention that Kinesis
    /// or a service has set, which policies can only lower.
    pub fn stream_options(&self, def: &QueueDef, age_ms_max: Option<u64>) -> StreamOptions {
        let set = StreamOptions { age_ms_max, ..StreamOptions::default() };
        let limits = self.definitions().fold(set, |options, d| {
            options.least(StreamOptions { bytes_max: d.bytes_max, ..d.stream })
        });
        limits.or(StreamOptions::of(&def.arguments))
    }

    /// What its policy says about deduplication.
    pub(crate) fn dedup(&self) -> DedupKeys {
        self.definition().map(|definition| definition.dedup).unwrap_or_default()
    }

    /// Whether `x-message-deduplication` in a queue's arguments holds keys only while their messages
    /// are queued, because neither the arguments nor the policy ask for anything else.
    pub fn deduplicates_by_default(&self, def: &QueueDef) -> bool {
        let DedupKeys { is_enabled, size, ttl_ms } = self.dedup();
        (is_enabled, size, ttl_ms) == (None, None, None) && !declares_cache(&def.arguments)
    }

    /// What its policy says, without the operator policy.
    #[inline]
    pub(crate) fn definition(&self) -> Option<&Definition> {
        self.policy.as_ref().map(|named| &named.policy.definition)
    }

    /// The definition whose dead-letter queue and expiry queue apply. A topic's comes first.
    pub fn dead_letters(&self) -> Option<&Definition> {
        self.topic.as_ref().or(self.policy.as_ref()).map(|named| &named.policy.definition)
    }

    /// How its policy has a queue deliver.
    pub(crate) fn delivery(&self) -> DeliveryKeys {
        self.definition().map(|definition| definition.delivery).unwrap_or_default()
    }

    /// The definitions that hold, the operators' first.
    fn definitions(&self) -> impl Iterator<Item = &Definition> {
        let policies = [&self.operator, &self.policy].into_iter().flatten();
        policies.map(|named| &named.policy.definition)
    }

    /// How long a consumer of a queue may hold a message, in milliseconds; `None` for as long as it likes.
    pub(crate) fn consumer_timeout_ms(&self, def: &QueueDef) -> Option<u64> {
        let declared = milliseconds(&def.arguments, CONSUMER_TIMEOUT);
        declared.or_else(|| self.definitions().find_map(|d| d.consumer_timeout_ms))
    }

    /// How long a queue holds the deliveries of a consumer whose node is silent; `None` for not at all.
    pub(crate) fn disconnected_timeout_ms(&self, def: &QueueDef) -> Option<u64> {
        let declared = def.arguments.get(DISCONNECTED_TIMEOUT_ARGUMENT).and_then(Value::as_i64);
        let declared = declared.and_then(|ms| u64::try_from(ms).ok()).map(|ms| ms.min(MS_MAX));
        let by_policy = self.definition().and_then(|d| d.disconnected_timeout_ms);
        least([declared, by_policy, None]).filter(|ms| *ms > 0)
    }

    /// Whether a queue's dead-letter strategy is `at-least-once`.
    pub(crate) fn is_at_least_once(&self, def: &QueueDef) -> bool {
        let declared = def.arguments.get("x-dead-letter-strategy").map(super::is_at_least_once);
        declared.or_else(|| self.definitions().find_map(|d| d.at_least_once)).unwrap_or(false)
    }

    /// Whether a declaration or a policy has set the queue's delivery limit.
    pub(crate) fn sets_delivery_limit(&self, def: &QueueDef) -> bool {
        let operator = self.operator.as_ref().filter(|_| !self.operator_keeps_messages);
        let mut policies = self.policy.iter().chain(operator);
        declared_delivery_limit(def).is_some()
            || policies.any(|named| named.policy.definition.delivery_limit.is_some())
    }

    /// Whether messages are discarded instead of being parked.
    pub fn discards_undeliverable(&self) -> bool {
        self.definitions().find_map(|d| d.discards_undeliverable).unwrap_or(false)
    }

    /// When messages of a queue are tried again that come back; `None` for at once.
    pub(crate) fn retry(&self, def: &QueueDef, follows_4_3: bool) -> Option<Retry> {
        let definitions = || self.definitions();
        let declared_ms = |name| milliseconds(&def.arguments, name);
        let kind = def.arguments.get("x-delayed-retry-type").and_then(Value::as_str);
        let kind = kind.and_then(RetryType::from_name);
        let kind = kind.or_else(|| definitions().find_map(|d| d.retry_type));
        let min_ms = declared_ms("x-delayed-retry-min");
        let min_ms = min_ms.or_else(|| definitions().find_map(|d| d.retry_min_ms))?;
        let max_ms = declared_ms("x-delayed-retry-max");
        let max_ms = max_ms.or_else(|| definitions().find_map(|d| d.retry_max_ms));
        let (failed, returned) = match kind.unwrap_or(RetryType::Disabled) {
            RetryType::Disabled => (false, false),
            RetryType::All => (true, true),
            RetryType::Failed => (true, false),
            RetryType::Returned => (false, true),
        };
        let poison = definitions().any(|d| d.retries_poison);
        let multiplier = definitions().find_map(|d| d.retry_multiplier);
        // In RabbitMQ 4.3, the delay grows only if it has a maximum.
        let grows = !follows_4_3 || multiplier.is_some();
        (failed || returned || poison).then(|| Retry {
            failed,
            returned,
            poison,
            min_ms,
            max_ms: max_ms.unwrap_or(if grows { RETRY_MAX_MS } else { min_ms }),
            multiplier,
        })
    }

    /// Where messages go that follow no binding of an exchange that does not say so itself.
    pub fn alternate_exchange(&self) -> Option<&Arc<str>> {
        self.policy.as_ref().and_then(|n| n.policy.definition.alternate_exchange.as_ref())
    }
}

/// The definition of a queue with what its attributes say beside it; `None` if they say nothing of that.
/// What was set counts as declared.
fn with_attributes(def: &QueueDef, set: &Table) -> Option<QueueDef> {
    let dead_letters = set.get(attributes::DEAD_LETTER_QUEUE).and_then(Value::as_str);
    let limit = set.get(attributes::DELIVERY_LIMIT).and_then(|n| u64::try_from(n.as_i64()?).ok());
    let unlimited = set.get(attributes::UNLIMITED).and_then(Value::as_str);
    if dead_letters.is_none() && limit.is_none() && unlimited.is_none() {
        return None;
    }
    let mut def = def.clone();
    if matches!(unlimited, Some("messages" | "both")) {
        def.options.length_max = None;
    }
    if matches!(unlimited, Some("bytes" | "both")) {
        def.options.bytes_max = None;
    }
    if let Some(queue) = dead_letters {
        def.options.dead_letter_exchange = Some("".into());
        def.options.dead_letter_routing_key = Some(queue.into());
    }
    if let Some(limit) = limit {
        def.options.delivery_limit = Some(limit);
        def.arguments.0.retain(|(name, _)| name != DELIVERY_LIMIT_ARGUMENT);
        def.arguments.0.push((DELIVERY_LIMIT_ARGUMENT.to_owned(), Value::Uint(limit)));
    }
    Some(def)
}

fn least(values: [Option<u64>; 3]) -> Option<u64> {
    values.into_iter().flatten().min()
}

/// The delivery limit that a queue was declared with; `None` if that says nothing of it. The
/// default of quorum queues is among a queue's options as if it had been declared.
fn declared_delivery_limit(def: &QueueDef) -> Option<u64> {
    let limit = def.options.delivery_limit;
    match def.arguments.get(DELIVERY_LIMIT_ARGUMENT) {
        Some(_) => Some(limit.unwrap_or(UNLIMITED)),
        None => limit.filter(|_| !is_quorum(def)),
    }
}

/// What a full queue does, if its policies say `by_policy`.
fn merged_overflow(def: &QueueDef, by_policy: Option<Overflow>) -> Overflow {
    let declared = def.options.overflow;
    // What is declared by default is not declared, except by other ways than an argument.
    let is_declared = def.arguments.get("x-overflow").is_some() || declared != Overflow::default();
    match by_policy {
        Some(overflow) if is_quorum(def) || !is_declared => overflow,
        _ => declared,
    }
}

/// What one policy lets a wildcard queue collect.
pub(crate) struct VirtualTopics<'a> {
    /// The part of the queue's name that selects the topics.
    pub(crate) topic: &'a str,
    /// The policy's pattern.
    pub(crate) queues: &'a Pattern,
    /// The patterns of the policies that override it.
    pub(crate) except: Vec<&'a Pattern>,
}

/// Every policy, by virtual host.
#[derive(Clone, Debug, Default)]
pub struct Policies {
    vhosts: HashMap<Arc<str>, [Vec<Arc<NamedPolicy>>; 2]>,
    /// Those that apply to topics, for the virtual hosts that have any.
    topics: HashMap<Arc<str>, Vec<Arc<NamedPolicy>>>,
    have_forwarded: bool,
    have_selected: bool,
    pub(crate) mesh: MeshScopes,
    pub(crate) topic_moves: HashMap<Arc<str>, TopicMoves>,
}

impl Policies {
    /// The policies among the settings. Those that make no sense to this version are left out.
    pub fn of(settings: &Settings) -> Policies {
        let (mesh, topic_moves) = (MeshScopes::of(settings), TopicMoves::all(settings));
        let mut policies = Policies { mesh, topic_moves, ..Policies::default() };
        for kind in [SettingKind::Policy, SettingKind::OperatorPolicy] {
            for (key, value) in settings.of_kind(kind) {
                policies.set(key, Some(value));
            }
        }
        policies
    }

    /// For a queue with a wildcard in its name: the virtual topics that each policy lets it collect.
    pub(crate) fn of_wildcard<'a>(
        &'a self,
        vhost: &str,
        def: &'a QueueDef,
    ) -> Vec<VirtualTopics<'a>> {
        let lists =
            self.vhosts.get(vhost).filter(|_| is_pattern(&def.name) && Internal::of(def).is_none());
        let policies = lists.map_or(&[][..], |[policies, _]| policies);
        let topic_of =
            |policy: &Policy| policy.definition.virtual_topic_prefix.as_ref()?.topic_of(&def.name);
        let overlaps = |policy: &Policy| {
            policy.apply_to.includes_queue(def) && may_overlap(&policy.pattern, &def.name)
        };
        let of_policy = |(rank, named): (usize, &'a Arc<NamedPolicy>)| {
            let topic = topic_of(&named.policy).filter(|_| overlaps(&named.policy))?;
            let higher = policies[..rank].iter().map(|other| &other.policy);
            let overriding =
                higher.filter(|other| topic_of(other) != Some(topic) && overlaps(other));
            let except = overriding.map(|other| &other.pattern).collect();
            Some(VirtualTopics { topic, queues: &named.policy.pattern, except })
        };
        policies.iter().enumerate().filter_map(of_policy).collect()
    }

    /// An empty set that exempts the same queues.
    #[must_use]
    pub fn emptied(&self) -> Policies {
        Policies { mesh: self.mesh.clone(), ..Policies::default() }
    }

    /// Whether the virtual host has none.
    pub fn is_empty(&self, vhost: &str) -> bool {
        !self.vhosts.contains_key(vhost)
    }

    /// How many the virtual host has.
    pub fn count(&self, vhost: &str) -> usize {
        self.vhosts.get(vhost).map_or(0, |lists| lists.iter().map(Vec::len).sum())
    }

    /// Gives a policy a value or none. One that makes no sense counts as none.
    pub fn set(&mut self, key: &SettingKey, value: Option<&Arc<Table>>) -> Changed {
        let policy = value.and_then(|value| Policy::parse(key.kind, value).ok());
        let had_topics = self.topics.contains_key(&key.vhost);
        let lists = self.vhosts.entry(Arc::clone(&key.vhost)).or_default();
        let list = &mut lists[usize::from(key.kind == SettingKind::OperatorPolicy)];
        let (mut of_exchanges, mut has_exchange_keys, mut of_virtual_topics) =
            (false, false, false);
        list.retain(|other| {
            let same = other.name == key.name;
            of_exchanges |= same && other.policy.apply_to.includes_exchanges();
            has_exchange_keys |= other.policy.definition.has_exchange_keys();
            of_virtual_topics |= other.policy.definition.virtual_topic_prefix.is_some();
            !same
        });
        let named = policy.map(|policy| {
            let named = Arc::new(NamedPolicy { name: Arc::clone(&key.name), policy });
            of_exchanges |= named.policy.apply_to.includes_exchanges();
            has_exchange_keys |= named.policy.definition.has_exchange_keys();
            of_virtual_topics |= named.policy.definition.virtual_topic_prefix.is_some();
            let at = list.partition_point(|other| other.rank() < named.rank());
            list.insert(at, Arc::clone(&named));
            named
        });
        self.have_forwarded |= named.iter().any(|n| n.policy.definition.forward_to.is_some());
        self.have_selected |= named.iter().any(|n| n.policy.definition.delivery.is_selector_aware);
        let topics = lists[0].iter().filter(|named| named.policy.apply_to == ApplyTo::Topics);
        match topics.cloned().collect::<Vec<_>>() {
            topics if topics.is_empty() => self.topics.remove(&key.vhost),
            topics => self.topics.insert(Arc::clone(&key.vhost), topics),
        };
        if lists.iter().all(Vec::is_empty) {
            self.vhosts.remove(&key.vhost);
        }
        Changed {
            key: key.clone(),
            now: named,
            concerns_exchanges: of_exchanges && has_exchange_keys,
            of_virtual_topics,
            of_topics: had_topics || self.topics.contains_key(&key.vhost),
        }
    }

    /// Forgets the policies of a virtual host.
    pub fn forget_vhost(&mut self, vhost: &str) {
        self.vhosts.remove(vhost);
        self.topics.remove(vhost);
        self.mesh.set(vhost, None);
        self.topic_moves.remove(vhost);
    }

    /// False if no policy has ever had `forward-to`.
    #[inline]
    pub(crate) fn have_forwarded(&self) -> bool {
        self.have_forwarded
    }

    /// False if no policy has ever had `virtual-topic-selector-aware`.
    #[inline]
    pub(crate) fn have_selected(&self) -> bool {
        self.have_selected
    }

    /// Whether a policy can name this queue for dead letters or expired messages.
    pub fn dead_letter_to(&self, vhost: &str, queue: &str) -> bool {
        let mut all = self.vhosts.get(vhost).into_iter().flatten().flatten();
        all.any(|named| named.policy.dead_letters_to(queue))
    }

    fn first(&self, vhost: &str, matches: impl Fn(&Policy) -> bool) -> Effective {
        let Some([policies, operator]) = self.vhosts.get(vhost) else {
            return Effective::default();
        };
        let first = |list: &[Arc<NamedPolicy>]| list.iter().find(|n| matches(&n.policy)).cloned();
        Effective {
            policy: first(policies),
            operator: first(operator),
            topic: None,
            operator_keeps_messages: false,
        }
    }

    /// How many policies of a virtual host have patterns that backtrack.
    pub(crate) fn backtracking(&self, vhost: &str) -> usize {
        let all = self.vhosts.get(vhost).into_iter().flatten().flatten();
        all.filter(|named| named.policy.pattern.backtracks()).count()
    }

    /// What applies to a queue.
    pub fn of_queue(&self, vhost: &str, def: &QueueDef) -> Effective {
        let class = Internal::of(def);
        let mut effective = self.first(vhost, |policy| {
            policy.matches_queue(def)
                && !policy.skipped_types.include(def, class)
                && !policy.skips_queue(def, class, self.mesh.has_buffer(vhost, &def.name))
        });
        effective.operator_keeps_messages = effective
            .operator
            .as_ref()
            .is_some_and(|named| named.policy.catches_buffer(def, class));
        if class.is_some_and(Internal::is_jms_subscription) && self.topics.contains_key(vhost) {
            let named = subscribed_topic(def).and_then(|topic| self.of_topic(vhost, &topic));
            effective.topic = named.filter(|named| named.policy.dead_letters_topics());
        }
        effective
    }

    /// What would apply to a queue that the broker creates on demand.
    pub fn of_new_queue(&self, vhost: &str, name: &str) -> Effective {
        self.of_queue(vhost, &durable_queue(name))
    }

    /// The policy of a routing key at `amq.topic`.
    pub fn of_topic(&self, vhost: &str, topic: &str) -> Option<Arc<NamedPolicy>> {
        self.topics.get(vhost)?.iter().find(|named| named.policy.pattern.matches(topic)).cloned()
    }

    /// The policies that may apply to the topics of a name, which can have wildcards.
    pub fn of_topics(&self, vhost: &str, name: &str) -> Vec<Arc<NamedPolicy>> {
        if !is_pattern(name) {
            return Vec::from_iter(self.of_topic(vhost, name));
        }
        let all = self.topics.get(vhost).into_iter().flatten();
        all.filter(|named| may_overlap(&named.policy.pattern, name)).cloned().collect()
    }

    /// The policies of a virtual host, without its operator policies.
    pub fn of_vhost(&self, vhost: &str) -> impl Iterator<Item = &Arc<NamedPolicy>> {
        self.vhosts.get(vhost).into_iter().flat_map(|[policies, _]| policies)
    }

    /// Whether a JMS queue of this name collects only what a connected consumer selects.
    pub fn is_selector_aware(&self, vhost: &str, queue: &str) -> bool {
        self.have_selected
            && self.of_new_queue(vhost, queue).definition().is_some_and(|it| it.selects_for(queue))
    }

    /// What applies to an exchange.
    pub fn of_exchange(&self, vhost: &str, name: &str) -> Effective {
        self.first(vhost, |policy| policy.matches_exchange(name))
    }
}

/// A policy that has changed.
#[derive(Clone, Debug)]
pub struct Changed {
    key: SettingKey,
    now: Option<Arc<NamedPolicy>>,
    /// Whether it may change the options of exchanges.
    pub concerns_exchanges: bool,
    /// Whether a policy of its virtual host has or had `virtual-topic-prefix`.
    of_virtual_topics: bool,
    /// Whether its virtual host has or had a policy for topics.
    of_topics: bool,
}

impl Changed {
    /// The virtual host of the policy.
    pub fn vhost(&self) -> &Arc<str> {
        &self.key.vhost
    }

    /// Whether the policy has a pattern that backtracks.
    pub(crate) fn backtracks(&self) -> bool {
        self.now.as_ref().is_some_and(|now| now.policy.pattern.backtracks())
    }

    /// Whether something else may apply now to a queue than what applied to it before. It asks the
    /// changed policy only, so that it is cheap however many others there are.
    pub fn may_concern(&self, def: &QueueDef, before: &Effective) -> bool {
        let current = before.of(self.key.kind);
        // Any policy of topics can hide one that names a dead-letter queue, or uncover it.
        if current.is_some_and(|current| current.name == self.key.name)
            || self.of_topics && def.arguments.get(SUBSCRIBED_TOPICS).is_some()
            || self.of_virtual_topics && is_pattern(&def.name)
        {
            return true;
        }
        let Some(now) = &self.now else { return false };
        current.is_none_or(|current| now.rank() < current.rank()) && now.policy.matches_queue(def)
    }
}
