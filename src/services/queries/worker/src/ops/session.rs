//! Aggregates over session windows. A session keeps accumulators, not rows.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch, TimestampMillisecondArray};
use arrow::compute::filter_record_batch;
use arrow::datatypes::DataType;
use datafusion_common::{HashMap, Result, ScalarValue};
use datafusion_expr::Accumulator;
use indexmap::IndexMap;

use super::aggregate::{Call, state_columns};
use super::keys::{Encoded, RowCodec};
use super::layout::{self, Layout};
use super::{BATCH_ROWS, Closing, Operator, Out, ROW_BYTES, batch, take, times};

/// What a column of the group is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    Key,
    Start,
    End,
    /// The last millisecond.
    Last,
}

type Key = Rc<[u8]>;

struct Session {
    start: i64,
    accumulators: Vec<Box<dyn Accumulator>>,
}

pub struct SessionAggregate {
    /// The columns of the group, which come first in the input, the state and the output.
    parts: Vec<Part>,
    start_column: usize,
    /// The column with the end.
    closing: Closing,
    codec: RowCodec,
    calls: Vec<Call>,
    /// The open sessions of each key, by their ends. They do not overlap.
    sessions: HashMap<Key, BTreeMap<i64, Session>>,
    ends: BTreeSet<(i64, Key)>,
}

/// Sessions that are being turned into a batch.
#[derive(Default)]
struct Collected {
    bounds: Vec<(Key, i64, i64)>,
    /// Column by column.
    values: Vec<Vec<ScalarValue>>,
}

impl Collected {
    fn add(&mut self, key: Key, start: i64, end: i64, values: Vec<ScalarValue>) {
        self.bounds.push((key, start, end));
        self.values.resize_with(values.len(), Vec::new);
        self.values.iter_mut().zip(values).for_each(|(column, value)| column.push(value));
    }

    fn finish(&mut self, parts: &[Part], codec: &RowCodec) -> Result<RecordBatch> {
        let Collected { bounds, values } = std::mem::take(self);
        let mut keys = codec.decode(bounds.iter().map(|(key, ..)| &**key))?.into_iter();
        let times = |time: fn(i64, i64) -> i64| -> Option<ArrayRef> {
            let times = bounds.iter().map(|(_, start, end)| time(*start, *end));
            Some(Arc::new(TimestampMillisecondArray::from_iter_values(times)))
        };
        let group = parts.iter().filter_map(|part| match part {
            Part::Key => keys.next(),
            Part::Start => times(|start, _| start),
            Part::End => times(|_, end| end),
            Part::Last => times(|_, end| end - 1),
        });
        let values = values.into_iter().map(ScalarValue::iter_to_array);
        batch(group.map(Ok).chain(values).collect::<Result<_>>()?, bounds.len())
    }
}

impl SessionAggregate {
    pub fn new(
        start_column: usize,
        closing: Closing,
        parts: Vec<Part>,
        types: &[DataType],
        calls: Vec<Call>,
    ) -> Result<SessionAggregate> {
        let keys = types.iter().zip(&parts).filter(|(_, part)| **part == Part::Key);
        let codec = RowCodec::new(keys.map(|(kind, _)| kind))?;
        let (sessions, ends) = Default::default();
        Ok(SessionAggregate { parts, start_column, closing, codec, calls, sessions, ends })
    }

    fn keys(&self, rows: &RecordBatch) -> Result<Encoded> {
        let keys = rows.columns().iter().zip(&self.parts).filter(|(_, part)| **part == Part::Key);
        self.codec.encode(&keys.map(|(column, _)| Arc::clone(column)).collect::<Vec<_>>())
    }

    /// The session that covers `start` to `end`, merged from all that touch that time.
    fn cover(&mut self, key: &[u8], mut start: i64, mut end: i64) -> Result<&mut Session> {
        let known = self.sessions.get_key_value(key).map(|(key, _)| Rc::clone(key));
        let key = known.unwrap_or_else(|| key.into());
        let open = self.sessions.entry(Rc::clone(&key)).or_default();
        let mut merged: Option<Vec<Box<dyn Accumulator>>> = None;
        while let Some((&old_end, _)) = open.range(start..).next().filter(|it| it.1.start <= end) {
            let Some(mut old) = open.remove(&old_end) else { break };
            self.ends.remove(&(old_end, Rc::clone(&key)));
            (start, end) = (start.min(old.start), end.max(old_end));
            let Some(merged) = &mut merged else {
                merged = Some(old.accumulators);
                continue;
            };
            for (merged, old) in merged.iter_mut().zip(&mut old.accumulators) {
                merge(&mut **merged, &old.state()?)?;
            }
        }
        let accumulators = merged.map_or_else(|| accumulators(&self.calls), Ok)?;
        self.ends.insert((end, key));
        Ok(open.entry(end).or_insert(Session { start, accumulators }))
    }
}

fn accumulators(calls: &[Call]) -> Result<Vec<Box<dyn Accumulator>>> {
    calls.iter().map(|call| call.function.create_accumulator()).collect()
}

fn merge(accumulator: &mut dyn Accumulator, state: &[ScalarValue]) -> Result<()> {
    accumulator.merge_batch(&state.iter().map(ScalarValue::to_array).collect::<Result<Vec<_>>>()?)
}

impl Operator for SessionAggregate {
    fn push(&mut self, _: usize, rows: &RecordBatch, _: &mut Out<'_>) -> Result<()> {
        let (starts, ends) = (times(rows, self.start_column), times(rows, self.closing.column));
        let keys = self.keys(rows)?;
        let mut by_key = IndexMap::<&[u8], Vec<u32>>::new();
        (0..rows.num_rows())
            .for_each(|row| by_key.entry(keys.row(row)).or_default().push(row as u32));
        // One copy puts the rows of each key side by side, so that accumulators take slices.
        let sorted = take(rows, by_key.values().flatten().copied().collect())?;
        let calls: Vec<_> = self.calls.iter().map(|it| (it.arguments.clone(), it.filter)).collect();
        let mut first = 0;
        for (key, indices) in by_key {
            let bounds = |row: &u32| (starts[*row as usize], ends[*row as usize]);
            let touch = |a: &u32, b: &u32| bounds(a).0 <= bounds(b).1 && bounds(b).0 <= bounds(a).1;
            for run in indices.chunk_by(touch) {
                let widen = |a: (i64, i64), b: (i64, i64)| (a.0.min(b.0), a.1.max(b.1));
                let (start, end) = run.iter().map(bounds).fold((i64::MAX, i64::MIN), widen);
                let session = self.cover(key, start, end)?;
                for (accumulator, (arguments, filter)) in
                    session.accumulators.iter_mut().zip(&calls)
                {
                    let slice = |column: usize| sorted.column(column).slice(first, run.len());
                    let mut values: Vec<ArrayRef> = arguments.clone().map(slice).collect();
                    if let Some(filter) = filter.map(slice) {
                        let all = batch(values, filter.len())?;
                        values = filter_record_batch(&all, filter.as_boolean())?.columns().to_vec();
                    }
                    accumulator.update_batch(&values)?;
                }
                first += run.len();
            }
        }
        Ok(())
    }

    fn advance(&mut self, watermarks: &[i64], out: &mut Out<'_>) -> Result<()> {
        let mut closed = Collected::default();
        while self.ends.first().is_some_and(|(end, _)| self.closing.is_closed(*end, watermarks[0]))
        {
            let Some((end, key)) = self.ends.pop_first() else { break };
            let Some(open) = self.sessions.get_mut(&key) else { continue };
            let Some(mut session) = open.remove(&end) else { continue };
            if open.is_empty() {
                self.sessions.remove(&key);
            }
            let values = session.accumulators.iter_mut().map(|it| it.evaluate());
            closed.add(key, session.start, end, values.collect::<Result<_>>()?);
            if closed.bounds.len() == BATCH_ROWS {
                out.rows.push(closed.finish(&self.parts, &self.codec)?);
            }
        }
        if !closed.bounds.is_empty() {
            out.rows.push(closed.finish(&self.parts, &self.codec)?);
        }
        Ok(())
    }

    fn bytes(&self) -> usize {
        self.ends.len() * ROW_BYTES
    }

    fn save(&mut self, write: &mut dyn FnMut(usize, RecordBatch) -> Result<()>) -> Result<()> {
        let mut saved = Collected::default();
        for (key, open) in &mut self.sessions {
            for (end, session) in open {
                let mut values = Vec::new();
                // An accumulator may hand its state over, so a new one takes it back.
                for (old, mut new) in
                    session.accumulators.iter_mut().zip(accumulators(&self.calls)?)
                {
                    let state = old.state()?;
                    merge(&mut *new, &state)?;
                    *old = new;
                    values.extend(state);
                }
                saved.add(Rc::clone(key), session.start, *end, values);
                if saved.bounds.len() == BATCH_ROWS {
                    write(0, saved.finish(&self.parts, &self.codec)?)?;
                }
            }
        }
        if saved.bounds.is_empty() {
            Ok(())
        } else {
            write(0, saved.finish(&self.parts, &self.codec)?)
        }
    }

    fn load(&mut self, _: usize, state: &RecordBatch) -> Result<()> {
        let (starts, ends) = (times(state, self.start_column), times(state, self.closing.column));
        let (keys, ranges) = (self.keys(state)?, state_columns(&self.calls, self.parts.len())?);
        for row in 0..state.num_rows() {
            let values = state.slice(row, 1);
            let session = self.cover(keys.row(row), starts[row], ends[row])?;
            for (accumulator, range) in session.accumulators.iter_mut().zip(&ranges) {
                accumulator.merge_batch(&values.columns()[range.clone()])?;
            }
        }
        Ok(())
    }

    fn layout(&self, part: layout::Part, inputs: &[Layout]) -> Result<Layout> {
        layout::of_groups(part, &inputs[0], self.parts.len(), &self.calls)
    }
}
