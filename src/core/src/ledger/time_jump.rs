//! Remembers a jump of log time that may come from a wrong clock instead of downtime (ADR 61).

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use isthmus_model::{SettingKey, SettingKind, Table, Time, Value};

use super::Ledger;
use crate::{Fact, LogEntry};

/// Longer than a weekend, and shorter than the default retention of SQS.
const PLAUSIBLE_DOWNTIME: Duration = Duration::from_hours(3 * 24);

const FIELDS: [&str; 2] = ["before-ms", "after-ms"];

fn key() -> SettingKey {
    SettingKey::global(SettingKind::Parameter, "time-jump")
}

impl Ledger {
    /// The entry that begins a term at `time`.
    pub fn first_entry(&self, mut facts: Vec<Fact>, time: Time) -> LogEntry {
        if self.time() != Time(0) && time.since(self.time()) > PLAUSIBLE_DOWNTIME {
            // Rounded up, to cover the messages of the last entry.
            let times = [self.time().as_millis() + 1, time.as_millis()].map(Value::Uint);
            let fields = FIELDS.map(str::to_owned).into_iter().zip(times);
            let value = Some(Arc::new(Table(fields.collect())));
            facts.push(Fact::Setting { key: key(), value });
        }
        LogEntry { time, facts }
    }

    /// The log times before and after the last such jump.
    pub(crate) fn time_jump(&self) -> Option<Range<Time>> {
        let table = self.settings().get(&key())?;
        let [before, after] = FIELDS.map(|name| table.get(name)?.as_i64());
        let time = |ms: i64| Time::from_millis(ms.unsigned_abs());
        Some(time(before?)..time(after?))
    }
}
