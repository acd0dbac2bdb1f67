//! Encodes rows as the bodies of messages.

use std::fmt::Write;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch, StructArray};
use arrow::datatypes::{DataType, Field, Fields, Schema};
use arrow::json::writer::{EncoderOptions, make_encoder};
use arrow::util::display::{ArrayFormatter, FormatOptions};
use datafusion_common::Result;
use isthmus_query_protocol::{Column, Format, RECORD_BYTES_MAX};

use super::{Outbox, Reason};
use crate::plan::options::Options;

const SQL_TIMESTAMP: &str = "%Y-%m-%d %H:%M:%S%.3f";
const ISO_TIMESTAMP: &str = "%Y-%m-%dT%H:%M:%S%.3fZ";

/// The longest routing key of AMQP.
const KEY_BYTES_MAX: usize = 255;

pub struct Encoder {
    /// The columns of the body, with their indices.
    fields: Vec<(usize, Field)>,
    key: Option<usize>,
    format: Format,
    delimiter: char,
    timestamp: &'static str,
}

/// Takes the index of a row and its body.
type Accept<'a> = &'a mut dyn FnMut(usize, &[u8]);

impl Encoder {
    pub fn new(
        schema: &Schema,
        key: Option<usize>,
        format: Format,
        options: Option<&Options>,
    ) -> Encoder {
        let fields = schema.fields().iter().map(|field| (**field).clone()).enumerate();
        let is_iso = options.is_some_and(|options| options.has_iso_timestamps);
        Encoder {
            fields: fields.filter(|(at, _)| Some(*at) != key).collect(),
            key,
            format,
            delimiter: options.map_or(',', |options| options.delimiter.into()),
            timestamp: if is_iso { ISO_TIMESTAMP } else { SQL_TIMESTAMP },
        }
    }

    pub fn columns(&self) -> Vec<Column> {
        let column = |field: &Field| Column {
            name: field.name().clone(),
            kind: type_name(field.data_type()),
        };
        self.fields.iter().map(|(_, field)| column(field)).collect()
    }

    pub fn write(&self, output: usize, rows: &RecordBatch, outbox: &mut Outbox) -> Result<()> {
        let keys = self.key.map(|column| rows.column(column).as_string::<i32>());
        let accept = &mut |row: usize, body: &[u8]| {
            let key = keys.filter(|keys| keys.is_valid(row)).map_or("", |keys| keys.value(row));
            let error = if body.len() > RECORD_BYTES_MAX {
                format!("the result is larger than {RECORD_BYTES_MAX} bytes")
            } else if key.len() > KEY_BYTES_MAX {
                format!("the result's key is longer than {KEY_BYTES_MAX} bytes")
            } else {
                return outbox.add(Some(output), key, body);
            };
            outbox.reject(Reason::Failed, &error, None, body);
        };
        match self.format {
            Format::Json => self.json(rows, accept),
            Format::Csv => self.csv(rows, accept),
            Format::Raw => self.raw(rows, accept),
        }
    }

    /// Rejects one row on which an expression has failed.
    pub fn reject(&self, row: &RecordBatch, error: &str, outbox: &mut Outbox) {
        let mut body = Vec::new();
        // The error is worth keeping even if the row has a type without a JSON form.
        let _ = self.json(row, &mut |_, json| body.extend_from_slice(json));
        outbox.reject(Reason::Failed, error, None, &body);
    }

    fn json(&self, rows: &RecordBatch, accept: Accept<'_>) -> Result<()> {
        let (fields, columns): (Vec<Field>, Vec<ArrayRef>) = (self.fields.iter())
            .map(|(at, field)| {
                let column = Arc::clone(rows.column(*at));
                (Field::new(field.name(), column.data_type().clone(), true), column)
            })
            .unzip();
        let (fields, count) = (Fields::from(fields), rows.num_rows());
        let objects = StructArray::try_new_with_length(fields, columns, None, count)?;
        let field = Arc::new(Field::new("", objects.data_type().clone(), false));
        let options = EncoderOptions::default()
            .with_explicit_nulls(true)
            .with_timestamp_format(self.timestamp.into())
            .with_timestamp_tz_format(self.timestamp.into());
        let (mut encoder, mut body) = (make_encoder(&field, &objects, &options)?, Vec::new());
        for row in 0..count {
            body.clear();
            encoder.encode(row, &mut body);
            accept(row, &body);
        }
        Ok(())
    }

    fn csv(&self, rows: &RecordBatch, accept: Accept<'_>) -> Result<()> {
        let options = FormatOptions::new().with_timestamp_format(Some(self.timestamp));
        let columns =
            self.fields.iter().map(|(at, _)| ArrayFormatter::try_new(rows.column(*at), &options));
        let columns = columns.collect::<Result<Vec<_>, _>>()?;
        let (mut line, mut value) = (String::new(), String::new());
        for row in 0..rows.num_rows() {
            line.clear();
            for (at, column) in columns.iter().enumerate() {
                line.extend((at > 0).then_some(self.delimiter));
                value.clear();
                write!(value, "{}", column.value(row))?;
                if value.contains([self.delimiter, '"', '\r', '\n']) {
                    write!(line, "\"{}\"", value.replace('"', "\"\""))?;
                } else {
                    line += &value;
                }
            }
            accept(row, line.as_bytes());
        }
        Ok(())
    }

    fn raw(&self, rows: &RecordBatch, accept: Accept<'_>) -> Result<()> {
        let bodies = arrow::compute::cast(rows.column(self.fields[0].0), &DataType::Binary)?;
        let bodies = bodies.as_binary::<i32>().iter().enumerate();
        bodies.for_each(|(row, body)| accept(row, body.unwrap_or_default()));
        Ok(())
    }
}

/// A type as `CREATE TABLE` names it.
pub fn type_name(kind: &DataType) -> String {
    match kind {
        DataType::Boolean => "BOOLEAN".into(),
        DataType::Int8 => "TINYINT".into(),
        DataType::Int16 => "SMALLINT".into(),
        DataType::Int32 => "INT".into(),
        kind if kind.is_integer() => "BIGINT".into(),
        DataType::Float32 => "FLOAT".into(),
        DataType::Float64 => "DOUBLE".into(),
        DataType::Decimal128(digits, scale) => format!("DECIMAL({digits}, {scale})"),
        DataType::Utf8 | DataType::Utf8View | DataType::LargeUtf8 => "STRING".into(),
        DataType::Binary => "BYTES".into(),
        DataType::Date32 => "DATE".into(),
        DataType::Timestamp(..) => "TIMESTAMP(3)".into(),
        DataType::List(item) => format!("ARRAY<{}>", type_name(item.data_type())),
        DataType::Struct(fields) => {
            let fields = fields.iter().map(|it| {
                format!("`{}` {}", it.name().replace('`', "``"), type_name(it.data_type()))
            });
            format!("ROW<{}>", fields.collect::<Vec<_>>().join(", "))
        }
        other => other.to_string(),
    }
}
