//! Times in date conditions. Stored policies may use any form of ISO 8601, and jiff's parser leaves
//! out ordinal dates, week dates, and fractions of hours and minutes.

use jiff::Timestamp;
use jiff::civil::{Date, date};
use jiff::fmt::temporal::Pieces;

/// Seconds since 1970 of a time with an offset, or of the start of a year, month or day in UTC.
pub(crate) fn unix_seconds(text: &str) -> Option<i64> {
    let (day, time_s) = match text.split_once('T') {
        Some((date, time)) => (day(date)?, seconds_after_midnight(time)?),
        None => (["", "-01", "-01-01"].iter().find_map(|rest| day(&format!("{text}{rest}")))?, 0),
    };
    // Added here, because a `Timestamp` cannot hold the common end date 9999-12-31.
    Some(day.duration_since(date(1970, 1, 1)).as_secs() + time_s)
}

fn day(text: &str) -> Option<Date> {
    if let Ok(pieces) = Pieces::parse(text) {
        return pieces.time().is_none().then(|| pieces.date());
    }
    ["%Y-%j", "%Y%j", "%G-W%V-%u", "%GW%V%u"].into_iter().find_map(|format| {
        // `strptime` accepts fewer digits, and would read the month `2030-02` as a day.
        Date::strptime(format, text).ok().filter(|day| day.strftime(format).to_string() == text)
    })
}

/// Relative to midnight in UTC.
fn seconds_after_midnight(text: &str) -> Option<i64> {
    let (time, offset) = text.split_at(text.find(['Z', '+', '-'])?);
    let (time, fraction) = time.split_once(['.', ',']).unwrap_or((time, "0"));
    if fraction.is_empty() || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let unit_s = match time.bytes().filter(u8::is_ascii_digit).count() {
        2 => 3_600.0,
        4 => 60.0,
        _ => 0.0,
    };
    let whole: Timestamp = format!("1970-01-01T{time}{offset}").parse().ok()?;
    let fraction: f64 = format!("0.{fraction}").parse().ok()?;
    Some(whole.as_second() + (fraction * unit_s) as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_is_read() {
        const FEBRUARY_2030_S: i64 = 1_896_134_400;
        for (text, later_s) in [
            ("2030-02", 0),
            ("2030-032", 0),
            ("2030-W05-5", 0),
            ("+002030-02-01", 0),
            ("2030-02-01T00:00:01,9Z", 1),
            ("2030-02-01T00:00+01:00", -3_600),
            ("2030-02-01T00:01.5Z", 90),
            ("2030-01-31T23:59:60Z", -1),
            ("20300201T000000-0130", 5_400),
            ("2030032T01Z", 3_600),
            ("2030W055T00.5+00", 1_800),
        ] {
            assert_eq!(unix_seconds(text), Some(FEBRUARY_2030_S + later_s), "{text}");
        }
        assert_eq!(unix_seconds("9999-12-31T23:59:59Z"), Some(253_402_300_799));
    }

    #[test]
    fn invalid_and_local_times_are_refused() {
        for text in ["", "2030-2", "2030-366", "2030-02-01T12:00", "2030-02-01 12:00", "2030T00Z"] {
            assert_eq!(unix_seconds(text), None, "{text}");
        }
    }
}
