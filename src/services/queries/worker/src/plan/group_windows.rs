//! `GROUP BY TUMBLE(…)`, `HOP(…)` and `SESSION(…)`.
//!
//! `syntax` has replaced the window with its auxiliary functions, such as `TUMBLE_END`. Here they
//! become the columns of the table function with the same name.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion_common::tree_node::{Transformed, TreeNode};
use datafusion_common::{DFSchema, Result, plan_err};
use datafusion_expr::{
    Aggregate, ColumnarValue, Expr, Limit, LogicalPlan, LogicalPlanBuilder, ScalarFunctionArgs,
    ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use indexmap::IndexSet;
use sqlparser::tokenizer::{Location, Span};

use super::context::{TIMESTAMP, simplify};
use super::table::named;
use super::time::{column_of, interval_ms};
use super::windows::{WINDOW_COLUMNS, Windowed, hop};
use crate::ops::window::Window;
use crate::problem::located;
use crate::syntax::{GROUP_WINDOWS, WINDOW_BOUNDS};

#[derive(Debug, PartialEq, Eq, Hash)]
struct Auxiliary {
    name: String,
    window: &'static str,
    /// The column of the table function that has its value.
    column: &'static str,
    signature: Signature,
}

impl Auxiliary {
    fn of(expr: &Expr) -> Option<(&Auxiliary, &[Expr])> {
        let Expr::ScalarFunction(call) = expr else { return None };
        Some((call.func.inner().downcast_ref()?, &call.args))
    }

    fn misplaced<T>(&self) -> Result<T> {
        let (name, window) = (self.name.to_uppercase(), self.window.to_uppercase());
        plan_err!(
            "{name} belongs in SELECT or HAVING, and needs GROUP BY {window} with the same arguments"
        )
    }
}

impl ScalarUDFImpl for Auxiliary {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(TIMESTAMP)
    }

    fn invoke_with_args(&self, _: ScalarFunctionArgs) -> Result<ColumnarValue> {
        self.misplaced()
    }
}

pub fn functions() -> impl Iterator<Item = Arc<ScalarUDF>> {
    GROUP_WINDOWS.into_iter().flat_map(|window| {
        WINDOW_BOUNDS.into_iter().zip(WINDOW_COLUMNS).map(move |(bound, column)| {
            let name = format!("{window}_{bound}");
            let signature = Signature::variadic_any(Volatility::Immutable);
            Arc::new(ScalarUDF::from(Auxiliary { name, window, column, signature }))
        })
    })
}

/// Replaces the auxiliary functions that `plan` groups by.
pub fn resolve(plan: LogicalPlan) -> Result<LogicalPlan> {
    let resolved = plan.transform_up(|mut plan| {
        // An aggregate's schema has a repeated key only once.
        if let LogicalPlan::Aggregate(Aggregate { group_expr, .. }) = &mut plan {
            *group_expr = group_expr.drain(..).collect::<IndexSet<_>>().into_iter().collect();
        }
        if let LogicalPlan::Aggregate(aggregate) = &plan
            && let Some((call, arguments)) = aggregate.group_expr.iter().find_map(Auxiliary::of)
        {
            return windowed(aggregate, call.window, arguments).map(Transformed::yes);
        }
        Ok(Transformed::no(plan))
    });
    Ok(resolved?.data)
}

pub fn refuse_auxiliary(expr: &Expr) -> Result<()> {
    expr.exists(|it| Auxiliary::of(it).map_or(Ok(false), |(call, _)| call.misplaced())).map(drop)
}

fn windowed(aggregate: &Aggregate, name: &str, arguments: &[Expr]) -> Result<LogicalPlan> {
    let (schema, span) = (aggregate.input.schema(), span_of(arguments));
    let (time, window) = window(name, arguments, schema, span)?;
    let is_session = matches!(window, Window::Session { .. });

    // A table function has no qualifiers, so columns get distinct names below it, and their own above.
    let (mut below, mut above) = (Vec::new(), Vec::new());
    for (at, column) in schema.columns().into_iter().enumerate() {
        let is_distinct = schema.fields_with_unqualified_name(&column.name).len() == 1
            && !WINDOW_COLUMNS.contains(&column.name());
        let name = if is_distinct { column.name.clone() } else { format!("{}${at}", column.name) };
        above.push(named(&name).alias_qualified(column.relation.clone(), &column.name));
        below.push(Expr::Column(column).alias(name));
    }
    let (mut groups, mut keys) = (Vec::new(), Vec::new());
    for (group, output) in aggregate.group_expr.iter().zip(aggregate.schema.columns()) {
        let column = match (Auxiliary::of(group), group) {
            (Some((call, own)), _) if (call.window, own) == (name, arguments) => call.column.into(),
            (Some(_), _) | (_, Expr::GroupingSet(_)) => {
                return Err(located(span, "GROUP BY can have one window, and no grouping sets"));
            }
            (None, Expr::Column(column)) => {
                keys.push(schema.index_of_column(column)?);
                groups.push(group.clone());
                continue;
            }
            (None, _) => {
                let name = format!("KEY${}", below.len());
                keys.push(below.len());
                below.push(group.clone().alias(&name));
                name
            }
        };
        let alias = format!("GROUP${}", groups.len());
        above.push(named(&column).alias(&alias));
        groups.push(named(&alias).alias_qualified(output.relation, output.name));
    }
    aggregate.aggr_expr.iter().try_for_each(refuse_auxiliary)?;
    keys.retain(|_| is_session);

    let input = LogicalPlanBuilder::from(Arc::clone(&aggregate.input)).project(below)?.build()?;
    let mut windowed = Windowed::new(input, time, keys, window, span)?;
    windowed.is_group_window = true;
    let rows = LogicalPlanBuilder::scan(name, Arc::new(windowed), None)?.project(above)?;
    let grouped = Aggregate::try_new(Arc::new(rows.build()?), groups, aggregate.aggr_expr.clone())?;
    let input = Arc::new(LogicalPlan::Aggregate(grouped));
    // Keeps the optimizer from moving `HAVING` down to where sessions are not merged yet.
    Ok(LogicalPlan::Limit(Limit { skip: None, fetch: None, input }))
}

/// The index of the time column, and the window.
fn window(
    name: &str,
    arguments: &[Expr],
    schema: &DFSchema,
    span: Span,
) -> Result<(usize, Window)> {
    let interval = |expr: &Expr| interval_ms(&simplify(expr.clone(), schema).ok()?);
    let intervals: Option<Vec<i64>> = arguments.iter().skip(1).map(interval).collect();
    match (name, arguments.first().and_then(|it| column_of(it, schema)), intervals.as_deref()) {
        ("tumble", Some(time), Some(&[size])) => Ok((time, hop(span, size, size, None)?)),
        ("hop", Some(time), Some(&[slide, size])) => Ok((time, hop(span, slide, size, None)?)),
        ("session", Some(time), Some(&[gap])) if gap > 0 => Ok((time, Window::Session { gap })),
        _ => Err(located(
            span,
            "write TUMBLE(ts, size), HOP(ts, slide, size) or SESSION(ts, gap), with a time \
             attribute and intervals of milliseconds to days, such as INTERVAL '10' SECOND",
        )),
    }
}

fn span_of(arguments: &[Expr]) -> Span {
    let span = arguments.first().and_then(|time| time.spans()?.first());
    let start = span.map_or(Location::empty(), |it| Location::new(it.start.line, it.start.column));
    Span::new(start, start)
}
