//! Remembers a jump of log time that may come from a wrong clock instead of downtime (ADR 61).

use std::sync::Arc;
use std::time::Duration;

use isthmus_model::{SettingKey, SettingKind, Table, Time, Value};

use super::Ledger;
use crate::{Fact, LogEntry};

/// Longer than a weekend, and shorter than the default retention of SQS.
const PLAUSIBLE_DOWNTIME: Duration = Duration::from_hours(3 * 24);

const BEFORE_MS: &str = "before-ms";

fn key() -> SettingKey {
    SettingKey::global(SettingKind::Parameter, "time-jump")
}

impl Ledger {
    /// The entry that begins a term at `time`.
    pub fn first_entry(&self, mut facts: Vec<Fact>, time: Time) -> LogEntry {
        if self.time() != Time(0) && time.since(self.time()) > PLAUSIBLE_DOWNTIME {
            // Rounded up, to cover the messages of the last entry.
            let before = Value::Uint(self.time().as_millis() + 1);
            let value = Some(Arc::new(Table(vec![(BEFORE_MS.to_owned(), before)])));
            facts.push(Fact::Setting { key: key(), value });
        }
        LogEntry { time, facts }
    }

    /// The log time before the last such jump.
    pub(crate) fn time_before_jump(&self) -> Option<Time> {
        let ms = self.settings().get(&key())?.get(BEFORE_MS)?.as_i64()?;
        Some(Time::from_millis(ms.unsigned_abs()))
    }
}
