//! The topics and subscriptions of SNS.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::common::Object;
use crate::sqs::TagChanges;

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct TopicSummary {
    pub name: String,
    pub vhost: String,
    pub arn: String,
    pub fifo: bool,
    pub display_name: Option<String>,
    pub subscriptions_confirmed: usize,
    pub subscriptions_pending: usize,
    pub subscriptions_failing: usize,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct TopicDetails {
    #[serde(flatten)]
    pub summary: TopicSummary,
    pub attributes: BTreeMap<String, String>,
    pub tags: BTreeMap<String, String>,
    pub archive: Option<TopicArchive>,
    /// The ARN of a queue in the topic's account, without its name.
    pub queue_arn_prefix: String,
    pub dead_lettered: u64,
    pub dropped: u64,
    /// The first 1,000, by endpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subscriptions: Option<Vec<TopicSubscription>>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct TopicArchive {
    pub retention_days: Option<i64>,
    /// The earliest start of a replay, in Unix milliseconds.
    pub beginning: Option<u64>,
    pub messages: u64,
    pub bytes: u64,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct TopicSubscription {
    pub id: String,
    pub arn: String,
    pub vhost: String,
    pub topic: String,
    pub protocol: String,
    /// A password or phone number that the caller may not see is masked.
    pub endpoint: String,
    /// The subscribed queue, if it is in the topic's virtual host.
    pub queue: Option<String>,
    /// `pending`, `confirmed` or `unsubscribed`.
    pub state: String,
    pub state_since: i64,
    pub pending_confirmation: bool,
    /// Who created it.
    pub user: Option<String>,
    pub attributes: BTreeMap<String, String>,
    /// Whether messages are routed straight to the queue, without an outbox.
    pub direct: bool,
    pub replay_status: Option<String>,
    pub paused: bool,
    /// Messages in its outbox.
    pub waiting: Option<u64>,
    /// Messages that could not be delivered, and wait for an operator.
    #[serde(default)]
    pub parked: u64,
    /// The queue with these messages, if it exists.
    pub parking_queue: Option<String>,
    pub delivered: u64,
    pub failed_attempts: u64,
    pub dead_lettered: u64,
    pub dropped: u64,
    /// Why no delivery can succeed at present.
    pub blocked: Option<String>,
    pub last_error: Option<String>,
    /// `blocked`, or else `last_error`.
    pub problem: Option<String>,
}

#[derive(Serialize, JsonSchema)]
pub struct TopicSubscriptionDetails {
    #[serde(flatten)]
    pub subscription: TopicSubscription,
    pub effective_delivery_policy: Option<String>,
    /// The ARN of a queue in the topic's account, without its name.
    pub queue_arn_prefix: String,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct CreatedArn {
    pub arn: String,
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(example = json!({"attributes": {"DisplayName": "Orders"}, "tags": {"team": "shop"}}))]
pub struct PutTopic {
    /// The region in the ARN of a new topic.
    pub region: Option<String>,
    /// SNS topic attributes, such as DisplayName, FifoTopic and Policy.
    pub attributes: Object,
    /// Tags to set; null removes one.
    pub tags: TagChanges,
    /// Fail if the topic already exists.
    pub create_only: bool,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = json!({
    "message": "Order 42 was placed",
    "subject": "New order",
    "attributes": {"region": "eu"},
}))]
pub struct PublishToTopic {
    pub message: String,
    /// Up to 100 characters.
    pub subject: Option<String>,
    /// The message group; required for FIFO topics.
    pub group_id: Option<String>,
    /// For FIFO topics; optional with content-based deduplication.
    pub deduplication_id: Option<String>,
    /// Message attributes: strings, numbers, lists, or objects with DataType and StringValue or
    /// BinaryValue.
    #[serde(default)]
    pub attributes: Object,
    /// Other bodies by protocol or push platform, such as sqs, email or GCM.
    #[serde(default)]
    pub protocol_messages: BTreeMap<String, String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = json!({
    "protocol": "sqs",
    "endpoint": "arn:aws:sqs:us-east-1:000000000000:orders",
}))]
pub struct SubscribeToTopic {
    /// sqs, http, https, email, email-json, lambda, firehose, sms or application.
    pub protocol: String,
    /// An ARN, URL, email address or phone number.
    pub endpoint: String,
    /// SNS subscription attributes, such as FilterPolicy.
    #[serde(default)]
    pub attributes: Object,
    /// Fail if the endpoint is already subscribed, unless its subscriber has lost access.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub create_only: bool,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = json!({"attributes": {"RawMessageDelivery": "true"}}))]
pub struct UpdateSubscription {
    /// The SNS subscription attributes to set.
    pub attributes: Object,
}

/// A message that is compared with filter policies, and not published.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(example = json!({"body": "{\"total\": 120}"}))]
pub struct TestFilterPolicies {
    pub attributes: Object,
    pub body: String,
    /// A filter policy to test instead of the stored ones: an object or its text.
    pub policy: Option<Value>,
    /// What `policy` is applied to: MessageAttributes or MessageBody.
    pub scope: Option<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct FilterVerdict {
    pub matches: bool,
    /// Why the message does not match.
    pub reason: Option<String>,
    /// Absent if the request has a policy of its own.
    #[serde(flatten)]
    pub subscription: Option<TestedSubscription>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct TestedSubscription {
    pub id: String,
    pub protocol: String,
    pub endpoint: String,
    /// Why no delivery can succeed at present.
    pub blocked: Option<String>,
}
