//! The group of each message, in about eight bytes.

use std::collections::BTreeMap;
use std::ops::Range;

use isthmus_model::Sequence;

use crate::groups::GROUP_BITS;

/// Neighbouring sequences share a block, so that a run needs one lookup.
const BLOCK: u64 = 256;

const READY: u64 = 1 << GROUP_BITS;
const OFFSET_SHIFT: u32 = GROUP_BITS + 1;

/// From the highest bit: a message's offset in its block, whether it is ready, and its group.
#[derive(Clone, Copy, Debug)]
struct Member(u64);

impl Member {
    fn offset(self) -> u64 {
        self.0 >> OFFSET_SHIFT
    }

    fn is_ready(self) -> bool {
        self.0 & READY != 0
    }

    fn group(self) -> u64 {
        self.0 & (READY - 1)
    }
}

/// Messages with their groups, and whether each is ready.
#[derive(Debug, Default)]
pub(super) struct Members {
    /// By their first sequence. Each is sorted, and none is empty.
    blocks: BTreeMap<Sequence, Vec<Member>>,
    len: usize,
    ready: u64,
}

fn block_of(sequence: Sequence) -> Sequence {
    sequence - sequence % BLOCK
}

/// The positions of `first..end` in the block that begins at `start`.
fn positions(block: &[Member], start: Sequence, first: Sequence, end: Sequence) -> Range<usize> {
    let below = |sequence| block.partition_point(|member| start + member.offset() < sequence);
    below(first)..below(end)
}

impl Members {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// How many of them are ready.
    pub(super) fn ready(&self) -> u64 {
        self.ready
    }

    /// Adds a message that is not here.
    pub(super) fn insert(&mut self, sequence: Sequence, group: u64, is_ready: bool) {
        let (block, offset) =
            (self.blocks.entry(block_of(sequence)).or_default(), sequence % BLOCK);
        let at = block.iter().rposition(|member| member.offset() < offset).map_or(0, |at| at + 1);
        block.insert(at, Member((offset << OFFSET_SHIFT) | (u64::from(is_ready) * READY) | group));
        self.len += 1;
        self.ready += u64::from(is_ready);
    }

    /// False also for a message that is not here.
    pub(super) fn is_ready(&self, sequence: Sequence) -> bool {
        let Some(block) = self.blocks.get(&block_of(sequence)) else { return false };
        let at = block.binary_search_by_key(&(sequence % BLOCK), |member| member.offset());
        at.is_ok_and(|at| block[at].is_ready())
    }

    /// Marks the messages of `first..first + len` that are here, and passes each with its group.
    pub(super) fn mark(
        &mut self,
        first: Sequence,
        len: u64,
        is_ready: bool,
        mut each: impl FnMut(Sequence, u64),
    ) {
        let end = first.saturating_add(len);
        for (start, block) in self.blocks.range_mut(block_of(first)..end) {
            let positions = positions(block, *start, first, end);
            for member in &mut block[positions] {
                self.ready = self.ready + u64::from(is_ready) - u64::from(member.is_ready());
                member.0 = (member.0 & !READY) | (u64::from(is_ready) * READY);
                each(start + member.offset(), member.group());
            }
        }
    }

    /// Removes the messages of `first..first + len` that are here, and returns them with their groups.
    pub(super) fn remove(&mut self, first: Sequence, len: u64) -> Vec<(Sequence, u64)> {
        let (end, mut removed) = (first.saturating_add(len), Vec::new());
        let emptied = self.blocks.extract_if(block_of(first)..end, |start, block| {
            let members = block.drain(positions(block, *start, first, end));
            removed.extend(members.map(|member| {
                self.ready -= u64::from(member.is_ready());
                (start + member.offset(), member.group())
            }));
            // The few messages of a blocked group must not keep the memory of whole blocks.
            if block.len() < block.capacity() / 8 {
                block.shrink_to_fit();
            }
            block.is_empty()
        });
        emptied.for_each(drop);
        self.len -= removed.len();
        removed
    }
}
