//! Numbers the rows of each window. Ties are numbered in the order of their arrival.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{RecordBatch, UInt64Array};
use arrow::compute::concat_batches;
use arrow::row::SortField;
use datafusion_common::Result;

use super::keys::RowCodec;
use super::layout::{Layout, Part};
use super::{Closing, Operator, Out, ROW_BYTES, batch, size_of_rows, take};

/// A window is cut back to its top rows once it has grown by this many, and doubled.
const SLACK_ROWS: usize = 256;

pub struct Rank {
    closing: Closing,
    /// How many columns are passed on. Those of the partition and the order follow.
    width: usize,
    partition_width: usize,
    partition: RowCodec,
    order: RowCodec,
    limit: u64,
    windows: BTreeMap<i64, Candidates>,
}

#[derive(Default)]
struct Candidates {
    batches: Vec<RecordBatch>,
    rows: usize,
    bytes: usize,
    /// How many rows the last cut has left.
    kept: usize,
}

impl Rank {
    /// The first `partition_width` of `keys` are the partition's.
    pub fn new(
        closing: Closing,
        width: usize,
        mut keys: Vec<SortField>,
        partition_width: usize,
        limit: Option<u64>,
    ) -> Result<Rank> {
        let order = RowCodec::sorting(keys.split_off(partition_width))?;
        let (partition, limit) = (RowCodec::sorting(keys)?, limit.unwrap_or(u64::MAX));
        let windows = BTreeMap::new();
        Ok(Rank { closing, width, partition_width, partition, order, limit, windows })
    }

    /// The rows within the limit, in order, and their numbers.
    fn top(&self, batches: &[RecordBatch]) -> Result<(RecordBatch, Vec<u64>)> {
        let rows = concat_batches(batches[0].schema_ref(), batches)?;
        let (partition, order) = rows.columns()[self.width..].split_at(self.partition_width);
        let (partition, order) = (self.partition.encode(partition)?, self.order.encode(order)?);
        let mut sorted: Vec<usize> = (0..rows.num_rows()).collect();
        sorted.sort_by_key(|row| (partition.row(*row), order.row(*row)));
        let partitions = sorted.chunk_by(|a, b| partition.row(*a) == partition.row(*b));
        let top =
            partitions.flat_map(|rows| rows.iter().map(|row| *row as u32).zip(1..=self.limit));
        let (indices, numbers) = top.unzip();
        Ok((take(&rows, indices)?, numbers))
    }

    fn add(&mut self, rows: &RecordBatch) -> Result<()> {
        for (time, rows) in self.closing.split(rows)? {
            let mut window = self.windows.remove(&time).unwrap_or_default();
            window.rows += rows.num_rows();
            window.bytes += size_of_rows(&rows);
            window.batches.push(rows);
            if window.rows > 2 * window.kept + SLACK_ROWS {
                let (top, _) = self.top(&window.batches)?;
                let (rows, bytes) = (top.num_rows(), size_of_rows(&top));
                window = Candidates { rows, bytes, kept: rows, batches: vec![top] };
            }
            self.windows.insert(time, window);
        }
        Ok(())
    }
}

impl Operator for Rank {
    fn push(&mut self, _: usize, rows: &RecordBatch, _: &mut Out<'_>) -> Result<()> {
        self.add(rows)
    }

    fn advance(&mut self, watermarks: &[i64], out: &mut Out<'_>) -> Result<()> {
        while let Some(window) = self.closing.pop(&mut self.windows, watermarks[0]) {
            let (top, numbers) = self.top(&window.batches)?;
            let mut columns = top.columns()[..self.width].to_vec();
            columns.push(Arc::new(UInt64Array::from(numbers)));
            out.rows.push(batch(columns, top.num_rows())?);
        }
        Ok(())
    }

    fn bytes(&self) -> usize {
        self.windows.values().map(|window| window.rows * ROW_BYTES + window.bytes).sum()
    }

    fn save(&mut self, write: &mut dyn FnMut(usize, RecordBatch) -> Result<()>) -> Result<()> {
        self.windows.values().try_for_each(|window| write(0, self.top(&window.batches)?.0))
    }

    fn load(&mut self, _: usize, state: &RecordBatch) -> Result<()> {
        self.add(state)
    }

    fn layout(&self, _: Part, inputs: &[Layout]) -> Result<Layout> {
        Ok(inputs[0].clone())
    }
}
