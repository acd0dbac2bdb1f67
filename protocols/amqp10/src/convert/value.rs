//! AMQP's values as the broker's, and back.

use isthmus_model::{Table, Typed, Value};

use crate::codec::{Binary, Compound, DEPTH_MAX, Encode, Item, Timestamp, code};

pub(super) const UUID_PREFIX: &str = "urn:uuid:";

/// A decimal64 (IEEE 754, binary integer encoding) has a sign, ten bits of exponent with this bias,
/// and [`COEFFICIENT_BITS`].
const EXPONENT_BIAS: u64 = 398;
const COEFFICIENT_BITS: u32 = 53;

fn uuid_text(number: u128) -> String {
    let hex = format!("{number:032x}");
    let groups = [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]];
    format!("{UUID_PREFIX}{}", groups.join("-"))
}

/// The UUID that [`to_value`] turns into exactly this text.
pub(super) fn uuid_of(text: &str) -> Option<[u8; 16]> {
    let number =
        u128::from_str_radix(&text.strip_prefix(UUID_PREFIX)?.replace('-', ""), 16).ok()?;
    (uuid_text(number) == text).then(|| number.to_be_bytes())
}

fn decimal(bits: u64) -> Option<Value> {
    let scale = EXPONENT_BIAS.checked_sub(bits >> COEFFICIENT_BITS & 0x3ff)?.try_into().ok()?;
    let magnitude = (bits & ((1 << COEFFICIENT_BITS) - 1)).cast_signed();
    let unscaled = if bits >> 63 == 1 { -magnitude } else { magnitude };
    Some(Value::Decimal { scale, unscaled: unscaled.try_into().ok()? })
}

fn character(item: Item<'_>) -> Option<char> {
    char::from_u32(u32::from_be_bytes(item.fixed()?))
}

/// A value that is neither compound nor described. One that the broker has no type for is bytes.
fn scalar(item: Item<'_>) -> Value {
    let value = match item.code {
        code::NULL => Some(Value::Null),
        code::FLOAT => item.fixed().map(f32::from_be_bytes).map(Value::Float),
        code::DOUBLE => item.fixed().map(f64::from_be_bytes).map(Value::Double),
        code::DECIMAL64 => item.fixed().map(u64::from_be_bytes).and_then(decimal),
        code::TIMESTAMP => item.as_i64().map(Value::Timestamp),
        code::CHAR => character(item).map(|c| Value::String(c.into())),
        code::UUID => item.fixed().map(u128::from_be_bytes).map(uuid_text).map(Value::String),
        _ => (item.as_str().map(|text| Value::String(text.to_owned())))
            .or_else(|| item.as_bool().map(Value::Bool))
            .or_else(|| item.as_u64().map(Value::Uint))
            .or_else(|| item.as_i64().map(Value::Int)),
    };
    value.unwrap_or_else(|| Value::Binary(item.data.to_vec()))
}

/// The key of a map as text; AMQP allows keys of any type.
pub(super) fn key_text(key: Item<'_>) -> String {
    match scalar(key) {
        Value::String(text) => text,
        other => isthmus_contract::typed::as_text(&other).map(|(text, _)| text).unwrap_or_default(),
    }
}

/// A tree of values that an [`Item`] can become.
pub(super) trait Tree: Sized {
    fn leaf(item: Item<'_>) -> Self;
    fn list(items: Vec<Self>) -> Self;
    fn map(entries: Vec<(String, Self)>) -> Self;

    /// Converts `item`, without its descriptors.
    fn of(item: Item<'_>) -> Self {
        Self::within(item, DEPTH_MAX)
    }

    fn within(item: Item<'_>, depth: usize) -> Self {
        let Some(depth) = depth.checked_sub(1) else { return Self::leaf(item) };
        let part = |part| Self::within(part, depth);
        if let Some((_, value)) = item.described() {
            part(value)
        } else if item.is_map() {
            Self::map(item.entries().map(|(key, value)| (key_text(key), part(value))).collect())
        } else if let Ok(items) = item.items() {
            Self::list(items.flatten().map(part).collect())
        } else {
            Self::leaf(item)
        }
    }
}

impl Tree for Value {
    fn leaf(item: Item<'_>) -> Value {
        scalar(item)
    }

    fn list(items: Vec<Value>) -> Value {
        Value::List(items)
    }

    fn map(entries: Vec<(String, Value)>) -> Value {
        Value::Map(Table(entries))
    }
}

impl Tree for Typed {
    /// JMS has no unsigned numbers: they become an `int` or a `long`, whichever holds them.
    fn leaf(item: Item<'_>) -> Typed {
        match (item.code, scalar(item)) {
            (code::CHAR, _) => character(item).map_or(Typed::Null, Typed::Char),
            (code::BYTE, Value::Int(n)) => Typed::Byte(n as i8),
            (code::SHORT, Value::Int(n)) => Typed::Short(n as i16),
            (code::INT | code::SMALL_INT, Value::Int(n)) => Typed::Int(n as i32),
            (_, Value::Int(n) | Value::Timestamp(n)) => Typed::Long(n),
            (_, Value::Uint(n)) => (n.try_into().map(Typed::Int))
                .or_else(|_| n.try_into().map(Typed::Long))
                .unwrap_or(Typed::Double(n as f64)),
            (_, Value::Bool(value)) => Typed::Bool(value),
            (_, Value::Float(value)) => Typed::Float(value),
            (_, Value::Double(value)) => Typed::Double(value),
            (_, Value::Decimal { scale, unscaled }) => {
                Typed::Double(f64::from(unscaled) / 10f64.powi(scale.into()))
            }
            (_, Value::String(text)) => Typed::String(text),
            (_, Value::Binary(bytes)) => Typed::Binary(bytes),
            (_, Value::Null | Value::List(_) | Value::Map(_)) => Typed::Null,
        }
    }

    fn list(items: Vec<Typed>) -> Typed {
        Typed::List(items)
    }

    fn map(entries: Vec<(String, Typed)>) -> Typed {
        Typed::Map(entries)
    }
}

/// How many values a checked item consists of.
pub(super) fn count(item: Item<'_>) -> usize {
    match item.described() {
        Some((_, value)) => count(value),
        None => 1 + item.items().map_or(0, |items| items.flatten().map(count).sum()),
    }
}

/// An item as the broker's value.
pub(crate) fn to_value(item: Item<'_>) -> Value {
    Value::of(item)
}

/// A map as a table; empty for anything else.
pub(crate) fn to_table(map: Item<'_>) -> Table {
    Table(map.entries().map(|(key, value)| (key_text(key), to_value(value))).collect())
}

fn write_list(out: &mut Vec<u8>, items: &[impl Encode]) {
    let mut list = Compound::list(out);
    items.iter().for_each(|item| list.push(item));
    list.end();
}

fn write_map(out: &mut Vec<u8>, entries: &[(String, impl Encode)]) {
    let mut map = Compound::map(out);
    entries.iter().for_each(|(name, value)| map.insert(name.as_str(), value));
    map.end();
}

impl Encode for Table {
    fn encode(&self, out: &mut Vec<u8>) {
        write_map(out, &self.0);
    }
}

impl Encode for Value {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Value::Null => Item::NULL.encode(out),
            Value::Bool(value) => value.encode(out),
            // JMS reads an int as a long, but not a long as an int.
            Value::Int(long) => match i32::try_from(*long) {
                Ok(int) => int.encode(out),
                Err(_) => long.encode(out),
            },
            Value::Uint(value) => value.encode(out),
            Value::Float(value) => value.encode(out),
            Value::Double(value) => value.encode(out),
            Value::Decimal { scale, unscaled } => {
                let bits = u64::from(*unscaled < 0) << 63
                    | (EXPONENT_BIAS - u64::from(*scale)) << COEFFICIENT_BITS
                    | u64::from(unscaled.unsigned_abs());
                Item { code: code::DECIMAL64, data: &bits.to_be_bytes() }.encode(out);
            }
            Value::Timestamp(ms) => Timestamp(*ms).encode(out),
            Value::String(text) => text.encode(out),
            Value::Binary(bytes) => Binary(bytes).encode(out),
            Value::List(items) => write_list(out, items),
            Value::Map(table) => table.encode(out),
        }
    }
}

impl Encode for Typed {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Typed::Null => Item::NULL.encode(out),
            Typed::Bool(value) => value.encode(out),
            Typed::Byte(value) => value.encode(out),
            Typed::Short(value) => {
                Item { code: code::SHORT, data: &value.to_be_bytes() }.encode(out)
            }
            Typed::Int(value) => value.encode(out),
            Typed::Long(value) => value.encode(out),
            Typed::Char(value) => {
                Item { code: code::CHAR, data: &u32::from(*value).to_be_bytes() }.encode(out);
            }
            Typed::Float(value) => value.encode(out),
            Typed::Double(value) => value.encode(out),
            Typed::String(text) => text.encode(out),
            Typed::Binary(bytes) => Binary(bytes).encode(out),
            Typed::List(items) => write_list(out, items),
            Typed::Map(entries) => write_map(out, entries),
        }
    }
}
