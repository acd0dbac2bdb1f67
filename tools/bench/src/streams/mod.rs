//! The `stream` commands: write streams, replay them and delete them.

mod replay;
mod write;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use isthmus_platform::Process;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;

pub(crate) use self::replay::{Defects, ReplayPlan, replay};
pub(crate) use self::write::{WritePlan, write};
use crate::net::Dialer;
use crate::plan::{Access, share};
use crate::process::broker_process;
use crate::record::histogram;
use crate::report::live;
use crate::run::Usage;
use crate::wire::stream::{self, IDS_MAX};
use crate::wire::{self, Fault, Link};

/// The run's id in checksums. It is constant, so that any process can replay a stream.
const RUN_ID: u32 = 0;

/// How many errors are reported in full.
const ERRORS_KEPT: usize = 20;

/// What all `stream` commands need.
#[derive(Debug)]
pub(crate) struct Streams {
    pub(crate) access: Access,
    /// Their names, with `{n}`.
    pub(crate) name: String,
    pub(crate) count: usize,
    pub(crate) connections: usize,
    /// How long the broker may take to respond or confirm.
    pub(crate) timeout: Duration,
    /// How long after the last message the broker's CPU time still counts.
    pub(crate) linger: Duration,
    pub(crate) broker_pid: Option<u32>,
    pub(crate) quiet: bool,
}

/// The result of `stream write` or `stream replay`.
#[derive(Debug)]
pub(crate) struct StreamOutcome {
    /// Messages that were confirmed or received, and the bytes of their bodies.
    pub(crate) messages: u64,
    pub(crate) bytes: u64,
    /// Publish frames that were confirmed, or chunks that were received.
    pub(crate) batches: u64,
    /// From the start to the last of them.
    pub(crate) length: Duration,
    pub(crate) confirm: Histogram<u64>,
    pub(crate) defects: Defects,
    pub(crate) broker: Option<Usage>,
    pub(crate) generator: Option<Usage>,
    pub(crate) errors: Vec<String>,
    pub(crate) failures: Vec<String>,
}

/// What the connections of a command share.
struct Progress {
    start: Instant,
    messages: AtomicU64,
    bytes: AtomicU64,
    batches: AtomicU64,
    /// When the last message was counted, in microseconds from `start`.
    last_us: AtomicU64,
    confirm: Mutex<Histogram<u64>>,
    defects: Mutex<Defects>,
    /// True once the connections are to finish.
    stop: watch::Sender<bool>,
}

impl Progress {
    fn new() -> Progress {
        Progress {
            start: Instant::now(),
            messages: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
            batches: AtomicU64::new(0),
            last_us: AtomicU64::new(0),
            confirm: Mutex::new(histogram()),
            defects: Mutex::default(),
            stop: watch::Sender::new(false),
        }
    }

    fn now_us(&self) -> u64 {
        self.start.elapsed().as_micros() as u64
    }

    /// Counts a batch, and returns the total number of messages.
    fn add(&self, messages: u64, bytes: u64) -> u64 {
        self.last_us.fetch_max(self.now_us(), Ordering::Relaxed);
        self.batches.fetch_add(1, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.messages.fetch_add(messages, Ordering::Relaxed) + messages
    }

    fn finish(&self) {
        self.stop.send_replace(true);
    }

    async fn stopped(&self) {
        // The sender is in `self`.
        self.stop.subscribe().wait_for(|stop| *stop).await.ok();
    }
}

/// Measures the usage of a process from its creation on.
struct Meter {
    process: Process,
    cpu_before: Option<Duration>,
}

impl Meter {
    fn start(process: Process) -> Meter {
        process.reset_peak();
        Meter { cpu_before: process.cpu(), process }
    }

    fn usage(&self) -> Option<Usage> {
        let cpu = self.process.cpu()?.saturating_sub(self.cpu_before?);
        Some(Usage { cpu, peak_bytes: self.process.peak_bytes() })
    }
}

impl Streams {
    fn name(&self, n: usize) -> String {
        self.name.replace("{n}", &n.to_string())
    }

    /// The streams of a connection. Their positions are the ids of its publishers or subscriptions.
    fn names_of(&self, connection: usize) -> Vec<String> {
        share(connection, self.connections, self.count).into_iter().map(|n| self.name(n)).collect()
    }

    fn dialer(&self) -> Result<Dialer, String> {
        Dialer::new(&self.access.nodes, &self.access.tls)
    }

    /// Sends a request about each of at most [`IDS_MAX`] streams, and waits for the responses. They
    /// must be OK, or have the code `harmless`.
    async fn ask_about(
        &self,
        link: &mut Link,
        names: &[String],
        harmless: u16,
        encode: impl Fn(&mut Vec<u8>, u8, &str),
    ) -> Result<(), Fault> {
        let mut out = Vec::new();
        names.iter().enumerate().for_each(|(id, name)| encode(&mut out, id as u8, name));
        link.send(&out).await?;
        for _ in names {
            let (id, code) =
                wire::within(self.timeout, "a request", stream::response(link)).await?;
            if code != stream::OK && code != harmless {
                return Err(refusal(names, id, code));
            }
        }
        Ok(())
    }

    /// Sends a request about every stream, on a connection of its own.
    async fn ask_about_all(
        &self,
        dialer: &Dialer,
        harmless: u16,
        encode: impl Fn(&mut Vec<u8>, u8, &str),
    ) -> Result<(), Fault> {
        let (mut link, _) = stream::login(dialer, &self.access).await?;
        let names: Vec<String> = (0..self.count).map(|n| self.name(n)).collect();
        for names in names.chunks(IDS_MAX) {
            self.ask_about(&mut link, names, harmless, &encode).await?;
        }
        link.close(wire::goodbye(&self.access)).await;
        Ok(())
    }

    /// Runs the task that `work` makes of each connection until all have ended, and asks them to stop
    /// after `duration`. A task returns its connection.
    async fn measure<T, Work>(
        &self,
        connections: Vec<T>,
        duration: Option<Duration>,
        work: impl Fn(T, Arc<Progress>) -> Work,
    ) -> Result<StreamOutcome, String>
    where
        Work: Future<Output = Result<Link, Fault>> + Send + 'static,
    {
        let broker = self.broker_pid.map(broker_process).transpose()?.map(Meter::start);
        let generator = Meter::start(Process::this());
        let progress = Arc::new(Progress::new());
        let tasks = connections.into_iter().map(|each| work(each, Arc::clone(&progress))).collect();
        let (links, mut errors) = self.supervise(tasks, &progress, duration).await;
        let generator = generator.usage();
        tokio::time::sleep(self.linger).await;
        let broker = broker.and_then(|meter| meter.usage());
        let goodbye = wire::goodbye(&self.access);
        links.into_iter().map(|link| link.close(goodbye)).collect::<JoinSet<_>>().join_all().await;
        let failed = (!errors.is_empty()).then(|| format!("{} connections failed", errors.len()));
        errors.truncate(ERRORS_KEPT);
        let of = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Ok(StreamOutcome {
            messages: of(&progress.messages),
            bytes: of(&progress.bytes),
            batches: of(&progress.batches),
            length: Duration::from_micros(of(&progress.last_us)),
            confirm: progress.confirm.lock().clone(),
            defects: *progress.defects.lock(),
            broker,
            generator,
            errors,
            failures: failed.into_iter().collect(),
        })
    }

    /// Waits for the tasks, and prints their progress. Returns their connections and their errors.
    async fn supervise(
        &self,
        mut tasks: JoinSet<Result<Link, Fault>>,
        progress: &Progress,
        duration: Option<Duration>,
    ) -> (Vec<Link>, Vec<String>) {
        const SECOND: Duration = Duration::from_secs(1);
        let (mut links, mut errors, mut before) = (Vec::new(), Vec::new(), 0);
        let mut seconds = tokio::time::interval_at((progress.start + SECOND).into(), SECOND);
        let mut end = std::pin::pin!(tokio::time::sleep(duration.unwrap_or(Duration::MAX)));
        let mut interrupt = std::pin::pin!(tokio::signal::ctrl_c());
        loop {
            let is_stopping = *progress.stop.borrow();
            tokio::select! {
                ended = tasks.join_next() => match ended {
                    None => return (links, errors),
                    Some(Ok(Ok(link))) => links.push(link),
                    Some(Ok(Err(fault))) => errors.push(fault.to_string()),
                    Some(Err(panic)) => errors.push(panic.to_string()),
                },
                () = &mut end, if !is_stopping => progress.finish(),
                _ = &mut interrupt, if !is_stopping => progress.finish(),
                _ = seconds.tick(), if !self.quiet => {
                    let total = progress.messages.load(Ordering::Relaxed);
                    live::stream(progress.start.elapsed(), total - before, total);
                    before = total;
                }
            }
        }
    }
}

/// The refusal of the request about `names[id]`.
fn refusal(names: &[String], id: u32, code: u16) -> Fault {
    let name = names.get(id as usize).map_or("", String::as_str);
    stream::refusal(&format!("stream '{name}'"), code)
}

/// Deletes those of the streams that exist.
pub(crate) async fn delete(streams: &Streams) -> Result<(), String> {
    let dialer = streams.dialer()?;
    let deleted = streams.ask_about_all(&dialer, stream::NO_SUCH_STREAM, stream::delete).await;
    deleted.map_err(|fault| fault.to_string())
}
