//! Reading the text of a JSON value as a column's type. Like Hive's deserializers, this accepts
//! numbers and booleans in strings.

use base64::prelude::{BASE64_STANDARD, Engine};
use jiff::Timestamp;
use jiff::civil::{Date, date};
use jiff::fmt::strtime;

use super::schema::Scalar;
use crate::unix_time;

pub(super) const NANOSECONDS_PER_DAY: i128 = 86_400_000_000_000;

/// In `TimestampFormats`, milliseconds since 1970.
pub(super) const MILLIS: &str = "millis";

/// A value in one of two forms.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Cell {
    /// A boolean, an integer, the bits of a double, an unscaled decimal, or days or nanoseconds since
    /// 1970.
    Number(i128),
    Bytes(Vec<u8>),
}

impl Scalar {
    /// `formats` are those for timestamps, for `strptime`; empty for the default ones.
    pub(super) fn read(self, mut text: String, formats: &[String]) -> Result<Cell, String> {
        let (number, expected) = match self {
            Scalar::String(chars_max) => {
                if text.len() > chars_max {
                    text.truncate(
                        text.char_indices().nth(chars_max).map_or(text.len(), |(at, _)| at),
                    );
                }
                return Ok(Cell::Bytes(text.into()));
            }
            Scalar::Binary => {
                return BASE64_STANDARD
                    .decode(text)
                    .map(Cell::Bytes)
                    .map_err(|_| "expected base64".into());
            }
            Scalar::Boolean => {
                (text.to_ascii_lowercase().parse::<bool>().ok().map(i128::from), "a boolean")
            }
            Scalar::Integer(bits) => {
                let limit = 1 << (bits - 1);
                let whole = scaled(&text, 0)
                    .filter(|(it, is_exact)| *is_exact && (-limit..limit).contains(it));
                (whole.map(|(it, _)| it), "a whole number in the column's range")
            }
            Scalar::Float | Scalar::Double => {
                (text.parse::<f64>().ok().map(|it| it.to_bits().into()), "a number")
            }
            Scalar::Decimal { precision, scale } => {
                let fits = |it: &i128| it.abs() < 10_i128.pow(precision.into());
                (
                    scaled(&text, scale).map(|(it, _)| it).filter(fits),
                    "a number within the column's precision",
                )
            }
            Scalar::Timestamp => (timestamp(&text, formats), "a timestamp"),
            Scalar::Date => {
                // Avro, Debezium and spreadsheets count days.
                let may_be_days =
                    scaled(&text, 0).is_some_and(|(it, _)| (1..10_000_000).contains(&it.abs()));
                let time = timestamp(&text, &[]).filter(|_| !may_be_days);
                (time.map(|it| it.div_euclid(NANOSECONDS_PER_DAY)), "a date")
            }
        };
        number.map(Cell::Number).ok_or_else(|| format!("expected {expected}"))
    }
}

/// A decimal number times ten to the power of `scale`, rounded half up; and whether that is exact.
fn scaled(text: &str, scale: u8) -> Option<(i128, bool)> {
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let unsigned = mantissa.strip_prefix(['-', '+']).unwrap_or(mantissa);
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let mut digits = whole.bytes().chain(fraction.bytes()).peekable();
    if digits.peek().is_none() || !digits.clone().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    // How many digits come before the point.
    let kept = whole.len() as i64 + i64::from(exponent.parse::<i8>().ok()?) + i64::from(scale);
    let mut value = 0_i128;
    for _ in 0..kept {
        value =
            value.checked_mul(10)?.checked_add(digits.next().map_or(0, |it| it - b'0').into())?;
    }
    let rounds_up = kept >= 0 && digits.peek().is_some_and(|digit| *digit >= b'5');
    let value = value.checked_add(rounds_up.into())?;
    Some((
        if mantissa.starts_with('-') { -value } else { value },
        digits.all(|digit| digit == b'0'),
    ))
}

/// Nanoseconds since 1970.
fn timestamp(text: &str, formats: &[String]) -> Option<i128> {
    let epoch =
        |scale| scaled(text, scale).map(|(it, _)| it).filter(|it| unix_time::civil(*it).is_some());
    let formatted = |format: &str| {
        let time = strtime::parse(format, text).ok()?;
        let local = time.to_datetime().ok()?.duration_since(date(1970, 1, 1).at(0, 0, 0, 0));
        let offset = time.offset().map_or(0, |offset| i128::from(offset.seconds()));
        Some(local.as_nanos() - offset * 1_000_000_000)
    };
    if !formats.is_empty() {
        return formats.iter().find_map(|it| if it == MILLIS { epoch(6) } else { formatted(it) });
    }
    let is_digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    // As a Unix time, a date without separators would be in 1970, or centuries ahead.
    if is_digits(text) && matches!(text.len(), 8 | 12 | 14) && text[..8].parse::<Date>().is_ok() {
        return formatted("%Y%m%d");
    }
    // As in the OpenX deserializer, a whole number of 13 characters or more counts milliseconds.
    let is_ms = is_digits(text.strip_prefix('-').unwrap_or(text)) && text.len() >= 13;
    let defaults =
        ["%Y-%m-%d %H:%M:%S%.f", "%Y-%m-%dT%H:%M:%S%.f", "%Y-%m-%dT%H:%M:%S%.fZ", "%Y-%m-%d"];
    epoch(if is_ms { 6 } else { 9 })
        .filter(|it| unix_time::is_plausible(*it))
        .or_else(|| text.parse().ok().map(Timestamp::as_nanosecond))
        .or_else(|| defaults.into_iter().find_map(formatted))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time_pattern::to_strptime;

    #[test]
    fn decimals_are_not_read_through_doubles() {
        for (text, expected) in [
            ("12345678901234567890.12", Some((1_234_567_890_123_456_789_012, true))),
            ("-0.005", Some((-1, false))),
            ("1.5e2", Some((15_000, true))),
            ("9e-9", Some((0, false))),
            ("1e100", None),
            ("1.2.3", None),
            ("-", None),
        ] {
            assert_eq!(scaled(text, 2), expected, "{text}");
        }
    }

    #[test]
    fn integers_must_fit() {
        let read = |text: &str| Scalar::Integer(8).read(text.into(), &[]).ok();
        assert_eq!(
            ["-128", "1.0", "128", "1.5"].map(read),
            [Some(Cell::Number(-128)), Some(Cell::Number(1)), None, None]
        );
    }

    #[test]
    fn timestamps_have_the_formats_of_both_deserializers() {
        let expected = Some(1_486_480_381_250_000_000);
        for text in [
            "2017-02-07T16:13:01.25+01:00",
            "2017-2-7 15:13:01.25",
            "1486480381250",
            "1486480381.25",
        ] {
            assert_eq!(timestamp(text, &[]), expected, "{text}");
        }
        let formats = [to_strptime("dd/MMM/yyyy:HH:mm:ss.SSS Z").expect("valid"), MILLIS.into()];
        for text in ["07/Feb/2017:16:13:01.250 +0100", "1486480381250"] {
            assert_eq!(timestamp(text, &formats), expected, "{text}");
        }
        assert_eq!(timestamp("2017-02-07", &formats), None);
    }
}
