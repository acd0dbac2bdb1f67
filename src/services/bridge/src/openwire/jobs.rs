//! Takes the jobs out of ActiveMQ's scheduler.
//!
//! In each round the bridge browses all jobs into a temporary queue, and sends a last message there
//! itself. It forwards each job with the time that is left, and then removes it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use isthmus_contract::jms::{Destination, Kind, Schedule, binding_key};
use isthmus_model::Table;
use isthmus_model::jobs::JOB_ID;
use isthmus_openwire::client::{Consumer, Dispatch, Event, Ticket, request_head};
use tokio::time::Instant;

use super::Connection;
use super::source::{bytes_max, message};
use crate::context::Context;
use crate::definition::{Output, Queue, Uri};
use crate::end::{Failure, Received, Source, Work};
use crate::local::ensure_queue;
use crate::message::{Id, Receipt, Unread, hash};
use crate::migration::topics::overlap;

const SCHEDULER: (Kind, &str) = (Kind::Topic, "ActiveMQ.Scheduler.Management");
const ACTION: &str = "AMQ_SCHEDULER_ACTION";

/// The pause between two rounds.
const ROUND_PAUSE: Duration = Duration::from_secs(10);

/// A job that fires sooner is left to do so, because it could fire at both brokers.
const MARGIN_MS: i64 = 10_000;

/// The time that is left of a job is current only when it is read. One that cannot be stored within
/// this time is read again in a later round.
const STORED_WITHIN: Duration = Duration::from_millis(MARGIN_MS as u64 / 2);

struct JobSource {
    cx: Arc<Context>,
    connection: Connection,
    /// Empty for all.
    destinations: Vec<Destination>,
    reply_queue: String,
    /// `None` during a round, and before the start.
    next_round: Option<Instant>,
    /// The jobs that this round has left at the server, and those of the last one.
    skipped: u64,
    backlog: Option<u64>,
    unread: Unread,
    /// The queues of those jobs. ActiveMQ creates one only when its job fires.
    undeclared: BTreeSet<String>,
    last_tag: u64,
    unsettled: BTreeMap<u64, (Ticket, String)>,
    /// By the ids of the requests to remove them.
    removing: HashMap<i32, Id>,
}

pub(super) async fn open(
    cx: &Arc<Context>,
    uris: &[Uri],
    destinations: &[Destination],
) -> Result<Box<dyn Source>, Failure> {
    let mut connection = Connection::open(cx, uris, None).await?;
    let reply_queue = format!("{}:1", connection.id);
    connection.call(|it, out| it.open_producer(out, None)).await?;
    connection.call(|it, out| it.create_temporary_queue(out, &reply_queue)).await?;
    Ok(Box::new(JobSource {
        cx: Arc::clone(cx),
        connection,
        destinations: destinations.to_vec(),
        reply_queue,
        next_round: None,
        skipped: 0,
        backlog: None,
        unread: Unread::default(),
        undeclared: BTreeSet::new(),
        last_tag: 0,
        unsettled: BTreeMap::new(),
        removing: HashMap::new(),
    }))
}

/// What is left at `now_ms` of a schedule that began at `sent_ms`; `None` if the job stays.
fn remaining(mut schedule: Schedule, sent_ms: i64, now_ms: i64) -> Option<Schedule> {
    if schedule.cron.is_some() {
        return Some(schedule);
    }
    let (period, repeat) = (schedule.period_ms.cast_signed(), i64::from(schedule.repeat));
    let lead = if schedule.delay_ms > 0 { schedule.delay_ms.cast_signed() } else { period };
    // Without a timestamp, only the server knows when it is due.
    let mut left = Some(sent_ms).filter(|ms| *ms > 0)?.checked_add(lead)?.checked_sub(now_ms)?;
    if left <= 0 {
        let fired = left.checked_neg()?.checked_div(period)?.checked_add(1)?;
        left = left.checked_add(fired.checked_mul(period)?)?;
        if repeat >= 0 {
            schedule.repeat = i32::try_from(repeat - fired).ok().filter(|left| *left >= 0)?;
        }
    }
    // A job with a short period is always about to fire.
    let is_frequent = schedule.repeat != 0 && period < 3 * MARGIN_MS;
    schedule.delay_ms = left.unsigned_abs();
    (left >= MARGIN_MS || is_frequent).then_some(schedule)
}

impl JobSource {
    fn request(&mut self, to: (Kind, &str), head: &[u8]) -> i32 {
        let sent = self.connection.send(|it, out| it.send(out, to, None, head, &[]));
        sent.expect("a head that was just written can be read")
    }

    fn begin_round(&mut self) {
        let queue = self.reply_queue.clone();
        self.request(SCHEDULER, &request_head(&[(ACTION, "BROWSE")], Some(&queue)));
        self.request((Kind::TemporaryQueue, &queue), &request_head(&[], None));
        (self.next_round, self.skipped) = (None, 0);
    }

    /// It can be interrupted and repeated.
    async fn declare_queues(&mut self) -> Result<(), Failure> {
        let (cx, is_due) = (&*self.cx, !self.undeclared.is_empty());
        let (Output::Local(place, _), Some(_), true) =
            (&cx.definition.output, &cx.definition.migration, is_due)
        else {
            self.undeclared.clear();
            return Ok(());
        };
        let client = cx.client(place).await?;
        while let Some(name) = self.undeclared.first().cloned() {
            let queue = Queue { name, arguments: Table::default(), is_predeclared: false };
            ensure_queue(cx, &client, &place.vhost, &queue).await?;
            self.undeclared.pop_first();
        }
        Ok(())
    }

    /// Returns whether the job is forwarded.
    fn take(&mut self, dispatch: &Dispatch<'_>, frame: &Bytes) -> bool {
        let Some(to) = dispatch.original_destination() else {
            (self.backlog, self.next_round) =
                (Some(self.skipped), Some(Instant::now() + ROUND_PAUSE));
            return false;
        };
        let matches = |each: &Destination| {
            each.exchange == to.exchange && overlap(&binding_key(&each.key), &to.key)
        };
        let is_wanted = self.destinations.is_empty() || self.destinations.iter().any(matches);
        if !is_wanted || to.kind().is_temporary() {
            return false;
        }
        let now_ms = self.cx.env().now_ms().cast_signed();
        let moved = dispatch.job().and_then(|(id, sent_ms, schedule)| {
            // Only ActiveMQ can expand a list of destinations.
            let schedule =
                remaining(schedule, sent_ms, now_ms).filter(|_| !to.key.contains(','))?;
            Some((id, dispatch.store_job(&schedule, now_ms, bytes_max(&self.cx)).ok()?, schedule))
        });
        let Some((job_id, stored, schedule)) = moved else {
            self.skipped += 1;
            return false;
        };
        let mut message = message(Ok(stored), frame, &to);
        self.last_tag += 1;
        message.receipt = Receipt { tag: self.last_tag, id: Some(hash(&[job_id.as_bytes()])) };
        message.scheduling = Some(schedule.flags());
        message.expiry.deadline = Some(Instant::now() + STORED_WITHIN);
        self.undeclared.extend(to.is_queue().then(|| to.key.to_string()));
        message.check_size(self.cx.shared.message_bytes_max);
        self.unsettled.insert(self.last_tag, (dispatch.ticket(), job_id));
        self.unread.push(message);
        true
    }
}

impl Source for JobSource {
    fn start(&mut self) -> Work<'_> {
        let consumer = Consumer {
            kind: Kind::TemporaryQueue,
            destination: self.reply_queue.clone(),
            selector: None,
            subscription: None,
            no_local: false,
        };
        Box::pin(async move {
            let prefetch = self.cx.definition.prefetch;
            self.connection.call(|it, out| it.consume(out, 0, &consumer, prefetch)).await?;
            self.begin_round();
            Ok(())
        })
    }

    fn next(&mut self, room: usize) -> Work<'_, Received> {
        Box::pin(async move {
            loop {
                let (mut ignored, mut removed) = (Vec::new(), Vec::new());
                while let Some(frame) = self.connection.frame()? {
                    match self.connection.event(&frame)? {
                        Event::Dispatch(dispatch) if !self.take(&dispatch, &frame) => {
                            ignored.push(dispatch.ticket());
                        }
                        Event::Response(id, result) => {
                            result?;
                            removed.extend(self.removing.remove(&id));
                        }
                        _ => {}
                    }
                }
                if !ignored.is_empty() {
                    self.connection.send(|it, out| it.acknowledge(out, &ignored));
                }
                if !removed.is_empty() {
                    return Ok(Received::Confirmed(removed));
                }
                self.declare_queues().await?;
                if let Some(messages) = self.unread.take(room) {
                    return Ok(Received::Messages(messages));
                }
                self.connection.wire.exchange(self.unread.has_room()).await?;
            }
        })
    }

    fn accept(&mut self, receipts: &[Receipt]) {
        let mut tickets = Vec::new();
        for receipt in receipts {
            let Some((ticket, job_id)) = self.unsettled.remove(&receipt.tag) else { continue };
            let head = request_head(&[(ACTION, "REMOVE"), (JOB_ID, &job_id)], None);
            let request = self.request(SCHEDULER, &head);
            self.removing.extend(receipt.id.map(|id| (request, id)));
            tickets.push(ticket);
        }
        self.connection.send(|it, out| it.acknowledge(out, &tickets));
    }

    fn return_expired(&mut self, receipts: &[Receipt]) -> bool {
        let jobs = receipts.iter().filter_map(|it| self.unsettled.remove(&it.tag));
        let tickets = Vec::from_iter(jobs.map(|(ticket, _)| ticket));
        self.connection.send(|it, out| it.acknowledge(out, &tickets));
        true
    }

    fn tick(&mut self) -> Work<'_, Option<u64>> {
        // Otherwise the next round would list jobs that are on their way.
        let is_settled = self.unsettled.is_empty() && self.removing.is_empty();
        if is_settled && self.next_round.is_some_and(|at| at <= Instant::now()) {
            self.begin_round();
        }
        let backlog = self.backlog.map(|left| left + self.unread.len() as u64);
        Box::pin(std::future::ready(Ok(backlog)))
    }

    fn close(self: Box<Self>) -> Work<'static> {
        Box::pin(self.connection.close())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The delay and the repeats that are left 100 s after a job was sent.
    fn left(delay_s: u64, period_s: u64, repeat: i32) -> Option<(u64, i32)> {
        let mut schedule = Schedule::default();
        (schedule.delay_ms, schedule.period_ms) = (delay_s * 1000, period_s * 1000);
        schedule.repeat = repeat;
        remaining(schedule, 1, 100_001).map(|left| (left.delay_ms / 1000, left.repeat))
    }

    #[test]
    fn a_job_keeps_its_times() {
        assert_eq!(left(300, 0, 0), Some((200, 0)));
        assert_eq!(left(0, 300, 2), Some((200, 2)));
        assert_eq!(left(10, 60, 5), Some((30, 3)));
        assert_eq!(left(10, 60, 2), Some((30, 0)));
        assert_eq!(left(10, 60, -1), Some((30, -1)));
        assert_eq!(left(1, 2, -1), Some((1, -1)));
    }

    #[test]
    fn a_job_that_is_due_or_overdue_stays() {
        assert_eq!([left(105, 0, 0), left(50, 0, 0), left(10, 60, 1), left(45, 60, 5)], [None; 4]);
    }
}
