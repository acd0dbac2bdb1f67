//! The sequence numbers of consecutive records, by decimal addition instead of long division.

use isthmus_aws_mapping::sequence::{DIGITS, Series};
use isthmus_model::stream::Offset;

/// The difference between the numbers of two consecutive records: 2^37.
const STEP: u64 = 2 << 36;

/// Formats sequence numbers. It is quickest for consecutive offsets of one series.
pub(super) struct Numbers {
    series: Series,
    offset: Offset,
    digits: [u8; DIGITS],
}

impl Numbers {
    /// Begins at the record at `offset`.
    pub(super) fn new(series: Series, offset: Offset) -> Numbers {
        Numbers { series, offset, digits: series.at(offset).digits() }
    }

    /// The sequence number of the record at `offset`.
    #[inline]
    pub(super) fn of(&mut self, series: Series, offset: Offset) -> &[u8; DIGITS] {
        if (series, offset) == (self.series, self.offset + 1) {
            self.step();
        } else if (series, offset) != (self.series, self.offset) {
            *self = Numbers::new(series, offset);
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
    use isthmus_model::QueueId;
    use isthmus_model::timeline::Timeline;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn stepping_equals_formatting(shard: u32, first in 0..1_u64 << 50) {
            let series = |offset: Offset| {
                Series::new(shard, QueueId(1), Timeline { term: (offset / 64) as u32, salt: 7 })
            };
            let mut numbers = Numbers::new(series(first), first);
            for offset in (first..first + 100).chain([0, 1, 7]) {
                let series = series(offset);
                prop_assert_eq!(numbers.of(series, offset), &series.at(offset).digits());
            }
        }
    }
}
