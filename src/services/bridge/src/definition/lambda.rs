//! The keys of a destination that is a Lambda function.

use std::time::Duration;

use isthmus_model::Table;

use super::keys::{Keys, Spelling};
use super::{Definition, Input, Order, Output, Sending, Service};

/// The longest that a function on a managed instance can run.
const FUNCTION_TIMEOUT_MAX_S: u64 = 5_400;
const FUNCTION_TIMEOUT: Duration = Duration::from_secs(900);

const TIMEOUT: &str = "dest-function-timeout";
const RECEIVES_MAX: &str = "dest-max-receive-count";

const EVENT_FORMAT: &str = "dest-event-format";
const REPORTS: &str = "dest-report-batch-item-failures";

/// Which responses are read as a report of failed messages.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reports {
    /// Those with `batchItemFailures`. A function that knows nothing of reports may return anything.
    IfPresent,
    /// All, as with AWS's `ReportBatchItemFailures`.
    Always,
    Never,
}

/// The event source that a function is written for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum EventFormat {
    Sqs,
    Kinesis,
}

impl Definition {
    /// Whether its destination is a function that gets Kinesis events.
    pub(crate) fn sends_kinesis_events(&self) -> bool {
        matches!(&self.output, Output::Lambda(_, how) if how.format == EventFormat::Kinesis)
    }

    /// Refuses the keys that contradict Kinesis events, and keeps aggregates whole, as AWS does.
    pub(super) fn fit_event_format(mut self, keys: &Keys<'_>) -> Result<Definition, String> {
        if !self.sends_kinesis_events() {
            return Ok(self);
        }
        match &mut self.input {
            Input::Kinesis(_, how) => how.deaggregates = false,
            Input::SuperStream(_, from) => from.deaggregates = false,
            _ => {
                let problem = "Kinesis events need a source with shards: a super stream or Kinesis";
                return Err(keys.error(EVENT_FORMAT, problem));
            }
        }
        let (key, problem) = if keys.flag("src-deaggregate")? {
            ("src-deaggregate", "Kinesis events have whole aggregates: unpack them in the function")
        } else if self.order == Order::None {
            ("order", "Kinesis events are ordered per shard: use batch or strict")
        } else if self.changes.group.is_some() {
            ("dest-group", "Kinesis events are ordered per shard, and have no message group")
        } else if self.changes_content() {
            (
                EVENT_FORMAT,
                "Kinesis events have no headers or properties: remove the keys that change them",
            )
        } else {
            return Ok(self);
        };
        Err(keys.error(key, problem))
    }
}

/// How a function is invoked. The settings are those of an event source mapping.
#[derive(Clone)]
pub(crate) struct Invoking {
    pub(crate) format: EventFormat,
    pub(crate) batch_size: usize,
    pub(crate) batching_window: Duration,
    pub(crate) function_timeout: Duration,
    pub(crate) reports: Reports,
    pub(crate) processing: Processing,
    /// How a message becomes one of SQS.
    pub(crate) sending: Sending,
}

/// The keys of every destination that processes messages instead of storing them.
#[derive(Clone, Copy)]
pub(crate) struct Processing {
    pub(crate) concurrency: usize,
    /// These two default to the source queue's.
    pub(crate) retry_delay: Option<Duration>,
    pub(crate) receives_max: Option<u32>,
}

impl Processing {
    pub(super) fn read(keys: &Keys<'_>) -> Result<Processing, String> {
        Ok(Processing {
            concurrency: keys.number("dest-max-concurrency", 1..=1_000)?.unwrap_or(10) as usize,
            retry_delay: keys.number("dest-retry-delay", 0..=43_200)?.map(Duration::from_secs),
            receives_max: read_receives_max(keys)?,
        })
    }
}

/// As with AWS's `MaximumRetryAttempts`, -1 means no limit.
fn read_receives_max(keys: &Keys<'_>) -> Result<Option<u32>, String> {
    let given = keys.get(RECEIVES_MAX);
    if given.is_some_and(|value| value.as_i64() == Some(-1) || value.as_str() == Some("-1")) {
        return Ok(Some(u32::MAX));
    }
    let max = keys.number(RECEIVES_MAX, 1..=10_001);
    Ok(max.map_err(|error| format!("{error}, or -1 for no limit"))?.map(|max| max as u32))
}

impl Invoking {
    pub(super) fn read(keys: &Keys<'_>, service: &Service) -> Result<Invoking, String> {
        let seconds = |key, range| keys.number(key, range).map(|s| s.map(Duration::from_secs));
        let function_timeout = seconds(TIMEOUT, 1..=FUNCTION_TIMEOUT_MAX_S)?;
        let formats = [("sqs", EventFormat::Sqs), ("kinesis", EventFormat::Kinesis)];
        Ok(Invoking {
            format: keys.word(EVENT_FORMAT, &formats)?.unwrap_or(EventFormat::Sqs),
            batch_size: keys.number("dest-batch-size", 1..=10_000)?.unwrap_or(10) as usize,
            batching_window: seconds("dest-batching-window", 0..=300)?.unwrap_or_default(),
            function_timeout: function_timeout.unwrap_or(FUNCTION_TIMEOUT),
            reports: match keys.get(REPORTS) {
                None => Reports::IfPresent,
                Some(_) if keys.flag(REPORTS)? => Reports::Always,
                Some(_) => Reports::Never,
            },
            processing: Processing::read(keys)?,
            sending: Sending::read(&Keys::new(&Table::default(), Spelling::Parameter), service)?,
        })
    }

    /// The order, unless the definition sets one.
    pub(super) fn usual_order(input: &Input) -> Order {
        match input.queue_name() {
            Some(name) if name.ends_with(".fifo") => Order::Batch,
            _ if input.is_sharded() => Order::Batch,
            _ => Order::None,
        }
    }

    /// The prefetch count: what is `given`, or enough to have the next batch of each invocation ready.
    pub(super) fn prefetch(&self, given: Option<u16>, is_leased: bool) -> Result<u16, String> {
        let usual =
            u16::try_from(2 * self.batch_size * self.processing.concurrency).unwrap_or(u16::MAX);
        match given {
            Some(count) if usize::from(count) < self.batch_size => {
                Err(format!("must be at least the batch size, {}", self.batch_size))
            }
            Some(count) => Ok(count),
            None if is_leased => Ok(usual),
            // Failed messages wait in the bridge.
            None => Ok(usual.max(1_000)),
        }
    }
}
