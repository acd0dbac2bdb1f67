//! Checks whether a redeclaration is equivalent to the existing object.

use std::sync::Arc;

use isthmus_model::{ExchangeDef, Lifetime, QueueDef, Table};

use super::values::{describe, same};
use super::{ResourceKind, TopologyError};
use crate::policy::is_quorum;

/// Arguments of deduplication, of queues as of exchanges.
const OF_BOTH: [&str; 4] =
    ["x-cache-size", "x-cache-ttl", "x-deduplication-header", "x-message-deduplication"];

/// Arguments that say how a queue behaves. RabbitMQ compares these too, and no unknown ones.
const OF_QUEUES: [&str; 13] = [
    "x-dead-letter-exchange",
    "x-dead-letter-routing-key",
    "x-delivery-limit",
    "x-expires",
    "x-max-age",
    "x-max-length",
    "x-max-length-bytes",
    "x-max-priority",
    "x-message-ttl",
    "x-overflow",
    "x-single-active-consumer",
    "x-stream-max-segment-size-bytes",
    QUEUE_TYPE,
];

/// Arguments that say where an exchange routes.
const OF_EXCHANGES: [&str; 3] = ["alternate-exchange", "hash-header", "hash-property"];

const QUEUE_TYPE: &str = "x-queue-type";

/// A property that differs: its name, and the two values in words.
struct Difference {
    argument: Arc<str>,
    existing: Arc<str>,
    given: Arc<str>,
}

impl Difference {
    fn error(self, kind: ResourceKind, name: &Arc<str>, vhost: &Arc<str>) -> TopologyError {
        TopologyError::Inequivalent {
            kind,
            name: name.clone(),
            vhost: vhost.clone(),
            argument: self.argument,
            existing: self.existing,
            given: self.given,
        }
    }
}

/// Compares a property that is told in quotes.
fn compare<T: PartialEq + ToString>(
    argument: &str,
    existing: &T,
    given: &T,
) -> Result<(), Difference> {
    if existing == given {
        return Ok(());
    }
    let quoted = |value: &T| format!("'{}'", value.to_string()).into();
    Err(Difference { argument: argument.into(), existing: quoted(existing), given: quoted(given) })
}

/// Compares arguments by meaning, those that have one: `own` and [`OF_BOTH`]. Of several differences
/// the first by name is told.
fn compare_arguments(existing: &Table, given: &Table, own: &[&str]) -> Result<(), Difference> {
    let equal = |name: &str| match (existing.get(name), given.get(name)) {
        (Some(a), Some(b)) => same(a, b),
        (None, None) => true,
        // Queues that say nothing are classic.
        (Some(value), None) | (None, Some(value)) => {
            name == QUEUE_TYPE && value.as_str() == Some("classic")
        }
    };
    match own.iter().chain(&OF_BOTH).filter(|name| !equal(name)).min() {
        None => Ok(()),
        Some(&name) => Err(Difference {
            argument: name.into(),
            existing: describe(existing.get(name)),
            given: describe(given.get(name)),
        }),
    }
}

/// The type of an exchange as it was declared. What it routes by once messages are due is among the
/// arguments of one that delays.
fn type_name(def: &ExchangeDef) -> &'static str {
    if def.delayed { "x-delayed-message" } else { def.kind.name() }
}

/// Refuses to take `given` for the exchange `existing`, unless it is. Properties are looked at in
/// RabbitMQ's order, so that of several differences the same one is told.
pub(super) fn check_exchange(
    vhost: &Arc<str>,
    existing: &ExchangeDef,
    given: &ExchangeDef,
) -> Result<(), TopologyError> {
    let compared = || {
        compare("type", &type_name(existing), &type_name(given))?;
        compare("durable", &existing.durable, &given.durable)?;
        compare("auto_delete", &existing.auto_delete, &given.auto_delete)?;
        compare("internal", &existing.internal, &given.internal)?;
        if existing.delayed {
            compare_arguments(&existing.arguments, &given.arguments, &["x-delayed-type"])?;
        }
        compare_arguments(&existing.arguments, &given.arguments, &OF_EXCHANGES)
    };
    compared().map_err(|d| d.error(ResourceKind::Exchange, &existing.name, vhost))
}

/// Whether `given` declares the quorum queue `existing` as a classic one, and passes RabbitMQ's relaxed
/// checks.
pub(crate) fn is_relaxed_match(existing: &QueueDef, given: &QueueDef) -> bool {
    let compared = [
        "x-dead-letter-exchange",
        "x-dead-letter-routing-key",
        "x-expires",
        "x-max-length",
        "x-max-length-bytes",
        "x-message-ttl",
        "x-single-active-consumer",
    ];
    is_quorum(existing)
        && !is_quorum(given)
        && !given.is_stream()
        && compare_arguments(&existing.arguments, &given.arguments, &compared).is_ok()
}

/// Refuses to take `given` for the queue `existing`, unless it is.
pub(super) fn check_queue(
    vhost: &Arc<str>,
    existing: &QueueDef,
    given: &QueueDef,
) -> Result<(), TopologyError> {
    match (existing.lifetime, given.lifetime) {
        (Lifetime::Exclusive(owner), Lifetime::Exclusive(asker)) if owner == asker => {}
        (Lifetime::Exclusive(_), _) | (_, Lifetime::Exclusive(_)) => {
            return Err(TopologyError::Locked {
                queue: existing.name.clone(),
                vhost: vhost.clone(),
            });
        }
        _ => {}
    }
    let durable = |def: &QueueDef| def.lifetime == Lifetime::Durable;
    let compared = || {
        compare("durable", &durable(existing), &durable(given))?;
        compare("auto_delete", &existing.auto_delete, &given.auto_delete)?;
        compare_arguments(&existing.arguments, &given.arguments, &OF_QUEUES)
    };
    compared().map_err(|d| d.error(ResourceKind::Queue, &existing.name, vhost))
}
