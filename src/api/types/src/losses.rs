//! The record of losses.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

/// What one object has lost for one reason.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RecordedLoss {
    /// It changes with each further loss, so acknowledging it covers only this count.
    pub id: String,
    /// Empty for the `others` of several virtual hosts.
    pub vhost: String,
    /// queue, mqtt_client, subscription, bridge, query, delivery_stream, exchange or vhost; or others,
    /// for all objects that the record had no room to name.
    pub kind: String,
    /// The object may have been deleted since.
    pub name: String,
    pub reason: String,
    /// The reason as a sentence.
    pub description: String,
    /// Whether a user has asked for these discards. They then need no acknowledgement.
    pub requested: bool,
    /// The messages that were lost; null if that is unknown.
    pub messages: Option<u64>,
    /// How often it happened, if the number of messages is unknown.
    pub incidents: Option<u64>,
    /// In milliseconds since 1970.
    pub first_at: u64,
    pub last_at: u64,
    /// The last error. Only administrators see it.
    pub detail: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = json!({ "ids": ["3-120"] }))]
pub struct AcknowledgeLosses {
    /// From the list. IDs that are acknowledged already are ignored.
    pub ids: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct AcknowledgedLosses {
    /// The IDs that had something left to acknowledge.
    pub acknowledged: Vec<String>,
    /// What these objects have lost since they were listed. It is not acknowledged.
    pub remaining: Vec<RecordedLoss>,
}
