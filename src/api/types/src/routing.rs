//! Route tests: where a message would go, and why.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::common::Object;
use crate::exchanges::Binding;
use crate::lenient::object;

#[derive(Debug, Deserialize, JsonSchema)]
#[schemars(example = json!({ "routing_key": "order.new" }))]
pub struct TestRoute {
    #[serde(default)]
    pub routing_key: String,
    #[serde(default)]
    pub properties: TestRouteProperties,
    /// The body as text, for filters on it.
    #[serde(default)]
    pub payload: String,
}

/// Properties and headers, for headers exchanges and selectors.
#[derive(Debug, Default, Deserialize, JsonSchema)]
pub struct TestRouteProperties {
    #[serde(default, deserialize_with = "object")]
    pub headers: Object,
    #[serde(flatten)]
    pub others: Object,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct RouteExplanation {
    pub routed: bool,
    pub queues: Vec<Arc<str>>,
    pub steps: Vec<RouteStep>,
    pub forwarding: Vec<ForwardingStep>,
    /// Why the message reaches no queue.
    pub reason: Option<String>,
}

/// An exchange that the message passes through.
#[derive(Debug, Serialize, JsonSchema)]
pub struct RouteStep {
    pub exchange: Arc<str>,
    #[serde(rename = "type")]
    pub kind: &'static str,
    pub bindings_total: usize,
    /// Those that match.
    pub bindings: Vec<Binding>,
    pub random: bool,
    pub alternate: Option<Arc<str>>,
    pub delay_ms: Option<u64>,
}

/// A policy with `forward-to` that applies to the message.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ForwardingStep {
    pub policy: String,
    pub mode: &'static str,
    /// Those whose selectors match.
    pub targets: Vec<ForwardingTarget>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct ForwardingTarget {
    /// `queue` or `topic`.
    #[serde(rename = "type")]
    pub kind: &'static str,
    pub name: Arc<str>,
    pub selector: Option<String>,
}
