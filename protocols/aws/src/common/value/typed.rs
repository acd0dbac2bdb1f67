//! The types that only Kinesis and Firehose have in their requests.

use isthmus_aws_mapping::json::Value;

use super::{Fields, wrong_type};
use crate::common::blob;
use crate::common::error::{Code, Error};
use crate::common::protocol::{Names, Protocol};

/// Binary data in a request, not decoded yet.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Blob<'v> {
    Raw(&'v [u8]),
    Base64(&'v str),
}

impl Blob<'_> {
    /// Its length when decoded.
    pub(crate) fn len(self) -> usize {
        match self {
            Blob::Raw(bytes) => bytes.len(),
            Blob::Base64(text) => blob::decoded_len(text),
        }
    }

    /// Appends exactly [`Blob::len`] bytes to `out`.
    ///
    /// # Errors
    /// If it is not valid base64.
    pub(crate) fn append_to(self, out: &mut Vec<u8>) -> Result<(), Error> {
        match self {
            Blob::Raw(bytes) => out.extend_from_slice(bytes),
            Blob::Base64(text) if blob::decode(out, text) => {}
            Blob::Base64(_) => {
                return Err(Error::new(Code::MalformedRequest, "A blob is not valid base64."));
            }
        }
        Ok(())
    }
}

impl<'v, 'a> Fields<'v, 'a> {
    /// Whether `name` is given, and is not `null`.
    pub(crate) fn has(self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// The boolean called `name`, if it is given.
    pub(crate) fn flag(self, name: &str) -> Result<Option<bool>, Error> {
        match self.get(name) {
            None => Ok(None),
            Some(Value::Bool(flag)) => Ok(Some(*flag)),
            Some(_) => Err(wrong_type(name, "a boolean")),
        }
    }

    /// The blob called `name`, if it is given.
    pub(crate) fn blob(self, name: &str) -> Result<Option<Blob<'v>>, Error> {
        match self.get(name) {
            None => Ok(None),
            Some(Value::Bytes(bytes)) => Ok(Some(Blob::Raw(bytes))),
            Some(Value::Text(text)) => Ok(Some(Blob::Base64(text))),
            Some(_) => Err(wrong_type(name, "a blob")),
        }
    }

    /// The timestamp called `name`, in milliseconds since 1970, if it is given. An integer in CBOR
    /// is milliseconds; every other number is seconds.
    pub(crate) fn timestamp(self, name: &str) -> Result<Option<i64>, Error> {
        Ok(Some(match self.get(name) {
            None => return Ok(None),
            Some(Value::Int(ms)) if self.protocol == Protocol::Cbor => *ms,
            Some(Value::Int(seconds)) => seconds.saturating_mul(1_000),
            Some(Value::Double(seconds)) if seconds.is_finite() => (seconds * 1e3).round() as i64,
            Some(_) => return Err(wrong_type(name, "a timestamp")),
        }))
    }

    /// The structure called `name`, if it is given.
    pub(crate) fn structure(self, name: &str) -> Result<Option<Fields<'v, 'a>>, Error> {
        match self.get(name) {
            None => Ok(None),
            Some(value @ Value::Map(_)) => Ok(Some(Fields::of(value, self.protocol))),
            Some(_) => Err(wrong_type(name, "an object")),
        }
    }

    /// The list of structures called `name`, if it is given.
    pub(crate) fn structures(self, name: &'static str) -> Result<Option<Vec<Self>>, Error> {
        self.has(name).then(|| self.objects(Names::of(name))).transpose()
    }

    /// All members as a JSON object, without those that are `null`. Blobs become base64.
    pub(crate) fn to_json(self) -> serde_json::Value {
        let given = self.members.iter().filter(|(_, value)| !matches!(value, Value::Null));
        // Of repeated names the first counts, as in `get`.
        given.rev().map(|(name, value)| (&**name, self.json_of(value))).collect()
    }

    fn json_of(self, value: &'v Value<'a>) -> serde_json::Value {
        match value {
            Value::Null => serde_json::Value::Null,
            Value::Bool(flag) => (*flag).into(),
            Value::Int(number) => (*number).into(),
            Value::Double(number) => (*number).into(),
            Value::Text(text) => (**text).into(),
            Value::Bytes(bytes) => {
                let mut text = Vec::new();
                blob::encode(&mut text, bytes);
                String::from_utf8(text).unwrap_or_default().into()
            }
            Value::List(items) => items.iter().map(|item| self.json_of(item)).collect(),
            Value::Map(_) => Fields::of(value, self.protocol).to_json(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::cbor;
    use crate::common::protocol::read_json;

    #[test]
    fn timestamps_are_seconds_in_json_and_milliseconds_in_cbor() {
        for text in ["1700000000.123", "1.700000000123E9"] {
            let body = format!(r#"{{"T":{text}}}"#);
            let value = read_json(&body).expect("JSON");
            let time = Fields::of(&value, Protocol::Json11).timestamp("T");
            assert_eq!(time, Ok(Some(1_700_000_000_123)));
        }
        for tag in [&b"\xc1"[..], b""] {
            let ms = 1_700_000_000_123_u64.to_be_bytes();
            let body = [b"\xa1\x61T", tag, b"\x1b", &ms].concat();
            let value = cbor::read(&body).expect("CBOR");
            let time = Fields::of(&value, Protocol::Cbor).timestamp("T");
            assert_eq!(time, Ok(Some(1_700_000_000_123)));
        }
    }

    #[test]
    fn types_are_strict() {
        let value = read_json(r#"{"text":"5","number":5,"list":[5]}"#).expect("JSON");
        let fields = Fields::of(&value, Protocol::Json11);
        for error in [
            fields.number("text").err(),
            fields.text("number").err(),
            fields.flag("text").err(),
            fields.blob("number").err(),
            fields.timestamp("text").err(),
            fields.structure("list").err(),
            fields.structures("list").err(),
            fields.texts(Names::of("list")).err(),
        ] {
            assert_eq!(error.map(|error| error.code), Some(Code::MalformedRequest));
        }
    }
}
