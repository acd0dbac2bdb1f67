//! The state and the statistics of a bridge.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

pub use isthmus_api::bridges::BridgeState as State;
use isthmus_api::bridges::{BridgeCounts, FunctionFailure};
use isthmus_broker::Environment;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::aws::outbound::History;
use crate::end::Failure;
use crate::migration::tally::Tally;
use crate::pump::Throttle;
use crate::rabbitmq::deliveries::Deliveries;
use crate::recent::Recent;

/// Upper bounds of the histogram of request durations, in seconds.
pub(crate) const REQUEST_BUCKETS_S: [f64; 8] = [0.002, 0.01, 0.025, 0.1, 0.25, 1.0, 5.0, 30.0];

/// A lasting failure is logged again after this long.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The parts of a bridge that fail and recover independently.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Part {
    Source,
    Destination,
    DeadLetters,
}

/// The latest failure.
#[derive(Clone, Debug)]
pub(crate) struct LastError {
    pub(crate) failure: Failure,
    /// The first of the failures in a row, the latest, and their number.
    pub(crate) since_ms: u64,
    pub(crate) at_ms: u64,
    pub(crate) count: u64,
    pub(crate) retry_at: Instant,
}

/// A bridge's current state and counters.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stats {
    /// The state, unless a part has failed.
    pub(crate) state: State,
    /// By [`Part`].
    pub(crate) failures: [Option<Failure>; 3],
    pub(crate) last_error: Option<LastError>,
    pub(crate) function_failure: Option<FunctionFailure>,
    pub(crate) counts: BridgeCounts,
    pub(crate) request_buckets: [u64; REQUEST_BUCKETS_S.len()],
    pub(crate) request_time: Duration,
    /// Messages that wait at the source.
    pub(crate) backlog: Option<u64>,
    /// Its parking queue, and the length of that.
    pub(crate) parked: Option<(String, u64)>,
    /// Whether the local source of a drained bridge may still get scheduled messages.
    pub(crate) has_scheduled: bool,
    pub(crate) in_flight: u64,
    /// The bytes that may be in flight to or from SQS, SNS and Kinesis.
    pub(crate) window_bytes: Option<usize>,
    /// The age of the oldest message in flight.
    pub(crate) oldest: Option<Duration>,
    /// How far it is behind a source with shards.
    pub(crate) lag: Option<Duration>,
    /// Messages per second.
    pub(crate) rate: f64,
    /// When a message was last settled.
    pub(crate) progress_at: Option<Instant>,
    /// Messages to go until the bridge deletes itself.
    pub(crate) remaining: Option<u64>,
    /// Whether the last connection to the source ended without progress; `None` before the first.
    pub(crate) was_stuck: Option<bool>,
    /// Whether a move from RabbitMQ may get another message at its second read than at its first.
    pub(crate) may_mismatch: bool,
    /// Identifies the session that an MQTT source has had last.
    pub(crate) mqtt_session: Option<u128>,
    /// Whether a move has yet to reconcile its retained messages. Setting it requests that.
    pub(crate) is_reconciling: bool,
    /// Whether both ends had answered everything when the bridge last stopped.
    pub(crate) has_stopped_cleanly: bool,
    /// Whether its own queue or subscription outlives it, because a move was finished by force.
    pub(crate) keeps_backlog: bool,
    /// Whether a rollback has left its queue to an application.
    pub(crate) is_yielding: bool,
    /// Only a migration's bridge has one.
    pub(crate) tally: Option<Tally>,
    return_logged_at: Option<Instant>,
    logged_at: Option<Instant>,
    gap_at: Option<Instant>,
}

/// The statistics of a bridge, shared between its worker and those who list it.
#[derive(Debug)]
pub(crate) struct Meter {
    env: Environment,
    pub(crate) since_ms: u64,
    /// These are kept here because they must outlive connections and workers.
    pub(crate) recent: Mutex<Recent>,
    pub(crate) throttle: Mutex<Throttle>,
    /// When each end, the source first, last tried to connect to AWS IoT Core.
    pub(crate) iot_connected_at: Mutex<[Option<Instant>; 2]>,
    pub(crate) history: History,
    pub(crate) deliveries: Mutex<Deliveries>,
    /// The local ends that were found to be streams, by virtual host and name.
    pub(crate) streams: Mutex<BTreeSet<(String, String)>>,
    /// The cluster name that an AMQP 0-9-1 destination has told last.
    pub(crate) destination_cluster: Mutex<Option<String>>,
    has_confirmation: AtomicBool,
    stats: Mutex<Stats>,
}

impl Meter {
    pub(crate) fn new(env: Environment) -> Meter {
        Meter {
            since_ms: env.now_ms(),
            env,
            recent: Mutex::default(),
            throttle: Mutex::default(),
            iot_connected_at: Mutex::default(),
            history: History::default(),
            deliveries: Mutex::default(),
            streams: Mutex::default(),
            destination_cluster: Mutex::default(),
            has_confirmation: AtomicBool::new(false),
            stats: Mutex::default(),
        }
    }

    /// The time since the bridge was started.
    pub(crate) fn age(&self) -> Duration {
        Duration::from_millis(self.env.now_ms().saturating_sub(self.since_ms))
    }

    /// The destination has responded to part of a batch.
    pub(crate) fn note_confirmation(&self) {
        self.has_confirmation.store(true, Ordering::Relaxed);
    }

    /// Whether it has since the last call.
    pub(crate) fn take_confirmation(&self) -> bool {
        self.has_confirmation.swap(false, Ordering::Relaxed)
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Stats> {
        self.stats.lock()
    }

    /// `part` has failed, and is tried again after `pause`.
    pub(crate) fn fail(&self, part: Part, failure: &Failure, pause: Duration) {
        let failure = failure.at(["source", "destination", "dead-letter queue"][part as usize]);
        let was_failing = self.lock().failures[part as usize].replace(failure.clone()).is_some();
        self.note_error(failure, was_failing, pause);
    }

    /// Shows and logs an error. It `continues` a row of failures, or begins one.
    pub(crate) fn note_error(&self, failure: Failure, continues: bool, pause: Duration) {
        let (mut stats, now, at_ms) = (self.lock(), Instant::now(), self.env.now_ms());
        let before = stats.last_error.take();
        let is_new = before.as_ref().is_none_or(|before| before.failure != failure);
        let quiet = if is_new { Duration::from_secs(1) } else { LOG_INTERVAL };
        if stats.logged_at.is_none_or(|logged| now - logged >= quiet) {
            stats.logged_at = Some(now);
            tracing::warn!(error = %failure.text, "bridge error");
        }
        let row = before.filter(|_| continues);
        let (since_ms, count) = row.map_or((at_ms, 1), |row| (row.since_ms, row.count + 1));
        stats.last_error =
            Some(LastError { failure, since_ms, at_ms, count, retry_at: now + pause });
    }

    /// Whether a gap that keeps growing is to be reported again: once per minute.
    pub(crate) fn is_growing_gap_due(&self) -> bool {
        let is_due = self.lock().gap_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL);
        if is_due {
            self.lock().gap_at = Some(Instant::now());
        }
        is_due
    }

    /// A message has come back and is parked. That is logged once per minute.
    pub(crate) fn note_return(&self, message_id: Option<&impl std::fmt::Debug>) {
        let mut stats = self.lock();
        if stats.return_logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            stats.return_logged_at = Some(Instant::now());
            tracing::warn!(
                message_id = message_id.map(tracing::field::debug),
                "parking a message that this bridge has already forwarded; if it was republished \
                 on purpose, redrive it"
            );
        }
    }

    /// `part` works again.
    pub(crate) fn recover(&self, part: Part) {
        self.lock().failures[part as usize] = None;
    }

    /// Counts a request to AWS, or a batch to a broker.
    pub(crate) fn count_request(&self, began: Instant, succeeded: bool) {
        let (mut stats, took) = (self.lock(), began.elapsed());
        stats.counts.requests += 1;
        stats.counts.requests_failed += u64::from(!succeeded);
        stats.request_time += took;
        for (count, bound) in stats.request_buckets.iter_mut().zip(REQUEST_BUCKETS_S) {
            *count += u64::from(took.as_secs_f64() <= bound);
        }
    }

    /// The bridge holds no messages and no connections, and is in `state`.
    pub(crate) fn rest(&self, state: State) {
        self.let_go();
        let mut stats = self.lock();
        (stats.state, stats.failures) = (state, Default::default());
    }

    /// The bridge has given its messages back.
    pub(crate) fn let_go(&self) {
        let mut stats = self.lock();
        (stats.failures[Part::DeadLetters as usize], stats.window_bytes) = (None, None);
        (stats.in_flight, stats.oldest, stats.backlog, stats.rate) = (0, None, None, 0.0);
        (stats.lag, stats.may_mismatch, stats.function_failure) = (None, false, None);
        stats.is_yielding = false;
    }
}
