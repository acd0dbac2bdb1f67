//! Encodes rows as the bodies of messages.

use std::fmt::Write;
use std::sync::{Arc, LazyLock};

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch, StructArray};
use arrow::datatypes::{DataType, Field, Fields, Schema};
use arrow::json::writer::{EncoderOptions, make_encoder};
use arrow::util::display::{ArrayFormatter, FormatOptions};
use datafusion_common::Result;
use isthmus_query_protocol::{Column, Format, RECORD_BYTES_MAX};

use super::special::{Special, distant_times, non_finite};
use super::{Outbox, Reason};
use crate::plan::options::Options;

static SQL_TIMESTAMPS: LazyLock<EncoderOptions> = LazyLock::new(|| style("%Y-%m-%d %H:%M:%S%.3f"));
static ISO_TIMESTAMPS: LazyLock<EncoderOptions> = LazyLock::new(|| style("%Y-%m-%dT%H:%M:%S%.3fZ"));

fn style(timestamp: &str) -> EncoderOptions {
    EncoderOptions::default()
        .with_explicit_nulls(true)
        .with_timestamp_format(timestamp.into())
        .with_timestamp_tz_format(timestamp.into())
}

/// The longest routing key of AMQP.
pub const KEY_BYTES_MAX: usize = 255;

pub struct Encoder {
    /// The columns of the body, with their indices.
    fields: Vec<(usize, Field)>,
    key: Option<usize>,
    format: Format,
    delimiter: char,
    style: &'static EncoderOptions,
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
            style: if is_iso { &ISO_TIMESTAMPS } else { &SQL_TIMESTAMPS },
        }
    }

    pub fn has_key(&self) -> bool {
        self.key.is_some()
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
        let distant = distant_times(&StructArray::from(rows.clone()))?;
        let accept = &mut |row: usize, body: &[u8]| {
            let key = keys.filter(|keys| keys.is_valid(row)).map_or("", |keys| keys.value(row));
            let error = if let Some(ms) = distant.get(&row) {
                format!("{ms} ms is outside the years 0 to 9999: check the timestamp's unit")
            } else if body.len() > RECORD_BYTES_MAX {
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
        let special = Special { plain: self.style };
        let options = self.style.clone().with_encoder_factory(Arc::new(special));
        let (mut encoder, mut body) = (make_encoder(&field, &objects, &options)?, Vec::new());
        for row in 0..count {
            body.clear();
            encoder.encode(row, &mut body);
            accept(row, &body);
        }
        Ok(())
    }

    fn csv(&self, rows: &RecordBatch, accept: Accept<'_>) -> Result<()> {
        let options = FormatOptions::new().with_timestamp_format(self.style.timestamp_format());
        let mut columns = Vec::new();
        for column in self.fields.iter().map(|(at, _)| rows.column(*at)) {
            let mut special = non_finite(column)?;
            special.extend(distant_times(column)?);
            columns.push((ArrayFormatter::try_new(column, &options)?, special));
        }
        let (mut line, mut value) = (String::new(), String::new());
        for row in 0..rows.num_rows() {
            line.clear();
            for (at, (column, special)) in columns.iter().enumerate() {
                line.extend((at > 0).then_some(self.delimiter));
                value.clear();
                match special.get(&row) {
                    Some(text) => value += text,
                    None => column.value(row).write(&mut value)?,
                }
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
        kind if kind.is_binary() => "BYTES".into(),
        DataType::Date32 => "DATE".into(),
        DataType::Timestamp(..) => "TIMESTAMP(3)".into(),
        DataType::List(item) => format!("ARRAY<{}>", type_name(item.data_type())),
        DataType::Struct(fields) => {
            let fields = fields.iter().map(|it| {
                format!("`{}` {}", it.name().replace('`', "``"), type_name(it.data_type()))
            });
            format!("ROW<{}>", fields.collect::<Vec<_>>().join(", "))
        }
        DataType::Time32(_) | DataType::Time64(_) => "TIME".into(),
        DataType::Interval(_) | DataType::Duration(_) => "INTERVAL".into(),
        DataType::Map(..) => "MAP".into(),
        other => other.to_string().to_uppercase(),
    }
}
