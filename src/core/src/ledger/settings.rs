//! The settings of a ledger, and which of them have changed lately.

use std::sync::Arc;

use isthmus_model::{SettingKey, SettingKind, Table};
use rpds::{ListSync, RedBlackTreeMapSync};

/// Changes in one block of the history. Old changes are forgotten a block at a time.
const BLOCK: usize = 1024;

/// The history has one change for this many settings, and at least one full block. So a follower that
/// must compare all settings has missed a proportionate number of changes.
const SETTINGS_PER_CHANGE: usize = 8;

/// Every setting, in the order of the keys. A copy costs nothing.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    map: RedBlackTreeMapSync<SettingKey, Arc<Table>>,
    version: u64,
    /// The last changes, newest first.
    recent: ListSync<SettingKey>,
    /// Full blocks of earlier changes, newest first.
    earlier: Arc<[ListSync<SettingKey>]>,
}

impl Settings {
    /// The value of a setting.
    pub fn get(&self, key: &SettingKey) -> Option<&Arc<Table>> {
        self.map.get(key)
    }

    /// Every setting.
    pub fn iter(&self) -> impl Iterator<Item = (&SettingKey, &Arc<Table>)> {
        self.map.iter()
    }

    /// The settings of a kind, of every virtual host.
    pub fn of_kind(&self, kind: SettingKind) -> impl Iterator<Item = (&SettingKey, &Arc<Table>)> {
        let from = SettingKey::global(kind, "");
        self.map.range(from..).take_while(move |(key, _)| key.kind == kind)
    }

    /// The settings from `first` on that have its kind and its virtual host.
    pub fn starting_at(
        &self,
        first: SettingKey,
    ) -> impl Iterator<Item = (&SettingKey, &Arc<Table>)> {
        let (kind, vhost) = (first.kind, Arc::clone(&first.vhost));
        self.map.range(first..).take_while(move |(key, _)| key.kind == kind && key.vhost == vhost)
    }

    /// Grows with every change. It means nothing to another process.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// What was set or removed since `earlier` was copied from these settings, newest first; `None`
    /// if that is not known any more, or they are of another ledger.
    pub fn changed_since(&self, earlier: &Settings) -> Option<Vec<&SettingKey>> {
        let count = usize::try_from(self.version.checked_sub(earlier.version)?).ok()?;
        let mut history = self.recent.iter().chain(self.earlier.iter().flatten());
        let changed: Vec<&SettingKey> = history.by_ref().take(count).collect();
        // Ledgers of different origin can have equal versions, but not the same element in memory.
        let is_earlier = match (history.next(), earlier.recent.first()) {
            (Some(own), Some(last)) => std::ptr::eq(own, last),
            (None, None) => earlier.map.is_empty(),
            _ => false,
        };
        (is_earlier && changed.len() == count).then_some(changed)
    }

    pub(super) fn set(&mut self, key: &SettingKey, value: Option<&Arc<Table>>) {
        self.version += 1;
        if self.recent.len() >= BLOCK {
            let kept = self.earlier.iter().take(self.map.size() / SETTINGS_PER_CHANGE / BLOCK);
            self.earlier =
                std::iter::once(std::mem::take(&mut self.recent)).chain(kept.cloned()).collect();
        }
        self.recent.push_front_mut(key.clone());
        match value {
            Some(value) => self.map.insert_mut(key.clone(), Arc::clone(value)),
            None => drop(self.map.remove_mut(key)),
        }
    }

    /// Forgets what belongs to a deleted exchange.
    pub(super) fn forget_super_stream(&mut self, vhost: &str, name: &str) {
        for kind in [SettingKind::ShardMap, SettingKind::DataStream] {
            let key = SettingKey::of_vhost(kind, vhost, name);
            if self.map.contains_key(&key) {
                self.set(&key, None);
            }
        }
    }

    /// Forgets what belongs to a virtual host.
    pub(super) fn forget_vhost(&mut self, vhost: &str) {
        let kinds = SettingKind::ALL.into_iter().filter(|kind| kind.is_of_vhost());
        let own = kinds.flat_map(|kind| self.starting_at(SettingKey::of_vhost(kind, vhost, "")));
        let gone: Vec<SettingKey> = own.map(|(key, _)| key.clone()).collect();
        for key in &gone {
            self.set(key, None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(settings: &mut Settings, vhost: &str, numbers: std::ops::Range<usize>) {
        for number in numbers {
            let key = SettingKey::of_vhost(SettingKind::Topic, vhost, &number.to_string());
            settings.set(&key, Some(&Arc::default()));
        }
    }

    #[test]
    fn a_close_follower_never_compares_all_settings() {
        let mut settings = Settings::default();
        for number in 0..3 * BLOCK {
            let before = settings.clone();
            add(&mut settings, "/", number..number + 1);
            assert_eq!(settings.changed_since(&before).map(|keys| keys.len()), Some(1));
        }
    }

    #[test]
    fn the_history_grows_with_the_settings_and_is_bounded() {
        let mut settings = Settings::default();
        add(&mut settings, "/", 0..3 * SETTINGS_PER_CHANGE * BLOCK);
        let before = settings.clone();
        add(&mut settings, "/", 0..3 * BLOCK);
        assert_eq!(settings.changed_since(&before).map(|keys| keys.len()), Some(3 * BLOCK));
        add(&mut settings, "/", 0..3 * BLOCK);
        assert_eq!(settings.changed_since(&before), None);
    }

    #[test]
    fn a_deleted_virtual_host_takes_only_its_own_settings() {
        let mut settings = Settings::default();
        ["a", "b", "bb"].into_iter().for_each(|vhost| add(&mut settings, vhost, 0..1));
        settings.forget_vhost("b");
        assert_eq!(settings.iter().map(|(key, _)| &*key.vhost).collect::<Vec<_>>(), ["a", "bb"]);
    }
}
