//! Policies: options of queues and exchanges, for those whose names match a pattern.
//!
//! A policy is a setting ([`SettingKind::Policy`], [`SettingKind::OperatorPolicy`]), a table of:
//!
//! | field | type | |
//! |---|---|---|
//! | `pattern` | text | a regular expression ([`Pattern`]), found anywhere in the name unless it is anchored |
//! | `apply-to` | text | `all` (if not given), `queues`, `classic_queues`, `quorum_queues`, `streams`, `exchanges` or `topics` |
//! | `priority` | integer | 0 if not given |
//! | `definition` | table | what holds for those that match |

mod dedup_keys;
mod delivery_keys;
mod effective;
mod federation_keys;
mod forwarding;
mod internal;
mod jms_keys;
mod names;
mod needs;
mod order_keys;
mod queue_types;
pub mod rabbitmq_version;
mod retry;
mod stream_keys;
mod topic_moves;

use std::sync::Arc;

use isthmus_model::jms::virtual_topic;
use isthmus_model::stream::StreamOptions;
use isthmus_model::{BindingFilters, Overflow, QueueDef, RabbitMqRules, SettingKind, Table, Value};
use isthmus_pattern::{Pattern, PatternError};
use isthmus_rate::Rate;
use thiserror::Error;

pub use self::dedup_keys::DedupKeys;
pub use self::delivery_keys::DeliveryKeys;
pub(crate) use self::effective::VirtualTopics;
pub use self::effective::{Changed, Effective, NamedPolicy, Policies};
pub use self::federation_keys::Upstreams;
pub use self::forwarding::{Destinations, ForwardMode, ForwardTarget, Forwarded, Hop, forward};
pub use self::names::{NameTemplate, VirtualTopicPrefix};
pub(crate) use self::names::{durable_queue, is_valid_target};
pub use self::needs::{Need, Subject};
use self::queue_types::SkippedTypes;
pub use self::retry::{Retry, RetryType};
pub use self::topic_moves::{CopiedQueues, Subscribed, TopicMoves};
use crate::groups::OrderKey;
pub use isthmus_pattern::{NameSet, Names, escape};

/// The largest number of milliseconds that a policy may say, as a declaration may.
const MS_MAX: u64 = isthmus_model::TTL_MS_MAX;

/// How long the deliveries of a consumer are held when its node no longer responds.
pub(crate) const DISCONNECTED_TIMEOUT: &str = "consumer-disconnected-timeout";
const DISCONNECTED_TIMEOUT_ARGUMENT: &str = "x-consumer-disconnected-timeout";

/// The queue arguments that RabbitMQ has had since 4.3.
const ARGUMENTS_OF_4_3: [&str; 4] = [
    DISCONNECTED_TIMEOUT_ARGUMENT,
    "x-delayed-retry-max",
    "x-delayed-retry-min",
    "x-delayed-retry-type",
];

/// Keys that say how RabbitMQ replicates and lays out queues. They are accepted without effect,
/// so that definitions can be imported.
const WITHOUT_EFFECT: [&str; 14] = [
    "ha-params",
    "ha-promote-on-failure",
    "ha-promote-on-shutdown",
    "ha-sync-batch-size",
    "ha-sync-mode",
    "initial-cluster-size",
    "max-in-memory-bytes",
    "max-in-memory-length",
    "queue-leader-locator",
    "queue-master-locator",
    "queue-mode",
    "queue-version",
    "target-group-size",
    // A cache is stored if its messages are.
    "x-cache-persistence",
];

/// Keys that would change what queues and exchanges do, in ways that none here does.
const NOT_IMPLEMENTED: [&str; 1] = ["shards-per-node"];

/// Keys with an effect that an operator policy may have.
const OF_OPERATORS: [&str; 11] = [
    "consumer-timeout",
    "delayed-retry-max",
    "delayed-retry-min",
    "delayed-retry-type",
    "delivery-limit",
    "expires",
    "max-length",
    "max-length-bytes",
    "message-ttl",
    "overflow",
    "undeliverable",
];

/// The keys of a policy that can apply to parked messages. Others could move them past the
/// permissions of their source.
const OF_PARKING: [&str; 4] = ["max-length", "max-length-bytes", "message-ttl", "undeliverable"];

/// A delivery limit that allows any number of deliveries.
const UNLIMITED: u64 = u64::MAX;

/// Why a policy was refused.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum PolicyError {
    /// The policy has a field that policies do not have.
    #[error("a policy has no field '{0}'")]
    UnknownField(String),
    /// A field is missing.
    #[error("a policy needs '{0}'")]
    Missing(&'static str),
    /// A field or a key of the definition has a value that makes no sense.
    #[error("'{key}' must be {expected}")]
    Invalid {
        /// Which.
        key: String,
        /// What it may be.
        expected: &'static str,
    },
    /// The definition has keys that are not known.
    #[error("'{0}' is not a recognised policy setting")]
    UnknownKey(String),
    /// The definition has keys that may only be in policies of the other kind.
    #[error("'{0}' cannot be set by an operator policy")]
    NotForOperators(String),
    /// The definition asks for something that does not exist here.
    #[error("'{0}' is not implemented")]
    NotImplemented(String),
    /// A key has no effect without another.
    #[error("'{key}' needs '{other}' in the same policy")]
    Needs {
        /// The key that is given.
        key: &'static str,
        /// The key that is missing.
        other: &'static str,
    },
    /// Two keys cannot both have their effect.
    #[error("'{key}' cannot be combined with '{other}'; remove one of them")]
    Conflict {
        /// One of them.
        key: &'static str,
        /// The other.
        other: &'static str,
    },
    /// A key has no effect on what the policy applies to.
    #[error("'{key}' does not apply to {scope}")]
    OutOfScope {
        /// Which.
        key: String,
        /// What the policy applies to.
        scope: &'static str,
    },
    /// It selects upstreams in more than one way.
    #[error(
        "a policy can have only one of 'federation-upstream', 'federation-upstream-set' and \
         'federation-upstream-pattern'"
    )]
    SeveralUpstreamKeys,
    /// A key comes twice.
    #[error("'{0}' is given more than once")]
    Repeated(String),
    /// The pattern is not a regular expression, or too large a one.
    #[error("pattern: {0}")]
    Pattern(#[from] PatternError),
}

/// What a policy applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApplyTo {
    /// Queues and exchanges.
    All,
    /// Queues.
    Queues,
    /// Queues that were not declared as another type.
    ClassicQueues,
    /// Queues declared with `x-queue-type: quorum`.
    QuorumQueues,
    /// Queues declared with `x-queue-type: stream`.
    Streams,
    /// Exchanges.
    Exchanges,
    /// Routing keys at `amq.topic`.
    Topics,
}

impl ApplyTo {
    fn from_name(name: &str) -> Option<ApplyTo> {
        Some(match name {
            "all" => ApplyTo::All,
            "queues" => ApplyTo::Queues,
            "classic_queues" => ApplyTo::ClassicQueues,
            "quorum_queues" => ApplyTo::QuorumQueues,
            "streams" => ApplyTo::Streams,
            "exchanges" => ApplyTo::Exchanges,
            "topics" => ApplyTo::Topics,
            _ => return None,
        })
    }

    fn includes_exchanges(self) -> bool {
        matches!(self, ApplyTo::All | ApplyTo::Exchanges)
    }

    fn includes_queue(self, def: &QueueDef) -> bool {
        match self {
            ApplyTo::All | ApplyTo::Queues => true,
            ApplyTo::Exchanges | ApplyTo::Topics => false,
            ApplyTo::ClassicQueues => queue_type(def).is_none_or(|kind| kind == "classic"),
            ApplyTo::QuorumQueues => is_quorum(def),
            ApplyTo::Streams => def.is_stream(),
        }
    }
}

fn is_at_least_once(strategy: &Value) -> bool {
    strategy.as_str() == Some("at-least-once")
}

/// The type that a queue was declared with.
fn queue_type(def: &QueueDef) -> Option<&str> {
    def.arguments.get("x-queue-type").and_then(Value::as_str)
}

/// Whether a queue was declared as a quorum queue.
pub(crate) fn is_quorum(def: &QueueDef) -> bool {
    queue_type(def) == Some("quorum")
}

/// Whether a queue behaves as a quorum queue of RabbitMQ 4.3 (ADR 70).
pub fn follows_4_3(def: &QueueDef, rules: RabbitMqRules) -> bool {
    is_quorum(def)
        && (rules.follows_4_3 || ARGUMENTS_OF_4_3.iter().any(|it| def.arguments.get(it).is_some()))
}

/// Where a classic queue keeps transient messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransientMessages {
    /// Only in the leader's memory.
    Memory,
    /// In memory, but in the log during a large backlog and from a planned leader change on.
    Auto,
    /// In the log.
    Store,
}

/// What holds for the queues and exchanges that a policy applies to; `None` for what it says
/// nothing of.
#[derive(Clone, Debug, Default)]
pub struct Definition {
    /// `message-ttl`, in milliseconds.
    pub message_ttl_ms: Option<u64>,
    /// `expires`, in milliseconds.
    pub expires_ms: Option<u64>,
    /// `max-length`.
    pub length_max: Option<u64>,
    /// `max-length-bytes`.
    pub bytes_max: Option<u64>,
    /// `delivery-limit`; [`u64::MAX`] where it is negative, for no limit.
    pub delivery_limit: Option<u64>,
    /// `overflow`.
    pub overflow: Option<Overflow>,
    /// `dead-letter-exchange`.
    pub dead_letter_exchange: Option<Arc<str>>,
    /// `dead-letter-routing-key`.
    pub dead_letter_routing_key: Option<Arc<str>>,
    /// Whether `dead-letter-strategy` is `at-least-once`.
    pub at_least_once: Option<bool>,
    /// Whether `undeliverable` is `discard`, and not `park`.
    pub discards_undeliverable: Option<bool>,
    /// `alternate-exchange`.
    pub alternate_exchange: Option<Arc<str>>,
    /// `consumer-timeout`, in milliseconds.
    pub consumer_timeout_ms: Option<u64>,
    /// `consumer-disconnected-timeout`, in milliseconds.
    pub(crate) disconnected_timeout_ms: Option<u64>,
    /// `delayed-retry-type`.
    pub retry_type: Option<RetryType>,
    /// `delayed-retry-min`, in milliseconds.
    pub retry_min_ms: Option<u64>,
    /// `delayed-retry-max`, in milliseconds.
    pub retry_max_ms: Option<u64>,
    /// `delayed-retry-multiplier`.
    pub retry_multiplier: Option<f64>,
    /// `delayed-retry-poison`.
    pub retries_poison: bool,
    /// `dead-letter-queue`.
    pub dead_letter_queue: Option<NameTemplate>,
    /// `expiry-queue`.
    pub expiry_queue: Option<NameTemplate>,
    /// Whether `dead-letter-expired` is false.
    pub discards_expired: bool,
    /// Whether `dead-letter-non-persistent` is false.
    pub discards_non_persistent: bool,
    /// `dead-letter-non-persistent` is explicitly true.
    pub stores_non_persistent: bool,
    /// `expires-when-empty`, in milliseconds.
    pub expires_when_empty_ms: Option<u64>,
    /// `forward-to`.
    pub forward_to: Option<Arc<[Arc<ForwardTarget>]>>,
    /// `forward-mode`.
    pub forward_mode: Option<ForwardMode>,
    /// `virtual-topic-prefix`.
    pub virtual_topic_prefix: Option<VirtualTopicPrefix>,
    /// `last-value-key`, or its default for `last-value-queue`.
    pub last_value_key: Option<Arc<str>>,
    /// `order-by-header` or `order-by-routing-key`.
    pub(crate) order_key: Option<OrderKey>,
    /// `delivery-rate` and `delivery-burst`.
    pub(crate) delivery_rate: Option<Rate>,
    /// `transient-messages`.
    pub transient_messages: Option<TransientMessages>,
    /// Whether it has `ha-mode`.
    pub is_mirrored: bool,
    /// Deduplication.
    pub dedup: DedupKeys,
    /// Prefetch, priorities and the like.
    pub delivery: DeliveryKeys,
    /// `max-age`, `stream-max-segment-size-bytes` and `stream-filter-size-bytes`.
    pub stream: StreamOptions,
    /// Where its queues and exchanges federate from.
    pub upstreams: Option<Upstreams>,
}

impl Definition {
    /// Whether it has `virtual-topic-selector-aware`.
    pub fn is_selector_aware(&self) -> bool {
        self.delivery.is_selector_aware
    }

    /// Whether it makes `queue` the selector-aware queue of a virtual topic.
    pub(crate) fn selects_for(&self, queue: &str) -> bool {
        let prefix = self.virtual_topic_prefix.as_ref();
        self.is_selector_aware()
            && virtual_topic(queue).or_else(|| prefix?.topic_of(queue)).is_some()
    }

    /// Whether it sets options that exchanges store.
    fn has_exchange_keys(&self) -> bool {
        self.alternate_exchange.is_some()
            || self.dedup.size.is_some()
            || self.dedup.ttl_ms.is_some()
    }
}

/// A policy that was found to make sense.
#[derive(Clone, Debug)]
pub struct Policy {
    pattern: Pattern,
    apply_to: ApplyTo,
    priority: i64,
    definition: Definition,
    without_effect: Vec<Arc<str>>,
    /// Whether streams support all of its keys.
    fits_streams: bool,
    /// Whether all of its keys are among [`OF_PARKING`].
    fits_parking: bool,
    skipped_types: SkippedTypes,
    is_of_operator: bool,
}

impl Policy {
    /// Reads a policy, or an operator policy if `kind` says so.
    ///
    /// # Errors
    /// If it does not make sense, or asks for what does not exist here.
    pub fn parse(kind: SettingKind, table: &Table) -> Result<Policy, PolicyError> {
        once_each(table)?;
        if let Some((name, _)) = table.0.iter().find(|(name, _)| {
            !["pattern", "apply-to", "priority", "definition"].contains(&name.as_str())
        }) {
            return Err(PolicyError::UnknownField(name.clone()));
        }
        let pattern = table.get("pattern").ok_or(PolicyError::Missing("pattern"))?;
        let pattern = pattern.as_str().ok_or_else(|| invalid("pattern", "text"))?;
        let apply_to = match table.get("apply-to") {
            None => ApplyTo::All,
            Some(value) => value.as_str().and_then(ApplyTo::from_name).ok_or_else(|| {
                invalid(
                    "apply-to",
                    "one of all, queues, classic_queues, quorum_queues, streams, exchanges and topics",
                )
            })?,
        };
        let priority = match table.get("priority") {
            None => 0,
            Some(value) => value.as_i64().ok_or_else(|| invalid("priority", "an integer"))?,
        };
        let definition = match table.get("definition") {
            None => return Err(PolicyError::Missing("definition")),
            Some(Value::Map(definition)) if !definition.is_empty() => definition,
            Some(_) => return Err(invalid("definition", "a table of one setting at least")),
        };
        let mut policy = Policy {
            pattern: Pattern::new(pattern)?,
            apply_to,
            priority,
            definition: Definition::default(),
            without_effect: Vec::new(),
            is_of_operator: kind == SettingKind::OperatorPolicy,
            skipped_types: SkippedTypes::of(definition, apply_to),
            fits_streams: definition.0.iter().all(|(key, _)| stream_keys::is_allowed(key)),
            fits_parking: definition.0.iter().all(|(key, _)| OF_PARKING.contains(&key.as_str())),
        };
        // Every publish to a topic is matched with it.
        if apply_to == ApplyTo::Topics && policy.pattern.backtracks() {
            return Err(invalid("pattern", "without look-around and back-references for topics"));
        }
        policy.read_definition(kind, definition)?;
        Ok(policy)
    }

    /// Refuses a new policy with an invalid setting for streams. [`Policy::parse`] ignores such a
    /// setting, so that the rest of a stored policy still applies.
    ///
    /// # Errors
    /// The first invalid setting.
    pub fn check_stream_keys(table: &Table) -> Result<(), PolicyError> {
        let Some(Value::Map(keys)) = table.get("definition") else { return Ok(()) };
        let mut definition = Definition::default();
        keys.0.iter().filter_map(|(key, value)| definition.read_stream_key(key, value)).collect()
    }

    /// Refuses selectors that do not compile.
    pub(crate) fn check_selectors(&self, filters: BindingFilters) -> Result<(), String> {
        for target in self.definition.forward_to.iter().flat_map(|targets| targets.iter()) {
            let name = &target.name;
            let refused = |why| format!("'forward-to' has a wrong selector for '{name}': {why}");
            target.compile(filters).map_err(refused)?;
        }
        Ok(())
    }

    fn read_definition(&mut self, kind: SettingKind, table: &Table) -> Result<(), PolicyError> {
        once_each(table)?;
        let d = &mut self.definition;
        for (key, value) in &table.0 {
            let key = key.as_str();
            let is_jms = d.read_jms_key(key, value)?;
            let is_of_delivery = d.delivery.read(key, value, self.apply_to)?;
            if !is_of_delivery {
                jms_keys::check_scope(key, is_jms, self.apply_to)?;
            }
            let federates = d.read_federation_key(key, value)?;
            let deduplicates = d.dedup.read(key, value, self.apply_to)?;
            let orders = order_keys::includes(key);
            // RabbitMQ 4.2 does not have these keys, so the policy was not written for its rules.
            if is_jms || is_of_delivery || orders || key.starts_with("delayed-retry-") {
                self.skipped_types = SkippedTypes::default();
            }
            // Earlier releases stored any value of these keys; see `check_stream_keys`.
            if d.read_stream_key(key, value).is_some() {
                continue;
            }
            match key {
                _ if is_jms || is_of_delivery || federates || deduplicates || orders => {}
                "message-ttl" => d.message_ttl_ms = Some(number(key, value, 0, MS_MAX)?),
                "expires" => d.expires_ms = Some(number(key, value, 1, MS_MAX)?),
                "max-length" => d.length_max = Some(number(key, value, 0, u64::MAX)?),
                "max-length-bytes" => d.bytes_max = Some(number(key, value, 0, u64::MAX)?),
                "delivery-limit" => d.delivery_limit = Some(delivery_limit(key, value)?),
                "overflow" => d.overflow = Some(overflow(key, value)?),
                "dead-letter-exchange" => d.dead_letter_exchange = Some(text(key, value)?),
                "dead-letter-routing-key" => d.dead_letter_routing_key = Some(text(key, value)?),
                // Stored policies may have any value here, and must stay readable.
                "dead-letter-strategy" => {
                    d.at_least_once = Some(is_at_least_once(value));
                    continue;
                }
                "undeliverable" => {
                    if matches!(self.apply_to, ApplyTo::Streams | ApplyTo::Exchanges) {
                        let scope = "streams or exchanges";
                        return Err(PolicyError::OutOfScope { key: key.to_owned(), scope });
                    }
                    d.discards_undeliverable = Some(discards_undeliverable(key, value)?);
                }
                "alternate-exchange" => d.alternate_exchange = Some(text(key, value)?),
                "consumer-timeout" => {
                    d.consumer_timeout_ms = Some(number(key, value, 1, MS_MAX)?);
                }
                DISCONNECTED_TIMEOUT => {
                    d.disconnected_timeout_ms = Some(number(key, value, 0, MS_MAX)?);
                }
                "delayed-retry-type" => d.retry_type = Some(retry_type(key, value)?),
                "delayed-retry-min" => d.retry_min_ms = Some(number(key, value, 1, MS_MAX)?),
                "delayed-retry-max" => d.retry_max_ms = Some(number(key, value, 1, MS_MAX)?),
                "transient-messages" => {
                    if matches!(
                        self.apply_to,
                        ApplyTo::QuorumQueues | ApplyTo::Streams | ApplyTo::Exchanges
                    ) {
                        let scope = "quorum queues, streams or exchanges";
                        return Err(PolicyError::OutOfScope { key: key.to_owned(), scope });
                    }
                    d.transient_messages = Some(transient_messages(key, value)?);
                }
                "ha-mode" => {
                    d.is_mirrored = true;
                    continue;
                }
                _ if WITHOUT_EFFECT.contains(&key) => {
                    self.without_effect.push(key.into());
                    continue;
                }
                _ if NOT_IMPLEMENTED.contains(&key) => {
                    return Err(PolicyError::NotImplemented(key.to_owned()));
                }
                _ => return Err(PolicyError::UnknownKey(key.to_owned())),
            }
            if kind == SettingKind::OperatorPolicy && !OF_OPERATORS.contains(&key) {
                return Err(PolicyError::NotForOperators(key.to_owned()));
            }
        }
        d.read_order_keys(table, self.apply_to)?;
        d.check_jms_keys()
    }

    /// What it applies to.
    pub fn apply_to(&self) -> ApplyTo {
        self.apply_to
    }

    /// The policy of the highest priority applies.
    pub fn priority(&self) -> i64 {
        self.priority
    }

    /// What holds for those that match.
    pub fn definition(&self) -> &Definition {
        &self.definition
    }

    /// Keys of the definition that are known and have no effect here.
    pub fn without_effect(&self) -> &[Arc<str>] {
        &self.without_effect
    }

    /// Whether its pattern and `apply-to` name a queue. It may still skip it.
    pub fn names_queue(&self, def: &QueueDef) -> bool {
        self.apply_to.includes_queue(def) && self.pattern.matches(&def.name)
    }

    /// The names that its pattern spells out in full.
    pub(crate) fn exact_names(&self) -> impl Iterator<Item = String> {
        self.pattern.names().into_iter().filter_map(|names| match names {
            Names::Exactly(name) => Some(name),
            Names::StartingWith(_) => None,
        })
    }

    /// A key that the type of this queue does not support.
    pub fn unsupported_key(&self, def: &QueueDef) -> Option<&'static str> {
        self.skipped_types.key_for(def)
    }

    /// The same for all quorum queues, or for all classic ones.
    pub fn unsupported_by(&self, is_quorum: bool) -> Option<&'static str> {
        self.skipped_types.key_of_type(is_quorum)
    }

    /// Whether it applies to a queue, unless the type or the purpose of the queue exempts it.
    pub fn matches_queue(&self, def: &QueueDef) -> bool {
        // Its limits and times to live would discard the dead letters that it has saved.
        self.apply_to.includes_queue(def)
            && (self.fits_streams || !def.is_stream())
            && !self.dead_letters_to(&def.name)
            && self.pattern.matches(&def.name)
    }

    /// Whether it names a dead-letter queue for the subscriptions of topics.
    pub fn dead_letters_topics(&self) -> bool {
        self.apply_to == ApplyTo::Topics && self.definition.dead_letter_queue.is_some()
    }

    /// Whether a queue of this name can be its dead-letter queue or its expiry queue.
    fn dead_letters_to(&self, queue: &str) -> bool {
        let Definition { dead_letter_queue, expiry_queue, .. } = &self.definition;
        dead_letter_queue.iter().chain(expiry_queue).any(|template| template.fits(queue))
    }

    fn matches_exchange(&self, name: &str) -> bool {
        self.apply_to.includes_exchanges()
            && self.pattern.matches(name)
            && !self.skips_exchange(name)
    }
}

fn invalid(key: &str, expected: &'static str) -> PolicyError {
    PolicyError::Invalid { key: key.to_owned(), expected }
}

/// Refuses a table in which a name comes twice: which of the values holds nobody could tell.
fn once_each(table: &Table) -> Result<(), PolicyError> {
    let mut names: Vec<&str> = table.0.iter().map(|(name, _)| name.as_str()).collect();
    names.sort_unstable();
    match names.windows(2).find(|pair| pair[0] == pair[1]) {
        None => Ok(()),
        Some(pair) => Err(PolicyError::Repeated(pair[0].to_owned())),
    }
}

fn number(key: &str, value: &Value, min: u64, max: u64) -> Result<u64, PolicyError> {
    let number = value.as_i64().and_then(|n| u64::try_from(n).ok());
    let expected = match (min, max) {
        (0, MS_MAX) => "a number of milliseconds from 0 to 315360000000",
        (_, MS_MAX) => "a number of milliseconds from 1 to 315360000000",
        _ => "an integer of 0 or more",
    };
    number.filter(|n| (min..=max).contains(n)).ok_or_else(|| invalid(key, expected))
}

fn delivery_limit(key: &str, value: &Value) -> Result<u64, PolicyError> {
    let limit = value.as_i64().ok_or_else(|| invalid(key, "an integer; -1 for no limit"))?;
    Ok(u64::try_from(limit).unwrap_or(UNLIMITED))
}

fn text(key: &str, value: &Value) -> Result<Arc<str>, PolicyError> {
    value.as_str().map(Arc::from).ok_or_else(|| invalid(key, "text"))
}

fn overflow(key: &str, value: &Value) -> Result<Overflow, PolicyError> {
    match value.as_str() {
        Some("drop-head") => Ok(Overflow::DropHead),
        Some("reject-publish") => Ok(Overflow::RejectPublish),
        Some("reject-publish-dlx") => Ok(Overflow::RejectPublishDlx),
        _ => Err(invalid(key, "drop-head, reject-publish or reject-publish-dlx")),
    }
}

fn discards_undeliverable(key: &str, value: &Value) -> Result<bool, PolicyError> {
    match value.as_str() {
        Some("park") => Ok(false),
        Some("discard") => Ok(true),
        _ => Err(invalid(key, "park or discard")),
    }
}

fn transient_messages(key: &str, value: &Value) -> Result<TransientMessages, PolicyError> {
    match value.as_str() {
        Some("memory") => Ok(TransientMessages::Memory),
        Some("auto") => Ok(TransientMessages::Auto),
        Some("store") => Ok(TransientMessages::Store),
        _ => Err(invalid(key, "memory, auto or store")),
    }
}

/// The argument of queues and consumers that says how long messages may be held.
pub(crate) const CONSUMER_TIMEOUT: &str = "x-consumer-timeout";

/// Refuses invalid timeouts and retries among a new queue's arguments, as RabbitMQ does.
pub(crate) fn check_timing(arguments: &Table) -> Result<(), PolicyError> {
    for (name, value) in &arguments.0 {
        if name == "x-delayed-retry-type" {
            retry_type(name, value)?;
        } else if name == CONSUMER_TIMEOUT || ARGUMENTS_OF_4_3.contains(&name.as_str()) {
            number(name, value, 0, u64::MAX)?;
        }
    }
    Ok(())
}

/// The milliseconds that an argument says, if it is a number above 0.
pub(crate) fn milliseconds(arguments: &Table, name: &str) -> Option<u64> {
    let ms = arguments.get(name).and_then(Value::as_i64)?;
    u64::try_from(ms).ok().filter(|ms| *ms > 0)
}

fn retry_type(key: &str, value: &Value) -> Result<RetryType, PolicyError> {
    let known = value.as_str().and_then(RetryType::from_name);
    known.ok_or_else(|| invalid(key, "disabled, all, failed or returned"))
}
