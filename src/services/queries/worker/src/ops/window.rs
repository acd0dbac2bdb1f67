//! Assigns rows to windows.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, TimestampMillisecondArray};
use datafusion_common::Result;

use super::zone::Zone;
use super::{BATCH_ROWS, Emit, batch, take, times};
use crate::output::Outbox;

/// The most rows in a batch. Aggregates split it by window, so it is larger than others.
const ASSIGNED_ROWS: usize = 8 * BATCH_ROWS;

/// Times are in milliseconds.
#[derive(Clone, Copy, Debug)]
pub enum Window {
    Hop(Hop),
    Session { gap: i64 },
}

/// Windows of a fixed size. They tumble if the slide equals the size.
#[derive(Clone, Copy, Debug)]
pub struct Hop {
    pub slide: i64,
    pub size: i64,
    pub offset: i64,
    /// With a zone, starts and ends are local times, so a day may have 23 or 25 hours.
    pub zone: Option<Zone>,
}

impl Hop {
    pub fn windows_per_row(self) -> i64 {
        (self.size + self.slide - 1) / self.slide
    }

    /// The starts of the first and the last window that contain `time`.
    fn starts(self, time: i64) -> (i64, i64) {
        let time = self.zone.map_or(time, |zone| zone.local(time));
        let last = time - (time - self.offset).rem_euclid(self.slide);
        (last - (last + self.size - time - 1) / self.slide * self.slide, last)
    }
}

impl Window {
    pub fn zone(self) -> Option<Zone> {
        if let Window::Hop(hop) = self { hop.zone } else { None }
    }

    /// The Unix time of a window's `end`.
    fn instant(self, end: i64) -> i64 {
        self.zone().map_or(end, |zone| zone.reached(end))
    }

    pub fn windows_per_row(self) -> i64 {
        if let Window::Hop(hop) = self { hop.windows_per_row() } else { 1 }
    }

    /// The watermarks from which a row at `time` can change fewer results, and none at all.
    pub fn deadlines(self, time: i64) -> (i64, i64) {
        match self {
            Window::Hop(hop) => {
                let (first, last) = hop.starts(time);
                (self.instant(first + hop.size), self.instant(last + hop.size))
            }
            Window::Session { gap } => (time + 1, time + gap),
        }
    }
}

/// Replaces the last column, a time, with those of the row's windows. A session is the row's own,
/// until an aggregate merges them.
pub struct Assign {
    pub window: Window,
    /// Which of start, end and the last millisecond are added.
    pub added: Vec<usize>,
}

impl Assign {
    pub fn run(&self, rows: &RecordBatch, outbox: &mut Outbox, emit: Emit<'_>) -> Result<()> {
        let step = ASSIGNED_ROWS / self.window.windows_per_row() as usize;
        (0..rows.num_rows()).step_by(step).try_for_each(|first| {
            emit(self.assigned(&rows.slice(first, step.min(rows.num_rows() - first)))?, outbox)
        })
    }

    fn assigned(&self, rows: &RecordBatch) -> Result<RecordBatch> {
        let width = rows.num_columns() - 1;
        let times = times(rows, width);
        let mut passed = batch(rows.columns()[..width].to_vec(), times.len())?;
        let (starts, size) = match self.window {
            Window::Session { gap } => (times.to_vec(), gap),
            Window::Hop(hop) => {
                let (mut starts, mut indices) = (Vec::with_capacity(times.len()), Vec::new());
                for (time, row) in times.iter().zip(0..) {
                    let (first, last) = hop.starts(*time);
                    starts.extend((first..=last).step_by(hop.slide as usize));
                    indices.resize(starts.len(), row);
                }
                if indices.len() > times.len() {
                    passed = take(&passed, indices)?;
                }
                (starts, hop.size)
            }
        };
        let added = self.added.iter().map(|column| -> ArrayRef {
            let values = starts.iter().map(|start| match column {
                0 => *start,
                1 => start + size,
                _ => self.window.instant(start + size) - 1,
            });
            Arc::new(TimestampMillisecondArray::from_iter_values(values))
        });
        batch(passed.columns().iter().cloned().chain(added).collect(), starts.len())
    }
}
