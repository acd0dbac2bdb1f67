//! Repeats a row for each element of its array.

use arrow::array::{Array, AsArray, RecordBatch, UInt32Array};
use arrow::datatypes::Schema;
use datafusion_common::Result;
use isthmus_query_protocol::Format;

use super::keys::RowCodec;
use super::{BATCH_ROWS, Emit, batch, take};
use crate::output::{Encoder, Outbox};

/// The size of all copies of a row. It can grow with the square of a message's size.
const COPIES_MIB_MAX: usize = 32;
const BATCH_BYTES: usize = 1 << 20;

pub struct Unnest {
    /// Has the array in the input, and the element in the output.
    column: usize,
    /// Whether a row without elements is kept, with NULL.
    is_outer: bool,
    /// Measures the other columns.
    codec: RowCodec,
    /// For the rows that it rejects.
    encoder: Encoder,
}

impl Unnest {
    pub fn new(input: &Schema, column: usize, is_outer: bool) -> Result<Unnest> {
        let passed = input.fields().iter().enumerate().filter(|(at, _)| *at != column);
        let codec = RowCodec::new(passed.map(|(_, field)| field.data_type()))?;
        let encoder = Encoder::new(input, None, Format::Json, None);
        Ok(Unnest { column, is_outer, codec, encoder })
    }

    pub fn run(&self, rows: &RecordBatch, outbox: &mut Outbox, emit: Emit<'_>) -> Result<()> {
        let mut passed = rows.clone();
        let arrays = passed.remove_column(self.column);
        let (arrays, encoded) = (arrays.as_list::<i32>(), self.codec.encode(passed.columns())?);
        let unnested = |pairs: Vec<(u32, Option<u32>)>| {
            let elements: UInt32Array = pairs.iter().map(|pair| pair.1).collect();
            let copies = take(&passed, pairs.iter().map(|pair| pair.0).collect())?;
            let mut columns = copies.columns().to_vec();
            columns.insert(self.column, arrow::compute::take(arrays.values(), &elements, None)?);
            batch(columns, pairs.len())
        };
        // Flink skips a ROW that is NULL, but no other NULL.
        let structs = arrays.values().as_struct_opt();
        let is_kept = |at: &u32| structs.is_none_or(|it| it.is_valid(*at as usize));
        let (mut pairs, mut bytes) = (Vec::new(), 0);
        for (row, ends) in arrays.offsets().windows(2).enumerate() {
            let elements = if arrays.is_valid(row) { ends[0] as u32..ends[1] as u32 } else { 0..0 };
            let elements = elements.filter(is_kept);
            let (count, size) = (elements.clone().count(), encoded.row(row).len());
            if count * size > COPIES_MIB_MAX << 20 {
                let error = format!(
                    "UNNEST would copy the row {count} times, which exceeds {COPIES_MIB_MAX} MiB: \
                     leave the array and other large columns out of the SELECT"
                );
                self.encoder.reject(&rows.slice(row, 1), &error, outbox);
                continue;
            }
            for element in elements.map(Some).chain((self.is_outer && count == 0).then_some(None)) {
                pairs.push((row as u32, element));
                bytes += size;
                if pairs.len() == BATCH_ROWS || bytes >= BATCH_BYTES {
                    emit(unnested(std::mem::take(&mut pairs))?, outbox)?;
                    bytes = 0;
                }
            }
        }
        emit(unnested(pairs)?, outbox)
    }
}
