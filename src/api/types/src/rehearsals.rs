//! Rehearsals: what this broker would do with the live traffic of an old broker.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = json!({ "from": ["mqtt://admin:secret@mosquitto.example"], "seconds": 60 }))]
pub struct StartRehearsal {
    /// The old broker's URI, or those of a failover pair.
    pub from: Vec<String>,
    /// For URIs with a user and no password.
    pub password: Option<String>,
    /// The URI of its management API or Jolokia. RabbitMQ and ActiveMQ need it.
    pub management: Option<String>,
    /// By default the same password.
    pub management_password: Option<String>,
    /// Queues or MQTT topic filters; all by default.
    #[serde(default)]
    pub names: Vec<String>,
    /// How long traffic is observed: 1 to 3600.
    pub seconds: u64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Rehearsal {
    pub id: String,
    pub vhost: String,
    /// The old broker's URI, without credentials.
    pub from: String,
    /// The protocol in which messages were compared.
    pub protocol: String,
    pub state: RehearsalState,
    /// Why it has failed.
    pub error: Option<String>,
    /// In milliseconds since 1970.
    pub started_ms: u64,
    pub seconds: u64,
    pub elapsed_seconds: u64,
    pub queues: Vec<RehearsedQueue>,
    /// Only for an MQTT broker, at the end.
    pub retained: Option<RehearsedRetained>,
    /// The logins and requests that this broker rejected meanwhile.
    pub refusals: Vec<String>,
    /// What no verdict covers.
    pub not_compared: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum RehearsalState {
    #[default]
    Starting,
    Observing,
    Finished,
    Failed,
}

/// A queue of the old broker, or an MQTT topic filter.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RehearsedQueue {
    pub name: String,
    pub verdict: RehearsalVerdict,
    /// Messages that were copied from the old broker.
    pub sampled: u64,
    /// Those that this broker would route to the same queue, unchanged.
    pub matched: u64,
    /// The first differences, and what could not be observed.
    pub reasons: Vec<String>,
}

/// The old broker's retained messages that match the filters.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RehearsedRetained {
    pub total: u64,
    /// Missing or outdated here. A move copies them.
    pub to_copy: usize,
    /// Published or deleted here. A move does not overwrite them.
    pub conflicting: usize,
}

/// Only a finished rehearsal has `go`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum RehearsalVerdict {
    #[serde(rename = "go")]
    Go,
    #[serde(rename = "no-go")]
    NoGo,
    #[serde(rename = "not observed")]
    NotObserved,
}
