//! CBOR (RFC 8949) as the Java SDK sends it to Kinesis and expects it back.
//!
//! Timestamps are integer milliseconds under tag 1, although the RFC says seconds.

use std::borrow::Cow;

use isthmus_aws_mapping::json::{self, Value};
use minicbor::data::{IanaTag, Type};
use minicbor::decode::{Decoder, Error as Malformed};
use minicbor::encode::Encoder;

use crate::common::error::{Code, Error};

/// Values in a request; PutRecords has 2,000. A value may take one byte, and 200 in memory.
const VALUES_MAX: usize = json::VALUES_MAX / 10;

/// Levels of nesting. No request has more than ten, and the decoder is recursive.
const DEPTH_MAX: u8 = 32;

/// Begins an array of indefinite length.
pub(crate) const BEGIN_ARRAY: u8 = 0x9f;
/// Begins a map of indefinite length.
pub(crate) const BEGIN_MAP: u8 = 0xbf;
/// Ends either.
pub(crate) const END: u8 = 0xff;

/// The parameters of a CBOR request. Strings and blobs are borrowed unless they come in chunks.
pub(crate) fn read(body: &[u8]) -> Result<Value<'_>, Error> {
    if body.is_empty() {
        return Ok(Value::Map(Vec::new()));
    }
    let mut reader = Reader { decoder: Decoder::new(body), values_left: VALUES_MAX };
    let value = reader.value(DEPTH_MAX).and_then(|value| match reader.decoder.position() {
        end if end == body.len() => Ok(value),
        end => Err(Malformed::message("trailing bytes").at(end)),
    });
    value.map_err(|error| {
        Error::new(Code::MalformedRequest, format!("The body is not valid CBOR: {error}"))
    })
}

struct Reader<'b> {
    decoder: Decoder<'b>,
    values_left: usize,
}

impl<'b> Reader<'b> {
    /// Announced lengths allocate nothing: only values that were read do.
    fn value(&mut self, depth: u8) -> Result<Value<'b>, Malformed> {
        let depth = depth.checked_sub(1).ok_or_else(|| Malformed::message("nested too deeply"))?;
        self.values_left =
            self.values_left.checked_sub(1).ok_or_else(|| Malformed::message("too many values"))?;
        let decoder = &mut self.decoder;
        Ok(match decoder.datatype()? {
            Type::Null => decoder.null().map(|()| Value::Null)?,
            Type::Undefined => decoder.undefined().map(|()| Value::Null)?,
            Type::Bool => Value::Bool(decoder.bool()?),
            Type::F16 | Type::F32 | Type::F64 => Value::Double(decoder.f64()?),
            Type::String | Type::StringIndef => Value::Text(self.text()?),
            Type::Bytes => Value::Bytes(Cow::Borrowed(decoder.bytes()?)),
            Type::BytesIndef => {
                let mut bytes = Vec::new();
                for chunk in decoder.bytes_iter()? {
                    bytes.extend_from_slice(chunk?);
                }
                Value::Bytes(Cow::Owned(bytes))
            }
            Type::Array | Type::ArrayIndef => {
                let (mut left, mut items) = (decoder.array()?, Vec::new());
                while self.has_next(&mut left)? {
                    items.push(self.value(depth)?);
                }
                Value::List(items)
            }
            Type::Map | Type::MapIndef => {
                let (mut left, mut members) = (decoder.map()?, Vec::new());
                while self.has_next(&mut left)? {
                    members.push((self.text()?, self.value(depth)?));
                }
                Value::Map(members)
            }
            Type::Tag => match IanaTag::try_from(decoder.tag()?) {
                Ok(IanaTag::Timestamp) => self.value(depth)?,
                _ => return Err(Malformed::message("only tag 1 (timestamp) is supported")),
            },
            _ => Value::Int(decoder.i64()?),
        })
    }

    fn text(&mut self) -> Result<Cow<'b, str>, Malformed> {
        match self.decoder.datatype()? {
            Type::StringIndef => self.decoder.str_iter()?.collect::<Result<_, _>>().map(Cow::Owned),
            _ => self.decoder.str().map(Cow::Borrowed),
        }
    }

    /// Whether an array or a map has another item. `left` is `None` if its length is indefinite.
    fn has_next(&mut self, left: &mut Option<u64>) -> Result<bool, Malformed> {
        match left {
            Some(0) => return Ok(false),
            Some(left) => *left -= 1,
            None if self.decoder.datatype()? == Type::Break => {
                self.decoder.set_position(self.decoder.position() + 1);
                return Ok(false);
            }
            None => {}
        }
        Ok(true)
    }
}

// Writing to a vector cannot fail, so the results below are ignored.

#[inline]
pub(crate) fn write_text(out: &mut Vec<u8>, utf8: &[u8]) {
    let _ = Encoder::new(&mut *out).str_len(utf8.len() as u64);
    out.extend_from_slice(utf8);
}

#[inline]
pub(crate) fn write(out: &mut Vec<u8>, value: impl minicbor::Encode<()>) {
    let _ = minicbor::encode(value, out);
}

#[inline]
pub(crate) fn write_blob(out: &mut Vec<u8>, bytes: &[u8]) {
    let _ = Encoder::new(out).bytes(bytes);
}

#[inline]
pub(crate) fn write_timestamp(out: &mut Vec<u8>, ms: u64) {
    let _ = Encoder::new(out).tag(IanaTag::Timestamp).and_then(|encoder| encoder.u64(ms));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn definite_and_indefinite_lengths_are_read_alike() {
        let definite = b"\xa2\x61D\x42ab\x61L\x83\x20\xc1\x19\x03\xe8\x62xy";
        let indefinite =
            b"\xbf\x61D\x5f\x41a\x41b\xff\x61L\x9f\x20\x19\x03\xe8\x7f\x61x\x61y\xff\xff\xff";
        let list = vec![Value::Int(-1), Value::Int(1_000), Value::Text("xy".into())];
        let members =
            vec![("D".into(), Value::Bytes(b"ab".into())), ("L".into(), Value::List(list))];
        assert_eq!(read(definite), Ok(Value::Map(members)));
        assert_eq!(read(indefinite), read(definite));
    }

    #[test]
    fn malformed_and_oversized_input_is_refused() {
        let many = [&[BEGIN_ARRAY][..], &vec![0; VALUES_MAX], &[END]].concat();
        for body in [
            &b"\xbf"[..],
            b"\xff",
            b"\xa0\x00",
            b"\xa1\x01\x01",
            b"\x61\xff",
            b"\xc2\x41\x01",
            b"\x1b\xff\xff\xff\xff\xff\xff\xff\xff",
            b"\x5b\x7f\xff\xff\xff\xff\xff\xff\xff",
            b"\x9b\x7f\xff\xff\xff\xff\xff\xff\xff",
            &[0x81; 10_000],
            &[0xc1; 10_000],
            &many,
        ] {
            assert_eq!(read(body).expect_err("refused").code, Code::MalformedRequest);
        }
    }
}
