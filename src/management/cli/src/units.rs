//! Durations in options. Sizes are [`isthmus_api::units::ByteSize`].

use std::ops::RangeInclusive;
use std::time::Duration;

use isthmus_api::units::TimeSpan;
use isthmus_model::stream::parse_age;

const DAY_SECONDS: u64 = 86_400;

/// A duration in the units of the configuration file or of RabbitMQ's `max-age`.
///
/// # Errors
/// How to write one.
pub fn duration(text: &str) -> Result<Duration, String> {
    match parse_age(&text.replace(' ', "")).filter(|_| text.ends_with(['D', 'M', 'Y'])) {
        Some(ms) => Ok(Duration::from_millis(ms)),
        None => text.parse().map(|TimeSpan(duration)| duration),
    }
}

fn whole(text: &str, unit_seconds: u64, unit: &str) -> Result<u64, String> {
    let time = duration(text)?;
    if time.subsec_millis() != 0 || !time.as_secs().is_multiple_of(unit_seconds) {
        return Err(format!("`{text}` is not a whole number of {unit}"));
    }
    Ok(time.as_secs() / unit_seconds)
}

pub(crate) fn seconds(text: &str) -> Result<u64, String> {
    whole(text, 1, "seconds")
}

pub(crate) fn hours(text: &str) -> Result<u64, String> {
    whole(text, 3600, "hours")
}

/// For options that also accept a number without a unit.
fn count<T: TryFrom<u64>>(
    text: &str,
    unit_seconds: u64,
    unit: &str,
    range: &RangeInclusive<u64>,
) -> Result<T, String> {
    let count = text.parse().or_else(|_| whole(text, unit_seconds, unit))?;
    let valid = T::try_from(count).ok().filter(|_| range.contains(&count));
    valid.ok_or_else(|| format!("`{text}` is not {} to {} {unit}", range.start(), range.end()))
}

/// Parses a duration, or a number without a unit, as seconds.
pub fn seconds_in<T: TryFrom<u64>>(
    range: RangeInclusive<u64>,
) -> impl Fn(&str) -> Result<T, String> + Clone {
    move |text| count(text, 1, "seconds", &range)
}

/// Parses a duration, or a number without a unit, as days.
pub fn days_in(range: RangeInclusive<u64>) -> impl Fn(&str) -> Result<i64, String> + Clone {
    move |text| count(text, DAY_SECONDS, "days", &range)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_are_converted_exactly() {
        for week in ["7d", "7D", "7 D", "168h", "604800000ms"] {
            assert_eq!((hours(week), days_in(1..=7)(week)), (Ok(168), Ok(7)), "{week}");
        }
        assert_eq!((days_in(1..=400)("1Y"), days_in(1..=400)("30")), (Ok(365), Ok(30)));
        assert!(hours("90m").is_err() && seconds("1500ms").is_err() && seconds("30").is_err());
        assert!(days_in(1..=7)("8d").is_err() && days_in(1..=7)("0").is_err());
    }
}
