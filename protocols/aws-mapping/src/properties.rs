//! Messages of SQS as other protocols see them, and the other way round.
//!
//! What SQS has no field for is an attribute, under these names:
//!
//! - correlation id and reply-to: as the SQS JMS library has them;
//! - other properties: names that begin with `Isthmus.`;
//! - headers: their own; their types are the labels of the attributes' types;
//! - a body that is not text is base64, and `Isthmus.Encoding` says so.
//!
//! A message of SQS has ten attributes at the most. What is more, or has a name that is not allowed
//! there, is in `Isthmus.More`, as JSON.

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use isthmus_contract::typed;
use isthmus_model::{Properties, Value};

use crate::attribute::{ATTRIBUTES_MAX, Attribute, is_name};
use crate::json;
use crate::text::{escape_noncharacters, is_legal};

/// Says that the body is base64 of what others get.
pub const ENCODING: &str = "Isthmus.Encoding";
/// The value of [`ENCODING`].
pub const BASE64: &str = "base64";
/// Says that the sender declared the body as bytes, although it is legal text and travels as such.
pub const BYTES_BODY: &str = "Isthmus.BytesBody";
/// The attribute that holds all those without a place of their own.
pub const MORE: &str = "Isthmus.More";
const CORRELATION_ID: &str = "JMS_SQSCorrelationID";
const REPLY_TO: &str = "JMS_SQSReplyToQueueName";
const MESSAGE_ID: &str = "Isthmus.MessageId";
const SUBJECT: &str = "Isthmus.Type";
const CONTENT_TYPE: &str = "Isthmus.ContentType";
const CONTENT_ENCODING: &str = "Isthmus.ContentEncoding";
const APP_ID: &str = "Isthmus.AppId";
const USER_ID: &str = "Isthmus.UserId";
const PRIORITY: &str = "Isthmus.Priority";
const EXPIRATION: &str = "Isthmus.Expiration";
const TIMESTAMP: &str = "Isthmus.Timestamp";

/// Precedes the base64 of an ID with characters that SQS refuses. A service copies the ID into its
/// reply, perhaps without its type, so the value itself must say how it is encoded.
const ENCODED_ID: &str = "isthmus:base64:";

fn id_attribute<'p>(name: &'static str, id: &'p Value) -> Option<Attribute<'p>> {
    match id {
        Value::String(text) if !is_legal(text) || text.starts_with(ENCODED_ID) => {
            Some(Attribute::of_text(name, "String", ENCODED_ID.to_owned() + &STANDARD.encode(text)))
        }
        id => attribute_of(name, id),
    }
}

fn id_of(attribute: &Attribute<'_>) -> Value {
    let decoded = || {
        let bytes = STANDARD.decode(attribute.text()?.strip_prefix(ENCODED_ID)?).ok()?;
        String::from_utf8(bytes).ok()
    };
    decoded().map_or_else(|| value_of(attribute), Value::String)
}

/// Puts an attribute where it belongs.
pub fn take(neutral: &mut Properties, attribute: &Attribute<'_>) {
    let text = || attribute.text().map(str::to_owned);
    match &*attribute.name {
        ENCODING => {}
        BYTES_BODY => neutral.body_is_text = Some(false),
        MORE => unpack(attribute).iter().for_each(|packed| take(neutral, packed)),
        CORRELATION_ID => neutral.correlation_id = Some(id_of(attribute)),
        MESSAGE_ID => neutral.message_id = Some(id_of(attribute)),
        REPLY_TO => neutral.reply_to = text(),
        SUBJECT => neutral.subject = text(),
        CONTENT_TYPE => neutral.content_type = text(),
        CONTENT_ENCODING => neutral.content_encoding = text(),
        APP_ID => neutral.app_id = text(),
        USER_ID => neutral.user_id = text(),
        PRIORITY => neutral.priority = text().and_then(|text| text.parse().ok()),
        EXPIRATION => neutral.expiry_ms = text().and_then(|text| text.parse().ok()),
        TIMESTAMP => {
            neutral.timestamp_ms =
                text().and_then(|text| text.parse().ok()).or(neutral.timestamp_ms);
        }
        name => neutral.headers.0.push((name.to_owned(), value_of(attribute))),
    }
}

/// The attributes in the attribute [`MORE`].
pub(crate) fn unpack(more: &Attribute<'_>) -> Vec<Attribute<'static>> {
    let more = more.text().and_then(|text| serde_json::from_str(text).ok());
    let Some(json::Value::Map(more)) = more else { return Vec::new() };
    let mut all = Vec::new();
    // One that a client has made up may name itself.
    for (name, value) in more.iter().filter(|(name, _)| name != MORE) {
        let values = match value {
            json::Value::List(values) => values.as_slice(),
            single => std::slice::from_ref(single),
        };
        all.extend(values.iter().filter_map(|value| within_more(name, value)));
    }
    all
}

/// Replaces [`MORE`] by the attributes in it. Returns whether it was there.
pub fn unpack_in(all: &mut Vec<Attribute<'_>>) -> bool {
    let Some(at) = all.iter().position(|each| each.name == MORE) else { return false };
    let more = all.remove(at);
    all.extend(unpack(&more));
    true
}

/// An attribute that lies in [`MORE`].
fn within_more(name: &str, value: &json::Value<'_>) -> Option<Attribute<'static>> {
    let json::Value::Map(members) = value else { return None };
    let text = |name: &str| members.iter().find(|(known, _)| known == name)?.1.text();
    let kind = text("DataType")?.into_owned();
    let value = match text("StringValue") {
        Some(text) => text.into_owned().into_bytes(),
        None => STANDARD.decode(&*text("BinaryValue")?).ok()?,
    };
    Some(Attribute { name: name.to_owned().into(), kind: kind.into(), value: value.into() })
}

/// The value of an attribute, with the type that it has or that its label says.
pub(crate) fn value_of(attribute: &Attribute<'_>) -> Value {
    let Some(text) = attribute.text() else { return Value::Binary(attribute.value.to_vec()) };
    match &*attribute.kind {
        "String" => Value::String(text.to_owned()),
        "Number.Boolean" => Value::Bool(text == "1" || text == "true"),
        "Number" => number_of(text),
        kind => {
            let label = kind.split_once('.').map(|(_, label)| label);
            let label = match label {
                Some("byte" | "short" | "long") => Some("int"),
                label => label,
            };
            typed::typed(text, label)
        }
    }
}

/// A number without a label; what would be another one stays a text.
fn number_of(text: &str) -> Value {
    if let Ok(number) = text.parse::<i64>() {
        return Value::Int(number);
    }
    match text.parse::<f64>() {
        Ok(number) if number.to_string() == text => Value::Double(number),
        _ => Value::String(text.to_owned()),
    }
}

/// The attribute that a header is; `None` if its value is nested too deep.
pub(crate) fn attribute_of<'p>(name: &'p str, value: &'p Value) -> Option<Attribute<'p>> {
    Some(match value {
        Value::String(text) => Attribute::of_text(name, "String", &**text),
        Value::Bool(value) => {
            Attribute::of_text(name, "Number.Boolean", if *value { "1" } else { "0" })
        }
        Value::Binary(bytes) => {
            Attribute { name: name.into(), kind: "Binary".into(), value: Cow::Borrowed(bytes) }
        }
        value => {
            let (text, kind) = typed::as_text(value)?;
            let kind = match kind {
                "int" if text.parse::<i32>().is_ok() => "Number.int",
                "int" => "Number.long",
                "uint" => "Number.uint",
                "float" => "Number.float",
                "double" => "Number.double",
                "timestamp" => "Number.timestamp",
                "decimal" => "Number.decimal",
                "list" => "String.list",
                "table" => "String.table",
                _ => "String.null",
            };
            Attribute::of_text(name, kind, text)
        }
    })
}

/// The attributes of a message of another protocol. `is_base64` says that SQS clients get its body
/// so.
pub fn attributes(neutral: &Properties, is_base64: bool) -> Vec<Attribute<'_>> {
    within_limit(all_attributes(neutral, is_base64))
}

/// As [`attributes`], without the limits of SQS.
pub fn all_attributes(neutral: &Properties, is_base64: bool) -> Vec<Attribute<'_>> {
    // What matters most to applications comes first: ten are shown.
    let mut properties = property_attributes(neutral).into_iter();
    let mut all: Vec<Attribute<'_>> = Vec::new();
    all.extend(is_base64.then(|| Attribute::of_text(ENCODING, "String", BASE64)));
    all.extend(properties.by_ref().take(2).flatten());
    all.extend(neutral.headers.0.iter().filter_map(|(name, value)| attribute_of(name, value)));
    all.extend(properties.flatten());
    all
}

/// The properties as attributes. The first two rank before headers.
pub(crate) fn property_attributes<'p>(neutral: &'p Properties) -> [Option<Attribute<'p>>; 11] {
    let text = |name: &'static str, value: &'p Option<String>| {
        value.as_deref().map(|value| Attribute::of_text(name, "String", value))
    };
    let number = |name: &'static str, value: Option<String>| {
        value.map(|value| Attribute::of_text(name, "Number", value))
    };
    let id = |name: &'static str, value: &'p Option<Value>| id_attribute(name, value.as_ref()?);
    [
        id(CORRELATION_ID, &neutral.correlation_id),
        text(REPLY_TO, &neutral.reply_to),
        text(SUBJECT, &neutral.subject),
        text(CONTENT_TYPE, &neutral.content_type),
        text(CONTENT_ENCODING, &neutral.content_encoding),
        id(MESSAGE_ID, &neutral.message_id),
        text(APP_ID, &neutral.app_id),
        text(USER_ID, &neutral.user_id),
        number(PRIORITY, neutral.priority.map(|priority| priority.to_string())),
        number(EXPIRATION, neutral.expiry_ms.map(|ms| ms.to_string())),
        number(TIMESTAMP, neutral.timestamp_ms.map(|ms| ms.to_string())),
    ]
}

/// Moves what is too much, or not allowed in SQS, into one attribute.
pub fn within_limit(all: Vec<Attribute<'_>>) -> Vec<Attribute<'_>> {
    pack(all, |attribute| is_name(&attribute.name) && attribute.has_legal_value())
}

/// Moves the attributes beyond ten, and those that `is_allowed` refuses, into [`MORE`].
pub fn pack<'a>(
    all: Vec<Attribute<'a>>,
    is_allowed: impl Fn(&Attribute<'_>) -> bool,
) -> Vec<Attribute<'a>> {
    let mut shown: Vec<Attribute<'_>> = Vec::new();
    let mut more: Vec<Attribute<'_>> = Vec::new();
    let has_more = all.len() > ATTRIBUTES_MAX || !all.iter().all(&is_allowed);
    let max = if has_more { ATTRIBUTES_MAX - 1 } else { ATTRIBUTES_MAX };
    for attribute in all {
        // Headers may repeat, and names of attributes not.
        let is_new = shown.iter().all(|known| known.name != attribute.name);
        if shown.len() < max && is_allowed(&attribute) && is_new {
            shown.push(attribute);
        } else {
            more.push(attribute);
        }
    }
    if !more.is_empty() {
        let mut entries = serde_json::Map::new();
        for attribute in &more {
            let (field, value) = match attribute.text() {
                Some(text) => ("StringValue", text.to_owned()),
                None => ("BinaryValue", STANDARD.encode(&attribute.value)),
            };
            let entry = serde_json::json!({ "DataType": &*attribute.kind, field: value });
            // Headers that repeat are a list.
            match entries.get_mut(&*attribute.name) {
                None => drop(entries.insert(attribute.name.to_string(), entry)),
                Some(serde_json::Value::Array(all)) => all.push(entry),
                Some(first) => *first = serde_json::Value::Array(vec![first.take(), entry]),
            }
        }
        let text = serde_json::Value::Object(entries).to_string();
        let text = escape_noncharacters(&text).into_owned();
        shown.truncate(ATTRIBUTES_MAX - 1);
        shown.push(Attribute::of_text(MORE, "String", text));
    }
    shown
}

#[cfg(test)]
mod tests {
    use isthmus_model::Table;

    use super::*;

    #[test]
    fn every_correlation_id_has_an_attribute_that_a_service_can_copy() {
        for id in ["a", "a\u{1}b", "\u{ffff}", "isthmus:base64:YQ=="] {
            let correlation_id = Some(Value::String(id.to_owned()));
            let request = Properties { correlation_id, ..Properties::default() };
            let (shown, mut reply) = (attributes(&request, false), Properties::default());
            assert_eq!((&*shown[0].name, &*shown[0].kind), (CORRELATION_ID, "String"));
            take(&mut reply, &shown[0]);
            assert_eq!(reply.correlation_id, request.correlation_id);
        }
    }

    #[test]
    fn few_allowed_attributes_are_shown_as_they_are() {
        let headers = Table(vec![("a".to_owned(), Value::String("b".to_owned()))]);
        let neutral = Properties { headers, ..Properties::default() };
        assert_eq!(attributes(&neutral, false), [Attribute::of_text("a", "String", "b")]);
    }
}
