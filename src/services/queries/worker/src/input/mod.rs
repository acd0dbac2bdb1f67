//! The tables that a query reads: their records as rows, with watermarks between them.

pub mod alignment;
mod bodies;
mod clocks;
mod decoder;
mod json_array;
mod json_boolean;
mod json_number;
mod json_text;
mod json_timestamp;
mod jumps;
pub mod merge;
pub mod messages;
mod partition;
pub mod progress;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use arrow::array::RecordBatch;
use datafusion_common::Result;
use isthmus_query_protocol::Needs;
use isthmus_query_protocol::frame::Record;
use serde::{Deserialize, Serialize};

use self::clocks::TOLERANCE_MS;
use self::decoder::{Decoder, Readable, Records};
use self::jumps::Reading;
use self::merge::Piece;
use self::messages::{Batch, Envelope, Property};
use self::partition::FutureTimes;
use self::progress::Progress;
use crate::ops::window::Window;
use crate::ops::{batch, times};
use crate::output::{Outbox, Reason, Source};
use crate::plan::table::Table;

/// Which time an operator goes by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Clock {
    Event,
    /// When the broker received the record: `PROCTIME()`.
    Arrival,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Watermarks {
    pub event: i64,
    pub arrival: i64,
}

impl Default for Watermarks {
    fn default() -> Watermarks {
        Watermarks { event: i64::MIN, arrival: i64::MIN }
    }
}

impl Watermarks {
    pub fn of(self, clock: Clock) -> i64 {
        if clock == Clock::Event { self.event } else { self.arrival }
    }
}

/// How the statements use a table.
#[derive(Clone)]
pub struct Usage {
    pub table: Arc<Table>,
    pub columns: BTreeSet<usize>,
    /// Whether any statement needs its event time.
    pub is_timed: bool,
    /// The columns of the statements that need no event time, if there are any.
    pub untimed_columns: Option<BTreeSet<usize>>,
    /// For each operator that drops its late records, the window that they are in by then.
    pub windows: Vec<Option<Window>>,
    /// The inputs, itself included, whose watermarks hold back operators together with its own.
    pub peers: BTreeSet<usize>,
}

impl Usage {
    pub fn new(table: Arc<Table>) -> Usage {
        Usage {
            table,
            columns: BTreeSet::new(),
            is_timed: false,
            untimed_columns: None,
            windows: Vec::new(),
            peers: BTreeSet::new(),
        }
    }
}

/// Rows with all columns of a table.
pub struct Decoded(RecordBatch, Statements);

/// Which statements get the rows, by whether they need an event time.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Statements {
    All,
    Timed,
    Untimed,
}

impl Decoded {
    pub fn is_for(&self, is_timed: bool) -> bool {
        self.1 != if is_timed { Statements::Untimed } else { Statements::Timed }
    }

    pub fn project(&self, columns: &[usize]) -> Result<RecordBatch> {
        batch(columns.iter().map(|at| Arc::clone(self.0.column(*at))).collect(), self.0.num_rows())
    }
}

pub struct Input {
    pub usage: Usage,
    pub progress: Progress,
    decoder: Decoder,
    /// Decodes a batch again for the other statements, if those with event time reject a record.
    untimed_decoder: Option<Decoder>,
    /// The column with the event time, if an operator goes by it.
    time_column: Option<usize>,
}

impl Input {
    pub fn new(usage: Usage) -> Result<Input> {
        let watermark = usage.table.watermark.filter(|_| usage.is_timed);
        let decoder = |columns| Decoder::new(Arc::clone(&usage.table), columns);
        let untimed_columns = watermark.and(usage.untimed_columns.clone());
        Ok(Input {
            decoder: decoder(usage.columns.clone())?,
            untimed_decoder: untimed_columns.map(decoder).transpose()?,
            progress: Progress::new(&usage.table.options, watermark.map_or(0, |it| it.1)),
            time_column: watermark.map(|(column, _)| column),
            usage,
        })
    }

    pub fn needs(&self) -> Needs {
        Needs {
            unpacking: true,
            publisher: self.decoder.properties().any(Property::is_of_publisher),
            headers: !self.decoder.properties().all(Property::is_of_publisher),
        }
    }

    pub fn has_event_time(&self) -> bool {
        self.time_column.is_some()
    }

    /// The earliest event time in `batch`, as it would count for the watermark.
    fn earliest_time(&self, batch: &Batch<'_>) -> Result<Option<i64>> {
        let (records, envelopes) = &self.split(batch);
        let from = Records { envelopes, records, arrived_after: i64::MIN };
        let Readable { rows, records: read, .. } = self.decoder.decode(from, self.time_column)?;
        let correct = |(time, at): (&i64, &usize)| match &records[*at] {
            _ if !self.usage.table.options.defers_future() => *time,
            record => self.progress.clocks.correct(record.key, *time, record.time_ms as i64),
        };
        Ok(self.times(&rows).iter().zip(&read).map(correct).min())
    }

    fn split<'a>(&self, batch: &Batch<'a>) -> (Vec<Record<'a>>, Vec<Envelope<'a>>) {
        let format = self.usage.table.options.format;
        json_array::split(format, &batch.records, batch.envelopes.iter().copied())
    }

    fn times<'r>(&self, rows: &'r RecordBatch) -> &'r [i64] {
        let column = self.time_column.filter(|_| rows.num_rows() > 0);
        column.map_or(&[], |column| times(rows, column))
    }

    /// Reads the next records. Returns rows, each with the watermarks after them.
    pub fn read(
        &mut self,
        Piece { batch, ends, .. }: &Piece<'_>,
        outbox: &mut Outbox,
    ) -> Result<Vec<(Decoded, Watermarks)>> {
        let (sent, table) = (self.progress.watermarks, Arc::clone(&self.usage.table));
        let (records, envelopes) = &self.split(batch);
        let from = Records { envelopes, records, arrived_after: sent.arrival };
        let readable = self.decoder.decode(from, self.time_column)?;
        outbox.counts.read += records.len() as u64;
        let mut reject = |reason, error: &str, at: usize| {
            let Envelope { partition, offset, .. } = envelopes[at];
            let source = Source { table: &table.name, partition, offset, key: records[at].key };
            outbox.reject(reason, error, Some(source), records[at].body);
        };
        readable.unreadable.iter().for_each(|(at, error)| reject(Reason::Unreadable, error, *at));

        let (rows, mut pieces, mut first) = (&readable.rows, Vec::new(), 0);
        let mut statements = Statements::All;
        if let Some(decoder) = &self.untimed_decoder
            && !readable.unreadable.is_empty()
        {
            let rows = decoder.decode(from, None)?.rows;
            if rows.num_rows() > 0 {
                pieces.push((Decoded(rows, Statements::Untimed), sent));
            }
            statements = Statements::Timed;
        }
        if !self.times(rows).is_empty() {
            let late = &mut |error: &str, at| reject(Reason::Late, error, at);
            for (row, event) in self.track_times(ends[0].0, records, &readable, late) {
                let rows = Decoded(rows.slice(first, row - first), statements);
                pieces.push((rows, Watermarks { event, ..sent }));
                first = row;
            }
        }
        for (id, position, arrival_ms) in ends {
            self.progress.note_read(id, *position, *arrival_ms);
        }
        if rows.num_rows() > 0 {
            let rest = rows.slice(first, rows.num_rows() - first);
            pieces.push((Decoded(rest, statements), self.progress.watermarks));
        }
        Ok(pieces)
    }

    /// Follows the event times of a partition's rows, of which there is at least one.
    ///
    /// The result is as if the watermark followed every record, however the records are batched. It
    /// returns each row for which that makes a difference, with the watermark before it.
    fn track_times(
        &mut self,
        id: &str,
        records: &[Record<'_>],
        readable: &Readable,
        reject_late: &mut dyn FnMut(&str, usize),
    ) -> Vec<(usize, i64)> {
        let (times, others) = (self.times(&readable.rows), self.progress.least_of_others(id));
        let defers_future = self.usage.table.options.defers_future();
        let Progress { watermarks, partitions, clocks, delay, .. } = &mut self.progress;
        let partition = partitions.entry(id.to_owned()).or_default();
        let (before, tolerance) = (partition.newest.event, TOLERANCE_MS.max(*delay));
        let (mut newest_key, mut cuts) =
            (Cow::from(std::mem::take(&mut partition.newest_key)), Vec::new());
        for (row, (&time, &at)) in times.iter().zip(&readable.records).enumerate() {
            let (key, arrival) = (records[at].key, records[at].time_ms as i64);
            if clocks.are_mixed() {
                partition.future = FutureTimes::default();
            }
            if partition.release_times(arrival) {
                newest_key = "".into();
            }
            let jump = partition.jumps.take_before(Reading { key, time, arrival });
            if let Some((_, key)) = jump.filter(|(time, _)| partition.note_time(*time, arrival)) {
                newest_key = key.into();
            }
            let own = partition.newest.event.saturating_sub(*delay);
            let watermark = watermarks.event.max(others.min(own));
            let mut counted = Some(time);
            if defers_future {
                clocks.observe(key, time, arrival, *delay);
                counted = Some(clocks.correct(key, time, arrival));
                if time > arrival && !clocks.are_mixed() && !partition.jumps.is_contradicted(key) {
                    partition.future.add(time);
                    counted = None;
                }
                let is_live = time.abs_diff(arrival) <= tolerance.unsigned_abs();
                let admit =
                    |time| partition.admit(Reading { key, time, arrival }, is_live, tolerance);
                counted = counted.map(admit);
            }
            if counted.is_some_and(|time| partition.note_time(time, arrival)) {
                newest_key = key.into();
            }
            if time >= watermark {
                continue;
            }
            let deadlines = (self.usage.windows.iter())
                .map(|window| window.map_or((time + 1, time + 1), |it| it.deadlines(time)));
            if watermark > watermarks.event
                && deadlines.clone().any(|(first, _)| first <= watermark)
            {
                watermarks.event = watermark;
                cuts.push((row, watermark));
            }
            if deadlines.clone().any(|(_, last)| last <= watermark) {
                let mut error =
                    format!("its event time is {} ms behind the watermark", watermark - time);
                if own >= watermark && !["", key].contains(&&*newest_key) {
                    error += &format!("; the latest event time came from the key '{newest_key}'");
                }
                reject_late(&error, at);
            }
        }
        partition.newest_key = newest_key.into_owned();
        if clocks.are_mixed() {
            self.progress.forget_future();
        }
        let arrival = |row: usize| records[readable.records[row]].time_ms as i64;
        let newest = times.iter().copied().fold(i64::MIN, i64::max);
        let (arrivals, standing) =
            ((arrival(0), arrival(times.len() - 1)), self.progress.standing(newest, before));
        self.progress.partition(id).note_activity(arrivals, newest, standing);
        cuts
    }
}
