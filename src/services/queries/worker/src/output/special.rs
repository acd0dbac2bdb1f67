//! Values that Arrow would write as `null` or as an error text: NaN, infinities and distant times.

use std::collections::BTreeMap;

use arrow::array::{Array, AsArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, FieldRef, Float64Type, Int64Type, TimeUnit};
use arrow::error::ArrowError;
use arrow::json::writer::{Encoder, EncoderFactory, EncoderOptions, NullableEncoder, make_encoder};

use crate::expr::{TIMESTAMPS, float_text};

/// The text of some values, by row.
pub type Texts = BTreeMap<usize, String>;

/// NaN and infinities, as Java writes them.
pub fn non_finite(array: &dyn Array) -> Result<Texts, ArrowError> {
    if !array.data_type().is_floating() {
        return Ok(Texts::new());
    }
    let values = cast(array, &DataType::Float64)?;
    let values = values.as_primitive::<Float64Type>().values().iter().enumerate();
    let found = values.filter(|(row, value)| !value.is_finite() && array.is_valid(*row));
    Ok(found.map(|(row, value)| (row, float_text(*value))).collect())
}

/// The milliseconds of times outside the years 0 to 9999, also inside rows and arrays.
pub fn distant_times(array: &dyn Array) -> Result<Texts, ArrowError> {
    let of_unit = |ms: i64| -> Result<Texts, ArrowError> {
        let values = cast(array, &DataType::Int64)?;
        let values = values.as_primitive::<Int64Type>().values().iter();
        let values = values.map(|it| it.saturating_mul(ms)).enumerate();
        Ok(values
            .filter(|it| !TIMESTAMPS.contains(&it.1))
            .map(|it| (it.0, it.1.to_string()))
            .collect())
    };
    let mut found = match array.data_type() {
        DataType::Timestamp(TimeUnit::Millisecond, _) => of_unit(1)?,
        DataType::Timestamp(TimeUnit::Second, _) => of_unit(1_000)?,
        DataType::Timestamp(TimeUnit::Microsecond, _) => {
            distant_times(&cast(array, &DataType::Timestamp(TimeUnit::Millisecond, None))?)?
        }
        DataType::Date32 => of_unit(86_400_000)?,
        DataType::Struct(_) => {
            let columns = array.as_struct().columns().iter().map(|it| distant_times(it));
            columns.collect::<Result<Vec<_>, _>>()?.into_iter().flatten().collect()
        }
        DataType::List(_) => {
            let lists = array.as_list::<i32>();
            let row =
                |item| lists.offsets().partition_point(|it| *it as usize <= item).checked_sub(1);
            distant_times(lists.values())?
                .into_iter()
                .filter_map(|it| Some((row(it.0)?, it.1)))
                .collect()
        }
        _ => Texts::new(),
    };
    found.retain(|row, _| *row < array.len() && array.is_valid(*row));
    Ok(found)
}

/// Writes these values as JSON strings.
#[derive(Debug)]
pub struct Special {
    /// Without this factory.
    pub plain: &'static EncoderOptions,
}

impl EncoderFactory for Special {
    fn make_default_encoder<'a>(
        &self,
        field: &'a FieldRef,
        array: &'a dyn Array,
        _: &'a EncoderOptions,
    ) -> Result<Option<NullableEncoder<'a>>, ArrowError> {
        let texts = match array.data_type() {
            kind if kind.is_temporal() => distant_times(array)?,
            _ => non_finite(array)?,
        };
        if texts.is_empty() {
            return Ok(None);
        }
        let encoder = Replacing { texts, others: make_encoder(field, array, self.plain)? };
        Ok(Some(NullableEncoder::new(Box::new(encoder), array.nulls().cloned())))
    }
}

struct Replacing<'a> {
    texts: Texts,
    others: NullableEncoder<'a>,
}

impl Encoder for Replacing<'_> {
    fn encode(&mut self, row: usize, out: &mut Vec<u8>) {
        match self.texts.get(&row) {
            Some(text) => out.extend(format!("\"{text}\"").bytes()),
            None => self.others.encode(row, out),
        }
    }
}
