//! Functions that run as one loop over the columns of a batch.

use std::borrow::Cow;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, AsArray, BooleanArray, Decimal128Array, Float64Array, Int64Array,
    NullBufferBuilder, StringArray, StringBuilder,
};
use arrow::buffer::NullBuffer;
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{
    ArrowPrimitiveType, DataType, Decimal128Type, Float64Type, Int64Type, TimestampMillisecondType,
};
use datafusion_common::{Result, ScalarValue};
use datafusion_expr::{
    ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};

use super::Typed;

/// Takes the arguments and the number of rows. A constant argument has one value.
type Run = dyn Fn(&[ArrayRef], usize) -> Result<ArrayRef> + Send + Sync;

struct Kernel {
    name: String,
    arguments: Vec<DataType>,
    kind: DataType,
    signature: Signature,
    run: Box<Run>,
}

/// Calls are equal if their names and arguments are, so `run` must depend on nothing else.
/// Without arguments, it is evaluated anew for each batch.
pub fn kernel(
    name: &str,
    arguments: &[Typed],
    kind: &DataType,
    run: impl Fn(&[ArrayRef], usize) -> Result<ArrayRef> + Send + Sync + 'static,
) -> Result<Typed> {
    build(name, arguments, kind, Box::new(run))
}

fn build(name: &str, arguments: &[Typed], kind: &DataType, run: Box<Run>) -> Result<Typed> {
    let constants: Option<Vec<_>> = arguments.iter().map(Typed::constant).collect();
    let signature = match constants {
        _ if arguments.is_empty() => Signature::nullary(Volatility::Volatile),
        // An error in a constant refuses the query, instead of rejecting every row.
        Some(constants) => {
            let arrays = constants.iter().map(|it| it.to_array()).collect::<Result<Vec<_>>>()?;
            return Ok(Typed::literal(ScalarValue::try_from_array(&run(&arrays, 1)?, 0)?));
        }
        None => Signature::user_defined(Volatility::Immutable),
    };
    let (exprs, arguments) = arguments.iter().cloned().map(|it| (it.expr, it.kind)).unzip();
    let kernel = Kernel { name: name.into(), arguments, kind: kind.clone(), signature, run };
    Ok(Typed { expr: ScalarUDF::from(kernel).call(exprs), kind: kind.clone() })
}

impl ScalarUDFImpl for Kernel {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, _: &[DataType]) -> Result<Vec<DataType>> {
        Ok(self.arguments.clone())
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(self.kind.clone())
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let arrays = call.args.iter().map(|it| it.to_array(1)).collect::<Result<Vec<_>>>()?;
        if call.args.iter().any(|it| matches!(it, ColumnarValue::Array(_))) {
            return Ok((self.run)(&arrays, call.number_rows)?.into());
        }
        Ok(ScalarValue::try_from_array(&(self.run)(&arrays, 1)?, 0)?.into())
    }
}

impl fmt::Debug for Kernel {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.name)
    }
}

impl PartialEq for Kernel {
    fn eq(&self, other: &Kernel) -> bool {
        (&self.name, &self.arguments, &self.kind) == (&other.name, &other.arguments, &other.kind)
    }
}

impl Eq for Kernel {}

impl Hash for Kernel {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}

/// An argument, downcast once for the batch. Only the field of its type has values.
struct Column<'a> {
    integers: &'a [i64],
    doubles: &'a [f64],
    decimals: &'a [i128],
    texts: Option<&'a StringArray>,
    /// 0 for a constant.
    stride: usize,
}

#[derive(Clone, Copy)]
pub struct Row<'a> {
    columns: &'a [Column<'a>],
    index: usize,
}

impl<'a> Row<'a> {
    fn index(self, argument: usize) -> usize {
        self.index * self.columns[argument].stride
    }

    /// A `BIGINT`, or the milliseconds of a timestamp.
    pub fn integer(self, argument: usize) -> i64 {
        self.columns[argument].integers[self.index(argument)]
    }

    pub fn double(self, argument: usize) -> f64 {
        self.columns[argument].doubles[self.index(argument)]
    }

    pub fn unscaled(self, argument: usize) -> i128 {
        self.columns[argument].decimals[self.index(argument)]
    }

    pub fn text(self, argument: usize) -> &'a str {
        self.columns[argument].texts.map_or("", |texts| texts.value(self.index(argument)))
    }
}

/// The arguments, and the rows in which none is NULL.
fn columns(arrays: &[ArrayRef], rows: usize) -> (Vec<Column<'_>>, NullBuffer) {
    fn values<T: ArrowPrimitiveType>(array: &ArrayRef) -> Option<&[T::Native]> {
        Some(array.as_primitive_opt::<T>()?.values())
    }
    let (mut columns, mut present) = (Vec::new(), None);
    for array in arrays {
        let integers = values::<Int64Type>(array).or(values::<TimestampMillisecondType>(array));
        columns.push(Column {
            integers: integers.unwrap_or_default(),
            doubles: values::<Float64Type>(array).unwrap_or_default(),
            decimals: values::<Decimal128Type>(array).unwrap_or_default(),
            texts: array.as_string_opt(),
            stride: usize::from(array.len() == rows),
        });
        if array.len() == rows {
            present = NullBuffer::union(present.as_ref(), array.nulls());
        } else if array.is_null(0) {
            present = Some(NullBuffer::new_null(rows));
        }
    }
    (columns, present.unwrap_or_else(|| NullBuffer::new_valid(rows)))
}

/// Arrow's cast, which fails for a value that does not fit.
pub fn checked_cast(array: &dyn Array, kind: &DataType) -> Result<ArrayRef> {
    Ok(cast_with_options(array, kind, &CastOptions { safe: false, ..CastOptions::default() })?)
}

pub trait Output: Default {
    fn array(values: Vec<Self>, nulls: Option<NullBuffer>, kind: &DataType) -> Result<ArrayRef>;
}

impl Output for i64 {
    fn array(values: Vec<i64>, nulls: Option<NullBuffer>, kind: &DataType) -> Result<ArrayRef> {
        checked_cast(&Int64Array::new(values.into(), nulls), kind)
    }
}

impl Output for f64 {
    fn array(values: Vec<f64>, nulls: Option<NullBuffer>, kind: &DataType) -> Result<ArrayRef> {
        checked_cast(&Float64Array::new(values.into(), nulls), kind)
    }
}

impl Output for i128 {
    fn array(values: Vec<i128>, nulls: Option<NullBuffer>, kind: &DataType) -> Result<ArrayRef> {
        Ok(Arc::new(Decimal128Array::new(values.into(), nulls).with_data_type(kind.clone())))
    }
}

impl Output for bool {
    fn array(values: Vec<bool>, nulls: Option<NullBuffer>, _: &DataType) -> Result<ArrayRef> {
        Ok(Arc::new(BooleanArray::new(values.into(), nulls)))
    }
}

/// A kernel whose result is NULL if an argument is.
pub fn map<T: Output>(
    name: &str,
    arguments: &[Typed],
    kind: &DataType,
    each: impl Fn(Row<'_>) -> Result<Option<T>> + Send + Sync + 'static,
) -> Result<Typed> {
    let result = kind.clone();
    kernel(name, arguments, kind, move |arrays, rows| {
        let (columns, present) = columns(arrays, rows);
        let (mut values, mut nulls) = (Vec::with_capacity(rows), NullBufferBuilder::new(rows));
        for (index, is_present) in present.iter().enumerate() {
            let value = if is_present { each(Row { columns: &columns, index })? } else { None };
            nulls.append(value.is_some());
            values.push(value.unwrap_or_default());
        }
        T::array(values, nulls.finish(), &result)
    })
}

/// As [`map`], for a result of type `STRING`.
pub fn map_text(
    name: &str,
    arguments: &[Typed],
    each: impl for<'a> Fn(Row<'a>) -> Result<Option<Cow<'a, str>>> + Send + Sync + 'static,
) -> Result<Typed> {
    kernel(name, arguments, &DataType::Utf8, move |arrays, rows| {
        let (columns, present) = columns(arrays, rows);
        let mut texts = StringBuilder::with_capacity(rows, 16 * rows);
        for (index, is_present) in present.iter().enumerate() {
            let row = Row { columns: &columns, index };
            texts.append_option(if is_present { each(row)? } else { None });
        }
        Ok(Arc::new(texts.finish()))
    })
}
