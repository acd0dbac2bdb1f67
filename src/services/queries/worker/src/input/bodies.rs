//! Decodes the bodies of records: one row each.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, BinaryArray, RecordBatch, StringArray};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use arrow::error::ArrowError;
use arrow::{csv, json};
use isthmus_query_protocol::Format;
use isthmus_query_protocol::frame::Record;

use super::json_array::OBJECTS_MAX;
use super::json_text::Decoders;
use crate::expr::{infinite_rows, names_infinity};
use crate::output::type_name;
use crate::plan::table::{Origin, Table};
use crate::problem;

pub struct Bodies {
    format: Format,
    delimiter: u8,
    /// For CSV all columns of the body; otherwise those that are used.
    schema: SchemaRef,
    /// The columns that are used, among all of the body.
    used: Vec<usize>,
}

impl Bodies {
    pub fn new(table: &Table, is_used: impl Fn(usize) -> bool) -> Bodies {
        let in_body = (0..table.origins.len()).filter(|at| table.origins[*at] == Origin::Body);
        let used = in_body.clone().enumerate().filter(|(_, at)| is_used(*at)).map(|(at, _)| at);
        let Table { options, schema, .. } = table;
        let fields = in_body.filter(|at| options.format != Format::Json || is_used(*at));
        let mut fields: Vec<Field> = fields.map(|at| schema.field(at).clone()).collect();
        if fields.is_empty() {
            // Arrow's decoders need a column to count rows.
            fields.push(Field::new("\0", DataType::Utf8, true));
        }
        let (schema, used) = (Arc::new(Schema::new(fields)), used.collect());
        Bodies { format: options.format, delimiter: options.delimiter, schema, used }
    }

    /// The used columns of all `records`, or an error if any is unreadable.
    pub fn decode(&self, records: &[Record<'_>]) -> Result<Vec<ArrayRef>, String> {
        let decoded = match self.format {
            Format::Json => self.json(records),
            Format::Csv => self.csv(records),
            Format::Raw => return self.raw(records).map_err(|_| "the body is not UTF-8".into()),
        };
        match decoded {
            Ok(Some(rows)) if rows.num_rows() == records.len() => Ok(match self.format {
                Format::Csv => rows.columns().iter().map(with_empty_strings).collect(),
                _ => rows.columns().to_vec(),
            }),
            Ok(_) if self.format == Format::Json => Err(format!(
                "the body is not one JSON object, or an array of up to {OBJECTS_MAX} objects"
            )),
            Ok(_) => Err("the body is not one line of CSV".into()),
            Err(error) => Err(problem::text(&error.into())),
        }
    }

    fn json(&self, records: &[Record<'_>]) -> Result<Option<RecordBatch>, ArrowError> {
        // With room for one more, a body with two objects is noticed in the last record too.
        let builder = json::ReaderBuilder::new(Arc::clone(&self.schema));
        let builder = builder.with_batch_size(records.len() + 1);
        let mut decoder = builder.with_decoder_factory(Arc::new(Decoders)).build_decoder()?;
        for (at, record) in records.iter().enumerate() {
            let json = json_of(record.body);
            if json.starts_with(b"[") {
                return Ok(None);
            }
            decoder.decode(json)?;
            if decoder.has_partial_record() || decoder.len() != at + 1 {
                return Ok(None);
            }
        }
        decoder.flush()
    }

    fn csv(&self, records: &[Record<'_>]) -> Result<Option<RecordBatch>, ArrowError> {
        let mut decoder = csv::ReaderBuilder::new(Arc::clone(&self.schema))
            .with_delimiter(self.delimiter)
            .with_projection(self.used.clone())
            .with_batch_size(records.len() + 1)
            .build_decoder();
        for (at, record) in records.iter().enumerate() {
            let mut line = without_byte_order_mark(record.body);
            while let [rest @ .., b'\r' | b'\n'] = line {
                line = rest;
            }
            // To the decoder, no bytes mean the end of the input.
            if line.is_empty() || decoder.decode(line)? < line.len() {
                return Ok(None);
            }
            decoder.decode(b"\n")?;
            if decoder.capacity() != records.len() - at {
                return Ok(None);
            }
        }
        let rows = decoder.flush()?;
        for column in rows.iter().flat_map(RecordBatch::columns) {
            let is_spelled =
                |row: &usize| records.get(*row).is_some_and(|it| names_infinity(it.body));
            if !infinite_rows(column)?.iter().all(is_spelled) {
                let kind = type_name(column.data_type());
                return Err(ArrowError::CsvError(format!("a number does not fit into {kind}")));
            }
        }
        Ok(rows)
    }

    fn raw(&self, records: &[Record<'_>]) -> Result<Vec<ArrayRef>, ArrowError> {
        let bodies = BinaryArray::from_iter_values(records.iter().map(|record| record.body));
        let strict = CastOptions { safe: false, ..CastOptions::default() };
        let kind = self.schema.field(0).data_type();
        self.used.iter().map(|_| cast_with_options(&bodies, kind, &strict)).collect()
    }
}

/// Arrow reads every empty CSV field as NULL. In Flink, an empty `STRING` stays one.
fn with_empty_strings(column: &ArrayRef) -> ArrayRef {
    match column.as_string_opt::<i32>() {
        Some(texts) if column.null_count() > 0 => {
            Arc::new(StringArray::from_iter_values(texts.iter().map(Option::unwrap_or_default)))
        }
        _ => Arc::clone(column),
    }
}

/// Firmware written in C often sends a string's final NUL.
pub fn json_of(body: &[u8]) -> &[u8] {
    let mut json = without_byte_order_mark(body).trim_ascii_start();
    while let [rest @ .., 0] = json {
        json = rest;
    }
    json
}

fn without_byte_order_mark(body: &[u8]) -> &[u8] {
    body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body)
}
