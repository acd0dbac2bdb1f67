//! IAM policies of users, and roles.

use isthmus_auth::iam;
use isthmus_broker::Settings;
use isthmus_model::SettingKind;
use serde_json::Value;

/// All users with policies, or all roles.
pub fn all(settings: &Settings, kind: SettingKind) -> Vec<Value> {
    settings.of_kind(kind).map(|(key, table)| iam::shown(key, table)).collect()
}
