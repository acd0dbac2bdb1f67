//! `Prefix` and `ErrorOutputPrefix`, with their `!{namespace:value}` expressions.

use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::plan::Id;
use crate::time_pattern::TimePattern;

/// AWS's limit for an evaluated prefix.
const BYTES_MAX: usize = 512;

const HOURLY: &str = "!{timestamp:yyyy/MM/dd/HH/}";

/// The longest value of `!{firehose:error-output-type}`.
const LONGEST_ERROR_TYPE: &str = "AmazonOpenSearchService-failed";

/// Which processor provides a partition key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeySource {
    Query,
    Lambda,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Piece {
    Text(String),
    Time(TimePattern),
    Random,
    ErrorType,
    Key(KeySource, String),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Prefix(Vec<Piece>);

/// What the expressions evaluate to.
#[derive(Clone, Copy)]
pub(crate) struct Values<'v> {
    pub(crate) time: Timestamp,
    pub(crate) zone: &'v TimeZone,
    pub(crate) id: Id,
    pub(crate) error_type: &'v str,
    /// One for each of [`Prefix::keys`].
    pub(crate) keys: &'v [String],
}

impl Prefix {
    /// The prefix of delivered objects.
    pub(crate) fn of_data(text: &str) -> Result<Prefix, String> {
        let prefix = Prefix::parse(text)?;
        if prefix.0.contains(&Piece::ErrorType) {
            return Err("!{firehose:error-output-type} belongs in ErrorOutputPrefix".into());
        }
        match prefix.0.iter().any(|piece| matches!(piece, Piece::Time(_) | Piece::Key(..))) {
            true => Ok(prefix),
            false => Prefix::parse(&format!("{text}{HOURLY}")),
        }
    }

    /// The prefix of error records. Without `text` they go below `data_prefix`.
    pub(crate) fn of_errors(text: &str, data_prefix: &str) -> Result<Prefix, String> {
        if text.is_empty() && data_prefix.contains("!{") {
            return Err("it is required if Prefix has expressions".into());
        }
        if !text.contains("!{") {
            let base = if text.is_empty() { data_prefix } else { text };
            return Prefix::parse(&format!("{base}!{{firehose:error-output-type}}/{HOURLY}"));
        }
        let prefix = Prefix::parse(text)?;
        if prefix.keys().next().is_some() {
            return Err("it cannot have partition keys".into());
        }
        if !prefix.0.contains(&Piece::ErrorType) {
            return Err("if it has expressions, one must be !{firehose:error-output-type}".into());
        }
        Ok(prefix)
    }

    /// A directory with hourly subdirectories, beside the delivered objects.
    pub(crate) fn of_directory(data_prefix: &str, directory: &str) -> Result<Prefix, String> {
        let base = data_prefix.split("!{").next().unwrap_or_default();
        Prefix::parse(&format!("{base}{directory}/{HOURLY}"))
    }

    fn parse(text: &str) -> Result<Prefix, String> {
        let (mut pieces, mut rest) = (Vec::new(), text);
        while let Some((before, after)) = rest.split_once("!{") {
            let (expression, after) = after.split_once('}').ok_or("an expression has no '}'")?;
            pieces.push(Piece::Text(before.to_owned()));
            pieces.push(match expression.split_once(':').filter(|(_, value)| !value.is_empty()) {
                Some(("timestamp", pattern)) => Piece::Time(TimePattern::parse(pattern)?),
                Some(("firehose", "random-string")) => Piece::Random,
                Some(("firehose", "error-output-type")) => Piece::ErrorType,
                Some(("partitionKeyFromQuery", key)) => Piece::Key(KeySource::Query, key.into()),
                Some(("partitionKeyFromLambda", key)) => Piece::Key(KeySource::Lambda, key.into()),
                _ => return Err(format!("!{{{expression}}} is not a known expression")),
            });
            rest = after;
        }
        pieces.push(Piece::Text(rest.to_owned()));
        let prefix = Prefix(pieces);
        prefix.check_keys(&Vec::from_iter(prefix.keys().map(|_| "x".to_owned())))?;
        Ok(prefix)
    }

    /// The partition keys that it uses, in their order.
    pub(crate) fn keys(&self) -> impl Iterator<Item = (KeySource, &str)> {
        self.0.iter().filter_map(|piece| match piece {
            Piece::Key(source, name) => Some((*source, name.as_str())),
            _ => None,
        })
    }

    /// Checks that objects with these partition keys stay below the prefix. Some servers and proxies
    /// resolve `..` in a path, or take `\` for `/`.
    pub(crate) fn check_keys(&self, keys: &[String]) -> Result<(), String> {
        if keys.iter().any(String::is_empty) {
            return Err("a partition key is empty".into());
        }
        // A Wednesday in September, when all fields are at their longest.
        let time = Timestamp::constant(1_632_958_000, 0);
        let (zone, id, error_type) = (&TimeZone::UTC, Id(0), LONGEST_ERROR_TYPE);
        let text = self.evaluate(Values { time, zone, id, error_type, keys });
        if text.len() > BYTES_MAX {
            return Err(format!("the evaluated prefix is longer than {BYTES_MAX} bytes"));
        }
        if text.split('/').any(|segment| matches!(segment, "." | ".."))
            || text.chars().any(|char| char.is_control() || char == '\\')
        {
            return Err("a prefix cannot have '.' or '..' as a path segment, a backslash or a \
                        control character"
                .into());
        }
        Ok(())
    }

    /// Evaluates only its timestamp expressions.
    pub(crate) fn time_fields(&self, time: Timestamp, zone: &TimeZone) -> String {
        let mut out = String::new();
        for piece in &self.0 {
            if let Piece::Time(pattern) = piece {
                pattern.format(time, zone, &mut out);
                out.push('/');
            }
        }
        out
    }

    pub(crate) fn evaluate(&self, values: Values<'_>) -> String {
        let (mut out, mut keys, mut id) = (String::new(), values.keys.iter(), values.id);
        for piece in &self.0 {
            match piece {
                Piece::Text(text) => out.push_str(text),
                Piece::Time(pattern) => pattern.format(values.time, values.zone, &mut out),
                Piece::ErrorType => out.push_str(values.error_type),
                Piece::Key(..) => out.extend(keys.next().map(String::as_str)),
                Piece::Random => {
                    id = id.derive("random-string", []);
                    out.push_str(&id.uuid()[..11]);
                }
            }
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use jiff::tz::Offset;

    use super::*;

    fn evaluated(prefix: Result<Prefix, String>, keys: &[&str]) -> String {
        prefix.expect("valid").evaluate(Values {
            time: "2018-08-27T20:30:00Z".parse().expect("a time"),
            zone: &TimeZone::fixed(Offset::constant(9)),
            id: Id(1),
            error_type: "processing-failed",
            keys: &Vec::from_iter(keys.iter().map(ToString::to_string)),
        })
    }

    #[test]
    fn the_hour_is_appended_unless_there_is_a_time_or_a_key() {
        assert_eq!(evaluated(Prefix::of_data("logs"), &[]), "logs2018/08/28/05/");
        assert_eq!(evaluated(Prefix::of_data("y=!{timestamp:yyyy}/"), &[]), "y=2018/");
        assert_eq!(evaluated(Prefix::of_data("!{partitionKeyFromQuery:k}/"), &["v"]), "v/");
        let random = "!{firehose:random-string}/!{firehose:random-string}/";
        let random = evaluated(Prefix::of_data(random), &[]);
        assert!(random[..11] != random[12..23] && random[23..] == *"/2018/08/28/05/", "{random}");
    }

    #[test]
    fn error_prefixes_name_the_error_type() {
        let hourly = "processing-failed/2018/08/28/05/";
        assert_eq!(evaluated(Prefix::of_errors("", "a/"), &[]), format!("a/{hourly}"));
        assert_eq!(evaluated(Prefix::of_errors("e/", "a/"), &[]), format!("e/{hourly}"));
        let own = Prefix::of_errors("e/!{firehose:error-output-type}/", "");
        assert_eq!(evaluated(own, &[]), "e/processing-failed/");
        assert!(Prefix::of_errors("", "!{timestamp:yyyy}").is_err());
        assert!(Prefix::of_errors("!{timestamp:yyyy}", "").is_err());
    }

    #[test]
    fn a_key_cannot_leave_its_prefix() {
        for text in ["../", "a/./b", "!{timestamp:'..'/}", "a\\b", "!{x:y}", "!{timestamp:yyyy"] {
            assert!(Prefix::of_data(text).is_err(), "{text}");
        }
        let prefix = Prefix::of_data("a/!{partitionKeyFromQuery:k}/").expect("valid");
        for key in ["..", "b/../..", "", "/../b", "..\\b", "b\n", &"b".repeat(512)] {
            assert!(prefix.check_keys(&[key.to_owned()]).is_err(), "{key}");
        }
        for key in ["2018/08/b..c?d", "/aws/lambda/checkout", "b/", "https://b"] {
            assert_eq!(prefix.check_keys(&[key.to_owned()]), Ok(()), "{key}");
        }
    }
}
