//! Fits the columns of a query to those of the table that it inserts into.

use arrow::compute::can_cast_types;
use datafusion_common::{Result, ScalarValue};
use datafusion_expr::{Expr, LogicalPlan, LogicalPlanBuilder, cast, lit};
use sqlparser::ast::Ident;
use sqlparser::tokenizer::Span;

use super::table::{Origin, Table};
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
        let value = match names.iter().position(|listed| listed == name) {
            Some(at) if !can_cast_types(schema.field(at).data_type(), kind) => {
                let (from, to) = (type_name(schema.field(at).data_type()), type_name(kind));
                let message = format!(
                    "column {} of the SELECT is {from}, but '{name}' is {to}. Columns are matched \
                     by position",
                    at + 1
                );
                return Err(located(span, message));
            }
            Some(at) => Expr::Column(schema.qualified_field(at).into()),
            None => lit(ScalarValue::Null),
        };
        columns.push(cast(value, kind.clone()).alias(name));
    }
    Ok((LogicalPlanBuilder::new(plan).project(columns)?.build()?, key))
}
