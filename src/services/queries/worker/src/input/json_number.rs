//! A number that its column cannot hold is unreadable. Arrow would cut its fraction, or make it infinite.

use std::marker::PhantomData;
use std::str::FromStr;
use std::sync::Arc;

use arrow::array::{ArrayRef, PrimitiveBuilder};
use arrow::datatypes::{ArrowPrimitiveType, DataType};
use arrow::error::ArrowError;
use arrow::json::{ArrayDecoder, Tape, TapeElement};

use crate::expr::{infinite_rows, names_infinity, whole_number};
use crate::output::type_name;

fn unfit(text: &str, kind: &DataType) -> ArrowError {
    let kind = type_name(kind);
    ArrowError::JsonError(format!(
        "'{text}' does not fit into {kind}: correct the value, or change the column's type"
    ))
}

pub struct JsonInteger<T>(pub PhantomData<fn() -> T>);

impl<T: ArrowPrimitiveType<Native: FromStr + TryFrom<i128>>> ArrayDecoder for JsonInteger<T> {
    fn decode(&mut self, tape: &Tape<'_>, positions: &[u32]) -> Result<ArrayRef, ArrowError> {
        let mut integers = PrimitiveBuilder::<T>::with_capacity(positions.len());
        for &at in positions {
            let text = match tape.get(at) {
                TapeElement::Null => {
                    integers.append_null();
                    continue;
                }
                TapeElement::Number(index) | TapeElement::String(index) => tape.get_string(index),
                _ => return Err(tape.error(at, "an integer")),
            };
            let value = text.parse().ok().or_else(|| whole_number(text)?.try_into().ok());
            integers.append_value(value.ok_or_else(|| unfit(text, &T::DATA_TYPE))?);
        }
        Ok(Arc::new(integers.finish()))
    }
}

pub struct JsonFloat(pub Box<dyn ArrayDecoder>);

impl ArrayDecoder for JsonFloat {
    fn decode(&mut self, tape: &Tape<'_>, positions: &[u32]) -> Result<ArrayRef, ArrowError> {
        let floats = self.0.decode(tape, positions)?;
        for row in infinite_rows(&floats)? {
            if let TapeElement::Number(index) | TapeElement::String(index) =
                tape.get(positions[row])
                && !names_infinity(tape.get_string(index).as_bytes())
            {
                return Err(unfit(tape.get_string(index), floats.data_type()));
            }
        }
        Ok(floats)
    }
}
