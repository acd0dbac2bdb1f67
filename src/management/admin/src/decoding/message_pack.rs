//! Reads MessagePack one item at a time, so that the caller limits depth and size.

use rmp::Marker::*;
use rmp::{Marker, decode};

use super::json::Item;

pub(super) fn item<'b>(input: &mut &'b [u8]) -> Option<Item<'b>> {
    Some(match Marker::from_u8(*input.first()?) {
        Null => decode::read_nil(input).map(|()| Item::Null).ok()?,
        True | False => Item::Bool(decode::read_bool(input).ok()?),
        FixPos(_) | U8 | U16 | U32 | U64 | FixNeg(_) | I8 | I16 | I32 | I64 => {
            Item::Integer(decode::read_int(input).ok()?)
        }
        F32 => Item::Float(decode::read_f32(input).ok()?.into()),
        F64 => Item::Float(decode::read_f64(input).ok()?),
        FixStr(_) | Str8 | Str16 | Str32 => {
            let length = decode::read_str_len(input).ok()? as usize;
            Item::Text(str::from_utf8(input.split_off(..length)?).ok()?.into())
        }
        Bin8 | Bin16 | Bin32 => {
            let length = decode::read_bin_len(input).ok()? as usize;
            Item::Binary(input.split_off(..length)?.into())
        }
        FixArray(_) | Array16 | Array32 => {
            Item::Array(Some(decode::read_array_len(input).ok()?.into()))
        }
        FixMap(_) | Map16 | Map32 => Item::Map(Some(decode::read_map_len(input).ok()?.into())),
        FixExt1 | FixExt2 | FixExt4 | FixExt8 | FixExt16 | Ext8 | Ext16 | Ext32 => {
            let extension = decode::read_ext_meta(input).ok()?;
            Item::Extension(extension.typeid, input.split_off(..extension.size as usize)?)
        }
        Reserved => return None,
    })
}
