//! JSON from clients: bounded, in its order, and borrowed where possible.

use std::borrow::Cow;
use std::cell::Cell;
use std::fmt;
use std::marker::PhantomData;

use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, Error as _, MapAccess, SeqAccess, Visitor,
};

/// Values in a JSON text at the most, those within others included. A batch has some hundreds, and
/// each takes many times the memory of its text.
pub const VALUES_MAX: usize = 100_000;

/// A JSON value. Strings without escapes are borrowed from the input.
#[derive(Clone, Debug, PartialEq)]
pub enum Value<'a> {
    /// `null`
    Null,
    /// `true` or `false`
    Bool(bool),
    /// An integer.
    Int(i64),
    /// Any other number.
    Double(f64),
    /// A string.
    Text(Cow<'a, str>),
    /// Binary data, which only CBOR has.
    Bytes(Cow<'a, [u8]>),
    /// An array.
    List(Vec<Value<'a>>),
    /// An object, with its members in order. Names may repeat.
    Map(Vec<Member<'a>>),
}

/// A name with its value.
pub type Member<'a> = (Cow<'a, str>, Value<'a>);

impl<'a> Value<'a> {
    /// The last member called `name`, if it is a string.
    pub fn member(&self, name: &str) -> Option<&str> {
        let Value::Map(members) = self else { return None };
        match members.iter().rfind(|(known, _)| known == name)? {
            (_, Value::Text(text)) => Some(text),
            _ => None,
        }
    }

    /// It as a text, if it is no list or map. Old clients send numbers as texts, and shell scripts
    /// the other way round.
    #[inline]
    pub fn text(&self) -> Option<Cow<'_, str>> {
        match self {
            Value::Text(text) => Some(Cow::Borrowed(text)),
            Value::Bool(value) => Some(Cow::Borrowed(if *value { "true" } else { "false" })),
            Value::Int(number) => Some(Cow::Owned(number.to_string())),
            Value::Double(number) => Some(Cow::Owned(number.to_string())),
            Value::Null | Value::Bytes(_) | Value::List(_) | Value::Map(_) => None,
        }
    }
}

impl<'de> Deserialize<'de> for Value<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        AnyValue(&Cell::new(VALUES_MAX)).deserialize(deserializer)
    }
}

/// Reads a value, if not too many were read before: it has the number of those that may still come.
struct AnyValue<'c>(&'c Cell<usize>);

impl<'de> DeserializeSeed<'de> for AnyValue<'_> {
    type Value = Value<'de>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        let Some(left) = self.0.get().checked_sub(1) else {
            return Err(D::Error::custom(format!("more than {VALUES_MAX} values")));
        };
        self.0.set(left);
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for AnyValue<'_> {
    type Value = Value<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Self::Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Self::Value, E> {
        Ok(Value::Bool(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Self::Value, E> {
        Ok(Value::Int(value))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Self::Value, E> {
        Ok(i64::try_from(value).map_or(Value::Double(value as f64), Value::Int))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Self::Value, E> {
        Ok(Value::Double(value))
    }

    fn visit_borrowed_str<E>(self, value: &'de str) -> Result<Self::Value, E> {
        Ok(Value::Text(Cow::Borrowed(value)))
    }

    fn visit_str<E>(self, value: &str) -> Result<Self::Value, E> {
        Ok(Value::Text(Cow::Owned(value.to_owned())))
    }

    fn visit_string<E>(self, value: String) -> Result<Self::Value, E> {
        Ok(Value::Text(Cow::Owned(value)))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Self::Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = seq.next_element_seed(AnyValue(self.0))? {
            items.push(item);
        }
        Ok(Value::List(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut members = Vec::new();
        let names = PhantomData::<Name<'de>>;
        while let Some((Name(name), value)) = map.next_entry_seed(names, AnyValue(self.0))? {
            members.push((name, value));
        }
        Ok(Value::Map(members))
    }
}

/// The name of a member, which serde would always copy.
struct Name<'a>(Cow<'a, str>);

impl<'de> Deserialize<'de> for Name<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match deserializer.deserialize_str(AnyValue(&Cell::new(0)))? {
            Value::Text(text) => Ok(Name(text)),
            _ => Err(D::Error::custom("a name is a text")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Value<'_> {
        serde_json::from_str(text).expect("JSON")
    }

    #[test]
    fn json_is_borrowed_where_nothing_is_escaped() {
        let value =
            read(r#"{"a":"plain","b":"a\"b","c":[1,null,true,2.5],"d":18446744073709551615}"#);
        let Value::Map(members) = &value else { panic!("{value:?}") };
        assert!(matches!(&members[0], (Cow::Borrowed("a"), Value::Text(Cow::Borrowed("plain")))));
        assert!(matches!(&members[1].1, Value::Text(Cow::Owned(text)) if text == "a\"b"));
        let list = vec![Value::Int(1), Value::Null, Value::Bool(true), Value::Double(2.5)];
        assert_eq!(members[2].1, Value::List(list));
    }

    #[test]
    fn values_are_bounded() {
        let is_read = |count: usize| {
            let text = format!("[{}]", vec!["0"; count].join(","));
            serde_json::from_str::<Value<'_>>(&text).is_ok()
        };
        assert!(is_read(VALUES_MAX - 1), "the list is one, too");
        assert!(!is_read(VALUES_MAX));
    }
}
