//! Kinesis sequence numbers: `2<<184 | term<<152 | salt<<120 | queue<<88 | step<<36 | shard<<4 | 2`, in
//! decimal. Records from before format 5 have `shard<<104` in place of term, salt and queue.
//!
//! They have 56 digits as at AWS, sort alike as text and as numbers, are higher in a child shard than
//! in its parents, and have the fields that KCL validates. A record's step is odd. Even steps are the
//! gaps between records, so both `AT_` and `AFTER_SEQUENCE_NUMBER` work at the ends of a shard.

use std::fmt;

use isthmus_model::QueueId;
use isthmus_model::stream::Offset;
use isthmus_model::timeline::{StreamHistory, Timeline};

/// The length of every sequence number.
pub const DIGITS: usize = 56;

/// The most decimal digits that always fit into a `u64`.
const GROUP: usize = 19;

const STEP_BITS: u32 = 52;

/// The fields that the records of one shard and timeline share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Series {
    /// Term, salt and queue. Queue ids increase, so a child's is above those of its parents.
    prefix: u128,
    shard: u32,
}

impl Series {
    /// The series of the shard with this number, whose stream is `id`.
    #[inline]
    pub fn new(shard: u32, id: QueueId, timeline: Timeline) -> Series {
        let prefix = match timeline {
            Timeline::LEGACY => u128::from(shard) << 16,
            Timeline { term, salt } => {
                u128::from(term) << 64 | u128::from(salt) << 32 | u128::from(id.0 as u32)
            }
        };
        Series { prefix, shard }
    }

    /// The record at `offset`.
    #[inline]
    pub fn at(self, offset: Offset) -> Position {
        Position { series: self, step: offset << 1 | 1 }
    }
}

/// A record of a shard, or the gap before one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    series: Series,
    step: u64,
}

impl Position {
    /// The record at `offset`.
    pub fn of(shard: u32, history: &StreamHistory, offset: Offset) -> Position {
        Series::new(shard, history.held.id, history.timelines.of(offset)).at(offset)
    }

    /// The gap before the record at `offset`, which need not exist yet.
    pub fn before(shard: u32, history: &StreamHistory, offset: Offset) -> Position {
        let series = Series::new(shard, history.held.id, history.timelines.before(offset));
        Position { series, step: offset << 1 }
    }

    /// Where reading at or after it begins; `None` if it did not come from this shard.
    pub fn resume(self, shard: u32, history: &StreamHistory, is_after: bool) -> Option<Offset> {
        let timeline = match (self.series.prefix >> 64) as u32 {
            0 => Timeline::LEGACY,
            term => Timeline { term, salt: (self.series.prefix >> 32) as u32 },
        };
        if self.series != Series::new(shard, history.held.id, timeline) {
            return None;
        }
        let after = history.resume(timeline, self.offset_after())?;
        Some(if is_after { after } else { after.min(self.offset_at()) })
    }

    /// Where `AT_SEQUENCE_NUMBER` begins to read.
    fn offset_at(self) -> Offset {
        self.step / 2
    }

    /// Where `AFTER_SEQUENCE_NUMBER` begins to read.
    fn offset_after(self) -> Offset {
        self.step.div_ceil(2)
    }

    /// The number in words of 64 bits, the highest first.
    fn words(self) -> [u64; 3] {
        let Position { series: Series { prefix, shard }, step } = self;
        let low = step << 36 | u64::from(shard) << 4 | 2;
        [2 << 56 | (prefix >> 40) as u64, (prefix as u64) << 24 | step >> 28, low]
    }

    /// The sequence number.
    pub fn digits(self) -> [u8; DIGITS] {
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
    pub fn parse(text: &str) -> Option<Position> {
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
        let [high, middle, low] = words;
        let prefix = u128::from(high % (1 << 56)) << 40 | u128::from(middle >> 24);
        let series = Series { prefix, shard: (low >> 4) as u32 };
        let position = Position { series, step: (middle << 28 | low >> 36) % (1 << STEP_BITS) };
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

    fn legacy(shard: u32) -> Series {
        Series::new(shard, QueueId(9), Timeline::LEGACY)
    }

    #[test]
    fn numbers_have_the_documented_fields() {
        let first = Position { series: legacy(0), step: 0 }.to_string();
        assert_eq!(first, "49039857307708443467467104868809893875799651909875269634");
        let record = legacy(3).at(5).to_string();
        assert_eq!(record, "49039857307708443467467165716038704830810924507543371826");
        let record = Series::new(3, QueueId(9), Timeline { term: 4, salt: 7 }).at(5).to_string();
        assert_eq!(record, "49039857330544406560067058939022245585710329888398901298");
        for other in ["", "0", &"9".repeat(DIGITS), &first.replacen('4', "é", 1)[..DIGITS]] {
            assert_eq!(Position::parse(other), None, "{other}");
        }
    }

    #[test]
    fn at_and_after_a_gap_is_the_same_record() {
        let (gap, record) = (Position { series: legacy(1), step: 14 }, legacy(1).at(7));
        assert_eq!((gap.offset_at(), gap.offset_after()), (7, 7));
        assert_eq!((record.offset_at(), record.offset_after()), (7, 8));
    }

    proptest! {
        #[test]
        fn texts_are_read_back_and_sort_by_term_queue_and_offset(
            places in prop::array::uniform2((1..4_u32, 0..3_u32, 0..1_u64 << (STEP_BITS - 1))),
            salts: [u32; 4],
            shard: u32,
        ) {
            let [one, other] = places.map(|(term, queue, offset)| {
                let timeline = Timeline { term, salt: salts[term as usize] };
                Series::new(shard, QueueId(queue.into()), timeline).at(offset)
            });
            let old = legacy(shard).at(places[1].2);
            for position in [one, old] {
                prop_assert_eq!(Position::parse(&position.to_string()), Some(position));
            }
            prop_assert_eq!(one.digits().cmp(&other.digits()), places[0].cmp(&places[1]));
            prop_assert!(old.digits() < one.digits());
        }
    }
}
