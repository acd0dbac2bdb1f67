//! Which [behaviour flags](Behaviour) are enabled, and how a new data directory gets all of them.
//!
//! Flags need format 4, which a new cluster reaches only after its members have reported what they
//! read. Until then a setting that every release can read records that the data is new.

use isthmus_model::{Behaviour, Behaviours, SettingKey, SettingKind};

use super::Settings;

impl Settings {
    /// Whether a behaviour flag is enabled. If so, the log has at least [`Behaviour::format`].
    pub fn is_enabled(&self, flag: Behaviour) -> bool {
        self.behaviours.contains(flag)
    }

    pub(crate) fn behaviours(&self) -> Behaviours {
        self.behaviours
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
