//! The way of messages as spans for OpenTelemetry, if `traces.endpoint` is set.
//!
//! One task turns what the broker tells of messages ([`Trace`](isthmus_broker::Trace)) into spans,
//! another sends them. Between them wait [`WAITING_MAX`] spans at the most; what is too much is
//! dropped and counted. No message waits for either.

mod collector;
mod context;
mod otlp;
mod random;
mod recent;
mod spans;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use isthmus_backoff::backoff;
use isthmus_broker::{Broker, Trace};
use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, RwLock};
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};

pub(crate) use self::collector::{Collector, CollectorError};
use self::random::Random;
use self::spans::{Span, Spans};

/// Spans that wait to be sent.
const WAITING_MAX: usize = 8192;

/// Spans in a request.
const REQUEST_MAX: usize = 512;

/// The interval at which spans are sent.
const INTERVAL: Duration = Duration::from_secs(1);

/// How often a request is tried, and the pause behind the first attempt. It doubles each time.
const ATTEMPTS: u32 = 5;
const PAUSE: Duration = Duration::from_secs(1);

/// The longest pause that a collector can ask for.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The least time between two log lines about the collector.
const LOGGED_EVERY: Duration = Duration::from_secs(60);

/// How long the last spans may take when the broker stops.
const LAST_WORDS: Duration = Duration::from_secs(2);

/// Spans on their way, and what became of the others.
#[derive(Default)]
pub(crate) struct Outbox {
    waiting: Mutex<Vec<Span>>,
    sent: AtomicU64,
    dropped: AtomicU64,
    skipped: AtomicU64,
}

impl Outbox {
    fn add(&self, spans: Vec<Span>) {
        let mut waiting = self.waiting.lock();
        let room = WAITING_MAX - waiting.len();
        let dropped = spans.len().saturating_sub(room);
        waiting.extend(spans.into_iter().take(room));
        drop(waiting);
        self.dropped.fetch_add(dropped as u64, Ordering::Relaxed);
    }

    /// The oldest spans, for one request.
    fn take(&self) -> Vec<Span> {
        let mut waiting = self.waiting.lock();
        let count = waiting.len().min(REQUEST_MAX);
        waiting.drain(..count).collect()
    }

    /// For `/metrics`.
    pub(crate) fn stats(&self) -> isthmus_admin::Traces {
        isthmus_admin::Traces {
            spans_sent_total: self.sent.load(Ordering::Relaxed),
            spans_dropped_total: self.dropped.load(Ordering::Relaxed),
            messages_skipped_total: self.skipped.load(Ordering::Relaxed),
        }
    }
}

/// Both tasks.
pub(crate) struct Traces {
    outbox: Arc<Outbox>,
    sender: Arc<Sender>,
    watching: JoinHandle<()>,
    sending: JoinHandle<()>,
}

impl Traces {
    /// Begins to trace messages: those whose publishers ask for it, and of the others so many as
    /// `share` says.
    pub(crate) fn start(collector: Collector, share: f64, broker: &Broker, node: String) -> Self {
        tracing::info!(endpoint = collector.url(), "tracing messages for OpenTelemetry");
        let outbox = Arc::<Outbox>::default();
        let spans_to = Arc::clone(&outbox);
        // The task must not own the broker, which stops only after its last handle is dropped.
        let (encodings, trace) = (broker.encodings(), Arc::new(AsyncMutex::new(broker.trace())));
        let watching = isthmus_tasks::restarting("traces", move || {
            let spans = Spans::new(encodings, share, Random::new());
            watch(Arc::clone(&trace), spans, Arc::clone(&spans_to))
        })
        .spawn();
        let sender = Arc::new(Sender {
            collector,
            in_flight: RwLock::new(()),
            node,
            outbox: Arc::clone(&outbox),
            logged: Mutex::new(None),
        });
        let exporter = Arc::clone(&sender);
        let sending =
            isthmus_tasks::restarting("trace-export", move || Arc::clone(&exporter).run()).spawn();
        Self { outbox, sender, watching, sending }
    }

    /// Where spans are counted.
    pub(crate) fn outbox(&self) -> &Arc<Outbox> {
        &self.outbox
    }

    /// Sends the last spans, once the broker has stopped.
    pub(crate) async fn stop(self) {
        let Self { sender, watching, sending, .. } = self;
        let last_words = async {
            // It ends with the broker.
            watching.await.ok();
            sender.send_all(1).await;
            drop(sender.in_flight.write().await);
        };
        if timeout(LAST_WORDS, last_words).await.is_err() {
            tracing::debug!("the last spans were not sent");
        }
        sending.abort();
    }
}

/// Turns what happens to messages into spans, until the broker stops.
async fn watch(trace: Arc<AsyncMutex<Trace>>, mut spans: Spans, outbox: Arc<Outbox>) {
    let mut trace = trace.lock().await;
    while let Some(events) = trace.next().await {
        let begun = Instant::now();
        let mut made = Vec::new();
        events.iter().for_each(|event| spans.add(event, &mut made));
        outbox.add(made);
        outbox.skipped.fetch_add(trace.take_skipped(), Ordering::Relaxed);
        trace.rest_from(begun.elapsed());
    }
}

/// Sends spans to the collector.
struct Sender {
    collector: Collector,
    /// Read-locked by each request, so that stopping can wait for them.
    in_flight: RwLock<()>,
    node: String,
    outbox: Arc<Outbox>,
    /// When a failure was logged last.
    logged: Mutex<Option<Instant>>,
}

impl Sender {
    async fn run(self: Arc<Self>) {
        let mut ticks = interval(INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            self.send_all(ATTEMPTS).await;
        }
    }

    /// Sends all that waits.
    async fn send_all(&self, attempts: u32) {
        loop {
            let spans = self.outbox.take();
            if spans.is_empty() {
                return;
            }
            let count = spans.len() as u64;
            let rejected = self.send(&spans, attempts).await.unwrap_or(count).min(count);
            self.outbox.sent.fetch_add(count - rejected, Ordering::Relaxed);
            self.outbox.dropped.fetch_add(rejected, Ordering::Relaxed);
        }
    }

    /// Sends one request; returns how many of its spans the collector has refused, or `None` if it
    /// has taken none.
    async fn send(&self, spans: &[Span], attempts: u32) -> Option<u64> {
        let body = Bytes::from(otlp::request(&self.node, spans).to_string());
        for attempt in 1..=attempts {
            let in_flight = self.in_flight.read().await;
            let sent = self.collector.send(body.clone()).await;
            drop(in_flight);
            let failure = match sent {
                Ok(answer) => {
                    let (rejected, why) = otlp::rejected(&answer);
                    if rejected > 0 {
                        self.log(&format!("it rejected {rejected} spans: {why}"));
                    }
                    return Some(rejected);
                }
                Err(failure) => failure,
            };
            self.log(&failure.reason);
            if !failure.is_passing || attempt == attempts {
                break;
            }
            let pause = backoff(PAUSE, attempt - 1, PAUSE_MAX);
            sleep(failure.retry_after.unwrap_or(pause).min(PAUSE_MAX)).await;
        }
        None
    }

    /// Logs why spans are not taken, once in a while.
    fn log(&self, reason: &str) {
        let mut logged = self.logged.lock();
        if logged.is_none_or(|at| at.elapsed() >= LOGGED_EVERY) {
            *logged = Some(Instant::now());
            let dropped = self.outbox.dropped.load(Ordering::Relaxed);
            let endpoint = self.collector.url();
            // Part of it is what the collector has said.
            let reason = reason.escape_debug();
            tracing::warn!(
                %endpoint, %reason, dropped,
                "the OpenTelemetry collector is not accepting spans; messages are not affected"
            );
        }
    }
}
