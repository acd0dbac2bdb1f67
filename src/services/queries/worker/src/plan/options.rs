//! The `WITH` clause of a table.

use std::time::Duration;

use isthmus_query_protocol::{Endpoint, Format, Problem, Start};
use sqlparser::tokenizer::Location;

use crate::ops::zone::Zone;
use crate::problem;

const CONNECTORS: &str = "'stream', 'topic', 'exchange', 'queue' or 'firehose'";

#[derive(Clone, Debug)]
pub struct Options {
    pub endpoint: Endpoint,
    pub format: Format,
    pub delimiter: u8,
    pub has_iso_timestamps: bool,
    /// Between the columns of `PARTITIONED BY`.
    pub key_delimiter: Option<String>,
    pub zone: Option<Zone>,
    pub start: Start,
    pub is_bounded: bool,
    pub idle_timeout: Option<Duration>,
    pub quiet_timeout: Option<Duration>,
    pub ahead_max: Option<Duration>,
    pub state_ttl: Option<Duration>,
}

/// The options that have not been asked for yet.
struct Given<'a> {
    table: Location,
    left: Vec<&'a (Location, String, String)>,
    /// The keys that apply to this table.
    known: Vec<&'static str>,
}

impl Options {
    pub fn read(table: Location, given: &[(Location, String, String)]) -> Result<Options, Problem> {
        let mut given = Given { table, left: given.iter().collect(), known: Vec::new() };
        let endpoint = endpoint(&mut given)?;
        let formats = [("json", Format::Json), ("csv", Format::Csv), ("raw", Format::Raw)];
        let mut options = Options {
            format: given.choice("format", &formats)?,
            endpoint,
            delimiter: b',',
            has_iso_timestamps: false,
            key_delimiter: given.take("sink.partitioner-field-delimiter").map(|it| it.1.into()),
            zone: None,
            start: Start::Earliest,
            is_bounded: false,
            idle_timeout: None,
            quiet_timeout: None,
            ahead_max: None,
            state_ttl: None,
        };
        match options.format {
            Format::Json => {
                let standards = [("SQL", false), ("ISO-8601", true)];
                options.has_iso_timestamps =
                    given.choice("json.timestamp-format.standard", &standards)?;
            }
            Format::Csv => options.delimiter = delimiter(&mut given)?,
            Format::Raw => {}
        }
        // Common in Flink's tables, and what always happens here.
        match options.format {
            Format::Json => given.choice("json.ignore-parse-errors", &[("true", ())])?,
            Format::Csv => given.choice("csv.ignore-parse-errors", &[("true", ())])?,
            Format::Raw => {}
        }
        if let Endpoint::Stream { .. } | Endpoint::Firehose { .. } = options.endpoint {
            options.start = start(&mut given)?;
            let modes = [("unbounded", false), ("latest-offset", true)];
            options.is_bounded = given.choice("scan.bounded.mode", &modes)?;
        }
        if options.is_readable() {
            options.zone = zone(&mut given)?;
            options.idle_timeout = given.duration("scan.watermark.idle-timeout", 60)?;
            options.quiet_timeout = given.duration("scan.watermark.quiet-timeout", 0)?;
            options.ahead_max = given.duration("scan.watermark.max-ahead", 300)?;
            options.state_ttl = given.duration("over.state-ttl", 0)?;
        }
        given.refuse_rest().map(|()| options)
    }

    /// Whether an event time moves the watermark only once the broker's clock has reached it.
    pub fn defers_future(&self) -> bool {
        self.ahead_max.is_some()
    }

    pub fn is_readable(&self) -> bool {
        !matches!(self.endpoint, Endpoint::Queue { .. })
    }
}

fn endpoint(given: &mut Given<'_>) -> Result<Endpoint, Problem> {
    let Some((location, connector)) = given.take("connector") else {
        return Err(problem::at(given.table, format!("set 'connector' to {CONNECTORS}")));
    };
    Ok(match connector {
        "stream" => Endpoint::Stream { name: given.name("stream")? },
        "topic" => Endpoint::Topic { name: given.name("topic")? },
        "exchange" => Endpoint::Exchange {
            name: given.name("exchange")?,
            routing_key: given.take("routing-key").map_or("", |(_, key)| key).into(),
        },
        "queue" => Endpoint::Queue { name: given.name("queue")? },
        "firehose" => Endpoint::Firehose { name: given.name("delivery-stream")? },
        other => {
            let message = format!(
                "unknown connector '{other}': a query has no access to files or the network. \
                 Use {CONNECTORS}"
            );
            return Err(problem::at(location, message));
        }
    })
}

fn delimiter(given: &mut Given<'_>) -> Result<u8, Problem> {
    match given.take("csv.field-delimiter").map(|(location, text)| (location, text.as_bytes())) {
        None => Ok(b','),
        Some((_, b"\\t")) => Ok(b'\t'),
        Some((_, &[byte])) if !b"\"\r\n".contains(&byte) => Ok(byte),
        Some((location, _)) => {
            Err(problem::at(location, "the delimiter must be one ASCII character, or '\\t'"))
        }
    }
}

fn zone(given: &mut Given<'_>) -> Result<Option<Zone>, Problem> {
    let Some((location, name)) = given.take("window.time-zone") else { return Ok(None) };
    let message = format!("unknown time zone '{name}': write it like 'Europe/Berlin' or '+05:30'");
    Zone::named(name).map(Some).ok_or_else(|| problem::at(location, message))
}

fn start(given: &mut Given<'_>) -> Result<Start, Problem> {
    let modes = [
        ("earliest-offset", Start::Earliest),
        ("latest-offset", Start::Latest),
        ("timestamp", Start::Timestamp(0)),
    ];
    let start = given.choice("scan.startup.mode", &modes)?;
    let Start::Timestamp(_) = start else { return Ok(start) };
    let key = "scan.startup.timestamp-millis";
    let (location, text) = given.take(key).unwrap_or((given.table, ""));
    let wrong = |_| problem::at(location, format!("set '{key}' to a Unix time in milliseconds"));
    text.parse().map(Start::Timestamp).map_err(wrong)
}

impl<'a> Given<'a> {
    fn take(&mut self, key: &'static str) -> Option<(Location, &'a str)> {
        self.known.push(key);
        let (location, _, value) = self.left.remove(self.left.iter().position(|it| it.1 == key)?);
        Some((*location, value))
    }

    fn name(&mut self, key: &'static str) -> Result<String, Problem> {
        let (location, name) = self.take(key).unwrap_or((self.table, ""));
        if name.is_empty() {
            return Err(problem::at(location, format!("this connector needs '{key}' = 'NAME'")));
        }
        Ok(name.into())
    }

    /// The first choice is the default.
    fn choice<T: Copy>(&mut self, key: &'static str, choices: &[(&str, T)]) -> Result<T, Problem> {
        let Some((location, value)) = self.take(key) else { return Ok(choices[0].1) };
        let chosen = choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(value));
        chosen.map(|(_, choice)| *choice).ok_or_else(|| {
            let names: Vec<_> = choices.iter().map(|(name, _)| *name).collect();
            let names = names.join("', '");
            problem::at(location, format!("'{key}' must be one of '{names}', not '{value}'"))
        })
    }

    /// Zero turns it off.
    fn duration(&mut self, key: &'static str, default_s: u64) -> Result<Option<Duration>, Problem> {
        let Some((location, text)) = self.take(key) else {
            return Ok((default_s > 0).then(|| Duration::from_secs(default_s)));
        };
        let ms = parse_ms(text.trim()).ok_or_else(|| {
            let examples = "'500 ms', '30 s', '1 min', '2 h' or '1 d'";
            problem::at(location, format!("'{key}' must be a duration such as {examples}"))
        })?;
        Ok((ms > 0).then(|| Duration::from_millis(ms)))
    }

    fn refuse_rest(&self) -> Result<(), Problem> {
        let Some((location, key, _)) = self.left.first() else { return Ok(()) };
        if self.known.contains(&key.as_str()) {
            return Err(problem::at(*location, format!("the option '{key}' is set twice")));
        }
        let known = self.known.join("', '");
        Err(problem::at(*location, format!("unknown option '{key}'; this table takes '{known}'")))
    }
}

fn parse_ms(text: &str) -> Option<u64> {
    let unit = text.trim_start_matches(|c: char| c.is_ascii_digit());
    let count: u32 = text[..text.len() - unit.len()].parse().ok()?;
    let unit_ms = match unit.trim() {
        "" | "ms" => 1,
        "s" | "sec" | "second" | "seconds" => 1_000,
        "m" | "min" | "minute" | "minutes" => 60_000,
        "h" | "hour" | "hours" => 3_600_000,
        "d" | "day" | "days" => 86_400_000,
        _ => return None,
    };
    Some(u64::from(count) * unit_ms)
}
