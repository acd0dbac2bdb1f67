//! Streams: queues whose messages stay when they are read, until retention removes them.
//!
//! A stream is declared, bound and published to like any queue, with `x-queue-type: stream`. A
//! consumer attaches with the arguments below and gets ordinary deliveries; settling them returns
//! credit. Everything else is a [`StreamOp`].

use std::sync::Arc;

use crate::internal::{CREATED_FOR, FOR_QUERY};
use crate::shards::{NewSuperStream, ShardMap};
use crate::{Batch, ConsumerId, QueueDef, QueueId, Sequence, Table, Token, Value};

/// A consumer argument: where to [`Start`]. Also the header that has the offset of a delivery.
pub const OFFSET: &str = "x-stream-offset";
/// A consumer argument: the wanted filter value, or a list of them.
pub const FILTER: &str = "x-stream-filter";
/// A consumer argument: true to also get messages without a filter value.
pub const MATCH_UNFILTERED: &str = "x-stream-match-unfiltered";
/// The header that has the filter value of a message.
pub const FILTER_VALUE: &str = "x-stream-filter-value";
/// A consumer argument: the broker stores the consumer's progress under this name, and resumes from
/// it. Requeued messages are delivered again. Further consumers of the same name stand by.
pub const CONSUMER_NAME: &str = "x-stream-consumer-name";
/// A consumer argument, true if a stream must refuse the consumer unless it acknowledges and has its
/// own prefetch limit, as RabbitMQ does for AMQP 0-9-1.
pub const NEEDS_PREFETCH: &str = "x-stream-needs-prefetch";
/// A consumer argument, true if its session compares the filter values. The broker then only skips
/// the stored chunks that have no wanted value.
pub const FILTERS_CHUNKS: &str = "x-stream-filters-chunks";
/// A consumer argument, true to stay attached at the end of a closed shard.
pub const STAYS_AT_END: &str = "x-stream-stays-at-end";

/// The consumer arguments that mean nothing to an ordinary queue.
pub const CONSUMER_ARGUMENTS: [&str; 4] = [OFFSET, FILTER, MATCH_UNFILTERED, CONSUMER_NAME];
/// The key of a [`Note`](crate::Note) begins with this, followed by the name of a stored offset, if
/// the offset is to be deleted with the persistent session. Its value is the stream's name.
pub const OFFSET_NOTE: &[u8] = b"\xffo";

/// A queue argument: how long messages are kept, as in [`parse_age`].
pub const MAX_AGE: &str = "x-max-age";
/// A queue argument: the largest size of a segment.
pub const SEGMENT_BYTES: &str = "x-stream-max-segment-size-bytes";
/// A queue argument: the size of each chunk's Bloom filter.
pub const FILTER_BYTES: &str = "x-stream-filter-size-bytes";
/// An exchange argument, true for a super stream.
pub const SUPER_STREAM: &str = "x-super-stream";
/// A binding argument: the number of a super stream's partition.
pub const PARTITION_ORDER: &str = "x-stream-partition-order";

/// The largest value of [`SEGMENT_BYTES`], as in RabbitMQ.
pub const SEGMENT_BYTES_MAX: u64 = 3_000_000_000;
/// The smallest value of [`FILTER_BYTES`], and its default.
pub const FILTER_BYTES_MIN: u8 = 16;
/// The longest name of a stored offset or a publisher, in bytes.
pub const NAME_BYTES_MAX: usize = 256;
/// The most stored offsets of one stream, and the most named publishers.
pub const NAMES_MAX: usize = 65_536;

const AGE_UNITS: [(char, u64); 6] =
    [('Y', 365 * 86_400), ('M', 30 * 86_400), ('D', 86_400), ('h', 3600), ('m', 60), ('s', 1)];

/// The position of a message in a stream, counted from 0 without gaps.
pub type Offset = u64;

/// The offset of the message with this sequence.
#[inline]
pub fn offset_of(sequence: Sequence) -> Offset {
    sequence - 1
}

/// The sequence of the message at this offset.
#[inline]
pub fn sequence_of(offset: Offset) -> Sequence {
    offset.saturating_add(1)
}

/// The milliseconds of a number with one of the units `Y`, `M`, `D`, `h`, `m` and `s`, such as `7D`.
pub fn parse_age(text: &str) -> Option<u64> {
    let (number, seconds) =
        AGE_UNITS.iter().find_map(|(unit, seconds)| Some((text.strip_suffix(*unit)?, seconds)))?;
    parse_digits(number)?.checked_mul(seconds * 1000)
}

/// Reads [`MAX_AGE`]. Zero would remove every message, and RabbitMQ refuses it too.
pub fn parse_max_age(value: &Value) -> Option<u64> {
    parse_age(value.as_str()?).filter(|ms| *ms > 0)
}

fn parse_digits(text: &str) -> Option<u64> {
    text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse().ok())?
}

impl QueueDef {
    /// Whether it declares a stream.
    pub fn is_stream(&self) -> bool {
        declares_stream(&self.arguments)
    }
}

/// Arguments that streams cannot have, because only retention removes their messages.
pub const UNSUPPORTED_ARGUMENTS: [&str; 18] = [
    "x-dead-letter-exchange",
    "x-dead-letter-routing-key",
    "x-dead-letter-strategy",
    "x-delayed-retry-max",
    "x-delayed-retry-min",
    "x-delayed-retry-type",
    "x-delivery-limit",
    "x-expires",
    "x-max-in-memory-bytes",
    "x-max-in-memory-length",
    "x-max-length",
    "x-max-priority",
    "x-message-deduplication",
    "x-message-ttl",
    "x-overflow",
    "x-queue-mode",
    "x-quorum-initial-group-size",
    "x-single-active-consumer",
];

/// Whether these are the arguments of a stream.
pub fn declares_stream(arguments: &Table) -> bool {
    arguments.get("x-queue-type").and_then(Value::as_str) == Some("stream")
}

/// Where a consumer begins. A position outside the stream counts as the nearest end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// At the oldest message.
    First,
    /// At the batch that was published last.
    Last,
    /// At the next message that is published.
    Next,
    /// At this offset.
    Offset(Offset),
    /// At the first message appended at or after this Unix time, in milliseconds.
    Time(i64),
    /// At the first message appended within so many milliseconds before now.
    Ago(u64),
}

impl Start {
    /// The forms that [`Start::parse`] accepts, for error messages.
    pub const FORMS: &str = "first, last, next, an offset such as 42, an age such as 1h \
                             (Y, M, D, h, m or s), or a time such as 2026-01-31T12:00:00Z";

    /// Reads the argument [`OFFSET`]. As in RabbitMQ, a number in a string is not an offset.
    pub fn from_value(value: &Value) -> Option<Start> {
        Some(match value {
            Value::Int(offset) => Start::Offset((*offset).try_into().unwrap_or(0)),
            Value::Uint(offset) => Start::Offset(*offset),
            Value::Timestamp(ms) => Start::Time(*ms),
            other => Start::from_word(other.as_str()?)?,
        })
    }

    fn from_word(word: &str) -> Option<Start> {
        Some(match word {
            "first" => Start::First,
            "last" => Start::Last,
            "next" => Start::Next,
            age => Start::Ago(parse_age(age)?),
        })
    }

    /// Reads a start where there is only text: [`Start::FORMS`], and `offset=42` and
    /// `timestamp=SECONDS` as in RabbitMQ's STOMP.
    pub fn parse(text: &str) -> Option<Start> {
        if let Some(seconds) = text.strip_prefix("timestamp=") {
            return Some(Start::Time(seconds.parse::<i64>().ok()?.checked_mul(1000)?));
        }
        let offset = parse_digits(text.strip_prefix("offset=").unwrap_or(text));
        let time = || Some(Start::Time(text.parse::<jiff::Timestamp>().ok()?.as_millisecond()));
        // Our other durations have `d` for days.
        let days = || Start::from_word(&format!("{}D", text.strip_suffix('d')?));
        offset.map(Start::Offset).or_else(|| Start::from_word(text)).or_else(days).or_else(time)
    }

    /// The consumer argument that asks for this start.
    pub fn to_argument(self) -> (String, Value) {
        let value = match self {
            Start::First => Value::String("first".to_owned()),
            Start::Last => Value::String("last".to_owned()),
            Start::Next => Value::String("next".to_owned()),
            Start::Offset(offset) => Value::Uint(offset),
            Start::Time(ms) => Value::Timestamp(ms),
            Start::Ago(ms) => Value::String(format!("{}s", ms.div_ceil(1000))),
        };
        (OFFSET.to_owned(), value)
    }
}

/// The settings of a stream, from its arguments or from a policy. `None` if not set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StreamOptions {
    /// How long messages are kept, in milliseconds.
    pub age_ms_max: Option<u64>,
    /// How many bytes of properties and bodies are kept.
    pub bytes_max: Option<u64>,
    /// The largest size of a segment.
    pub segment_bytes_max: Option<u64>,
    /// The size of each chunk's Bloom filter.
    pub filter_bytes: Option<u8>,
}

impl StreamOptions {
    /// The settings in the arguments of a declaration that has been validated.
    pub fn of(arguments: &Table) -> StreamOptions {
        let number = |name| u64::try_from(arguments.get(name)?.as_i64()?).ok();
        let text = |name| arguments.get(name)?.as_str();
        // Releases before 0.6 gave a query's rejected records these limits, which nobody had asked
        // for. A declaration cannot be converted, because it never changes.
        let has_limits = (text(CREATED_FOR), text(MAX_AGE), number("x-max-length-bytes"))
            != (Some(FOR_QUERY), Some("7D"), Some(1 << 30));
        StreamOptions {
            age_ms_max: arguments.get(MAX_AGE).and_then(parse_max_age).filter(|_| has_limits),
            bytes_max: number("x-max-length-bytes").filter(|_| has_limits),
            segment_bytes_max: number(SEGMENT_BYTES),
            filter_bytes: number(FILTER_BYTES).and_then(|bytes| bytes.try_into().ok()),
        }
    }

    /// Each setting of `self`, or else that of `other`.
    #[must_use]
    pub fn or(self, other: StreamOptions) -> StreamOptions {
        StreamOptions {
            age_ms_max: self.age_ms_max.or(other.age_ms_max),
            bytes_max: self.bytes_max.or(other.bytes_max),
            segment_bytes_max: self.segment_bytes_max.or(other.segment_bytes_max),
            filter_bytes: self.filter_bytes.or(other.filter_bytes),
        }
    }

    /// The smaller of each setting.
    #[must_use]
    pub fn least(self, other: StreamOptions) -> StreamOptions {
        fn least<T: Ord>(a: Option<T>, b: Option<T>) -> Option<T> {
            a.into_iter().chain(b).min()
        }
        StreamOptions {
            age_ms_max: least(self.age_ms_max, other.age_ms_max),
            bytes_max: least(self.bytes_max, other.bytes_max),
            segment_bytes_max: least(self.segment_bytes_max, other.segment_bytes_max),
            filter_bytes: least(self.filter_bytes, other.filter_bytes),
        }
    }
}

/// A request about one stream. An ordinary queue of that name counts as not found.
#[derive(Clone, Debug)]
pub struct StreamCommand {
    /// Names the answer.
    pub token: Token,
    /// The name of the stream, or of the [super stream](StreamOp::is_of_super_stream).
    pub stream: Arc<str>,
    /// What to do.
    pub op: StreamOp,
}

/// What can be done with a stream, beside what can be done with a queue.
#[derive(Clone, Debug)]
pub enum StreamOp {
    /// Append messages without routing them. Needs write permission on the stream. Answer:
    /// [`Reply::Number`](crate::Reply::Number), the first offset unless all were duplicates.
    /// A closed shard deduplicates them, and appends them to its successor.
    Append {
        /// The messages.
        batch: Arc<Batch>,
        /// Who sends them, if duplicates are to be dropped.
        publisher: Option<Publisher>,
    },
    /// Register a publisher until [`Command::Detach`](crate::Command::Detach). It gets
    /// [`Event::Detached`](crate::Event::Detached) if the stream is deleted. Needs write permission.
    OpenPublisher(ConsumerId),
    /// Needs no permission. Answer: [`Reply::Stream`](crate::Reply::Stream).
    Describe,
    /// Needs no permission. Answer: [`Reply::History`](crate::Reply::History).
    History,
    /// Needs read permission. Answer: [`Reply::Number`](crate::Reply::Number), the last offset that
    /// was processed under this name.
    QueryOffset(Arc<str>),
    /// Store the last offset that was processed under a name. Needs read permission.
    StoreOffset(Arc<str>, Offset),
    /// Set the offset that is read next under a name, and move its [named](CONSUMER_NAME) consumer
    /// there. `None` deletes the name. Needs read permission.
    ResetOffset(Arc<str>, Option<Offset>),
    /// Needs write or read permission. Answer: [`Reply::Number`](crate::Reply::Number), the
    /// highest publishing id of this publisher.
    QueryPublisher(Arc<str>),
    /// Forget the highest publishing id of a publisher. Needs configure permission.
    ForgetPublisher(Arc<str>),
    /// List the streams that an exchange is bound to, by [`PARTITION_ORDER`]. Needs no permission.
    /// Answer: [`Reply::Partitions`](crate::Reply::Partitions).
    Partitions,
    /// Replace the `x-max-age` of a stream, in milliseconds; `None` restores it. Needs configure
    /// permission.
    SetMaxAge(Option<u64>),
    /// Let retention remove the messages before this offset, about a second later. A new leader does
    /// not know of it. Needs configure permission.
    Release(Offset),
    /// Create a super stream, or nothing. Needs configure and read permission on the exchange, and
    /// configure and write permission on the partitions. Refused with
    /// [`Locked`](crate::CommandError::Locked) if the exchange or one of the queues exists.
    CreateSuperStream(Box<NewSuperStream>),
    /// Delete a super stream and these partitions. Needs configure permission on all of them. Refused
    /// with [`Locked`](crate::CommandError::Locked) if it has further partitions.
    DeleteSuperStream(Vec<Arc<str>>),
    /// Needs no permission. Answer: [`Reply::Shards`](crate::Reply::Shards).
    Shards,
    /// Store a changed copy of what [`StreamOp::Shards`] gave: close shards, add shards, or change the
    /// retention. Needs configure permission on the exchange and the shards. Refused with
    /// [`Locked`](crate::CommandError::Locked) if the copy is stale, or a new shard's name is taken.
    SetShards(Box<ShardMap>),
    /// Append each record to the open shard that owns its hash key, all in one entry. It costs least if
    /// the records of a shard are neighbours. Needs write permission on the exchange. Answer:
    /// [`Reply::Placed`](crate::Reply::Placed).
    Put {
        /// The records.
        batch: Arc<Batch>,
        /// The hash key of each.
        hash_keys: Vec<u128>,
    },
}

impl StreamOp {
    /// Whether its target is the exchange of a super stream.
    pub fn is_of_super_stream(&self) -> bool {
        use StreamOp::{CreateSuperStream, DeleteSuperStream, Partitions, Put, SetShards, Shards};
        matches!(self, Partitions | Shards | Put { .. })
            || matches!(self, CreateSuperStream(_) | DeleteSuperStream(_) | SetShards(_))
    }

    /// The messages, if it appends any.
    #[inline]
    pub fn appended(&self) -> Option<&Arc<Batch>> {
        match self {
            StreamOp::Append { batch, .. } | StreamOp::Put { batch, .. } => Some(batch),
            _ => None,
        }
    }
}

/// The sender of an append that is deduplicated.
#[derive(Clone, Debug)]
pub struct Publisher {
    /// Its name, unique within the stream.
    pub name: Arc<str>,
    /// The publishing ids in order, each with the number of records that it covers. Records whose
    /// id is not above the publisher's highest are confirmed and dropped.
    pub ids: Vec<(u64, u32)>,
}

/// What a stream holds, as far as it is committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamDescription {
    /// Its id.
    pub id: QueueId,
    /// The offset of the oldest message; `next` if there is none.
    pub first: Offset,
    /// The first offset of the batch that was published last, within `first..=next`.
    pub last_batch: Offset,
    /// The offset that the next message gets.
    pub next: Offset,
    /// If it is a closed shard, the offset at which it ends. It may be above `next` for a moment.
    pub end: Option<Offset>,
    /// Bytes of properties and bodies.
    pub bytes: u64,
    /// When the oldest and the newest message were appended, in Unix milliseconds.
    pub times_ms: Option<(u64, u64)>,
    /// Its segments on this node.
    pub segments: u64,
    /// The settings in effect.
    pub options: StreamOptions,
}

/// A stream of a super stream.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Partition {
    /// The stream's name.
    pub stream: Arc<str>,
    /// The key that it is bound with.
    pub routing_key: Arc<str>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ages_need_digits_and_a_unit() {
        assert_eq!(parse_age("7D"), Some(7 * 86_400_000));
        assert_eq!(parse_age("90s"), Some(90_000));
        for wrong in ["7d", "7", "D", "-1h", "+1h", "1.5h", "1 h", "99999999999999999Y", "1é"] {
            assert_eq!(parse_age(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn starts_are_read_from_text_and_survive_as_arguments() {
        for (text, start) in [
            ("first", Start::First),
            ("last", Start::Last),
            ("next", Start::Next),
            ("42", Start::Offset(42)),
            ("offset=42", Start::Offset(42)),
            ("1h", Start::Ago(3_600_000)),
            ("timestamp=60", Start::Time(60_000)),
            ("1970-01-01T01:01:00.5+01:00", Start::Time(60_500)),
        ] {
            assert_eq!(Start::parse(text), Some(start), "{text}");
            assert_eq!(Start::from_value(&start.to_argument().1), Some(start), "{text}");
        }
        assert_eq!(Start::parse("yesterday"), None);
        assert_eq!(Start::from_value(&Value::String("2".to_owned())), None);
    }
}
