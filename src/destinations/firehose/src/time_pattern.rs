//! Java's date and time patterns: `DateTimeFormatter`'s in prefixes, and Joda's in Hive's
//! `TimestampFormats`.

use std::fmt::Write;

use jiff::civil::Date;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ToSpan};

#[derive(Clone, Debug, PartialEq, Eq)]
enum Token {
    Literal(char),
    /// A letter, and how often it is repeated.
    Field(char, usize),
}

fn tokens(pattern: &str) -> Result<Vec<Token>, String> {
    let (mut tokens, mut is_quoted, mut chars) = (Vec::new(), false, pattern.chars().peekable());
    while let Some(char) = chars.next() {
        match char {
            '\'' if chars.next_if_eq(&'\'').is_some() => tokens.push(Token::Literal('\'')),
            '\'' => is_quoted = !is_quoted,
            letter if letter.is_ascii_alphabetic() && !is_quoted => {
                let count = 1 + std::iter::from_fn(|| chars.next_if_eq(&letter)).count();
                tokens.push(Token::Field(letter, count));
            }
            '[' | ']' | '{' | '#' if !is_quoted => {
                return Err(format!("put '{char}' in single quotes in the time pattern"));
            }
            other => tokens.push(Token::Literal(other)),
        }
    }
    if is_quoted { Err("a quote in the time pattern is not closed".into()) } else { Ok(tokens) }
}

fn unsupported(letter: char, count: usize) -> String {
    let field = letter.to_string().repeat(count);
    format!("'{field}' is not supported in a time pattern; put literal text in single quotes")
}

/// A pattern for formatting, in the US locale.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TimePattern(Vec<Token>);

impl TimePattern {
    pub(crate) fn parse(pattern: &str) -> Result<TimePattern, String> {
        let tokens = tokens(pattern)?;
        for token in &tokens {
            let Token::Field(letter, count) = *token else { continue };
            let count_max = match letter {
                'y' | 'u' | 'Y' | 'S' => 9,
                'M' | 'L' | 'E' => 4,
                'D' | 'Z' => 3,
                'd' | 'H' | 'k' | 'h' | 'K' | 'm' | 's' | 'w' | 'Q' | 'q' => 2,
                'a' => 1,
                _ => 0,
            };
            if count > count_max {
                return Err(unsupported(letter, count));
            }
        }
        Ok(TimePattern(tokens))
    }

    pub(crate) fn format(&self, time: Timestamp, zone: &TimeZone, out: &mut String) {
        let time = time.to_zoned_datetime(zone.clone());
        for token in &self.0 {
            let (letter, count) = match *token {
                Token::Field(letter, count) => (letter, count),
                Token::Literal(char) => {
                    out.push(char);
                    continue;
                }
            };
            let name = match (letter, count) {
                ('M' | 'L', 3) => "%b",
                ('M' | 'L', 4) => "%B",
                ('E', 4) => "%A",
                ('E', _) => "%a",
                ('a', _) => "%p",
                ('Z', _) => "%z",
                _ => "",
            };
            let year = |year: i16| i32::from(if count == 2 { year % 100 } else { year });
            let number = match letter {
                _ if !name.is_empty() => {
                    out.push_str(&time.strftime(name).to_string());
                    continue;
                }
                'y' | 'u' => year(time.year()),
                'Y' => year(us_week(time.date()).0),
                'w' => us_week(time.date()).1.into(),
                'Q' | 'q' => ((time.month() + 2) / 3).into(),
                'M' | 'L' => time.month().into(),
                'D' => time.day_of_year().into(),
                'd' => time.day().into(),
                'H' => time.hour().into(),
                'k' => ((time.hour() + 23) % 24 + 1).into(),
                'K' => (time.hour() % 12).into(),
                'h' => ((time.hour() + 11) % 12 + 1).into(),
                'm' => time.minute().into(),
                's' => time.second().into(),
                _ => time.subsec_nanosecond() / 10_i32.pow(9 - count as u32),
            };
            write!(out, "{number:0count$}").expect("writing to memory does not fail");
        }
    }
}

/// The year and the number of a date's week. Weeks begin on Sunday, and belong to the year of their
/// Saturday.
pub(crate) fn us_week(date: Date) -> (i16, i16) {
    let saturday =
        date.saturating_add(i64::from(6 - date.weekday().to_sunday_zero_offset()).days());
    (saturday.year(), (saturday.day_of_year() - 1) / 7 + 1)
}

/// Translates a Joda pattern into one for `strptime`.
pub(crate) fn to_strptime(pattern: &str) -> Result<String, String> {
    let mut format = String::new();
    for token in tokens(pattern)? {
        match token {
            Token::Literal('%') => format.push_str("%%"),
            Token::Literal(char) => format.push(char),
            Token::Field(letter, count) => format.push_str(match (letter, count) {
                ('y' | 'Y', 2) => "%y",
                ('y' | 'Y', _) => "%Y",
                ('M', 1 | 2) => "%m",
                ('M', 3) => "%b",
                ('M', _) => "%B",
                ('d', _) => "%d",
                ('D', _) => "%j",
                ('E', 1..=3) => "%a",
                ('E', _) => "%A",
                ('H', _) => "%H",
                ('h', _) => "%I",
                ('a', _) => "%p",
                ('m', _) => "%M",
                ('s', _) => "%S",
                ('S', _) => "%f",
                ('Z', 1) => "%z",
                ('Z', 2) => "%:z",
                _ => return Err(unsupported(letter, count)),
            }),
        }
    }
    Ok(format)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn formatted(pattern: &str, time: &str) -> String {
        let (mut out, time) = (String::new(), time.parse().expect(time));
        TimePattern::parse(pattern).expect(pattern).format(time, &TimeZone::UTC, &mut out);
        out
    }

    #[test]
    fn formats_as_java_does() {
        let pattern = "'year='yyyy/yy-M-MMM-dd'T'HH:mm:ss.SSS DDD EEE h a k Q Z 'o''clock'";
        assert_eq!(
            formatted(pattern, "2018-08-07T00:05:09.012Z"),
            "year=2018/18-8-Aug-07T00:05:09.012 219 Tue 12 AM 24 3 +0000 o'clock"
        );
        assert_eq!(formatted("YYYY-ww", "2020-12-26T00:00:00Z"), "2020-52");
        assert_eq!(formatted("YYYY-ww", "2020-12-27T00:00:00Z"), "2021-01");
    }

    #[test]
    fn refuses_what_it_cannot_format() {
        for pattern in ["year=yyyy", "ddd", "'open", "[yyyy]", "SSSSSSSSSS"] {
            assert!(TimePattern::parse(pattern).is_err(), "{pattern}");
        }
    }
}
