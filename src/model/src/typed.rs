//! Values with the types of JMS, for protocols that exchange maps, streams and typed headers.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Serialize, Serializer};

/// A value that keeps its width, unlike a [`Value`](crate::Value): a JMS client cannot read a `long`
/// as an `int`. Decoders that build one must limit its depth.
#[derive(Clone, Debug, PartialEq)]
pub enum Typed {
    /// No value.
    Null,
    /// A boolean.
    Bool(bool),
    /// An 8-bit integer.
    Byte(i8),
    /// A 16-bit integer.
    Short(i16),
    /// A 32-bit integer.
    Int(i32),
    /// A 64-bit integer.
    Long(i64),
    /// One character.
    Char(char),
    /// A single-precision number.
    Float(f32),
    /// A double-precision number.
    Double(f64),
    /// Text.
    String(String),
    /// Bytes.
    Binary(Vec<u8>),
    /// A list, or the body of a stream message.
    List(Vec<Typed>),
    /// Named values in their order, or the body of a map message.
    Map(Vec<(String, Typed)>),
}

impl Typed {
    /// The value as JSON, which is what protocols without typed bodies get. Bytes become base64;
    /// NaN and infinities become `null`.
    pub fn to_json(&self) -> Vec<u8> {
        // Only keys that are not text could make this fail.
        serde_json::to_vec(self).unwrap_or_default()
    }
}

impl Serialize for Typed {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        match self {
            Typed::Null => out.serialize_unit(),
            Typed::Bool(value) => out.serialize_bool(*value),
            Typed::Byte(value) => out.serialize_i8(*value),
            Typed::Short(value) => out.serialize_i16(*value),
            Typed::Int(value) => out.serialize_i32(*value),
            Typed::Long(value) => out.serialize_i64(*value),
            Typed::Char(value) => out.serialize_char(*value),
            Typed::Float(value) => out.serialize_f32(*value),
            Typed::Double(value) => out.serialize_f64(*value),
            Typed::String(text) => out.serialize_str(text),
            Typed::Binary(bytes) => out.serialize_str(&STANDARD.encode(bytes)),
            Typed::List(items) => out.collect_seq(items),
            Typed::Map(entries) => out.collect_map(entries.iter().map(|(name, item)| (name, item))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_keeps_order_and_escapes_text() {
        let list = vec![Typed::Float(0.1), Typed::Double(f64::NAN), Typed::Binary(vec![255])];
        let map = vec![("z\"".to_owned(), Typed::Char('\n')), ("a".to_owned(), Typed::List(list))];
        assert_eq!(Typed::Map(map).to_json(), br#"{"z\"":"\n","a":[0.1,null,"/w=="]}"#);
    }
}
