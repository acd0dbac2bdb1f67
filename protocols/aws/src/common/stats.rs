//! The counters behind the metrics of AWS's services.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use isthmus_model::Author;

/// Why SNS has given up on a message.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Discard {
    /// The endpoint has refused it for good.
    Rejected,
    RetriesExhausted,
    /// Its subscription or its topic has ended.
    Unsubscribed,
    /// A blocked subscriber's outbox was full, or a queue that another protocol has bound to a FIFO
    /// topic.
    QueueFull,
    /// It was put into an internal queue, and not published to the topic.
    NotPublished,
    /// The TTL of a push notification has passed.
    Expired,
    /// The platform endpoint or its application is disabled, or the device token is dead.
    EndpointDisabled,
    /// The phone number has opted out.
    OptedOut,
    /// An application's event could not be published, because of a permission or a queue's limit.
    EventRefused,
}

impl Discard {
    pub(crate) fn label(self) -> &'static str {
        DISCARDS[self as usize]
    }

    /// Who asks for discarding such a message. If nobody does, it is parked, unless a policy says
    /// otherwise.
    pub(crate) fn author(self) -> Author {
        match self {
            Discard::Unsubscribed | Discard::OptedOut | Discard::EventRefused => Author::User,
            // The former is an unroutable publish, and AWS documents the default TTL.
            Discard::NotPublished | Discard::Expired => Author::Specification,
            Discard::Rejected
            | Discard::RetriesExhausted
            | Discard::QueueFull
            | Discard::EndpointDisabled => Author::Nobody,
        }
    }
}

/// The labels of [`Discard`], in its order.
const DISCARDS: [&str; 9] = [
    "rejected",
    "retries_exhausted",
    "unsubscribed",
    "queue_full",
    "not_published",
    "expired",
    "endpoint_disabled",
    "opted_out",
    "event_refused",
];

/// Counts since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Requests other than those of Kinesis and Firehose, with an error or without.
    pub requests: u64,
    /// Those of them that were refused.
    pub refused: u64,
    /// Messages sent.
    pub sent: u64,
    /// The bytes of their bodies and attributes.
    pub sent_bytes: u64,
    /// Messages received.
    pub received: u64,
    /// Messages deleted.
    pub deleted: u64,
    /// Requests that received nothing.
    pub empty_receives: u64,
    /// Messages published by SNS clients.
    pub sns_published: u64,
    /// The bytes of their bodies and attributes.
    pub sns_published_bytes: u64,
    /// Notifications delivered from outboxes.
    pub sns_delivered: u64,
    /// Attempts to deliver that failed.
    pub sns_failed_attempts: u64,
    /// Notifications moved to the dead-letter queue of their subscription.
    pub sns_dead_lettered: u64,
    /// SMS that the provider has accepted.
    pub sns_sms_sent: u64,
    /// Publishes of SMS that the rate limit has refused.
    pub sns_sms_throttled: u64,
    /// Push notifications that the provider has accepted.
    pub sns_push_sent: u64,
    /// SMS, push notifications and mails that were captured.
    pub sns_captured: u64,
    /// RSA signatures made for envelopes.
    pub sns_signatures: u64,
    /// Requests of Kinesis clients.
    pub kinesis_requests: u64,
    /// Those of them that were refused.
    pub kinesis_refused: u64,
    /// Records that Kinesis clients have put.
    pub kinesis_put_records: u64,
    /// The bytes of their data and partition keys.
    pub kinesis_put_bytes: u64,
    /// Records that Kinesis clients have read.
    pub kinesis_read_records: u64,
    /// The bytes of their data and partition keys.
    pub kinesis_read_bytes: u64,
    /// Records that a rate limit or a shortage has refused.
    pub kinesis_throttled_records: u64,
    /// Calls of `GetRecords` that a rate limit or a shortage has refused.
    pub kinesis_throttled_reads: u64,
    /// Requests of Firehose clients.
    pub firehose_requests: u64,
    /// Those of them that were refused.
    pub firehose_refused: u64,
    /// Records put by Firehose clients.
    pub firehose_put_records: u64,
    /// Records that delivery streams have delivered.
    pub firehose_delivered_records: u64,
    /// Records that they have written to the error output.
    pub firehose_error_records: u64,
    /// Notifications that were given up, by reason.
    pub sns_discarded: [(&'static str, u64); DISCARDS.len()],
}

/// The requests of a service.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    pub(crate) all: AtomicU64,
    pub(crate) refused: AtomicU64,
}

/// [`Stats`], while they are counted.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    pub(crate) requests: Requests,
    pub(crate) kinesis_requests: Requests,
    pub(crate) firehose_requests: Requests,
    pub(crate) sent: AtomicU64,
    pub(crate) sent_bytes: AtomicU64,
    pub(crate) received: AtomicU64,
    pub(crate) deleted: AtomicU64,
    pub(crate) empty_receives: AtomicU64,
    pub(crate) sns_published: AtomicU64,
    pub(crate) sns_published_bytes: AtomicU64,
    pub(crate) sns_delivered: AtomicU64,
    pub(crate) sns_failed_attempts: AtomicU64,
    pub(crate) sns_dead_lettered: AtomicU64,
    pub(crate) sns_sms_sent: AtomicU64,
    pub(crate) sns_sms_throttled: AtomicU64,
    pub(crate) sns_push_sent: AtomicU64,
    pub(crate) sns_captured: AtomicU64,
    pub(crate) sns_signatures: Arc<AtomicU64>,
    pub(crate) kinesis_put_records: AtomicU64,
    pub(crate) kinesis_put_bytes: AtomicU64,
    pub(crate) kinesis_read_records: AtomicU64,
    pub(crate) kinesis_read_bytes: AtomicU64,
    pub(crate) kinesis_throttled_records: AtomicU64,
    pub(crate) kinesis_throttled_reads: AtomicU64,
    pub(crate) firehose_put_records: AtomicU64,
    pub(crate) firehose_delivered_records: AtomicU64,
    pub(crate) firehose_error_records: AtomicU64,
    sns_discarded: [AtomicU64; DISCARDS.len()],
}

/// Adds to a count.
pub(crate) fn add(count: &AtomicU64, more: u64) {
    count.fetch_add(more, Ordering::Relaxed);
}

impl Counts {
    pub(crate) fn discard(&self, reason: Discard, count: u64) {
        add(&self.sns_discarded[reason as usize], count);
    }

    pub(crate) fn stats(&self) -> Stats {
        let now = |count: &AtomicU64| count.load(Ordering::Relaxed);
        Stats {
            requests: now(&self.requests.all),
            refused: now(&self.requests.refused),
            kinesis_requests: now(&self.kinesis_requests.all),
            kinesis_refused: now(&self.kinesis_requests.refused),
            firehose_requests: now(&self.firehose_requests.all),
            firehose_refused: now(&self.firehose_requests.refused),
            sent: now(&self.sent),
            sent_bytes: now(&self.sent_bytes),
            received: now(&self.received),
            deleted: now(&self.deleted),
            empty_receives: now(&self.empty_receives),
            sns_published: now(&self.sns_published),
            sns_published_bytes: now(&self.sns_published_bytes),
            sns_delivered: now(&self.sns_delivered),
            sns_failed_attempts: now(&self.sns_failed_attempts),
            sns_dead_lettered: now(&self.sns_dead_lettered),
            sns_sms_sent: now(&self.sns_sms_sent),
            sns_sms_throttled: now(&self.sns_sms_throttled),
            sns_push_sent: now(&self.sns_push_sent),
            sns_captured: now(&self.sns_captured),
            sns_signatures: now(&self.sns_signatures),
            kinesis_put_records: now(&self.kinesis_put_records),
            kinesis_put_bytes: now(&self.kinesis_put_bytes),
            kinesis_read_records: now(&self.kinesis_read_records),
            kinesis_read_bytes: now(&self.kinesis_read_bytes),
            kinesis_throttled_records: now(&self.kinesis_throttled_records),
            kinesis_throttled_reads: now(&self.kinesis_throttled_reads),
            firehose_put_records: now(&self.firehose_put_records),
            firehose_delivered_records: now(&self.firehose_delivered_records),
            firehose_error_records: now(&self.firehose_error_records),
            sns_discarded: std::array::from_fn(|at| (DISCARDS[at], now(&self.sns_discarded[at]))),
        }
    }
}
