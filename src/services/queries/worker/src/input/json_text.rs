//! A `STRING` column takes any JSON value: an object or array as its JSON text, as in Flink.

use std::marker::PhantomData;
use std::sync::Arc;

use arrow::array::{ArrayRef, StringBuilder, downcast_integer};
use arrow::datatypes::{DataType, FieldRef};
use arrow::error::ArrowError;
use arrow::json::{ArrayDecoder, DecoderContext, DecoderFactory, Tape, TapeElement};
use serde_json::Value;

use super::json_boolean::JsonBoolean;
use super::json_number::{JsonFloat, JsonInteger};
use super::json_timestamp::JsonTimestamp;

#[derive(Debug)]
pub struct Decoders;

struct JsonText;

impl DecoderFactory for Decoders {
    fn make_default_decoder(
        &self,
        context: &DecoderContext,
        field: &FieldRef,
        is_nullable: bool,
    ) -> Result<Option<Box<dyn ArrayDecoder>>, ArrowError> {
        macro_rules! integers {
            ($kind:ty) => {
                Some(Box::new(JsonInteger::<$kind>(PhantomData)))
            };
        }
        Ok(match field.data_type() {
            DataType::Utf8 => Some(Box::new(JsonText)),
            DataType::Boolean => Some(Box::new(JsonBoolean)),
            DataType::Timestamp(..) | DataType::Date32 => {
                Some(Box::new(JsonTimestamp(context.make_builtin_decoder(field, is_nullable)?)))
            }
            DataType::Float32 | DataType::Float64 => {
                Some(Box::new(JsonFloat(context.make_builtin_decoder(field, is_nullable)?)))
            }
            kind => downcast_integer! { kind => (integers), _ => None },
        })
    }
}

impl ArrayDecoder for JsonText {
    fn decode(&mut self, tape: &Tape<'_>, positions: &[u32]) -> Result<ArrayRef, ArrowError> {
        let mut texts = StringBuilder::with_capacity(positions.len(), 16 * positions.len());
        for &at in positions {
            match tape.get(at) {
                TapeElement::Null => texts.append_null(),
                TapeElement::String(index) => texts.append_value(tape.get_string(index)),
                _ => texts.append_value(text(tape, at)?),
            }
        }
        Ok(Arc::new(texts.finish()))
    }
}

/// Does not recurse, since the publisher chooses the depth.
fn text(tape: &Tape<'_>, first: u32) -> Result<String, ArrowError> {
    // For each open value, whether it is an object, and how many keys and values it has had.
    let (mut text, mut open) = (String::new(), Vec::<(bool, usize)>::new());
    for at in first..tape.next(first, "a value")? {
        let element = tape.get(at);
        if matches!(element, TapeElement::EndObject(_) | TapeElement::EndList(_)) {
            text.extend(open.pop().map(|(is_object, _)| if is_object { '}' } else { ']' }));
            continue;
        }
        if let Some((is_object, count)) = open.last_mut() {
            let is_value = *is_object && *count % 2 == 1;
            text.extend((*count > 0).then_some(if is_value { ':' } else { ',' }));
            *count += 1;
        }
        match element {
            TapeElement::StartObject(_) | TapeElement::StartList(_) => {
                let is_object = matches!(element, TapeElement::StartObject(_));
                text.push(if is_object { '{' } else { '[' });
                open.push((is_object, 0));
            }
            TapeElement::String(index) => text += &Value::from(tape.get_string(index)).to_string(),
            TapeElement::Number(index) => text += tape.get_string(index),
            TapeElement::True => text += "true",
            TapeElement::False => text += "false",
            TapeElement::Null => text += "null",
            _ => return Err(tape.error(at, "a value")),
        }
    }
    Ok(text)
}
