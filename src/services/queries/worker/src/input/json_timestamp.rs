//! A number is milliseconds in a `TIMESTAMP` column, and days in a `DATE` column. One that seems to
//! mean something else is unreadable.

use std::ops::Range;

use arrow::array::{ArrayRef, AsArray};
use arrow::datatypes::{Date32Type, TimestampMillisecondType};
use arrow::error::ArrowError;
use arrow::json::{ArrayDecoder, Tape, TapeElement};
use chrono::NaiveDate;

use crate::expr::TIMESTAMPS;

/// The Unix seconds from 2001 to 2286. As milliseconds, they are early in 1970.
const SECONDS: Range<i64> = 1_000_000_000..10_000_000_000;

const DAY_MS: i64 = 86_400_000;

pub struct JsonTimestamp(pub Box<dyn ArrayDecoder>);

impl ArrayDecoder for JsonTimestamp {
    fn decode(&mut self, tape: &Tape<'_>, positions: &[u32]) -> Result<ArrayRef, ArrowError> {
        let times = self.0.decode(tape, positions)?;
        for (row, at) in positions.iter().enumerate() {
            if matches!(tape.get(*at), TapeElement::Number(_)) {
                match times.as_primitive_opt::<Date32Type>() {
                    Some(days) => check_days(days.value(row).into()),
                    None => check_ms(times.as_primitive::<TimestampMillisecondType>().value(row)),
                }
                .map_err(ArrowError::JsonError)?;
            }
        }
        Ok(times)
    }
}

fn check_days(days: i64) -> Result<(), String> {
    if TIMESTAMPS.contains(&(days * DAY_MS)) {
        return Ok(());
    }
    Err(format!("{days} is not a plausible number of days since 1970: send the date as text"))
}

fn check_ms(ms: i64) -> Result<(), String> {
    if SECONDS.contains(&ms) || !TIMESTAMPS.contains(&ms) {
        return Err(format!(
            "{ms} is not a plausible number of Unix milliseconds: for another unit, declare a \
             BIGINT column and use TO_TIMESTAMP_LTZ"
        ));
    }
    if is_compact_time(ms) {
        return Err(format!(
            "{ms} could be a date without separators: send ISO 8601, or for Unix milliseconds, \
             declare a BIGINT column and use TO_TIMESTAMP_LTZ"
        ));
    }
    Ok(())
}

/// Whether it reads as `yyyyMMdd`, `yyyyMMddHHmm` or `yyyyMMddHHmmss` in the years 1900 to 2099.
fn is_compact_time(number: i64) -> bool {
    let digits = match number {
        19_000_000..21_000_000 => number * 1_000_000,
        190_000_000_000..210_000_000_000 => number * 100,
        19_000_000_000_000..21_000_000_000_000 => number,
        _ => return false,
    };
    let pair = |from_right: u32| (digits / 100_i64.pow(from_right) % 100) as u32;
    let date = NaiveDate::from_ymd_opt((digits / 100_i64.pow(5)) as i32, pair(4), pair(3));
    date.and_then(|date| date.and_hms_opt(pair(2), pair(1), pair(0))).is_some()
}
