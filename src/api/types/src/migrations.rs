//! Moves: the bridges with which `isthmus migrate` empties an old broker.

pub mod cutover;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::common::Object;
use crate::drift::Drift;

/// The name of a move to SQS is its queue's, with this prefix.
pub const TO_SQS: &str = "sqs://";

/// The SQS and SNS attributes for a message's exchange and routing key.
pub const EXCHANGE_ATTRIBUTE: &str = "x-isthmus-exchange";
pub const ROUTING_KEY_ATTRIBUTE: &str = "x-isthmus-routing-key";

#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(example = json!({ "from": ["amqp://admin:secret@rabbitmq.example"], "names": ["orders"] }))]
pub struct StartMoves {
    /// The old broker's URI, or those of a failover pair.
    pub from: Vec<String>,
    /// Instead of `from`: the URL of the SQS queue that the one queue in `names` moves to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// For URIs with a user and no password.
    pub password: Option<String>,
    /// The URI of its management API or Jolokia.
    pub management: Option<String>,
    /// By default the same password.
    pub management_password: Option<String>,
    /// Queues, MQTT topic filters, `topic://NAME`, `client://CLIENT_ID` or `scheduler://`.
    pub names: Vec<String>,
    /// Move everything that the old broker has.
    pub all: bool,
    /// Move nothing yet, and forward to the old broker until each move is resumed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub prepare: bool,
    /// Also start a move that would lose, duplicate or reorder messages.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
    /// Set by the route that changes nothing.
    #[serde(skip)]
    pub preview: bool,
    /// Set by a cutover.
    #[serde(skip)]
    pub is_cutover: bool,
    /// Durable subscriptions, if there is no management API.
    pub subscriptions: Vec<OldSubscription>,
    /// The user that durable subscribers log in as.
    pub owner: Option<String>,
    /// The port of RabbitMQ's stream protocol; by default the one that its management API reports.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stream_port: Option<u16>,
    /// The consumer names whose stored offsets in the named streams are copied.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stream_consumers: Vec<String>,
    /// More keys for the bridges.
    pub options: Object,
}

/// A durable JMS subscription at the old broker.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct OldSubscription {
    pub client_id: String,
    pub name: String,
    pub topic: String,
    /// Empty for none. It has no default: attaching with another selector discards the backlog.
    pub selector: String,
    #[serde(default)]
    pub no_local: bool,
    /// Reported by the old broker, while the subscriber is connected.
    #[serde(skip)]
    pub user: Option<String>,
    /// Reported by the old broker.
    #[serde(skip)]
    pub messages: u64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct StartMoveResult {
    pub name: String,
    /// Why the move was rejected.
    pub error: Option<String>,
    /// Why it was left out.
    pub skipped: Option<String>,
    /// Its messages at the old broker, if known.
    pub messages: Option<u64>,
    /// Its clients at the old broker, if known.
    pub clients: Option<usize>,
    /// What the move does not keep.
    pub warning: Option<String>,
}

#[derive(Clone, Debug, Serialize, JsonSchema)]
#[schemars(example = MoveActionOptions { force: false })]
pub struct MoveActionOptions {
    /// Skip the checks of the action.
    #[serde(default)]
    pub force: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct MoveStatus {
    pub vhost: String,
    pub name: String,
    pub kind: MoveKind,
    /// The old broker's URI, without credentials.
    pub from: Option<String>,
    /// The queue URL of a move to SQS. Its `left` is the backlog in SQS during a rollback, and its
    /// `client_count` the consumers at this broker.
    pub to: Option<String>,
    pub state: MoveState,
    pub direction: MoveDirection,
    /// Why it is failing.
    pub reason: Option<String>,
    /// Whether an operator must fix the failure.
    pub refused: bool,
    /// Messages at the old broker, if known.
    pub left: Option<u64>,
    /// Messages in its queues at this broker.
    pub here: Option<u64>,
    /// Messages per second.
    pub rate: u64,
    pub last_moved_seconds: Option<u64>,
    pub forward: MoveTotals,
    /// Null before the first rollback.
    pub back: Option<MoveTotals>,
    pub client_count: Option<usize>,
    /// The first of the clients that still use it at the old broker.
    pub clients: Option<Vec<OldClient>>,
    /// The first of the clients that publish to any exchange of the old broker.
    pub publishers: Option<Vec<OldClient>>,
    /// The first of the queues without a move whose messages wait here, while their consumers are
    /// at the old broker.
    pub stranded: Vec<String>,
    /// What consumers at the old broker do not receive, or receive changed, which is the same for all
    /// moves from that broker into this virtual host; and what this move may change.
    pub warnings: Vec<String>,
    /// How the definitions of its virtual host differ between the brokers; null if they do not, or
    /// if it has no management API.
    pub drift: Option<Drift>,
    /// What the old broker has lost since the move began.
    pub losses: Vec<String>,
    /// Why the old broker's management API could not be read.
    pub survey_error: Option<String>,
}

impl MoveStatus {
    /// The totals of its current direction.
    pub fn totals(&self) -> &MoveTotals {
        match (self.direction, &self.back) {
            (MoveDirection::Back, Some(back)) => back,
            _ => &self.forward,
        }
    }
}

/// What a move transfers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum MoveKind {
    #[default]
    Queue,
    Stream,
    Topic,
    Subscriptions,
    Scheduled,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum MoveState {
    #[default]
    Moving,
    Forwarding,
    Prepared,
    Paused,
    Failing,
    #[serde(rename = "rolling back")]
    RollingBack,
    #[serde(rename = "rolled back")]
    RolledBack,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum MoveDirection {
    #[default]
    Forward,
    Back,
}

/// One direction of a move. The counts are absent until its bridge has loaded them.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct MoveTotals {
    pub bridge: String,
    pub dead_letter_queue: String,
    /// Acknowledged at the source.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub taken: Option<MoveChecksum>,
    /// Confirmed by the destination.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stored: Option<MoveChecksum>,
    /// Stored with the header of a possible duplicate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub marked: Option<u64>,
}

/// A number of messages, and the sum of their checksums.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct MoveChecksum {
    pub count: u64,
    pub checksum: String,
}

/// Whether an old broker can be switched off.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SwitchOff {
    /// Its scheme, host and port.
    pub broker: String,
    /// The virtual hosts of this broker that have moves from it.
    pub vhosts: Vec<String>,
    /// Whether all its moves are rolled back, so that it is meant to stay.
    pub rolled_back: bool,
    /// Whether all its moves are finished.
    pub finished: bool,
    pub answer: SwitchOffAnswer,
    /// What still depends on it.
    pub blockers: Vec<SwitchOffItem>,
    /// What could not be checked.
    pub unchecked: Vec<SwitchOffItem>,
    /// The virtual hosts whose definitions differ between the brokers.
    pub drift: Vec<Drift>,
}

/// It is `unknown` if nothing was found, but a check has failed or lacks its input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum SwitchOffAnswer {
    Yes,
    No,
    Unknown,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SwitchOffItem {
    pub check: SwitchOffCheck,
    pub text: String,
}

#[derive(
    Clone, Copy, Debug, PartialOrd, Ord, PartialEq, Eq, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum SwitchOffCheck {
    Clients,
    Backlogs,
    Scheduled,
    Subscriptions,
    Retained,
    Moves,
}

/// A client that still uses the old broker.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct OldClient {
    pub role: OldClientRole,
    pub name: String,
    pub user: Option<String>,
    pub address: Option<String>,
}

#[derive(
    Clone, Copy, Debug, PartialOrd, Ord, PartialEq, Eq, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum OldClientRole {
    Consumer,
    Producer,
    /// A producer whose destination the old broker does not report.
    Publisher,
}

impl OldClientRole {
    pub fn name(self) -> &'static str {
        match self {
            OldClientRole::Consumer => "consumer",
            OldClientRole::Producer => "producer",
            OldClientRole::Publisher => "publisher",
        }
    }
}
