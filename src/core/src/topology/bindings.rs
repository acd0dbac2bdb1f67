//! Bindings, and sets of them.

use std::cmp::Ordering;
use std::collections::HashSet;
use std::sync::Arc;

use isthmus_model::{BindingDef, Creator, Destination};

use super::tree::Tree;
use super::values::Canonical;

/// A binding, ordered by its source, destination, key and the meaning of its arguments.
#[derive(Debug)]
pub(super) struct Binding {
    pub(super) def: BindingDef,
    pub(super) creator: Creator,
    arguments: Canonical,
}

impl Binding {
    pub(super) fn new(def: BindingDef) -> Binding {
        let arguments = Canonical::of(&def.arguments);
        Binding { def, creator: Creator::Client, arguments }
    }

    pub(super) fn created_by(self, creator: Creator) -> Binding {
        Binding { creator, ..self }
    }

    fn key(&self) -> (&str, &Destination, &str, &Canonical) {
        (&self.def.source, &self.def.destination, &self.def.routing_key, &self.arguments)
    }
}

impl PartialEq for Binding {
    fn eq(&self, other: &Binding) -> bool {
        self.key() == other.key()
    }
}

impl Eq for Binding {}

impl PartialOrd for Binding {
    fn partial_cmp(&self, other: &Binding) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Binding {
    fn cmp(&self, other: &Binding) -> Ordering {
        self.key().cmp(&other.key())
    }
}

/// A persistent set of bindings, in their order. Most queues have one at the most.
#[derive(Clone, Debug, Default)]
pub(super) enum Bindings {
    #[default]
    None,
    One(Arc<Binding>),
    /// It does not become one again before it is empty.
    Many {
        tree: Tree<Arc<Binding>, ()>,
        len: u32,
    },
}

impl Bindings {
    pub(super) fn len(&self) -> usize {
        match self {
            Bindings::None => 0,
            Bindings::One(_) => 1,
            Bindings::Many { len, .. } => *len as usize,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        matches!(self, Bindings::None)
    }

    /// The one that is the same as `binding`.
    pub(super) fn get(&self, binding: &Binding) -> Option<&Arc<Binding>> {
        match self {
            Bindings::None => None,
            Bindings::One(one) => (**one == *binding).then_some(one),
            Bindings::Many { tree, .. } => {
                tree.get(|each| (**each).cmp(binding)).map(|(binding, ())| binding)
            }
        }
    }

    /// Adds one that is not there.
    pub(super) fn insert(&mut self, binding: Arc<Binding>) {
        match self {
            Bindings::None => *self = Bindings::One(binding),
            Bindings::One(one) => {
                let mut tree = Tree::default();
                tree.insert(one.clone(), ());
                tree.insert(binding, ());
                *self = Bindings::Many { tree, len: 2 };
            }
            Bindings::Many { tree, len } => {
                tree.insert(binding, ());
                *len += 1;
            }
        }
    }

    /// Takes out the one that is the same as `binding`; returns whether there was one.
    pub(super) fn remove(&mut self, binding: &Binding) -> bool {
        let left = match self {
            Bindings::One(one) if **one == *binding => 0,
            Bindings::None | Bindings::One(_) => return false,
            Bindings::Many { tree, len } => {
                if !tree.remove(|each| (**each).cmp(binding)) {
                    return false;
                }
                *len -= 1;
                *len
            }
        };
        if left == 0 {
            *self = Bindings::None;
        }
        true
    }

    /// Those that the snapshot `other` does not have, or has from another declaration. It does not
    /// look at what both share.
    pub(super) fn not_in<'b>(&'b self, other: &Bindings) -> Vec<&'b Arc<Binding>> {
        let (mut own, others): (Vec<_>, HashSet<_>) = match (self, other) {
            (Bindings::Many { tree, .. }, Bindings::Many { tree: other, .. }) => (
                tree.unshared(other).map(|(binding, ())| binding).collect(),
                other.unshared(tree).map(|(binding, ())| Arc::as_ptr(binding)).collect(),
            ),
            _ => (self.iter().collect(), other.iter().map(Arc::as_ptr).collect()),
        };
        own.retain(|binding| !others.contains(&Arc::as_ptr(binding)));
        own
    }

    /// All of them, in order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<Binding>> {
        let (one, many) = match self {
            Bindings::None => (None, None),
            Bindings::One(one) => (Some(one), None),
            Bindings::Many { tree, .. } => (None, Some(tree.iter())),
        };
        one.into_iter().chain(many.into_iter().flatten().map(|(binding, ())| binding))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use isthmus_model::Table;
    use proptest::prelude::*;

    use super::*;

    fn binding(n: u8) -> Arc<Binding> {
        let destination = Destination::Queue("q".into());
        let routing_key = n.to_string().into();
        let arguments = Table::default();
        Arc::new(Binding::new(BindingDef {
            source: "x".into(),
            destination,
            routing_key,
            arguments,
        }))
    }

    proptest! {
        #[test]
        fn matches_an_ordered_set(ops in prop::collection::vec((any::<bool>(), 0u8..60), 0..300)) {
            let (mut bindings, mut model) = (Bindings::default(), BTreeSet::new());
            for (adds, n) in ops {
                let binding = binding(n);
                if adds && bindings.get(&binding).is_none() {
                    bindings.insert(binding.clone());
                    model.insert(binding);
                } else {
                    prop_assert_eq!(bindings.remove(&binding), model.remove(&binding));
                }
                prop_assert_eq!(bindings.len(), model.len());
                prop_assert_eq!(bindings.is_empty(), model.is_empty());
            }
            prop_assert!(bindings.iter().eq(model.iter()));
        }
    }
}
