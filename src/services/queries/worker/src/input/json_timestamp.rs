//! A number in a `TIMESTAMP` column is milliseconds. One that seems to be in another unit is unreadable.

use std::ops::Range;

use arrow::array::{ArrayRef, AsArray};
use arrow::datatypes::TimestampMillisecondType;
use arrow::error::ArrowError;
use arrow::json::{ArrayDecoder, Tape, TapeElement};

use crate::expr::TIMESTAMPS;

/// The Unix seconds from 2001 to 2286. As milliseconds, they are early in 1970.
const SECONDS: Range<i64> = 1_000_000_000..10_000_000_000;

pub struct JsonTimestamp(pub Box<dyn ArrayDecoder>);

impl ArrayDecoder for JsonTimestamp {
    fn decode(&mut self, tape: &Tape<'_>, positions: &[u32]) -> Result<ArrayRef, ArrowError> {
        let times = self.0.decode(tape, positions)?;
        for (ms, at) in
            times.as_primitive::<TimestampMillisecondType>().values().iter().zip(positions)
        {
            if (SECONDS.contains(ms) || !TIMESTAMPS.contains(ms))
                && matches!(tape.get(*at), TapeElement::Number(_))
            {
                return Err(ArrowError::JsonError(format!(
                    "{ms} is not a plausible number of Unix milliseconds: for another unit, \
                     declare a BIGINT column and use TO_TIMESTAMP_LTZ"
                )));
            }
        }
        Ok(times)
    }
}
