//! As in RabbitMQ, a policy skips the queues whose type does not support one of its keys.

use isthmus_model::internal::Internal;
use isthmus_model::{QueueDef, Table};

use super::{ApplyTo, is_quorum};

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

/// For each queue type that a policy skips, a key that it does not support.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SkippedTypes {
    classic: Option<&'static str>,
    quorum: Option<&'static str>,
}

impl SkippedTypes {
    pub(super) fn of(definition: &Table, apply_to: ApplyTo) -> SkippedTypes {
        // Classic queues support it here, and RabbitMQ would apply such a policy to nothing.
        let is_meant = |key: &str| key == "delivery-limit" && apply_to == ApplyTo::ClassicQueues;
        let find = |keys: &[&'static str]| {
            let mut keys = OF_STREAMS.iter().chain(keys).copied();
            keys.find(|key| definition.get(key).is_some() && !is_meant(key))
        };
        SkippedTypes { classic: find(OF_QUORUM), quorum: find(OF_CLASSIC) }
    }

    /// The key for which the type of this queue is skipped.
    pub(super) fn key_for(self, def: &QueueDef) -> Option<&'static str> {
        self.key_of_type(is_quorum(def)).filter(|_| !def.is_stream())
    }

    pub(super) fn key_of_type(self, is_quorum: bool) -> Option<&'static str> {
        if is_quorum { self.quorum } else { self.classic }
    }

    /// Streams and the buffers of links have their own rules.
    pub(super) fn include(self, def: &QueueDef, class: Option<Internal>) -> bool {
        self.key_for(def).is_some()
            && !matches!(class, Some(Internal::Bridge | Internal::Federation | Internal::Mesh))
    }
}
