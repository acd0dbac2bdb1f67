//! Joins rows with a reference table. It has no state, and keeps the order of the rows.

use arrow::array::{Array, ArrayRef, RecordBatch, UInt32Array};
use datafusion_common::{HashMap, Result};

use super::calc::Calc;
use super::keys::RowCodec;
use super::{BATCH_ROWS, Emit, batch, take};
use crate::output::Outbox;

/// The rows of a reference table, indexed by the join's keys.
pub struct Reference {
    rows: RecordBatch,
    key_count: usize,
    codec: RowCodec,
    index: HashMap<Box<[u8]>, Vec<u32>>,
}

impl Reference {
    pub fn new(rows: RecordBatch, keys: &[ArrayRef], matches_nulls: bool) -> Result<Reference> {
        let codec = RowCodec::new(keys.iter().map(|key| key.data_type()))?;
        let (encoded, mut index) = (codec.encode(keys)?, HashMap::<_, Vec<u32>>::default());
        let nulls: Vec<_> = keys.iter().filter_map(|key| key.logical_nulls()).collect();
        for row in 0..rows.num_rows() {
            if matches_nulls || nulls.iter().all(|nulls| nulls.is_valid(row)) {
                index.entry(encoded.row(row).into()).or_default().push(row as u32);
            }
        }
        Ok(Reference { rows, key_count: keys.len(), codec, index })
    }
}

/// Its input has the columns that are passed on, then the keys.
pub struct Lookup {
    pub reference: Reference,
    pub is_reference_first: bool,
    pub filter: Option<Calc>,
    /// Whether a row without a match is kept, with NULLs.
    pub is_outer: bool,
}

/// A row of the input, and one of the reference table.
type Pair = (u32, Option<u32>);

impl Lookup {
    pub fn run(&self, rows: &RecordBatch, outbox: &mut Outbox, emit: Emit<'_>) -> Result<()> {
        let Reference { key_count, codec, index, .. } = &self.reference;
        let (passed, keys) = rows.columns().split_at(rows.num_columns() - key_count);
        let (passed, keys) = (batch(passed.to_vec(), rows.num_rows())?, codec.encode(keys)?);
        let (mut pairs, mut first, end) = (Vec::new(), 0, rows.num_rows() as u32);
        for row in 0..end {
            let candidates = index.get(keys.row(row as usize)).into_iter().flatten();
            pairs.extend(candidates.map(|candidate| (row, Some(*candidate))));
            if pairs.len() < BATCH_ROWS && row + 1 < end {
                continue;
            }
            if let Some(filter) = self.filter.as_ref().filter(|_| !pairs.is_empty()) {
                let passing = filter.passing(&self.joined(&passed, &pairs)?, outbox)?;
                pairs = passing.values().set_indices().map(|at| pairs[at]).collect();
            }
            if self.is_outer {
                let is_unmatched = |row: &u32| pairs.binary_search_by_key(row, |it| it.0).is_err();
                let unmatched: Vec<u32> = (first..=row).filter(is_unmatched).collect();
                pairs.extend(unmatched.into_iter().map(|row| (row, None)));
                pairs.sort();
            }
            emit(self.joined(&passed, &std::mem::take(&mut pairs))?, outbox)?;
            first = row + 1;
        }
        Ok(())
    }

    fn joined(&self, passed: &RecordBatch, pairs: &[Pair]) -> Result<RecordBatch> {
        let own = take(passed, pairs.iter().map(|pair| pair.0).collect())?.columns().to_vec();
        let matches: UInt32Array = pairs.iter().map(|pair| pair.1).collect();
        let other = arrow::compute::take_arrays(self.reference.rows.columns(), &matches, None)?;
        let sides = if self.is_reference_first { [other, own] } else { [own, other] };
        batch(sides.concat(), pairs.len())
    }
}
