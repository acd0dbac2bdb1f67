//! The capabilities of each kind of end. The pump knows an end only by these and by its trait.

use std::time::Duration;

use super::{EventFormat, Input, Output};

#[derive(Clone, Copy, Default)]
pub(crate) struct SourceCapabilities {
    /// Whether it is a queue or stream of this broker.
    pub(crate) is_local_queue: bool,
    /// Whether the bridge gets copies of messages, instead of emptying a queue.
    pub(crate) subscribes: bool,
    /// Whether a lost connection may count against the delivery limit of all unsettled messages.
    pub(crate) limits_deliveries: bool,
    /// Whether each restart or failover uses up one of the few receives of all unsettled messages.
    pub(crate) limits_receives: bool,
    /// Whether the ids of its receipts are unique, whatever message ids publishers choose.
    pub(crate) has_unique_ids: bool,
    /// Whether its requests count against the byte window of the downlink.
    pub(crate) uses_downlink: bool,
}

#[derive(Clone, Copy)]
pub(crate) struct DestinationCapabilities {
    /// Whether it is in this broker.
    pub(crate) is_local: bool,
    /// Messages in a batch.
    pub(crate) batch_max: usize,
    /// Whether a higher prefetch count raises `batch_max`.
    pub(crate) batches_follow_prefetch: bool,
    /// Whether batches start again with one message after a failure.
    pub(crate) shrinks_batches: bool,
    /// Batches in flight.
    pub(crate) requests_max: usize,
    /// Whether the pump counts each batch as a request.
    pub(crate) counts_batches: bool,
    /// Whether its requests count against the byte window of the uplink.
    pub(crate) uses_uplink: bool,
    /// Whether maps and lists keep their types, instead of becoming JSON.
    pub(crate) has_typed_bodies: bool,
    /// Whether it can recognise a repeated message only by a header.
    pub(crate) needs_deduplication_header: bool,
    /// Set if it processes messages instead of storing them.
    pub(crate) function: Option<FunctionLimits>,
}

#[derive(Clone, Copy)]
pub(crate) struct FunctionLimits {
    pub(crate) timeout: Duration,
    /// These two default to the source queue's.
    pub(crate) retry_delay: Option<Duration>,
    pub(crate) receives_max: Option<u32>,
    /// Whether retries begin after a second, unless the definition sets a delay or a limit.
    pub(crate) backs_off: bool,
    /// Whether a server error or throttling concerns all message groups.
    pub(crate) fails_as_whole: bool,
    /// What its errors are attributed to.
    pub(crate) name: &'static str,
}

impl SourceCapabilities {
    pub(super) fn of(input: &Input) -> Self {
        let base = Self { subscribes: input.subscribes(), ..Self::default() };
        match input {
            Input::Local(..) => Self { is_local_queue: true, has_unique_ids: true, ..base },
            Input::Amqp091(..) | Input::Amqp10(..) => Self { limits_deliveries: true, ..base },
            Input::Sqs(..) => {
                Self { limits_receives: true, has_unique_ids: true, uses_downlink: true, ..base }
            }
            Input::OpenWire(..) | Input::Kinesis(..) | Input::SuperStream(..) => {
                Self { has_unique_ids: true, ..base }
            }
            Input::Mqtt(..) | Input::Registered(_) => base,
        }
    }
}

impl DestinationCapabilities {
    const BROKER: Self = Self {
        is_local: false,
        batch_max: 2_000,
        batches_follow_prefetch: false,
        shrinks_batches: true,
        requests_max: 1,
        counts_batches: true,
        uses_uplink: false,
        has_typed_bodies: false,
        needs_deduplication_header: true,
        function: None,
    };

    const AWS: Self = Self {
        shrinks_batches: false,
        // The client counts every request itself, because they are billed.
        counts_batches: false,
        uses_uplink: true,
        needs_deduplication_header: false,
        ..Self::BROKER
    };

    pub(super) fn of(output: &Output) -> Self {
        match output {
            Output::Local(..) => Self {
                is_local: true,
                counts_batches: false,
                has_typed_bodies: true,
                needs_deduplication_header: false,
                ..Self::BROKER
            },
            // One batch is in flight, so its size bounds the rate over a long round trip.
            Output::Amqp091(..) => Self { batches_follow_prefetch: true, ..Self::BROKER },
            Output::Amqp10(..) => Self { has_typed_bodies: true, ..Self::BROKER },
            Output::OpenWire(..) => {
                Self { has_typed_bodies: true, needs_deduplication_header: false, ..Self::BROKER }
            }
            Output::Mqtt(_) | Output::Registered(_) => Self::BROKER,
            // The batch sizes are AWS's limits.
            Output::Aws(..) => Self { batch_max: 10, requests_max: 64, ..Self::AWS },
            Output::Kinesis(..) => Self { batch_max: 500, requests_max: 16, ..Self::AWS },
            Output::Lambda(_, how) => Self {
                batch_max: how.batch_size,
                requests_max: how.processing.concurrency,
                // The duration of a function does not measure the link.
                uses_uplink: false,
                function: Some(FunctionLimits {
                    timeout: how.function_timeout,
                    retry_delay: how.processing.retry_delay,
                    receives_max: how.processing.receives_max,
                    backs_off: how.format == EventFormat::Kinesis,
                    fails_as_whole: true,
                    name: "function",
                }),
                ..Self::AWS
            },
            Output::Http(api) => Self {
                batch_max: 1,
                requests_max: api.processing.concurrency,
                uses_uplink: false,
                function: Some(FunctionLimits {
                    timeout: api.timeout,
                    retry_delay: api.processing.retry_delay,
                    receives_max: api.processing.receives_max,
                    backs_off: true,
                    fails_as_whole: false,
                    name: "destination",
                }),
                ..Self::AWS
            },
        }
    }
}
