//! IAM policies of users, and roles.

use isthmus_api::iam::{IamRole, IamUser};
use isthmus_auth::iam::{DURATION, TRUST, policy_documents, tags};
use isthmus_broker::Settings;
use isthmus_model::{SettingKey, SettingKind, Table, Value as Stored};
use serde_json::{Value, json};

use super::text;

/// A user with its policies.
pub fn show_user(key: &SettingKey, table: &Table) -> IamUser {
    IamUser {
        name: key.name.to_string(),
        vhost: text(table, "vhost"),
        policies: policy_documents(table),
        tags: tags(table),
    }
}

/// A role with its policies.
pub fn show_role(key: &SettingKey, table: &Table) -> IamRole {
    IamRole {
        name: key.name.to_string(),
        vhost: key.vhost.to_string(),
        trust_policy: text(table, TRUST).and_then(|text| text.parse().ok()).unwrap_or_default(),
        policies: policy_documents(table),
        user: text(table, "user"),
        max_session_duration: table.get(DURATION).and_then(Stored::as_i64),
        tags: tags(table),
    }
}

/// A user or role as JSON that [`isthmus_auth::iam::table`] reads again.
pub fn to_json(key: &SettingKey, table: &Table) -> Value {
    match key.kind {
        SettingKind::Role => json!(show_role(key, table)),
        _ => json!(show_user(key, table)),
    }
}

/// All users with policies, or all roles.
pub(crate) fn all(settings: &Settings, kind: SettingKind) -> Vec<Value> {
    settings.of_kind(kind).map(|(key, table)| to_json(key, table)).collect()
}
