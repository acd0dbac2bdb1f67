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

    /// Every value.
    pub const ANY: RangeInclusive<u8> = 0..=u8::MAX;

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

/// The stencils of the commonest forms in a run of messages, each with what is known of its form.
/// There are several because a number or name among the values often has a few different lengths.
#[derive(Debug)]
pub struct Stencils<T> {
    forms: Vec<(Stencil, T)>,
    /// Messages that fitted none.
    misses: usize,
}

impl<T> Default for Stencils<T> {
    fn default() -> Stencils<T> {
        Stencils::new()
    }
}

impl<T> Stencils<T> {
    /// How often a stencil is made. This bounds the time lost on messages that all differ.
    const FORMS_MAX: usize = 4;

    /// None yet; it allocates nothing.
    pub fn new() -> Stencils<T> {
        Stencils { forms: Vec::new(), misses: 0 }
    }

    /// The form that `bytes` have.
    #[inline]
    pub fn find(&self, bytes: &[u8]) -> Option<&T> {
        self.forms.iter().find(|(stencil, _)| stencil.fits(bytes)).map(|(_, form)| form)
    }

    /// The form that `bytes` begin with. The last byte of each stencil must be closed.
    #[inline]
    pub fn find_at_start(&self, bytes: &[u8]) -> Option<&T> {
        let fits = |stencil: &Stencil| {
            // The last byte alone rules out most forms of another length.
            let start = bytes.get(..stencil.lowest.len());
            start.is_some_and(|start| start.last() == stencil.lowest.last() && stencil.fits(start))
        };
        self.forms.iter().find(|(stencil, _)| fits(stencil)).map(|(_, form)| form)
    }

    /// Counts a message that fitted none. Now and then `make` is asked for its stencil, so common
    /// forms are likely to get theirs first.
    #[inline]
    pub fn missed(&mut self, make: impl FnOnce() -> Option<(Stencil, T)>) {
        self.misses += 1;
        if self.misses.is_multiple_of(Stencil::MESSAGES_MIN)
            && self.misses <= Self::FORMS_MAX * Stencil::MESSAGES_MIN
        {
            self.forms.extend(make());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stencils_are_made_for_a_few_of_the_misses() {
        let mut stencils = Stencils::new();
        let text = |number: usize| format!("{};", "a".repeat(number)).into_bytes();
        for number in 1..100 {
            stencils.missed(|| Some((Stencil::of(&text(number)), number)));
        }
        let found: Vec<_> = (1..100).filter_map(|number| stencils.find(&text(number))).collect();
        assert_eq!(found, [&8, &16, &24, &32]);
        let longer = [text(16), text(3)].concat();
        assert_eq!((stencils.find(&longer), stencils.find_at_start(&longer)), (None, Some(&16)));
        assert_eq!(stencils.find_at_start(&longer[..16]), None);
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
