//! A `BOOLEAN` column also takes the strings `"true"` and `"false"`, as in Flink.

use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray};
use arrow::error::ArrowError;
use arrow::json::{ArrayDecoder, Tape, TapeElement};

pub struct JsonBoolean;

impl ArrayDecoder for JsonBoolean {
    fn decode(&mut self, tape: &Tape<'_>, positions: &[u32]) -> Result<ArrayRef, ArrowError> {
        let is = |index, word| tape.get_string(index).trim().eq_ignore_ascii_case(word);
        let values = positions.iter().map(|&at| match tape.get(at) {
            TapeElement::Null => Ok(None),
            TapeElement::True => Ok(Some(true)),
            TapeElement::False => Ok(Some(false)),
            TapeElement::String(index) if is(index, "true") => Ok(Some(true)),
            TapeElement::String(index) if is(index, "false") => Ok(Some(false)),
            _ => Err(tape.error(at, "true or false")),
        });
        Ok(Arc::new(values.collect::<Result<BooleanArray, _>>()?))
    }
}
