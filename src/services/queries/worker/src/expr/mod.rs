//! Flink's types and results for expressions.
//!
//! `rewrite` turns special syntax into calls. While DataFusion plans a call or an operator, the
//! [`Planner`] replaces it, by the types of its arguments, with DataFusion's expressions or a `kernel`.
//! Where Flink's result is clearly wrong, the expression is refused or the row is rejected.

mod aggregates;
mod arithmetic;
mod arrays;
mod cast;
mod comparison;
mod conditional;
mod decimal;
mod extremes;
mod json;
mod kernel;
mod math;
mod overflow;
mod patterns;
mod rewrite;
mod sums;
mod text;
mod time;
mod time_text;
mod types;
mod unions;

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion_common::tree_node::{Transformed, TreeNode};
use datafusion_common::{DFSchema, Diagnostic, Result, plan_err};
use datafusion_expr::planner::{
    ExprPlanner, PlannerResult, RawBinaryExpr, RawFieldAccessExpr, RawScalarExpr,
};
use datafusion_expr::{
    Expr, ExprSchemable, GetFieldAccess, Operator, ScalarUDF, Volatility, create_udf,
};
use sqlparser::ast::BinaryOperator;

pub use self::aggregates::Averages;
use self::cast::Mode;
pub use self::cast::{float_text, has_other_precision, is_timestamp_text};
pub use self::decimal::whole_number;
pub use self::overflow::{
    CheckConstants, check_constants, checked, checked_aggregate, infinite_rows, names_infinity,
};
pub use self::rewrite::{operand, rewrite};
pub use self::time::{TIMESTAMPS, reads_clock};
pub use self::types::Typed;
pub use self::unions::{Unions, unify_unions};
use crate::output::type_name;

/// Plans a call of the named function.
type Build = fn(&str, &[Typed]) -> Result<Typed>;

const FAMILIES: [(&str, Build); 10] = [
    ("$aggregate grouping", aggregates::call),
    (arrays::NAMES, arrays::call),
    (cast::NAMES, cast::call),
    (comparison::NAMES, comparison::call),
    (conditional::NAMES, conditional::call),
    (json::NAMES, json::call),
    (math::NAMES, math::call),
    (patterns::NAMES, patterns::call),
    (text::NAMES, text::call),
    (time::NAMES, time::call),
];

fn builders() -> impl Iterator<Item = (&'static str, Build)> {
    FAMILIES.iter().flat_map(|(names, build)| names.split(' ').map(|it| (it, *build)))
}

fn is_among(name: &str, names: &str) -> bool {
    names.split(' ').any(|it| it == name)
}

/// Makes the names known to DataFusion. The [`Planner`] replaces their calls.
pub fn functions() -> impl Iterator<Item = Arc<ScalarUDF>> {
    builders().map(|(name, _)| {
        let invoke = Arc::new(move |_: &[_]| plan_err!("{name} cannot be used here"));
        Arc::new(create_udf(name, Vec::new(), DataType::Null, Volatility::Immutable, invoke))
    })
}

fn misuse<T>(name: &str, arguments: &[Typed]) -> Result<T> {
    let types: Vec<_> = arguments.iter().map(|it| type_name(&it.kind)).collect();
    let name = name.trim_start_matches('$').to_uppercase();
    plan_err!("{name} does not take ({}): check the arguments, or add a CAST", types.join(", "))
}

fn unsupported<T>(name: &str, alternative: &str) -> Result<T> {
    plan_err!("{} is not supported: use {alternative}", name.to_uppercase())
}

#[derive(Debug)]
pub struct Planner(pub Averages);

/// Only columns have positions, so an error points at the first column among the arguments.
fn plan(
    arguments: &[Expr],
    schema: &DFSchema,
    build: impl FnOnce(&[Typed]) -> Result<Typed>,
) -> Result<Expr> {
    let typed = arguments.iter().map(|it| typed(it, schema)).collect::<Result<Vec<_>>>()?;
    build(&typed).map(|it| it.expr).map_err(|error| {
        let spans = arguments.iter().flat_map(Expr::column_refs).filter_map(|it| it.spans.first());
        error.with_diagnostic(Diagnostic::new_error("", spans.min_by_key(|span| span.start)))
    })
}

fn typed(expr: &Expr, schema: &DFSchema) -> Result<Typed> {
    // A column of `JOIN … USING` is still ambiguous here.
    let resolved = expr.clone().transform(|expr| {
        let Expr::Column(column) = &expr else { return Ok(Transformed::no(expr)) };
        match (schema.maybe_index_of_column(column), expr.get_type(schema)) {
            (_, Ok(_)) => Ok(Transformed::no(expr)),
            (Some(at), _) => Ok(Transformed::yes(schema.qualified_field(at).into())),
            (None, Err(error)) => {
                Err(error.with_diagnostic(Diagnostic::new_error("", column.spans.first())))
            }
        }
    })?;
    Ok(Typed { expr: expr.clone(), kind: resolved.data.get_type(schema)? })
}

impl ExprPlanner for Planner {
    fn plan_scalar(
        &self,
        mut call: RawScalarExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawScalarExpr>> {
        // DataFusion's aliases, such as `list_slice`, keep DataFusion's function.
        let found = builders().find(|(name, _)| *name == call.func.name());
        let Some((name, build)) = found.filter(|_| call.func.aliases().is_empty()) else {
            return Ok(PlannerResult::Original(call));
        };
        if name == "$aggregate" {
            call.args.extend(call.args.first().map(aggregates::arguments).unwrap_or_default());
        }
        let planned = plan(&call.args, schema, |arguments| {
            json::check_path(name, arguments)?;
            match self.0 {
                Averages::Whole if name == "$aggregate" => aggregates::unsplit(name, arguments),
                _ => build(name, arguments),
            }
        });
        planned.map(PlannerResult::Planned)
    }

    fn plan_binary_op(
        &self,
        binary: RawBinaryExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        type Apply = fn(&Typed, Operator, &Typed) -> Result<Typed>;
        let (apply, operator): (Apply, _) = match binary.op {
            BinaryOperator::Plus => (arithmetic::apply, Operator::Plus),
            BinaryOperator::Minus => (arithmetic::apply, Operator::Minus),
            BinaryOperator::Multiply => (arithmetic::apply, Operator::Multiply),
            BinaryOperator::Divide => (arithmetic::apply, Operator::Divide),
            BinaryOperator::Modulo => (arithmetic::apply, Operator::Modulo),
            BinaryOperator::Eq => (comparison::apply, Operator::Eq),
            BinaryOperator::NotEq => (comparison::apply, Operator::NotEq),
            BinaryOperator::Lt => (comparison::apply, Operator::Lt),
            BinaryOperator::LtEq => (comparison::apply, Operator::LtEq),
            BinaryOperator::Gt => (comparison::apply, Operator::Gt),
            BinaryOperator::GtEq => (comparison::apply, Operator::GtEq),
            BinaryOperator::StringConcat => (|a, _, b| text::concat(a, b), Operator::StringConcat),
            _ => return Ok(PlannerResult::Original(binary)),
        };
        plan(&[binary.left, binary.right], schema, |it| apply(&it[0], operator, &it[1]))
            .map(PlannerResult::Planned)
    }

    fn plan_field_access(
        &self,
        mut access: RawFieldAccessExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawFieldAccessExpr>> {
        if let GetFieldAccess::ListIndex { key } = &mut access.field_access {
            **key = plan(&[(**key).clone()], schema, |it| arrays::index(&it[0]))?;
        }
        Ok(PlannerResult::Original(access))
    }
}
