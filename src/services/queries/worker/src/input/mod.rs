//! The tables that a query reads: their records as rows, with watermarks between them.

pub mod alignment;
mod bodies;
mod decoder;
mod json_array;
mod json_boolean;
mod json_text;
mod json_timestamp;
pub mod messages;
pub mod progress;

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow::array::RecordBatch;
use datafusion_common::Result;
use isthmus_query_protocol::frame::Record;
use isthmus_query_protocol::{Format, Needs, Semantics};
use serde::{Deserialize, Serialize};

use self::decoder::{Decoder, Records};
use self::messages::{Envelope, Property};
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

impl Watermarks {
    pub const NONE: Watermarks = Watermarks { event: i64::MIN, arrival: i64::MIN };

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

    pub fn needs(&self, semantics: Semantics) -> Needs {
        Needs {
            // Legacy queries can copy aggregates as they are.
            unpacking: semantics == Semantics::Flink
                || self.usage.table.options.format != Format::Raw,
            publisher: self.decoder.properties().any(Property::is_of_publisher),
            headers: !self.decoder.properties().all(Property::is_of_publisher),
        }
    }

    pub fn has_event_time(&self) -> bool {
        self.time_column.is_some()
    }

    /// Reads the next `messages` of a partition. Returns rows, each with the watermarks after them.
    ///
    /// The result is as if the watermark followed every record, however the records are batched: the
    /// rows are cut before each one for which that makes a difference.
    pub fn read(
        &mut self,
        id: &str,
        (messages, envelopes): (&[Record<'_>], &[Envelope<'_>]),
        outbox: &mut Outbox,
    ) -> Result<Vec<(Decoded, Watermarks)>> {
        let (mut sent, others) = (self.progress.watermarks, self.progress.least_of_others(id));
        let (delay, defers_future) = (self.progress.delay, self.usage.table.options.defers_future);
        let partition = self.progress.partition(id);
        let format = self.usage.table.options.format;
        let next = envelopes.last().map_or(partition.position, |last| last.offset + 1);
        let (records, envelopes) = &json_array::split(format, messages, envelopes.iter().copied());
        let from =
            Records { partition: &partition.name, envelopes, records, arrived_after: sent.arrival };
        let readable = self.decoder.decode(from, self.time_column)?;
        let mut reject = |reason, error: &str, at: usize| {
            let (table, offset) = (&self.usage.table.name, envelopes[at].offset);
            let source = Source { table, partition: from.partition, offset, key: records[at].key };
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
        let (mut newest, mut newest_key) = (partition.newest, partition.newest_key.as_str());
        let column = self.time_column.filter(|_| rows.num_rows() > 0);
        for (row, &time) in column.map_or(&[][..], |column| times(rows, column)).iter().enumerate()
        {
            let record = &records[readable.records[row]];
            let due = partition.future.take_due(record.time_ms as i64);
            if due > newest.event {
                (newest.event, newest_key) = (due, "");
            }
            let own = newest.event.saturating_sub(delay);
            let watermark = sent.event.max(others.min(own));
            if defers_future && time > record.time_ms as i64 {
                partition.future.add(time);
            } else if time > newest.event {
                (newest.event, newest_key) = (time, record.key);
            }
            if time >= watermark {
                continue;
            }
            let deadlines = (self.usage.windows.iter())
                .map(|window| window.map_or((time + 1, time + 1), |it| it.deadlines(time)));
            if watermark > sent.event && deadlines.clone().any(|(first, _)| first <= watermark) {
                sent.event = watermark;
                pieces.push((Decoded(rows.slice(first, row - first), statements), sent));
                first = row;
            }
            if deadlines.clone().any(|(_, last)| last <= watermark) {
                let mut error =
                    format!("its event time is {} ms behind the watermark", watermark - time);
                if own >= watermark && !["", record.key].contains(&newest_key) {
                    error += &format!("; the latest event time came from the key '{newest_key}'");
                }
                reject(Reason::Late, &error, readable.records[row]);
            }
        }
        let arrival = messages.iter().map(|record| record.time_ms as i64).max();
        (partition.newest, partition.newest_key) = (newest, newest_key.to_owned());
        if let Some(last) = readable.records.last() {
            partition.note_activity(records[*last].time_ms as i64);
        }
        partition.advance_clock(arrival.unwrap_or(i64::MIN));
        partition.position = next;
        outbox.counts.read += records.len() as u64;
        if partition.is_finished() {
            self.progress.release_children();
        }
        self.progress.watermarks = sent;
        self.progress.update();
        if rows.num_rows() > 0 {
            let rest = rows.slice(first, rows.num_rows() - first);
            pieces.push((Decoded(rest, statements), self.progress.watermarks));
        }
        Ok(pieces)
    }
}
