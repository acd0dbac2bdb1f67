//! Splits JSON objects into the columns of a row group, with Parquet's definition and repetition
//! levels.

use bytes::Bytes;
use parquet::data_type::{
    BoolType, ByteArray, ByteArrayType, DataType, DoubleType, FixedLenByteArrayType, FloatType,
    Int32Type, Int64Type, Int96, Int96Type,
};
use parquet::errors::ParquetError;
use parquet::file::writer::{SerializedColumnWriter, SerializedFileWriter};
use serde_json::value::RawValue;

use super::Deserializer;
use super::scalars::{Cell, NANOSECONDS_PER_DAY};
use super::schema::{Field, Scalar, TableSchema, Type, decimal_bytes};
use crate::json;

/// Each element of an array takes memory in every column below it, however short its JSON is.
const RECORD_BYTES_MAX: usize = 64 << 20;

const JULIAN_DAY_OF_1970: i128 = 2_440_588;

#[derive(Clone, Copy, Default)]
struct Levels {
    definition: i16,
    repetition: i16,
    /// The number of arrays and maps around the value.
    depth: i16,
}

impl Levels {
    /// Within a value that is not null.
    fn defined(self) -> Levels {
        Levels { definition: self.definition + 1, ..self }
    }

    /// Of the element `index` of the array or map with these levels.
    fn element(self, index: usize) -> Levels {
        let depth = self.depth + 1;
        let repetition = if index == 0 { self.repetition } else { depth };
        Levels { definition: self.definition + 2, repetition, depth }
    }
}

struct Column {
    of: Scalar,
    definitions: Vec<i16>,
    repetitions: Vec<i16>,
    /// The values. Those of strings are where they end in `bytes`.
    numbers: Vec<i128>,
    bytes: Vec<u8>,
}

/// The rows that are not yet written.
pub(super) struct Columns<'c> {
    schema: &'c TableSchema,
    deserializer: &'c Deserializer,
    columns: Vec<Column>,
    /// The index of the column that gets the next value.
    next: usize,
    /// The memory that they take.
    pub(super) weight: usize,
    /// The weight at which the current record is refused.
    weight_max: usize,
}

impl<'c> Columns<'c> {
    pub(super) fn new(schema: &'c TableSchema, deserializer: &'c Deserializer) -> Columns<'c> {
        let columns = schema.leaves().into_iter().map(Column::new).collect();
        Columns { schema, deserializer, columns, next: 0, weight: 0, weight_max: 0 }
    }

    /// Adds a row for each object in `record`, or none at all.
    pub(super) fn add(&mut self, record: &[u8]) -> Result<(), String> {
        let lengths = |it: &Column| (it.definitions.len(), it.numbers.len(), it.bytes.len());
        let (before, weight) = (Vec::from_iter(self.columns.iter().map(lengths)), self.weight);
        self.weight_max = weight + RECORD_BYTES_MAX;
        let schema = self.schema;
        let added = json::objects(record).try_for_each(|object| {
            self.next = 0;
            self.add_fields(&schema.columns, object?, Levels::default())
        });
        if added.is_err() {
            self.weight = weight;
            for (column, (levels, numbers, bytes)) in self.columns.iter_mut().zip(before) {
                column.definitions.truncate(levels);
                column.repetitions.truncate(levels);
                column.numbers.truncate(numbers);
                column.bytes.truncate(bytes);
            }
        }
        added
            .and_then(|()| (self.weight > weight).then_some(()).ok_or("the record is empty".into()))
    }

    fn add_fields(
        &mut self,
        fields: &[Field],
        object: &RawValue,
        levels: Levels,
    ) -> Result<(), String> {
        let deserializer = self.deserializer;
        let members = json::members(object)?.into_iter();
        let members: json::Members<'_> =
            members.map(|(key, value)| (deserializer.normalize(key), value)).collect();
        fields.iter().try_for_each(|Field { name, of }| {
            let value = members.get(&*deserializer.key_of(name)).copied();
            self.add_value(of, value, levels).map_err(|why| format!("{name}: {why}"))
        })
    }

    fn add_value(
        &mut self,
        of: &Type,
        value: Option<&RawValue>,
        levels: Levels,
    ) -> Result<(), String> {
        if self.weight > self.weight_max {
            return Err("the record has too many values".into());
        }
        let Some(value) = value.filter(|value| value.get() != "null") else {
            self.add_nulls(of, levels);
            return Ok(());
        };
        let first = self.next;
        match of {
            Type::Scalar(_) => {
                return self.add_scalar(json::text(value)?.unwrap_or_default(), levels.defined());
            }
            Type::Struct(fields) => return self.add_fields(fields, value, levels.defined()),
            Type::Array(item) => {
                let items: Vec<&RawValue> =
                    serde_json::from_str(value.get()).map_err(|_| "expected an array")?;
                for (index, each) in items.into_iter().enumerate() {
                    self.next = first;
                    self.add_value(item, Some(each), levels.element(index))?;
                }
            }
            Type::Map(_, item) => {
                for (index, (key, each)) in json::members(value)?.into_iter().enumerate() {
                    self.next = first;
                    self.add_scalar(key, levels.element(index))?;
                    self.add_value(item, Some(each), levels.element(index))?;
                }
            }
        }
        // It is empty.
        if self.next == first {
            self.add_nulls(of, levels.defined());
        }
        Ok(())
    }

    fn add_nulls(&mut self, of: &Type, levels: Levels) {
        of.for_each_leaf(&mut |_| {
            self.add_levels(levels);
        });
    }

    fn add_levels(&mut self, levels: Levels) -> &mut Column {
        let column = &mut self.columns[self.next];
        column.definitions.push(levels.definition);
        column.repetitions.push(levels.repetition);
        self.next += 1;
        self.weight += 2 * size_of::<i16>();
        column
    }

    fn add_scalar(&mut self, text: String, levels: Levels) -> Result<(), String> {
        self.weight += text.len() + size_of::<i128>();
        let cell = self.columns[self.next].of.read(text, &self.deserializer.timestamp_formats)?;
        let column = self.add_levels(levels);
        match cell {
            Cell::Number(number) => column.numbers.push(number),
            Cell::Bytes(bytes) => {
                column.bytes.extend(bytes);
                column.numbers.push(column.bytes.len() as i128);
            }
        }
        Ok(())
    }

    /// Writes the rows as a row group, and forgets them.
    pub(super) fn flush(
        &mut self,
        file: &mut SerializedFileWriter<Vec<u8>>,
    ) -> Result<(), ParquetError> {
        if std::mem::take(&mut self.weight) == 0 {
            return Ok(());
        }
        let mut group = file.next_row_group()?;
        for column in &mut self.columns {
            let mut writer = group.next_column()?.expect("the file has the same schema");
            std::mem::replace(column, Column::new(column.of)).write(&mut writer)?;
            writer.close()?;
        }
        group.close().map(drop)
    }
}

impl Column {
    fn new(of: Scalar) -> Column {
        Column {
            of,
            definitions: Vec::new(),
            repetitions: Vec::new(),
            numbers: Vec::new(),
            bytes: Vec::new(),
        }
    }

    fn write(mut self, writer: &mut SerializedColumnWriter<'_>) -> Result<(), ParquetError> {
        let double = |bits: i128| f64::from_bits(bits as u64);
        match self.of {
            Scalar::Boolean => self.write_as::<BoolType>(writer, |it| it != 0),
            Scalar::Integer(64) => self.write_as::<Int64Type>(writer, |it| it as i64),
            Scalar::Integer(_) | Scalar::Date => self.write_as::<Int32Type>(writer, |it| it as i32),
            Scalar::Float => self.write_as::<FloatType>(writer, |it| double(it) as f32),
            Scalar::Double => self.write_as::<DoubleType>(writer, double),
            Scalar::Timestamp => self.write_as::<Int96Type>(writer, |it| {
                let day = it.div_euclid(NANOSECONDS_PER_DAY) + JULIAN_DAY_OF_1970;
                let nanoseconds = it.rem_euclid(NANOSECONDS_PER_DAY);
                let mut value = Int96::new();
                value.set_data(nanoseconds as u32, (nanoseconds >> 32) as u32, day as u32);
                value
            }),
            Scalar::Decimal { precision, .. } => {
                let unused = size_of::<i128>() - decimal_bytes(precision);
                self.write_as::<FixedLenByteArrayType>(writer, |it| {
                    it.to_be_bytes()[unused..].to_vec().into()
                })
            }
            Scalar::String(_) | Scalar::Binary => {
                let (bytes, mut start) = (Bytes::from(std::mem::take(&mut self.bytes)), 0);
                self.write_as::<ByteArrayType>(writer, |end| {
                    ByteArray::from(
                        bytes.slice(std::mem::replace(&mut start, end as usize)..end as usize),
                    )
                })
            }
        }
    }

    fn write_as<D: DataType>(
        &self,
        writer: &mut SerializedColumnWriter<'_>,
        convert: impl FnMut(i128) -> D::T,
    ) -> Result<(), ParquetError> {
        let values = Vec::from_iter(self.numbers.iter().copied().map(convert));
        let (definitions, repetitions) = (Some(&self.definitions[..]), Some(&self.repetitions[..]));
        writer.typed::<D>().write_batch(&values, definitions, repetitions).map(drop)
    }
}
