//! Computes splits and merges. A shard's range never changes: it is closed, and children replace it.

use std::ops::RangeInclusive;

use isthmus_model::shards::{Shard, ShardMap, even_ranges};

/// A boundary this close to where it belongs is kept. Ranges are rounded, so halves of thirds are not
/// exactly sixths, and moving a boundary by a few keys would cost a split and a merge.
const TOLERANCE: u128 = 1 << 20;

/// A shard map that is being changed. Shards are given by their position in it.
pub(super) struct Reshard<'r> {
    stream: &'r str,
    pub(super) map: ShardMap,
    now_ms: u64,
}

impl<'r> Reshard<'r> {
    pub(super) fn new(stream: &'r str, map: &ShardMap, now_ms: u64) -> Reshard<'r> {
        // Lists of shards by time need each change to be later than the one before.
        let earliest = map.shards.iter().map(|shard| shard.opened_ms.saturating_add(1)).max();
        Reshard { stream, map: map.clone(), now_ms: now_ms.max(earliest.unwrap_or(0)) }
    }

    fn range(&self, at: usize) -> (u128, u128) {
        self.map.shards[at].range.clone().into_inner()
    }

    /// Opens a shard, and closes its parents.
    fn add(&mut self, range: RangeInclusive<u128>, parents: &[usize]) -> usize {
        let shards = &mut self.map.shards;
        let number = shards.last().map_or(0, |last| last.number.saturating_add(1));
        let mut child = Shard::new(self.stream, number, range, self.now_ms);
        for parent in parents {
            shards[*parent].closed_ms = Some(self.now_ms);
            child.parents.push(shards[*parent].number);
        }
        shards.push(child);
        shards.len() - 1
    }

    /// Splits an open shard. `cut` is in its range, and is the first key of the second child.
    pub(super) fn split(&mut self, at: usize, cut: u128) -> [usize; 2] {
        let (first, last) = self.range(at);
        [self.add(first..=cut - 1, &[at]), self.add(cut..=last, &[at])]
    }

    /// Merges two open neighbours.
    pub(super) fn merge(&mut self, one: usize, other: usize) -> usize {
        let ((first, last), (other_first, other_last)) = (self.range(one), self.range(other));
        self.add(first.min(other_first)..=last.max(other_last), &[one, other])
    }

    /// Makes `count` open shards of equal size. Those that have the right range already stay open.
    pub(super) fn scale(&mut self, count: usize) {
        let shards = &self.map.shards;
        let mut open: Vec<_> = (0..shards.len()).filter(|at| shards[*at].is_open()).collect();
        open.sort_unstable_by_key(|at| self.range(*at));
        let firsts: Vec<_> = open.iter().map(|at| self.range(*at).0).collect();
        let snapped = |range: RangeInclusive<u128>| {
            let ideal = *range.start();
            let near = firsts.get(firsts.partition_point(|first| *first < ideal - TOLERANCE));
            near.copied().filter(|near| near.abs_diff(ideal) <= TOLERANCE).unwrap_or(ideal)
        };
        let cuts: Vec<_> = even_ranges(count).skip(1).map(snapped).collect();
        let mut pieces = Vec::new();
        for at in open {
            let (first, last) = self.range(at);
            let [from, to] = [first, last].map(|key| cuts.partition_point(|cut| *cut <= key));
            self.split_all(at, &cuts[from..to], &mut pieces);
        }
        let is_joined = |_: &usize, next: &usize| cuts.binary_search(&self.range(*next).0).is_err();
        for group in pieces.chunk_by(is_joined).collect::<Vec<_>>() {
            self.merge_all(group);
        }
    }

    /// Splits in the middle first, because consumers must finish each generation before the next.
    fn split_all(&mut self, at: usize, cuts: &[u128], pieces: &mut Vec<usize>) {
        let (before, rest) = cuts.split_at(cuts.len() / 2);
        let Some((cut, after)) = rest.split_first() else { return pieces.push(at) };
        let [low, high] = self.split(at, *cut);
        self.split_all(low, before, pieces);
        self.split_all(high, after, pieces);
    }

    fn merge_all(&mut self, group: &[usize]) -> usize {
        if let [only] = group {
            return *only;
        }
        let (low, high) = group.split_at(group.len() / 2);
        let (low, high) = (self.merge_all(low), self.merge_all(high));
        self.merge(low, high)
    }
}

#[cfg(test)]
mod tests {
    use isthmus_model::shards::OPEN_SHARDS_MAX;
    use proptest::prelude::*;

    use super::super::lifecycle::new_shards;
    use super::*;

    fn scaled(map: &ShardMap, count: usize) -> ShardMap {
        let mut reshard = Reshard::new("s", map, 0);
        reshard.scale(count);
        reshard.map
    }

    /// Each closed shard has the children of exactly one split or merge.
    fn check_lineage(map: &ShardMap) {
        assert_eq!(map.check(), Ok(()));
        let ends = |shard: &Shard| shard.range.clone().into_inner();
        let joined = |mut pair: [&Shard; 2]| {
            pair.sort_by_key(|shard| ends(shard));
            assert_eq!(ends(pair[0]).1 + 1, ends(pair[1]).0);
            (ends(pair[0]).0, ends(pair[1]).1)
        };
        for shard in &map.shards {
            let children: Vec<_> =
                map.shards.iter().filter(|child| child.parents.contains(&shard.number)).collect();
            assert!(children.iter().all(|child| Some(child.opened_ms) == shard.closed_ms));
            match children[..] {
                [] => assert!(shard.is_open()),
                [low, high] => assert_eq!(joined([low, high]), ends(shard)),
                [child] => {
                    let parents = [0, 1].map(|at| map.get(child.parents[at]).expect("a parent"));
                    assert_eq!(joined(parents), ends(child));
                }
                _ => panic!("{children:?}"),
            }
        }
    }

    #[test]
    fn doubling_and_halving_create_no_short_lived_shards() {
        for count in (1..30).chain([OPEN_SHARDS_MAX / 2]) {
            let doubled = scaled(&new_shards("s", count, 0), 2 * count);
            assert_eq!(doubled.shards.len(), 3 * count);
            assert_eq!(scaled(&doubled, 2 * count), doubled);
            assert_eq!(scaled(&doubled, count).shards.len(), 4 * count);
        }
    }

    proptest! {
        #[test]
        fn any_stream_is_scaled_to_equal_shards(
            cuts in prop::collection::btree_set(1..=u128::MAX, 0..12),
            counts in prop::collection::vec(1..24_usize, 1..4),
        ) {
            let mut reshard = Reshard::new("s", &new_shards("s", 1, 0), 0);
            reshard.split_all(0, &Vec::from_iter(cuts), &mut Vec::new());
            let mut map = reshard.map;
            for count in counts {
                let before = map;
                map = scaled(&before, count);
                check_lineage(&map);
                prop_assert!(before.shards.iter().zip(&map.shards).all(|(a, b)| a.range == b.range));
                prop_assert_eq!(map.open().len(), count);
                for (shard, ideal) in map.open().into_iter().zip(even_ranges(count)) {
                    prop_assert!(shard.range.start().abs_diff(*ideal.start()) <= TOLERANCE);
                }
            }
        }
    }
}
