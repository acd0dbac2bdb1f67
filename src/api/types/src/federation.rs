//! Federation links, their upstreams, and the mesh.

use std::collections::BTreeMap;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What a link is doing, from the least to the most serious.
#[derive(
    Clone, Copy, Debug, PartialOrd, Ord, PartialEq, Eq, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum LinkState {
    /// Connected to its upstream.
    Running,
    /// Connecting for the first time.
    Starting,
    /// Waiting for an operator, after an import or a restore.
    Paused,
    /// This broker has a memory or disk alarm.
    Blocked,
    /// A local queue is full.
    Full,
    /// A temporary failure.
    Retrying,
    /// A failure that an operator must fix.
    Refused,
}

impl LinkState {
    pub const ALL: [LinkState; 7] = [
        LinkState::Running,
        LinkState::Starting,
        LinkState::Paused,
        LinkState::Blocked,
        LinkState::Full,
        LinkState::Retrying,
        LinkState::Refused,
    ];

    pub fn name(self) -> &'static str {
        match self {
            LinkState::Running => "running",
            LinkState::Starting => "starting",
            LinkState::Paused => "paused",
            LinkState::Blocked => "blocked",
            LinkState::Full => "full",
            LinkState::Retrying => "retrying",
            LinkState::Refused => "refused",
        }
    }

    /// RabbitMQ's status, in which a link is running as long as it is connected.
    pub fn status(self) -> &'static str {
        match self {
            LinkState::Running | LinkState::Blocked | LinkState::Full => "running",
            LinkState::Starting => "starting",
            LinkState::Paused | LinkState::Retrying | LinkState::Refused => "error",
        }
    }

    /// Whether the link wants to move messages and cannot.
    pub fn is_failing(self) -> bool {
        self > LinkState::Paused
    }
}

/// What a link federates.
#[derive(
    Clone, Copy, Debug, PartialOrd, Ord, PartialEq, Eq, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum LinkKind {
    /// An exchange: the link gets copies of what is bound here.
    Exchange,
    /// A queue: the link takes messages while receivers wait here.
    Queue,
}

impl LinkKind {
    pub fn name(self) -> &'static str {
        match self {
            LinkKind::Exchange => "exchange",
            LinkKind::Queue => "queue",
        }
    }
}

/// One link. Counters start when this node begins to run it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FederationLink {
    /// Identifies it in its virtual host, also across restarts.
    pub id: String,
    /// The local virtual host.
    pub vhost: Arc<str>,
    /// Whether `name` is an exchange or a queue.
    #[serde(rename = "type")]
    pub kind: LinkKind,
    /// The local exchange or queue.
    pub name: Arc<str>,
    /// The exchange or queue upstream.
    #[serde(skip)]
    pub remote_name: Arc<str>,
    /// The name of its upstream, or of the other member.
    pub upstream: Arc<str>,
    /// Whether it belongs to the mesh.
    pub mesh: bool,
    /// The URI that it uses or used last, without credentials.
    pub uri: Arc<str>,
    pub state: LinkState,
    /// Why it is not running.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<Arc<str>>,
    /// Since when it is running, or not running, in milliseconds since 1970.
    pub since: u64,
    /// Whether it has a consumer upstream. A queue link has one only while there is demand.
    pub consuming: bool,
    /// Messages that it has stored here.
    pub forwarded: u64,
    /// The bytes of their bodies.
    pub bytes: u64,
    /// Those of them that are marked as possible duplicates.
    pub repeated: u64,
    /// Messages that it has dropped, because it had them already or they were in a loop.
    pub dropped: u64,
    /// Messages that it has moved to `federation.dead-letters`, because they cannot be stored here.
    pub rejected: u64,
    /// Copies that it has dead-lettered or discarded, because their queue stayed full.
    pub diverted: u64,
    /// Those of them that were discarded.
    pub discarded: u64,
    /// When it last diverted one, in milliseconds since 1970, and from which queue.
    #[serde(skip)]
    pub last_diverted: Option<(u64, Arc<str>)>,
    /// Forwarded messages per second.
    pub rate: f64,
    /// Messages that are waiting upstream for it, if that is known.
    pub backlog: Option<u64>,
}

/// A link with the additional fields of RabbitMQ's federation management plugin.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FederationLinkDetails {
    #[serde(flatten)]
    pub link: FederationLink,
    pub node: String,
    /// `starting`, `running` or `error`.
    pub status: String,
    pub timestamp: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<Arc<str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upstream_queue: Option<Arc<str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exchange: Option<Arc<str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upstream_exchange: Option<Arc<str>>,
}

/// The brokers that this one is linked with.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct MeshOverview {
    /// The name of this cluster.
    pub name: String,
    /// Whether it is a member of a mesh.
    pub enabled: bool,
    pub vhosts: Vec<String>,
    /// The pattern of the shared queues.
    pub queues: Option<String>,
    /// The pattern of the shared exchanges.
    pub exchanges: Option<String>,
    pub members: Vec<MeshMember>,
    pub upstreams: Vec<FederationUpstream>,
    pub downstreams: Vec<FederationDownstream>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct MeshMember {
    pub name: String,
    pub uris: Vec<String>,
    pub incoming: IncomingLinkTotals,
    pub outgoing: OutgoingLinkTotals,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FederationUpstream {
    pub vhost: String,
    pub name: String,
    pub uris: Vec<String>,
    /// Null after an import, until it is resumed.
    pub owner: Option<String>,
    pub paused: bool,
    pub incoming: IncomingLinkTotals,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FederationDownstream {
    pub vhost: String,
    pub name: String,
    /// Whether it has linked as a mesh member, but is not configured as one here.
    pub mesh: bool,
    pub outgoing: OutgoingLinkTotals,
}

/// The links that pull from one upstream or member.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct IncomingLinkTotals {
    pub links: usize,
    pub states: BTreeMap<LinkState, u64>,
    /// The most serious state of a link, or `unused`.
    pub state: String,
    pub error: Option<Arc<str>>,
    pub since: Option<u64>,
    pub rate: f64,
    pub forwarded: u64,
    pub backlog: Option<u64>,
}

/// The queues in which messages wait here for the exchange links of another broker.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct OutgoingLinkTotals {
    pub queues: usize,
    pub consumers: u64,
    pub queues_without_consumer: u64,
    pub backlog: u64,
    pub backlog_bytes: u64,
    pub rate: f64,
}
