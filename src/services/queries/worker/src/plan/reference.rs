//! Joins with a reference table: a `VALUES` list, which is evaluated when the query is planned.

use arrow::array::{ArrayRef, AsArray, RecordBatch};
use arrow::compute::{cast, concat_batches, filter_record_batch};
use arrow::datatypes::DataType;
use datafusion_common::tree_node::TreeNode;
use datafusion_common::{DFSchema, NullEquality, Result, plan_err};
use datafusion_expr::{Expr, Join, LogicalPlan};

use super::compile::{Compiler, Rows};
use super::context::lower;
use super::time::Role;
use crate::ops::calc::Calc;
use crate::ops::lookup::{Lookup, Reference};
use crate::ops::{Step, batch};

pub fn is_reference(plan: &LogicalPlan) -> Result<bool> {
    Ok(!plan.exists(|plan| Ok(matches!(plan, LogicalPlan::TableScan(_))))?)
}

impl Compiler {
    /// `side` is that of the reference table: 0 for the left.
    pub fn lookup(&mut self, join: &Join, side: usize, is_outer: [bool; 2]) -> Result<Rows> {
        if is_outer[side] {
            return plan_err!(
                "an outer join cannot keep the unmatched rows of VALUES, because a match may still \
                 arrive: write FROM stream LEFT JOIN reference"
            );
        }
        let plans = [&join.left, &join.right];
        let keys = |side: usize| join.on.iter().map(move |(left, right)| [left, right][side]);
        let (stream, schema) = (self.settled(plans[1 - side])?, plans[1 - side].schema());
        let passed: Vec<Expr> = schema.columns().into_iter().map(Expr::Column).collect();
        let columns = passed.iter().chain(keys(1 - side)).map(|expr| lower(expr, schema));
        let node = self.project(stream.node, schema, columns.collect::<Result<_>>()?);

        let rows = rows_of(plans[side])?;
        let mut roles = [stream.roles, vec![Role::Plain; rows.num_columns()]];
        roles.swap(side, 1);
        let keys = evaluate(keys(side), plans[side].schema(), &rows)?;
        let matches_nulls = join.null_equality == NullEquality::NullEqualsNull;
        let both = join.left.schema().join(join.right.schema())?;
        let filter = join.filter.as_ref().map(|filter| lower(filter, &both)).transpose()?;
        let lookup = Lookup {
            reference: Reference::new(rows, &keys, matches_nulls)?,
            is_reference_first: side == 0,
            filter: filter.map(|filter| Calc::filter(both.as_arrow(), filter)),
            is_outer: is_outer[1 - side],
        };
        Ok(Rows { node: self.add(Step::Lookup(lookup), vec![node]), roles: roles.concat() })
    }
}

fn rows_of(plan: &LogicalPlan) -> Result<RecordBatch> {
    let typed = |columns: &[ArrayRef], count| {
        let columns = columns.iter().zip(plan.schema().fields());
        let columns = columns.map(|(column, field)| cast(column, field.data_type()));
        batch(columns.collect::<Result<_, _>>()?, count)
    };
    let none = typed(RecordBatch::new_empty(plan.schema().inner().clone()).columns(), 0)?;
    let all = |parts: Result<Vec<RecordBatch>>| Ok(concat_batches(none.schema_ref(), &parts?)?);
    match plan {
        LogicalPlan::Values(values) => {
            let (schema, one) = (DFSchema::empty(), batch(Vec::new(), 1)?);
            all(values.values.iter().map(|row| typed(&evaluate(row, &schema, &one)?, 1)).collect())
        }
        LogicalPlan::EmptyRelation(empty) => typed(none.columns(), empty.produce_one_row.into()),
        LogicalPlan::SubqueryAlias(alias) => rows_of(&alias.input),
        LogicalPlan::Union(union) => all(union.inputs.iter().map(|it| rows_of(it)).collect()),
        LogicalPlan::Projection(projection) => {
            let rows = rows_of(&projection.input)?;
            typed(&evaluate(&projection.expr, projection.input.schema(), &rows)?, rows.num_rows())
        }
        LogicalPlan::Filter(filter) => {
            let rows = rows_of(&filter.input)?;
            let passing = evaluate([&filter.predicate], filter.input.schema(), &rows)?;
            Ok(filter_record_batch(&rows, cast(&passing[0], &DataType::Boolean)?.as_boolean())?)
        }
        _ => plan_err!(
            "a reference table can use only VALUES, SELECT, WHERE and UNION ALL: join it with a \
             stream first"
        ),
    }
}

fn evaluate<'a>(
    exprs: impl IntoIterator<Item = &'a Expr>,
    schema: &DFSchema,
    rows: &RecordBatch,
) -> Result<Vec<ArrayRef>> {
    let column = |expr: &Expr| {
        if expr.is_volatile() {
            return plan_err!("a reference table cannot use random values or the current time");
        }
        lower(expr, schema)?.evaluate(rows)?.into_array(rows.num_rows())
    };
    exprs.into_iter().map(column).collect()
}
