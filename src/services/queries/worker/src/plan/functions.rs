//! Prepares calls for planning. Legacy queries get Flink's function names as DataFusion's
//! expressions, whose types their stored state has.

use std::ops::ControlFlow;
use std::sync::{Arc, Mutex};

use arrow::array::{ArrayRef, AsArray, StringBuilder};
use arrow::datatypes::{DataType, Int64Type};
use datafusion_common::{DataFusionError, Result, exec_datafusion_err};
use datafusion_expr::{ColumnarValue, ScalarUDF, Volatility, create_udf};
use isthmus_query_protocol::Semantics;
use regex::Regex;
use sqlparser::ast::{
    DuplicateTreatment, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, Spanned,
    Value, Visit, VisitMut, visit_expressions, visit_expressions_mut,
};
use sqlparser::dialect::GenericDialect;
use sqlparser::parser::Parser;

use crate::expr::{Pattern, rewrite};
use crate::problem::{self, located};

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
pub fn translate(node: &mut (impl Visit + VisitMut), semantics: Semantics) -> Result<()> {
    if semantics == Semantics::Flink {
        refuse_unordered(&*node)?;
    }
    let visited = visit_expressions_mut(node, |expr| match translated(expr, semantics) {
        Ok(Some(new)) => {
            *expr = new;
            ControlFlow::Continue(())
        }
        Ok(None) => ControlFlow::Continue(()),
        Err(error) => ControlFlow::Break(error),
    });
    visited.break_value().map_or_else(|| rewrite(node, semantics), Err)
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

fn translated(expr: &Expr, semantics: Semantics) -> Result<Option<Expr>> {
    if let Some(aggregate) = string_agg(expr) {
        return Ok(Some(aggregate));
    }
    let Some((name, arguments)) = call(expr) else { return Ok(None) };
    let refuse = |message: &str| located(expr.span(), message);
    let pattern = |expr: &Expr| {
        let text = if let Expr::Value(value) = expr { value.clone().into_string() } else { None };
        Pattern::new(text.as_deref()).map_err(|error| refuse(&problem::text(&error)))
    };
    let millis = |time: &str| format!("CAST(to_timestamp_millis({time}) AS BIGINT)");
    let unit_ms = |unit: &Expr| match unit.to_string().to_uppercase().as_str() {
        "SECOND" => Ok(1_000),
        "MINUTE" => Ok(60_000),
        "HOUR" => Ok(3_600_000),
        "DAY" => Ok(86_400_000),
        _ => Err(refuse("the unit must be SECOND, MINUTE, HOUR or DAY")),
    };
    let template = match (name.as_str(), arguments.as_slice()) {
        ("proctime", _) => {
            return Err(refuse(
                "PROCTIME() is not available in expressions: add a column such as \
                 `arrived AS PROCTIME()` to the table, and use that",
            ));
        }
        // DataFusion would evaluate these once, when the query starts.
        ("today" | "current_time" | "localtime", _) => {
            return Err(refuse("use CURRENT_TIMESTAMP or CURRENT_DATE for the current time"));
        }
        ("tumble" | "hop" | "session", [first, ..]) if !matches!(first, Expr::Subquery(_)) => {
            return Err(refuse(
                "write a window as a table function: FROM TABLE(TUMBLE(TABLE t, DESCRIPTOR(ts), \
                 INTERVAL '1' MINUTE)) GROUP BY window_start, window_end",
            ));
        }
        _ if semantics == Semantics::Flink => return Ok(None),
        ("year" | "quarter" | "month" | "week" | "hour" | "minute" | "second", [_]) => {
            format!("date_part('{name}', $1)")
        }
        ("dayofmonth", [_]) => "date_part('day', $1)".into(),
        ("dayofyear", [_]) => "date_part('doy', $1)".into(),
        ("dayofweek", [_]) => "(date_part('dow', $1) + 1)".into(),
        ("timestampadd", [unit, _, _]) => {
            format!("to_timestamp_millis({} + $2 * {})", millis("$3"), unit_ms(unit)?)
        }
        ("timestampdiff", [unit, _, _]) => {
            format!("(({} - {}) / {})", millis("$3"), millis("$2"), unit_ms(unit)?)
        }
        ("mod", [_, _]) => "($1 % $2)".into(),
        ("if", [_, _, _]) => "CASE WHEN $1 THEN $2 ELSE $3 END".into(),
        ("regexp", [_, _]) => "regexp_like($1, $2)".into(),
        ("regexp_replace", [_, _, _]) => "regexp_replace($1, $2, $3, 'g')".into(),
        ("regexp_extract", [_, _]) => "regexp_extract($1, $2, 0)".into(),
        ("date_format", [_, format]) => {
            format!("to_char($1, {})", Value::SingleQuotedString(pattern(format)?.strftime))
        }
        ("to_timestamp", [_, format]) => {
            let (mut pattern, mut text) = (pattern(format)?, "$1");
            // DataFusion drops an hour that has no minutes.
            if pattern.has(&["%H", "%-H", "%I", "%-I"]) && !pattern.has(&["%M", "%-M"]) {
                (pattern.strftime, text) = (pattern.strftime + ":%M", "$1 || ':00'");
            }
            format!("to_timestamp_millis({text}, {})", Value::SingleQuotedString(pattern.strftime))
        }
        ("to_timestamp_ltz", [_]) => "to_timestamp_millis($1)".into(),
        ("to_timestamp_ltz", [_, precision]) => match precision.to_string().as_str() {
            "0" => "to_timestamp_millis(CAST($1 * CAST(1000 AS BIGINT) AS BIGINT))".into(),
            "3" => "to_timestamp_millis(CAST($1 AS BIGINT))".into(),
            _ => return Err(refuse("the precision must be 0 for seconds, or 3 for milliseconds")),
        },
        _ => return Ok(None),
    };
    let parsed = Parser::new(&GenericDialect).try_with_sql(&template)?.parse_expr();
    let mut new = parsed.map_err(DataFusionError::from)?;
    let _ = visit_expressions_mut(&mut new, |expr| {
        if let Expr::Value(value) = expr
            && let Value::Placeholder(name) = &value.value
            && let Ok(number) = name[1..].parse::<usize>()
        {
            *expr = Expr::Nested(Box::new(arguments[number - 1].clone()));
        }
        ControlFlow::<()>::Continue(())
    });
    Ok(Some(new))
}

/// `LISTAGG` is renamed, since a template would drop its `DISTINCT` and `FILTER`.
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

/// The legacy functions that no expression of DataFusion's can stand for.
pub fn own() -> [Arc<ScalarUDF>; 2] {
    let compiled = Mutex::new(None::<Regex>);
    [
        text_part("split_index", |text, separator, index| Ok(text.split(separator).nth(index))),
        text_part("regexp_extract", move |text, pattern, group| {
            let mut compiled = compiled.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
            let regex = match &mut *compiled {
                Some(regex) if regex.as_str() == pattern => regex,
                other => {
                    other.insert(Regex::new(pattern).map_err(|e| exec_datafusion_err!("{e}"))?)
                }
            };
            Ok(regex.captures(text).and_then(|groups| Some(groups.get(group)?.as_str())))
        }),
    ]
}

/// A function of a text, a pattern and an index, which returns a part of the text.
fn text_part(
    name: &str,
    part: impl for<'a> Fn(&'a str, &str, usize) -> Result<Option<&'a str>> + Send + Sync + 'static,
) -> Arc<ScalarUDF> {
    let invoke = move |arguments: &[ColumnarValue]| {
        let arrays = ColumnarValue::values_to_arrays(arguments)?;
        let (texts, patterns) = (arrays[0].as_string::<i32>(), arrays[1].as_string::<i32>());
        let mut parts = StringBuilder::new();
        for row in texts.iter().zip(patterns).zip(arrays[2].as_primitive::<Int64Type>()) {
            parts.append_option(match row {
                ((Some(text), Some(pattern)), Some(index @ 0..)) => {
                    part(text, pattern, index as usize)?
                }
                _ => None,
            });
        }
        Ok(ColumnarValue::Array(Arc::new(parts.finish()) as ArrayRef))
    };
    let types = vec![DataType::Utf8, DataType::Utf8, DataType::Int64];
    Arc::new(create_udf(name, types, DataType::Utf8, Volatility::Immutable, Arc::new(invoke)))
}
