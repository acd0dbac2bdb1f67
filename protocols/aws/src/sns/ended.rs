//! Records of deleted subscriptions whose outbox may still hold accepted messages.
//!
//! A record is stored before its subscription is deleted, and removed after the outbox. So any leader can
//! deliver, dead-letter or count what is left.
//! Releases that do not know the record ignore it.

use isthmus_model::{SettingKey, SettingKind, Table, Value};

use super::subscription::Subscription;
use super::topic::Topic;
use crate::common::queue::settings::POLICY;

/// A record's name is this, the subscription's name, a space and the virtual host.
const PREFIX: &str = "sns ended subscription ";

/// The key of the record of a subscription.
pub(super) fn record_key(SettingKey { vhost, name, .. }: &SettingKey) -> SettingKey {
    SettingKey::global(SettingKind::Parameter, &format!("{PREFIX}{name} {vhost}"))
}

/// The inverse of [`record_key`]; `None` for other parameters.
pub(super) fn subscription_key(record: &SettingKey) -> Option<SettingKey> {
    let (name, vhost) = record.name.strip_prefix(PREFIX)?.split_once(' ')?;
    Some(SettingKey::of_vhost(SettingKind::Subscription, vhost, name))
}

/// The record of a subscription that ends now.
pub(super) fn record(topic: &Topic, subscription: &Subscription, now_s: i64) -> Table {
    // Deliveries need neither, and both can be large.
    let mut topic = topic.clone();
    topic.attributes.remove(POLICY);
    topic.tags.clear();
    let mut table = subscription.table();
    table.0.push(("topic".to_owned(), Value::Map(topic.table())));
    table.0.push(("ended_s".to_owned(), Value::Int(now_s)));
    table
}

/// Reads the record of the subscription `key`.
pub(super) fn read(key: &SettingKey, record: &Table) -> Option<(Topic, Subscription)> {
    let mut subscription = Subscription::read(key, record)?;
    subscription.ended_s = Some(record.get("ended_s")?.as_i64()?);
    let Value::Map(topic) = record.get("topic")? else { return None };
    Some((Topic::read(&Topic::key(&key.vhost, subscription.topic()), topic)?, subscription))
}
