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
        // No early exit, so that the compiler takes 16 bytes at a time.
        let excess = |(byte, (lowest, span)): (&u8, (&u8, &u8))| {
            byte.wrapping_sub(*lowest).saturating_sub(*span)
        };
        let each = bytes.iter().zip(self.lowest.iter().zip(&self.spans));
        bytes.len() == self.lowest.len() && each.map(excess).fold(0, |all, one| all | one) == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
