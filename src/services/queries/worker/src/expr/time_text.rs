//! Times as text: SQL's format, and Java's patterns.

use chrono::format::{Item, Parsed, StrftimeItems};
use chrono::{Datelike, NaiveDate, NaiveDateTime, NaiveTime};
use datafusion_common::{Result, exec_datafusion_err, exec_err, plan_datafusion_err, plan_err};
use regex::Regex;

use super::time::{DAY_MS, millis};

fn number(text: &str, most_digits: usize) -> Option<u32> {
    text.parse().ok().filter(|_| text.len() <= most_digits && !text.starts_with('+'))
}

/// The days of `yyyy[-M[-d]]`. What follows a space is ignored.
pub fn date(text: &str) -> Option<i64> {
    let mut parts = text.trim_matches(' ').split(' ').next()?.splitn(3, '-');
    let mut next = |digits| parts.next().map_or(Some(1), |it| number(it, digits));
    Some(millis(NaiveDate::from_ymd_opt(next(4)? as i32, next(2)?, next(2)?)?.into()) / DAY_MS)
}

/// The milliseconds of `yyyy-M-d[ H:m:s[.fraction]]`.
pub fn timestamp(text: &str) -> Result<Option<i64>> {
    let three = |text: &str, separator, first| {
        let mut parts = text.splitn(3, separator);
        let mut next = |digits| number(parts.next()?, digits);
        Some([next(first)?, next(2)?, next(2)?])
    };
    let (date, time) = text.split_once(' ').unwrap_or((text, "0:0:0"));
    let (time, fraction) = time.split_once('.').unwrap_or((time, "0"));
    match (date.find('-'), three(date, '-', 4), three(time, ':', 2), number(fraction, 9)) {
        (
            Some(4),
            Some([year, month @ 1..=12, day @ 1..=31]),
            Some([hour, minute, second]),
            Some(part),
        ) => {
            let nanos = part * 10_u32.pow(9 - fraction.len() as u32);
            let date = NaiveDate::from_ymd_opt(year as i32, month, day);
            match date.zip(NaiveTime::from_hms_nano_opt(hour, minute, second, nanos)) {
                Some((date, time)) => Ok(Some(millis(date.and_time(time)))),
                // Flink would move it to another day.
                None => exec_err!("'{text}' is not a valid time"),
            }
        }
        _ => Ok(None),
    }
}

/// A pattern of Java's `DateTimeFormatter`.
pub struct Pattern {
    java: String,
    pub strftime: String,
    /// A regular expression for matching text. Java is stricter than chrono.
    shape: String,
}

fn field(letters: &str) -> Option<(&'static str, &'static str)> {
    let (two, one_or_two) = ("[0-9]{2}", "[0-9]{1,2}");
    let (short, long) = ("[A-Z][a-z]{2}", "[A-Z][a-z]+");
    Some(match letters {
        "yyyy" => ("%Y", "[0-9]{4}"),
        "yy" => ("%y", two),
        "MMMM" => ("%B", long),
        "MMM" => ("%b", short),
        "MM" => ("%m", two),
        "M" => ("%-m", one_or_two),
        "dd" => ("%d", two),
        "d" => ("%-d", one_or_two),
        "EEEE" => ("%A", long),
        "EEE" => ("%a", short),
        "HH" => ("%H", two),
        "H" => ("%-H", one_or_two),
        "hh" => ("%I", two),
        "h" => ("%-I", one_or_two),
        "a" => ("%p", "[AP]M"),
        "mm" => ("%M", two),
        "m" => ("%-M", one_or_two),
        "ss" => ("%S", two),
        "s" => ("%-S", one_or_two),
        "SSS" => ("%3f", "[0-9]{3}"),
        "XXX" => ("%:z", "(Z|[-+][0-9]{2}:[0-9]{2})"),
        _ => return None,
    })
}

fn items(strftime: &str) -> Result<Vec<Item<'static>>> {
    let items = StrftimeItems::new(strftime).parse_to_owned();
    items.map_err(|_| plan_datafusion_err!("the date pattern is not supported"))
}

impl Pattern {
    pub fn new(literal: Option<&str>) -> Result<Pattern> {
        let Some(java) = literal else {
            return plan_err!("the pattern must be a literal, such as 'yyyy-MM-dd HH:mm:ss'");
        };
        let (mut strftime, mut shape) = (String::new(), String::from("^"));
        let (mut rest, mut is_quoted) = (java, false);
        while let Some(first) = rest.chars().next() {
            let run;
            (run, rest) = rest.split_at(rest.len() - rest.trim_start_matches(first).len());
            if run == "'" {
                is_quoted = !is_quoted;
            } else if is_quoted || !first.is_ascii_alphabetic() {
                let literal = run.replace("''", "'");
                strftime += &literal.replace('%', "%%");
                shape += &regex::escape(&literal);
            } else if let Some((specifier, digits)) = field(run) {
                strftime += specifier;
                shape += digits;
            } else {
                return plan_err!("'{run}' is not supported in a date pattern");
            }
        }
        Ok(Pattern { java: java.into(), strftime, shape })
    }

    pub fn has(&self, specifiers: &[&str]) -> bool {
        specifiers.iter().any(|it| self.strftime.contains(it))
    }

    fn refuse_sections(&self) -> Result<()> {
        if self.java.split('\'').step_by(2).any(|unquoted| unquoted.contains('[')) {
            return plan_err!("optional sections in [ ] are not supported in a date pattern");
        }
        Ok(())
    }

    pub fn writer(&self) -> Result<impl Fn(NaiveDateTime) -> String + use<>> {
        self.refuse_sections()?;
        let items = items(&self.strftime.replace("%:z", "Z"))?;
        Ok(move |time: NaiveDateTime| time.and_utc().format_with_items(items.iter()).to_string())
    }

    pub fn reader(&self) -> Result<Reader> {
        self.refuse_sections()?;
        if self.has(&["%I", "%-I"]) && !self.has(&["%p"]) {
            return plan_err!("'h' counts to 12 and needs 'a' for AM or PM: use 'HH' for 0 to 23");
        }
        let shape = Regex::new(&self.shape);
        let shape = shape.map_err(|_| plan_datafusion_err!("the date pattern is too long"))?;
        Ok(Reader {
            java: self.java.clone(),
            items: items(&self.strftime.replace("%:z", "%#z"))?,
            shape,
        })
    }
}

pub struct Reader {
    java: String,
    items: Vec<Item<'static>>,
    shape: Regex,
}

impl Reader {
    /// The local time, and its offset in seconds.
    fn read(&self, text: &str) -> Option<(NaiveDateTime, i32)> {
        let mut it = Parsed::new();
        chrono::format::parse(&mut it, text, self.items.iter()).ok()?;
        let year = it.year().or(it.year_mod_100().map(|it| 2000 + it)).unwrap_or(1970);
        let date = NaiveDate::from_ymd_opt(year, it.month().unwrap_or(1), it.day().unwrap_or(1))?;
        let [half, hour, minute, second, nanos] =
            [it.hour_div_12(), it.hour_mod_12(), it.minute(), it.second(), it.nanosecond()]
                .map(Option::unwrap_or_default);
        Some((
            date.and_hms_nano_opt(12 * half + hour, minute, second, nanos)?,
            it.offset().unwrap_or(0),
        ))
    }

    /// As `TO_TIMESTAMP`, which falls back to SQL's format.
    pub fn whole(&self, text: &str) -> Result<Option<i64>> {
        if self.shape.find(text).is_none_or(|found| found.len() < text.len()) {
            return timestamp(text.trim_ascii());
        }
        match self.read(text) {
            Some((time, 0)) => Ok(Some(millis(time))),
            Some(_) => exec_err!(
                "TO_TIMESTAMP would ignore the offset of '{text}': declare the column as TIMESTAMP(3)"
            ),
            None => exec_err!("'{text}' is not a valid time"),
        }
    }

    /// As Java's `SimpleDateFormat`, which ignores the rest of the text. It has the Julian calendar,
    /// and the century of a short year depends on the current date.
    pub fn prefix(&self, text: &str) -> Result<i64> {
        let is_whole = |end: usize| !text[end..].starts_with(|it: char| it.is_ascii_digit());
        let years = 1583..if self.java.contains("yyyy") { 10_000 } else { 2046 };
        let found = self.shape.find(text).filter(|it| is_whole(it.end()));
        let read =
            found.and_then(|it| self.read(it.as_str())).filter(|it| years.contains(&it.0.year()));
        read.map(|(time, offset)| millis(time) - i64::from(offset) * 1_000).ok_or_else(|| {
            exec_datafusion_err!("'{text}' is not a valid time of the form '{}'", self.java)
        })
    }
}
