//! The types in a map or stream message, which its JSON lacks.
//!
//! A shape has one letter for each value, depth first; the entries of a map are in the order of their
//! names. `{"b": 1L, "a": "x"}` is `Mtl`. It travels as a header, so that a message which another
//! protocol sends on unchanged is a map or stream again for JMS and AMQP 1.0.

use std::collections::BTreeMap;
use std::str::Chars;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::from_str;
use serde_json::value::RawValue;

use crate::Typed;

/// The header that carries a shape.
pub const SHAPE: &str = "isthmus-jms-body";

/// The deepest nesting of maps and lists.
pub const DEPTH_MAX: usize = 16;

/// The longest shape. Headers must fit the frames of all protocols.
const LETTERS_MAX: usize = 2000;

/// The most JSON that is read, in bytes.
const JSON_BYTES_MAX: usize = 1 << 20;

/// The shape of a message without a body.
pub const NO_BODY: &str = "none";

/// The shape of a body; empty if it is too long.
pub fn of(body: &Typed) -> String {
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
pub fn restore(json: &[u8], shape: &str) -> Option<Typed> {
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
