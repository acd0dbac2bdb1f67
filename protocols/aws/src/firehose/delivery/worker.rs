//! The task that delivers the records of one delivery stream.

mod errors;
mod rewinding;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use isthmus_api::firehose::DeliveryState;
use isthmus_aws_mapping::sequence::Position;
use isthmus_backoff::backoff;
use isthmus_broker::{Client, RestorePause, Unrestricted};
use isthmus_firehose::{
    self as sinks, Destination, ErrorQueue, Outcome, Record, Step, TableSchema,
};
use isthmus_model::QueueId;
use isthmus_model::loss::LossReason;
use isthmus_model::stream::Offset;
use isthmus_model::timeline::StreamHistory;
use tokio::sync::Notify;
use tokio::time::Instant;

use self::rewinding::DatabaseChecks;
use super::backlog::{Backlog, Cursors, ShardState, look, make_room, set_offsets};
use super::error_queue::ErrorStreams;
use super::memory::{self, Reservation};
use super::plan::{self, Plan, Progress, Range};
use crate::common::error::{Code, Error};
use crate::common::shared::Shared;
use crate::common::stats::add;
use crate::firehose::access::{no_source, owner_access};
use crate::firehose::catalog::DeliveryStream;
use crate::firehose::changes::Change;
use crate::firehose::definition::{offset_name, to_table};
use crate::firehose::status::DeliveryError;
use crate::firehose::{pause, schemas, service_client};
use crate::kinesis::errors::refusal;

/// The longest sleep. Nothing wakes a worker for a reset offset, or a partition that was bound.
const SLEEP_MAX: Duration = Duration::from_secs(60);

/// The least time between deliveries that are not full. Each plan wakes all watchers of the settings.
const DELIVERY_GAP: Duration = Duration::from_secs(1);

/// The pause after a delivery could not start or was cancelled. It doubles up to the second value.
const PAUSES: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(15));

/// How long a failing plan outlives an update of its destination that keeps the bucket.
const OUTDATED_MS_MAX: u64 = 10 * 60_000;

/// The limit of [`Worker::failure_allowance`].
const FAILURE_ALLOWANCE_MAX: u32 = 63;

/// Delivers one delivery stream.
pub(super) struct Worker {
    shared: Arc<Shared>,
    stream: Arc<DeliveryStream>,
    cursors: Cursors,
    /// The plan that is stored.
    plan: Option<Plan>,
    /// When the destination first failed for that plan.
    failing_at: Option<Instant>,
    /// How many failures that plan may have before it gives its memory to another failing one.
    failure_allowance: u32,
    /// No delivery starts earlier, after a failure.
    retry_at: Instant,
    /// The pauses since the last delivery.
    pauses: u32,
    /// No delivery that is not full starts earlier.
    next_at: Instant,
    /// Records that are counted as received, and have no outcome yet.
    outstanding: u64,
    /// The input of the last delivery. A redrive and the source take turns.
    input: Input,
    /// False once the error queue was found empty, which saves a turn of the broker in each step.
    may_have_errors: bool,
    /// Where the streams of the error queue ended before the stored plan; empty if that is unknown.
    errors_before_plan: BTreeMap<QueueId, Offset>,
    /// Whether records wait because the error queue is full.
    is_blocked: bool,
    /// The error prefix is not tried earlier, after a failure.
    export_at: Instant,
    checks: DatabaseChecks,
    /// The next offset of each shard of the source, by its number.
    source_offsets: BTreeMap<u32, Offset>,
}

/// Where the records of a delivery come from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Input {
    Source,
    ErrorQueue,
}

/// A delivery whose plan is committed.
struct Delivery {
    plan: Plan,
    /// By shard, for the sequence numbers of a Kinesis source.
    histories: BTreeMap<u32, StreamHistory>,
    destination: Destination,
    /// The version of the delivery stream when it began.
    version: u64,
    records: Vec<Record>,
    error_queue: Arc<dyn ErrorQueue>,
    is_repeat: bool,
    is_rewound: bool,
}

impl Worker {
    pub(super) fn new(shared: Arc<Shared>, stream: Arc<DeliveryStream>) -> Worker {
        let progress = Progress::of(&shared.firehose().catalog.settings(), &stream.key);
        let (plan, now) = (progress.and_then(|progress| progress.plan), Instant::now());
        let cursors = Cursors::default();
        Worker {
            shared,
            stream,
            cursors,
            plan,
            failing_at: None,
            failure_allowance: 0,
            retry_at: now,
            pauses: 0,
            next_at: now,
            outstanding: 0,
            input: Input::Source,
            may_have_errors: true,
            errors_before_plan: BTreeMap::new(),
            is_blocked: false,
            export_at: now,
            checks: DatabaseChecks::new(),
            source_offsets: BTreeMap::new(),
        }
    }

    /// Runs a worker, and a new one after each panic.
    pub(super) async fn supervise(shared: Arc<Shared>, stream: Arc<DeliveryStream>) {
        let mut restarts = isthmus_tasks::Backoff::default();
        let start = || Worker::new(Arc::clone(&shared), Arc::clone(&stream)).run();
        while let Err(panic) = isthmus_tasks::contain("firehose-stream", start()).await {
            report_failure(&shared, &stream, DeliveryState::Failed, &panic.to_string());
            tokio::time::sleep(restarts.next_pause()).await;
        }
    }

    async fn run(mut self) {
        // Until then, the guard does not know the broker's own addresses.
        self.shared.wait_until_serving().await;
        while self.refresh() {
            // Boxed, so that a worker that sleeps is small.
            let sleep = match Box::pin(self.step()).await {
                Ok(sleep) => sleep.min(SLEEP_MAX),
                Err(error) => {
                    // This node no longer leads, or the delivery stream was deleted.
                    let is_ending = error.code == Code::ServiceUnavailable || !self.refresh();
                    if !is_ending {
                        let state = DeliveryState::Failed;
                        report_failure(&self.shared, &self.stream, state, &error.message);
                    }
                    self.back_off()
                }
            };
            if !sleep.is_zero() {
                self.stream.activity.report.lock().step = None;
                drop(tokio::time::timeout(sleep, self.stream.activity.wake.notified()).await);
            }
        }
    }

    /// Takes the current definition. Returns false if the delivery stream was deleted.
    fn refresh(&mut self) -> bool {
        let Some(current) = self.shared.firehose().catalog.current(&self.stream) else {
            return false;
        };
        if current.def.version != self.stream.def.version {
            (self.failing_at, self.retry_at, self.pauses) = (None, Instant::now(), 0);
            self.export_at = self.retry_at;
            self.checks = DatabaseChecks::new();
        }
        self.stream = current;
        true
    }

    fn back_off(&mut self) -> Duration {
        let pause = backoff(PAUSES.0, self.pauses, PAUSES.1);
        (self.retry_at, self.pauses) = (Instant::now() + pause, self.pauses.saturating_add(1));
        pause
    }

    /// Makes a delivery if one is due. Returns how long to sleep.
    async fn step(&mut self) -> Result<Duration, Error> {
        let errors = self.look_at_errors().await?;
        let looked = self.look(&[]).await;
        let settings = self.shared.firehose().catalog.settings();
        let lacks_buffer = self.stream.def.source.is_none()
            && looked.as_ref().is_err_and(|error| error.code == Code::INVALID_ARGUMENT);
        if lacks_buffer || settings.get(&Progress::key(&self.stream.key)).is_none() {
            Change::begin(&self.shared, None).await.repair(&self.stream).await?;
            self.plan = None;
            return Ok(PAUSES.0);
        }
        let ((mut shards, backlog), is_paused) = (looked?, RestorePause::of(&settings).is_some());
        drop(settings);
        pause::update_hold(&self.shared, &self.stream, &backlog).await?;
        if is_paused || self.stream.destination.pause_reason().is_some() {
            return Ok(SLEEP_MAX);
        }
        let sealed = errors.sealed.as_slice();
        let unfinished =
            self.plan.clone().filter(|it| it.is_pending(&shards) || it.is_pending(sealed));
        if self.start_replay(&shards, unfinished.as_ref()).await? {
            return Ok(Duration::ZERO);
        }
        let pause = self.retry_at.saturating_duration_since(Instant::now());
        if !pause.is_zero() {
            return Ok(pause);
        }
        let pending = self.plan.clone().filter(|plan| plan.is_pending(&shards));
        self.correct_offsets(&mut shards, backlog.overtaken).await?;
        self.finish_replay(&shards).await?;
        let pending_redrive = self.plan.clone().filter(|plan| plan.is_pending(sealed));
        let is_full = errors.bytes() >= self.shared.firehose().error_queue_bytes;
        let mut wait = if is_full { SLEEP_MAX } else { self.time_until_due(&backlog) };
        self.source_offsets = shards.iter().map(|it| (it.number, it.position())).collect();
        let rewind = self.rewind();
        let is_rewound =
            shards.iter().any(|it| it.lag() > 0 && rewind.rereads(it.id, it.position()));
        let input = match (&pending, &pending_redrive) {
            (Some(_), _) => Some(Input::Source),
            (_, Some(_)) => Some(Input::ErrorQueue),
            // A replay or reload skips the records in the error queue, so a redrive must wait.
            _ if is_rewound && (!is_full || !sealed.is_empty()) => Some(Input::Source),
            _ if sealed.is_empty() => wait.is_zero().then_some(Input::Source),
            _ if wait.is_zero() && self.input == Input::ErrorQueue => Some(Input::Source),
            _ => Some(Input::ErrorQueue),
        };
        self.report_blocked(is_full && input.is_none() && backlog.records > 0);
        let pending = pending.or(pending_redrive);
        // A repeat must still find the error records of its earlier runs.
        if pending.is_none() {
            wait = wait.min(self.export_errors(&errors).await);
        }
        if let Some(input) = input {
            self.input = input;
            let (shards, backlog) = match input {
                Input::Source => (&shards[..], backlog),
                Input::ErrorQueue => (sealed, Cursors::default().update(sealed, &[], 0).0),
            };
            return self.deliver(shards, &backlog, pending).await;
        }
        // Otherwise it would look pending if an operator reset the offsets to its beginning.
        if self.plan.is_some() {
            self.store_plan(None).await?;
        }
        if backlog.records > 0 {
            let mut report = self.stream.activity.report.lock();
            if report.failing_since_ms.is_none() {
                report.state = DeliveryState::Buffering;
            }
            return Ok(wait);
        }
        {
            let mut report = self.stream.activity.report.lock();
            (report.state, report.failing_since_ms) = (DeliveryState::Idle, None);
        }
        Ok(wait.min(self.check_database().await?))
    }

    /// Looks at the source, and reports the backlog. See [`Cursors::update`] for `held`.
    async fn look(&mut self, held: &[Range]) -> Result<(Vec<ShardState>, Backlog), Error> {
        let DeliveryStream { key, def, activity, .. } = &*self.stream;
        let found = look(&self.shared, key, def.source_stream()).await.map_err(refusal)?;
        let shards = found.as_deref().unwrap_or_default();
        make_room(&self.shared, &self.stream, shards).await.map_err(refusal)?;
        let (backlog, arrived) = self.cursors.update(shards, held, def.created_ms);
        *activity.watched.lock() = shards.iter().map(ShardState::watched).collect();
        let mut report = activity.report.lock();
        report.backlog = backlog;
        report.counts.received += arrived;
        self.outstanding += arrived;
        if held.is_empty() {
            // Moved offsets and deleted shards change the backlog too.
            let waiting = backlog.records + backlog.overtaken;
            report.counts.received += waiting.saturating_sub(self.outstanding);
            report.counts.skipped += self.outstanding.saturating_sub(waiting);
            self.outstanding = waiting;
        }
        Ok((found.ok_or_else(|| no_source(def.source_stream().unwrap_or_default()))?, backlog))
    }

    /// Gives new shards their offset, and skips the `lost` records that retention has removed.
    async fn correct_offsets(&mut self, shards: &mut [ShardState], lost: u64) -> Result<(), Error> {
        // First, because the new offsets leave no trace of them.
        if lost > 0 {
            self.record_loss(LossReason::Overtaken, lost);
            self.keep_losses().await?;
        }
        let mut offsets = Vec::new();
        for shard in shards.iter_mut().filter(|shard| shard.stored != Some(shard.position())) {
            shard.stored = Some(shard.position());
            offsets.push((Arc::clone(&shard.stream), shard.stored));
        }
        if !offsets.is_empty() {
            self.store_offsets(offsets).await?;
        }
        if lost > 0 {
            let (vhost, name) = (&*self.stream.key.vhost, &*self.stream.key.name);
            tracing::warn!(
                vhost,
                name,
                records = lost,
                "records expired before Firehose delivered them"
            );
            let mut report = self.stream.activity.report.lock();
            report.counts.lost += std::mem::take(&mut report.backlog.overtaken);
            self.outstanding = self.outstanding.saturating_sub(lost);
        }
        Ok(())
    }

    fn time_until_due(&self, backlog: &Backlog) -> Duration {
        let Some(oldest_ms) = backlog.oldest_ms else { return SLEEP_MAX };
        let (buffering, memory) =
            (self.stream.destination.buffering(), &self.shared.firehose().memory);
        if backlog.bytes >= buffering.bytes as u64
            || self
                .stream
                .backlog_bytes_max(&self.shared)
                .is_some_and(|max| backlog.bytes >= max / 2)
            || memory::needed(backlog.records, backlog.bytes) >= memory.bytes_max()
        {
            return Duration::ZERO;
        }
        let age = Duration::from_millis(self.shared.env.now_ms().saturating_sub(oldest_ms));
        let gap = self.next_at.saturating_duration_since(Instant::now());
        buffering.interval.saturating_sub(age).max(gap)
    }

    /// Repeats `pending`, or makes a new delivery. Returns how long to sleep.
    async fn deliver(
        &mut self,
        shards: &[ShardState],
        backlog: &Backlog,
        pending: Option<Plan>,
    ) -> Result<Duration, Error> {
        let (shared, stream) = (Arc::clone(&self.shared), Arc::clone(&self.stream));
        let (mut plan, destination) = self.prepare(shards, pending.clone())?;
        let is_repeat = pending.is_some();
        let is_new = pending.is_none_or(|pending| pending.id != plan.id);
        if plan.ranges.is_empty() {
            // The children have records, and the last ones of their parent are not committed yet.
            return Ok(PAUSES.0);
        }
        let bytes_max = destination.buffering().bytes as u64;
        let (records, bytes) = match is_new {
            false => plan.size(),
            true if backlog.bytes <= bytes_max => (backlog.records, backlog.bytes),
            true => (backlog.records / (backlog.bytes / bytes_max), bytes_max),
        };
        let has_failed = {
            let mut report = stream.activity.report.lock();
            if report.failing_since_ms.is_none() {
                report.state = DeliveryState::Delivering;
            }
            report.step = Some(Step::Memory);
            report.state == DeliveryState::Retrying
        };
        let reserving =
            shared.firehose().memory.reserve(memory::needed(records, bytes), has_failed);
        let mut reservation = self.while_watching(&[], reserving).await;
        let has_room = |records, bytes| {
            !is_new || (bytes < bytes_max && reservation.covers(memory::needed(records, bytes)))
        };
        stream.activity.report.lock().step = Some(Step::Source);
        let mut reader = self.reader().await?;
        if self.input == Input::ErrorQueue {
            // The owner's rights are checked, but no user can read a hidden stream.
            reader = service_client(&shared.broker, &stream.key.vhost).await?;
        }
        let has_sequence_numbers = stream.def.source.is_some() && self.input == Input::Source;
        let may_need_them = destination.function().is_some() || destination.queues_errors();
        let histories = match has_sequence_numbers && may_need_them {
            true => plan::histories(&reader, shards, &plan.ranges).await.map_err(refusal)?,
            false => BTreeMap::new(),
        };
        let read = plan::read(&reader, shards, &plan.ranges, has_room).await.map_err(refusal)?;
        drop(reader);
        let Some((records, ranges)) = read else { return Ok(PAUSES.0) };
        plan.ranges = ranges;
        self.cursors.note_read(&plan.ranges);
        self.next_at = Instant::now() + DELIVERY_GAP;
        if is_new {
            self.store_plan(Some(plan.clone())).await?;
        }
        let (ranges, version) = (plan.ranges.clone(), stream.def.version);
        // A replay or reload must not add its bad records to the error queue a second time.
        let rewind = self.rewind();
        let is_rewound = ranges.iter().any(|range| rewind.rereads(range.id(), range.first));
        if is_rewound {
            self.errors_before_plan.clear();
        }
        let (count, error_queue) =
            (records.len() as u64, self.error_writer(is_repeat || is_rewound).await?);
        let delivery = Delivery {
            plan,
            histories,
            destination,
            version,
            records,
            error_queue,
            is_repeat,
            is_rewound,
        };
        let target = delivery.destination.target();
        let outcome = self.send(delivery, reservation).await?;
        if is_rewound && outcome.as_ref().is_some_and(|outcome| outcome.error_records > 0) {
            self.keep_losses().await?;
        }
        if let Some(Outcome { database: Some(state), records_deaggregated, redriven, .. }) =
            &outcome
        {
            self.note_database(&target, state).await?;
            if state.is_behind {
                return self.reload(&target, state).await.map(|()| Duration::ZERO);
            }
            let has_sub_records = *records_deaggregated > 0;
            self.store_positions(&target, &ranges, state, redriven, has_sub_records).await?;
        }
        match outcome {
            Some(outcome) => self.complete(&ranges, count, outcome).await.map(|()| Duration::ZERO),
            None if self.stream.def.version != version => Ok(Duration::ZERO),
            None => Ok(self.back_off()),
        }
    }

    /// The plan to carry out, and its destination. A new plan has all that could be delivered.
    fn prepare(
        &self,
        shards: &[ShardState],
        pending: Option<Plan>,
    ) -> Result<(Plan, Destination), Error> {
        let (shared, DeliveryStream { key, def, .. }) = (&*self.shared, &*self.stream);
        let earlier = pending.as_ref().and_then(|plan| plan.s3.as_deref());
        let earlier = earlier.and_then(|settings| Destination::from_stored(settings, None).ok());
        if let (Some(plan), Some(earlier)) = (&pending, earlier)
            && shared.firehose().sinks.check(&earlier).is_ok()
            && !self.gives_way(plan, &earlier)
        {
            return Ok((plan.clone(), earlier));
        }
        let destination = def.open_destination(&*shared.keys)?;
        shared.firehose().sinks.check(&destination)?;
        let is_s3 = destination.kind() == "s3";
        // Other destinations recognise a repeat by the plan's id or by the offsets.
        if let Some(plan) = pending.filter(|plan| plan.s3.is_none() && !is_s3) {
            return Ok((plan, destination));
        }
        let plan = Plan {
            id: shared.env.random(),
            version: def.version,
            s3: is_s3.then(|| def.destination.clone()),
            schema: schemas::of_destination(shared, &key.vhost, &destination)?,
            ranges: self.cursors.ranges(shards),
            object_span_ms: Some(plan::object_span_ms(&destination)),
        };
        Ok((plan, destination))
    }

    /// Whether a plan for S3 is dropped because it fails, and the destination has been updated. In the
    /// same bucket a new plan could duplicate records, so there the old one is tried for a while.
    fn gives_way(&self, plan: &Plan, earlier: &Destination) -> bool {
        let DeliveryStream { def, destination, activity, .. } = &*self.stream;
        let Some(failing_ms) = activity.report.lock().failing_since_ms else { return false };
        let outdated_ms = failing_ms.max(def.updated_ms.unwrap_or(0));
        def.version != plan.version
            && (destination.buckets() != earlier.buckets()
                || destination.kind() != earlier.kind()
                || self.shared.env.now_ms() > outdated_ms + OUTDATED_MS_MAX)
    }

    /// A session that reads the source, with its owner's current rights if it is a Kinesis stream.
    async fn reader(&self) -> Result<Client, Error> {
        let (shared, vhost) = (&*self.shared, &self.stream.key.vhost);
        let access = match &self.stream.def.source {
            None => Box::new(Unrestricted),
            Some(source) => owner_access(shared, vhost, source).await.map_err(|error| {
                let (user, why) = (source.owner.user(), error.message);
                Error::new(error.code, format!("the source cannot be read as '{user}': {why}"))
            })?,
        };
        shared.broker.client(Arc::clone(vhost), access).await.map_err(refusal)
    }

    /// Waits for `work`, and keeps reporting the backlog.
    async fn while_watching<T>(&mut self, held: &[Range], work: impl Future<Output = T>) -> T {
        let (mut work, activity) = (std::pin::pin!(work), Arc::clone(&self.stream.activity));
        loop {
            tokio::select! {
                biased;
                done = &mut work => return done,
                () = activity.wake.notified() => drop(self.look(held).await),
            }
        }
    }

    /// Sends the records, with retries. `None` if that was cancelled, to free its memory, because the
    /// destination was updated, a replay was requested or the source has new shards, or because the
    /// error queue was purged during its redrive.
    async fn send(
        &mut self,
        Delivery {
            plan,
            histories,
            destination,
            version,
            records,
            error_queue,
            is_repeat,
            is_rewound,
        }: Delivery,
        mut reservation: Reservation<'_>,
    ) -> Result<Option<Outcome>, Error> {
        let (shared, stream) = (Arc::clone(&self.shared), Arc::clone(&self.stream));
        let schema = plan.schema.as_ref().map(|schema| TableSchema::parse(&schema.to_string()));
        let sequence_number = Arc::new(move |shard, offset| {
            let position =
                histories.get(&shard).map(|history| Position::of(shard, history, offset));
            position.map(|position| position.to_string()).unwrap_or_default()
        });
        let activity = Arc::clone(&stream.activity);
        let mut job = sinks::Plan {
            name: stream.key.name.to_string(),
            arn: stream.arn(&shared),
            stream_id: stream.def.id.clone(),
            checkpoint: self.rewind().checkpoint(&stream.def.id),
            version: plan.version,
            id: u128::from_be_bytes(plan.id),
            time_ms: plan.time_ms(),
            object_span_ms: plan.object_span_ms,
            failing_for: self.failing_at.map(|at| at.elapsed()).unwrap_or_default(),
            source: stream.source_arn(&shared).map(|arn| sinks::Source { arn, sequence_number }),
            schema: schema.transpose()?.map(Arc::new),
            records,
            queued: Vec::new(),
            error_queue: Some(error_queue),
            is_repeat,
            is_rewound,
            on_step: Some(Arc::new(move |step| activity.report.lock().step = Some(step))),
        };
        let is_redrive = self.input == Input::ErrorQueue;
        if is_redrive {
            job.checkpoint.source_offsets.clone_from(&self.source_offsets);
            job = job.decode_queued(&destination).await?;
        }
        let (failed, mut failures, mut has_new_shards) = (Notify::new(), 0, false);
        let on_failure = |why: &str| {
            report_failure(&shared, &stream, DeliveryState::Retrying, why);
            failed.notify_one();
        };
        let mut sending = shared.firehose().sinks.deliver(&destination, job, &on_failure);
        loop {
            tokio::select! {
                biased;
                outcome = &mut sending => return Ok(Some(outcome?)),
                () = failed.notified() => {
                    failures += 1;
                    self.failing_at.get_or_insert_with(Instant::now);
                    if !reservation.may_keep(failures > self.failure_allowance) {
                        // A function's retries start over, so they need a longer turn to run out.
                        if destination.function().is_some() {
                            self.failure_allowance = FAILURE_ALLOWANCE_MAX.min(2 * self.failure_allowance + 1);
                        }
                        return Ok(None);
                    }
                }
                () = stream.activity.wake.notified() => {
                    // Retention waits only in shards that have an offset, which the next step stores.
                    let shards = self.look(&plan.ranges).await.map(|(shards, _)| shards);
                    has_new_shards = shards.iter().flatten().any(|shard| shard.stored.is_none());
                }
            }
            self.refresh();
            let is_outdated = match plan.s3 {
                Some(_) => self.gives_way(&plan, &destination),
                None => self.stream.def.version != version,
            };
            let is_purged = is_redrive && stream.activity.report.lock().errors.sealed.is_none();
            let is_replayed = || self.rewind().replay_replaces(Some(&plan));
            if is_purged || (failures > 0 && (is_outdated || has_new_shards || is_replayed())) {
                return Ok(None);
            }
        }
    }

    /// Commits the offsets of a delivery that has read `count` records.
    async fn complete(
        &mut self,
        ranges: &[Range],
        count: u64,
        outcome: Outcome,
    ) -> Result<(), Error> {
        // The source may have been created again meanwhile, with the same names.
        let shards = match self.input {
            // If the source is gone, the outcome still counts.
            Input::Source => match self.look(ranges).await {
                Err(error) if error.code == Code::INVALID_ARGUMENT => Vec::new(),
                looked => looked?.0,
            },
            Input::ErrorQueue => {
                Vec::from_iter(ErrorStreams::of(&self.shared, &self.stream.key).await?.sealed)
            }
        };
        let end = |shard: &ShardState| ranges.iter().find(|r| r.id() == shard.id).map(|r| r.end);
        let ends = shards.iter().filter_map(|s| Some((Arc::clone(&s.stream), Some(end(s)?))));
        self.store_offsets(ends.collect()).await?;
        self.pauses = 0;
        add(&self.shared.counts.firehose_delivered_records, outcome.records_delivered);
        add(&self.shared.counts.firehose_error_records, outcome.error_records);
        let (now_ms, key) = (self.shared.env.now_ms(), &self.stream.key);
        let mut report = self.stream.activity.report.lock();
        if report.failing_since_ms.take().is_some() && outcome.records_delivered > 0 {
            tracing::info!(vhost = &*key.vhost, name = &*key.name, "Firehose delivery resumed");
        }
        report.state = DeliveryState::Delivering;
        if outcome.records_delivered > 0 {
            report.last_delivery_ms = Some(now_ms);
        }
        match self.input {
            Input::Source => {
                self.cursors.advance(ranges);
                self.outstanding = self.outstanding.saturating_sub(count);
                report.backlog.records = self.outstanding.saturating_sub(report.backlog.overtaken);
            }
            Input::ErrorQueue => report.counts.redriven += count,
        }
        if let Some(reason) = outcome.error_output_failure {
            let (vhost, name) = (&*key.vhost, &*key.name);
            tracing::warn!(
                vhost,
                name,
                reason,
                "Firehose error prefix failed; using the error queue"
            );
            report.error_prefix_failure = Some(reason);
            self.export_at = Instant::now() + errors::EXPORT_PAUSE;
        }
        report.counts.deaggregated += outcome.records_deaggregated;
        report.counts.delivered += outcome.records_delivered;
        report.counts.delivered_bytes += outcome.bytes_delivered;
        report.counts.deliveries += outcome.requests;
        report.counts.failed_attempts += outcome.final_failures;
        report.counts.skipped += outcome.records_skipped;
        report.counts.dropped += outcome.records_dropped;
        report.counts.error_records += outcome.error_records;
        if let Some(message) = outcome.last_error {
            report.last_error = Some(DeliveryError { at_ms: now_ms, message });
        }
        Ok(())
    }

    async fn store_offsets(&self, offsets: Vec<(Arc<str>, Option<Offset>)>) -> Result<(), Error> {
        let key = &self.stream.key;
        let client = service_client(&self.shared.broker, &key.vhost).await.map_err(refusal)?;
        let _guard = self.stream.lock(&self.shared).await?;
        set_offsets(&client, &offset_name(&key.name), offsets).await.map_err(refusal)
    }

    async fn store_plan(&mut self, plan: Option<Plan>) -> Result<(), Error> {
        self.edit_progress(|progress| progress.plan.clone_from(&plan)).await?;
        (self.plan, self.failing_at, self.failure_allowance) = (plan, None, 0);
        Ok(())
    }

    /// Requests for a replay change it too, so it is read under the lock.
    async fn edit_progress(&self, edit: impl FnOnce(&mut Progress)) -> Result<(), Error> {
        let (key, operator) = (&self.stream.key, self.shared.broker.operator().await?);
        let _guard = self.stream.lock(&self.shared).await?;
        let source = self.stream.def.source_stream().map(str::to_owned);
        let mut progress = Progress { source, plan: self.plan.clone(), rewind: self.rewind() };
        edit(&mut progress);
        operator.set(Progress::key(key), Some(to_table(&progress))).await.map_err(refusal)
    }
}

/// Counts a failure. Only the first of a series is logged.
fn report_failure(shared: &Shared, stream: &DeliveryStream, state: DeliveryState, reason: &str) {
    let (at_ms, mut report) = (shared.env.now_ms(), stream.activity.report.lock());
    if report.failing_since_ms.is_none() {
        let (vhost, name) = (&*stream.key.vhost, &*stream.key.name);
        tracing::warn!(vhost, name, reason, "Firehose delivery failed; retrying");
        report.failing_since_ms = Some(at_ms);
    }
    report.state = state;
    report.counts.failed_attempts += 1;
    report.last_error = Some(DeliveryError { at_ms, message: reason.to_owned() });
}
