//! The operators of a query, and the graph that passes rows and watermarks through them.
//!
//! Columns are known by position. A watermark is a Unix time in milliseconds; `i64::MIN` is none yet,
//! and `i64::MAX` the end of a bounded input.

pub mod aggregate;
pub mod calc;
pub mod join;
mod keys;
pub mod layout;
pub mod lookup;
pub mod over;
pub mod rank;
pub mod session;
pub mod unnest;
pub mod window;
pub mod zone;

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, AsArray, BooleanArray, RecordBatch, RecordBatchOptions, UInt32Array,
};
use arrow::compute::{filter_record_batch, take_record_batch};
use arrow::datatypes::{Field, Schema, TimestampMillisecondType};
use datafusion_common::{Result, exec_err};

use self::calc::Calc;
use self::layout::{Layout, Part};
use self::lookup::Lookup;
use self::unnest::Unnest;
use self::window::Assign;
use self::zone::LocalTime;
use crate::input::{Clock, Decoded, Watermarks};
use crate::output::{Encoder, Outbox};

/// The most rows that operators put into one batch, where they have the choice.
pub const BATCH_ROWS: usize = 8_192;

/// The same in bytes, for rows that are copied out of the state.
const BATCH_BYTES: usize = 1 << 20;

/// The typical memory of a row or session in an operator's state, beside large values.
const ROW_BYTES: usize = 200;

/// An operator with state. The same input always gives it the same state, which is why a journal of
/// its input can stand for a copy.
pub trait Operator {
    /// Takes rows of one input. None of them is late.
    fn push(&mut self, side: usize, rows: &RecordBatch, out: &mut Out<'_>) -> Result<()>;

    /// Emits and forgets what the inputs' watermarks have closed.
    fn advance(&mut self, watermarks: &[i64], out: &mut Out<'_>) -> Result<()>;

    /// Estimates the memory of the state that waits for the watermark.
    fn bytes(&self) -> usize;

    /// Writes the state as batches, each for one side.
    fn save(&mut self, write: &mut dyn FnMut(usize, RecordBatch) -> Result<()>) -> Result<()>;

    /// Adds a batch that `save` has written.
    fn load(&mut self, side: usize, state: &RecordBatch) -> Result<()>;

    /// The columns of a part of its checkpoints. `inputs` has the columns of each side.
    fn layout(&self, part: Part, inputs: &[Layout]) -> Result<Layout>;
}

/// Where an operator puts its rows, and those that it has failed on.
pub struct Out<'a> {
    pub rows: Vec<RecordBatch>,
    pub outbox: &'a mut Outbox,
}

/// Takes each batch of a step that multiplies rows, so that they are never all in memory.
pub type Emit<'a> = &'a mut dyn FnMut(RecordBatch, &mut Outbox) -> Result<()>;

/// A time column, whose value closes when the watermark has reached it plus `after`.
#[derive(Clone, Copy, Debug)]
pub struct Closing {
    pub column: usize,
    pub after: i64,
    /// Set if the column, and so the watermark that its operator gets, is in local time.
    pub local: Option<LocalTime>,
}

impl Closing {
    pub fn is_closed(self, time: i64, watermark: i64) -> bool {
        time + self.after <= watermark
    }

    /// Removes the first of `windows` if it is closed.
    pub fn pop<T>(self, windows: &mut BTreeMap<i64, T>, watermark: i64) -> Option<T> {
        let first = windows.first_entry().filter(|it| self.is_closed(*it.key(), watermark))?;
        Some(first.remove())
    }

    /// The rows for each value of the column, in their order.
    pub fn split(self, rows: &RecordBatch) -> Result<Vec<(i64, RecordBatch)>> {
        let times = times(rows, self.column);
        if times.iter().all(|time| *time == times[0]) {
            return Ok(times.first().map(|time| (*time, rows.clone())).into_iter().collect());
        }
        let mut indices = BTreeMap::<i64, Vec<u32>>::new();
        times.iter().zip(0..).for_each(|(time, row)| indices.entry(*time).or_default().push(row));
        indices.into_iter().map(|(time, indices)| Ok((time, take(rows, indices)?))).collect()
    }

    fn without_late(self, rows: RecordBatch, watermark: i64) -> Result<RecordBatch> {
        let is_open = times(&rows, self.column).iter().map(|it| !self.is_closed(*it, watermark));
        if is_open.clone().all(|is_open| is_open) {
            return Ok(rows);
        }
        Ok(filter_record_batch(&rows, &is_open.collect::<BooleanArray>())?)
    }
}

pub fn batch(columns: Vec<ArrayRef>, rows: usize) -> Result<RecordBatch> {
    let fields = columns.iter().map(|column| Field::new("", column.data_type().clone(), true));
    let schema = Arc::new(Schema::new(fields.collect::<Vec<_>>()));
    let options = RecordBatchOptions::new().with_row_count(Some(rows));
    Ok(RecordBatch::try_new_with_options(schema, columns, &options)?)
}

pub fn take(rows: &RecordBatch, indices: Vec<u32>) -> Result<RecordBatch> {
    match rows.num_columns() {
        0 => batch(Vec::new(), indices.len()),
        _ => Ok(take_record_batch(rows, &UInt32Array::from(indices))?),
    }
}

/// The next batch of `rows`, which have this `size`; `None` at their end.
fn next_batch<T>(rows: impl Iterator<Item = T>, size: impl Fn(&T) -> usize) -> Option<Vec<T>> {
    let (mut taken, mut bytes) = (Vec::new(), 0);
    for row in rows {
        bytes += size(&row);
        taken.push(row);
        if taken.len() == BATCH_ROWS || bytes >= BATCH_BYTES {
            break;
        }
    }
    (!taken.is_empty()).then_some(taken)
}

/// The bytes of the values in `rows`.
pub fn size_of_rows(rows: &RecordBatch) -> usize {
    rows.columns().iter().flat_map(|it| it.to_data().get_slice_memory_size()).sum()
}

/// The values of a time column, which has no nulls.
pub fn times(rows: &RecordBatch, column: usize) -> &[i64] {
    rows.column(column).as_primitive::<TimestampMillisecondType>().values()
}

/// What a node does with the rows of its inputs.
pub enum Step {
    Read { input: usize, clock: Clock, columns: Vec<usize>, is_timed: bool },
    Calc(Calc),
    Assign(Assign),
    Unnest(Unnest),
    Lookup(Lookup),
    Union,
    Hold(Held),
    Write { output: usize, encoder: Encoder },
}

/// An operator, with a time column and a watermark for each input.
pub struct Held {
    pub operator: Box<dyn Operator>,
    pub watermarks: Vec<i64>,
    closings: Vec<Closing>,
}

impl Step {
    pub fn hold(operator: impl Operator + 'static, closings: Vec<Closing>) -> Step {
        let watermarks = vec![i64::MIN; closings.len()];
        Step::Hold(Held { operator: Box::new(operator), watermarks, closings })
    }
}

/// Is told what changes the state of operators.
pub trait Journal {
    /// `rows` enter an operator whose inputs have `watermarks`.
    fn record(&mut self, node: usize, side: usize, watermarks: &[i64], rows: &RecordBatch);
}

struct Node {
    step: Step,
    inputs: Vec<usize>,
    /// How many nodes are between it and the one that takes its rows, and which side it is there.
    consumer: Option<(usize, usize)>,
    /// How many operators with state come before it.
    held_index: usize,
    watermark: i64,
}

/// The nodes of all statements. Each comes after its inputs, and is the input of one node at most.
#[derive(Default)]
pub struct Graph {
    nodes: Vec<Node>,
}

impl Graph {
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    pub fn add(&mut self, step: Step, inputs: Vec<usize>) {
        for (side, input) in inputs.iter().enumerate() {
            self.nodes[*input].consumer = Some((self.nodes.len() - input - 1, side));
        }
        let held_index = self.held().count();
        self.nodes.push(Node { step, inputs, consumer: None, held_index, watermark: i64::MIN });
    }

    pub fn is_stateful(&self) -> bool {
        self.nodes.iter().any(|node| matches!(node.step, Step::Hold(_)))
    }

    /// Estimates the memory of the state that waits for watermarks.
    pub fn state_bytes(&self) -> usize {
        let bytes = |node: &Node| match &node.step {
            Step::Hold(held) => held.operator.bytes(),
            _ => 0,
        };
        self.nodes.iter().map(bytes).sum()
    }

    /// The most rows that one row becomes before an operator takes them.
    pub fn expansion(&self) -> usize {
        let windows = self.nodes.iter().map(|node| match &node.step {
            Step::Assign(assign) => assign.window.windows_per_row() as usize,
            _ => 1,
        });
        windows.max().unwrap_or(1)
    }

    /// The operators with state. Checkpoints know them by their index here.
    pub fn held(&mut self) -> impl Iterator<Item = &mut Held> {
        self.nodes.iter_mut().filter_map(|node| match &mut node.step {
            Step::Hold(held) => Some(held),
            _ => None,
        })
    }

    /// The layouts of each operator with state, for all parts that it can have.
    pub fn layouts(&self) -> Result<Vec<BTreeMap<Part, Layout>>> {
        let columns = |input: &usize| match &self.nodes[*input].step {
            Step::Calc(projection) => Ok(layout::values(projection.types()?)),
            _ => exec_err!("an operator's input is not a projection"),
        };
        let mut all = Vec::new();
        for node in &self.nodes {
            let Step::Hold(Held { operator, .. }) = &node.step else { continue };
            let inputs = node.inputs.iter().map(columns).collect::<Result<Vec<_>>>()?;
            let parts = (0..inputs.len()).map(Part::Input).chain([0, 1].map(Part::State));
            let layouts = parts.map(|part| Ok((part, operator.layout(part, &inputs)?)));
            all.push(layouts.collect::<Result<_>>()?);
        }
        Ok(all)
    }

    pub fn held_at(&mut self, index: usize) -> Result<&mut Held> {
        self.held().nth(index).map_or_else(|| exec_err!("the query has no operator {index}"), Ok)
    }

    /// Passes the rows of one input through all nodes, and then the watermarks of all inputs.
    pub fn run(
        &mut self,
        arrived: Option<(usize, &Decoded)>,
        watermarks: &[Watermarks],
        journal: &mut dyn Journal,
        outbox: &mut Outbox,
    ) -> Result<()> {
        for at in 0..self.nodes.len() {
            let (before, rest) = self.nodes.split_at_mut(at);
            let Node { step, inputs, watermark, .. } = &mut rest[0];
            let mut marks: Vec<i64> = inputs.iter().map(|input| before[*input].watermark).collect();
            *watermark = marks.iter().copied().min().unwrap_or(i64::MIN);
            let mut out = Out { rows: Vec::new(), outbox };
            if let Step::Read { input, clock, columns, is_timed } = step {
                *watermark = watermarks[*input].of(*clock);
                let decoded =
                    arrived.filter(|(from, rows)| from == input && rows.is_for(*is_timed));
                out.rows.extend(decoded.map(|(_, it)| it.project(columns)).transpose()?);
            }
            if let Step::Hold(held) = step {
                for (mark, closing) in marks.iter_mut().zip(&held.closings) {
                    *mark = closing.local.map_or(*mark, |local| local.watermark(*mark));
                }
                held.operator.advance(&marks, &mut out)?;
                held.watermarks = marks;
            }
            for rows in out.rows {
                deliver(rest[0].consumer, &mut rest[1..], rows, journal, outbox)?;
            }
        }
        Ok(())
    }
}

/// Passes a node's `rows` to its `consumer` among the `later` nodes, and on as far as they get.
fn deliver(
    consumer: Option<(usize, usize)>,
    later: &mut [Node],
    rows: RecordBatch,
    journal: &mut dyn Journal,
    outbox: &mut Outbox,
) -> Result<()> {
    let Some((at, side)) = consumer.filter(|_| rows.num_rows() > 0) else { return Ok(()) };
    let (nodes, later) = later.split_at_mut(at + 1);
    let Node { step, consumer, held_index, .. } = &mut nodes[at];
    let emit = &mut |rows, outbox: &mut Outbox| deliver(*consumer, later, rows, journal, outbox);
    let mut out = Out { rows: Vec::new(), outbox };
    match step {
        Step::Read { .. } | Step::Union => out.rows.push(rows),
        Step::Calc(calc) => calc.run(&rows, &mut out)?,
        Step::Assign(assign) => assign.run(&rows, out.outbox, emit)?,
        Step::Unnest(unnest) => unnest.run(&rows, out.outbox, emit)?,
        Step::Lookup(lookup) => lookup.run(&rows, out.outbox, emit)?,
        Step::Write { output, encoder } => encoder.write(*output, &rows, out.outbox)?,
        Step::Hold(held) => {
            // Their input has reported the late ones.
            let rows = held.closings[side].without_late(rows, held.watermarks[side])?;
            if rows.num_rows() > 0 {
                journal.record(*held_index, side, &held.watermarks, &rows);
                held.operator.push(side, &rows, &mut out)?;
            }
        }
    }
    out.rows.into_iter().try_for_each(|rows| deliver(*consumer, later, rows, journal, outbox))
}
