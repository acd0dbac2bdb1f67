//! Reads CBOR (RFC 8949).

use minicbor::Decoder;
use minicbor::data::Type;
use minicbor::decode::Error;

use super::json::Item;

/// Tag 55799, which only marks data as CBOR.
const SELF_DESCRIBED: &[u8] = &[0xd9, 0xd9, 0xf7];

pub(super) fn item<'b>(input: &mut &'b [u8]) -> Option<Item<'b>> {
    let bytes: &'b [u8] = input.strip_prefix(SELF_DESCRIBED).unwrap_or(*input);
    let mut decoder = Decoder::new(bytes);
    let item = read(&mut decoder).ok()?;
    *input = bytes.get(decoder.position()..)?;
    Some(item)
}

fn read<'b>(decoder: &mut Decoder<'b>) -> Result<Item<'b>, Error> {
    Ok(match decoder.datatype()? {
        Type::Null | Type::Undefined => decoder.skip().map(|()| Item::Null)?,
        Type::Bool => Item::Bool(decoder.bool()?),
        Type::F16 | Type::F32 | Type::F64 => Item::Float(decoder.f64()?),
        Type::String => Item::Text(decoder.str()?.into()),
        Type::StringIndef => Item::Text(decoder.str_iter()?.collect::<Result<String, _>>()?.into()),
        Type::Bytes => Item::Binary(decoder.bytes()?.into()),
        Type::BytesIndef => {
            let mut bytes = Vec::new();
            for chunk in decoder.bytes_iter()? {
                bytes.extend_from_slice(chunk?);
            }
            Item::Binary(bytes.into())
        }
        Type::Array | Type::ArrayIndef => Item::Array(decoder.array()?),
        Type::Map | Type::MapIndef => Item::Map(decoder.map()?),
        Type::Tag => Item::Tag(decoder.tag()?.into()),
        Type::Break => {
            decoder.set_position(decoder.position() + 1);
            Item::End
        }
        _ => Item::Integer(decoder.int()?.into()),
    })
}
