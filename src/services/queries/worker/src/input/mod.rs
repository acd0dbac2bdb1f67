//! The tables that a query reads: their records as rows, with watermarks between them.

mod bodies;
mod decoder;
mod json_text;
pub mod progress;

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow::array::RecordBatch;
use datafusion_common::Result;
use isthmus_query_protocol::frame::Record;
use serde::{Deserialize, Serialize};

use self::decoder::{Decoder, Records};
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
    /// For each operator that drops its late records, the window that they are in by then.
    pub windows: Vec<Option<Window>>,
    /// The inputs, itself included, whose watermarks hold back operators together with its own.
    pub peers: BTreeSet<usize>,
}

impl Usage {
    pub fn new(table: Arc<Table>) -> Usage {
        Usage { table, columns: BTreeSet::new(), windows: Vec::new(), peers: BTreeSet::new() }
    }
}

/// Rows with all columns of a table.
pub struct Decoded(RecordBatch);

impl Decoded {
    pub fn project(&self, columns: &[usize]) -> Result<RecordBatch> {
        batch(columns.iter().map(|at| Arc::clone(self.0.column(*at))).collect(), self.0.num_rows())
    }
}

pub struct Input {
    pub usage: Usage,
    pub progress: Progress,
    decoder: Decoder,
    /// The column with the event time, if an operator goes by it.
    time_column: Option<usize>,
}

impl Input {
    pub fn new(usage: Usage) -> Result<Input> {
        let watermark = usage.table.watermark.filter(|_| !usage.windows.is_empty());
        Ok(Input {
            decoder: Decoder::new(Arc::clone(&usage.table), usage.columns.clone())?,
            progress: Progress::new(&usage.table.options, watermark.map_or(0, |it| it.1)),
            time_column: watermark.map(|(column, _)| column),
            usage,
        })
    }

    pub fn has_event_time(&self) -> bool {
        self.time_column.is_some()
    }

    /// Reads the next `records` of a partition. Returns rows, each with the watermarks after them.
    ///
    /// The result is as if the watermark followed every record, however the records are batched: the
    /// rows are cut before each one for which that makes a difference.
    pub fn read(
        &mut self,
        id: &str,
        records: &[Record<'_>],
        outbox: &mut Outbox,
    ) -> Result<Vec<(Decoded, Watermarks)>> {
        let (mut sent, others) = (self.progress.watermarks, self.progress.least_of_others(id));
        let delay = self.progress.delay;
        let partition = self.progress.partition(id);
        let from = Records {
            partition: &partition.name,
            first_offset: partition.position,
            records,
            arrived_after: sent.arrival,
        };
        let readable = self.decoder.decode(from, self.time_column)?;
        let mut reject = |reason, error: &str, at: usize| {
            let (table, offset) = (&self.usage.table.name, from.first_offset + at as u64);
            let source = Source { table, partition: from.partition, offset, key: records[at].key };
            outbox.reject(reason, error, Some(source), records[at].body);
        };
        readable.unreadable.iter().for_each(|(at, error)| reject(Reason::Unreadable, error, *at));

        let (rows, mut pieces, mut first) = (&readable.rows, Vec::new(), 0);
        let mut newest = partition.newest;
        let column = self.time_column.filter(|_| rows.num_rows() > 0);
        for (row, &time) in column.map_or(&[][..], |column| times(rows, column)).iter().enumerate()
        {
            let watermark = sent.event.max(others.min(newest.event.saturating_sub(delay)));
            newest.event = newest.event.max(time);
            if time >= watermark {
                continue;
            }
            let deadlines = (self.usage.windows.iter())
                .map(|window| window.map_or((time + 1, time + 1), |it| it.deadlines(time)));
            if watermark > sent.event && deadlines.clone().any(|(first, _)| first <= watermark) {
                sent.event = watermark;
                pieces.push((Decoded(rows.slice(first, row - first)), sent));
                first = row;
            }
            if deadlines.clone().any(|(_, last)| last <= watermark) {
                let error =
                    format!("its event time is {} ms behind the watermark", watermark - time);
                reject(Reason::Late, &error, readable.records[row]);
            }
        }
        let arrivals = records.iter().map(|record| record.time_ms as i64);
        newest.arrival = arrivals.fold(newest.arrival, i64::max);
        partition.newest = newest;
        partition.position += records.len() as u64;
        outbox.counts.read += records.len() as u64;
        self.progress.watermarks = sent;
        self.progress.update();
        if rows.num_rows() > 0 {
            let rest = rows.slice(first, rows.num_rows() - first);
            pieces.push((Decoded(rest), self.progress.watermarks));
        }
        Ok(pieces)
    }
}
