//! Users, with their permissions, limits and access keys, and the key ring.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, de};
use serde_json::{Value, json};

use crate::common::Object;
use crate::lenient::{flag, object};

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct User {
    pub name: String,
    /// Empty for a user without a password, and unless an administrator asks.
    pub password_hash: String,
    pub hashing_algorithm: String,
    pub tags: Vec<String>,
    /// The user may log in only from the broker's machine.
    pub loopback_only: bool,
    /// The limits that an administrator has set.
    pub limits: Limits,
    /// The virtual host whose policymakers manage this user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub team: Option<String>,
    /// The limits that they have set. The lower of the two applies.
    #[serde(default, skip_serializing_if = "Object::is_empty")]
    pub team_limits: Limits,
    /// With `with_vhosts=true`: the virtual hosts in which the user has permissions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vhosts: Option<Vec<String>>,
    /// For a policymaker, instead of `password_hash`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub has_password: Option<bool>,
}

/// RabbitMQ's fields, and some of our own.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[schemars(example = json!({ "password": "correct horse", "tags": "monitoring" }))]
pub struct PutUser {
    /// Used only in definitions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "password"))]
    pub password: Option<String>,
    /// Instead of `password`; empty for a user without one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password_hash: Option<String>,
    /// Of `password_hash`, such as `rabbit_password_hashing_sha256`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hashing_algorithm: Option<String>,
    /// management, policymaker, monitoring, administrator or sql-worker. If absent, the user keeps
    /// its tags.
    #[serde(default, deserialize_with = "tags", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<TagList>")]
    pub tags: Option<Vec<String>>,
    /// The user may log in only from the broker's machine. Unchanged if absent, because RabbitMQ
    /// does not export it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub loopback_only: Option<bool>,
    #[serde(default, deserialize_with = "object", skip_serializing_if = "Object::is_empty")]
    pub limits: Object,
    /// The virtual host whose policymakers manage this user; empty for none. Unchanged if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub team: Option<String>,
    /// Replaces the limits that its team has set. From a policymaker, `limits` means the same.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub team_limits: Option<Object>,
    /// Permissions to set, by virtual host. If one is refused, the user is not stored either. Not
    /// used in definitions.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub permissions: BTreeMap<String, SetPermission>,
}

/// A list, or one string separated by commas.
#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
pub enum TagList {
    List(Vec<String>),
    Text(String),
}

fn tags<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Vec<String>>, D::Error> {
    let tags = match Value::deserialize(deserializer)? {
        Value::Null => Vec::new(),
        Value::String(text) => text.split(',').map(str::to_owned).collect(),
        list => Vec::<String>::deserialize(list).map_err(de::Error::custom)?,
    };
    let tags = tags.iter().map(|tag| tag.trim()).filter(|tag| !tag.is_empty());
    Ok(Some(tags.map(str::to_owned).collect()))
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(example = json!({ "tags": ["monitoring"] }))]
pub struct SetUserTags {
    /// All tags of the user.
    pub tags: Vec<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(example = json!({ "team": "/" }))]
pub struct SetUserTeam {
    /// The virtual host whose policymakers manage the user; empty for none.
    pub team: String,
}

#[derive(Deserialize, JsonSchema)]
#[schemars(example = json!({ "users": ["retired"] }))]
pub struct DeleteUsers {
    pub users: Vec<String>,
}

/// An object that acts with a user's permissions, and stops without them.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct OwnedObject {
    /// For people to read, such as `bridge` or `SNS subscription`.
    pub kind: String,
    /// Empty if it belongs to no virtual host.
    pub vhost: String,
    /// For an SNS subscription, `TOPIC:ID`.
    pub name: String,
}

#[derive(Serialize, JsonSchema)]
pub struct HashedPassword {
    /// The value for `password_hash`.
    pub ok: String,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(example = json!({ "count": 2 }))]
pub struct GeneratePasswords {
    /// 1 to 10,000; the default is 1.
    pub count: Option<usize>,
}

impl GeneratePasswords {
    pub const COUNT_MAX: usize = 10_000;
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct GeneratedPasswords {
    pub passwords: Vec<GeneratedPassword>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct GeneratedPassword {
    /// For the client.
    pub password: String,
    /// For the user, in `PUT /users/{user}` or in definitions.
    pub password_hash: String,
    pub hashing_algorithm: String,
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct Permission {
    pub user: String,
    pub vhost: String,
    pub configure: String,
    pub write: String,
    pub read: String,
    /// MQTT topic filters that the user may publish to, with the variables `{username}` and
    /// `{client_id}`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub publish: Vec<String>,
    /// MQTT topic filters that the user may subscribe to, with the same variables.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub subscribe: Vec<String>,
    /// The exchange of the filters, unless it is `amq.topic`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic_exchange: Option<String>,
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[schemars(example = json!({ "configure": "^orders", "write": ".*", "read": "^orders" }))]
pub struct SetPermission {
    /// A regular expression for the queues and exchanges that the user may declare and delete.
    pub configure: String,
    /// A regular expression for the names that the user may publish or bind to.
    pub write: String,
    /// A regular expression for the names that the user may consume or bind from.
    pub read: String,
    /// MQTT topic filters that the user may publish to, with the variables `{username}` and
    /// `{client_id}`. To replace filters with patterns that allow all topics, send an empty list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub publish: Option<Vec<String>>,
    /// MQTT topic filters that the user may subscribe to, in the same form.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subscribe: Option<Vec<String>>,
    /// The exchange of the filters; defaults to the setting `mqtt.exchange`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic_exchange: Option<String>,
}

impl SetPermission {
    /// All permissions.
    pub fn all() -> SetPermission {
        let [configure, write, read] = [".*"; 3].map(str::to_owned);
        SetPermission { configure, write, read, ..SetPermission::default() }
    }
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct TopicPermission {
    pub user: String,
    pub vhost: String,
    pub exchange: String,
    pub write: String,
    pub read: String,
}

#[derive(Deserialize, JsonSchema)]
#[schemars(example = json!({ "exchange": "amq.topic", "write": "^plant\\.", "read": ".*" }))]
pub struct SetTopicPermission {
    /// The topic exchange.
    pub exchange: String,
    /// A regular expression for the routing keys that the user may publish with.
    pub write: String,
    /// A regular expression for the routing keys that the user may bind with.
    pub read: String,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(example = json!({ "write": "^plant\\.", "read": ".*" }))]
pub struct SetTopicPatterns {
    /// A regular expression for the routing keys that the user may publish with.
    pub write: String,
    /// A regular expression for the routing keys that the user may bind with.
    pub read: String,
}

/// Whether a user may do something, and by which rule.
#[derive(Serialize, JsonSchema)]
pub struct PermissionCheck {
    pub allowed: bool,
    pub reason: String,
    pub rule: PermissionRule,
    /// configure, write or read.
    pub permission: &'static str,
    pub pattern: Option<String>,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum PermissionRule {
    None,
    Permission,
    TopicPermission,
    /// The user or the client ID is blocked.
    Block,
    /// Only the broker publishes to the topic.
    ReservedTopic,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = json!({ "checks": [{ "access": "read_queue", "vhost": "/", "name": "orders" }] }))]
pub struct AccessChecks {
    /// At most 100.
    pub checks: Vec<AccessCheck>,
}

/// A permission that the caller may have.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AccessCheck {
    pub access: AccessKind,
    /// By default any virtual host.
    pub vhost: Option<String>,
    /// The queue, exchange or other object. Without it, access is allowed unless no name can match.
    pub name: Option<String>,
    /// For the topic permissions of an exchange.
    pub routing_key: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AccessKind {
    ConfigureQueue,
    WriteQueue,
    ReadQueue,
    /// Write permission, and the topic permission that applies to SQS sends.
    SendToQueue,
    ConfigureExchange,
    WriteExchange,
    ReadExchange,
    WriteMqttTopic,
    /// What policies, bridges and queries require besides the tag.
    ManageVhost,
    ChangeBridge,
    ChangeUpstream,
    ChangeUpstreamSet,
    DefineUpstreamSet,
    Sms,
    Push,
    CapturedMessages,
}

#[derive(Serialize, JsonSchema)]
pub struct AccessResult {
    pub allowed: bool,
    /// Why access is denied.
    pub reason: Option<String>,
}

/// Limits by name, such as `max-connections`.
pub type Limits = Object;

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct UserLimits {
    pub user: String,
    /// The limits that apply.
    pub value: Limits,
    /// The names of those whose value its team has set.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub set_by_team: Vec<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(example = json!({ "value": 100 }))]
pub struct SetLimit {
    /// Negative for no limit.
    pub value: i64,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct AccessKey {
    pub id: String,
    pub user: String,
    pub active: bool,
    /// Whether the broker accepts it now.
    pub usable: bool,
    /// In milliseconds since 1970; null for the default key.
    pub created_at: Option<i64>,
    pub last_used_at: Option<i64>,
    /// Set for the default key, which works only from the broker's machine.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub loopback_only: bool,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(example = json!({ "user": "billing" }))]
pub struct CreateAccessKey {
    /// The owner; by default the caller.
    pub user: Option<String>,
    /// With `secret`: import an existing key.
    pub id: Option<String>,
    #[schemars(extend("format" = "password"))]
    pub secret: Option<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct CreatedAccessKey {
    pub id: String,
    /// It is never shown again.
    pub secret: String,
    pub user: String,
    pub created_at: Option<i64>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(example = json!({ "active": false }))]
pub struct UpdateAccessKey {
    /// Whether the key is accepted.
    #[serde(deserialize_with = "flag")]
    pub active: bool,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct KeyRingStatus {
    pub state: KeyRingState,
    /// Why the key ring cannot be used.
    pub reason: Option<String>,
    pub keys: Vec<KeyRingKey>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum KeyRingState {
    Missing,
    Locked,
    Open,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct KeyRingKey {
    pub number: u8,
    /// In milliseconds since 1970.
    pub created_at: i64,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(example = json!({}))]
pub struct RotateKeyRing {
    /// Replace a key ring that cannot be decrypted; this revokes all access keys.
    #[serde(default, deserialize_with = "flag")]
    pub discard: bool,
}
