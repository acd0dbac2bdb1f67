//! Top N within a window: `ROW_NUMBER() OVER (PARTITION BY window_start, window_end ORDER BY …)`.

use arrow::compute::SortOptions;
use arrow::datatypes::DataType;
use arrow::row::SortField;
use datafusion_common::{DFSchema, Result, ScalarValue, plan_err};
use datafusion_expr::expr::WindowFunctionParams;
use datafusion_expr::utils::split_conjunction;
use datafusion_expr::{BinaryExpr, Expr, ExprSchemable, Operator, Window};

use super::compile::{Compiler, Rows};
use super::context::lower;
use super::time::{Role, column_of};
use crate::ops::Step;
use crate::ops::rank::Rank;

impl Compiler {
    /// The operator's input has the rows' columns, then those to partition by, then those to sort
    /// by. `filter` is applied to its output.
    pub fn rank(
        &mut self,
        window: &Window,
        over: &WindowFunctionParams,
        filter: Option<&Expr>,
    ) -> Result<Rows> {
        let (rows, schema) = (self.settled(&window.input)?, window.input.schema());
        let time_of = |expr| {
            let column = column_of(expr, schema)?;
            Some((column, rows.roles[column].time()?))
        };
        let Some((column, time)) = over.partition_by.iter().find_map(time_of) else {
            return plan_err!(
                "ROW_NUMBER() without a window would need unbounded state. For the top rows, \
                 PARTITION BY window_start, window_end. To keep the first row of each key, replace \
                 it with COUNT(*) OVER (PARTITION BY key ORDER BY time_attribute ROWS UNBOUNDED \
                 PRECEDING), and set 'over.state-ttl' to how long keys are remembered"
            );
        };
        self.depend_on(time);

        let partition = over.partition_by.iter().map(|expr| (expr, SortOptions::default()));
        let order =
            over.order_by.iter().map(|it| (&it.expr, SortOptions::new(!it.asc, it.nulls_first)));
        let passed = schema.columns().into_iter().map(|it| lower(&Expr::Column(it), schema));
        let (mut columns, mut keys) = (passed.collect::<Result<Vec<_>>>()?, Vec::new());
        for (expr, options) in partition.chain(order) {
            columns.push(lower(expr, schema)?);
            keys.push(SortField::new_with_options(expr.get_type(schema)?, options));
        }
        let limit = filter.and_then(|filter| limit(filter, &window.schema));
        let (closing, width) = (time.closing(column), rows.roles.len());
        let operator = Rank::new(closing, width, keys, over.partition_by.len(), limit)?;
        let node = self.project(rows.node, schema, columns);
        let roles = rows.roles.iter().map(|role| role.held(time, 0)).chain([Role::Plain]).collect();
        Ok(Rows { node: self.add(Step::hold(operator, vec![closing]), vec![node]), roles })
    }
}

/// A number that no row number passing `filter` exceeds. The row number is the last column.
fn limit(filter: &Expr, schema: &DFSchema) -> Option<u64> {
    let bound = |number: &Expr, limit: &Expr| {
        let number = if let Expr::Cast(cast) = number { &cast.expr } else { number };
        let Expr::Literal(limit, _) = limit else { return None };
        let is_number = column_of(number, schema)? + 1 == schema.fields().len();
        match limit.cast_to(&DataType::UInt64) {
            Ok(ScalarValue::UInt64(bound)) if is_number && limit.data_type().is_numeric() => bound,
            _ => None,
        }
    };
    let bounds = split_conjunction(filter).into_iter().filter_map(|condition| {
        let Expr::BinaryExpr(BinaryExpr { left, op, right }) = condition else { return None };
        match op {
            Operator::Lt | Operator::LtEq | Operator::Eq => bound(left, right),
            Operator::Gt | Operator::GtEq => bound(right, left),
            _ => None,
        }
    });
    bounds.min()
}
