//! Follows the changes of the stored bridges, so that changing one does not read all the others.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_broker::Settings;
use isthmus_model::{SettingKey, SettingKind, Value};

use crate::definition::migration;
use crate::stored::{Key, VALUE};
use crate::supervisor::Shared;

/// The queue of a move's bridge that has the same name at both ends.
fn moved_queue(definition: &Value) -> Option<&str> {
    let Value::Map(keys) = definition else { return None };
    let name = keys.get(migration::NAME)?.as_str()?;
    let has_name = |key: &&str| keys.get(key).and_then(Value::as_str) == Some(name);
    let ends = [["src-queue", "src-address"], ["dest-queue", "dest-address"]];
    ends.iter().all(|end| end.iter().any(has_name)).then_some(name)
}

/// The bridges that have changed since `earlier`. `None` if there are none, or if another change may
/// concern all bridges. The broker's own parameters do not count, because the audit log is one.
pub(crate) fn changed_bridges(now: &Settings, earlier: &Settings) -> Option<Vec<Key>> {
    let changed = now.changed_since(earlier)?.into_iter();
    let relevant = changed.filter(|key| key.kind != SettingKind::Parameter);
    let bridges: BTreeSet<_> = relevant.map(Key::of_parameter).collect::<Option<_>>()?;
    (!bridges.is_empty()).then(|| bridges.into_iter().collect())
}

/// The bridges that are parameters.
#[derive(Default)]
pub(crate) struct Index {
    indexed: Settings,
    /// By their [`moved_queue`].
    by_queue: BTreeMap<Option<String>, BTreeSet<Key>>,
    count: usize,
}

fn entry(settings: &Settings, setting: &SettingKey) -> Option<(Option<String>, Key)> {
    let key = Key::of_parameter(setting)?;
    Some((moved_queue(settings.get(setting)?.get(VALUE)?).map(str::to_owned), key))
}

impl Index {
    fn update(&mut self, now: Settings) {
        let changed = now.changed_since(&self.indexed).unwrap_or_else(|| {
            *self = Index::default();
            now.of_kind(SettingKind::ComponentParameter).map(|(key, _)| key).collect()
        });
        for setting in changed {
            if let Some((queue, key)) = entry(&self.indexed, setting)
                && let Some(keys) = self.by_queue.get_mut(&queue)
            {
                self.count -= usize::from(keys.remove(&key));
                if keys.is_empty() {
                    self.by_queue.remove(&queue);
                }
            }
            if let Some((queue, key)) = entry(&now, setting) {
                self.count += usize::from(self.by_queue.entry(queue).or_default().insert(key));
            }
        }
        self.indexed = now;
    }
}

impl Shared {
    fn with_index<T>(&self, read: impl FnOnce(&Index) -> T) -> T {
        let mut index = self.index.lock();
        let now = self.broker.settings().borrow().clone();
        index.update(now);
        read(&index)
    }

    /// How many bridges there are.
    pub(crate) fn bridge_count(&self) -> usize {
        let own = self.configured_keys().filter(|key| !self.has_parameter(key)).count();
        own + self.with_index(|index| index.count)
    }

    /// The parameters that move `queue` under its own name, or without one all the others.
    pub(crate) fn bridges_moving(&self, queue: Option<&str>) -> BTreeSet<Key> {
        let queue = queue.map(str::to_owned);
        self.with_index(|index| index.by_queue.get(&queue).cloned().unwrap_or_default())
    }
}
