//! The keys of ends that have shards: Kinesis streams, and the super streams of this broker.

use std::time::Duration;

use isthmus_model::stream::Start;

use super::keys::Keys;
use super::{Changes, Input, Output, Service, Template};

/// How a Kinesis stream is read.
#[derive(Clone, Copy)]
pub(crate) struct Polling {
    pub(crate) start: Start,
    /// The pause between requests for a shard that has no backlog.
    pub(crate) interval: Duration,
    /// Whether each record of a KPL aggregate becomes a message.
    pub(crate) deaggregates: bool,
}

/// A super stream of this broker, as a source.
pub(crate) struct SuperStream {
    pub(crate) name: String,
    pub(crate) start: Start,
    /// As in [`Polling`].
    pub(crate) deaggregates: bool,
}

/// Where the partition key of a message comes from.
pub(crate) struct Partitioning {
    /// It takes precedence, unless its result is empty.
    pub(crate) template: Option<Template>,
}

impl Polling {
    pub(super) fn read(keys: &Keys<'_>) -> Result<Polling, String> {
        let interval_ms = keys.number("src-poll-interval-ms", 200..=60_000)?.unwrap_or(1_000);
        Ok(Polling {
            start: start(keys)?,
            interval: Duration::from_millis(interval_ms),
            deaggregates: deaggregates(keys)?,
        })
    }
}

impl SuperStream {
    /// `None` if the source is something else.
    pub(super) fn read(keys: &Keys<'_>) -> Result<Option<SuperStream>, String> {
        let Some(name) = keys.name("src-super-stream")? else { return Ok(None) };
        Ok(Some(SuperStream {
            name: name.to_owned(),
            start: start(keys)?,
            deaggregates: deaggregates(keys)?,
        }))
    }
}

impl Partitioning {
    pub(super) fn read(keys: &Keys<'_>) -> Result<Partitioning, String> {
        Ok(Partitioning { template: keys.parsed("dest-partition-key", Template::parse)? })
    }
}

fn deaggregates(keys: &Keys<'_>) -> Result<bool, String> {
    const KEY: &str = "src-deaggregate";
    Ok(keys.get(KEY).is_none() || keys.flag(KEY)?)
}

/// An offset would not apply to all shards.
fn start(keys: &Keys<'_>) -> Result<Start, String> {
    let start = keys.parsed("src-start", |text| match (text, Start::parse(text)) {
        ("TRIM_HORIZON", _) => Ok(Start::First),
        ("LATEST", _) => Ok(Start::Next),
        (_, None | Some(Start::Last | Start::Offset(_))) => {
            Err("must be first, next, an age such as 1h, or a time such as 2026-01-31T12:00:00Z"
                .to_owned())
        }
        (_, Some(start)) => Ok(start),
    })?;
    Ok(start.unwrap_or(Start::First))
}

/// Reads the keys of a Kinesis stream as a destination.
pub(super) fn kinesis_output(
    keys: &Keys<'_>,
    mut service: Box<Service>,
    input: &Input,
    changes: &mut Changes,
) -> Result<Output, String> {
    service.refuse_bucket(keys, input, "Kinesis consumers do not follow pointers to S3")?;
    changes.partitioning = Some(Partitioning::read(keys)?);
    Ok(Output::Kinesis(service, keys.number("dest-message-bytes-max", 1024..=10 << 20)?))
}

impl Input {
    /// Where the first run starts, if the source has shards.
    pub(crate) fn sharded_start(&self) -> Option<Start> {
        match self {
            Input::Kinesis(_, how) => Some(how.start),
            Input::SuperStream(_, from) => Some(from.start),
            _ => None,
        }
    }

    pub(crate) fn is_sharded(&self) -> bool {
        self.sharded_start().is_some()
    }
}
