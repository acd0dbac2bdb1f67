//! As in RabbitMQ, a policy skips the queues whose type does not support one of its keys.

use isthmus_model::internal::Internal;
use isthmus_model::{QueueDef, Table};

use super::is_quorum;

const OF_STREAMS: &[&str] = &["initial-cluster-size", "max-age", "stream-max-segment-size-bytes"];

const OF_CLASSIC: &[&str] = &[
    "ha-mode",
    "ha-params",
    "ha-promote-on-failure",
    "ha-promote-on-shutdown",
    "ha-sync-mode",
    "queue-master-locator",
    "queue-mode",
];

const OF_QUORUM: &[&str] = &[
    "dead-letter-strategy",
    "delivery-limit",
    "max-in-memory-bytes",
    "max-in-memory-length",
    "target-group-size",
];

/// The queue types that a policy skips.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SkippedTypes {
    classic: bool,
    quorum: bool,
}

impl SkippedTypes {
    pub(super) fn of(definition: &Table) -> SkippedTypes {
        let has = |keys: &[&str]| keys.iter().any(|key| definition.get(key).is_some());
        SkippedTypes {
            classic: has(OF_STREAMS) || has(OF_QUORUM),
            quorum: has(OF_STREAMS) || has(OF_CLASSIC),
        }
    }

    /// Streams and the buffers of links have their own rules.
    pub(super) fn include(self, def: &QueueDef, class: Option<Internal>) -> bool {
        let is_skipped = if is_quorum(def) { self.quorum } else { self.classic };
        is_skipped
            && !def.is_stream()
            && !matches!(class, Some(Internal::Bridge | Internal::Federation | Internal::Mesh))
    }
}
