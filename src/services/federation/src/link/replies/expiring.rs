//! A map with a deadline for each entry.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;

/// Beyond this many entries, those with the earliest deadlines expire at once.
const ENTRIES_MAX: usize = 10_000;

/// A bounded map with deadlines. Entries stay until [`Expiring::pop`] returns them.
pub(super) struct Expiring<K, V> {
    entries: BTreeMap<K, (Instant, V)>,
    deadlines: BTreeSet<(Instant, K)>,
}

impl<K: Ord + Clone, V> Expiring<K, V> {
    pub(super) fn new() -> Self {
        Expiring { entries: BTreeMap::new(), deadlines: BTreeSet::new() }
    }

    pub(super) fn get(&self, key: &K) -> Option<&V> {
        self.entries.get(key).map(|(_, value)| value)
    }

    pub(super) fn insert(&mut self, key: K, value: V, deadline: Instant) {
        self.remove(&key);
        self.entries.insert(key.clone(), (deadline, value));
        self.deadlines.insert((deadline, key));
    }

    pub(super) fn remove(&mut self, key: &K) {
        if let Some((key, (deadline, _))) = self.entries.remove_entry(key) {
            self.deadlines.remove(&(deadline, key));
        }
    }

    /// Gives an entry a new deadline, and returns it.
    pub(super) fn renew(&mut self, key: &K, deadline: Instant) -> Option<&V> {
        let (old, value) = self.entries.get_mut(key)?;
        self.deadlines.remove(&(std::mem::replace(old, deadline), key.clone()));
        self.deadlines.insert((deadline, key.clone()));
        Some(value)
    }

    pub(super) fn is_overfull(&self) -> bool {
        self.entries.len() > ENTRIES_MAX
    }

    /// Removes an entry that has expired.
    pub(super) fn pop(&mut self, now: Instant) -> Option<(K, V)> {
        self.deadlines.first().filter(|(deadline, _)| *deadline <= now || self.is_overfull())?;
        let (_, key) = self.deadlines.pop_first()?;
        self.entries.remove(&key).map(|(_, value)| (key, value))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn entries_expire_by_their_latest_deadline_or_beyond_the_limit() {
        let (now, mut map) = (Instant::now(), Expiring::new());
        let after = |seconds| now + Duration::from_secs(seconds);
        (0..=ENTRIES_MAX).for_each(|key| map.insert(key, (), after(1)));
        map.renew(&0, after(3));
        map.insert(1, (), after(2));
        assert_eq!([map.pop(now), map.pop(now)], [Some((2, ())), None]);
        assert_eq!(std::iter::from_fn(|| map.pop(after(1))).count(), ENTRIES_MAX - 2);
        assert_eq!([map.pop(after(2)), map.pop(after(2))], [Some((1, ())), None]);
        assert_eq!(map.get(&0), Some(&()));
    }
}
