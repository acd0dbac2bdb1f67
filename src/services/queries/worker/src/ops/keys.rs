//! Rows as bytes, to be hashed, compared or kept.

use arrow::array::ArrayRef;
use arrow::datatypes::DataType;
use arrow::row::{RowConverter, Rows, SortField};
use datafusion_common::Result;

/// Converts columns to bytes and back. Arrow may change the encoding, so checkpoints have columns.
pub struct RowCodec(RowConverter);

/// The bytes of each row; empty if there are no columns.
pub struct Encoded(Option<Rows>);

impl RowCodec {
    pub fn new<'a>(types: impl IntoIterator<Item = &'a DataType>) -> Result<RowCodec> {
        RowCodec::sorting(types.into_iter().cloned().map(SortField::new).collect())
    }

    /// The bytes of rows compare as `fields` say.
    pub fn sorting(fields: Vec<SortField>) -> Result<RowCodec> {
        Ok(RowCodec(RowConverter::new(fields)?))
    }

    pub fn encode(&self, columns: &[ArrayRef]) -> Result<Encoded> {
        Ok(Encoded((!columns.is_empty()).then(|| self.0.convert_columns(columns)).transpose()?))
    }

    pub fn decode<'a>(&self, rows: impl IntoIterator<Item = &'a [u8]>) -> Result<Vec<ArrayRef>> {
        let parser = self.0.parser();
        let rows: Vec<_> = rows.into_iter().map(|bytes| parser.parse(bytes)).collect();
        Ok(self.0.convert_rows(rows)?)
    }
}

impl Encoded {
    pub fn row(&self, index: usize) -> &[u8] {
        self.0.as_ref().map_or(&[], |rows| rows.row(index).data())
    }
}
