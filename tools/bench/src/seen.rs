//! The set of received sequence numbers, with at most a bit for each.

use std::collections::VecDeque;

/// The sequence numbers of one block.
const BLOCK: u64 = 32_768;

/// A set of sequence numbers that is nearly complete and filled nearly in order. Complete blocks
/// take no memory.
#[derive(Debug, Default)]
pub(crate) struct Seen {
    /// All blocks before this one are complete.
    first: u64,
    blocks: VecDeque<Block>,
    unique: u64,
    /// One more than the largest.
    end: u64,
}

#[derive(Debug)]
struct Block {
    count: u64,
    /// `None` while the block is empty and once it is complete; `count` tells which.
    bits: Option<Box<[u64; (BLOCK / 64) as usize]>>,
}

impl Seen {
    /// Adds a number and returns whether it is new. Numbers beyond the range of any run (2⁴⁰ ahead
    /// of the others) are ignored.
    #[inline]
    pub(crate) fn insert(&mut self, sequence: u64) -> bool {
        let block = sequence / BLOCK;
        if block < self.first || sequence >= 1 << 40 {
            return false;
        }
        let at = (block - self.first) as usize;
        while self.blocks.len() <= at {
            self.blocks.push_back(Block { count: 0, bits: None });
        }
        let block = &mut self.blocks[at];
        if block.count == BLOCK {
            return false;
        }
        let bits = block.bits.get_or_insert_with(|| Box::new([0; (BLOCK / 64) as usize]));
        let (word, bit) = ((sequence % BLOCK / 64) as usize, 1 << (sequence % 64));
        if bits[word] & bit != 0 {
            return false;
        }
        bits[word] |= bit;
        block.count += 1;
        self.unique += 1;
        self.end = self.end.max(sequence + 1);
        if block.count == BLOCK {
            block.bits = None;
            while self.blocks.front().is_some_and(|block| block.count == BLOCK) {
                self.blocks.pop_front();
                self.first += 1;
            }
        }
        true
    }

    /// The size of the set.
    pub(crate) fn unique(&self) -> u64 {
        self.unique
    }

    /// One more than the largest number in the set.
    pub(crate) fn end(&self) -> u64 {
        self.end
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn complete_blocks_take_no_memory() {
        let mut seen = Seen::default();
        assert!((0..10 * BLOCK).all(|n| seen.insert(n)));
        assert!(seen.blocks.is_empty());
        assert!(!seen.insert(5));
        assert_eq!((seen.unique(), seen.end()), (10 * BLOCK, 10 * BLOCK));
    }

    #[test]
    fn gaps_are_kept() {
        let mut seen = Seen::default();
        (0..5 * BLOCK).filter(|&n| n != 77).for_each(|n| assert!(seen.insert(n)));
        assert_eq!((seen.unique(), seen.end()), (5 * BLOCK - 1, 5 * BLOCK));
        assert_eq!(seen.blocks.iter().filter(|block| block.bits.is_some()).count(), 1);
        assert!(seen.insert(77));
        assert!(!seen.insert(77));
    }

    proptest! {
        #[test]
        fn matches_a_hash_set(numbers in proptest::collection::vec(0_u64..100_000, 0..500)) {
            let (mut seen, mut model) = (Seen::default(), HashSet::new());
            for &n in &numbers {
                prop_assert_eq!(seen.insert(n), model.insert(n));
            }
            prop_assert_eq!(seen.unique(), model.len() as u64);
        }
    }
}
