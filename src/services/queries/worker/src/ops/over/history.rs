//! The recent rows of one key, and the functions over them.
//!
//! A bounded frame is aggregated again for each row. Subtracting the rows that leave it would be
//! faster, but one NaN or huge reading would then distort all later sums.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, ListArray, UInt64Array, new_empty_array};
use arrow::buffer::OffsetBuffer;
use arrow::compute::{concat, filter};
use arrow::datatypes::{DataType, Field, TimestampMillisecondType, UInt64Type};
use datafusion_common::{Result, ScalarValue};
use datafusion_expr::Accumulator;

use super::{Frame, Function};
use crate::ops::aggregate::Call;

/// A long frame uses the cached aggregates of blocks of this many rows.
const BLOCK_ROWS: usize = 256;

pub struct History {
    rows: Rows,
    /// One for each function.
    partials: Vec<Partial>,
}

struct Rows {
    /// The time, then the functions' arguments.
    columns: Vec<ArrayRef>,
    /// How many earlier rows were dropped. Blocks count from the key's first row, so that rounding
    /// depends neither on batching nor on restarts.
    dropped: usize,
}

#[derive(Default)]
struct Partial {
    /// The aggregate of an unbounded frame.
    total: Option<Box<dyn Accumulator>>,
    /// The blocks for which `states` have a row. Checkpoints omit this cache.
    blocks: Range<usize>,
    states: Vec<ArrayRef>,
}

fn state_of(accumulator: &mut dyn Accumulator) -> Result<Vec<ArrayRef>> {
    accumulator.state()?.iter().map(ScalarValue::to_array).collect()
}

fn slice(columns: &[ArrayRef], rows: &Range<usize>) -> Vec<ArrayRef> {
    columns.iter().map(|column| column.slice(rows.start, rows.len())).collect()
}

/// The rows of all `parts`, which have the same columns. Two or more parts are always copied.
fn concatenate(parts: &[impl AsRef<[ArrayRef]>]) -> Result<Vec<ArrayRef>> {
    let column =
        |at: usize| Ok(concat(&parts.iter().map(|part| &*part.as_ref()[at]).collect::<Vec<_>>())?);
    (0..parts[0].as_ref().len()).map(column).collect()
}

impl Rows {
    fn times(&self) -> &[i64] {
        self.columns[0].as_primitive::<TimestampMillisecondType>().values()
    }

    /// The first row that `function` reads for `row`.
    fn start(&self, function: &Function, row: usize) -> usize {
        match function {
            Function::Lag { offset: count, .. } | Function::Aggregate(_, Frame::Rows(count)) => {
                row.saturating_sub(*count)
            }
            Function::Aggregate(_, Frame::Range(ms)) => {
                let times = self.times();
                times.partition_point(|time| *time < times[row] - ms)
            }
            Function::Aggregate(_, Frame::Unbounded { .. }) => row,
        }
    }

    /// The end of the rows that have the same result as `row`.
    fn end(&self, function: &Function, row: usize) -> usize {
        match function {
            Function::Aggregate(_, Frame::Range(_) | Frame::Unbounded { has_peers: true }) => {
                let times = self.times();
                times.partition_point(|time| *time <= times[row])
            }
            _ => row + 1,
        }
    }

    fn update(&self, to: &mut dyn Accumulator, call: &Call, rows: Range<usize>) -> Result<()> {
        let mut values = slice(&self.columns[call.arguments.clone()], &rows);
        if let Some(column) = call.filter {
            let passing = self.columns[column].as_boolean().slice(rows.start, rows.len());
            values = values.iter().map(|it| filter(it, &passing)).collect::<Result<_, _>>()?;
        }
        if values.iter().any(Array::is_empty) { Ok(()) } else { to.update_batch(&values) }
    }

    fn block_start(&self, block: usize) -> usize {
        block * BLOCK_ROWS - self.dropped
    }
}

impl Partial {
    /// For an unbounded frame, `frame` has only the new rows.
    fn evaluate(
        &mut self,
        rows: &Rows,
        call: &Call,
        mut frame: Range<usize>,
    ) -> Result<ScalarValue> {
        if let Some(total) = &mut self.total {
            rows.update(&mut **total, call, frame)?;
            return total.evaluate();
        }
        let mut accumulator = call.function.create_accumulator()?;
        let first = (rows.dropped + frame.start).div_ceil(BLOCK_ROWS);
        let end = (rows.dropped + frame.end) / BLOCK_ROWS;
        if first < end {
            self.cache(rows, call, first..end)?;
            rows.update(&mut *accumulator, call, frame.start..rows.block_start(first))?;
            accumulator.merge_batch(&self.states)?;
            frame.start = rows.block_start(end);
        }
        rows.update(&mut *accumulator, call, frame)?;
        accumulator.evaluate()
    }

    /// Frames only move forward, and so do `blocks`.
    fn cache(&mut self, rows: &Rows, call: &Call, blocks: Range<usize>) -> Result<()> {
        if blocks == self.blocks {
            return Ok(());
        }
        let mut parts = Vec::new();
        if self.blocks.contains(&blocks.start) {
            parts.push(slice(&self.states, &(blocks.start - self.blocks.start..self.blocks.len())));
        }
        for block in blocks.start.max(self.blocks.end)..blocks.end {
            let (mut new, first) = (call.function.create_accumulator()?, rows.block_start(block));
            rows.update(&mut *new, call, first..first + BLOCK_ROWS)?;
            parts.push(state_of(&mut *new)?);
        }
        (self.states, self.blocks) = (concatenate(&parts)?, blocks);
        Ok(())
    }
}

impl History {
    pub fn new(types: &[DataType], functions: &[Function]) -> Result<History> {
        let partial = |function: &Function| {
            let mut partial = Partial::default();
            if let Function::Aggregate(call, Frame::Unbounded { .. }) = function {
                partial.total = Some(call.function.create_accumulator()?);
            }
            Ok(partial)
        };
        let rows = Rows { columns: types.iter().map(new_empty_array).collect(), dropped: 0 };
        Ok(History { rows, partials: functions.iter().map(partial).collect::<Result<_>>()? })
    }

    pub fn len(&self) -> usize {
        self.rows.columns[0].len()
    }

    /// The last row is always kept.
    pub fn last_time(&self) -> i64 {
        self.rows.times()[self.len() - 1]
    }

    /// Appends rows. `accept` gets the index of each function and new row, with their result.
    pub fn extend(
        &mut self,
        new: &[ArrayRef],
        functions: &[Function],
        mut accept: impl FnMut(usize, usize, &Result<ScalarValue>),
    ) -> Result<()> {
        let first = self.len();
        self.rows.columns = concatenate(&[&self.rows.columns[..], new])?;
        let (count, rows) = (self.len(), &mut self.rows);
        for (at, (function, partial)) in functions.iter().zip(&mut self.partials).enumerate() {
            let mut row = first;
            while row < count {
                let end = rows.end(function, row);
                let value = match function {
                    Function::Lag { column, offset, default } => match row.checked_sub(*offset) {
                        Some(earlier) => {
                            ScalarValue::try_from_array(&rows.columns[*column], earlier)
                        }
                        None => ScalarValue::try_from_array(&rows.columns[*default], row),
                    },
                    Function::Aggregate(call, _) => {
                        partial.evaluate(rows, call, rows.start(function, row)..end)
                    }
                };
                (row..end).for_each(|row| accept(at, row - first, &value));
                row = end;
            }
        }
        let unused = functions.iter().map(|it| rows.start(it, count - 1)).min().unwrap_or(0);
        rows.dropped += unused;
        rows.columns = slice(&rows.columns, &(unused..count));
        if unused > count / 2 {
            // A slice would keep the memory of a burst.
            rows.columns = concatenate(&[&slice(&rows.columns, &(0..0)), &rows.columns])?;
        }
        Ok(())
    }

    fn totals<'a>(
        &'a mut self,
        functions: &'a [Function],
    ) -> impl Iterator<Item = (&'a Call, &'a mut Box<dyn Accumulator>)> {
        functions.iter().zip(&mut self.partials).filter_map(|(function, partial)| match function {
            Function::Aggregate(call, _) => Some((call, partial.total.as_mut()?)),
            Function::Lag { .. } => None,
        })
    }

    /// A row for each history: the number of dropped rows, each column as a list, and the totals.
    pub fn save(all: &mut [&mut History], functions: &[Function]) -> Result<Vec<ArrayRef>> {
        let dropped = UInt64Array::from_iter_values(all.iter().map(|it| it.rows.dropped as u64));
        let mut saved: Vec<ArrayRef> = vec![Arc::new(dropped)];
        let offsets = OffsetBuffer::from_lengths(all.iter().map(|history| history.len()));
        for values in concatenate(&all.iter().map(|it| &it.rows.columns).collect::<Vec<_>>())? {
            let item = Arc::new(Field::new_list_field(values.data_type().clone(), true));
            saved.push(Arc::new(ListArray::try_new(item, offsets.clone(), values, None)?));
        }
        let mut totals = vec![Vec::new(); all.len()];
        for (history, columns) in all.iter_mut().zip(&mut totals) {
            for (call, total) in history.totals(functions) {
                // Reading the state may reset an accumulator.
                let state = state_of(&mut **total)?;
                *total = call.function.create_accumulator()?;
                total.merge_batch(&state)?;
                columns.extend(state);
            }
        }
        saved.extend(concatenate(&totals)?);
        Ok(saved)
    }

    /// Fills a new history from a row that [`History::save`] has written.
    pub fn load(&mut self, saved: &[ArrayRef], row: usize, functions: &[Function]) -> Result<()> {
        self.rows.dropped = saved[0].as_primitive::<UInt64Type>().value(row) as usize;
        let (lists, mut totals) = saved[1..].split_at(self.rows.columns.len());
        let columns: Vec<_> = lists.iter().map(|list| list.as_list::<i32>().value(row)).collect();
        self.rows.columns = concatenate(&[&self.rows.columns, &columns])?;
        for (call, total) in self.totals(functions) {
            let state;
            (state, totals) = totals.split_at(call.function.state_fields()?.len());
            total.merge_batch(&slice(state, &(row..row + 1)))?;
        }
        Ok(())
    }
}
