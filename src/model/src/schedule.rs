//! When a scheduled message fires, by the rules of ActiveMQ's scheduler.

use std::time::Duration;

use croner::Cron;
use croner::parser::CronParser;
use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::{CommandError, RecordFlags, Table, Time, Value};

/// The prefix of ActiveMQ's properties for scheduled delivery.
pub const SCHEDULED_PREFIX: &str = "AMQ_SCHEDULED_";

/// The property that delays a message, in milliseconds.
pub const SCHEDULED_DELAY: &str = "AMQ_SCHEDULED_DELAY";

/// The prefix of the same as annotations of AMQP 1.0.
pub const SCHEDULED_ANNOTATION_PREFIX: &str = "x-opt-delivery-";

/// The header under which every protocol shows the delay to the broker.
pub(crate) const DELAY_HEADER: &str = "x-delay";

/// The longest delay or period: 100 years.
const MS_MAX: u64 = 36_525 * 24 * 3_600_000;

/// The shortest time between two firings of a job.
const PERIOD_MS_MIN: u64 = 1;

const CRON_BYTES_MAX: usize = 255;

/// A part of a schedule.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Field {
    Delay,
    Period,
    Repeat,
    Cron,
}

impl Field {
    pub(crate) fn named(name: &str) -> Option<Field> {
        Some(match name {
            SCHEDULED_DELAY | "x-opt-delivery-delay" => Field::Delay,
            "AMQ_SCHEDULED_PERIOD" | "x-opt-delivery-period" => Field::Period,
            "AMQ_SCHEDULED_REPEAT" | "x-opt-delivery-repeat" => Field::Repeat,
            "AMQ_SCHEDULED_CRON" | "x-opt-delivery-cron" => Field::Cron,
            _ => return None,
        })
    }
}

/// The time zone of cron expressions; UTC by default.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct CronZone(Option<&'static TimeZone>);

impl CronZone {
    /// A zone of the system's time zone database. It is never freed, so that options stay `Copy`.
    ///
    /// # Errors
    /// If there is no such zone.
    pub fn named(name: &str) -> Result<CronZone, String> {
        if name == "UTC" {
            return Ok(CronZone(None));
        }
        let zone = TimeZone::get(name).map_err(|_| {
            format!("must be a time zone of the system, such as \"Europe/Berlin\", not `{name}`")
        })?;
        Ok(CronZone(Some(Box::leak(Box::new(zone)))))
    }

    /// The first time after `after` that `cron` matches.
    fn next(self, cron: &Cron, after: Time) -> Option<Time> {
        let after = Timestamp::from_second((after.as_millis() / 1000).cast_signed()).ok()?;
        let after = after.to_zoned_datetime(self.0.cloned().unwrap_or(TimeZone::UTC));
        let next = cron.find_next_occurrence(&after, false).ok()?;
        u64::try_from(next.timestamp().as_nanosecond()).ok().map(Time)
    }
}

/// What a message asks of the scheduler. The default asks for nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Schedule {
    /// The time before the first firing.
    pub delay_ms: u64,
    /// The time between firings, and before the first if there is no delay.
    pub period_ms: u64,
    /// How many firings follow the first; -1 for no end.
    pub repeat: i32,
    /// When the firings begin, each time that it matches.
    pub cron: Option<String>,
    /// Whether a delay or a period was given, even one of 0.
    is_timed: bool,
}

impl Schedule {
    /// Applies a property of a message. Other names than the scheduler's are ignored.
    ///
    /// # Errors
    /// If the value is not valid.
    pub fn set(&mut self, name: &str, value: &Value) -> Result<(), CommandError> {
        let Some(field) = Field::named(name) else { return Ok(()) };
        // Applications often set all four properties, and leave the unused ones 0 or empty.
        let number = match value.as_str().map(str::trim) {
            Some("") => Some(0),
            Some(text) => text.parse().ok(),
            None if *value == Value::Null => Some(0),
            None => value.as_i64(),
        };
        let invalid = |what| CommandError::Invalid(format!("property '{name}' must be {what}"));
        let ms = |number: Option<i64>| {
            let ms = number.and_then(|ms| u64::try_from(ms).ok()).filter(|ms| *ms <= MS_MAX);
            ms.ok_or_else(|| invalid("a number of milliseconds, from 0 to 100 years"))
        };
        match field {
            // A delay that was computed from a time in the past is negative.
            Field::Delay => self.delay_ms = self.delay_ms.max(ms(number.map(|ms| ms.max(0)))?),
            Field::Period => self.period_ms = ms(number)?,
            Field::Repeat => {
                let repeat = number.and_then(|n| i32::try_from(n).ok()).filter(|n| *n >= -1);
                self.repeat =
                    repeat.ok_or_else(|| invalid("from 0 to 2147483647, or -1 for no end"))?;
            }
            Field::Cron if number == Some(0) => self.cron = None,
            Field::Cron => {
                let text = value.as_str().filter(|text| text.len() <= CRON_BYTES_MAX);
                let text = text.ok_or_else(|| invalid("a cron expression of up to 255 bytes"))?;
                self.cron = Some(text.to_owned());
            }
        }
        self.is_timed |= matches!(field, Field::Delay | Field::Period);
        Ok(())
    }

    /// Checks it once all properties are set.
    ///
    /// # Errors
    /// If it would never fire, or does not say when to repeat.
    #[inline]
    pub fn check(&self) -> Result<(), CommandError> {
        match &self.cron {
            Some(text) => check_cron(text),
            None if self.repeat != 0 && !self.is_timed => Err(CommandError::Invalid(
                "property 'AMQ_SCHEDULED_REPEAT' needs AMQ_SCHEDULED_PERIOD".to_owned(),
            )),
            None => Ok(()),
        }
    }

    /// The schedule of a stored message, from [`Encoding::headers`](crate::Encoding::headers). What is
    /// not valid is left out.
    pub fn of_headers(headers: &Table) -> Schedule {
        let mut schedule = Schedule::default();
        // Of several headers with one name, the first counts.
        for (name, value) in headers.0.iter().rev() {
            if Field::named(name) != Some(Field::Delay) {
                schedule.set(name, value).ok();
            }
        }
        if let Some(delay) = headers.get(DELAY_HEADER) {
            schedule.set(SCHEDULED_DELAY, delay).ok();
        }
        schedule
    }

    /// Whether it may fire more than once.
    #[inline]
    pub fn recurs(&self) -> bool {
        self.repeat != 0 || self.cron.is_some()
    }

    /// Its delay, if it is no more than a delay of 32 bits. 0 if it asks for nothing.
    #[inline]
    pub fn plain_delay_ms(&self) -> Option<u32> {
        let is_plain = !self.recurs() && self.lead_ms() == self.delay_ms;
        u32::try_from(self.delay_ms).ok().filter(|_| is_plain)
    }

    /// The flags of its message. All but a plain delay is stored even if the message is transient:
    /// its sender does not send it again after a restart.
    #[inline]
    pub fn flags(&self) -> RecordFlags {
        match self.plain_delay_ms() {
            Some(0) => RecordFlags::default(),
            Some(_) => RecordFlags::DELAYED,
            None => RecordFlags::DELAYED.with(RecordFlags::DURABLE),
        }
    }

    #[inline]
    fn lead_ms(&self) -> u64 {
        if self.delay_ms > 0 { self.delay_ms } else { self.period_ms }
    }

    fn next_match(&self, after: Time, zone: CronZone) -> Option<Time> {
        zone.next(&parse_cron(self.cron.as_deref()?).ok()?, after)
    }

    /// When a message that was scheduled at `since` fires first.
    pub fn first_due(&self, since: Time, zone: CronZone) -> Time {
        self.next_match(since, zone).unwrap_or(since) + Duration::from_millis(self.lead_ms())
    }

    /// When it fires next, after its firing number `fired` (from 1), which was `due` and happened
    /// `now`. Always later than `now`: firings that are overdue do not come in a burst.
    pub fn next_due(&self, fired: u64, due: Time, now: Time, zone: CronZone) -> Option<Time> {
        let series = u64::try_from(self.repeat).ok().map(|repeat| repeat + 1);
        if series.is_none_or(|len| !fired.is_multiple_of(len)) {
            let period = Duration::from_millis(self.period_ms.max(PERIOD_MS_MIN));
            return Some(if due + period > now { due + period } else { now + period });
        }
        // Without repeats, ActiveMQ delays only the first match.
        let lead_ms = if self.repeat == 0 { 0 } else { self.lead_ms() };
        Some(self.next_match(now, zone)? + Duration::from_millis(lead_ms))
    }
}

fn parse_cron(text: &str) -> Result<Cron, String> {
    if text.split_whitespace().count() != 5 {
        return Err("it needs five fields: minute, hour, day of month, month, day of week".into());
    }
    // ActiveMQ accepts steps such as `0/5`.
    CronParser::builder().sloppy_ranges(true).build().parse(text).map_err(|e| e.to_string())
}

fn check_cron(text: &str) -> Result<(), CommandError> {
    // Without a year, whatever matches once matches again.
    let matches = |cron| CronZone::default().next(&cron, Time(0)).ok_or("it never matches".into());
    parse_cron(text).and_then(matches).map(drop).map_err(|why| {
        CommandError::Invalid(format!("property 'AMQ_SCHEDULED_CRON' ('{text}') is invalid: {why}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: u64 = 60_000;
    const HOUR: u64 = 60 * MINUTE;

    fn schedule(properties: &[(&str, &str)]) -> Result<Schedule, CommandError> {
        let mut schedule = Schedule::default();
        for (name, value) in properties {
            schedule.set(&format!("{SCHEDULED_PREFIX}{name}"), &Value::String((*value).into()))?;
        }
        schedule.check().map(|()| schedule)
    }

    /// Up to five firings of a message that is sent at `since`, all in milliseconds.
    fn firings(properties: &[(&str, &str)], since: u64, zone: CronZone) -> Vec<u64> {
        let schedule = schedule(properties).expect("valid");
        let first = schedule.first_due(Time::from_millis(since), zone);
        let next = |&(fired, due): &(u64, Time)| {
            Some((fired + 1, schedule.next_due(fired, due, due, zone)?))
        };
        let all = std::iter::successors(Some((1, first)), next);
        all.take(5).map(|(_, due)| due.as_millis()).collect()
    }

    #[test]
    fn delay_period_repeat_and_cron_combine() {
        let at = |properties: &[(&str, &str)]| firings(properties, 10, CronZone::default());
        assert_eq!(at(&[("DELAY", "5"), ("PERIOD", "100"), ("REPEAT", "0"), ("CRON", "")]), [15]);
        assert_eq!(at(&[("PERIOD", "100")]), [110]);
        assert_eq!(at(&[("DELAY", "5"), ("PERIOD", "100"), ("REPEAT", "2")]), [15, 115, 215]);
        assert_eq!(at(&[("PERIOD", "0"), ("REPEAT", "-1")]), [10, 11, 12, 13, 14]);
        assert_eq!(at(&[("CRON", "0/20 * * * *")]), [1, 2, 3, 4, 5].map(|n| n * 20 * MINUTE));
        let hourly = ("CRON", "0 * * * *");
        assert_eq!(at(&[hourly, ("DELAY", "7")])[..3], [HOUR + 7, 2 * HOUR, 3 * HOUR]);
        assert_eq!(
            at(&[hourly, ("DELAY", "7"), ("PERIOD", "100"), ("REPEAT", "1")]),
            [HOUR + 7, HOUR + 107, 2 * HOUR + 7, 2 * HOUR + 107, 3 * HOUR + 7]
        );
    }

    #[test]
    fn cron_follows_its_time_zone() {
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").expect("valid");
        let zone = CronZone(Some(Box::leak(Box::new(zone))));
        let ms =
            |text: &str| text.parse::<Timestamp>().expect("valid").as_millisecond().cast_unsigned();
        let found = firings(&[("CRON", "0 9 * * *")], ms("2026-03-28T00:00:00Z"), zone);
        assert_eq!(found[..2], [ms("2026-03-28T08:00:00Z"), ms("2026-03-29T07:00:00Z")]);
        assert!(CronZone::named("Nowhere/Else").is_err());
    }

    #[test]
    fn a_late_firing_moves_the_next_only_if_that_is_overdue_too() {
        let schedule = schedule(&[("PERIOD", "100"), ("REPEAT", "9")]).expect("valid");
        let next = |now| {
            schedule.next_due(1, Time::from_millis(100), Time::from_millis(now), CronZone(None))
        };
        assert_eq!(next(130), Some(Time::from_millis(200)));
        assert_eq!(next(750), Some(Time::from_millis(850)));
    }

    #[test]
    fn only_short_delays_are_plain() {
        let plain =
            |properties: &[(&str, &str)]| schedule(properties).expect("valid").plain_delay_ms();
        assert_eq!(plain(&[("DELAY", "-1"), ("REPEAT", "0"), ("CRON", "0")]), Some(0));
        assert_eq!(plain(&[("DELAY", " 20"), ("PERIOD", "5")]), Some(20));
        assert_eq!(plain(&[("DELAY", "4294967296")]), None);
        assert_eq!(plain(&[("PERIOD", "5")]), None);
    }

    #[test]
    fn bad_values_are_refused_by_name() {
        for (name, value, why) in [
            ("DELAY", "soon", "milliseconds"),
            ("DELAY", "9223372036854775807", "100 years"),
            ("PERIOD", "-1", "milliseconds"),
            ("REPEAT", "-2", "-1 for no end"),
            ("REPEAT", "3", "needs AMQ_SCHEDULED_PERIOD"),
            ("CRON", "* * * * * *", "five fields"),
            ("CRON", "61 * * * *", "is invalid"),
            ("CRON", "0 0 30 2 *", "never matches"),
        ] {
            let error = schedule(&[(name, value)]).expect_err("invalid").to_string();
            assert!(error.contains(name) && error.contains(why), "{error}");
        }
    }
}
