//! Firing jobs: the scheduled messages in the holding queue of a virtual host.
//!
//! A firing publishes a copy of the job's message, and in the same log entry either removes the job
//! or annotates it with its next state. So no restart or failover misses or repeats a firing.

use std::sync::Arc;

use isthmus_model::jobs::{CopyKind, JobCopy, JobId};
use isthmus_model::{
    Annotations, BatchBuilder, JMS_SUBSCRIPTION_PREFIX, QueueId, REPLY_QUEUE_PREFIX, RecordFlags,
    RecordOptions, Schedule, Sequence, Table, Time, Value,
};

use super::Ingress;
use super::job_owners::deleted_owner;
use crate::dispatcher::queues::Exit;
use crate::dispatcher::routing::{Origin, headers_of};
use crate::{Ledger, MessageRun};

/// The annotation with the log time of a job's next firing, once it has fired.
const DUE: &str = "x-job-due";

/// The annotation that counts a job's firings.
const FIRED: &str = "x-job-fired";

/// What evaluating a cron expression costs of a turn's budget.
const CRON_STEPS: u64 = 20;

fn state(job: &MessageRun, name: &str) -> Option<u64> {
    job.annotations.as_ref()?.headers.get(name)?.as_i64().map(i64::cast_unsigned)
}

/// How often a job has fired.
pub(super) fn fired(job: &MessageRun) -> u64 {
    state(job, FIRED).unwrap_or(0)
}

pub(super) fn job_id(ledger: &Ledger, queue: QueueId, sequence: Sequence) -> JobId {
    JobId { salt: ledger.salt_of(queue, sequence), queue, sequence }
}

impl Ingress<'_> {
    /// The schedule of the first message of `job`.
    pub(super) fn schedule_of(&mut self, job: &MessageRun) -> Schedule {
        let record = &job.batch.records[job.record as usize];
        let headers = headers_of(self.turn.options.encodings, &job.batch, record);
        let schedule = Schedule::of_headers(&headers);
        self.turn.budget.add_steps(if schedule.cron.is_some() { CRON_STEPS } else { 1 });
        schedule
    }

    /// When the first message of `job` fires next.
    pub(super) fn due_of(&mut self, job: &MessageRun) -> Time {
        let (schedule, zone) = (self.schedule_of(job), self.turn.options.cron_zone);
        // Every leader must find the same deadline, whatever was corrected since.
        let since = self.turn.calendar.to_original_unix(job.enqueued_at);
        let first = || job.enqueued_at + schedule.first_due(since, zone).since(since);
        state(job, DUE).map_or_else(first, Time)
    }

    /// Whether the publishers of a holding queue's virtual host are blocked. A recurring job has no
    /// publisher that could be blocked instead.
    pub(super) fn pauses_recurring_jobs(&self, id: QueueId) -> bool {
        self.turn.has_alarm
            || self.queues.get(id).is_some_and(|queue| self.turn.quotas.is_reached(&queue.vhost))
    }

    /// Fires a job that was `due`, and has been popped from its timetable.
    pub(super) fn fire(&mut self, ledger: &Ledger, id: QueueId, job: &MessageRun, due: Time) {
        let (schedule, now) = (self.schedule_of(job), self.turn.clock.log);
        if schedule.recurs() && self.pauses_recurring_jobs(id) {
            self.delays(id).into_iter().for_each(|delays| delays.pause(job.first, due));
            return;
        }
        let kind = match schedule.plain_delay_ms() {
            Some(_) => CopyKind::Delayed,
            None => CopyKind::Firing { waited_ms: now.since(job.enqueued_at).as_millis() as i64 },
        };
        if let Some(owner) = deleted_owner(ledger, job) {
            return self.park_job(ledger, id, job, kind, owner);
        }
        let has_destination = self.ensure_destination(id, job, kind);
        let annotations = Annotations {
            delay_spent: true,
            headers: Table::default(),
            ..job.annotations.as_deref().cloned().unwrap_or_default()
        };
        let copy = self.copy_of(job_id(ledger, id, job.first), job, kind, schedule.recurs());
        let exchange = job.batch.exchange(&job.batch.records[job.record as usize]);
        self.release(id, exchange, &copy, Origin::Job, annotations);

        let fired = fired(job) + 1;
        // Cron expressions match Unix time.
        let unix_now = self.turn.unix_time();
        let unix_due = Time(unix_now.0.saturating_sub(now.0.saturating_sub(due.0)));
        let next = schedule.next_due(fired, unix_due, unix_now, self.turn.options.cron_zone);
        let next = next.map(|next| now + next.since(unix_now));
        let Some(next) = next.filter(|_| has_destination) else {
            return self.remove_job(id, job.first, job.body_bytes(), Exit::Released);
        };
        let state = [(DUE, next.0), (FIRED, fired)];
        let state = state.map(|(name, n)| (name.to_owned(), Value::Int(n.cast_signed())));
        self.queues.annotate_run(self.turn, id, job, &Table(state.into()));
        self.delays(id).into_iter().for_each(|delays| delays.set(job.first, next));
    }

    /// Creates the queue of a JMS job again if it was deleted, as a send does. Returns false for a
    /// temporary queue that is gone: it never comes back.
    fn ensure_destination(&mut self, id: QueueId, job: &MessageRun, kind: CopyKind) -> bool {
        let (batch, record) = (&job.batch, &job.batch.records[job.record as usize]);
        let Some(vhost) = self.queues.get(id).map(|queue| Arc::clone(&queue.vhost)) else {
            return false;
        };
        let name = batch.routing_key(record);
        if record.exchange.len > 0 || self.catalog.topology().queue(&vhost, name).is_ok() {
            return true;
        }
        let encoding = self.turn.options.encodings.get(batch.encoding);
        let is_jms =
            kind != CopyKind::Delayed || encoding.is_some_and(|e| e.is_jms(batch.head(record)));
        let is_reserved = name.starts_with("amq.") || name.starts_with(JMS_SUBSCRIPTION_PREFIX);
        // Only a mandatory message shows that the queue existed, so that its sender may use it.
        if is_jms && !is_reserved && record.flags.has(RecordFlags::MANDATORY) {
            self.topology_editor().ensure_durable_queue(&vhost, name);
        }
        !name.starts_with(REPLY_QUEUE_PREFIX)
    }

    /// A new message with the body of `job`. It gets its own message id if it `has_siblings`.
    pub(super) fn copy_of(
        &mut self,
        id: JobId,
        job: &MessageRun,
        kind: CopyKind,
        has_siblings: bool,
    ) -> MessageRun {
        let (term, salt) = (self.turn.term, self.turn.options.salt(self.turn.term));
        let message_id = self.delays(id.queue).filter(|_| has_siblings).map(|delays| {
            delays.copies += 1;
            (format!("ID:isthmus-scheduler-{:x}-{term}-{}", salt.0, id.queue), delays.copies)
        });
        let (batch, record) = (&job.batch, &job.batch.records[job.record as usize]);
        let (encoding, head) =
            (self.turn.options.encodings.get(batch.encoding), batch.head(record));
        let copy = JobCopy { kind, job_id: id.to_string(), message_id };
        let new_head = encoding.and_then(|encoding| encoding.job_head(head, &copy));
        let head = new_head.as_deref().unwrap_or(head);

        let mut options = RecordOptions { priority: record.priority, ..RecordOptions::default() };
        if kind != CopyKind::Browsed {
            // The job itself is durable even if its message is not.
            let mode = encoding.and_then(|encoding| encoding.property(head, "delivery_mode"));
            let is_transient = kind != CopyKind::Delayed && mode.as_deref() == Some("1");
            let durable = if is_transient { RecordFlags::DURABLE } else { RecordFlags::default() };
            options.flags = record.flags.without(RecordFlags::DELAYED.with(durable));
            options.ttl_ms = record.ttl_ms;
        }
        let (exchange, key) = (batch.exchange(record), batch.routing_key(record));
        let bytes = exchange.len() + key.len() + head.len() + record.body.len as usize;
        let mut builder = BatchBuilder::with_capacity(batch.encoding, 1, bytes);
        let address = builder.address(exchange, key);
        builder.add(address, head, batch.body(record), options);
        // Transient copies add nothing to the log, by which a turn measures large messages.
        self.turn.budget.add_steps(2 + bytes as u64 / 4096);
        self.turn.new_run(&Arc::new(builder.finish()), 0, 1)
    }

    pub(super) fn remove_job(
        &mut self,
        id: QueueId,
        sequence: Sequence,
        body_bytes: u64,
        exit: Exit,
    ) {
        let Some(queue) = self.queues.get_mut(id) else { return };
        queue.ready_bytes -= body_bytes;
        queue.delays.iter_mut().for_each(|delays| delays.remove(sequence));
        self.queues.remove_messages(self.turn, self.stats, exit.of(id, sequence, 1));
    }
}
