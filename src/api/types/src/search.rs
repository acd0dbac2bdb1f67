//! The search over everything that has a name.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SearchResults {
    /// Ordered by their best match.
    pub groups: Vec<SearchGroup>,
}

/// The matches of one kind.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SearchGroup {
    pub kind: SearchKind,
    /// Including those that are not returned.
    pub total: usize,
    pub items: Vec<SearchMatch>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SearchKind {
    Queue,
    DataStream,
    Stream,
    DeliveryStream,
    Exchange,
    Topic,
    MqttClient,
    Connection,
    Bridge,
    Subscription,
    JmsSubscription,
    RetainedTopic,
    User,
    AccessKey,
    Vhost,
    Policy,
    Trash,
}

/// An object that a search has found.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SearchMatch {
    pub name: String,
    #[serde(rename = "match")]
    pub rank: SearchRank,
    #[serde(flatten)]
    pub context: MatchContext,
}

/// How well a text matches, best first.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum SearchRank {
    Exact,
    Prefix,
    Substring,
    /// Not by its own name, but for example by its user or address.
    Related,
}

/// What identifies a match besides its name.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct MatchContext {
    /// A short description; may be empty.
    pub detail: String,
    /// Null for a connection that has not opened one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vhost: Option<Option<String>>,
    /// The name of a connection in the API.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connection: Option<String>,
    /// The queue of a JMS subscription.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<String>,
    /// The topic of an SNS subscription.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// The ID of an SNS subscription.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// The owner of an access key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Whether a policy is an operator policy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operator: Option<bool>,
}

impl MatchContext {
    pub fn in_vhost(vhost: &str, detail: impl Into<String>) -> MatchContext {
        let vhost = Some(Some(vhost.to_owned()));
        MatchContext { vhost, detail: detail.into(), ..MatchContext::default() }
    }
}
