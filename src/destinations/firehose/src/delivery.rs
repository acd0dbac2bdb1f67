//! The delivery of one plan. Processors can multiply the size of records, so a plan is delivered in
//! parts of limited size. Without such growth it is one part.

use std::sync::Arc;
use std::time::Duration;

use crate::error_records::ErrorRecord;
use crate::plan::{Id, Origin, Step};
use crate::processors::{Batch, ITEM_OVERHEAD_BYTES, Item, Processors, Splitter, lambda};
use crate::retries::{PAUSE_MAX, Retries};
use crate::settings::{Settings, Target};
use crate::targets::{http_endpoint, s3, search, splunk, sql};
use crate::{Invalid, Outcome, Plan, Sinks, blocking, error_output};

/// Parts may always be this large.
const PART_BYTES_MIN: usize = 16 << 20;

/// New records wait while a redrive retries, and its records lose nothing by failing again.
const REDRIVE_RETRY_MAX: Duration = Duration::from_secs(15);

pub(crate) struct Delivery<'a> {
    pub(crate) sinks: &'a Sinks,
    pub(crate) settings: &'a Settings,
    pub(crate) plan: Arc<Plan>,
    pub(crate) on_failure: &'a (dyn Fn(&str) + Sync),
    /// For the destination itself.
    pub(crate) retries: Retries<'a>,
    pub(crate) outcome: Outcome,
    /// Whether error records go to the error queue without trying the error prefix.
    pub(crate) queues_errors: bool,
    /// See [`Processors::numbering`].
    pub(crate) numbering: Id,
}

impl<'a> Delivery<'a> {
    pub(crate) fn new(
        sinks: &'a Sinks,
        settings: &'a Settings,
        plan: Plan,
        on_failure: &'a (dyn Fn(&str) + Sync),
    ) -> Delivery<'a> {
        let pause_max = match settings.target {
            Target::HttpEndpoint(_) => http_endpoint::PAUSE_MAX,
            _ => PAUSE_MAX,
        };
        let retries =
            Retries::new(on_failure, retry_duration(settings, &plan), plan.failing_for, pause_max);
        let has_backlog = plan.error_queue.as_ref().is_some_and(|queue| queue.has_backlog());
        let queues_errors = settings.bucket.queues_errors || has_backlog;
        let (plan, outcome) = (Arc::new(plan), Outcome::default());
        let numbering = settings.processors.numbering();
        Delivery { sinks, settings, plan, on_failure, retries, outcome, queues_errors, numbering }
    }

    pub(crate) fn begin(&self, step: Step) {
        if let Some(on_step) = &self.plan.on_step {
            on_step(step);
        }
    }

    pub(crate) async fn run(mut self) -> Result<Outcome, Invalid> {
        let settings = self.settings;
        let weight: usize =
            self.plan.records.iter().map(|record| record.data.len() + ITEM_OVERHEAD_BYTES).sum();
        let part_bytes = (weight + weight / 4).max(PART_BYTES_MIN);
        // Redriven records were backed up by their first delivery.
        if let Some(bucket) = settings.backup.as_ref().filter(|_| self.plan.queued.is_empty()) {
            self.begin(Step::Backup);
            let mut splitter = Splitter::new(&self.plan, &Arc::new(Processors::default()));
            while !splitter.is_done() {
                let part;
                (splitter, part) = take(splitter, part_bytes).await;
                s3::back_up(&self, bucket, part.items).await;
            }
        }
        let mut splitter = Splitter::new(&self.plan, &settings.processors);
        while !splitter.is_done() {
            let mut part = Batch::default();
            while !splitter.is_done() && part.weight < part_bytes {
                let function = settings.processors.lambda.as_ref();
                let bytes = function.map_or(part_bytes, lambda::Function::bytes_at_once);
                let batch;
                (splitter, batch) = take(splitter, bytes).await;
                part.append(match function {
                    Some(function) => lambda::transform(&self, function, batch).await?,
                    None => batch,
                });
            }
            self.outcome.records_dropped += part.dropped;
            self.outcome.final_failures += part.final_failures;
            error_output::write_unprocessed(&mut self, part.errors).await;
            error_output::skip_queued(&mut self, &mut part.items);
            if !part.items.is_empty() {
                self.send(part.items).await?;
            }
            if self.outcome.database.as_ref().is_some_and(|state| state.is_behind) {
                break;
            }
        }
        self.outcome.final_failures += self.retries.final_failures;
        Ok(Outcome { records_deaggregated: splitter.added, ..self.outcome })
    }

    async fn send(&mut self, items: Vec<Item>) -> Result<(), Invalid> {
        self.begin(Step::Destination);
        let errors: Vec<ErrorRecord> = match &self.settings.target {
            Target::S3(conversion) => s3::deliver(self, conversion.as_ref(), items).await,
            Target::HttpEndpoint(endpoint) => http_endpoint::deliver(self, endpoint, &items).await,
            Target::Search(target) => search::deliver(self, target, &items).await?,
            Target::Splunk(target) => splunk::deliver(self, target, &items).await,
            Target::Database(database) => sql::deliver(self, database, items).await,
        };
        error_output::write(self, errors).await;
        Ok(())
    }

    /// Retries without a time limit, apart from those of the destination.
    pub(crate) fn endless_retries(&self) -> Retries<'a> {
        Retries::new(self.on_failure, None, Duration::ZERO, PAUSE_MAX)
    }

    /// The id of an object or a request with these records.
    pub(crate) fn id(&self, purpose: &str, origins: impl IntoIterator<Item = Origin>) -> Id {
        Id(self.plan.id).derive(purpose, origins)
    }

    /// Counts a request that has delivered `items`.
    pub(crate) fn count<'i>(&mut self, items: impl IntoIterator<Item = &'i Item>) {
        self.outcome.requests += 1;
        for item in items {
            self.outcome.records_delivered += 1;
            self.outcome.bytes_delivered += item.data.len() as u64;
        }
    }
}

/// `None` for no limit.
pub(crate) fn retry_duration(settings: &Settings, plan: &Plan) -> Option<Duration> {
    let limit = if plan.queued.is_empty() { Duration::MAX } else { REDRIVE_RETRY_MAX };
    settings.retry_duration.map(|duration| duration.min(limit))
}

async fn take(mut splitter: Splitter, bytes: usize) -> (Splitter, Batch) {
    blocking(move || {
        let batch = splitter.take(bytes);
        (splitter, batch)
    })
    .await
}

/// Cuts `all` into runs of at most `count_max` whose weight is at most `weight_max`. One that is
/// heavier stands alone.
pub(crate) fn runs<T>(
    all: &[T],
    count_max: usize,
    weight_max: usize,
    weight: impl Fn(&T) -> usize,
) -> Vec<&[T]> {
    let (mut runs, mut rest) = (Vec::new(), all);
    while !rest.is_empty() {
        let mut sum = 0;
        let fitting = rest.iter().take(count_max).take_while(|each| {
            sum += weight(each);
            sum <= weight_max
        });
        let run;
        (run, rest) = rest.split_at(fitting.count().max(1));
        runs.push(run);
    }
    runs
}
