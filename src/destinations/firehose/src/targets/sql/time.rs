//! Values for time columns that PostgreSQL would refuse or misread.

use jiff::Timestamp;
use jiff::civil::{Date, DateTime};
use jiff::fmt::strtime;
use jiff::tz::{Offset, TimeZone};

use crate::unix_time::{NANOS, civil};

/// Times with an offset beside ISO 8601: those of Ruby, web server logs, RFC 2822 and Git.
const OFFSET_FORMATS: [&str; 6] = [
    "%Y-%m-%d %H:%M:%S%.f %z",
    "%Y-%m-%d %H:%M:%S%.f %:z",
    "%d/%b/%Y:%H:%M:%S %z",
    "%a, %d %b %Y %H:%M:%S %z",
    "%d %b %Y %H:%M:%S %z",
    "%a %b %d %H:%M:%S %Y %z",
];

const UTC_WORDS: &str = "z ut utc gmt zulu";

/// The words that PostgreSQL accepts in a time, and that name no zone.
const PLAIN_WORDS: &str = "t am pm ad bc at on epoch infinity now today tomorrow \
    yesterday jan january feb february mar march apr april may jun june jul july aug august sep \
    sept september oct october nov november dec december mon monday tue tues tuesday wed weds \
    wednesday thu thur thurs thursday fri friday sat saturday sun sunday";

const OUT_OF_RANGE: &str = "is not in the years 1 to 9999; check TIMEFORMAT in CopyOptions";

/// Of a Unix time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unit {
    Seconds,
    Milliseconds,
}

/// A `timestamp`, `timestamptz` or `date` column.
#[derive(Clone, Debug)]
pub(crate) struct TimeColumn {
    /// `None` to infer it from each number.
    pub(crate) unit: Option<Unit>,
    /// That of times without a zone; `None` for UTC.
    pub(crate) zone: Option<TimeZone>,
    /// `timestamp` discards the offset of a time instead of applying it.
    pub(crate) ignores_offset: bool,
}

impl TimeColumn {
    /// Converts a Unix time, or an offset that would be ignored, to the column's zone.
    ///
    /// # Errors
    /// What is wrong with a value that might be stored as another time.
    pub(super) fn normalize(&self, text: String) -> Result<String, &'static str> {
        let time = match billionths(&text) {
            Some(billionths) => {
                self.unix_time(&text, billionths)?.map(|utc| self.in_zone(utc)).transpose()?
            }
            None if self.ignores_offset => {
                let time = with_offset(text.trim(), self.zone.is_none())?;
                time.map(|time| self.in_zone(Offset::UTC.to_datetime(time))).transpose()?
            }
            None => None,
        };
        Ok(time.unwrap_or(text))
    }

    /// With the offset, which a `timestamptz` applies and the other types discard.
    fn in_zone(&self, utc: DateTime) -> Result<String, &'static str> {
        let Some(zone) = &self.zone else { return Ok(format!("{utc}Z")) };
        let time = Offset::UTC.to_timestamp(utc).map_err(|_| OUT_OF_RANGE)?;
        Ok(format!("{}{}", zone.to_datetime(time), zone.to_offset(time)))
    }

    /// `None` leaves the number to PostgreSQL.
    fn unix_time(&self, text: &str, billionths: i128) -> Result<Option<DateTime>, &'static str> {
        let digits = (billionths / NANOS).unsigned_abs().checked_ilog10().unwrap_or(0) + 1;
        let per_second = match (self.unit, digits) {
            (Some(Unit::Seconds), _) => 1,
            (None, 9..=10) if !is_compact_hour(text, Timestamp::now()) => 1,
            (Some(Unit::Milliseconds), _) | (None, 13) => 1_000,
            (None, 16) => 1_000_000,
            (None, 19) => NANOS,
            (None, _) if billionths == 0 => 1,
            (None, _) if text.len() == 8 && text.parse::<Date>().is_ok() => return Ok(None),
            // It could be days, a date without separators, or a time in either of two units.
            (None, _) => {
                return Err(
                    "is a number with an ambiguous unit; send ISO 8601, or add TIMEFORMAT \
                            'epochsecs' or 'epochmillisecs' to CopyOptions",
                );
            }
        };
        let time = civil(billionths / per_second).filter(|time| time.year() > 0);
        time.map(Some).ok_or(OUT_OF_RANGE)
    }
}

/// Whether a number such as 2026013112 is more likely a date and an hour than a Unix time: it is
/// at most ten years old as the first, and more than a year ahead as the second.
fn is_compact_hour(text: &str, now: Timestamp) -> bool {
    const YEAR: i64 = 365 * 24 * 3600;
    let ahead = |second: i64| second - now.as_second();
    if text.len() != 10 || !text.parse().is_ok_and(|second| ahead(second) > YEAR) {
        return false;
    }
    let (day, hour) = text.split_at(8);
    let time: Result<Timestamp, _> = format!("{day}T{hour}Z").parse();
    time.is_ok_and(|time| (-10 * YEAR..YEAR).contains(&ahead(time.as_second())))
}

/// `None` if PostgreSQL has no offset to discard. That of UTC does not count if the column `is_utc`.
fn with_offset(text: &str, is_utc: bool) -> Result<Option<Timestamp>, &'static str> {
    if !may_have_offset(text, is_utc) {
        return Ok(None);
    }
    let formatted = |format: &str| strtime::parse(format, text).ok()?.to_timestamp().ok();
    let time = text.parse().ok().or_else(|| OFFSET_FORMATS.into_iter().find_map(formatted));
    time.map(Some).ok_or(
        "is not a time, or has a zone that a timestamp column would ignore; send ISO 8601, or use \
         a timestamptz column",
    )
}

/// It errs towards true, because PostgreSQL finds a zone at almost any place.
fn may_have_offset(text: &str, is_utc: bool) -> bool {
    let zero = ["+00:00", "+0000", "+00"].into_iter().find_map(|zero| text.strip_suffix(zero));
    let text = zero.filter(|_| is_utc).unwrap_or(text);
    let is_among = |all: &str, word: &str| all.split(' ').any(|it| it.eq_ignore_ascii_case(word));
    let is_known = |word: &str| is_among(PLAIN_WORDS, word) || is_utc && is_among(UTC_WORDS, word);
    // The only hyphens without an offset are the two within a date.
    let has_sign = |part: &str| match part.rsplit_once('-') {
        Some((head, _)) => {
            head.starts_with('-') || head.contains(':') || head.matches('-').count() != 1
        }
        None => false,
    };
    let mut words = text.split(|c: char| !c.is_alphabetic()).filter(|word| !word.is_empty());
    !is_known(text.trim_start_matches(['+', '-']))
        && (text.contains('+') || text.split_whitespace().any(has_sign) || !words.all(is_known))
}

/// A decimal number times 10⁹. A float would round nanoseconds.
fn billionths(text: &str) -> Option<i128> {
    let (sign, text) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = whole.bytes().chain(fraction.bytes());
    if whole.is_empty() || !digits.clone().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let count = (whole.len() + 9).checked_add_signed(exponent.parse::<i8>().ok()?.into())?;
    let digits = digits.chain(std::iter::repeat(b'0')).take(count);
    (count <= 30).then(|| sign * digits.fold(0, |sum, byte| 10 * sum + i128::from(byte - b'0')))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_converted_to_the_zone_of_the_column() {
        let berlin = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").expect("valid");
        for (zone, given, expected) in [
            (None, "2026-07-01T12:00:00+05:00", "2026-07-01T07:00:00Z"),
            (None, "2026-07-01 12:00:00 UTC", "2026-07-01 12:00:00 UTC"),
            (Some(&berlin), "2026-07-01 12:00:00", "2026-07-01 12:00:00"),
            (Some(&berlin), "2026-07-01T12:00:00Z", "2026-07-01T14:00:00+02"),
            (Some(&berlin), "2026-01-01 23:30:00+00:00", "2026-01-02T00:30:00+01"),
            (Some(&berlin), "1767225600", "2026-01-01T01:00:00+01"),
        ] {
            let column = TimeColumn { unit: None, zone: zone.cloned(), ignores_offset: true };
            assert_eq!(column.normalize(given.into()).as_deref(), Ok(expected));
        }
        let column = TimeColumn { unit: None, zone: Some(berlin), ignores_offset: true };
        assert!(column.normalize("2026-07-01 12:00:00 UTC".into()).is_err());
    }
}
