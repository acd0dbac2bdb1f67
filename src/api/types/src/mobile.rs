//! SMS, mobile push and captured messages.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::common::Object;

/// A part of a list that is read with a cursor.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct CursorPage<T> {
    pub items: Vec<T>,
    /// The parameter `from` of the next page.
    pub next: Option<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct PlatformApplication {
    pub platform: String,
    pub name: String,
    pub arn: String,
    pub attributes: BTreeMap<String, String>,
    /// Notifications that are not delivered yet.
    pub waiting: u64,
    /// Why its credentials do not work.
    pub problem: Option<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = json!({"attributes": {"PlatformCredential": "the provider's key"}}))]
pub struct PutPlatformApplication {
    /// The region in the ARN of a new application.
    pub region: Option<String>,
    /// SNS platform application attributes.
    pub attributes: Object,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct PlatformEndpoint {
    pub id: String,
    pub arn: String,
    pub attributes: BTreeMap<String, String>,
}

/// Creates or updates a platform endpoint.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = json!({"attributes": {"Token": "device-token"}}))]
pub struct SetEndpoint {
    /// Token, Enabled and CustomUserData.
    pub attributes: Object,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct SmsStatus {
    pub attributes: BTreeMap<String, String>,
    /// Messages that were published directly and are not delivered yet.
    pub waiting: u64,
    /// The rate limit.
    pub messages_per_minute: usize,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = json!({"attributes": {"DefaultSMSType": "Transactional"}}))]
pub struct SetSmsAttributes {
    /// SNS SMS attributes.
    pub attributes: Object,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct SmsOptOut {
    pub phone_number: String,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = json!({"phone_number": "+12025550143", "opted_out": true}))]
pub struct SetSmsOptOut {
    /// In E.164 format.
    pub phone_number: String,
    /// `false` removes the opt-out.
    pub opted_out: bool,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct CapturedMessages {
    /// Newest first.
    pub items: Vec<CapturedMessage>,
    /// Whether `aws.sns.capture` is enabled.
    pub capture: bool,
}

// Also the stored form, so a renamed field needs an alias.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct CapturedMessage {
    /// `sms`, `push` or `mail`.
    pub channel: String,
    pub message_id: String,
    pub timestamp: u64,
    pub to: String,
    pub text: String,
    pub attributes: Object,
    /// The device token of a push notification.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
}
