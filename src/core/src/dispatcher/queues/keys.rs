//! An ordered list of consumers, by their keys in the table.

use std::collections::VecDeque;

use isthmus_model::IdMap;

/// In the place of a key that was taken out.
const GONE: usize = usize::MAX;

/// Slots at the front that are looked through before an index is made. A connection that ends removes
/// its consumers in their order, so that each is found there.
const LOOKED_THROUGH: usize = 32;

/// Keys of consumers, in order, each once. Most queues have one consumer, which takes no allocation
/// here; brokers have hundreds of thousands of such queues.
#[derive(Debug, Default)]
pub(crate) enum Keys {
    #[default]
    None,
    One(usize),
    /// It does not become `One` again: a queue that had several may have several again.
    Many(Box<Line>),
}

/// Several keys. Taking one out of the middle costs the same however many there are.
#[derive(Debug, Default)]
pub(crate) struct Line {
    /// The keys in order, and [`GONE`] where one was taken out.
    slots: VecDeque<usize>,
    /// How many of them are keys.
    len: usize,
    /// Where each key lies, while keys are taken out of the middle.
    places: Option<Places>,
}

/// An index of a [`Line`].
#[derive(Debug)]
struct Places {
    /// The place of each key, counted from the slot that was first when the index was made.
    of: IdMap<usize, u64>,
    /// Slots taken from the front since then.
    passed: u64,
    /// How often the line was changed at its ends since the index was last used.
    unused: usize,
}

impl Keys {
    pub(crate) fn len(&self) -> usize {
        match self {
            Keys::None => 0,
            Keys::One(_) => 1,
            Keys::Many(many) => many.len,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// All of them, from the front.
    pub(crate) fn iter(&self) -> impl Iterator<Item = usize> + '_ {
        let (one, many) = match self {
            Keys::None => (None, None),
            Keys::One(one) => (Some(*one), None),
            Keys::Many(many) => (None, Some(many.slots.iter().copied())),
        };
        one.into_iter().chain(many.into_iter().flatten().filter(|key| *key != GONE))
    }

    /// Adds one behind all others; it must not be here.
    pub(crate) fn push_back(&mut self, key: usize) {
        match self {
            Keys::None => *self = Keys::One(key),
            Keys::One(one) => {
                let slots = VecDeque::from([*one, key]);
                *self = Keys::Many(Box::new(Line { slots, len: 2, places: None }));
            }
            Keys::Many(many) => many.push_back(key),
        }
    }

    /// Takes out the first.
    pub(crate) fn pop_front(&mut self) -> Option<usize> {
        match self {
            Keys::Many(many) => many.pop_front(),
            Keys::None | Keys::One(_) => self.take_one(),
        }
    }

    /// Takes out the last.
    pub(super) fn pop_back(&mut self) -> Option<usize> {
        match self {
            Keys::Many(many) => many.pop_back(),
            Keys::None | Keys::One(_) => self.take_one(),
        }
    }

    fn take_one(&mut self) -> Option<usize> {
        match std::mem::take(self) {
            Keys::One(one) => Some(one),
            _ => None,
        }
    }

    /// Takes one out, if it is here.
    pub(crate) fn remove(&mut self, key: usize) {
        match self {
            Keys::One(one) if *one == key => *self = Keys::None,
            Keys::None | Keys::One(_) => {}
            Keys::Many(many) => many.remove(key),
        }
    }
}

impl Line {
    fn push_back(&mut self, key: usize) {
        if let Some(places) = &mut self.places {
            places.of.insert(key, places.passed + self.slots.len() as u64);
        }
        self.slots.push_back(key);
        self.len += 1;
        self.age_index();
    }

    fn pop_front(&mut self) -> Option<usize> {
        loop {
            let key = self.slots.pop_front()?;
            if let Some(places) = &mut self.places {
                places.passed += 1;
                places.of.remove(&key);
            }
            if key != GONE {
                return self.popped(key);
            }
        }
    }

    fn pop_back(&mut self) -> Option<usize> {
        loop {
            let key = self.slots.pop_back()?;
            if let Some(places) = &mut self.places {
                places.of.remove(&key);
            }
            if key != GONE {
                return self.popped(key);
            }
        }
    }

    fn popped(&mut self, key: usize) -> Option<usize> {
        self.len -= 1;
        self.age_index();
        Some(key)
    }

    /// Gives up an index that is not used any more.
    fn age_index(&mut self) {
        let Some(places) = &mut self.places else { return };
        places.unused += 1;
        if places.unused > self.slots.len() {
            self.slots.retain(|key| *key != GONE);
            self.places = None;
        }
    }

    fn remove(&mut self, key: usize) {
        if self.places.is_none() {
            let near = self.slots.iter().take(LOOKED_THROUGH).position(|each| *each == key);
            if let Some(at) = near {
                self.slots.remove(at);
                self.len -= 1;
                return;
            }
            if self.slots.len() <= LOOKED_THROUGH {
                return;
            }
        }
        let places = self.places.get_or_insert_with(|| Places {
            of: self.slots.iter().copied().zip(0..).collect(),
            passed: 0,
            unused: 0,
        });
        places.unused = 0;
        let Some(place) = places.of.remove(&key) else { return };
        self.slots[(place - places.passed) as usize] = GONE;
        self.len -= 1;
        while self.slots.front() == Some(&GONE) {
            self.slots.pop_front();
            places.passed += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn matches_a_queue(
            many in any::<bool>(),
            ops in proptest::collection::vec((0u8..6, 0usize..100), 0..300),
        ) {
            let (mut keys, mut model) = (Keys::default(), VecDeque::new());
            if many {
                (0..90).for_each(|key| keys.push_back(key));
                model.extend(0..90);
            }
            for (op, key) in ops {
                match op {
                    0 | 1 if !model.contains(&key) => {
                        keys.push_back(key);
                        model.push_back(key);
                    }
                    2 => prop_assert_eq!(keys.pop_front(), model.pop_front()),
                    3 => prop_assert_eq!(keys.pop_back(), model.pop_back()),
                    _ => {
                        keys.remove(key);
                        model.retain(|each| *each != key);
                    }
                }
                prop_assert!(keys.iter().eq(model.iter().copied()));
                prop_assert_eq!((keys.len(), keys.is_empty()), (model.len(), model.is_empty()));
            }
        }
    }

    #[test]
    fn index_is_given_up_when_it_is_not_used() {
        let mut keys = Keys::default();
        (0..100).for_each(|key| keys.push_back(key));
        keys.remove(70);
        let has_index = |keys: &Keys| matches!(keys, Keys::Many(line) if line.places.is_some());
        assert!(has_index(&keys));
        for _ in 0..101 {
            let first = keys.pop_front().expect("a key");
            keys.push_back(first);
        }
        assert!(!has_index(&keys));
        assert_eq!(keys.iter().count(), 99);
    }
}
