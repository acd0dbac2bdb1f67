//! The messages that a subscription has dropped. They are stored as a setting, so that the count and
//! the finding outlive a restart or a failover.

use std::collections::BTreeSet;
use std::time::Duration;

use isthmus_model::{SettingKey, SettingKind, Table, Value};

use super::catalog::SLICE;
use super::changes::Change;
use super::subscription::Subscription;
use crate::common::shared::Shared;

const PREFIX: &str = "sns/drops/";

/// How long drops are reported after the last one.
const MEMORY: Duration = Duration::from_secs(15 * 60);

/// The pause between writes of up to [`SLICE`] subscriptions.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Drops {
    /// Grows with each change, so that a former leader recognises a newer record.
    revision: u64,
    pub(super) total: u64,
    /// Those since the last pause of [`MEMORY`].
    recent: u64,
    last_ms: u64,
    /// The reason for the last one, until a delivery succeeds.
    error: Option<String>,
}

impl Drops {
    /// The number of recent drops, and the time since the last one.
    pub(super) fn recent(&self, now_ms: u64) -> Option<(u64, Duration)> {
        let age = Duration::from_millis(now_ms.saturating_sub(self.last_ms));
        (self.recent > 0 && age < MEMORY).then_some((self.recent, age))
    }

    fn add(&mut self, reason: &str, now_ms: u64) {
        *self = Drops {
            revision: self.revision + 1,
            total: self.total + 1,
            recent: self.recent(now_ms).map_or(1, |(count, _)| count + 1),
            last_ms: now_ms,
            error: Some(reason.to_owned()),
        };
    }

    /// Returns whether this is the first delivery after a drop.
    pub(super) fn note_delivery(&mut self) -> bool {
        let has_recovered = self.error.take().is_some();
        self.revision += u64::from(has_recovered);
        has_recovered
    }

    fn read(table: &Table) -> Option<Drops> {
        let number = |name: &str| table.get(name)?.as_i64().map(i64::unsigned_abs);
        Some(Drops {
            revision: number("revision")?,
            total: number("total")?,
            recent: number("recent")?,
            last_ms: number("last_ms")?,
            error: table.get("error").and_then(Value::as_str).map(str::to_owned),
        })
    }

    fn table(&self) -> Table {
        let numbers = [
            ("revision", self.revision),
            ("total", self.total),
            ("recent", self.recent),
            ("last_ms", self.last_ms),
        ];
        let numbers = numbers.map(|(name, number)| (name.to_owned(), Value::Uint(number)));
        let error = self.error.clone().map(|text| ("error".to_owned(), Value::String(text)));
        Table(numbers.into_iter().chain(error).collect())
    }
}

fn setting(SettingKey { vhost, name, .. }: &SettingKey) -> SettingKey {
    SettingKey::of_vhost(SettingKind::Progress, vhost, &format!("{PREFIX}{name}"))
}

fn stored(shared: &Shared, subscription: &SettingKey) -> Option<Drops> {
    let table = shared.broker.settings().borrow().get(&setting(subscription)).cloned()?;
    Drops::read(&table)
}

/// Continues from what an earlier leader has stored.
pub(super) fn restore(shared: &Shared, subscription: &Subscription) {
    let Some(stored) = stored(shared, &subscription.key) else { return };
    let mut status = subscription.status.lock();
    if stored.revision > status.drops.revision {
        status.last_error = stored.recent(shared.env.now_ms()).and(stored.error.clone());
        status.drops = stored;
    }
}

/// Whether the health model reports drops of this subscription.
pub(super) fn are_reported(of: &Subscription, now_ms: u64) -> bool {
    !of.protocol.is_mobile() && of.status.lock().drops.recent(now_ms).is_some()
}

/// Counts a dropped message.
pub(super) fn count(shared: &Shared, subscription: &Subscription, reason: &str) {
    restore(shared, subscription);
    subscription.status.lock().drops.add(reason, shared.env.now_ms());
    save_later(shared, &subscription.key);
}

/// Has the record of a subscription updated, or deleted if the subscription is gone.
pub(super) fn save_later(shared: &Shared, subscription: &SettingKey) {
    shared.sns().unsaved_drops.lock().insert(subscription.clone());
}

/// The write that brings the record of a subscription up to date, if it needs one.
fn update(shared: &Shared, key: &SettingKey) -> Option<(SettingKey, Option<Table>)> {
    // The record of a deleted subscription outlives its virtual host.
    if !shared.broker.vhost_names().contains(&key.vhost) {
        return None;
    }
    let stored = stored(shared, key);
    let subscription = shared.sns().catalog().of_outbox(key);
    let Some((_, subscription)) = subscription else { return stored.map(|_| (setting(key), None)) };
    let status = subscription.status.lock();
    // Single phones and devices fail all the time, and raise no finding.
    let is_due = !subscription.protocol.is_mobile()
        && status.drops.revision > stored.map_or(0, |stored| stored.revision);
    is_due.then(|| (setting(key), Some(status.drops.table())))
}

/// The subscriptions that have a record.
fn recorded(shared: &Shared) -> BTreeSet<SettingKey> {
    let settings = shared.broker.settings().borrow().clone();
    let records = settings.of_kind(SettingKind::Progress).filter_map(|(key, _)| {
        let name = key.name.strip_prefix(PREFIX)?;
        Some(SettingKey::of_vhost(SettingKind::Subscription, &key.vhost, name))
    });
    records.collect()
}

/// Stores changes until it is dropped, with the term.
pub(super) async fn run(shared: &Shared) {
    // An earlier leader may have left the records of deleted subscriptions.
    let mut due = recorded(shared);
    loop {
        tokio::time::sleep(SAVE_INTERVAL).await;
        // Only then, so that each subscription gets its turn.
        if due.is_empty() {
            due = std::mem::take(&mut *shared.sns().unsaved_drops.lock());
        }
        let (mut keys, mut updates) = (Vec::new(), Vec::new());
        while updates.len() < SLICE
            && let Some(key) = due.pop_first()
        {
            if let Some(write) = update(shared, &key) {
                updates.push(write);
                keys.push(key);
            }
            tokio::task::consume_budget().await;
        }
        if updates.is_empty() {
            continue;
        }
        if let Err(error) = Change::begin(shared, None).await.write(updates).await {
            tracing::debug!(reason = %error.message, "storing the counts of dropped SNS messages failed");
            shared.sns().unsaved_drops.lock().extend(keys);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drops_are_recent_until_a_long_pause() {
        let (minute, mut drops) = (60_000, Drops::default());
        drops.add("404", minute);
        drops.add("404", 10 * minute);
        let mut drops = Drops::read(&drops.table()).expect("a record");
        assert_eq!(drops.recent(11 * minute), Some((2, Duration::from_secs(60))));
        assert_eq!(drops.recent(25 * minute), None);
        drops.add("404", 25 * minute);
        assert_eq!((drops.total, drops.recent), (3, 1));
    }
}
