//! A broker at one moment, as far as a switch away from it is concerned.

use std::collections::BTreeMap;

use isthmus_api::migrations::MoveKind;
use serde::{Deserialize, Serialize};

/// Names a queue, a stream, the subscriptions of a client ID, or a scheduler.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct QueueKey {
    pub(crate) vhost: String,
    pub(crate) name: String,
}

impl std::fmt::Display for QueueKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "'{}' in vhost '{}'", self.name, self.vhost)
    }
}

/// When its messages move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// During the pause, because new messages must not overtake them.
    Ordered,
    /// Before and during the pause. A stream keeps what has been copied, so its count stays.
    Copied,
    /// After the pause, like dead letters.
    Later,
    /// Never: they reach another queue after a delay, which a move would start again.
    Timed,
    /// Never during the pause, so it must be empty: the other broker hashes their keys differently.
    Hashed,
    /// Never, so it must be empty: nothing can be sent to a subscription of the old broker.
    Subscribed,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Room {
    pub(crate) messages: Option<u64>,
    pub(crate) bytes: Option<u64>,
}

#[derive(Clone, Debug)]
pub(crate) struct Backlog {
    pub(crate) key: QueueKey,
    pub(crate) kind: MoveKind,
    pub(crate) role: Role,
    /// Current, but without those that RabbitMQ has delivered to a consumer.
    pub(crate) messages: u64,
    /// Those of applications.
    pub(crate) consumers: u32,
    /// From statistics, which may be late or missing.
    pub(crate) reported_messages: u64,
    pub(crate) reported_bytes: u64,
    /// What the other broker's queue can take, if it has a length limit.
    pub(crate) room: Room,
    /// Whether it has had consumers or was polled, so that messages can return to it.
    pub(crate) is_used: bool,
}

impl Backlog {
    pub(crate) fn must_be_empty(&self) -> bool {
        matches!(self.role, Role::Hashed | Role::Subscribed)
    }

    /// Limits count only ready messages, so a queue can exceed them with what its consumers held.
    pub(crate) fn exceeds_limit(&self) -> bool {
        self.room.messages.is_some_and(|room| self.messages > room)
            || self.room.bytes.is_some_and(|room| self.reported_bytes > room)
    }

    /// Whether it has messages that follow while clients are served.
    pub(crate) fn can_follow(&self) -> bool {
        self.messages > 0 && matches!(self.role, Role::Ordered | Role::Later | Role::Hashed)
    }
}

/// All texts are for operators.
#[derive(Clone, Debug, Default)]
pub(crate) struct Snapshot {
    /// Also the empty ones.
    pub(crate) backlogs: Vec<Backlog>,
    /// The clients that this broker cannot disconnect.
    pub(crate) direct_clients: Vec<String>,
    /// The logins and permissions that would fail at the other broker.
    pub(crate) refusals: Vec<String>,
    pub(crate) drift: Vec<String>,
    /// What would stay behind.
    pub(crate) immovable: Vec<String>,
    /// What else must be fixed first.
    pub(crate) unprepared: Vec<String>,
    pub(crate) unchecked: Vec<String>,
}

impl Snapshot {
    /// Without clients, every queue looks unused, so it keeps what `earlier` knew about it.
    pub(crate) fn inherit(&mut self, earlier: &Snapshot) {
        let known: BTreeMap<_, _> = earlier.backlogs.iter().map(|it| (&it.key, it)).collect();
        for backlog in &mut self.backlogs {
            match known.get(&backlog.key) {
                _ if backlog.must_be_empty() || backlog.kind != MoveKind::Queue => {}
                Some(known) if !known.must_be_empty() => backlog.role = known.role,
                _ => backlog.role = Role::Ordered,
            }
            let known = known.get(&backlog.key);
            backlog.is_used |= known.is_none_or(|it| it.is_used);
            if backlog.reported_bytes == 0 {
                backlog.reported_bytes = known.map_or(0, |it| it.reported_bytes);
            }
        }
        self.unchecked.clone_from(&earlier.unchecked);
    }
}
