//! When a bridge last skipped messages that its source had removed. It is a setting, so that the
//! finding outlives a restart or a failover.

use isthmus_broker::FORMAT_6;
use isthmus_model::{CommandError, SettingKey, SettingKind, Table, Value};

use crate::context::Context;
use crate::stored::Key;
use crate::supervisor::Shared;

const AT_MS: &str = "at-ms";

fn setting(Key { vhost, name }: &Key) -> SettingKey {
    SettingKey::of_vhost(SettingKind::Progress, vhost, &format!("last-gap/{name}"))
}

/// The stored time of the last gap, in Unix milliseconds.
pub(crate) fn stored_ms(shared: &Shared, key: &Key) -> Option<u64> {
    shared.setting(&setting(key))?.get(AT_MS)?.as_i64().map(i64::unsigned_abs)
}

/// Stores the time of the last gap, if it is new.
pub(crate) async fn save(cx: &Context) -> Result<(), CommandError> {
    let Some(at_ms) = cx.meter.lock().last_gap_ms else { return Ok(()) };
    let (shared, key) = (&cx.shared, cx.key());
    if stored_ms(shared, &key) == Some(at_ms) || shared.broker.format().in_use < FORMAT_6 {
        return Ok(());
    }
    let table = Table(vec![(AT_MS.to_owned(), Value::Uint(at_ms))]);
    shared.broker.operator().await?.set(setting(&key), Some(table)).await
}

/// Forgets the last gap of a deleted bridge.
pub(crate) async fn remove(shared: &Shared, key: &Key) -> Result<(), CommandError> {
    if stored_ms(shared, key).is_none() {
        return Ok(());
    }
    shared.broker.operator().await?.set(setting(key), None).await
}
