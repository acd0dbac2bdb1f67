//! Persistent maps with string keys.

use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, LazyLock};

use super::tree::Tree;

/// One for all maps, which are many. Random, so that clients cannot choose texts that fall together.
static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// A persistent map by text, in the order of the texts' hashes: what is looked for is compared with
/// numbers, and with one text in the end. Of the hashed maps of `rpds` each entry takes two
/// allocations, some 70 bytes more than here, where it lies among its neighbours.
#[derive(Clone, Debug)]
pub(super) struct ByText<V>(Tree<Key, V>);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    hash: u64,
    text: Arc<str>,
}

impl<V> Default for ByText<V> {
    fn default() -> Self {
        ByText(Tree::default())
    }
}

/// How keys compare with that of `text`.
fn compared_with(text: &str) -> impl Fn(&Key) -> std::cmp::Ordering {
    let hash = HASHER.hash_one(text);
    move |key| key.hash.cmp(&hash).then_with(|| (*key.text).cmp(text))
}

impl<V: Clone> ByText<V> {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn get(&self, text: &str) -> Option<&V> {
        self.0.get(compared_with(text)).map(|(_, value)| value)
    }

    pub(super) fn get_mut(&mut self, text: &str) -> Option<&mut V> {
        self.0.get_mut(compared_with(text))
    }

    pub(super) fn insert(&mut self, text: Arc<str>, value: V) {
        let hash = HASHER.hash_one(&*text);
        self.0.insert(Key { hash, text }, value);
    }

    /// Takes out what is there for `text`, if anything is.
    pub(super) fn remove(&mut self, text: &str) {
        self.0.remove(compared_with(text));
    }

    /// The values that may differ from those of `other`, in no order. They are few if one map is a
    /// copy of the other with few changes.
    pub(super) fn unshared<'t>(&'t self, other: &Self) -> impl Iterator<Item = &'t V> + use<'t, V> {
        self.0.unshared(&other.0).map(|(_, value)| value)
    }

    /// Every value, in no order.
    pub(super) fn values(&self) -> impl Iterator<Item = &V> {
        self.0.iter().map(|(_, value)| value)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn matches_a_map(ops in prop::collection::vec((0u8..4, 0u32..200, any::<u32>()), 0..600)) {
            let (mut map, mut model) = (ByText::default(), BTreeMap::new());
            for (op, key, value) in ops {
                let key = key.to_string();
                match op {
                    0 | 1 => {
                        map.insert(key.as_str().into(), value);
                        model.insert(key.clone(), value);
                    }
                    2 => {
                        map.remove(&key);
                        model.remove(&key);
                    }
                    _ => {
                        let (one, other) = (map.get_mut(&key), model.get_mut(&key));
                        prop_assert_eq!(&one, &other);
                        if let (Some(one), Some(other)) = (one, other) {
                            (*one, *other) = (value, value);
                        }
                    }
                }
                prop_assert_eq!(map.get(&key), model.get(&key));
                prop_assert_eq!(map.is_empty(), model.is_empty());
            }
            let mut values: Vec<u32> = map.values().copied().collect();
            let mut expected: Vec<u32> = model.into_values().collect();
            values.sort_unstable();
            expected.sort_unstable();
            prop_assert_eq!(values, expected);
        }
    }
}
