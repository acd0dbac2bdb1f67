//! Fits the columns of a query to those of the table that it inserts into.

use arrow::datatypes::DataType;
use datafusion_common::{Result, ScalarValue};
use datafusion_expr::{Expr, LogicalPlan, LogicalPlanBuilder, cast, lit};
use sqlparser::ast::Ident;
use sqlparser::tokenizer::Span;

use super::table::{Origin, Table};
use crate::expr::Typed;
use crate::output::type_name;
use crate::problem::located;

/// A plan with the table's writable columns, and the index of the message key among them.
pub fn convert(
    plan: LogicalPlan,
    table: &Table,
    span: Span,
    listed: &[Ident],
) -> Result<(LogicalPlan, Option<usize>)> {
    let is_writable =
        |origin: &Origin| matches!(origin, Origin::Body | Origin::Key { is_virtual: false });
    let (fields, origins): (Vec<_>, Vec<_>) =
        table.schema.fields().iter().zip(&table.origins).filter(|it| is_writable(it.1)).unzip();
    let mut keys = (0..origins.len()).filter(|at| *origins[*at] != Origin::Body);
    let key = keys.next();
    if keys.next().is_some() {
        return Err(located(span, "a table that is written can have only one 'key' column"));
    }

    let mut names: Vec<&str> = Vec::new();
    for column in listed {
        let name = column.value.as_str();
        if names.contains(&name) || !fields.iter().any(|field| field.name() == name) {
            let message =
                format!("'{name}' is listed twice, or is not a column that can be written");
            return Err(located(column.span, message));
        }
        names.push(name);
    }
    if listed.is_empty() {
        names.extend(fields.iter().map(|field| field.name().as_str()));
    }
    let schema = plan.schema();
    if names.len() != schema.fields().len() {
        let (expected, given) = (names.len(), schema.fields().len());
        let message = format!(
            "the table '{}' takes {expected} columns ({}), but the SELECT has {given}",
            table.name,
            names.join(", ")
        );
        return Err(located(span, message));
    }

    let mut columns = Vec::new();
    for field in fields {
        let (name, kind) = (field.name(), field.data_type());
        let Some(at) = names.iter().position(|listed| listed == name) else {
            columns.push(cast(lit(ScalarValue::Null), kind.clone()).alias(name));
            continue;
        };
        let (expr, from) = (Expr::from(schema.qualified_field(at)), schema.field(at).data_type());
        let value = Typed { expr, kind: from.clone() }.to(kind).ok();
        let Some(value) = value.filter(|_| is_assignable(from, kind)) else {
            let (from, to) = (type_name(from), type_name(kind));
            let message = format!(
                "column {} of the SELECT is {from}, but '{name}' is {to}. Columns are matched by \
                 position: reorder them, or add a CAST",
                at + 1
            );
            return Err(located(span, message));
        };
        columns.push(value.expr.alias(name));
    }
    Ok((LogicalPlanBuilder::new(plan).project(columns)?.build()?, key))
}

/// Whether the conversion keeps a value's meaning. Flink also refuses narrower numbers and text.
fn is_assignable(from: &DataType, to: &DataType) -> bool {
    match (from, to) {
        (DataType::Null, _) | (_, DataType::Utf8) => true,
        (DataType::List(a), DataType::List(b)) => is_assignable(a.data_type(), b.data_type()),
        (DataType::Struct(a), DataType::Struct(b)) => {
            a.iter().zip(b).all(|(a, b)| is_assignable(a.data_type(), b.data_type()))
        }
        (DataType::Timestamp(..) | DataType::Date32, DataType::Timestamp(..)) => true,
        (_, DataType::Binary) => from.is_string() || from.is_binary(),
        _ if to.is_integer() => from.is_integer() || matches!(from, DataType::Decimal128(_, 0)),
        _ => from == to || (from.is_numeric() && to.is_numeric()),
    }
}
