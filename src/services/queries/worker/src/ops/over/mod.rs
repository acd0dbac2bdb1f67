//! `LAG` and `OVER` aggregates. A row waits for the watermark, so that each key's rows are evaluated
//! in the order of their times, and then of their arrival.

mod history;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use arrow::array::RecordBatch;
use arrow::datatypes::{DataType, Schema};
use datafusion_common::{HashMap, Result, ScalarValue};
use indexmap::IndexMap;
use isthmus_query_protocol::Format;

use self::history::History;
use super::aggregate::Call;
use super::keys::RowCodec;
use super::layout::{self, Layout, Part};
use super::{BATCH_ROWS, Closing, Operator, Out, ROW_BYTES, batch, next_batch, take, times};
use crate::output::Encoder;
use crate::problem;

/// The two parts of a checkpoint.
const PENDING: usize = 0;
const HISTORIES: usize = 1;

type Key = Rc<[u8]>;

/// Column numbers refer to a key's history, whose first column is the time.
pub enum Function {
    Lag { column: usize, offset: usize, default: usize },
    Aggregate(Call, Frame),
}

/// The rows that an aggregate covers, up to the current one.
#[derive(Clone, Copy)]
pub enum Frame {
    /// This many preceding rows.
    Rows(usize),
    /// This many preceding milliseconds, and all peers: rows with the current row's time.
    Range(i64),
    Unbounded {
        has_peers: bool,
    },
}

pub struct Over {
    closing: Closing,
    /// How many columns are passed on. Those of the key and of the history follow.
    width: usize,
    key_width: usize,
    history_types: Vec<DataType>,
    row_codec: RowCodec,
    key_codec: RowCodec,
    functions: Vec<Function>,
    /// A key's history is dropped after this many milliseconds without a row.
    retention: i64,
    /// For the rows that it rejects.
    encoder: Encoder,
    /// By time and sequence number.
    pending: BTreeMap<(i64, u64), Box<[u8]>>,
    pending_bytes: usize,
    sequence: u64,
    histories: HashMap<Key, History>,
    last_times: BTreeSet<(i64, Key)>,
}

impl Over {
    /// `types` are those of all input columns.
    pub fn new(
        closing: Closing,
        passed: &Schema,
        types: &[DataType],
        key_width: usize,
        functions: Vec<Function>,
        ttl_ms: i64,
    ) -> Result<Over> {
        let width = passed.fields().len();
        let (keys, history) = types[width..].split_at(key_width);
        let retention = functions.iter().map(|function| match function {
            Function::Aggregate(_, Frame::Range(ms)) => *ms,
            _ => ttl_ms,
        });
        Ok(Over {
            closing,
            width,
            key_width,
            history_types: history.to_vec(),
            row_codec: RowCodec::new(types)?,
            key_codec: RowCodec::new(keys)?,
            retention: retention.max().unwrap_or(0),
            functions,
            encoder: Encoder::new(passed, None, Format::Json, None),
            pending: BTreeMap::new(),
            pending_bytes: 0,
            sequence: 0,
            histories: HashMap::default(),
            last_times: BTreeSet::new(),
        })
    }

    fn add_pending(&mut self, rows: &RecordBatch) -> Result<()> {
        let encoded = self.row_codec.encode(rows.columns())?;
        for (row, time) in times(rows, self.closing.column).iter().enumerate() {
            self.pending.insert((*time, self.sequence), encoded.row(row).into());
            self.pending_bytes += encoded.row(row).len();
            self.sequence += 1;
        }
        Ok(())
    }

    /// The next batch of rows that the watermark has passed. Peers stay in one batch.
    fn pop_closed(&mut self, watermark: i64) -> Result<Option<RecordBatch>> {
        let (mut rows, mut last) = (Vec::new(), i64::MIN);
        while let Some(first) = self.pending.first_entry()
            && self.closing.is_closed(first.key().0, watermark)
            && (rows.len() < BATCH_ROWS || first.key().0 == last)
        {
            last = first.key().0;
            self.pending_bytes -= first.get().len();
            rows.push(first.remove());
        }
        let decode = || batch(self.row_codec.decode(rows.iter().map(|row| &**row))?, rows.len());
        (!rows.is_empty()).then(decode).transpose()
    }

    /// Removes the history that a row at `time` continues. It may have expired within a batch.
    fn take_history(&mut self, key: &[u8], time: i64) -> Result<(Key, History)> {
        if let Some((key, history)) = self.histories.remove_entry(key) {
            self.last_times.remove(&(history.last_time(), Rc::clone(&key)));
            if time - history.last_time() <= self.retention {
                return Ok((key, history));
            }
        }
        Ok((key.into(), History::new(&self.history_types, &self.functions)?))
    }

    fn put_history(&mut self, key: Key, history: History) {
        self.last_times.insert((history.last_time(), Rc::clone(&key)));
        self.histories.insert(key, history);
    }

    fn emit(&mut self, rows: &RecordBatch, out: &mut Out<'_>) -> Result<()> {
        let (passed, rest) = rows.columns().split_at(self.width);
        let (keys, kept) = rest.split_at(self.key_width);
        let (keys, times) = (self.key_codec.encode(keys)?, times(rows, self.closing.column));
        let (count, retention) = (rows.num_rows(), self.retention);
        let mut by_key = IndexMap::<&[u8], Vec<u32>>::new();
        (0..count).for_each(|row| by_key.entry(keys.row(row)).or_default().push(row as u32));
        let grouped = by_key.values().flatten().copied().collect();
        let grouped = take(&batch(kept.to_vec(), count)?, grouped)?;

        let mut values = vec![vec![ScalarValue::Null; count]; self.functions.len()];
        let (mut first, mut failed) = (0, BTreeMap::new());
        for (key, indices) in by_key {
            let time = |row: &u32| times[*row as usize];
            for run in indices.chunk_by(|a, b| time(b) - time(a) <= retention) {
                let (key, mut history) = self.take_history(key, time(&run[0]))?;
                let new = grouped.slice(first, run.len());
                history.extend(
                    new.columns(),
                    &self.functions,
                    |function, row, value| match value {
                        Ok(value) => values[function][run[row] as usize] = value.clone(),
                        Err(error) => _ = failed.insert(run[row], problem::text(error)),
                    },
                )?;
                self.put_history(key, history);
                first += run.len();
            }
        }

        let mut passed = batch(passed.to_vec(), count)?;
        let is_good = |row: &u32| !failed.contains_key(row);
        if !failed.is_empty() {
            for (row, error) in &failed {
                self.encoder.reject(&passed.slice(*row as usize, 1), error, out.outbox);
            }
            passed = take(&passed, (0..count as u32).filter(is_good).collect())?;
        }
        if passed.num_rows() > 0 {
            let mut columns = passed.columns().to_vec();
            for values in values {
                let good = values.into_iter().zip(0..).filter(|(_, row)| is_good(row));
                columns.push(ScalarValue::iter_to_array(good.map(|(value, _)| value))?);
            }
            out.rows.push(batch(columns, passed.num_rows())?);
        }
        Ok(())
    }
}

impl Operator for Over {
    fn push(&mut self, _: usize, rows: &RecordBatch, _: &mut Out<'_>) -> Result<()> {
        self.add_pending(rows)
    }

    fn advance(&mut self, watermarks: &[i64], out: &mut Out<'_>) -> Result<()> {
        while let Some(rows) = self.pop_closed(watermarks[0])? {
            self.emit(&rows, out)?;
        }
        while let Some((time, key)) = self.last_times.first()
            && self.closing.is_closed(*time, watermarks[0].saturating_sub(self.retention))
        {
            self.histories.remove(key);
            self.last_times.pop_first();
        }
        Ok(())
    }

    fn bytes(&self) -> usize {
        self.pending.len() * ROW_BYTES + self.pending_bytes
    }

    fn save(&mut self, write: &mut dyn FnMut(usize, RecordBatch) -> Result<()>) -> Result<()> {
        let mut pending = self.pending.values().map(|row| &**row);
        while let Some(rows) = next_batch(&mut pending, |row| row.len()) {
            write(PENDING, batch(self.row_codec.decode(rows.iter().copied())?, rows.len())?)?;
        }
        let mut all = self.histories.iter_mut();
        while all.len() > 0 {
            let (mut keys, mut histories, mut rows) = (Vec::new(), Vec::new(), 0);
            while rows < BATCH_ROWS
                && let Some((key, history)) = all.next()
            {
                rows += history.len();
                keys.push(&**key);
                histories.push(history);
            }
            let mut columns = self.key_codec.decode(keys)?;
            columns.extend(History::save(&mut histories, &self.functions)?);
            write(HISTORIES, batch(columns, histories.len())?)?;
        }
        Ok(())
    }

    fn load(&mut self, part: usize, state: &RecordBatch) -> Result<()> {
        if part == PENDING {
            return self.add_pending(state);
        }
        let (keys, saved) = state.columns().split_at(self.key_width);
        let keys = self.key_codec.encode(keys)?;
        for row in 0..state.num_rows() {
            let mut history = History::new(&self.history_types, &self.functions)?;
            history.load(saved, row, &self.functions)?;
            self.put_history(keys.row(row).into(), history);
        }
        Ok(())
    }

    fn layout(&self, part: Part, inputs: &[Layout]) -> Result<Layout> {
        let (mut rows, mut totals) = (inputs[0].clone(), Layout::new());
        let history = self.width + self.key_width;
        for function in &self.functions {
            let Function::Aggregate(call, frame) = function else { continue };
            layout::assign(&mut rows[history..], call);
            if let Frame::Unbounded { .. } = frame {
                totals.extend(layout::state(call)?);
            }
        }
        if part != Part::State(HISTORIES) {
            return Ok(rows);
        }
        let mut lists = rows.split_off(history);
        for column in &mut lists {
            column.kind = DataType::new_list(column.kind.clone(), true);
        }
        Ok([rows.split_off(self.width), layout::values([DataType::UInt64]), lists, totals].concat())
    }
}
