//! Exchanges and bindings.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::common::Object;
use crate::lenient::{flag, object, optional_flag};
use crate::stats::RateDetails;

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Exchange {
    pub name: String,
    pub vhost: String,
    #[serde(rename = "type")]
    pub kind: String,
    pub durable: bool,
    pub auto_delete: bool,
    pub internal: bool,
    pub arguments: Object,
    pub policy: Option<String>,
    /// Absent until the first message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message_stats: Option<ExchangeStats>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ExchangeStats {
    pub publish_in: u64,
    pub publish_in_details: RateDetails,
    pub publish_out: u64,
    pub publish_out_details: RateDetails,
    pub drop_unroutable: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(example = json!({ "type": "topic" }))]
pub struct DeclareExchange {
    /// direct, fanout, topic, headers, or another type that /overview lists.
    #[serde(rename = "type", default = "direct")]
    pub kind: String,
    /// It survives a restart. If omitted, an existing exchange stays as it is, and a new one is
    /// not durable.
    #[serde(default, deserialize_with = "optional_flag")]
    pub durable: Option<bool>,
    /// Delete it when its last binding is removed.
    #[serde(default, deserialize_with = "flag")]
    pub auto_delete: bool,
    /// It accepts messages from other exchanges only.
    #[serde(default, deserialize_with = "flag")]
    pub internal: bool,
    /// Optional arguments, such as alternate-exchange.
    #[serde(default, deserialize_with = "object")]
    pub arguments: Object,
}

fn direct() -> String {
    "direct".to_owned()
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Binding {
    pub vhost: String,
    pub source: String,
    pub destination: String,
    /// `queue` or `exchange`.
    pub destination_type: String,
    pub routing_key: String,
    pub arguments: Object,
    /// Identifies it among the bindings with the same source and destination.
    pub properties_key: String,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(example = json!({ "routing_key": "order.#" }))]
pub struct CreateBinding {
    /// The routing key or pattern.
    #[serde(default)]
    pub routing_key: String,
    /// Optional arguments, such as x-match.
    #[serde(default, deserialize_with = "object")]
    pub arguments: Object,
}
