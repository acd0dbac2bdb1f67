//! An ordered map that needs little memory for few entries. A B-tree's first node has room for 11,
//! and most persistent sessions have one note.

use std::collections::BTreeMap;

const FEW_MAX: usize = 8;

#[derive(Clone, Debug, Default)]
pub(super) struct SmallMap<K, V> {
    /// Sorted, and empty while `many` is not.
    few: Vec<(K, V)>,
    many: BTreeMap<K, V>,
}

impl<K: Ord, V> SmallMap<K, V> {
    pub(super) fn len(&self) -> usize {
        self.few.len() + self.many.len()
    }

    fn position(&self, key: &K) -> Result<usize, usize> {
        self.few.binary_search_by(|(other, _)| other.cmp(key))
    }

    pub(super) fn get(&self, key: &K) -> Option<&V> {
        self.position(key).map_or_else(|_| self.many.get(key), |at| Some(&self.few[at].1))
    }

    pub(super) fn iter_from(&self, first: K) -> impl Iterator<Item = (&K, &V)> {
        let (Ok(at) | Err(at)) = self.position(&first);
        self.few[at..].iter().map(|(key, value)| (key, value)).chain(self.many.range(first..))
    }

    pub(super) fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.position(&key) {
            Ok(at) => Some(std::mem::replace(&mut self.few[at].1, value)),
            Err(at) if self.many.is_empty() && self.few.len() < FEW_MAX => {
                self.few.reserve_exact(1);
                self.few.insert(at, (key, value));
                None
            }
            Err(_) => {
                self.many.extend(self.few.drain(..));
                self.many.insert(key, value)
            }
        }
    }

    pub(super) fn remove(&mut self, key: &K) -> Option<V> {
        self.position(key).map_or_else(|_| self.many.remove(key), |at| Some(self.few.remove(at).1))
    }
}
