//! `DataFormatConversionConfiguration`: JSON records become a Parquet file.

mod columns;
mod scalars;
mod schema;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use parquet::basic::{Compression, GzipLevel};
use parquet::errors::ParquetError;
use parquet::file::properties::{WriterProperties, WriterVersion};
use parquet::file::writer::SerializedFileWriter;
use serde_json::Value;

use self::columns::Columns;
pub use self::schema::TableSchema;
use crate::Invalid;
use crate::error_records::{ErrorRecord, Reason};
use crate::processors::Item;
use crate::settings::{list, text};
use crate::time_pattern::to_strptime;

const ERROR_TYPE: &str = "format-conversion-failed";

/// A row group may always take this much memory, and otherwise as much as the records.
const ROW_GROUP_BYTES_MIN: usize = 16 << 20;

/// How the members of JSON objects are matched with columns.
#[derive(Debug)]
struct Deserializer {
    ignores_case: bool,
    replaces_dots: bool,
    /// The JSON key of a column, by its name in lower case.
    keys: BTreeMap<String, String>,
    /// For `strptime`; empty for the default formats.
    timestamp_formats: Vec<String>,
}

impl Deserializer {
    fn read(config: &Value) -> Result<Deserializer, Invalid> {
        let (openx, hive) = (&config["OpenXJsonSerDe"], &config["HiveJsonSerDe"]);
        if openx.is_null() == hive.is_null() {
            return Err(Invalid::of("Deserializer", "give either OpenXJsonSerDe or HiveJsonSerDe"));
        }
        let formats = list(&hive["TimestampFormats"]).iter().map(|format| match text(format) {
            scalars::MILLIS => Ok(scalars::MILLIS.to_owned()),
            pattern => to_strptime(pattern).map_err(|why| Invalid::of("TimestampFormats", why)),
        });
        let mut deserializer = Deserializer {
            ignores_case: openx["CaseInsensitive"] != false,
            replaces_dots: openx["ConvertDotsInJsonKeysToUnderscores"] == true,
            keys: BTreeMap::new(),
            timestamp_formats: formats.collect::<Result<_, _>>()?,
        };
        for (column, key) in openx["ColumnToJsonKeyMappings"].as_object().into_iter().flatten() {
            let key = deserializer.normalize(text(key).to_owned());
            deserializer.keys.insert(column.to_lowercase(), key);
        }
        Ok(deserializer)
    }

    fn normalize(&self, key: String) -> String {
        let key = if self.replaces_dots && key.contains('.') { key.replace('.', "_") } else { key };
        if self.ignores_case && key.contains(char::is_uppercase) { key.to_lowercase() } else { key }
    }

    /// The normalized key of the column or field `name`.
    fn key_of<'k>(&'k self, name: &'k str) -> Cow<'k, str> {
        let lower: Cow<'k, str> = if name.contains(char::is_uppercase) {
            name.to_lowercase().into()
        } else {
            name.into()
        };
        match self.keys.get(&*lower) {
            Some(key) => key.into(),
            None if self.ignores_case => lower,
            None => name.into(),
        }
    }
}

pub(crate) struct Conversion {
    /// The name of its [`TableSchema`].
    pub(crate) table: String,
    deserializer: Deserializer,
    properties: Arc<WriterProperties>,
    row_group_bytes_max: usize,
}

impl Conversion {
    pub(crate) fn read(config: &Value) -> Result<Conversion, Invalid> {
        let part = |name: &str| {
            config.get(name).ok_or_else(|| Invalid(format!("format conversion requires {name}")))
        };
        let table = part("SchemaConfiguration")?;
        let parquet = &part("OutputFormatConfiguration")?["Serializer"]["ParquetSerDe"];
        let size = |name: &str, default| parquet[name].as_u64().map_or(default, |it| it as usize);
        let properties = WriterProperties::builder()
            .set_compression(match text(&parquet["Compression"]) {
                "UNCOMPRESSED" => Compression::UNCOMPRESSED,
                "GZIP" => Compression::GZIP(GzipLevel::default()),
                _ => Compression::SNAPPY,
            })
            .set_writer_version(match text(&parquet["WriterVersion"]) {
                "V2" => WriterVersion::PARQUET_2_0,
                _ => WriterVersion::PARQUET_1_0,
            })
            .set_dictionary_enabled(parquet["EnableDictionaryCompression"] == true)
            .set_data_page_size_limit(size("PageSizeBytes", 1 << 20));
        Ok(Conversion {
            table: TableSchema::name(text(&table["DatabaseName"]), text(&table["TableName"])),
            deserializer: Deserializer::read(&part("InputFormatConfiguration")?["Deserializer"])?,
            properties: Arc::new(properties.build()),
            row_group_bytes_max: size("BlockSizeBytes", 256 << 20),
        })
    }

    /// Returns the file with `items`, after taking out those that do not fit the schema.
    pub(crate) fn convert(
        &self,
        schema: &TableSchema,
        items: &mut Vec<Item>,
    ) -> (Vec<u8>, Vec<ErrorRecord>) {
        let (mut converted, mut errors) = (Vec::new(), Vec::new());
        match self.write(schema, items, &mut converted, &mut errors) {
            Ok(file) => {
                *items = converted;
                (file, errors)
            }
            Err(error) => {
                let code = "DataFormatConversion.InternalError";
                let reason = Reason::of_record(ERROR_TYPE, code, error.to_string());
                (Vec::new(), ErrorRecord::all(&std::mem::take(items), &reason))
            }
        }
    }

    fn write(
        &self,
        schema: &TableSchema,
        items: &[Item],
        converted: &mut Vec<Item>,
        errors: &mut Vec<ErrorRecord>,
    ) -> Result<Vec<u8>, ParquetError> {
        let input_bytes: usize = items.iter().map(|item| item.data.len()).sum();
        let row_group_bytes = input_bytes.max(ROW_GROUP_BYTES_MIN).min(self.row_group_bytes_max);
        let properties = Arc::clone(&self.properties);
        let mut file = SerializedFileWriter::new(Vec::new(), schema.to_parquet()?, properties)?;
        let mut columns = Columns::new(schema, &self.deserializer);
        for item in items {
            match columns.add(&item.data) {
                Ok(()) => converted.push(item.clone()),
                Err(why) => {
                    let code = "DataFormatConversion.MalformedData";
                    errors.push(ErrorRecord::of(item, Reason::of_record(ERROR_TYPE, code, why)));
                }
            }
            if columns.weight >= row_group_bytes {
                columns.flush(&mut file)?;
            }
        }
        columns.flush(&mut file)?;
        file.into_inner()
    }
}

#[cfg(test)]
mod tests;
