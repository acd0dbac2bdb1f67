//! `NOT NULL` and `PARTITIONED BY` of a table that is written.

use std::sync::Arc;

use arrow::array::{Array, AsArray, StringArray};
use arrow::datatypes::DataType;
use datafusion_common::{Result, exec_err};
use datafusion_expr::{
    ColumnarValue, Expr, LogicalPlan, LogicalPlanBuilder, Volatility, cast, create_udf, lit,
};
use isthmus_query_protocol::Endpoint;
use sqlparser::ast::Ident;
use sqlparser::tokenizer::Span;

use super::table::{Table, named};
use crate::output::KEY_BYTES_MAX;
use crate::problem::located;

/// Takes and returns a plan with the table's writable columns, and the index of the key among them.
pub fn apply(
    (plan, mut key): (LogicalPlan, Option<usize>),
    table: &Table,
    span: Span,
    listed: &[Ident],
) -> Result<(LogicalPlan, Option<usize>)> {
    if table.required.is_empty() && table.partitioned_by.is_empty() {
        return Ok((plan, key));
    }
    let mut columns = Vec::new();
    for field in plan.schema().fields() {
        let name = field.name();
        if !table.required.iter().any(|at| table.schema.field(*at).name() == name) {
            columns.push(named(name));
        } else if listed.is_empty() || listed.iter().any(|column| column.value == *name) {
            columns.push(not_null(name, field.data_type()).alias(name));
        } else {
            return Err(located(span, format!("'{name}' is NOT NULL, so the INSERT must list it")));
        }
    }
    if !table.partitioned_by.is_empty() {
        if let Some(conflict) = key_conflict(&table.options.endpoint, key.is_some()) {
            let name = &table.name;
            let message = format!("PARTITIONED BY sets the key of '{name}', but {conflict}");
            return Err(located(span, message));
        }
        key = Some(columns.len());
        columns.push(partition_key(table).alias("PARTITIONED BY"));
    }
    Ok((LogicalPlanBuilder::new(plan).project(columns)?.build()?, key))
}

fn key_conflict(endpoint: &Endpoint, has_key_column: bool) -> Option<&'static str> {
    Some(match endpoint {
        Endpoint::Topic { .. } => "that would replace its topic: remove it",
        Endpoint::Firehose { .. } => {
            "a delivery stream has no keys: remove it, and use Firehose's dynamic partitioning"
        }
        Endpoint::Exchange { routing_key, .. } if !routing_key.is_empty() => {
            "so does 'routing-key': remove one of them"
        }
        _ if has_key_column => "so does its 'key' column: make that column VIRTUAL",
        _ => return None,
    })
}

/// The column's value. It fails on NULL, which rejects the row.
fn not_null(name: &str, kind: &DataType) -> Expr {
    let error = format!("the column '{name}' is NOT NULL, but the result has NULL");
    let invoke = move |arguments: &[ColumnarValue]| match &arguments[0] {
        ColumnarValue::Array(values) if values.logical_null_count() > 0 => exec_err!("{error}"),
        ColumnarValue::Scalar(value) if value.is_null() => exec_err!("{error}"),
        values => Ok(values.clone()),
    };
    let types = vec![kind.clone()];
    create_udf("not_null", types, kind.clone(), Volatility::Immutable, Arc::new(invoke))
        .call(vec![named(name)])
}

/// As in Flink's Kinesis sink, NULL is spelled out and a long key is truncated.
fn partition_key(table: &Table) -> Expr {
    let invoke = |arguments: &[ColumnarValue]| {
        let arrays = ColumnarValue::values_to_arrays(arguments)?;
        let parts: Vec<&StringArray> = arrays.iter().map(|part| part.as_string()).collect();
        let keys = (0..parts[0].len()).map(|row| {
            let texts = parts.iter().map(|it| if it.is_null(row) { "null" } else { it.value(row) });
            let mut key: String = texts.collect();
            key.truncate(key.floor_char_boundary(KEY_BYTES_MAX));
            key
        });
        Ok(ColumnarValue::Array(Arc::new(StringArray::from_iter_values(keys))))
    };
    let delimiter = table.options.key_delimiter.as_deref().unwrap_or("|");
    let text = |at: &usize| cast(named(table.schema.field(*at).name()), DataType::Utf8);
    let parts = table.partitioned_by.iter().flat_map(|at| [lit(delimiter), text(at)]);
    let parts: Vec<Expr> = parts.skip(1).collect();
    let types = vec![DataType::Utf8; parts.len()];
    create_udf("partition_key", types, DataType::Utf8, Volatility::Immutable, Arc::new(invoke))
        .call(parts)
}
