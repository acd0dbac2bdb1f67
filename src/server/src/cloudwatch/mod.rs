//! Exports the metrics of chosen queues to CloudWatch, under SQS's names.
//!
//! The leader sends one data point per queue and metric in each interval. Nothing is queued for a
//! retry: the next interval has newer gauges, and the counts that were not accepted.

mod queues;
mod request;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use isthmus_admin::CloudWatchExport;
use isthmus_broker::{Broker, Environment, LeaderService, RestorePause};
use isthmus_outbound::Error;
use isthmus_outbound::aws::{Service, ServiceSettings};
use isthmus_pattern::Pattern;
use parking_lot::Mutex;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

pub(crate) use self::queues::METRICS;
use self::queues::Queue;
pub(crate) use self::request::QUEUE_DIMENSION;
use self::request::{Batch, describe_refusal};
use crate::config::{CloudWatch, Config, cloudwatch};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the last counts of a term may delay a stop or the next term.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Counters are gone once the term has ended, so they are sampled between exports too.
const SAMPLE_EVERY: Duration = Duration::from_secs(1);

/// How long a sample may delay a hand-over.
const SAMPLE_TIMEOUT: Duration = Duration::from_millis(250);

/// A setting of the exporter that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("aws.cloudwatch: {0}")]
pub(crate) struct CloudWatchError(String);

/// What is exported where, and how that goes.
pub(crate) struct Target {
    service: Service,
    settings: CloudWatch,
    vhost: String,
    patterns: Vec<Pattern>,
    /// Indexes into [`METRICS`].
    metrics: Vec<usize>,
    points_sent: AtomicU64,
    failures: AtomicU64,
    /// Why the last export failed.
    error: Mutex<Option<String>>,
    /// Set while more queues match than may be exported.
    excess: Mutex<Option<String>>,
}

impl Target {
    /// `None` if the exporter is off. Nothing is connected yet.
    ///
    /// # Errors
    /// [`CloudWatchError`]
    pub(crate) fn new(config: &Config) -> Result<Option<Arc<Target>>, CloudWatchError> {
        let settings = config.aws.cloudwatch.clone();
        if settings.queues.is_empty() {
            return Ok(None);
        }
        if settings.region.is_empty() {
            return Err(CloudWatchError("set `region`, like \"eu-west-1\"".to_owned()));
        }
        let network = config.outgoing.network().map_err(|why| CloudWatchError(why.to_string()))?;
        let service = ServiceSettings {
            name: "monitoring",
            region: &settings.region,
            endpoint: Some(&*settings.endpoint.0).filter(|url| !url.is_empty()),
            credentials: Some(settings.credentials.parse().map_err(CloudWatchError)?),
            response_bytes_max: 16 << 10,
        };
        let is_wanted = |at: &usize| {
            settings.metrics.is_empty() || settings.metrics.iter().any(|n| n == METRICS[*at].name)
        };
        Ok(Some(Arc::new(Target {
            service: Service::new(&network, service)
                .map_err(|why| CloudWatchError(why.to_string()))?,
            vhost: config.vhost_or_default(&settings.vhost).to_owned(),
            patterns: cloudwatch::patterns(&settings.queues).map_err(CloudWatchError)?,
            metrics: (0..METRICS.len()).filter(is_wanted).collect(),
            settings,
            points_sent: AtomicU64::default(),
            failures: AtomicU64::default(),
            error: Mutex::default(),
            excess: Mutex::default(),
        })))
    }

    /// For `/metrics` and the health findings.
    pub(crate) fn status(&self) -> CloudWatchExport {
        let error = self.error.lock().clone();
        CloudWatchExport {
            data_points_total: self.points_sent.load(Ordering::Relaxed),
            failures_total: self.failures.load(Ordering::Relaxed),
            problem: error.or_else(|| self.excess.lock().clone()),
        }
    }

    /// Sends the data points that `is_wanted` accepts, by metric and value.
    async fn export(&self, queues: &mut [Queue], is_wanted: fn(usize, f64) -> bool) {
        let all = (0..queues.len()).flat_map(|queue| self.metrics.iter().map(move |m| (queue, *m)));
        let points = all.map(|(queue, metric)| (queue, metric, queues[queue].value(metric)));
        let points: Vec<Point> = points.filter(|point| is_wanted(point.1, point.2)).collect();
        let mut rest = &points[..];
        while !rest.is_empty() {
            match self.send_batch(queues, rest).await {
                Ok(count) => rest = &rest[count..],
                Err(error) => {
                    self.failures.fetch_add(1, Ordering::Relaxed);
                    return report(&self.error, Some(error));
                }
            }
        }
        if !points.is_empty() {
            report(&self.error, None);
        }
    }

    /// Sends as many of `points` as fit into a request, and returns their number.
    async fn send_batch(&self, queues: &mut [Queue], points: &[Point]) -> Result<usize, String> {
        let (mut batch, mut count) = (Batch::new(&self.settings), 0);
        while let Some((queue, metric, value)) = points.get(count).filter(|_| !batch.is_full()) {
            batch.add(&queues[*queue].name, &METRICS[*metric], *value);
            count += 1;
        }
        // A request that may have arrived counts as sent, even if this future is dropped, so that
        // nothing is counted twice.
        advance(queues, &points[..count], 1.0);
        let error = match self.service.send(batch.finish(), REQUEST_TIMEOUT).await {
            Ok(response) if response.status().is_success() => {
                self.points_sent.fetch_add(count as u64, Ordering::Relaxed);
                return Ok(count);
            }
            Ok(response) => describe_refusal(&response),
            Err(error @ (Error::Broken(_) | Error::TimedOut(_))) => return Err(error.to_string()),
            Err(error) => error.to_string(),
        };
        advance(queues, &points[..count], -1.0);
        Err(error)
    }
}

/// The index of a queue, the index of a metric, and the value.
type Point = (usize, usize, f64);

/// Adds the counts of `points` to what is exported, or takes them back with the factor -1.
fn advance(queues: &mut [Queue], points: &[Point], factor: f64) {
    for (queue, metric, value) in points.iter().filter(|point| METRICS[point.1].is_counter) {
        queues[*queue].exported[*metric] += factor * value;
    }
}

/// Stores the current problem, and logs when it begins and ends.
fn report(slot: &Mutex<Option<String>>, problem: Option<String>) {
    let mut slot = slot.lock();
    match (&*slot, &problem) {
        (None, Some(problem)) => tracing::warn!(
            problem,
            "queue metrics are missing in CloudWatch; check [aws.cloudwatch]"
        ),
        (Some(problem), None) => tracing::info!(problem, "CloudWatch export has recovered"),
        _ => {}
    }
    *slot = problem;
}

/// The leader service. Clones share it.
#[derive(Clone)]
pub(crate) struct Exporter {
    target: Arc<Target>,
    broker: Broker,
    /// Those of the current or the last term.
    queues: Arc<tokio::sync::Mutex<Vec<Queue>>>,
}

impl Exporter {
    pub(crate) fn new(target: Arc<Target>, broker: Broker) -> Exporter {
        Exporter { target, broker, queues: Arc::default() }
    }

    /// Reads the counters for a later [`Exporter::flush`], unless a slow export is in progress.
    pub(crate) async fn sample(&self) {
        if let Ok(mut queues) = timeout(SAMPLE_TIMEOUT, self.queues.lock()).await {
            queues::sample(&self.broker, &mut queues).await;
        }
    }

    /// Sends the counts between the last export and the last sample.
    pub(crate) async fn flush(&self) {
        let flush = async {
            let mut queues = self.queues.lock().await;
            self.send(&mut queues, |metric, value| METRICS[metric].is_counter && value > 0.0).await;
        };
        timeout(FLUSH_TIMEOUT, flush).await.ok();
    }

    async fn send(&self, queues: &mut [Queue], is_wanted: fn(usize, f64) -> bool) {
        // A restore drill must not scale the production system.
        let is_paused = RestorePause::of(&self.broker.settings().borrow()).is_some();
        if !is_paused {
            self.target.export(queues, is_wanted).await;
        }
    }

    /// Looks up the matching queues and exports their metrics. `None` if this node does not lead.
    async fn export(&self) -> Option<()> {
        let topology = self.broker.inspect(|leader| leader.dispatcher().topology().clone()).await?;
        let target = Arc::clone(&self.target);
        let find = move || queues::matching(&topology, &target.vhost, &target.patterns);
        let matching = tokio::task::spawn_blocking(find).await.ok()?;
        let (count, max) = (matching.len(), self.target.settings.queues_max as usize);
        let excess = || format!("{count} queues match, but aws.cloudwatch.queues_max is {max}");
        report(&self.target.excess, (count > max).then(excess));
        let mut queues = self.queues.lock().await;
        queues::update(&mut queues, matching, max);
        queues::sample(&self.broker, &mut queues).await?;
        self.send(&mut queues, |_, _| true).await;
        Some(())
    }
}

impl LeaderService for Exporter {
    fn name(&self) -> &'static str {
        "cloudwatch"
    }

    fn lead<'a>(&'a mut self, _: &'a Environment) -> BoxFuture<'a, ()> {
        Box::pin(async {
            self.queues.lock().await.clear();
            let mut exports = interval(self.target.settings.interval.0);
            exports.set_missed_tick_behavior(MissedTickBehavior::Skip);
            loop {
                tokio::select! {
                    biased;
                    _ = exports.tick() => self.export().await.unwrap_or_default(),
                    () = sleep(SAMPLE_EVERY) => self.sample().await,
                }
            }
        })
    }

    fn step_down(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            // No sample: if this node leads again already, its counters have restarted.
            self.flush().await;
            self.target.error.lock().take();
            self.target.excess.lock().take();
        })
    }
}
