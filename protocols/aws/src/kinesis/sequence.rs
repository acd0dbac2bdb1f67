//! Sequence numbers: `2<<184 | shard<<104 | step<<36 | shard<<4 | 2`, in decimal.
//!
//! They have 56 digits as at AWS, sort alike as text and as numbers, are higher in a child shard than
//! in its parents, and have the fields that KCL validates. A record's step is odd. Even steps are the
//! gaps between records, so both `AT_` and `AFTER_SEQUENCE_NUMBER` work at the ends of a shard.

use std::fmt;

use isthmus_model::stream::Offset;

/// The length of every sequence number.
pub(crate) const DIGITS: usize = 56;

/// The most decimal digits that always fit into a `u64`.
const GROUP: usize = 19;

/// A record of a shard, or the gap before one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    pub(crate) shard: u32,
    step: u64,
}

impl Position {
    /// The record at `offset`.
    pub(crate) fn of(shard: u32, offset: Offset) -> Position {
        Position { shard, step: offset << 1 | 1 }
    }

    /// The gap before the record at `offset`, which need not exist yet.
    pub(crate) fn before(shard: u32, offset: Offset) -> Position {
        Position { shard, step: offset << 1 }
    }

    /// Where `AT_SEQUENCE_NUMBER` begins to read.
    pub(crate) fn offset_at(self) -> Offset {
        self.step / 2
    }

    /// Where `AFTER_SEQUENCE_NUMBER` begins to read.
    pub(crate) fn offset_after(self) -> Offset {
        self.step.div_ceil(2)
    }

    /// The number in words of 64 bits, the highest first.
    fn words(self) -> [u64; 3] {
        let (shard, step) = (u64::from(self.shard), self.step);
        [2 << 56 | shard >> 24, shard << 40 | step >> 28, step << 36 | shard << 4 | 2]
    }

    /// The sequence number.
    pub(crate) fn digits(self) -> [u8; DIGITS] {
        const BASE: u128 = 10_u128.pow(GROUP as u32);
        let (mut words, mut digits) = (self.words(), [0; DIGITS]);
        for group in digits.rchunks_mut(GROUP) {
            let mut rest = 0;
            for word in &mut words {
                let value = u128::from(rest) << 64 | u128::from(*word);
                (*word, rest) = ((value / BASE) as u64, (value % BASE) as u64);
            }
            for digit in group.iter_mut().rev() {
                (*digit, rest) = (b'0' + (rest % 10) as u8, rest / 10);
            }
        }
        digits
    }

    /// Reads a sequence number; `None` if the broker cannot have issued it.
    pub(crate) fn parse(text: &str) -> Option<Position> {
        if text.len() != DIGITS {
            return None;
        }
        let mut words = [0_u64; 3];
        for digit in text.chars() {
            let mut carry = u128::from(digit.to_digit(10)?);
            for word in words.iter_mut().rev() {
                let value = u128::from(*word) * 10 + carry;
                (*word, carry) = (value as u64, value >> 64);
            }
        }
        let [_, middle, low] = words;
        let position = Position { shard: (low >> 4) as u32, step: middle << 28 | low >> 36 };
        (position.words() == words).then_some(position)
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(str::from_utf8(&self.digits()).map_err(|_| fmt::Error)?)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn numbers_have_the_documented_fields() {
        let first = Position::before(0, 0).to_string();
        assert_eq!(first, "49039857307708443467467104868809893875799651909875269634");
        let record = Position::of(3, 5).to_string();
        assert_eq!(record, "49039857307708443467467165716038704830810924507543371826");
        for other in ["", "0", &"9".repeat(DIGITS), &first.replacen('4', "é", 1)[..DIGITS]] {
            assert_eq!(Position::parse(other), None, "{other}");
        }
    }

    #[test]
    fn at_and_after_a_gap_is_the_same_record() {
        let (gap, record) = (Position::before(1, 7), Position::of(1, 7));
        assert_eq!((gap.offset_at(), gap.offset_after()), (7, 7));
        assert_eq!((record.offset_at(), record.offset_after()), (7, 8));
    }

    proptest! {
        #[test]
        fn texts_are_read_back_and_sort_like_positions(one: (u32, u64), other: (u32, u64)) {
            let [one, other] = [one, other].map(|(shard, step)| Position { shard, step });
            prop_assert_eq!(Position::parse(&one.to_string()), Some(one));
            prop_assert_eq!(one.digits().cmp(&other.digits()), one.cmp(&other));
        }
    }
}
