//! Joins rows whose times are within an interval. A pair is emitted when its second row arrives; a
//! row of an outer join without a partner, when none can arrive any more.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, RecordBatch, new_null_array};
use arrow::compute::filter_record_batch;
use arrow::datatypes::DataType;
use datafusion_common::{HashMap, Result};

use super::calc::Calc;
use super::keys::RowCodec;
use super::layout::{self, Layout, Part};
use super::{BATCH_ROWS, Operator, Out, ROW_BYTES, batch, next_batch, take, times};

type Key = Rc<[u8]>;

struct Kept {
    time: i64,
    row: Box<[u8]>,
    is_matched: bool,
}

/// One input, with its rows that can still match.
pub struct Side {
    /// The columns that are passed on. The keys follow in the input and the state.
    types: Vec<DataType>,
    row_codec: RowCodec,
    key_codec: RowCodec,
    time_column: usize,
    /// A row's partners have its time plus from the first to the second.
    reach: (i64, i64),
    /// A row expires when the other side's watermark has reached its time plus this.
    kept_for: i64,
    is_outer: bool,
    /// In the order of their times.
    rows: HashMap<Key, VecDeque<Kept>>,
    expiries: BinaryHeap<Reverse<(i64, Key)>>,
    /// Of the rows and their keys.
    bytes: usize,
}

impl Side {
    pub fn new(
        (types, keys): (&[DataType], &[DataType]),
        time_column: usize,
        reach: (i64, i64),
        kept_for: i64,
        is_outer: bool,
    ) -> Result<Side> {
        Ok(Side {
            types: types.to_vec(),
            row_codec: RowCodec::new(types)?,
            key_codec: RowCodec::new(keys)?,
            time_column,
            reach,
            kept_for,
            is_outer,
            rows: HashMap::default(),
            expiries: BinaryHeap::new(),
            bytes: 0,
        })
    }

    fn keep(&mut self, rows: &RecordBatch, is_matched: impl Fn(usize) -> bool) -> Result<()> {
        let (passed, keys) = rows.columns().split_at(self.types.len());
        let (encoded, keys) = (self.row_codec.encode(passed)?, self.key_codec.encode(keys)?);
        for (row, &time) in times(rows, self.time_column).iter().enumerate() {
            let known = self.rows.get_key_value(keys.row(row)).map(|(key, _)| Rc::clone(key));
            let key = known.unwrap_or_else(|| keys.row(row).into());
            self.bytes += key.len() + encoded.row(row).len();
            self.expiries.push(Reverse((time, Rc::clone(&key))));
            let kept = self.rows.entry(key).or_insert_with(|| VecDeque::with_capacity(1));
            let new = Kept { time, row: encoded.row(row).into(), is_matched: is_matched(row) };
            kept.insert(kept.partition_point(|it| it.time <= time), new);
        }
        Ok(())
    }

    fn pop_expired(&mut self, watermark: i64) -> Option<Kept> {
        self.expiries.peek().filter(|Reverse((time, _))| time + self.kept_for <= watermark)?;
        let Reverse((_, key)) = self.expiries.pop()?;
        let kept = self.rows.get_mut(&key)?;
        let first = kept.pop_front()?;
        self.bytes -= key.len() + first.row.len();
        if kept.is_empty() {
            self.rows.remove(&key);
        }
        Some(first)
    }
}

pub struct IntervalJoin {
    sides: Vec<Side>,
    filter: Option<Calc>,
    matches_nulls: bool,
}

/// A row that has arrived, its key, and the index of a partner among the kept rows with that key.
type Pair<'a> = (u32, &'a [u8], usize);

/// The columns of `side` and of the other side, in the order of the output.
fn joined(
    side: usize,
    own: Vec<ArrayRef>,
    other: Vec<ArrayRef>,
    rows: usize,
) -> Result<RecordBatch> {
    batch(if side == 0 { [own, other] } else { [other, own] }.concat(), rows)
}

impl IntervalJoin {
    pub fn new(sides: Vec<Side>, filter: Option<Calc>, matches_nulls: bool) -> IntervalJoin {
        IntervalJoin { sides, filter, matches_nulls }
    }

    /// Emits the pairs that pass the filter, and marks their rows.
    fn emit(
        &mut self,
        side: usize,
        (passed, is_matched): (&RecordBatch, &mut [bool]),
        pairs: &[Pair<'_>],
        out: &mut Out<'_>,
    ) -> Result<()> {
        let other = &mut self.sides[1 - side];
        let own = take(passed, pairs.iter().map(|pair| pair.0).collect())?;
        let partners = pairs.iter().map(|(_, key, index)| &*other.rows[*key][*index].row);
        let partners = other.row_codec.decode(partners)?;
        let rows = joined(side, own.columns().to_vec(), partners, pairs.len())?;
        let passing = match &self.filter {
            Some(filter) => filter.passing(&rows, out.outbox)?,
            None => vec![true; pairs.len()].into(),
        };
        for (row, key, index) in passing.values().set_indices().map(|at| pairs[at]) {
            is_matched[row as usize] = true;
            if other.is_outer
                && let Some(kept) = other.rows.get_mut(key)
            {
                kept[index].is_matched = true;
            }
        }
        out.rows.push(filter_record_batch(&rows, &passing)?);
        Ok(())
    }
}

impl Operator for IntervalJoin {
    fn push(&mut self, side: usize, rows: &RecordBatch, out: &mut Out<'_>) -> Result<()> {
        let own = &self.sides[side];
        let (passed, key_columns) = rows.columns().split_at(own.types.len());
        let passed = batch(passed.to_vec(), rows.num_rows())?;
        let (keys, (from, to)) = (own.key_codec.encode(key_columns)?, own.reach);
        let (mut pairs, mut is_matched) = (Vec::new(), vec![false; rows.num_rows()]);
        for (row, time) in times(rows, own.time_column).iter().enumerate() {
            if !self.matches_nulls && key_columns.iter().any(|column| column.is_null(row)) {
                continue;
            }
            let Some(kept) = self.sides[1 - side].rows.get(keys.row(row)) else { continue };
            let first = kept.partition_point(|it| it.time < time + from);
            for index in first..kept.partition_point(|it| it.time <= time + to) {
                pairs.push((row as u32, keys.row(row), index));
                if pairs.len() == BATCH_ROWS {
                    self.emit(side, (&passed, &mut is_matched), &pairs, out)?;
                    pairs.clear();
                }
            }
        }
        if !pairs.is_empty() {
            self.emit(side, (&passed, &mut is_matched), &pairs, out)?;
        }
        self.sides[side].keep(rows, |row| is_matched[row])
    }

    fn advance(&mut self, watermarks: &[i64], out: &mut Out<'_>) -> Result<()> {
        for side in 0..2 {
            let own = &mut self.sides[side];
            let is_outer = own.is_outer;
            let expired = std::iter::from_fn(|| own.pop_expired(watermarks[1 - side]));
            let alone: Vec<Kept> = expired.filter(|kept| is_outer && !kept.is_matched).collect();
            let mut alone = alone.into_iter();
            while let Some(alone) = next_batch(&mut alone, |kept| kept.row.len()) {
                let own = self.sides[side].row_codec.decode(alone.iter().map(|it| &*it.row))?;
                let nulls = self.sides[1 - side].types.iter();
                let nulls = nulls.map(|kind| new_null_array(kind, alone.len())).collect();
                out.rows.push(joined(side, own, nulls, alone.len())?);
            }
        }
        Ok(())
    }

    fn bytes(&self) -> usize {
        self.sides.iter().map(|side| side.expiries.len() * ROW_BYTES + side.bytes).sum()
    }

    fn save(&mut self, write: &mut dyn FnMut(usize, RecordBatch) -> Result<()>) -> Result<()> {
        for (at, side) in self.sides.iter().enumerate() {
            let mut all =
                side.rows.iter().flat_map(|(key, kept)| kept.iter().map(move |it| (key, it)));
            while let Some(rows) = next_batch(&mut all, |(_, kept)| kept.row.len()) {
                let mut columns = side.row_codec.decode(rows.iter().map(|(_, it)| &*it.row))?;
                columns.extend(side.key_codec.decode(rows.iter().map(|(key, _)| &***key))?);
                let is_matched: BooleanArray = rows.iter().map(|(_, it)| it.is_matched).collect();
                columns.push(Arc::new(is_matched));
                write(at, batch(columns, rows.len())?)?;
            }
        }
        Ok(())
    }

    fn load(&mut self, side: usize, state: &RecordBatch) -> Result<()> {
        let mut rows = state.clone();
        let is_matched = rows.remove_column(state.num_columns() - 1);
        self.sides[side].keep(&rows, |row| is_matched.as_boolean().value(row))
    }

    fn layout(&self, part: Part, inputs: &[Layout]) -> Result<Layout> {
        Ok(match part {
            Part::Input(side) => inputs[side].clone(),
            Part::State(side) => {
                [inputs[side].clone(), layout::values([DataType::Boolean])].concat()
            }
        })
    }
}
