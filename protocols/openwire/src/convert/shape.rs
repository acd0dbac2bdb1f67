//! The types in a map or stream message, which its JSON lacks.
//!
//! A shape has one letter for each value, depth first; the entries of a map are in the order of their
//! names. `{"b": 1L, "a": "x"}` is `Mtl`. It travels as a header, so that a message which another
//! protocol sends on unchanged is a map or stream again for JMS.

use std::collections::BTreeMap;
use std::str::Chars;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use isthmus_model::Typed;
use serde_json::from_str;
use serde_json::value::RawValue;

use crate::codec::values::DEPTH_MAX;

/// The longest shape. Headers must fit the frames of all protocols.
const LETTERS_MAX: usize = 2000;

/// The most JSON that is read, in bytes.
const JSON_BYTES_MAX: usize = 1 << 20;

/// The shape of a message without a body.
pub(super) const NO_BODY: &str = "none";

/// The shape of a body; empty if it is too long.
pub(super) fn of(body: &Typed) -> String {
    let mut shape = String::new();
    write(body, &mut shape);
    if shape.len() > LETTERS_MAX { String::new() } else { shape }
}

fn write(value: &Typed, shape: &mut String) {
    shape.push(match value {
        Typed::Null => 'n',
        Typed::Bool(_) => 'z',
        Typed::Byte(_) => 'b',
        Typed::Short(_) => 's',
        Typed::Int(_) => 'i',
        Typed::Long(_) => 'l',
        Typed::Char(_) => 'c',
        Typed::Float(_) => 'f',
        Typed::Double(_) => 'd',
        Typed::String(_) => 't',
        Typed::Binary(_) => 'x',
        Typed::List(_) => 'L',
        Typed::Map(_) => 'M',
    });
    match value {
        Typed::List(items) => items.iter().for_each(|item| write(item, shape)),
        Typed::Map(entries) => {
            let sorted: BTreeMap<_, _> = entries.iter().map(|(name, item)| (name, item)).collect();
            sorted.values().for_each(|item| write(item, shape));
        }
        _ => {}
    }
}

/// The body that `json` stands for; `None` if it does not have this shape.
pub(super) fn restore(json: &[u8], shape: &str) -> Option<Typed> {
    let json = str::from_utf8(json).ok().filter(|json| json.len() <= JSON_BYTES_MAX)?;
    let mut letters = shape.chars();
    read(json, &mut letters, 0).filter(|_| letters.next().is_none())
}

fn read(json: &str, letters: &mut Chars<'_>, depth: usize) -> Option<Typed> {
    let letter = letters.next()?;
    let mut inner = |raw: &RawValue| read(raw.get(), letters, depth + 1);
    Some(match letter {
        'n' if json == "null" => Typed::Null,
        'z' => Typed::Bool(json.parse().ok()?),
        'b' => Typed::Byte(json.parse().ok()?),
        's' => Typed::Short(json.parse().ok()?),
        'i' => Typed::Int(json.parse().ok()?),
        'l' => Typed::Long(json.parse().ok()?),
        'f' => Typed::Float(json.parse().ok()?),
        'd' => Typed::Double(json.parse().ok()?),
        'c' => Typed::Char(from_str(json).ok()?),
        't' => Typed::String(from_str(json).ok()?),
        'x' => Typed::Binary(STANDARD.decode(from_str::<String>(json).ok()?).ok()?),
        'L' if depth <= DEPTH_MAX => {
            let items: Vec<&RawValue> = from_str(json).ok()?;
            Typed::List(items.into_iter().map(inner).collect::<Option<_>>()?)
        }
        'M' if depth <= DEPTH_MAX => {
            let entries: BTreeMap<String, &RawValue> = from_str(json).ok()?;
            let entries = entries.into_iter().map(|(name, raw)| Some((name, inner(raw)?)));
            Typed::Map(entries.collect::<Option<_>>()?)
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    use super::*;
    use crate::codec::values;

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
            values::write(&mut wire, &value);
            prop_assert_eq!(values::read_stream(&wire), Ok(vec![value.clone()]));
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
