//! Filters and projections. A row on which an expression fails is rejected, and the others go on.

use std::sync::Arc;

use arrow::array::{Array, AsArray, BooleanArray, RecordBatch};
use arrow::compute::{cast, filter_record_batch};
use arrow::datatypes::{DataType, Schema};
use datafusion_common::{DataFusionError, Result};
use datafusion_physical_expr::PhysicalExpr;
use isthmus_query_protocol::Format;

use super::{Out, batch};
use crate::output::{Encoder, Outbox};
use crate::problem;

pub struct Calc {
    exprs: Vec<Arc<dyn PhysicalExpr>>,
    input: Schema,
    is_filter: bool,
    /// For the rows that it rejects.
    encoder: Encoder,
}

/// Calls `attempt` for `rows`, and where that fails for each half, down to single rows. It gets the
/// index of its first row.
pub fn bisect<E>(
    first: usize,
    rows: usize,
    attempt: &mut impl FnMut(usize, usize) -> Result<(), E>,
    failed: &mut Vec<(usize, E)>,
) {
    match attempt(first, rows) {
        Ok(()) => {}
        Err(error) if rows <= 1 => failed.push((first, error)),
        Err(_) => {
            bisect(first, rows / 2, attempt, failed);
            bisect(first + rows / 2, rows - rows / 2, attempt, failed);
        }
    }
}

impl Calc {
    pub fn project(input: &Schema, exprs: Vec<Arc<dyn PhysicalExpr>>) -> Calc {
        let encoder = Encoder::new(input, None, Format::Json, None);
        Calc { exprs, input: input.clone(), is_filter: false, encoder }
    }

    pub fn filter(input: &Schema, condition: Arc<dyn PhysicalExpr>) -> Calc {
        Calc { is_filter: true, ..Calc::project(input, vec![condition]) }
    }

    /// The types of a projection's columns.
    pub fn types(&self) -> Result<Vec<DataType>> {
        self.exprs.iter().map(|expr| expr.data_type(&self.input)).collect()
    }

    pub fn run(&self, rows: &RecordBatch, out: &mut Out<'_>) -> Result<()> {
        if self.is_filter {
            let passing = self.passing(rows, out.outbox)?;
            out.rows.push(filter_record_batch(rows, &passing)?);
            return Ok(());
        }
        self.evaluate(rows, out.outbox, |_, values| {
            out.rows.push(values);
            Ok(())
        })
    }

    /// Which rows pass the filter.
    pub fn passing(&self, rows: &RecordBatch, outbox: &mut Outbox) -> Result<BooleanArray> {
        let mut passing = vec![false; rows.num_rows()];
        self.evaluate(rows, outbox, |first, values| {
            let values = cast(values.column(0), &DataType::Boolean)?;
            let passing = &mut passing[first..first + values.len()];
            passing.iter_mut().zip(values.as_boolean()).for_each(|(to, it)| *to = it == Some(true));
            Ok(())
        })?;
        Ok(passing.into())
    }

    fn evaluate(
        &self,
        rows: &RecordBatch,
        outbox: &mut Outbox,
        mut accept: impl FnMut(usize, RecordBatch) -> Result<()>,
    ) -> Result<()> {
        let mut attempt = |first, count| {
            let rows = rows.slice(first, count);
            let values = self.exprs.iter().map(|expr| expr.evaluate(&rows)?.into_array(count));
            accept(first, batch(values.collect::<Result<_>>()?, count)?)
        };
        let mut failed = Vec::<(usize, DataFusionError)>::new();
        bisect(0, rows.num_rows(), &mut attempt, &mut failed);
        for (row, error) in failed {
            self.encoder.reject(&rows.slice(row, 1), &problem::text(&error), outbox);
        }
        Ok(())
    }
}
