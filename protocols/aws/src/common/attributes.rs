//! Attributes of messages, and the checksums that clients compare.

mod mistakes;
mod number;

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
pub(crate) use isthmus_aws_mapping::checksum::md5_of_all;
use isthmus_aws_mapping::text::is_legal;
use isthmus_aws_mapping::{ATTRIBUTES_MAX, Attribute, NAME_BYTES_MAX, is_name};

use self::mistakes::{Mistake, Rules};
pub(crate) use self::number::trim_numbers;
use crate::common::answer::Answer;
use crate::common::error::{Code, Error};
use crate::common::protocol::Names;
use crate::common::transport::Headers;
use crate::common::value::Fields;

/// The attributes of a message, in requests and answers.
pub(crate) const MESSAGE_ATTRIBUTES: Names = Names("MessageAttributes", "MessageAttribute");
const SYSTEM_ATTRIBUTES: Names = Names("MessageSystemAttributes", "MessageSystemAttribute");

/// What X-Ray writes beside a message.
pub(crate) const TRACE_HEADER: &str = "AWSTraceHeader";

/// Bytes of it at the most: it does not count towards the size of its message.
const TRACE_HEADER_BYTES_MAX: usize = 4_096;

/// Writes the type and the value of an attribute.
pub(crate) fn write(answer: &mut Answer, attribute: &Attribute<'_>) {
    match attribute.text() {
        Some(text) => answer.text("StringValue", text),
        None => answer.text("BinaryValue", &STANDARD.encode(&attribute.value)),
    }
    answer.text("DataType", &attribute.kind);
}

/// Reads the attributes of a message that is sent.
pub(crate) fn read<'v>(fields: Fields<'v, '_>) -> Result<Vec<Attribute<'v>>, Error> {
    let attributes = read_map(fields, MESSAGE_ATTRIBUTES, Rules::Sqs)?;
    if attributes.len() > ATTRIBUTES_MAX {
        let count = attributes.len();
        let text =
            format!("Number of message attributes [{count}] exceeds the allowed maximum [10].");
        return Err(Error::new(Code::InvalidParameterValue, text));
    }
    match attributes.iter().find(|attribute| !is_name(&attribute.name)) {
        Some(wrong) => Err(Rules::Sqs.error(&wrong.name, Mistake::Name)),
        None => Ok(attributes),
    }
}

/// Reads the attributes of a message that is published to a topic. Only its size limits their number.
pub(crate) fn read_of_notification<'v>(
    fields: Fields<'v, '_>,
) -> Result<Vec<Attribute<'v>>, Error> {
    let attributes = read_map(fields.within("MessageAttributes"), Names::ENTRIES, Rules::Sns)?;
    for Attribute { name, .. } in &attributes {
        // Applications set these for subscribers by SMS and mobile push.
        let own = name.strip_prefix("AWS.SNS.").or_else(|| name.strip_prefix("AWS.MM.SMS."));
        if !is_name(own.unwrap_or(name)) {
            return Err(Rules::Sns.error(name, Mistake::Name));
        }
    }
    Ok(attributes)
}

/// X-Ray's header of a request. Its messages get it unless they have their own.
pub(crate) fn trace_header_of(headers: &Headers) -> Option<&str> {
    let header = headers.text("x-amzn-trace-id");
    header.filter(|header| (1..=TRACE_HEADER_BYTES_MAX).contains(&header.len()))
}

/// Reads the only attribute that is AWS' own.
pub(crate) fn read_trace_header<'v>(
    fields: Fields<'v, '_>,
) -> Result<Option<Attribute<'v>>, Error> {
    let attributes = read_map(fields, SYSTEM_ATTRIBUTES, Rules::Sqs)?;
    if attributes.iter().any(|attribute| attribute.value.len() > TRACE_HEADER_BYTES_MAX) {
        let text = format!(
            "Message system attribute '{TRACE_HEADER}' must be shorter than \
             {TRACE_HEADER_BYTES_MAX} bytes."
        );
        return Err(Error::new(Code::InvalidParameterValue, text));
    }
    match attributes.iter().find(|attribute| attribute.name != TRACE_HEADER) {
        Some(other) => {
            let text = format!("Message system attribute '{}' is invalid.", other.name);
            Err(Error::new(Code::InvalidParameterValue, text))
        }
        None => Ok(attributes.into_iter().next()),
    }
}

fn read_map<'v>(
    fields: Fields<'v, '_>,
    names: Names,
    rules: Rules,
) -> Result<Vec<Attribute<'v>>, Error> {
    let (protocol, entries) = (fields.protocol(), fields.map(names, ("Name", "Value"))?);
    if entries.is_empty() {
        return Ok(Vec::new());
    }
    let read = |(name, value)| read_one(name, Fields::of(value, protocol), rules);
    entries.into_iter().map(read).collect()
}

fn read_one<'v>(
    name: Cow<'v, str>,
    value: Fields<'v, '_>,
    rules: Rules,
) -> Result<Attribute<'v>, Error> {
    let wrong = |mistake: Mistake<'_>| rules.error(&name, mistake);
    let kind = value.text("DataType")?.ok_or_else(|| wrong(Mistake::NoType))?;
    let base = match kind.split_once('.') {
        Some((_, "")) if rules == Rules::Sns => "",
        Some((base, _)) => base,
        None => &*kind,
    };
    // A label is answered in XML, too.
    if !matches!(base, "String" | "Number" | "Binary") || !is_legal(&kind) {
        return Err(wrong(Mistake::UnknownType));
    }
    if kind.len() > NAME_BYTES_MAX {
        return Err(wrong(Mistake::LongType));
    }
    let is_binary = base == "Binary";
    let (own, other) =
        if is_binary { ("BinaryValue", "StringValue") } else { ("StringValue", "BinaryValue") };
    let text = value.text(own)?.unwrap_or_default();
    if text.is_empty() {
        let is_misplaced = value.text(other)?.is_some_and(|text| !text.is_empty());
        let mistake = if is_misplaced { Mistake::OtherField(base) } else { Mistake::Empty(base) };
        return Err(wrong(mistake));
    }
    if base == "Number" && !text.trim().parse::<f64>().is_ok_and(f64::is_finite) {
        return Err(wrong(Mistake::NotNumber));
    }
    if base == "Number" && rules == Rules::Sqs && number::is_too_precise(&text) {
        let text = format!(
            "Message (user) attribute '{name}' number value [{text}] must contain fewer than 38 \
             precision digits."
        );
        return Err(Error::new(Code::InvalidParameterValue, text));
    }
    let value = match text {
        _ if is_binary => {
            Cow::Owned(STANDARD.decode(text.as_bytes()).map_err(|_| wrong(Mistake::NotBase64))?)
        }
        _ if !is_legal(&text) => return Err(wrong(Mistake::Characters)),
        Cow::Borrowed(text) => Cow::Borrowed(text.as_bytes()),
        Cow::Owned(text) => Cow::Owned(text.into_bytes()),
    };
    Ok(Attribute { name, kind, value })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::protocol::Protocol;
    use isthmus_aws_mapping::json::Value;

    fn attribute(
        name: &'static str,
        kind: &'static str,
        value: &'static [u8],
    ) -> Attribute<'static> {
        Attribute { name: name.into(), kind: kind.into(), value: value.into() }
    }

    fn md5(attributes: &[Attribute<'_>]) -> String {
        hex::encode(md5_of_all(attributes).expect("there are some"))
    }

    #[test]
    fn checksums_are_those_of_aws() {
        let texts = [
            attribute("Help.Me", "String", b"Me"),
            attribute("General", "String", b"Kenobi"),
            attribute("Hello", "String", b"There"),
        ];
        assert_eq!(md5(&texts), "4c360f3fdafd970e05fae2f149d997f5");
        let trace = b"traceparent\x1e00-774062d6c37081a5a0b9b5b88e30627c-2d2482211f6489da-01";
        assert_eq!(md5(&[attribute("attr1", "Binary", trace)]), "8cbe4db156db8a94db8b801b7addb984");
        assert_eq!(md5_of_all(&[]), None, "clients fail on the MD5 of nothing");
    }

    #[test]
    fn trace_headers_are_bounded() {
        let is_read = |len: usize| {
            let header = "a".repeat(len);
            let text = format!(
                r#"{{"MessageSystemAttributes":{{"AWSTraceHeader":{{"DataType":"String",
                "StringValue":"{header}"}}}}}}"#
            );
            let value: Value<'_> = serde_json::from_str(&text).expect("JSON");
            read_trace_header(Fields::of(&value, Protocol::Json)).is_ok()
        };
        assert!(is_read(TRACE_HEADER_BYTES_MAX));
        assert!(!is_read(TRACE_HEADER_BYTES_MAX + 1));
    }

    #[test]
    fn attributes_are_read_and_checked() {
        let read = |text: &str| {
            let value: Value<'_> = serde_json::from_str(text).expect("JSON");
            let attributes = super::read(Fields::of(&value, Protocol::Json));
            attributes.map(|all| all.iter().map(Attribute::bytes).sum::<usize>())
        };
        let one = |kind: &str, value: &str| {
            read(&format!(r#"{{"MessageAttributes":{{"X":{{"DataType":"{kind}",{value}}}}}}}"#))
        };
        assert_eq!(one("String.label", r#""StringValue":"abc""#), Ok(1 + 12 + 3));
        assert_eq!(one("Binary", r#""BinaryValue":"AAEC""#), Ok(1 + 6 + 3));
        assert_eq!(one("Number", r#""StringValue":"-1.5e3""#), Ok(1 + 6 + 6));
        let empty = one("String", r#""StringValue":"""#).expect_err("empty").message;
        let expected =
            "Message (user) attribute 'X' must contain a non-empty value of type 'String'.";
        assert_eq!(empty, expected);
        for (kind, value) in [
            ("Text", r#""StringValue":"a""#),
            ("Number", r#""StringValue":"a""#),
            ("Binary", r#""BinaryValue":"%""#),
            ("Binary", r#""StringValue":"a""#),
            ("String", r#""StringValue":"\u0008""#),
            (r"String.\u0008", r#""StringValue":"a""#),
        ] {
            assert_eq!(one(kind, value).expect_err(kind).code, Code::InvalidParameterValue);
        }
        let many: Vec<String> = (0..11)
            .map(|n| format!(r#""a{n}":{{"DataType":"String","StringValue":"x"}}"#))
            .collect();
        let many = read(&format!(r#"{{"MessageAttributes":{{{}}}}}"#, many.join(",")));
        assert!(many.expect_err("too many").message.contains("[11]"));
    }
}
