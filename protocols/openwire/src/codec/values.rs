//! Typed values: message properties, the bodies of map and stream messages, and the options of a
//! `WireFormatInfo`.

use isthmus_model::shape::DEPTH_MAX;
use isthmus_model::{Table, Typed, Value};

use super::{Malformed, Put, Reader, Text};

/// The most values of a map or stream. A null of one byte takes 32 in memory.
pub(crate) const VALUES_MAX: usize = 250_000;

const NULL: u8 = 0;
const BOOL: u8 = 1;
const BYTE: u8 = 2;
const CHAR: u8 = 3;
const SHORT: u8 = 4;
const INT: u8 = 5;
const LONG: u8 = 6;
const DOUBLE: u8 = 7;
const FLOAT: u8 = 8;
const STRING: u8 = 9;
const BYTES: u8 = 10;
const MAP: u8 = 11;
const LIST: u8 = 12;
const LONG_STRING: u8 = 13;

/// Strings from this many bytes on are written as long ones, as ActiveMQ does.
const LONG_STRING_BYTES: usize = 8191;

/// An encoded value that is well-formed and within the limits.
#[derive(Clone, Copy)]
pub(crate) struct Checked<'a>(&'a [u8]);

impl<'a> Checked<'a> {
    pub(crate) fn long(self) -> Option<i64> {
        Reader(self.0.strip_prefix(&[LONG])?).i64().ok()
    }

    pub(crate) fn is_true(self) -> bool {
        matches!(self.decode(), Typed::Bool(true))
    }

    pub(crate) fn text(self) -> Option<Text<'a>> {
        Reader(self.0.strip_prefix(&[STRING])?).utf().ok()
    }

    pub(crate) fn decode(self) -> Typed {
        decode(&mut Reader(self.0)).unwrap_or(Typed::Null)
    }
}

/// Takes one value off `r`, without allocating. `left` is how many more values there may be.
fn check<'a>(r: &mut Reader<'a>, depth: usize, left: &mut usize) -> Result<Checked<'a>, Malformed> {
    *left = left.checked_sub(1).ok_or(Malformed::TooMany)?;
    let start = r.0;
    let len = match r.u8()? {
        NULL => 0,
        BOOL | BYTE => 1,
        CHAR | SHORT => 2,
        INT | FLOAT => 4,
        LONG | DOUBLE => 8,
        STRING => r.u16()?.into(),
        BYTES | LONG_STRING => r.i32()?.cast_unsigned() as usize,
        MAP | LIST if depth == DEPTH_MAX => return Err(Malformed::TooDeep),
        kind @ (MAP | LIST) => {
            for _ in 0..r.i32()?.cast_unsigned() {
                if kind == MAP {
                    r.utf()?;
                }
                check(r, depth + 1, left)?;
            }
            0
        }
        other => return Err(Malformed::Type(other)),
    };
    r.take(len)?;
    Ok(Checked(&start[..start.len() - r.0.len()]))
}

/// Decodes a value that [`check`] has passed, which bounds the recursion.
fn decode(r: &mut Reader<'_>) -> Result<Typed, Malformed> {
    Ok(match r.u8()? {
        BOOL => Typed::Bool(r.bool()?),
        BYTE => Typed::Byte(r.u8()?.cast_signed()),
        CHAR => Typed::Char(char::from_u32(r.u16()?.into()).unwrap_or(char::REPLACEMENT_CHARACTER)),
        SHORT => Typed::Short(r.u16()?.cast_signed()),
        INT => Typed::Int(r.i32()?),
        LONG => Typed::Long(r.i64()?),
        DOUBLE => Typed::Double(f64::from_be_bytes(r.array()?)),
        FLOAT => Typed::Float(f32::from_be_bytes(r.array()?)),
        STRING => Typed::String(r.utf()?.decode().into()),
        LONG_STRING => Typed::String(Text(r.sized()?).decode().into()),
        BYTES => Typed::Binary(r.sized()?.to_vec()),
        LIST => Typed::List((0..r.i32()?).map(|_| decode(r)).collect::<Result<_, _>>()?),
        MAP => {
            let entries = (0..r.i32()?).map(|_| Ok((r.utf()?.decode().into(), decode(r)?)));
            Typed::Map(entries.collect::<Result<_, Malformed>>()?)
        }
        _ => Typed::Null,
    })
}

/// Calls `visit` with each entry of an encoded map. No bytes, and a negative count, are an empty map.
pub(crate) fn visit_map<'a, E: From<Malformed>>(
    bytes: &'a [u8],
    mut visit: impl FnMut(Text<'a>, Checked<'a>) -> Result<(), E>,
) -> Result<(), E> {
    let (mut r, mut left) = (Reader(bytes), VALUES_MAX);
    let count = if bytes.is_empty() { 0 } else { r.i32()? };
    (0..count).try_for_each(|_| visit(r.utf()?, check(&mut r, 0, &mut left)?))
}

pub(crate) fn read_map(bytes: &[u8]) -> Result<Vec<(String, Typed)>, Malformed> {
    let mut entries = Vec::new();
    visit_map::<Malformed>(bytes, |name, value| {
        entries.push((name.decode().into(), value.decode()));
        Ok(())
    })?;
    Ok(entries)
}

pub(crate) fn read_stream(bytes: &[u8]) -> Result<Vec<Typed>, Malformed> {
    let (mut r, mut left, mut items) = (Reader(bytes), VALUES_MAX, Vec::new());
    while !r.0.is_empty() {
        items.push(check(&mut r, 0, &mut left)?.decode());
    }
    Ok(items)
}

pub(crate) fn write_map(out: &mut Vec<u8>, entries: &[(impl AsRef<str>, Typed)]) {
    out.put_i32(entries.len() as i32);
    for (name, value) in entries {
        out.put_utf(Text(&Text::encode(name.as_ref())));
        write(out, value);
    }
}

/// The options of a `WireFormatInfo`, with `idle_ms` as the longest silence.
pub(crate) fn write_options(out: &mut Vec<u8>, idle_ms: u32) {
    let entries = [
        ("TightEncodingEnabled", Typed::Bool(false)),
        ("CacheEnabled", Typed::Bool(false)),
        ("CacheSize", Typed::Int(0)),
        ("StackTraceEnabled", Typed::Bool(false)),
        ("SizePrefixDisabled", Typed::Bool(false)),
        ("TcpNoDelayEnabled", Typed::Bool(true)),
        ("MaxInactivityDuration", Typed::Long(idle_ms.into())),
        // Spelled as in ActiveMQ. The client sends its first keep-alive after this.
        ("MaxInactivityDurationInitalDelay", Typed::Long((idle_ms / 3).into())),
        // Clients apply it to what they receive too, so it must not be the limit for sends.
        ("MaxFrameSize", Typed::Long(i64::MAX)),
        ("ProviderName", Typed::String("Isthmus".into())),
        ("ProviderVersion", Typed::String(env!("CARGO_PKG_VERSION").into())),
    ];
    write_map(out, &entries);
}

/// A checked map with `added`, and with those of its own entries that it `keeps`. These are copied:
/// decoding would change text that is not valid Unicode.
pub(crate) fn edited_map(
    map: &[u8],
    keeps: impl Fn(&str) -> bool,
    added: &[(String, Typed)],
) -> Vec<u8> {
    let (mut out, mut count) = (Vec::with_capacity(map.len()), added.len() as i32);
    write_map(&mut out, added);
    let visited = visit_map::<Malformed>(map, |name, value| {
        if keeps(&name.decode()) {
            out.put_utf(name);
            out.extend_from_slice(value.0);
            count += 1;
        }
        Ok(())
    });
    debug_assert!(visited.is_ok(), "properties are checked when they are sent");
    out[..4].copy_from_slice(&count.to_be_bytes());
    out
}

pub(crate) fn write(out: &mut Vec<u8>, value: &Typed) {
    let mut fixed = |kind, bytes: &[u8]| {
        out.push(kind);
        out.extend_from_slice(bytes);
    };
    match value {
        Typed::Null => fixed(NULL, &[]),
        Typed::Bool(value) => fixed(BOOL, &[u8::from(*value)]),
        Typed::Byte(value) => fixed(BYTE, &value.to_be_bytes()),
        Typed::Short(value) => fixed(SHORT, &value.to_be_bytes()),
        Typed::Int(value) => fixed(INT, &value.to_be_bytes()),
        Typed::Long(value) => fixed(LONG, &value.to_be_bytes()),
        Typed::Float(value) => fixed(FLOAT, &value.to_be_bytes()),
        Typed::Double(value) => fixed(DOUBLE, &value.to_be_bytes()),
        Typed::Char(value) => match u16::try_from(*value) {
            Ok(unit) => fixed(CHAR, &unit.to_be_bytes()),
            Err(_) => write(out, &Typed::String(value.to_string())),
        },
        Typed::String(text) => {
            let text = Text::encode(text);
            if text.len() < LONG_STRING_BYTES {
                out.push(STRING);
                out.put_utf(Text(&text));
            } else {
                out.push(LONG_STRING);
                out.put_sized(&text);
            }
        }
        Typed::Binary(bytes) => {
            out.push(BYTES);
            out.put_sized(bytes);
        }
        Typed::List(items) => {
            fixed(LIST, &(items.len() as i32).to_be_bytes());
            items.iter().for_each(|item| write(out, item));
        }
        Typed::Map(entries) => {
            out.push(MAP);
            write_map(out, entries);
        }
    }
}

/// A JMS value in the form that all protocols share.
pub(crate) fn to_value(value: Typed) -> Value {
    match value {
        Typed::Null => Value::Null,
        Typed::Bool(value) => Value::Bool(value),
        Typed::Byte(value) => Value::Int(value.into()),
        Typed::Short(value) => Value::Int(value.into()),
        Typed::Int(value) => Value::Int(value.into()),
        Typed::Long(value) => Value::Int(value),
        Typed::Char(value) => Value::String(value.into()),
        Typed::Float(value) => Value::Float(value),
        Typed::Double(value) => Value::Double(value),
        Typed::String(text) => Value::String(text),
        Typed::Binary(bytes) => Value::Binary(bytes),
        Typed::List(items) => Value::List(items.into_iter().map(to_value).collect()),
        Typed::Map(entries) => {
            Value::Map(Table(entries.into_iter().map(|(name, v)| (name, to_value(v))).collect()))
        }
    }
}

/// The nearest JMS value. An integer becomes an `int` if it fits: that can be read as a `long` too.
pub(crate) fn from_value(value: Value) -> Typed {
    match value {
        Value::Null => Typed::Null,
        Value::Bool(value) => Typed::Bool(value),
        Value::Int(n) => i32::try_from(n).map_or(Typed::Long(n), Typed::Int),
        Value::Uint(n) => match i64::try_from(n) {
            Ok(n) => from_value(Value::Int(n)),
            Err(_) => Typed::String(n.to_string()),
        },
        Value::Float(value) => Typed::Float(value),
        Value::Double(value) => Typed::Double(value),
        Value::Decimal { scale, unscaled } => {
            Typed::Double(f64::from(unscaled) / 10f64.powi(scale.into()))
        }
        Value::Timestamp(ms) => Typed::Long(ms),
        Value::String(text) => Typed::String(text),
        Value::Binary(bytes) => Typed::Binary(bytes),
        Value::List(items) => Typed::List(items.into_iter().map(from_value).collect()),
        Value::Map(Table(entries)) => {
            Typed::Map(entries.into_iter().map(|(name, v)| (name, from_value(v))).collect())
        }
    }
}

#[cfg(test)]
mod tests {
    use isthmus_model::shape::{of, restore};
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    use super::*;

    fn any_value() -> impl Strategy<Value = Typed> {
        let plain = prop_oneof![
            Just(Typed::Null),
            any::<bool>().prop_map(Typed::Bool),
            any::<i8>().prop_map(Typed::Byte),
            any::<i16>().prop_map(Typed::Short),
            any::<i32>().prop_map(Typed::Int),
            any::<i64>().prop_map(Typed::Long),
            any::<f32>().prop_map(Typed::Float),
            any::<f64>().prop_map(Typed::Double),
            proptest::char::range('\0', '\u{d7ff}').prop_map(Typed::Char),
            "[a\0\"é€😀]{0,5}".prop_map(Typed::String),
            vec(any::<u8>(), 0..5).prop_map(Typed::Binary),
        ];
        plain.prop_recursive(3, 20, 4, |inner| {
            let map = btree_map("[ab😀]{0,2}", inner.clone(), 0..4);
            let map = map.prop_map(|entries| Typed::Map(entries.into_iter().collect()));
            prop_oneof![vec(inner, 0..4).prop_map(Typed::List), map]
        })
    }

    proptest! {
        #[test]
        fn values_come_back_from_the_wire_and_from_json(value in any_value()) {
            let mut wire = Vec::new();
            write(&mut wire, &value);
            prop_assert_eq!(read_stream(&wire), Ok(vec![value.clone()]));
            prop_assert_eq!(restore(&value.to_json(), &of(&value)), Some(value));
        }
    }

    #[test]
    fn json_of_another_shape_is_not_restored() {
        for (json, shape) in [("[1]", "L"), ("[1]", "Lii"), ("[300]", "Lb"), ("{", "M"), ("1", "")]
        {
            assert_eq!(restore(json.as_bytes(), shape), None, "{json} as {shape}");
        }
        let deep = "[".repeat(100) + &"]".repeat(100);
        assert_eq!(restore(deep.as_bytes(), &"L".repeat(100)), None);
    }
}
