//! What a `CREATE TABLE` defines: columns, their origin, and the watermark.

use std::sync::Arc;

use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion_common::{Column, DFSchema, Result, TableReference, plan_err};
use datafusion_expr::{Expr, ExprSchemable, LogicalPlan, LogicalPlanBuilder, TableSource, cast};
use isthmus_query_protocol::{Endpoint, Format};
use sqlparser::ast::{self, Ident};

use super::context::{Context, TIMESTAMP, simplify};
use super::functions::call;
use super::options::Options;
use super::precision::other_precision;
use super::time::shifted_column;
use crate::expr::reads_clock;
use crate::input::messages::Property;
use crate::problem::{self, located};
use crate::syntax::{ColumnKind, CreateTable};

/// Where a column's values come from.
#[derive(Clone, Debug, PartialEq)]
pub enum Origin {
    Body,
    Key {
        is_virtual: bool,
    },
    Timestamp,
    Offset,
    Partition,
    Property(Property),
    /// The timestamp, raised where needed so that no record is late.
    ProcessingTime,
    /// The event time, which is needed before any operator runs. Other computed columns are
    /// projections.
    Computed(Box<Expr>),
}

/// A table's stored columns. `plan` adds the computed ones.
pub struct Table {
    pub name: String,
    pub options: Options,
    pub schema: SchemaRef,
    pub origins: Vec<Origin>,
    /// The columns that are `NOT NULL`.
    pub required: Vec<usize>,
    pub partitioned_by: Vec<usize>,
    /// A column that is declared with another precision than `TIMESTAMP(3)`.
    pub other_precision: Option<String>,
    /// The column with the event time, and the watermark's delay in milliseconds.
    pub watermark: Option<(usize, i64)>,
}

impl TableSource for Table {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }
}

pub fn named(name: &str) -> Expr {
    Expr::Column(Column::new_unqualified(name))
}

/// The table, and the plan that reads all its columns.
pub fn define(
    context: &Context,
    create: &CreateTable,
    options: Options,
) -> Result<(Arc<Table>, LogicalPlan)> {
    let (mut fields, mut origins) = (Vec::new(), Vec::new());
    for (at, (name, kind)) in create.columns.iter().enumerate() {
        if create.columns[..at].iter().any(|(other, _)| other.value == name.value) {
            return Err(located(
                name.span,
                format!("the column '{}' is defined twice", name.value),
            ));
        }
        let column = stored(context, kind, &options);
        if let Some((kind, origin)) = column.map_err(|e| located(name.span, problem::text(&e)))? {
            fields.push(Field::new(&name.value, kind, true));
            origins.push(origin);
        }
    }
    let in_body = origins.iter().filter(|origin| **origin == Origin::Body).count();
    if options.format == Format::Raw && in_body != 1 {
        let message = "the format 'raw' needs exactly one STRING or BYTES column";
        return Err(located(create.name.span, message));
    }

    let stored = DFSchema::try_from(Schema::new(fields.clone()))?;
    let mut columns = Vec::new();
    for (name, kind) in &create.columns {
        let is_event_time = create.watermark.as_ref().is_some_and(|it| it.0.value == name.value);
        columns.push(match kind {
            ColumnKind::Computed(expr) if !is_processing_time(expr) => {
                let expr = context.expr((**expr).clone(), &stored)?;
                if is_event_time && reads_clock(&expr) {
                    let message =
                        "the current time cannot have a WATERMARK: use a column AS PROCTIME()";
                    return Err(located(name.span, message));
                }
                if is_event_time && matches!(expr.get_type(&stored)?, DataType::Timestamp(..)) {
                    fields.push(Field::new(&name.value, TIMESTAMP, true));
                    let expr = simplify(cast(expr, TIMESTAMP), &stored)?;
                    origins.push(Origin::Computed(Box::new(expr)));
                    named(&name.value)
                } else {
                    expr.alias(&name.value)
                }
            }
            _ => named(&name.value),
        });
    }

    let (name, schema) = (create.name.value.clone(), Arc::new(Schema::new(fields)));
    let watermark = create.watermark.as_ref().map(|it| watermark(context, &schema, &it.0, &it.1));
    let watermark = watermark.transpose()?;
    let required = create.required.iter().map(|column| schema.index_of(&column.value));
    let required = required.collect::<Result<_, _>>()?;
    let partitioned_by = partition_columns(create, &schema, &origins)?;
    if partitioned_by.is_empty() && options.key_delimiter.is_some() {
        let message = "'sink.partitioner-field-delimiter' needs PARTITIONED BY";
        return Err(located(create.name.span, message));
    }
    let table = Arc::new(Table {
        name,
        options,
        schema,
        origins,
        required,
        partitioned_by,
        other_precision: other_precision(create),
        watermark,
    });
    let reference = TableReference::bare(table.name.as_str());
    let scan = LogicalPlanBuilder::scan(reference.clone(), Arc::clone(&table) as _, None)?;
    Ok((table, scan.project(columns)?.alias(reference)?.build()?))
}

fn partition_columns(
    create: &CreateTable,
    schema: &Schema,
    origins: &[Origin],
) -> Result<Vec<usize>> {
    let index = |column: &Ident| match schema.column_with_name(&column.value) {
        Some((at, field)) if origins[at] == Origin::Body && !field.data_type().is_nested() => {
            Ok(at)
        }
        _ => {
            let expected = "a column of the body that is not a ROW or ARRAY";
            let message = format!("PARTITIONED BY needs {expected}, but found '{}'", column.value);
            Err(located(column.span, message))
        }
    };
    create.partitioned_by.iter().map(index).collect()
}

fn is_processing_time(expr: &ast::Expr) -> bool {
    call(expr).is_some_and(|(name, arguments)| name == "proctime" && arguments.is_empty())
}

fn stored(
    context: &Context,
    kind: &ColumnKind,
    options: &Options,
) -> Result<Option<(DataType, Origin)>> {
    let format = options.format;
    match kind {
        ColumnKind::Computed(expr) => {
            Ok(is_processing_time(expr).then_some((TIMESTAMP, Origin::ProcessingTime)))
        }
        ColumnKind::Body(written) => {
            let kind = context.data_type(written.clone())?;
            if !is_encodable(&kind, format) {
                let format = format!("{format:?}").to_lowercase();
                return plan_err!("the format '{format}' does not support the type {written}");
            }
            Ok(Some((kind, Origin::Body)))
        }
        ColumnKind::Metadata { kind, key, is_virtual } => {
            let (origin, expected, name) = match key.as_str() {
                "key" => (Origin::Key { is_virtual: *is_virtual }, DataType::Utf8, "STRING"),
                "timestamp" => (Origin::Timestamp, TIMESTAMP, "TIMESTAMP(3)"),
                "offset" => (Origin::Offset, DataType::Int64, "BIGINT"),
                "partition" => (Origin::Partition, DataType::Utf8, "STRING"),
                _ => {
                    (Origin::Property(property(key, &options.endpoint)?), DataType::Utf8, "STRING")
                }
            };
            if context.data_type(kind.clone())? != expected {
                return plan_err!("the metadata '{key}' has the type {name}");
            }
            Ok(Some((expected, origin)))
        }
    }
}

fn property(key: &str, endpoint: &Endpoint) -> Result<Property> {
    let Some(property) = Property::named(key) else {
        return plan_err!(
            "unknown metadata '{key}': use METADATA FROM 'key', 'timestamp', 'offset', \
             'partition', 'client-id', 'user', 'headers' or 'headers.NAME'"
        );
    };
    if property.is_of_publisher() && matches!(endpoint, Endpoint::Stream { .. }) {
        return plan_err!("a stream does not record the '{key}': read a topic or an exchange");
    }
    Ok(property)
}

fn is_encodable(kind: &DataType, format: Format) -> bool {
    match (kind, format) {
        (_, Format::Raw) => matches!(kind, DataType::Utf8 | DataType::Binary),
        (DataType::Struct(fields), Format::Json) => {
            fields.iter().all(|field| is_encodable(field.data_type(), format))
        }
        (DataType::List(item), Format::Json) => is_encodable(item.data_type(), format),
        (DataType::Utf8 | DataType::Boolean | DataType::Date32 | DataType::Timestamp(..), _) => {
            true
        }
        _ => kind.is_numeric(),
    }
}

fn watermark(
    context: &Context,
    schema: &Schema,
    column: &Ident,
    expr: &ast::Expr,
) -> Result<(usize, i64)> {
    let name = &column.value;
    let found = schema.column_with_name(name).filter(|(_, field)| *field.data_type() == TIMESTAMP);
    let Some((index, _)) = found else {
        let message = format!(
            "a WATERMARK needs a TIMESTAMP(3) column, and '{name}' is none. For a number, add a \
             column such as `ts AS TO_TIMESTAMP_LTZ(millis, 3)`"
        );
        return Err(located(column.span, message));
    };
    let schema = DFSchema::try_from(schema.clone())?;
    match shifted_column(&simplify(context.expr(expr.clone(), &schema)?, &schema)?, &schema) {
        Some((shifted, shift @ ..=0)) if shifted == index => Ok((index, -shift)),
        _ => {
            let example = format!("WATERMARK FOR {column} AS {column} - INTERVAL '5' SECOND");
            Err(located(column.span, format!("a watermark has the form {example}")))
        }
    }
}
