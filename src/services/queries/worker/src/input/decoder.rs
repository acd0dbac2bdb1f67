//! Turns records into the columns of their table, and finds those that are unreadable.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow::array::{
    ArrayRef, AsArray, Int64Array, NullArray, RecordBatch, StringArray, TimestampMillisecondArray,
};
use arrow::compute::concat_batches;
use arrow::datatypes::TimestampMillisecondType;
use datafusion_common::{DFSchema, Result, exec_err};
use datafusion_physical_expr::PhysicalExpr;
use isthmus_query_protocol::frame::Record;

use super::bodies::Bodies;
use super::messages::{Envelope, Property};
use crate::ops::calc::bisect;
use crate::ops::{batch, take};
use crate::plan::context::lower;
use crate::plan::table::{Origin, Table};
use crate::problem;

/// The years 0 to 9999, in which no sum of a time and intervals overflows.
const TIMES: std::ops::Range<i64> = -62_167_219_200_000..253_402_300_800_000;

/// Records of one table.
#[derive(Clone, Copy)]
pub struct Records<'a> {
    /// One for each record.
    pub envelopes: &'a [Envelope<'a>],
    pub records: &'a [Record<'a>],
    /// The least processing time that they may get.
    pub arrived_after: i64,
}

/// The readable records as rows. Unused columns have no values.
pub struct Readable {
    pub rows: RecordBatch,
    /// The record of each row.
    pub records: Vec<usize>,
    /// The other records, each with its error.
    pub unreadable: Vec<(usize, String)>,
}

pub struct Decoder {
    table: Arc<Table>,
    used: BTreeSet<usize>,
    bodies: Bodies,
    /// The event time, if it is computed. It is the last column.
    computed: Option<Arc<dyn PhysicalExpr>>,
}

impl Decoder {
    pub fn new(table: Arc<Table>, mut used: BTreeSet<usize>) -> Result<Decoder> {
        used.extend(&table.required);
        let mut computed = None;
        if let Some(Origin::Computed(expr)) = table.origins.last()
            && used.contains(&(table.origins.len() - 1))
        {
            let schema = DFSchema::try_from(Arc::clone(&table.schema))?;
            used.extend(
                expr.column_refs().iter().filter_map(|it| schema.maybe_index_of_column(it)),
            );
            computed = Some(lower(expr, &schema)?);
        }
        Ok(Decoder { bodies: Bodies::new(&table, |at| used.contains(&at)), table, used, computed })
    }

    pub fn properties(&self) -> impl Iterator<Item = &Property> {
        self.used.iter().filter_map(|at| match &self.table.origins[*at] {
            Origin::Property(property) => Some(property),
            _ => None,
        })
    }

    /// With `time_column`, a record also needs a plausible event time.
    pub fn decode(&self, from: Records<'_>, time_column: Option<usize>) -> Result<Readable> {
        let (mut batches, mut records, mut unreadable) = (Vec::new(), Vec::new(), Vec::new());
        let mut attempt = |first: usize, count: usize| {
            let envelopes = &from.envelopes[first..][..count];
            let part = Records { envelopes, records: &from.records[first..][..count], ..from };
            let bodies = self.bodies.decode(part.records)?;
            batches.push(self.columns(part, bodies).map_err(|error| problem::text(&error))?);
            records.extend(first..first + count);
            Ok(())
        };
        if !from.records.is_empty() {
            bisect(0, from.records.len(), &mut attempt, &mut unreadable);
        }
        let rows = match batches.as_slice() {
            [] => batch(Vec::new(), 0)?,
            [first, ..] => concat_batches(first.schema_ref(), &batches)?,
        };
        let mut readable = Readable { rows, records, unreadable };
        if let Some(column) = time_column.filter(|_| !batches.is_empty()) {
            self.check_times(from.records, column, &mut readable)?;
        }
        Ok(readable)
    }

    fn columns(&self, from: Records<'_>, bodies: Vec<ArrayRef>) -> Result<RecordBatch> {
        let (mut bodies, count) = (bodies.into_iter(), from.records.len());
        let each = || from.records.iter();
        let times = |least: i64| {
            let times = each().map(|record| least.max(record.time_ms as i64));
            Arc::new(TimestampMillisecondArray::from_iter_values(times))
        };
        let column = |(at, origin): (usize, &Origin)| -> ArrayRef {
            let unused = || Arc::new(NullArray::new(count)) as ArrayRef;
            match origin {
                _ if !self.used.contains(&at) => unused(),
                Origin::Computed(_) => unused(),
                Origin::Body => bodies.next().unwrap_or_else(unused),
                Origin::Key { .. } => {
                    Arc::new(StringArray::from_iter_values(each().map(|it| it.key)))
                }
                Origin::Timestamp => times(i64::MIN),
                Origin::ProcessingTime => times(from.arrived_after),
                Origin::Offset => Arc::new(Int64Array::from_iter_values(
                    from.envelopes.iter().map(|it| it.offset as i64),
                )),
                Origin::Property(property) => property.column(from.envelopes),
                Origin::Partition => Arc::new(StringArray::from_iter_values(
                    from.envelopes.iter().map(|it| it.partition),
                )),
            }
        };
        let mut columns: Vec<ArrayRef> =
            self.table.origins.iter().enumerate().map(column).collect();
        if let Some(at) = self.table.required.iter().find(|at| columns[**at].null_count() > 0) {
            let name = self.table.schema.field(*at).name();
            return exec_err!("the column '{name}' is NOT NULL, but the record has no value");
        }
        if let Some(expr) = &self.computed {
            let time = expr.evaluate(&batch(columns.clone(), count)?)?.into_array(count)?;
            columns[self.table.origins.len() - 1] = time;
        }
        batch(columns, count)
    }

    fn check_times(
        &self,
        all: &[Record<'_>],
        column: usize,
        readable: &mut Readable,
    ) -> Result<()> {
        let name = self.table.schema.field(column).name();
        let ahead_max = self.table.options.ahead_max.map_or(i64::MAX, |it| it.as_millis() as i64);
        let times = readable.rows.column(column).as_primitive::<TimestampMillisecondType>();
        let mut kept = Vec::with_capacity(times.len());
        for ((time, &record), row) in times.iter().zip(&readable.records).zip(0..) {
            let error = match time {
                None => format!("the event time '{name}' is missing"),
                Some(time) if !TIMES.contains(&time) => {
                    format!("the event time '{name}' is not in the years 0 to 9999")
                }
                Some(time) if time - all[record].time_ms as i64 > ahead_max => format!(
                    "the event time '{name}' is {} s in the future: fix the publisher's clock or \
                     time zone, or raise 'scan.watermark.max-ahead'",
                    (time - all[record].time_ms as i64 + 500) / 1_000
                ),
                Some(_) => {
                    kept.push(row);
                    continue;
                }
            };
            readable.unreadable.push((record, error));
        }
        if kept.len() < readable.records.len() {
            readable.records = kept.iter().map(|row| readable.records[*row as usize]).collect();
            readable.rows = take(&readable.rows, kept)?;
        }
        Ok(())
    }
}
