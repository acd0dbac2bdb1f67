//! Makes an overflow in DataFusion's operators and aggregates an error.
//!
//! They are replaced only once a plan is optimized, because the plan decides the columns of a checkpoint.

use std::fmt::Display;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Datum, Scalar};
use arrow::compute::kernels::numeric;
use arrow::datatypes::{DataType, Float64Type, Int64Type};
use arrow::error::ArrowError;
use datafusion_common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion_common::{DFSchema, DataFusionError, Result, ScalarValue, exec_datafusion_err};
use datafusion_expr::Operator::{self, Divide, Minus, Multiply, Plus};
use datafusion_expr::{BinaryExpr, Expr, ExprSchemable, LogicalPlan};
use datafusion_optimizer::{OptimizerConfig, OptimizerRule};

use super::kernel::{checked_cast, kernel};
use super::sums::{self, IntegerSum};
use super::{Typed, float_text, is_among};
use crate::ops::batch;
use crate::output::type_name;
use crate::plan::context::lower;

/// The aggregates that add up their values.
const ADDING: &str = "sum avg var var_pop stddev stddev_pop";

pub fn error(what: impl Display, kind: &DataType) -> DataFusionError {
    exec_datafusion_err!(
        "{what} does not fit into {}: use a wider type for the column, or CAST the argument to one",
        type_name(kind)
    )
}

/// An infinity is the right result of an infinite argument, and at a pole such as `1 / 0`.
pub fn has_overflowed(result: f64, arguments: &[f64]) -> bool {
    result.is_infinite() && arguments.iter().all(|it| it.is_finite() && *it != 0.0)
}

/// Whether text spells out an infinity, as opposed to a number that is too large.
pub fn names_infinity(text: &[u8]) -> bool {
    text.windows(3).any(|it| it.eq_ignore_ascii_case(b"inf"))
}

/// `expr` with operators and sums that notice an overflow.
pub fn checked(expr: Expr, schema: &DFSchema) -> Result<Expr> {
    let typed = |expr: &Expr| -> Result<Typed> {
        Ok(Typed { expr: expr.clone(), kind: expr.get_type(schema)? })
    };
    let replaced = expr.transform_up(|mut expr| {
        match &mut expr {
            Expr::BinaryExpr(BinaryExpr { left, op, right })
                if matches!(op, Plus | Minus | Multiply | Divide) =>
            {
                let (left, right) = (typed(left)?, typed(right)?);
                if left.kind == right.kind && (left.kind.is_integer() || left.kind.is_floating()) {
                    expr = arithmetic(left, *op, right)?;
                }
            }
            Expr::Negative(value) if value.get_type(schema)?.is_signed_integer() => {
                let value = typed(value)?;
                let zero = Typed::literal(ScalarValue::new_zero(&value.kind)?);
                expr = arithmetic(zero, Minus, value)?;
            }
            Expr::AggregateFunction(call)
                if call.func.name() == "sum"
                    && call.params.args[0].get_type(schema)? == DataType::Int64 =>
            {
                call.func = Arc::new(IntegerSum::default().into());
            }
            _ => return Ok(Transformed::no(expr)),
        }
        Ok(Transformed::yes(expr))
    });
    Ok(replaced?.data)
}

fn arithmetic(left: Typed, operator: Operator, right: Typed) -> Result<Expr> {
    let apply = match operator {
        Plus => numeric::add,
        Minus => numeric::sub,
        Multiply => numeric::mul,
        _ => numeric::div,
    };
    let kind = left.kind.clone();
    let call = kernel(&operator.to_string(), &[left, right], &kind, move |arrays, rows| {
        let operand = |at: usize| -> Box<dyn Datum> {
            let array = Arc::clone(&arrays[at]);
            if array.len() == rows { Box::new(array) } else { Box::new(Scalar::new(array)) }
        };
        let kind = arrays[0].data_type();
        let results = apply(&*operand(0), &*operand(1)).map_err(|cause| match cause {
            ArrowError::ArithmeticOverflow(what) => {
                error(what.trim_start_matches("Overflow happened on: "), kind)
            }
            other => other.into(),
        })?;
        for row in infinite_rows(&results)? {
            let [a, b] = [0, 1].map(|at| double_at(&arrays[at], row % arrays[at].len()));
            let (a, b) = (a?, b?);
            if has_overflowed(f64::INFINITY, &[a, b]) {
                return Err(error(format!("{} {operator} {}", float_text(a), float_text(b)), kind));
            }
        }
        Ok(results)
    });
    Ok(call?.expr)
}

fn double_at(array: &dyn Array, row: usize) -> Result<f64> {
    let value = checked_cast(&array.slice(row, 1), &DataType::Float64)?;
    Ok(value.as_primitive::<Float64Type>().value(0))
}

/// The rows of a `FLOAT` or `DOUBLE` column that are infinite. Other types have none.
pub fn infinite_rows(array: &dyn Array) -> Result<Vec<usize>, ArrowError> {
    if !array.data_type().is_floating() {
        return Ok(Vec::new());
    }
    let doubles = arrow::compute::cast(array, &DataType::Float64)?;
    let values = doubles.as_primitive::<Float64Type>().values().iter().enumerate();
    Ok(values.filter(|(row, it)| it.is_infinite() && array.is_valid(*row)).map(|it| it.0).collect())
}

/// The `result` of the aggregate with this name, as an expression that fails if it has overflowed.
/// An accumulator cannot fail for one of its groups. Returns `None` if it cannot overflow.
pub fn checked_aggregate(name: &str, result: &Typed) -> Result<Option<Expr>> {
    if !is_among(name, ADDING) || !matches!(result.kind, DataType::Int64 | DataType::Float64) {
        return Ok(None);
    }
    let what = if name == "sum" { "the sum" } else { "the sum behind an average or a variance" };
    let check = move |arrays: &[ArrayRef], _| {
        let has_overflowed = match arrays[0].as_primitive_opt::<Int64Type>() {
            Some(totals) => totals.iter().any(|it| it == Some(sums::OVERFLOWED)),
            None => !infinite_rows(&arrays[0])?.is_empty(),
        };
        if has_overflowed {
            return Err(error(what, arrays[0].data_type()));
        }
        Ok(Arc::clone(&arrays[0]))
    };
    Ok(Some(kernel(name, std::slice::from_ref(result), &result.kind, check)?.expr))
}

/// Fails if a constant in `expr` overflows, which DataFusion's simplifier would wrap around.
pub fn check_constants(expr: &Expr) -> Result<TreeNodeRecursion> {
    let varies = |expr: &Expr| {
        let is_call = matches!(expr, Expr::AggregateFunction(_) | Expr::WindowFunction(_));
        Ok(is_call || matches!(expr, Expr::Column(_)) || expr.is_volatile_node())
    };
    expr.apply(|expr| {
        let is_arithmetic = match expr {
            Expr::BinaryExpr(binary) => matches!(binary.op, Plus | Minus | Multiply),
            other => matches!(other, Expr::Negative(_)),
        };
        if !is_arithmetic || expr.exists(varies)? {
            return Ok(TreeNodeRecursion::Continue);
        }
        let schema = DFSchema::empty();
        if expr.get_type(&schema)?.is_numeric() {
            lower(expr, &schema)?.evaluate(&batch(Vec::new(), 1)?)?;
        }
        Ok(TreeNodeRecursion::Jump)
    })
}

/// Runs [`check_constants`] before each simplification, since other rules substitute constants.
#[derive(Debug)]
pub struct CheckConstants;

impl OptimizerRule for CheckConstants {
    fn name(&self) -> &str {
        "check_constants"
    }

    fn rewrite(
        &self,
        plan: LogicalPlan,
        _: &dyn OptimizerConfig,
    ) -> Result<Transformed<LogicalPlan>> {
        plan.apply(|node| node.apply_expressions(check_constants))?;
        Ok(Transformed::no(plan))
    }
}
