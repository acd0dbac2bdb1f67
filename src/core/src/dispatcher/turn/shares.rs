//! How much memory one client or user may take from the others (ADR 54).

use super::Turn;

/// How short the node is of memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemoryLevel {
    /// It is not.
    #[default]
    Normal,
    /// The alarm is near.
    Low,
    /// The alarm is set.
    Alarm,
}

/// The limits of what clients share.
#[derive(Clone, Copy, Debug)]
pub struct ShareOptions {
    /// The node's memory limit.
    pub memory_bytes: u64,
    /// The messages that an offline MQTT session collects.
    pub offline_messages_max: u64,
    /// The total size of their bodies.
    pub offline_bytes_max: u64,
    /// The length limit that new MQTT queues get. The upgrade lets older ones keep an equal limit.
    pub queue_messages_max: u64,
    /// The same for the total size of their bodies.
    pub queue_bytes_max: u64,
}

impl Default for ShareOptions {
    fn default() -> ShareOptions {
        let none = u64::MAX;
        ShareOptions {
            memory_bytes: none,
            offline_messages_max: none,
            offline_bytes_max: none,
            queue_messages_max: none,
            queue_bytes_max: none,
        }
    }
}

impl ShareOptions {
    /// What the in-memory backlogs of all subscribers may keep while memory is low.
    pub(crate) fn backlog_bytes(&self) -> u64 {
        self.memory_bytes / 16
    }
}

/// Who has a share.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Holder {
    Client,
    /// A whole fleet may have one user, so its share is larger.
    User,
}

impl Turn {
    /// The memory that one holder may take for one purpose.
    pub(crate) fn memory_share(&self, holder: Holder) -> u64 {
        let share = match holder {
            Holder::Client => self.options.shares.memory_bytes / 4,
            Holder::User => self.options.shares.memory_bytes / 3,
        };
        if self.memory_level == MemoryLevel::Normal { share } else { share / 4 }
    }

    /// Whether the clients that use the most memory are being limited.
    pub(crate) fn limits_clients(&self) -> bool {
        self.memory_level != MemoryLevel::Normal
    }
}
