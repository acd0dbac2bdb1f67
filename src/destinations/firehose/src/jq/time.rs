//! jq's time functions. They pass a "broken down time": an array that begins with the year, the
//! month from 0, the day, the hour, the minute and the second.

use jiff::Timestamp;
use jiff::civil::{Date, DateTime};
use jiff::fmt::strtime;
use jiff::tz::TimeZone;
use serde_json::{Value, json};

const MONTHS: &str =
    "January February March April May June July August September October November December";
const WEEKDAYS: &str = "Sunday Monday Tuesday Wednesday Thursday Friday Saturday";

pub(super) fn strftime(format: &str, seconds: f64) -> Option<String> {
    let time = Timestamp::from_second(seconds.floor() as i64).ok()?;
    strtime::format(format, &time.to_zoned_datetime(TimeZone::UTC)).ok()
}

/// The Unix time of a broken down time.
pub(super) fn mktime(time: &Value) -> Option<i64> {
    let field = |at: usize| i8::try_from(time.get(at)?.as_i64()?).ok();
    let year = i16::try_from(time.get(0)?.as_i64()?).ok()?;
    let date = Date::new(year, field(1)?.checked_add(1)?, field(2)?).ok()?;
    let [hour, minute, second] = [field(3)?, field(4)?, field(5)?].map(i64::from);
    let midnight = TimeZone::UTC.to_timestamp(DateTime::from(date)).ok()?.as_second();
    Some(midnight + hour * 3600 + minute * 60 + second)
}

/// A format of `strptime`. jq uses the C library's, which accepts more than jiff does: queries skip
/// fractions of a second with `%Z`, for example.
#[derive(Clone, Debug)]
pub(super) struct Format(String);

impl Format {
    /// `None` if it has an unsupported conversion.
    pub(super) fn parse(text: &str) -> Option<Format> {
        let (mut expanded, mut chars) = (String::new(), text.chars());
        while let Some(char) = chars.next() {
            if char != '%' {
                expanded.push(char);
                continue;
            }
            match chars.next()? {
                'F' => expanded.push_str("%Y-%m-%d"),
                'T' => expanded.push_str("%H:%M:%S"),
                'R' => expanded.push_str("%H:%M"),
                'D' => expanded.push_str("%m/%d/%y"),
                known if "YymdeHIMSpbBhaAzZ%".contains(known) => expanded.extend(['%', known]),
                _ => return None,
            }
        }
        Some(Format(expanded))
    }

    /// The broken down time in `text`. As in jq 1.6, an offset is checked but not applied.
    pub(super) fn read(&self, text: &str) -> Option<Value> {
        let (mut input, mut chars) = (Input(text), self.0.chars());
        let [mut year, mut month, mut day, mut hour, mut minute, mut second] =
            [1900, 1, 1, 0, 0, 0];
        let (mut has_12_hours, mut is_pm) = (false, false);
        while let Some(char) = chars.next() {
            match (char == '%').then(|| chars.next()).flatten() {
                Some('Y') => year = input.number(0, 9999)?,
                Some('y') => year = 1969 + (input.number(0, 99)? + 31) % 100,
                Some('m') => month = input.number(1, 12)?,
                Some('b' | 'B' | 'h') => month = input.name(MONTHS)? + 1,
                Some('d' | 'e') => day = input.number(1, 31)?,
                Some('a' | 'A') => _ = input.name(WEEKDAYS)?,
                Some('H') => (hour, has_12_hours) = (input.number(0, 23)?, false),
                Some('I') => (hour, has_12_hours) = (input.number(1, 12)? % 12, true),
                Some('p') => is_pm = input.name("AM PM")? == 1,
                Some('M') => minute = input.number(0, 59)?,
                Some('S') => second = input.number(0, 61)?,
                Some('z') => input.offset()?,
                Some('Z') => {
                    input.0 = input.0.trim_start().trim_start_matches(|c: char| !c.is_whitespace());
                }
                _ if char.is_whitespace() => input.0 = input.0.trim_start(),
                _ => input.0 = input.0.strip_prefix(char)?,
            }
        }
        if input.0.starts_with(|char: char| !char.is_whitespace()) {
            return None;
        }
        hour += if has_12_hours && is_pm { 12 } else { 0 };
        let date = Date::new(year as i16, month as i8, day as i8).ok()?;
        let weekday = date.weekday().to_sunday_zero_offset();
        Some(json!([year, month - 1, day, hour, minute, second, weekday, date.day_of_year() - 1]))
    }
}

/// The text that is not parsed yet.
struct Input<'t>(&'t str);

impl Input<'_> {
    fn number(&mut self, min: u32, max: u32) -> Option<u32> {
        let text = self.0.trim_start();
        let digits = text.bytes().take(max.ilog10() as usize + 1).take_while(u8::is_ascii_digit);
        let number;
        (number, self.0) = text.split_at(digits.count());
        number.parse().ok().filter(|number| (min..=max).contains(number))
    }

    /// The index of one of `names`, which may be abbreviated to three letters.
    fn name(&mut self, names: &str) -> Option<u32> {
        names.split(' ').zip(0..).find_map(|(name, index)| {
            let is_next = |name: &&str| {
                self.0.get(..name.len()).is_some_and(|start| start.eq_ignore_ascii_case(name))
            };
            let found = [name, name.get(..3).unwrap_or(name)].into_iter().find(is_next)?;
            self.0 = &self.0[found.len()..];
            Some(index)
        })
    }

    fn offset(&mut self) -> Option<()> {
        let text = self.0.trim_start();
        self.0 = text.strip_prefix(['Z', '+', '-'])?;
        if !text.starts_with('Z') {
            self.number(0, 99)?;
            self.0 = self.0.strip_prefix(':').unwrap_or(self.0);
            if self.0.starts_with(|char: char| char.is_ascii_digit()) {
                self.number(0, 59)?;
            }
        }
        Some(())
    }
}
