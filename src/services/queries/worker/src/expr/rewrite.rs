//! Turns syntax for which DataFusion has no hook into calls. Names with `$` are not for users.

use std::ops::ControlFlow;

use datafusion_common::{DataFusionError, Result};
use sqlparser::ast::{
    BinaryOperator, CastKind, CeilFloorKind, CharacterLength, DataType, DateTimeField,
    ExactNumberInfo, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentClause,
    FunctionArgumentList, FunctionArguments, Ident, JsonNullClause, Query, Select, SelectItem,
    SetExpr, Spanned, TrimWhereField, UnaryOperator, Value, VisitMut, VisitorMut,
};

use super::{aggregates, builders, is_among};
use crate::problem::located;

pub fn rewrite(node: &mut impl VisitMut) -> Result<()> {
    node.visit(&mut Rewriter).break_value().map_or(Ok(()), Err)
}

struct Rewriter;

impl VisitorMut for Rewriter {
    type Break = DataFusionError;

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<DataFusionError> {
        while let Expr::UnaryOp { op: UnaryOperator::Not, expr: condition } = expr
            && let Some(negated) = negation(condition)
        {
            *expr = negated;
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<DataFusionError> {
        let rewritten = added_syntax(expr).and_then(|()| shared_syntax(expr));
        rewritten.map_or_else(ControlFlow::Break, ControlFlow::Continue)
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<DataFusionError> {
        name_columns(&mut select.projection);
        ControlFlow::Continue(())
    }

    fn post_visit_select(&mut self, select: &mut Select) -> ControlFlow<DataFusionError> {
        for item in &mut select.projection {
            if let SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } = item {
                operand(expr);
            }
        }
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<DataFusionError> {
        if let SetExpr::Values(values) = &mut *query.body {
            values.rows.iter_mut().flat_map(|row| row.iter_mut()).for_each(operand);
        }
        ControlFlow::Continue(())
    }
}

/// DataFusion would name a column after the rewritten expression, and the field `a.b` as `t.a[b]`.
fn name_columns(items: &mut [SelectItem]) {
    let name = |item: &SelectItem| match item {
        SelectItem::UnnamedExpr(expr) => {
            Some(column_name(expr).unwrap_or_else(|| expr.to_string()))
        }
        SelectItem::ExprWithAlias { alias, .. } => Some(alias.value.clone()),
        _ => None,
    };
    let names: Vec<_> = items.iter().map(name).collect();
    for (item, name) in items.iter_mut().zip(&names) {
        let (SelectItem::UnnamedExpr(expr), Some(alias)) = (&mut *item, name) else { continue };
        let needs_alias = match expr {
            // Columns of the same name need their qualifiers, and a wildcard may include one.
            Expr::CompoundIdentifier(_) => {
                names.iter().filter(|it| *it == name || it.is_none()).count() == 1
            }
            _ => column_name(expr).is_none(),
        };
        if needs_alias {
            *item = SelectItem::ExprWithAlias { expr: take(expr), alias: Ident::new(alias) };
        }
    }
}

fn column_name(expr: &Expr) -> Option<String> {
    match expr {
        Expr::Nested(inner) => column_name(inner),
        Expr::Identifier(name) => Some(name.value.clone()),
        Expr::CompoundIdentifier(names) => names.last().map(|it| it.value.clone()),
        _ => None,
    }
}

fn take(expr: &mut Expr) -> Expr {
    std::mem::replace(expr, Expr::value(Value::Null))
}

fn text(value: &impl ToString) -> Expr {
    Expr::value(Value::SingleQuotedString(value.to_string()))
}

fn not(expr: Expr, is_negated: bool) -> Expr {
    if is_negated { Expr::UnaryOp { op: UnaryOperator::Not, expr: Box::new(expr) } } else { expr }
}

/// Passes a type as an argument.
fn null_of(data_type: DataType) -> Expr {
    let expr = Box::new(Expr::value(Value::Null));
    Expr::Cast { kind: CastKind::Cast, expr, data_type, format: None }
}

fn call<'a>(name: &str, arguments: impl IntoIterator<Item = &'a mut Expr>) -> Expr {
    let args = arguments.into_iter().map(|argument| {
        operand(argument);
        FunctionArg::Unnamed(FunctionArgExpr::Expr(take(argument)))
    });
    let (args, clauses) = (args.collect(), Vec::new());
    Expr::Function(Function {
        name: vec![Ident::new(name)].into(),
        uses_odbc_syntax: false,
        parameters: FunctionArguments::None,
        args: FunctionArguments::List(FunctionArgumentList {
            duplicate_treatment: None,
            args,
            clauses,
        }),
        within_group: Vec::new(),
        filter: None,
        null_treatment: None,
        over: None,
    })
}

/// Gives a literal Flink's type. Elsewhere, as in `GROUP BY 1`, a number is not a value.
pub fn operand(expr: &mut Expr) {
    let is_number =
        |it: &Expr| matches!(it, Expr::Value(it) if matches!(it.value, Value::Number(..)));
    match expr {
        _ if is_number(expr) => *expr = call("$number", [&mut text(expr)]),
        Expr::UnaryOp { op: UnaryOperator::Minus, expr: number } if is_number(number) => {
            *expr = call("$number", [&mut text(expr)]);
        }
        Expr::Nested(inner) | Expr::UnaryOp { expr: inner, .. } => operand(inner),
        Expr::Tuple(fields) => *expr = call("row", fields),
        _ => {}
    }
}

/// Flink evaluates `NOT (a > b)` as `a <= b`, which differs for NaN.
fn negation(condition: &mut Expr) -> Option<Expr> {
    use BinaryOperator::{And, Gt, GtEq, Lt, LtEq, Or};
    match condition {
        Expr::Nested(inner) => return negation(inner),
        Expr::UnaryOp { op: UnaryOperator::Not, expr } => return Some(take(expr)),
        Expr::Between { negated, .. } => *negated = !*negated,
        Expr::BinaryOp { left, op, right } => {
            let opposites = [(Lt, GtEq), (GtEq, Lt), (Gt, LtEq), (LtEq, Gt), (And, Or), (Or, And)];
            *op = opposites.into_iter().find(|it| it.0 == *op)?.1;
            for side in [left, right] {
                **side = not(take(side), matches!(op, And | Or));
            }
        }
        _ => return None,
    }
    Some(take(condition))
}

/// Syntax that DataFusion refuses.
fn added_syntax(expr: &mut Expr) -> Result<()> {
    let rounding = if matches!(expr, Expr::Floor { .. }) { "$floor" } else { "$ceil" };
    match expr {
        Expr::Floor { expr: time, field: CeilFloorKind::DateTimeField(unit) }
        | Expr::Ceil { expr: time, field: CeilFloorKind::DateTimeField(unit) }
            if *unit != DateTimeField::NoDateTime =>
        {
            *expr = call(rounding, [&mut text(unit), time]);
        }
        Expr::Interval(interval) if interval.last_field.is_some() => {
            let message = "an interval takes one unit, as in INTERVAL '90' MINUTE";
            return Err(located(expr.span(), message));
        }
        Expr::Interval(interval) => interval.leading_precision = None,
        Expr::Function(Function { name, args: FunctionArguments::List(list), .. }) => {
            let renamed = match (name.to_string().to_lowercase().as_str(), &list.clauses[..]) {
                ("json_object", [FunctionArgumentClause::JsonNullClause(nulls)]) => match nulls {
                    JsonNullClause::NullOnNull => "json_object",
                    JsonNullClause::AbsentOnNull => "$json_object_absent",
                },
                ("json_value", [FunctionArgumentClause::JsonReturningClause(returning)]) => {
                    let kind = null_of(returning.data_type.clone());
                    list.args.push(FunctionArg::Unnamed(FunctionArgExpr::Expr(kind)));
                    "$json_returning"
                }
                _ => return Ok(()),
            };
            list.clauses.clear();
            *name = vec![Ident::with_span(name.span(), renamed)].into();
        }
        _ => {}
    }
    Ok(())
}

/// Syntax to which DataFusion gives another meaning.
fn shared_syntax(expr: &mut Expr) -> Result<()> {
    *expr = match expr {
        Expr::BinaryOp { left, right, .. } => {
            operand(left);
            operand(right);
            return Ok(());
        }
        Expr::Function(_) => function(take(expr)),
        Expr::Cast { kind, expr, data_type, format: None } => cast(kind, expr, data_type)?,
        Expr::IsDistinctFrom(a, b) => not(call("$not_distinct", [&mut **a, b]), true),
        Expr::IsNotDistinctFrom(a, b) => call("$not_distinct", [&mut **a, b]),
        Expr::Between { expr, negated, low, high } => {
            call(if *negated { "$not_between" } else { "$between" }, [&mut **expr, low, high])
        }
        Expr::InList { expr, list, negated } => {
            not(call("$in", [&mut **expr].into_iter().chain(list)), *negated)
        }
        Expr::Like { negated, any: false, expr, pattern, escape_char } => {
            let arguments = [&mut **expr, pattern].into_iter().chain(escape_char.as_deref_mut());
            not(call("$like", arguments), *negated)
        }
        Expr::SimilarTo { negated, expr, pattern, escape_char } => {
            let arguments = [&mut **expr, pattern].into_iter().chain(escape_char.as_deref_mut());
            not(call("$similar", arguments), *negated)
        }
        Expr::Case { operand, conditions, else_result, .. } => {
            let name = if operand.is_some() { "$case_of" } else { "$case" };
            let branches = conditions.iter_mut().flat_map(|it| [&mut it.condition, &mut it.result]);
            let arguments = operand.as_deref_mut().into_iter().chain(branches);
            call(name, arguments.chain(else_result.as_deref_mut()))
        }
        Expr::Floor { expr, field: CeilFloorKind::DateTimeField(_) } => {
            call("floor", [&mut **expr])
        }
        Expr::Ceil { expr, field: CeilFloorKind::DateTimeField(_) } => call("ceil", [&mut **expr]),
        Expr::Extract { field, expr, .. } => call("$extract", [&mut text(field), expr]),
        Expr::Position { expr, r#in } => call("locate", [&mut **expr, r#in]),
        Expr::Substring { expr, substring_from: Some(from), substring_for, .. } => {
            call("substring", [&mut **expr, from].into_iter().chain(substring_for.as_deref_mut()))
        }
        Expr::Trim { expr, trim_where, trim_what, trim_characters } => {
            let name = match trim_where {
                Some(TrimWhereField::Leading) => "ltrim",
                Some(TrimWhereField::Trailing) => "rtrim",
                _ => "btrim",
            };
            let arguments = [&mut **expr].into_iter().chain(trim_what.as_deref_mut());
            call(name, arguments.chain(trim_characters.iter_mut().flatten()))
        }
        Expr::Overlay { expr, .. } => call("overlay", [&mut **expr]),
        Expr::Array(array) => call("$array", &mut array.elem),
        _ => return Ok(()),
    };
    Ok(())
}

fn function(mut expr: Expr) -> Expr {
    let Expr::Function(Function { name, args: FunctionArguments::List(list), .. }) = &mut expr
    else {
        return expr;
    };
    let name = name.0.last().and_then(|it| it.as_ident()).map(|it| it.value.to_lowercase());
    let name = name.unwrap_or_default();
    let is_aggregate = is_among(&name, aggregates::NAMES);
    if is_aggregate || builders().any(|it| it.0 == name) {
        for (at, argument) in list.args.iter_mut().enumerate() {
            let FunctionArg::Unnamed(FunctionArgExpr::Expr(argument)) = argument else { continue };
            if at == 0 && is_among(&name, "timestampadd timestampdiff") {
                *argument = text(argument);
            }
            operand(argument);
        }
    }
    // DataFusion's hook for aggregates does not know the types.
    if is_aggregate { call("$aggregate", [&mut expr]) } else { expr }
}

fn cast(kind: &CastKind, value: &mut Expr, data_type: &DataType) -> Result<Expr> {
    let length = |length: &Option<CharacterLength>| match length {
        Some(CharacterLength::IntegerLength { length, .. }) => Some(*length),
        _ => None,
    };
    let (data_type, length) = match data_type {
        DataType::Char(_) | DataType::Character(_) => {
            return Err(located(value.span(), "CAST to CHAR is not supported: use STRING or RPAD"));
        }
        DataType::Timestamp(Some(0..3), _) => {
            let message = "timestamps have milliseconds: use TIMESTAMP(3), or FLOOR(ts TO SECOND)";
            return Err(located(value.span(), message));
        }
        DataType::Timestamp(None, _) => {
            let message = "TIMESTAMP without a precision has microseconds: CAST to TIMESTAMP(3)";
            return Err(located(value.span(), message));
        }
        DataType::Varchar(most) => (DataType::Text, length(most)),
        DataType::Decimal(ExactNumberInfo::None) | DataType::Numeric(ExactNumberInfo::None) => {
            (DataType::Decimal(ExactNumberInfo::Precision(10)), None)
        }
        other => (other.clone(), None),
    };
    let is_try = matches!(kind, CastKind::TryCast | CastKind::SafeCast);
    let mut cast =
        call(if is_try { "$try_cast" } else { "$cast" }, [value, &mut null_of(data_type)]);
    Ok(match length {
        Some(length) => call("left", [&mut cast, &mut call("$number", [&mut text(&length)])]),
        None => cast,
    })
}
