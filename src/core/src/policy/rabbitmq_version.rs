//! The global parameter that chooses between the rules of RabbitMQ 4.2 and 4.3 (ADR 70).

use isthmus_model::{SettingKey, SettingKind, Value};

use crate::Settings;

/// Its name.
pub const NAME: &str = "rabbitmq_version";

/// Its values. The first is the default.
pub const VALUES: [&str; 2] = ["4.2", "4.3"];

pub(crate) fn key() -> SettingKey {
    SettingKey::global(SettingKind::GlobalParameter, NAME)
}

pub(crate) fn is_4_3(settings: &Settings) -> bool {
    settings.get(&key()).and_then(|it| it.get("value")).and_then(Value::as_str) == Some(VALUES[1])
}
