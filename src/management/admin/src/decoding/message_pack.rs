//! Reads MessagePack (<https://github.com/msgpack/msgpack/blob/master/spec.md>).

use bytes::Buf;

use super::json::Item;

pub(super) fn item<'b>(input: &mut &'b [u8]) -> Option<Item<'b>> {
    let marker = input.try_get_u8().ok()?;
    // The length or value. In each family of markers, its width doubles from one to the next.
    let number = match marker {
        0x00..=0x7f => marker.into(),
        0x80..=0x9f => (marker & 0x0f).into(),
        0xa0..=0xbf => (marker & 0x1f).into(),
        0xc4..=0xc6 => input.try_get_uint(1 << (marker - 0xc4)).ok()?,
        0xc7..=0xc9 => input.try_get_uint(1 << (marker - 0xc7)).ok()?,
        0xcc..=0xd3 => input.try_get_uint(1 << (marker & 3)).ok()?,
        0xd4..=0xd8 => 1 << (marker - 0xd4),
        0xd9..=0xdb => input.try_get_uint(1 << (marker - 0xd9)).ok()?,
        0xdc..=0xdf => input.try_get_uint(2 << (marker & 1)).ok()?,
        _ => 0_u64,
    };
    Some(match marker {
        0x00..=0x7f | 0xcc..=0xcf => Item::Integer(number.into()),
        0x80..=0x8f | 0xde | 0xdf => Item::Map(Some(number)),
        0x90..=0x9f | 0xdc | 0xdd => Item::Array(Some(number)),
        0xa0..=0xbf | 0xd9..=0xdb => {
            Item::Text(std::str::from_utf8(take(input, number)?).ok()?.into())
        }
        0xc0 => Item::Null,
        0xc1 => return None,
        0xc2 | 0xc3 => Item::Bool(marker == 0xc3),
        0xc4..=0xc6 => Item::Binary(take(input, number)?.into()),
        0xc7..=0xc9 | 0xd4..=0xd8 => {
            Item::Extension(input.try_get_i8().ok()?, take(input, number)?)
        }
        0xca => Item::Float(input.try_get_f32().ok()?.into()),
        0xcb => Item::Float(input.try_get_f64().ok()?),
        0xd0 => Item::Integer((number as i8).into()),
        0xd1 => Item::Integer((number as i16).into()),
        0xd2 => Item::Integer((number as i32).into()),
        0xd3 => Item::Integer((number as i64).into()),
        0xe0..=0xff => Item::Integer((marker as i8).into()),
    })
}

fn take<'b>(input: &mut &'b [u8], length: u64) -> Option<&'b [u8]> {
    let (taken, rest) = input.split_at_checked(length.try_into().ok()?)?;
    *input = rest;
    Some(taken)
}
