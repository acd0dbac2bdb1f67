//! When the messages of a holding queue are due.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use isthmus_model::{Encodings, QueueDef, Schedule, Sequence, Time};

use crate::dispatcher::routing::headers_of;
use crate::topology::{HOLDING_PREFIX, NOT_IN_COLUMN, delay_ms};
use crate::{MessageRun, Part};

/// Entries of removed jobs that the heap may have beyond one for each remaining job.
const STALE_MAX: usize = 1024;

/// The timetable of a holding queue.
pub(crate) struct Delays {
    /// Empty for the holding queue of the virtual host.
    pub(super) exchange: Arc<str>,
    encodings: Encodings,
    /// When each message is due, in log time; those due at the same time leave in their order.
    due: BinaryHeap<Reverse<(Time, Sequence)>>,
    /// The same by sequence, for the holding queue of the virtual host, whose jobs can be listed and
    /// removed. An entry of `due` that differs from this is stale.
    jobs: Option<BTreeMap<Sequence, Time>>,
    /// Messages that must be read to know when they are due: the first sequence, how many.
    pub(super) unread: Vec<(Sequence, u64)>,
    /// Recurring jobs that are due, and wait for the end of an alarm.
    paused: Vec<Reverse<(Time, Sequence)>>,
    /// How many message ids this term has given to copies of jobs.
    pub(super) copies: i64,
}

impl std::fmt::Debug for Delays {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} messages of exchange {}", self.count(), self.exchange)
    }
}

impl Delays {
    /// `None` if the queue is not a holding queue.
    pub(crate) fn of(def: &QueueDef, encodings: Encodings) -> Option<Delays> {
        let exchange = def.name.strip_prefix(HOLDING_PREFIX)?;
        Some(Delays {
            exchange: exchange.into(),
            encodings,
            due: BinaryHeap::new(),
            jobs: exchange.is_empty().then(BTreeMap::new),
            unread: Vec::new(),
            paused: Vec::new(),
            copies: 0,
        })
    }

    /// Adds messages that were enqueued. Their delay counts from then.
    pub(crate) fn add(&mut self, part: &Part) {
        let paged = match part {
            Part::Here(run) => return self.add_run(run),
            Part::Paged(paged) => paged,
        };
        let is_moved = paged.over.as_ref().is_some_and(|over| over.moved.is_some());
        let (false, Some(delays)) = (is_moved, &paged.page.delays) else {
            return self.unread.push((paged.first, part.len()));
        };
        for (offset, sequence) in (paged.first..paged.end()).enumerate() {
            match delays.get(paged.position + offset as u32) {
                NOT_IN_COLUMN => self.add_unread(sequence),
                ms => {
                    self.set(sequence, paged.page.enqueued_from + Duration::from_millis(ms.into()))
                }
            }
        }
    }

    fn add_run(&mut self, run: &MessageRun) {
        let records = &run.batch.records[run.record as usize..(run.record + run.len) as usize];
        for (sequence, record) in (run.first..).zip(records) {
            let headers = headers_of(self.encodings, &run.batch, record);
            let ms = match self.jobs {
                Some(_) => Schedule::of_headers(&headers).plain_delay_ms().map(u64::from),
                None => Some(delay_ms(&headers).unwrap_or(0)),
            };
            match ms {
                Some(ms) => self.set(sequence, run.enqueued_at + Duration::from_millis(ms)),
                // Evaluating cron expressions is left to turns, which have a budget.
                None => self.add_unread(sequence),
            }
        }
    }

    fn add_unread(&mut self, sequence: Sequence) {
        match self.unread.last_mut() {
            Some((first, len)) if *first + *len == sequence => *len += 1,
            _ => self.unread.push((sequence, 1)),
        }
    }

    /// Sets when a message is due.
    pub(super) fn set(&mut self, sequence: Sequence, due: Time) {
        self.due.push(Reverse((due, sequence)));
        if let Some(jobs) = &mut self.jobs {
            jobs.insert(sequence, due);
        }
    }

    /// How many messages wait.
    pub(crate) fn count(&self) -> u64 {
        let known = self.jobs.as_ref().map_or(self.due.len(), BTreeMap::len);
        known as u64 + self.unread.iter().map(|(_, len)| len).sum::<u64>()
    }

    /// The message that is due first.
    pub(super) fn first(&mut self) -> Option<(Time, Sequence)> {
        loop {
            let Reverse((due, sequence)) = *self.due.peek()?;
            if self.jobs.as_ref().is_none_or(|jobs| jobs.get(&sequence) == Some(&due)) {
                return Some((due, sequence));
            }
            self.due.pop();
        }
    }

    /// Takes out [`Delays::first`]. A job remains until it is removed or set again.
    pub(super) fn pop(&mut self) {
        self.due.pop();
    }

    /// Sets aside a job that was popped.
    pub(super) fn pause(&mut self, sequence: Sequence, due: Time) {
        self.paused.push(Reverse((due, sequence)));
    }

    pub(super) fn has_paused(&self) -> bool {
        !self.paused.is_empty()
    }

    pub(super) fn resume_paused(&mut self) {
        self.due.extend(std::mem::take(&mut self.paused));
    }

    /// The jobs with these sequences, and when they are due.
    pub(super) fn jobs(
        &self,
        sequences: RangeInclusive<Sequence>,
    ) -> impl Iterator<Item = (Sequence, Time)> + '_ {
        let (first, last) = sequences.into_inner();
        let from_first = self.jobs.iter().flat_map(move |jobs| jobs.range(first..));
        from_first.map(|(sequence, due)| (*sequence, *due)).take_while(move |job| job.0 <= last)
    }

    /// Forgets a job.
    pub(super) fn remove(&mut self, sequence: Sequence) {
        let Some(jobs) = &mut self.jobs else { return };
        jobs.remove(&sequence);
        if self.due.len() > 2 * jobs.len() + STALE_MAX {
            self.due = jobs.iter().map(|(sequence, due)| Reverse((*due, *sequence))).collect();
            self.paused = Vec::new();
        }
    }
}
