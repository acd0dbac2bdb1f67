//! Aggregates over tumbling and hopping windows.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Range;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch};
use arrow::datatypes::DataType;
use datafusion_common::Result;
use datafusion_expr::{EmitTo, GroupsAccumulator};
use datafusion_functions_aggregate_common::aggregate::groups_accumulator::GroupsAccumulatorAdapter;
use datafusion_physical_expr::PhysicalExpr;
use datafusion_physical_expr::aggregate::AggregateFunctionExpr;
use indexmap::IndexSet;

use super::keys::RowCodec;
use super::layout::{self, Layout, Part};
use super::{Closing, Operator, Out, ROW_BYTES, batch, next_batch};

/// An aggregate function, and the columns that it takes.
#[derive(Clone)]
pub struct Call {
    pub function: Arc<AggregateFunctionExpr>,
    pub arguments: Range<usize>,
    pub filter: Option<usize>,
    /// The expression in the column `filter`.
    pub condition: Option<Arc<dyn PhysicalExpr>>,
}

/// The columns of each call's intermediate state, if they begin at `first`.
pub fn state_columns(calls: &[Call], mut first: usize) -> Result<Vec<Range<usize>>> {
    let columns = |call: &Call| {
        let columns = first..first + call.function.state_fields()?.len();
        first = columns.end;
        Ok(columns)
    };
    calls.iter().map(columns).collect()
}

pub struct WindowAggregate {
    closing: Closing,
    /// How many columns make a group. They come first in the input, the state and the output.
    width: usize,
    codec: RowCodec,
    calls: Vec<Call>,
    windows: BTreeMap<i64, Groups>,
}

/// The groups of one window.
struct Groups {
    keys: IndexSet<Box<[u8]>, datafusion_common::hash_utils::RandomState>,
    key_bytes: usize,
    accumulators: Vec<Box<dyn GroupsAccumulator>>,
}

fn accumulators(calls: &[Call]) -> Result<Vec<Box<dyn GroupsAccumulator>>> {
    let accumulator = |call: &Call| -> Result<Box<dyn GroupsAccumulator>> {
        let function = Arc::clone(&call.function);
        if function.groups_accumulator_supported() {
            return function.create_groups_accumulator();
        }
        Ok(Box::new(GroupsAccumulatorAdapter::new(move || function.create_accumulator())))
    };
    calls.iter().map(accumulator).collect()
}

impl Groups {
    /// The group of each row.
    fn find(&mut self, codec: &RowCodec, keys: &[ArrayRef]) -> Result<Vec<usize>> {
        let encoded = codec.encode(keys)?;
        let group = |row| {
            let key = encoded.row(row);
            self.keys.get_index_of(key).unwrap_or_else(|| {
                self.key_bytes += key.len();
                self.keys.insert_full(key.into()).0
            })
        };
        Ok((0..keys[0].len()).map(group).collect())
    }

    fn key_columns(&self, codec: &RowCodec) -> Result<Vec<ArrayRef>> {
        codec.decode(self.keys.iter().map(|key| &**key))
    }
}

impl WindowAggregate {
    pub fn new(closing: Closing, keys: &[DataType], calls: Vec<Call>) -> Result<WindowAggregate> {
        let (width, codec) = (keys.len(), RowCodec::new(keys)?);
        Ok(WindowAggregate { closing, width, codec, calls, windows: BTreeMap::new() })
    }

    /// Calls `update` for each window and call, with the rows, their groups and the number of groups.
    fn update(
        &mut self,
        rows: &RecordBatch,
        update: impl Fn(
            &mut dyn GroupsAccumulator,
            usize,
            &Call,
            &[ArrayRef],
            &[usize],
            usize,
        ) -> Result<()>,
    ) -> Result<()> {
        for (time, rows) in self.closing.split(rows)? {
            let window = match self.windows.entry(time) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => entry.insert(Groups {
                    keys: IndexSet::default(),
                    key_bytes: 0,
                    accumulators: accumulators(&self.calls)?,
                }),
            };
            let groups = window.find(&self.codec, &rows.columns()[..self.width])?;
            for (at, accumulator) in window.accumulators.iter_mut().enumerate() {
                let (call, count) = (&self.calls[at], window.keys.len());
                update(&mut **accumulator, at, call, rows.columns(), &groups, count)?;
            }
        }
        Ok(())
    }
}

impl Operator for WindowAggregate {
    fn push(&mut self, _: usize, rows: &RecordBatch, _: &mut Out<'_>) -> Result<()> {
        self.update(rows, |accumulator, _, call, columns, groups, count| {
            let filter = call.filter.map(|column| columns[column].as_boolean());
            accumulator.update_batch(&columns[call.arguments.clone()], groups, filter, count)
        })
    }

    fn advance(&mut self, watermarks: &[i64], out: &mut Out<'_>) -> Result<()> {
        while let Some(mut window) = self.closing.pop(&mut self.windows, watermarks[0]) {
            let mut columns = window.key_columns(&self.codec)?;
            for accumulator in &mut window.accumulators {
                columns.push(accumulator.evaluate(EmitTo::All)?);
            }
            out.rows.push(batch(columns, window.keys.len())?);
        }
        Ok(())
    }

    fn bytes(&self) -> usize {
        let bytes = |window: &Groups| {
            let accumulators: usize = window.accumulators.iter().map(|it| it.size()).sum();
            window.keys.len() * ROW_BYTES + window.key_bytes + accumulators
        };
        self.windows.values().map(bytes).sum()
    }

    fn save(&mut self, write: &mut dyn FnMut(usize, RecordBatch) -> Result<()>) -> Result<()> {
        for window in self.windows.values_mut() {
            let mut states = Vec::new();
            let groups: Vec<usize> = (0..window.keys.len()).collect();
            // An accumulator hands its state over, so a new one takes it back.
            for (old, mut new) in window.accumulators.iter_mut().zip(accumulators(&self.calls)?) {
                let state = old.state(EmitTo::All)?;
                new.merge_batch(&state, &groups, groups.len())?;
                *old = new;
                states.extend(state);
            }
            let (mut keys, mut first) = (window.keys.iter().map(|key| &**key), 0);
            while let Some(keys) = next_batch(&mut keys, |key| key.len()) {
                let mut columns = self.codec.decode(keys.iter().copied())?;
                columns.extend(states.iter().map(|state| state.slice(first, keys.len())));
                write(0, batch(columns, keys.len())?)?;
                first += keys.len();
            }
        }
        Ok(())
    }

    fn load(&mut self, _: usize, state: &RecordBatch) -> Result<()> {
        let ranges = state_columns(&self.calls, self.width)?;
        self.update(state, |accumulator, at, _, columns, groups, count| {
            accumulator.merge_batch(&columns[ranges[at].clone()], groups, count)
        })
    }

    fn layout(&self, part: Part, inputs: &[Layout]) -> Result<Layout> {
        layout::of_groups(part, &inputs[0], self.width, &self.calls)
    }
}
