//! Which [behaviour flags](Behaviour) are enabled, and how a new data directory gets all of them.
//!
//! Flags need format 4, which a new cluster reaches only after its members have reported what they
//! read. Until then a setting that every release can read records that the data is new.

use std::sync::Arc;

use isthmus_model::{Behaviour, Behaviours, SettingKey, SettingKind};

use super::Settings;
use crate::Fact;

fn new_data_key() -> SettingKey {
    SettingKey::global(SettingKind::Parameter, "data.new")
}

/// Records that the data directory is new.
pub(super) fn mark_as_new() -> Fact {
    Fact::Setting { key: new_data_key(), value: Some(Arc::default()) }
}

/// Enables every flag of `format`, and removes the mark of [`mark_as_new`].
pub(super) fn enable_all(format: u32) -> impl Iterator<Item = Fact> {
    let enable = |flag: &Behaviour| Fact::Setting { key: flag.key(), value: Some(Arc::default()) };
    let flags = Behaviour::ALL.iter().filter(move |flag| flag.format() <= format);
    flags.map(enable).chain([Fact::Setting { key: new_data_key(), value: None }])
}

impl Settings {
    /// Whether a behaviour flag is enabled. If so, the log has at least [`Behaviour::format`].
    pub fn is_enabled(&self, flag: Behaviour) -> bool {
        self.behaviours.contains(flag)
    }

    pub(crate) fn behaviours(&self) -> Behaviours {
        self.behaviours
    }

    /// Whether this is a new cluster that has not reached the newest format yet.
    pub fn is_initialising(&self) -> bool {
        self.get(&new_data_key()).is_some()
    }

    /// Updates the bits that [`Settings::is_enabled`] reads.
    pub(super) fn track_behaviour(&mut self, key: &SettingKey, is_set: bool) {
        if key.kind == SettingKind::Behaviour
            && let Some(flag) = Behaviour::named(&key.name)
        {
            self.behaviours.set(flag, is_set);
        }
    }
}
