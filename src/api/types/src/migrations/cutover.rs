//! The migration of a whole broker: clients are relayed to it until one cutover.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::common::Object;
use crate::migrations::SwitchOff;

/// Identifies the node that requests an old broker's management API. The same node responds with
/// status 508, so that it does not mistake its own queues for the old broker's.
pub const SENDER_HEADER: &str = "x-isthmus-migration-sender";

/// The default limit for the pause of a cutover or a rollback, in seconds.
pub const PAUSE_SECONDS_MAX: u64 = 30;

#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(example = json!({
    "from": ["amqp://admin:secret@rabbitmq.example"], "management": "http://admin:secret@rabbitmq.example:15672"
}))]
pub struct StartMigration {
    /// The URI of RabbitMQ or ActiveMQ without a virtual host, or those of its nodes.
    pub from: Vec<String>,
    /// For URIs with a user and no password.
    pub password: Option<String>,
    /// The URI of its management API or Jolokia.
    pub management: String,
    /// By default the same password.
    pub management_password: Option<String>,
    /// The virtual host that ActiveMQ moves to; by default `/`.
    pub vhost: Option<String>,
    /// Listeners of the old broker that are not at the ports that it reports, such as
    /// `mqtts://rabbitmq.example:18883`.
    pub relay: Vec<String>,
    /// Refuse clients until the cutover, because a load balancer switches them.
    pub no_relay: bool,
    /// More keys for the bridges that move backlogs.
    pub options: Object,
}

/// Where the clients of one protocol are relayed to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RelayRoute {
    pub protocol: RelayProtocol,
    pub host: String,
    pub port: u16,
    pub tls: bool,
}

#[derive(
    Clone, Copy, Debug, Hash, PartialOrd, Ord, PartialEq, Eq, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum RelayProtocol {
    Amqp091,
    Amqp10,
    Mqtt,
    Stomp,
    OpenWire,
    Stream,
}

impl RelayProtocol {
    pub fn name(self) -> &'static str {
        match self {
            Self::Amqp091 => "AMQP 0-9-1",
            Self::Amqp10 => "AMQP 1.0",
            Self::Mqtt => "MQTT",
            Self::Stomp => "STOMP",
            Self::OpenWire => "OpenWire",
            Self::Stream => "Stream",
        }
    }
}

/// What starting a migration would do.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct MigrationPreview {
    /// The old broker's scheme, host and port.
    pub from: String,
    pub vhosts: usize,
    pub queues: usize,
    pub relay: Vec<RelayRoute>,
    /// The listeners of the old broker that cannot be relayed to, each with the reason.
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct MigrationStatus {
    /// The old broker's scheme, host and port.
    pub from: String,
    pub state: MigrationState,
    /// Whether it moves no messages, because this broker was restored or copied. Starting it again
    /// resumes it.
    pub paused: bool,
    /// Whether a rollback has put the old broker in charge.
    pub rolled_back: bool,
    /// In Unix milliseconds.
    pub started: u64,
    pub finished: Option<u64>,
    /// Empty if a load balancer switches the clients.
    pub relay: Vec<RelayRoute>,
    pub relayed_connections: usize,
    /// The messages that were last seen at the broker that is not in charge; null before the first
    /// cutover, and until they have been counted.
    pub remaining: Option<u64>,
    /// How long clients waited during the latest cutover or rollback.
    pub pause_ms: Option<u64>,
    /// Why messages cannot be moved.
    pub error: Option<String>,
}

/// The old broker is in charge while it is `relaying`, and this one while it is `serving`. Clients wait
/// during `cutting over` and `rolling back`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum MigrationState {
    #[default]
    Relaying,
    #[serde(rename = "cutting over")]
    CuttingOver,
    Serving,
    #[serde(rename = "rolling back")]
    RollingBack,
    Finished,
}

impl MigrationState {
    pub const ALL: [MigrationState; 5] =
        [Self::Relaying, Self::CuttingOver, Self::Serving, Self::RollingBack, Self::Finished];

    pub fn name(self) -> &'static str {
        match self {
            Self::Relaying => "relaying",
            Self::CuttingOver => "cutting over",
            Self::Serving => "serving",
            Self::RollingBack => "rolling back",
            Self::Finished => "finished",
        }
    }
}

/// The terms of a cutover or a rollback.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(example = json!({ "max_pause_seconds": 30 }))]
pub struct SwitchBrokers {
    /// Refuse if clients would wait longer, by the estimate; by default 30.
    pub max_pause_seconds: Option<u64>,
    /// Queues whose backlog follows after the pause, so that new messages can overtake it.
    pub later: Vec<String>,
    /// Leave behind the state that cannot move.
    pub accept_loss: bool,
    /// Ignore obstacles of the kinds `login`, `drift` and `busy`. While backlogs are being moved,
    /// end the pause at once.
    pub force: bool,
    /// The user that durable subscribers log in as, for those that have not been seen.
    pub owner: Option<String>,
    /// The consumer names whose stored offsets in RabbitMQ's streams are copied.
    pub stream_consumers: Vec<String>,
}

/// Whether the other broker could take over now.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct SwitchCheck {
    /// Whether there is no obstacle.
    pub ready: bool,
    pub obstacles: Vec<Obstacle>,
    /// The obstacles that the request has accepted.
    pub accepted: Vec<Obstacle>,
    /// What could not be checked.
    pub unchecked: Vec<String>,
    /// An estimate of how long clients would wait.
    pub pause_seconds: u64,
    /// The messages that move during the pause, and those that follow afterwards.
    pub messages_first: u64,
    pub messages_later: u64,
    /// The largest backlogs.
    pub backlogs: Vec<Backlog>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Obstacle {
    pub kind: ObstacleKind,
    /// What is wrong. `advice` says what to do, and is the same for all of a kind.
    pub text: String,
    pub advice: String,
}

/// - `client`: a client connects to the old broker directly.
/// - `login`: a relayed user could not log in here, or would lack a permission.
/// - `drift`: a definition differs, and cannot be copied.
/// - `busy`: a queue must be empty and is not, or would exceed its length limit.
/// - `pause`: the pause would exceed its limit.
/// - `loss`: state that cannot move.
/// - `setup`: something else that must be fixed first.
#[derive(
    Clone, Copy, Debug, PartialOrd, Ord, PartialEq, Eq, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum ObstacleKind {
    Client,
    Login,
    Drift,
    Busy,
    Pause,
    Loss,
    Setup,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Backlog {
    pub vhost: String,
    /// A queue, `client://CLIENT_ID` or `scheduler://`.
    pub name: String,
    pub messages: u64,
    /// Whether it moves during the pause.
    pub first: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct SwitchResult {
    /// Whether the other broker is in charge now. Otherwise `check` says why not.
    pub switched: bool,
    /// Null if it was in charge already.
    pub check: Option<SwitchCheck>,
    /// How long clients have waited; null if they were not disconnected.
    pub pause_ms: Option<u64>,
    /// The messages that were moved during the pause.
    pub messages: u64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(example = FinishMigration { force: false })]
pub struct FinishMigration {
    /// End it without any check. This broker then serves its clients, and no more messages move.
    pub force: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct FinishMigrationResult {
    /// If it is false, repeat the request.
    pub finished: bool,
    /// Whether only backlogs remain that are being moved.
    pub draining: bool,
    /// The cutover that was missing.
    pub cutover: Option<SwitchResult>,
    /// The check of the old broker; null if it was forced, or the old broker stays.
    pub switch_off: Option<SwitchOff>,
}
