//! The migration of a whole broker, in which messages follow their consumers.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::common::Object;
use crate::migrations::SwitchOff;

/// Identifies the node that requests an old broker's management API. The same node responds with
/// status 508, so that it does not mistake its own queues for the old broker's.
pub const SENDER_HEADER: &str = "x-isthmus-migration-sender";

/// The default hold time, in seconds.
pub const HOLD_SECONDS: u64 = 30;

/// The longest hold time, in seconds.
pub const HOLD_SECONDS_MAX: u64 = 86_400;

#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(example = json!({
    "from": ["amqp://admin:secret@rabbitmq.example"], "management": "http://admin:secret@rabbitmq.example:15672"
}))]
pub struct StartMigration {
    /// The URI of RabbitMQ or ActiveMQ without a virtual host, or those of a failover pair.
    pub from: Vec<String>,
    /// For URIs with a user and no password.
    pub password: Option<String>,
    /// The URI of its management API or Jolokia.
    pub management: String,
    /// By default the same password.
    pub management_password: Option<String>,
    /// The virtual host that ActiveMQ moves to; by default `/`.
    pub vhost: Option<String>,
    /// How long a queue must be without consumers at a broker before its messages leave that
    /// broker; by default 30.
    pub hold_seconds: Option<u64>,
    /// More keys for the bridges.
    pub options: Object,
}

/// What starting a migration would do.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct MigrationPreview {
    /// The old broker's scheme, host and port.
    pub from: String,
    pub hold_seconds: u64,
    pub vhosts: usize,
    pub queues: usize,
    pub topics: usize,
    /// The most bridges that they need, and how many this broker has room for.
    pub bridges: usize,
    pub bridges_available: usize,
    /// The queues, exchanges and bindings that would be created at each broker.
    pub copies_here: usize,
    pub copies_old: usize,
    /// What can go wrong later, and how to avoid it.
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct MigrationStatus {
    /// The old broker's scheme, host and port.
    pub from: String,
    pub state: MigrationState,
    pub hold_seconds: u64,
    /// In Unix milliseconds.
    pub started: u64,
    pub finished: Option<u64>,
    /// Why directions are not being updated, or definitions not copied.
    pub error: Option<String>,
    /// From ActiveMQ also `topic://NAME` and `client://CLIENT_ID`.
    pub queues: Vec<FollowedQueue>,
}

/// It is `paused` after a restore, until it is started again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum MigrationState {
    #[default]
    Running,
    Paused,
    Finished,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct FollowedQueue {
    pub vhost: String,
    pub name: String,
    pub direction: FollowDirection,
    /// Whether an operator has set the direction.
    pub manual: bool,
    /// The counts are null if they are unknown.
    pub consumers_here: Option<u32>,
    pub consumers_old: Option<u32>,
    pub messages_here: Option<u64>,
    pub messages_old: Option<u64>,
    /// Why its consumers cannot move one at a time.
    pub attention: Vec<Attention>,
    /// Why its move cannot be created, turned or run, or can lose or duplicate messages.
    pub problem: Option<String>,
}

impl FollowedQueue {
    pub fn needs_operator(&self) -> bool {
        self.problem.is_some() || !self.manual && !self.attention.is_empty()
    }
}

/// Where messages are forwarded to. Only topics have `both`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum FollowDirection {
    #[default]
    None,
    Here,
    Old,
    Both,
}

impl FollowDirection {
    pub const ALL: [FollowDirection; 4] = [Self::None, Self::Here, Self::Old, Self::Both];

    pub fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Here => "here",
            Self::Old => "old",
            Self::Both => "both",
        }
    }
}

#[derive(
    Clone, Copy, Debug, PartialOrd, Ord, PartialEq, Eq, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum Attention {
    Polling,
    Selective,
    Exclusive,
    SingleActive,
    Grouped,
    Stream,
}

impl Attention {
    /// What goes wrong, and what the operator can do.
    pub fn advice(self) -> &'static str {
        match self {
            Attention::Polling => {
                "it is polled, and messages do not follow polling clients; set its direction"
            }
            Attention::Selective => {
                "its consumers have selectors, and miss messages at the other broker; move them \
                 together"
            }
            Attention::Exclusive => {
                "it has an exclusive consumer, and each broker would allow one; stop it before you \
                 start it at the other broker"
            }
            Attention::SingleActive => {
                "it has a single active consumer, and each broker would have one; move its \
                 consumers together"
            }
            Attention::Grouped => {
                "it has message groups, and each broker would assign them; move its consumers \
                 together"
            }
            Attention::Stream => {
                "it is a stream, which is only copied to this broker; move its consumers before \
                 its publishers, and first copy their stored offsets with `isthmus migrate move \
                 --stream-consumer`"
            }
        }
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(example = FinishMigration { force: false })]
pub struct FinishMigration {
    /// Delete the moves without any check.
    pub force: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct FinishMigrationResult {
    /// If it is false, repeat the request.
    pub finished: bool,
    /// Whether backlogs are being moved for it. That ends a minute after the last request.
    pub draining: bool,
    /// The check of the old broker; null if it was forced, or all queues are rolled back.
    pub switch_off: Option<SwitchOff>,
    /// Where the topic messages are that a forced finish has not forwarded.
    pub kept: Vec<String>,
}
