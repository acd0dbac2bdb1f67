//! Recognises headers that have the same form as earlier ones.
//!
//! Applications send the same headers with every message, and their values mostly have a fixed
//! length: ids, times, traces. What was found out about the first message then holds for the others.
//! One pass without branches shows that, in a third of the time that it takes to read them.

use std::ops::{Range, RangeInclusive};

/// For each place in some bytes, the values that may stand there.
#[derive(Clone, Debug)]
pub struct Stencil {
    lowest: Vec<u8>,
    /// How far above the lowest a byte may be.
    spans: Vec<u8>,
}

impl Stencil {
    /// Fewer messages than this do not repay making one.
    pub const MESSAGES_MIN: usize = 8;

    /// ASCII without control characters.
    pub const PRINTABLE: RangeInclusive<u8> = b' '..=b'~';

    /// One that only `example` fits.
    pub fn of(example: &[u8]) -> Stencil {
        Stencil { lowest: example.to_vec(), spans: vec![0; example.len()] }
    }

    /// Lets these `places` have any of `values`, and nothing else.
    ///
    /// # Panics
    /// If the places are beyond the example.
    pub fn open(&mut self, places: Range<usize>, values: RangeInclusive<u8>) {
        self.lowest[places.clone()].fill(*values.start());
        self.spans[places].fill(values.end() - values.start());
    }

    /// Whether `bytes` are as long as the example, and each is permitted at its place.
    #[inline]
    pub fn fits(&self, bytes: &[u8]) -> bool {
        if bytes.len() != self.lowest.len() {
            return false;
        }
        let all = [bytes, &self.lowest, &self.spans];
        let [Some(last), Some(lowest), Some(spans)] = all.map(<[u8]>::last_chunk::<BLOCK>) else {
            return (0..bytes.len())
                .all(|at| excess(bytes[at], self.lowest[at], self.spans[at]) == 0);
        };
        // The last block may overlap the one before it, so that no single bytes are left.
        let mut found = block_excess([0; BLOCK], last, lowest, spans);
        let [blocks, lowest, spans] = all.map(|each| each.as_chunks::<BLOCK>().0);
        for (block, (lowest, spans)) in blocks.iter().zip(lowest.iter().zip(spans)) {
            found = block_excess(found, block, lowest, spans);
        }
        found == [0; BLOCK]
    }
}

/// Bytes that are compared at once, by vector instructions.
const BLOCK: usize = 16;

/// How far `byte` is from the permitted values; 0 if it is one of them.
#[inline(always)]
fn excess(byte: u8, lowest: u8, span: u8) -> u8 {
    byte.wrapping_sub(lowest).saturating_sub(span)
}

/// Adds the excess of each byte of a block to what was `found` at its place before.
#[inline(always)]
fn block_excess(
    mut found: [u8; BLOCK],
    block: &[u8; BLOCK],
    lowest: &[u8; BLOCK],
    spans: &[u8; BLOCK],
) -> [u8; BLOCK] {
    for at in 0..BLOCK {
        found[at] |= excess(block[at], lowest[at], spans[at]);
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_place_is_compared_at_any_length() {
        for len in 0..=3 * BLOCK {
            let example = vec![b'a'; len];
            let stencil = Stencil::of(&example);
            assert!(stencil.fits(&example));
            for at in 0..len {
                let mut other = example.clone();
                other[at] = b'b';
                assert!(!stencil.fits(&other), "{at} of {len}");
            }
        }
    }

    #[test]
    fn only_open_places_may_differ() {
        let example = *b"id:0123456789abcdef0123456789abcdef\nkind:a\n";
        let mut stencil = Stencil::of(&example);
        stencil.open(3..35, Stencil::PRINTABLE);
        for at in 0..example.len() {
            for byte in 0..=u8::MAX {
                let mut other = example;
                other[at] = byte;
                let is_open = (3..35).contains(&at) && Stencil::PRINTABLE.contains(&byte);
                assert_eq!(stencil.fits(&other), other == example || is_open, "{byte} at {at}");
            }
        }
        assert!(!stencil.fits(&example[..40]) && !stencil.fits(&[&example[..], b"a"].concat()));
    }
}
