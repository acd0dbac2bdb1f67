//! Persistent ordered maps whose nodes store their entries contiguously.

use std::cmp::Ordering;
use std::collections::HashSet;
use std::slice;
use std::sync::Arc;

/// Entries of a node at the most: of queues' ids with counts a leaf is 512 bytes, and copying a
/// path of three levels (30,000 entries) about 1.5 KiB.
const WIDTH: usize = 32;

/// A persistent ordered map: a B+-tree whose nodes are copied when shared.
///
/// The ordered maps of `rpds` have two allocations an entry and allocate to be iterated; of this one
/// a small entry takes little more than its own size, and a fanout runs over neighbours.
///
/// What is looked for is told by a function that says how a key compares with it.
#[derive(Clone, Debug)]
pub(super) struct Tree<K, V>(Arc<Node<K, V>>);

#[derive(Clone, Debug)]
enum Node<K, V> {
    Leaf(Vec<(K, V)>),
    Branch(Children<K, V>),
}

/// Each with a bound that no key in it is below; except that the first takes all that is below the
/// second's, whatever its own says.
type Children<K, V> = Vec<Child<K, V>>;

type Child<K, V> = (K, Arc<Node<K, V>>);

impl<K, V> Default for Tree<K, V> {
    fn default() -> Self {
        Tree(Arc::new(Node::Leaf(Vec::new())))
    }
}

impl<K: Clone + Ord, V: Clone> Tree<K, V> {
    pub(super) fn is_empty(&self) -> bool {
        self.0.len() == 0
    }

    /// The entry that `compare` finds.
    pub(super) fn get(&self, compare: impl Fn(&K) -> Ordering) -> Option<&(K, V)> {
        let mut node = &*self.0;
        loop {
            match node {
                Node::Leaf(entries) => {
                    let at = entries.binary_search_by(|(key, _)| compare(key)).ok()?;
                    return entries.get(at);
                }
                Node::Branch(children) => node = &children[child_of(children, &compare)].1,
            }
        }
    }

    /// The value of the entry that `compare` finds, to be changed.
    pub(super) fn get_mut(&mut self, compare: impl Fn(&K) -> Ordering) -> Option<&mut V> {
        // Nothing is copied for what is not there.
        self.get(&compare)?;
        let mut node = &mut self.0;
        loop {
            match Arc::make_mut(node) {
                Node::Leaf(entries) => {
                    let at = entries.binary_search_by(|(key, _)| compare(key)).ok()?;
                    return entries.get_mut(at).map(|(_, value)| value);
                }
                Node::Branch(children) => {
                    let at = child_of(children, &compare);
                    node = &mut children[at].1;
                }
            }
        }
    }

    /// Puts `value` in the place of what is there for `key`.
    pub(super) fn insert(&mut self, key: K, value: V) {
        if let Some((bound, right)) = Node::insert(&mut self.0, key, value) {
            // The first child's bound says nothing.
            let left = (bound.clone(), self.0.clone());
            self.0 = Arc::new(Node::Branch(vec![left, (bound, right)]));
        }
    }

    /// Takes out the entry that `compare` finds; returns whether there was one.
    pub(super) fn remove(&mut self, compare: impl Fn(&K) -> Ordering) -> bool {
        if self.get(&compare).is_none() {
            return false;
        }
        Node::remove(&mut self.0, &compare);
        while let Node::Branch(children) = &*self.0
            && let [(_, only)] = &children[..]
        {
            self.0 = only.clone();
        }
        true
    }

    /// Every entry, in order.
    pub(super) fn iter(&self) -> Iter<'_, K, V> {
        let mut iter = Iter { branches: Vec::new(), leaf: [].iter() };
        iter.enter(&self.0);
        iter
    }

    /// The entries of the leaves that `other` does not share: all that differ, and their neighbours.
    pub(super) fn unshared<'t>(
        &'t self,
        other: &Self,
    ) -> impl Iterator<Item = &'t (K, V)> + use<'t, K, V> {
        let (mut own, mut others) = (vec![&self.0], vec![&other.0]);
        // Level by level, so that nothing below a shared node is looked at.
        loop {
            let addresses = |nodes: &[&Arc<Node<K, V>>]| -> HashSet<_> {
                nodes.iter().copied().map(Arc::as_ptr).collect()
            };
            let (in_own, in_others) = (addresses(&own), addresses(&others));
            own.retain(|node| !in_others.contains(&Arc::as_ptr(node)));
            others.retain(|node| !in_own.contains(&Arc::as_ptr(node)));
            if own.iter().chain(&others).all(|node| node.entries().is_some()) {
                return own.into_iter().filter_map(|leaf| leaf.entries()).flatten();
            }
            (own, others) = (next_level(own), next_level(others));
        }
    }

    /// Calls `each` with every entry, in order; allocates nothing.
    pub(super) fn for_each<'t>(&'t self, mut each: impl FnMut(&'t (K, V))) {
        self.0.for_each(&mut each);
    }
}

/// `nodes`, with each branch replaced by its children.
fn next_level<K, V>(nodes: Vec<&Arc<Node<K, V>>>) -> Vec<&Arc<Node<K, V>>> {
    let mut next = Vec::new();
    for node in nodes {
        match &**node {
            Node::Leaf(_) => next.push(node),
            Node::Branch(children) => next.extend(children.iter().map(|(_, child)| child)),
        }
    }
    next
}

/// The child that what is looked for is in if it is in any.
fn child_of<K, V>(children: &Children<K, V>, compare: impl Fn(&K) -> Ordering) -> usize {
    children.partition_point(|(bound, _)| compare(bound).is_le()).saturating_sub(1)
}

impl<K, V> Node<K, V> {
    fn len(&self) -> usize {
        match self {
            Node::Leaf(entries) => entries.len(),
            Node::Branch(children) => children.len(),
        }
    }

    /// The entries of a leaf; `None` for a branch.
    fn entries(&self) -> Option<&[(K, V)]> {
        match self {
            Node::Leaf(entries) => Some(entries),
            Node::Branch(_) => None,
        }
    }

    fn for_each<'t>(&'t self, each: &mut impl FnMut(&'t (K, V))) {
        match self {
            Node::Leaf(entries) => entries.iter().for_each(each),
            Node::Branch(children) => children.iter().for_each(|(_, child)| child.for_each(each)),
        }
    }
}

impl<K: Clone + Ord, V: Clone> Node<K, V> {
    /// Returns the right part if the node had to be split.
    fn insert(node: &mut Arc<Self>, key: K, value: V) -> Option<(K, Arc<Self>)> {
        match Arc::make_mut(node) {
            Node::Leaf(entries) => match entries.binary_search_by(|(each, _)| each.cmp(&key)) {
                Ok(at) => {
                    entries[at].1 = value;
                    None
                }
                Err(at) => {
                    let right = put(entries, at, (key, value))?;
                    Some((right[0].0.clone(), Arc::new(Node::Leaf(right))))
                }
            },
            Node::Branch(children) => {
                let at = child_of(children, |bound| bound.cmp(&key));
                let right = Node::insert(&mut children[at].1, key, value)?;
                let right = put(children, at + 1, right)?;
                Some((right[0].0.clone(), Arc::new(Node::Branch(right))))
            }
        }
    }

    /// Takes out an entry that is there.
    fn remove(node: &mut Arc<Self>, compare: &impl Fn(&K) -> Ordering) {
        match Arc::make_mut(node) {
            Node::Leaf(entries) => {
                if let Ok(at) = entries.binary_search_by(|(key, _)| compare(key)) {
                    entries.remove(at);
                }
            }
            Node::Branch(children) => {
                let at = child_of(children, compare);
                Node::remove(&mut children[at].1, compare);
                close_gap(children, at);
            }
        }
    }
}

/// Removes the child at `at` if it is empty, or joins it with a neighbour if both are small, so that
/// a map that shrank is no deeper and no sparser than one that never grew.
fn close_gap<K: Clone, V: Clone>(children: &mut Children<K, V>, at: usize) {
    if children[at].1.len() == 0 {
        children.remove(at);
        return;
    }
    let left = if at + 1 < children.len() { at } else { at.saturating_sub(1) };
    let Some((_, right)) = children.get(left + 1) else { return };
    // Half full after the join: a few additions do not split it at once.
    if children[left].1.len() + right.len() > WIDTH / 2 {
        return;
    }
    let (bound, right) = children.remove(left + 1);
    match (Arc::make_mut(&mut children[left].1), &*right) {
        (Node::Leaf(left), Node::Leaf(right)) => left.extend_from_slice(right),
        (Node::Branch(left), Node::Branch(right)) => {
            let seam = left.len();
            left.extend_from_slice(right);
            // What was a first child, which needs no bound of its own, now needs one.
            left[seam].0 = bound;
        }
        _ => unreachable!("siblings are of one height"),
    }
}

/// Puts `entry` at `at`. If there would be too many, returns the second half of them, taken off; or
/// the new one alone if it is the last, so that what comes in order leaves full nodes behind.
fn put<T>(entries: &mut Vec<T>, at: usize, entry: T) -> Option<Vec<T>> {
    if entries.len() < WIDTH {
        insert_with_little_room(entries, at, entry);
        return None;
    }
    if at == entries.len() {
        return Some(vec![entry]);
    }
    let mut right = entries.split_off(WIDTH / 2);
    entries.shrink_to_fit();
    match at.checked_sub(entries.len()) {
        Some(at) => insert_with_little_room(&mut right, at, entry),
        None => insert_with_little_room(entries, at, entry),
    }
    Some(right)
}

/// As [`Vec::insert`] where there are fewer than may be; that would double the room, and on average a
/// third of it would be unused.
fn insert_with_little_room<T>(entries: &mut Vec<T>, at: usize, entry: T) {
    if entries.len() == entries.capacity() {
        let more = (entries.len() / 2).clamp(1, WIDTH / 4).min(WIDTH - entries.len());
        entries.reserve_exact(more);
    }
    entries.insert(at, entry);
}

/// See [`Tree::iter`].
pub(super) struct Iter<'t, K, V> {
    /// Children to go on with, of the root first.
    branches: Vec<slice::Iter<'t, Child<K, V>>>,
    leaf: slice::Iter<'t, (K, V)>,
}

impl<'t, K, V> Iter<'t, K, V> {
    /// Goes on with what is below `node`.
    fn enter(&mut self, mut node: &'t Node<K, V>) {
        loop {
            match node {
                Node::Leaf(entries) => {
                    self.leaf = entries.iter();
                    return;
                }
                Node::Branch(children) => {
                    let mut children = children.iter();
                    let Some((_, first)) = children.next() else { return };
                    self.branches.push(children);
                    node = first;
                }
            }
        }
    }
}

impl<'t, K, V> Iterator for Iter<'t, K, V> {
    type Item = &'t (K, V);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(entry) = self.leaf.next() {
                return Some(entry);
            }
            match self.branches.last_mut()?.next() {
                Some((_, child)) => self.enter(child),
                None => drop(self.branches.pop()),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    fn leaf_room(node: &Node<u64, u32>) -> (usize, usize) {
        match node {
            Node::Leaf(entries) => (entries.len(), entries.capacity()),
            Node::Branch(children) => children.iter().fold((0, 0), |(len, room), (_, child)| {
                let (of_len, of_room) = leaf_room(child);
                (len + of_len, room + of_room)
            }),
        }
    }

    #[test]
    fn ordered_inserts_fill_nodes() {
        let mut tree = Tree::default();
        (0..10_000).for_each(|key| tree.insert(key, 1));
        let (len, room) = leaf_room(&tree.0);
        assert_eq!(len, 10_000);
        assert!(room < 10_000 + 2 * WIDTH, "{room}");
    }

    #[test]
    fn unshared_entries_are_the_changes_and_their_neighbours() {
        // Up to 32 entries the tree is a leaf, and it gains a level after 32 and 1,024.
        for len in [0, 31, 32, 1_024, 30_000] {
            let mut old = Tree::default();
            (0..len).for_each(|key| old.insert(key, 1));
            assert_eq!(old.unshared(&old.clone()).count(), 0);
            let mut new = old.clone();
            new.insert(len, 1);
            new.insert(len / 2, 2);
            let entries: Vec<(u64, u32)> = new.unshared(&old).copied().collect();
            assert!(entries.contains(&(len / 2, 2)), "{len}");
            assert!(entries.iter().any(|(key, _)| *key == len), "{len}");
            assert!(entries.len() <= 3 * WIDTH, "{} of {len}", entries.len());
            assert_eq!(old.unshared(&new).any(|entry| *entry == (len / 2, 1)), len > 0);
        }
    }

    proptest! {
        #[test]
        fn matches_an_ordered_map(ops in prop::collection::vec((0u64..400, 0u8..5), 0..3000)) {
            let mut tree = Tree::<u64, u32>::default();
            let mut model = BTreeMap::<u64, u32>::new();
            let mut earlier = Vec::new();
            // The first half mostly grows, the second mostly shrinks.
            for (i, (key, dice)) in ops.iter().enumerate() {
                let (key, value) = (*key, i as u32);
                let grow = if i < ops.len() / 2 { *dice < 4 } else { *dice < 1 };
                if *dice == 2 && let Some(there) = model.get_mut(&key) {
                    *there = value;
                    *tree.get_mut(|each| each.cmp(&key)).expect("it is there") = value;
                } else if grow {
                    tree.insert(key, value);
                    model.insert(key, value);
                } else {
                    prop_assert_eq!(tree.remove(|each| each.cmp(&key)), model.remove(&key).is_some());
                }
                let found = tree.get(|each| each.cmp(&key)).map(|(_, value)| *value);
                prop_assert_eq!(found, model.get(&key).copied());
                if i % 97 == 0 {
                    earlier.push((tree.clone(), model.clone()));
                }
            }
            earlier.push((tree, model));
            for (tree, model) in &earlier {
                let all: Vec<_> = model.iter().map(|(key, value)| (*key, *value)).collect();
                prop_assert_eq!(tree.iter().copied().collect::<Vec<_>>(), &all[..]);
                let mut each = Vec::new();
                tree.for_each(|entry| each.push(*entry));
                prop_assert_eq!(each, all);
                prop_assert_eq!(tree.is_empty(), model.is_empty());
            }
            let (mut tree, model) = earlier.pop().expect("the last was pushed");
            for key in model.keys() {
                prop_assert!(tree.remove(|each| each.cmp(key)));
            }
            prop_assert!(tree.is_empty() && tree.iter().next().is_none());
        }
    }
}
