//! Prepares calls for planning, and refuses those that a query cannot have.

use std::ops::ControlFlow;

use datafusion_common::Result;
use sqlparser::ast::{
    DuplicateTreatment, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, Spanned,
    Value, Visit, VisitMut, visit_expressions, visit_expressions_mut,
};

use crate::expr::rewrite;
use crate::problem::located;

/// The name of a call in lower case, and its arguments.
pub fn call(expr: &Expr) -> Option<(String, Vec<&Expr>)> {
    let Expr::Function(function) = expr else { return None };
    let arguments = match &function.args {
        FunctionArguments::List(list) => list.args.iter().map(argument).collect::<Option<_>>()?,
        _ => Vec::new(),
    };
    Some((function.name.to_string().to_lowercase(), arguments))
}

pub fn argument(argument: &FunctionArg) -> Option<&Expr> {
    match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Some(expr),
        _ => None,
    }
}

/// Replaces calls of Flink's functions in `node`.
pub fn translate(node: &mut (impl Visit + VisitMut)) -> Result<()> {
    refuse_unordered(&*node)?;
    let visited = visit_expressions_mut(node, |expr| {
        if let Some(aggregate) = string_agg(expr) {
            *expr = aggregate;
        }
        let refusal = why_refused(expr).map(|message| located(expr.span(), message));
        refusal.map_or(ControlFlow::Continue(()), ControlFlow::Break)
    });
    visited.break_value().map_or_else(|| rewrite(node), Err)
}

/// Flink merges distinct values from hash tables, so their order depends on its plan and batching.
fn refuse_unordered(node: &impl Visit) -> Result<()> {
    // A call is visited directly before its first argument.
    let mut previous = String::new();
    let visited = visit_expressions(node, |expr| {
        let is_sorted = std::mem::take(&mut previous) == "array_sort";
        let Expr::Function(function) = expr else { return ControlFlow::Continue(()) };
        let is_distinct = matches!(&function.args, FunctionArguments::List(list)
            if list.duplicate_treatment == Some(DuplicateTreatment::Distinct));
        let name = function.name.0.last().and_then(|it| it.as_ident());
        let name = name.map(|it| it.value.to_lowercase()).unwrap_or_default();
        let advice = match name.as_str() {
            "listagg" if is_distinct => "ARRAY_JOIN(ARRAY_SORT(ARRAY_AGG(DISTINCT x)), ',')",
            "array_agg" if is_distinct && !is_sorted => "ARRAY_SORT(ARRAY_AGG(DISTINCT x))",
            _ => {
                previous = name;
                return ControlFlow::Continue(());
            }
        };
        let name = name.to_uppercase();
        let message = format!("{name}(DISTINCT x) has no defined order: use {advice}");
        ControlFlow::Break(located(expr.span(), message))
    });
    visited.break_value().map_or(Ok(()), Err)
}

fn why_refused(expr: &Expr) -> Option<&'static str> {
    let (name, arguments) = call(expr)?;
    Some(match (name.as_str(), arguments.as_slice()) {
        ("proctime", _) => {
            "PROCTIME() is not available in expressions: add a column such as \
             `arrived AS PROCTIME()` to the table, and use that"
        }
        // DataFusion would evaluate these once, when the query starts.
        ("today" | "current_time" | "localtime", _) => {
            "use CURRENT_TIMESTAMP or CURRENT_DATE for the current time"
        }
        ("tumble" | "hop" | "session", [first, ..]) if !matches!(first, Expr::Subquery(_)) => {
            "write a window as a table function: FROM TABLE(TUMBLE(TABLE t, DESCRIPTOR(ts), \
             INTERVAL '1' MINUTE)) GROUP BY window_start, window_end"
        }
        _ => return None,
    })
}

/// `LISTAGG` is DataFusion's `string_agg`, whose separator has no default.
fn string_agg(expr: &Expr) -> Option<Expr> {
    let Expr::Function(function) = expr else { return None };
    let is_listagg = function.name.to_string().eq_ignore_ascii_case("listagg");
    let mut function = is_listagg.then(|| function.clone())?;
    function.name = vec![Ident::with_span(function.name.span(), "string_agg")].into();
    if let FunctionArguments::List(list) = &mut function.args
        && list.args.len() == 1
    {
        let comma = Expr::value(Value::SingleQuotedString(",".into()));
        list.args.push(FunctionArg::Unnamed(FunctionArgExpr::Expr(comma)));
    }
    Some(Expr::Function(function))
}
