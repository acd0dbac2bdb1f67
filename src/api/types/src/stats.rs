//! Message statistics, rates and their history.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The rate of a value. The parameters `lengths_age` and `lengths_incr`, or `msg_rates_age` and
/// `msg_rates_incr`, add samples.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct RateDetails {
    /// Per second.
    pub rate: f64,
    /// Newest first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub samples: Option<Vec<RateSample>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub avg: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub avg_rate: Option<f64>,
}

impl RateDetails {
    pub fn new(rate: f64) -> Self {
        RateDetails { rate, ..RateDetails::default() }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RateSample {
    pub sample: u64,
    /// In milliseconds since 1970.
    pub timestamp: u64,
}

/// The messages in one queue, or in all queues and streams.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct QueueLengths {
    /// Ready, unacknowledged and delayed messages, including those that wait for a retry.
    pub messages: u64,
    pub messages_details: RateDetails,
    pub messages_ready: u64,
    pub messages_ready_details: RateDetails,
    pub messages_unacknowledged: u64,
    pub messages_unacknowledged_details: RateDetails,
}

/// Message counters since the leader took over. The optional fields are absent
/// until the first message.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct MessageStats {
    pub publish: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub publish_details: Option<RateDetails>,
    pub deliver_get: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deliver_get_details: Option<RateDetails>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deliver: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deliver_details: Option<RateDetails>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deliver_no_ack: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deliver_no_ack_details: Option<RateDetails>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub get: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub get_details: Option<RateDetails>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub get_no_ack: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub get_no_ack_details: Option<RateDetails>,
    pub redeliver: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub redeliver_details: Option<RateDetails>,
    pub ack: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ack_details: Option<RateDetails>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dead_letter: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dead_letter_details: Option<RateDetails>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expire: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expire_details: Option<RateDetails>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drop: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drop_details: Option<RateDetails>,
}

/// Statistics over time, as columns.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct StatsHistory {
    pub interval_s: u64,
    /// In milliseconds since 1970, oldest first.
    pub timestamps: Vec<u64>,
    /// Each series has one value per timestamp.
    pub series: BTreeMap<String, Vec<u64>>,
}

/// The traffic of one protocol.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct ProtocolStats {
    pub protocol: &'static str,
    /// Null if the protocol has no connections of its own.
    pub connections: Option<u64>,
    pub received: u64,
    pub received_details: RateDetails,
    pub delivered: u64,
    pub delivered_details: RateDetails,
}
