//! The sequence numbers of consecutive records, by decimal addition instead of long division.

use isthmus_model::stream::Offset;

use crate::kinesis::sequence::{DIGITS, Position};

/// The difference between the numbers of two consecutive records: 2^37.
const STEP: u64 = 2 << 36;

/// Formats the sequence numbers of one shard. It is quickest for consecutive offsets.
pub(super) struct Numbers {
    shard: u32,
    offset: Offset,
    digits: [u8; DIGITS],
}

impl Numbers {
    /// Begins at the record at `offset`.
    pub(super) fn new(shard: u32, offset: Offset) -> Numbers {
        Numbers { shard, offset, digits: Position::of(shard, offset).digits() }
    }

    /// The sequence number of the record at `offset`.
    #[inline]
    pub(super) fn of(&mut self, offset: Offset) -> &[u8; DIGITS] {
        if offset == self.offset + 1 {
            self.step();
        } else if offset != self.offset {
            *self = Numbers::new(self.shard, offset);
        }
        &self.digits
    }

    #[inline]
    fn step(&mut self) {
        self.offset += 1;
        let (mut addend, mut carry) = (STEP, 0);
        for digit in self.digits.iter_mut().rev() {
            let sum = *digit + (addend % 10) as u8 + carry;
            carry = u8::from(sum > b'9');
            (*digit, addend) = (sum - 10 * carry, addend / 10);
            if addend == 0 && carry == 0 {
                break;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn stepping_equals_formatting(shard: u32, first in 0..1_u64 << 62) {
            let mut numbers = Numbers::new(shard, first);
            for offset in (first..first + 100).chain([0, 1, 7]) {
                prop_assert_eq!(numbers.of(offset), &Position::of(shard, offset).digits());
            }
        }
    }
}
