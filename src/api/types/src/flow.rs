//! The flow map of a virtual host.

use schemars::JsonSchema;
use serde::Serialize;

#[derive(Debug, Serialize, JsonSchema)]
pub struct FlowMap {
    pub nodes: Vec<FlowNode>,
    pub edges: Vec<FlowEdge>,
    /// The seconds over which rates are measured.
    pub window_s: f64,
    /// Whether there are too many edges to measure all of them.
    pub partial: bool,
}

#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
pub struct FlowNode {
    /// The same in every response.
    pub id: String,
    pub kind: FlowNodeKind,
    /// From 0: producers, exchanges and topics, queues, consumers.
    pub column: usize,
    /// Empty for a group without a common name.
    pub name: String,
    /// Messages per second; null if it is not measured.
    pub rate: Option<f64>,
    /// Its backlog, or that of the internal queues that it represents.
    pub messages: u64,
    /// The open connections, sessions, subscriptions or omitted nodes that it represents.
    pub count: u64,
    pub active: bool,
    pub selected: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protocol: Option<&'static str>,
    /// For producers and consumers: `application`, `user` or `protocol`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grouped_by: Option<&'static str>,
    /// The name of its only connection.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connection: Option<String>,
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub exchange_type: Option<&'static str>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub super_stream: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stream_messages: Option<u64>,
    /// The protocol of its SNS subscriptions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<&'static str>,
    /// The ID of its only SNS subscription.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subscription: Option<String>,
    /// The virtual host of a bridge.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vhost: Option<String>,
    /// The protocol at a bridge's other end; null if that end is local.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remote: Option<Option<String>>,
    /// The state of a bridge or delivery stream, or `paused` for a paused queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<String>,
    /// The destination of a delivery stream.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub destination: Option<String>,
}

impl FlowNode {
    pub fn new(kind: FlowNodeKind, column: usize, name: &str) -> FlowNode {
        FlowNode { kind, column, name: name.to_owned(), ..FlowNode::default() }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum FlowNodeKind {
    Producer,
    Exchange,
    Topic,
    #[default]
    Queue,
    Consumer,
    Subscription,
    Bridge,
    DeliveryStream,
    /// Subscribers that are not connected.
    Offline,
    /// The omitted nodes of a column.
    More,
}

/// Connects two nodes, by their IDs.
#[derive(Debug, Serialize, JsonSchema)]
pub struct FlowEdge {
    pub from: String,
    pub to: String,
    /// Messages per second; null if it is not measured.
    pub rate: Option<f64>,
}
