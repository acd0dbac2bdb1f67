//! Functions of dates and timestamps.

use std::ops::Range;

use arrow::array::timezone::Tz;
use arrow::datatypes::DataType::{Date32, Int32, Int64};
use chrono::{DateTime, Datelike, Months, NaiveDateTime, Offset, TimeDelta, TimeZone, Utc};
use datafusion_common::tree_node::TreeNode;
use datafusion_common::{Result, exec_datafusion_err, exec_err, plan_err};
use datafusion_expr::{Expr, Operator};

use super::kernel::{map, map_text};
use super::time_text::Pattern;
use super::{Mode, Typed, arithmetic, misuse};
use crate::plan::context::TIMESTAMP;

pub const NAMES: &str = "$extract year quarter month week dayofyear dayofmonth dayofweek hour \
    minute second $floor $ceil timestampadd timestampdiff date_format from_unixtime to_date \
    to_timestamp to_timestamp_ltz unix_timestamp convert_tz current_date current_timestamp \
    current_row_timestamp localtimestamp now";

pub const DAY_MS: i64 = 86_400_000;

/// The milliseconds of the years 0 to 9999.
pub const TIMESTAMPS: Range<i64> = -62_167_219_200_000..253_402_300_800_000;

const CLOCK: &str = "now";
const DEFAULT_PATTERN: &str = "yyyy-MM-dd HH:mm:ss";

pub fn datetime(ms: i64) -> Result<NaiveDateTime> {
    match DateTime::from_timestamp_millis(ms) {
        Some(time) if TIMESTAMPS.contains(&ms) => Ok(time.naive_utc()),
        _ => exec_err!("{ms} ms is outside the years 0 to 9999: check the timestamp's unit"),
    }
}

pub fn millis(time: NaiveDateTime) -> i64 {
    time.and_utc().timestamp_millis()
}

/// Flink rounds earlier times toward 1970, which gives them the wrong day and negative hours.
pub fn since_1970(ms: i64) -> Result<i64> {
    if (ms < 0 && ms % DAY_MS != 0) || !TIMESTAMPS.contains(&ms) {
        return exec_err!("{} is before 1970: use DATE_FORMAT for its parts", datetime(ms)?);
    }
    Ok(ms)
}

pub fn reads_clock(expr: &Expr) -> bool {
    expr.exists(|it| Ok(matches!(it, Expr::ScalarFunction(call) if call.name() == CLOCK)))
        .unwrap_or(false)
}

#[derive(Clone, Copy)]
enum Unit {
    Millis(i64),
    Months(i64),
}

fn unit(unit: &Typed) -> Result<Unit> {
    Ok(match unit.constant_text().unwrap_or_default().to_uppercase().as_str() {
        "SECOND" => Unit::Millis(1_000),
        "MINUTE" => Unit::Millis(60_000),
        "HOUR" => Unit::Millis(3_600_000),
        "DAY" => Unit::Millis(DAY_MS),
        "WEEK" => Unit::Millis(7 * DAY_MS),
        "MONTH" => Unit::Months(1),
        "QUARTER" => Unit::Months(3),
        "YEAR" => Unit::Months(12),
        _ => {
            return plan_err!(
                "the unit must be SECOND, MINUTE, HOUR, DAY, WEEK, MONTH, QUARTER or YEAR"
            );
        }
    })
}

pub fn call(name: &str, arguments: &[Typed]) -> Result<Typed> {
    let now = || map(CLOCK, &[], &TIMESTAMP, |_| Ok(Some(Utc::now().timestamp_millis())));
    match (name, arguments) {
        ("current_timestamp" | "current_row_timestamp" | "localtimestamp" | "now", []) => now(),
        ("current_date", []) => now()?.to(&Date32),
        ("unix_timestamp", []) => extract("epoch", &now()?),
        ("$extract", [part, time]) => {
            extract(&part.constant_text().unwrap_or_default().to_lowercase(), time)
        }
        (_, [time]) if part(name).is_some() => extract(name, time),
        ("$floor" | "$ceil", [by, time]) => round(name, by, time),
        ("timestampadd", [by, count, time]) => add(by, count, time),
        ("timestampdiff", [by, from, to]) => {
            let Unit::Millis(step @ ..=DAY_MS) = unit(by)? else {
                return plan_err!("the unit of TIMESTAMPDIFF must be SECOND, MINUTE, HOUR or DAY");
            };
            map(name, &[from.timestamp()?, to.timestamp()?, by.clone()], &Int32, move |row| {
                Ok(Some(row.integer(1).saturating_sub(row.integer(0)) / step))
            })
        }
        ("to_timestamp_ltz", [text]) if text.kind.is_string() => text.to(&TIMESTAMP),
        ("to_timestamp_ltz", [number]) => of_epoch(number, Some(3)),
        ("to_timestamp_ltz", [number, precision]) if number.kind.is_numeric() => {
            of_epoch(number, precision.constant_integer())
        }
        _ => with_text(name, arguments),
    }
}

fn with_text(name: &str, arguments: &[Typed]) -> Result<Typed> {
    let default = &Typed::literal(DEFAULT_PATTERN);
    let read = |text: &Typed, pattern: &Typed| {
        let reader = Pattern::new(pattern.constant_text())?.reader()?;
        map("read_time", &[text.text()?, pattern.clone()], &TIMESTAMP, move |row| {
            reader.prefix(row.text(0)).map(Some)
        })
    };
    let write = |time: Typed, pattern: &Typed| {
        let writer = Pattern::new(pattern.constant_text())?.writer()?;
        map_text("date_format", &[time, pattern.clone()], move |row| {
            Ok(Some(writer(datetime(row.integer(0))?).into()))
        })
    };
    let is_text = arguments.first().is_some_and(|it| it.kind.is_string());
    let pattern = arguments.get(1).unwrap_or(default);
    match (name, arguments) {
        ("date_format", [text, _]) if is_text => write(read(text, default)?, pattern),
        ("date_format", [time, _]) => write(time.timestamp()?, pattern),
        ("from_unixtime", [seconds] | [seconds, _]) => {
            let time = map(name, &[seconds.integer()?], &TIMESTAMP, |row| {
                Ok(Some(row.integer(0).saturating_mul(1_000)))
            });
            write(time?, pattern)
        }
        _ if !is_text => misuse(name, arguments),
        ("to_date", [text]) => text.cast(&Date32, Mode::Try),
        ("to_date", [text, _]) => read(text, pattern)?.to(&Date32),
        ("to_timestamp", [text]) => text.cast(&TIMESTAMP, Mode::Try),
        ("to_timestamp", [text, _]) => {
            let reader = Pattern::new(pattern.constant_text())?.reader()?;
            map(name, &[text.text()?, pattern.clone()], &TIMESTAMP, move |row| {
                reader.whole(row.text(0))
            })
        }
        ("unix_timestamp", [text] | [text, _]) => {
            map(name, &[read(text, pattern)?], &Int64, |row| Ok(Some(row.integer(0) / 1_000)))
        }
        ("convert_tz", [text, from, to]) => {
            [from, to]
                .iter()
                .filter_map(|it| it.constant_text())
                .try_for_each(|it| zone(it).map(drop))?;
            let time =
                map(name, &[read(text, default)?, from.text()?, to.text()?], &TIMESTAMP, |row| {
                    Ok(Some(convert(
                        datetime(row.integer(0))?,
                        zone(row.text(1))?,
                        zone(row.text(2))?,
                    )))
                });
            write(time?, default)
        }
        _ => misuse(name, arguments),
    }
}

/// Flink takes an unknown zone, and an offset without `GMT`, for UTC.
fn zone(name: &str) -> Result<Tz> {
    let offset = name.strip_prefix("GMT").filter(|it| it.contains(':'));
    let zone = offset.unwrap_or(name).parse().ok().filter(|_| !name.starts_with(['+', '-']));
    zone.ok_or_else(|| {
        exec_datafusion_err!("'{name}' is not a time zone such as 'Europe/Berlin' or 'GMT+05:30'")
    })
}

/// A repeated local time is the later one, and a skipped one has the offset before the change.
fn convert(local: NaiveDateTime, from: Tz, to: Tz) -> i64 {
    let before = || from.offset_from_utc_datetime(&(local - TimeDelta::days(1)));
    let offset = from.offset_from_local_datetime(&local).latest().unwrap_or_else(before);
    millis(to.from_utc_datetime(&(local - offset.fix())).naive_local())
}

enum Part {
    OfDate(fn(NaiveDateTime) -> u32),
    /// Its milliseconds, and how many make the next larger part.
    OfTime(i64, i64),
}

fn part(name: &str) -> Option<Part> {
    Some(match name {
        "year" => Part::OfDate(|it| it.year() as u32),
        "isoyear" => Part::OfDate(|it| it.iso_week().year() as u32),
        "quarter" => Part::OfDate(|it| it.month0() / 3 + 1),
        "month" => Part::OfDate(|it| it.month()),
        "week" => Part::OfDate(|it| it.iso_week().week()),
        "doy" | "dayofyear" => Part::OfDate(|it| it.ordinal()),
        "day" | "dayofmonth" => Part::OfDate(|it| it.day()),
        "dow" | "dayofweek" => Part::OfDate(|it| it.weekday().number_from_sunday()),
        "isodow" => Part::OfDate(|it| it.weekday().number_from_monday()),
        "hour" => Part::OfTime(3_600_000, 24),
        "minute" => Part::OfTime(60_000, 60),
        "second" => Part::OfTime(1_000, 60),
        "millisecond" => Part::OfTime(1, 1_000),
        "epoch" => Part::OfTime(1_000, i64::MAX),
        _ => return None,
    })
}

fn extract(name: &str, time: &Typed) -> Result<Typed> {
    match part(name) {
        Some(Part::OfDate(part)) => map(name, &[time.timestamp()?], &Int64, move |row| {
            Ok(Some(i64::from(part(datetime(since_1970(row.integer(0))?)?))))
        }),
        Some(_) if time.kind == Date32 => misuse(name, std::slice::from_ref(time)),
        Some(Part::OfTime(step, count)) => map(name, &[time.timestamp()?], &Int64, move |row| {
            Ok(Some(since_1970(row.integer(0))? / step % count))
        }),
        None => plan_err!(
            "EXTRACT takes a unit from MILLISECOND to YEAR, or DOW, DOY, ISODOW, ISOYEAR or EPOCH"
        ),
    }
}

fn round(name: &str, by: &Typed, time: &Typed) -> Result<Typed> {
    let (unit, is_date) = (unit(by)?, time.kind == Date32);
    let ahead = match unit {
        _ if name == "$floor" => 0,
        Unit::Millis(step @ ..=DAY_MS) => step - 1,
        _ => return plan_err!("the unit of CEIL must be SECOND, MINUTE, HOUR or DAY"),
    };
    let rounded = map(name, &[time.timestamp()?, by.clone()], &TIMESTAMP, move |row| {
        let (ms, time) = (row.integer(0), datetime(row.integer(0))?);
        match unit {
            _ if ms < 0 => exec_err!("{time} is before 1970, and cannot be rounded"),
            // Weeks begin on Sunday, as 1970-01-04 was.
            Unit::Millis(step) => Ok(Some(ms + ahead - (ms + ahead - 3 * DAY_MS).rem_euclid(step))),
            Unit::Months(step) => {
                let month = time.month0() - time.month0() % step as u32;
                let first = time.date().with_day(1).and_then(|it| it.with_month0(month));
                Ok(first.map(|it| millis(it.into())))
            }
        }
    })?;
    if is_date { rounded.to(&Date32) } else { Ok(rounded) }
}

fn add(by: &Typed, count: &Typed, time: &Typed) -> Result<Typed> {
    let (unit, arguments) = (unit(by)?, [time.timestamp()?, count.integer()?, by.clone()]);
    let sum = map("timestampadd", &arguments, &TIMESTAMP, move |row| {
        let (ms, count) = (row.integer(0), row.integer(1));
        let sum = match unit {
            Unit::Millis(step) => count.checked_mul(step).and_then(|it| it.checked_add(ms)),
            Unit::Months(step) => {
                let months = count.saturating_mul(step).unsigned_abs().try_into();
                let (time, months) = (datetime(ms)?, Months::new(months.unwrap_or(u32::MAX)));
                let sum = if count < 0 {
                    time.checked_sub_months(months)
                } else {
                    time.checked_add_months(months)
                };
                sum.map(millis)
            }
        };
        sum.map(Some).ok_or_else(|| exec_datafusion_err!("TIMESTAMPADD of {count} units overflows"))
    })?;
    let is_date = time.kind == Date32 && !matches!(unit, Unit::Millis(..DAY_MS));
    if is_date { sum.to(&Date32) } else { Ok(sum) }
}

fn of_epoch(number: &Typed, precision: Option<i64>) -> Result<Typed> {
    let (name, factor) = match precision {
        Some(0) => ("of_seconds", 1_000),
        Some(3) => ("of_millis", 1),
        _ => return plan_err!("the precision must be 0 for seconds, or 3 for milliseconds"),
    };
    let valid = |ms: i64| datetime(ms).map(|_| Some(ms));
    if number.kind.is_floating() {
        return map(name, &[number.double()?], &TIMESTAMP, move |row| match row.double(0) {
            value if value.is_nan() => exec_err!("NaN is not a time"),
            value => valid((value * factor as f64).floor() as i64),
        });
    }
    // Flink would cut the fraction of a second.
    if number.kind.is_decimal() && factor > 1 {
        let ms = arithmetic::apply(number, Operator::Multiply, &Typed::literal(factor))?;
        return of_epoch(&ms, Some(3));
    }
    map(name, &[number.to(&Int64)?], &TIMESTAMP, move |row| {
        valid(row.integer(0).saturating_mul(factor))
    })
}
