//! The types that only Kinesis and Firehose have in their answers, in JSON 1.1 and in CBOR.

use isthmus_aws_mapping::text::json_text;
use serde_json::Value;

use super::{Answer, Format};
use crate::common::{blob, cbor};

impl Answer {
    /// Binary data.
    #[inline]
    pub(crate) fn blob(&mut self, name: &'static str, bytes: &[u8]) {
        self.plain_member(name);
        if self.format == Format::Cbor {
            return cbor::write_blob(&mut self.out, bytes);
        }
        self.out.push(b'"');
        blob::encode(&mut self.out, bytes);
        self.out.push(b'"');
    }

    /// A time, given in milliseconds since 1970.
    #[inline]
    pub(crate) fn timestamp(&mut self, name: &'static str, ms: u64) {
        self.plain_member(name);
        self.timestamp_value(ms);
    }

    /// JSON has seconds with a fraction. Some SDKs cannot read an exponent.
    fn timestamp_value(&mut self, ms: u64) {
        if self.format == Format::Cbor {
            return cbor::write_timestamp(&mut self.out, ms);
        }
        self.raw(itoa::Buffer::new().format(ms / 1_000));
        let digit = |unit: u64| b'0' + (ms / unit % 10) as u8;
        self.out.extend_from_slice(&[b'.', digit(100), digit(10), digit(1)]);
    }

    /// The members of a JSON object, except those that are `null`. As in AWS's models, an integer
    /// whose name ends in `Timestamp` or `At` is a time; here it is given in milliseconds.
    pub(crate) fn members(&mut self, object: &Value) {
        let members = object.as_object().into_iter().flatten();
        for (name, value) in members.filter(|(_, value)| !value.is_null()) {
            self.member(name);
            match value.as_u64().filter(|_| name.ends_with("Timestamp") || name.ends_with("At")) {
                Some(ms) => self.timestamp_value(ms),
                None => self.value(value),
            }
        }
    }

    fn value(&mut self, value: &Value) {
        let (is_cbor, out) = (self.format == Format::Cbor, &mut self.out);
        match value {
            Value::Object(_) => self.enclose(|answer| answer.members(value)),
            Value::Array(items) => self.items(*b"[]", items, Answer::value),
            Value::String(text) if is_cbor => cbor::write_text(out, text.as_bytes()),
            Value::String(text) => json_text(out, text),
            Value::Null if is_cbor => cbor::write(out, None::<bool>),
            Value::Bool(flag) if is_cbor => cbor::write(out, flag),
            Value::Number(number) if is_cbor => match number.as_i64() {
                Some(integer) => cbor::write(out, integer),
                None => cbor::write(out, number.as_f64()),
            },
            other => self.raw(&other.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::common::answer::XmlStyle;
    use crate::common::protocol::{Names, Protocol};
    use crate::common::value::Fields;

    fn written(protocol: Protocol) -> Vec<u8> {
        let mut answer = Answer::new(protocol, XmlStyle::NONE, "Do", 0);
        answer.objects(Names::of("Records"), [1, 2], |answer, n| {
            answer.blob("Data", b"ab");
            answer.number("N", n);
        });
        answer.texts(Names::of("Empty"), [""; 0]);
        answer.timestamp("Time", 1_700_000_000_012);
        answer.object("O", |answer| {
            answer.members(&json!({ "A": [{}, [], 1.5, true], "B": null, "EndedAt": 1_000 }));
        });
        answer.plain("P", b"p");
        answer.finish("id").to_vec()
    }

    #[test]
    fn json_has_seconds_without_an_exponent() {
        let expected = concat!(
            r#"{"Records":[{"Data":"YWI=","N":1},{"Data":"YWI=","N":2}],"Empty":[],"#,
            r#""Time":1700000000.012,"O":{"A":[{},[],1.5,true],"EndedAt":1.000},"P":"p"}"#
        );
        assert_eq!(String::from_utf8(written(Protocol::Json11)).expect("text"), expected);
    }

    #[test]
    fn cbor_has_integer_milliseconds() {
        let body = written(Protocol::Cbor);
        let expected = json!({
            "Records": [{ "Data": "YWI=", "N": 1 }, { "Data": "YWI=", "N": 2 }],
            "Empty": [],
            "Time": 1_700_000_000_012_u64,
            "O": { "A": [{}, [], 1.5, true], "EndedAt": 1_000 },
            "P": "p",
        });
        let value = cbor::read(&body).expect("CBOR");
        assert_eq!(Fields::of(&value, Protocol::Cbor).to_json(), expected);
    }
}
