//! When a bridge last skipped messages: those that its source had removed, or that had come back.
//! It is a setting, so that the findings outlive a restart or a failover.

use isthmus_model::{CommandError, SettingKey, SettingKind, Table, Value};

use crate::context::Context;
use crate::meter::Stats;
use crate::stored::Key;
use crate::supervisor::Shared;

const FIELDS: [&str; 2] = ["at-ms", "return-ms"];

fn setting(Key { vhost, name }: &Key) -> SettingKey {
    SettingKey::of_vhost(SettingKind::Progress, vhost, &format!("last-gap/{name}"))
}

/// In Unix milliseconds.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Skipped {
    pub(crate) gap_ms: Option<u64>,
    pub(crate) return_ms: Option<u64>,
}

impl Skipped {
    pub(crate) fn stored(shared: &Shared, key: &Key) -> Skipped {
        let table = shared.setting(&setting(key));
        let [gap_ms, return_ms] =
            FIELDS.map(|field| table.as_ref()?.get(field)?.as_i64().map(i64::unsigned_abs));
        Skipped { gap_ms, return_ms }
    }

    /// With the times since the bridge was started.
    pub(crate) fn updated(self, stats: &Stats) -> Skipped {
        Skipped {
            gap_ms: stats.last_gap_ms.or(self.gap_ms),
            return_ms: stats.last_return_ms.or(self.return_ms),
        }
    }
}

/// Stores the times, if they are new.
pub(crate) async fn save(cx: &Context) -> Result<(), CommandError> {
    let (shared, key) = (&cx.shared, cx.key());
    let stored = Skipped::stored(shared, &key);
    let latest = stored.updated(&cx.meter.lock());
    if latest == stored {
        return Ok(());
    }
    let times = FIELDS.into_iter().zip([latest.gap_ms, latest.return_ms]);
    let table =
        Table(times.filter_map(|(it, ms)| Some((it.to_owned(), Value::Uint(ms?)))).collect());
    shared.broker.operator().await?.set(setting(&key), Some(table)).await
}

/// Forgets the times of a deleted bridge.
pub(crate) async fn remove(shared: &Shared, key: &Key) -> Result<(), CommandError> {
    if Skipped::stored(shared, key) == Skipped::default() {
        return Ok(());
    }
    shared.broker.operator().await?.set(setting(key), None).await
}
