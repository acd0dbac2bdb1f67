//! Counters of objects that have a name in a virtual host, and which of them have changed.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use slab::Slab;

/// The counters of one exchange or topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Named<C> {
    /// Identifies it in a [`Link`](super::Link). Not reused within a term.
    pub id: u64,
    /// Its virtual host.
    pub vhost: Arc<str>,
    /// Its name.
    pub name: Arc<str>,
    /// What was counted since the term began.
    pub counters: C,
}

#[derive(Debug)]
struct Entry<C> {
    named: Named<C>,
    is_changed: bool,
}

/// Publishers mostly stay with one exchange for a while, so the last one is tried first.
#[derive(Debug, Default)]
pub(super) struct NamedTable<C> {
    entries: Slab<Entry<C>>,
    places: HashMap<Arc<str>, HashMap<Arc<str>, usize>>,
    changed: BTreeSet<usize>,
    last: usize,
    next_id: u64,
}

impl<C: Copy + Default> NamedTable<C> {
    fn place(&self, vhost: &str, name: &str) -> Option<usize> {
        self.places.get(vhost)?.get(name).copied()
    }

    pub(super) fn get(&self, vhost: &str, name: &str) -> C {
        self.place(vhost, name).map_or_else(C::default, |at| self.entries[at].named.counters)
    }

    /// The entry of an object, which counts as changed. It is added only if the object `exists`.
    #[inline]
    pub(super) fn change(
        &mut self,
        vhost: &Arc<str>,
        name: &str,
        exists: impl FnOnce() -> bool,
    ) -> Option<&mut Named<C>> {
        let is_it = |entry: &Entry<C>| *entry.named.name == *name && entry.named.vhost == *vhost;
        if !self.entries.get(self.last).is_some_and(is_it) {
            let known = self.place(vhost, name);
            self.last = known.or_else(|| exists().then(|| self.add(vhost, name)))?;
        }
        let entry = &mut self.entries[self.last];
        if !entry.is_changed {
            entry.is_changed = true;
            self.changed.insert(self.last);
        }
        Some(&mut entry.named)
    }

    #[cold]
    fn add(&mut self, vhost: &Arc<str>, name: &str) -> usize {
        let (id, name) = (self.next_id, Arc::<str>::from(name));
        self.next_id += 1;
        let named =
            Named { id, vhost: Arc::clone(vhost), name: Arc::clone(&name), counters: C::default() };
        let place = self.entries.insert(Entry { named, is_changed: false });
        self.places.entry(Arc::clone(vhost)).or_default().insert(name, place);
        place
    }

    /// Takes up to `max` of those that have changed since they were last taken.
    pub(super) fn take_changed(&mut self, max: usize) -> Vec<Named<C>> {
        let next = || {
            let entry = &mut self.entries[self.changed.pop_first()?];
            entry.is_changed = false;
            Some(entry.named.clone())
        };
        std::iter::from_fn(next).take(max).collect()
    }

    pub(super) fn forget(&mut self, vhost: &str, name: &str) {
        if let Some(place) = self.places.get_mut(vhost).and_then(|places| places.remove(name)) {
            self.entries.remove(place);
            self.changed.remove(&place);
        }
    }

    pub(super) fn forget_vhost(&mut self, vhost: &str) {
        for place in self.places.remove(vhost).into_iter().flat_map(HashMap::into_values) {
            self.entries.remove(place);
            self.changed.remove(&place);
        }
    }
}
