//! Aggregates, in `GROUP BY` and with `OVER`.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion_common::{Result, plan_err};
use datafusion_expr::expr::NullTreatment;
use datafusion_expr::{AggregateUDF, Expr, Operator, WindowFunctionDefinition, cast};
use datafusion_functions_aggregate::array_agg::array_agg_udaf;
use datafusion_functions_aggregate::count::count_udaf;
use datafusion_functions_aggregate::sum::sum_udaf;

use super::extremes::Extreme;
use super::types::{canonical, digits};
use super::{Typed, arithmetic, arrays, decimal, misuse, unsupported};

pub const NAMES: &str = "sum avg min max first_value last_value stddev stddev_pop stddev_samp \
    variance var_pop var_samp string_agg";

/// How `AVG` of integers and decimals is planned.
#[derive(Clone, Copy, Debug)]
pub enum Averages {
    /// As a sum and a count, which gives Flink's result.
    Split,
    /// As one aggregate. Such a plan is never run: it has the layout of legacy state.
    Whole,
}

pub fn arguments(call: &Expr) -> Vec<Expr> {
    match call.clone().unalias() {
        Expr::AggregateFunction(call) => call.params.args,
        Expr::WindowFunction(call) => call.params.args,
        _ => Vec::new(),
    }
}

/// Takes DataFusion's call, then its [`arguments`].
pub fn call(name: &str, arguments: &[Typed]) -> Result<Typed> {
    if name == "grouping" {
        return unsupported(name, "UNION ALL instead of grouping sets");
    }
    let [call, value, rest @ ..] = arguments else { return misuse(name, arguments) };
    let mut call = Typed { expr: call.expr.clone().unalias(), ..call.clone() };
    let (name, is_distinct, nulls) = match &mut call.expr {
        Expr::AggregateFunction(it) => {
            (it.func.name().to_owned(), it.params.distinct, &mut it.params.null_treatment)
        }
        Expr::WindowFunction(it) => {
            (it.fun.name().to_owned(), it.params.distinct, &mut it.params.null_treatment)
        }
        _ => return misuse(name, arguments),
    };
    let kind = canonical(&value.kind);
    let fractional = match kind {
        DataType::Decimal128(_, scale) => DataType::Decimal128(38, scale.max(6)),
        _ => kind.clone(),
    };
    match name.as_str() {
        "first_value" | "last_value" => {
            nulls.get_or_insert(NullTreatment::IgnoreNulls);
            Ok(call)
        }
        "min" | "max" if kind.is_floating() => {
            let function = Arc::new(Extreme::new(name == "max").into());
            replace(&call, Some(function), value.double()?).to(&kind)
        }
        // DataFusion's would lose the order of arrival.
        "string_agg" if is_distinct => {
            *nulls = Some(NullTreatment::IgnoreNulls);
            let texts = replace(&call, Some(array_agg_udaf()), value.text()?);
            let texts = Typed { kind: DataType::new_list(DataType::Utf8, true), ..texts };
            arrays::call("array_join", &[&[texts], rest].concat())
        }
        "min" | "max" | "string_agg" => Ok(call),
        _ if !kind.is_numeric() => misuse(&name, &arguments[1..]),
        "sum" if kind.is_decimal() => sum(&call, value),
        "sum" => sum(&call, value)?.to(&kind),
        "avg" if !kind.is_floating() => {
            let count = replace(&call, Some(count_udaf()), value.clone());
            let count = Typed { kind: DataType::Int64, ..count };
            arithmetic::apply(&sum(&call, value)?, Operator::Divide, &count)?.to(&fractional)
        }
        // Flink's last digits depend on how it rounds its intermediate results.
        _ if kind.is_decimal() => {
            plan_err!("a variance or standard deviation does not take DECIMAL: CAST it to DOUBLE")
        }
        _ => replace(&call, None, value.double()?).to(&kind),
    }
}

/// As [`call`], for [`Averages::Whole`].
pub fn unsplit(name: &str, arguments: &[Typed]) -> Result<Typed> {
    let planned = call(name, arguments)?;
    let [original, value, ..] = arguments else { return Ok(planned) };
    let original = Typed { expr: original.expr.clone().unalias(), ..original.clone() };
    let is_average = match &original.expr {
        Expr::AggregateFunction(it) => it.func.name() == "avg",
        Expr::WindowFunction(it) => it.fun.name() == "avg",
        _ => false,
    };
    if !is_average || value.kind.is_floating() {
        return Ok(planned);
    }
    let value = if value.kind.is_decimal() { value.clone() } else { value.double()? };
    Ok(Typed { expr: cast(replace(&original, None, value).expr, planned.kind.clone()), ..planned })
}

/// The sum in the widest type of its kind.
fn sum(call: &Typed, value: &Typed) -> Result<Typed> {
    let (precision, scale) = digits(&value.kind);
    let kind = match &value.kind {
        kind if kind.is_integer() => DataType::Int64,
        kind if kind.is_floating() => DataType::Float64,
        // DataFusion would not notice an overflow.
        _ if precision > 28 => DataType::Decimal256(76, scale as i8),
        _ => decimal::kind(38, scale),
    };
    replace(call, Some(sum_udaf()), value.to(&kind)?).to(&canonical(&kind))
}

/// Keeps `DISTINCT`, `FILTER` and `OVER`. The result has the type of `value`.
fn replace(call: &Typed, function: Option<Arc<AggregateUDF>>, value: Typed) -> Typed {
    let mut expr = call.expr.clone();
    match &mut expr {
        Expr::AggregateFunction(call) => {
            call.params.args = vec![value.expr];
            call.func = function.unwrap_or_else(|| Arc::clone(&call.func));
        }
        Expr::WindowFunction(call) => {
            call.params.args = vec![value.expr];
            call.fun = function.map_or_else(|| call.fun.clone(), WindowFunctionDefinition::from);
        }
        _ => {}
    }
    Typed { expr, kind: value.kind }
}
