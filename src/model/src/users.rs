//! What the core knows of the broker's own users: enough to notice a deletion (ADR 68).

use crate::{
    JMS_SUBSCRIPTION_OWNER, JMS_SUBSCRIPTION_PREFIX, QueueDef, SettingKey, SettingKind, Table,
    Value,
};

/// The field of a user that tells it from earlier users of its name.
pub const ID: &str = "id";

/// The prefix of the parameters that name deleted users.
pub const DELETED_PREFIX: &str = "deleted-user\n";

/// The ID in a user's setting; 0 if it has none.
pub fn id(user: &Table) -> u64 {
    user.get(ID).and_then(Value::as_i64).map_or(0, i64::cast_unsigned)
}

/// The bits of an ID that are random. The others are the time at which its user was created.
const RANDOM_BITS: u32 = 20;

/// The ID of a user who is created at `now_ms`.
pub fn new_id(now_ms: u64, random: u64) -> u64 {
    now_ms << RANDOM_BITS | random >> (u64::BITS - RANDOM_BITS)
}

/// When a user was created, in Unix milliseconds; 0 if it has no ID.
pub fn created_ms(user: &Table) -> u64 {
    id(user) >> RANDOM_BITS
}

/// The setting of the user `name`.
pub fn key(name: &str) -> SettingKey {
    SettingKey::global(SettingKind::User, name)
}

/// The record that the user `name` was deleted while it had sessions or subscriptions. Without it, their owner could
/// be a user of another backend.
pub fn deletion_key(name: &str) -> SettingKey {
    SettingKey::global(SettingKind::Parameter, &format!("{DELETED_PREFIX}{name}"))
}

/// The user who owns a queue, if that is a JMS subscription with a client ID.
pub fn subscription_owner(queue: &QueueDef) -> Option<&str> {
    queue.name.strip_prefix(JMS_SUBSCRIPTION_PREFIX)?;
    queue.arguments.get(JMS_SUBSCRIPTION_OWNER)?.as_str()
}

/// The users that a client with this name may have logged in as: itself, or as a device its template.
pub fn accounts(name: &str) -> impl Iterator<Item = &str> {
    std::iter::once(name).chain(name.rsplit_once('/').map(|(template, _)| template))
}
