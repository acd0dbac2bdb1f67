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
use isthmus_model::{Encoding, Properties, Table, Value, may_name_group};

use crate::attributes::{ATTRIBUTES_MAX, Attribute, TRACE_HEADER, is_legal, is_name};
use crate::head::{Field, Head, uuid};
use crate::protocol::Protocol;
use crate::value::{Fields, Value as Given};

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

/// The header that has a message's deduplication id.
pub(crate) const DEDUPLICATION_ID: &str = "MessageDeduplicationId";

/// Reads heads of stored SQS messages ([`EncodingId::AWS`](isthmus_model::EncodingId::AWS)).
#[derive(Clone, Copy, Debug, Default)]
pub struct AwsEncoding;

impl Encoding for AwsEncoding {
    fn headers(&self, head: &[u8]) -> Table {
        self.properties(head).headers
    }

    fn may_have_group(&self, head: &[u8]) -> bool {
        // An attribute such as `JMSXGroupID` can name a group, too.
        Head::read(head).is_some_and(|head| head.text(Field::Group).is_some())
            || may_name_group(head)
    }

    fn more_routing_keys(&self, _head: &[u8]) -> Vec<String> {
        Vec::new()
    }

    fn property(&self, head: &[u8], name: &str) -> Option<String> {
        let head = Head::read(head)?;
        // Queues with groups ask this of every message.
        if name == "group_id" {
            return head.text(Field::Group).map(str::to_owned);
        }
        let properties = properties_of(head);
        let text = |value: Option<Value>| value?.as_str().map(str::to_owned);
        match name {
            "message_id" => text(properties.message_id),
            "correlation_id" => text(properties.correlation_id),
            "reply_to" => properties.reply_to,
            "expiration" => properties.expiry_ms.map(|ms| ms.to_string()),
            "delivery_mode" => Some("2".to_owned()),
            "priority" => properties.priority.map(|priority| priority.to_string()),
            "type" => properties.subject,
            "content_type" => properties.content_type,
            "content_encoding" => properties.content_encoding,
            "user_id" => properties.user_id,
            "app_id" => properties.app_id,
            "timestamp" => properties.timestamp_ms.map(|ms| ms.div_euclid(1000).to_string()),
            _ => None,
        }
    }

    fn properties(&self, head: &[u8]) -> Properties {
        Head::read(head).map(properties_of).unwrap_or_default()
    }
}

/// What a message of SQS says, for receivers of other protocols.
fn properties_of(head: Head<'_>) -> Properties {
    let mut neutral = Properties {
        message_id: Some(Value::String(uuid(&head.fixed.message_id))),
        durable: true,
        subject: head.text(Field::Subject).map(str::to_owned),
        group_id: head.text(Field::Group).map(str::to_owned),
        user_id: head.text(Field::Sender).map(str::to_owned),
        timestamp_ms: i64::try_from(head.fixed.sent_ms).ok(),
        body_is_text: Some(!head.fixed.is_base64),
        ..Properties::default()
    };
    for (name, field) in
        [(DEDUPLICATION_ID, Field::DeduplicationId), (TRACE_HEADER, Field::TraceHeader)]
    {
        if let Some(text) = head.text(field) {
            neutral.headers.0.push((name.to_owned(), Value::String(text.to_owned())));
        }
    }
    for attribute in head.attributes() {
        take(&mut neutral, &attribute);
    }
    neutral
}

/// Puts an attribute where it belongs.
pub fn take(neutral: &mut Properties, attribute: &Attribute<'_>) {
    let text = || attribute.text().map(str::to_owned);
    match &*attribute.name {
        ENCODING => {}
        BYTES_BODY => neutral.body_is_text = Some(false),
        MORE => {
            let more = attribute.text().and_then(|text| serde_json::from_str(text).ok());
            let Some(Given::Map(more)) = more else { return };
            for (name, value) in &more {
                let values = match value {
                    Given::List(values) => values.as_slice(),
                    single => std::slice::from_ref(single),
                };
                for attribute in values.iter().filter_map(|value| within_more(name, value)) {
                    // One that a client has made up may name itself.
                    if attribute.name != MORE {
                        take(neutral, &attribute);
                    }
                }
            }
        }
        CORRELATION_ID => neutral.correlation_id = Some(value_of(attribute)),
        MESSAGE_ID => neutral.message_id = Some(value_of(attribute)),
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

/// An attribute that lies in [`MORE`].
fn within_more<'g>(name: &'g str, value: &'g Given<'_>) -> Option<Attribute<'g>> {
    let fields = Fields::of(value, Protocol::Json);
    let text = |name| fields.text(name).ok().flatten();
    let kind = text("DataType")?;
    let value = match text("StringValue") {
        Some(Cow::Borrowed(text)) => Cow::Borrowed(text.as_bytes()),
        Some(Cow::Owned(text)) => Cow::Owned(text.into_bytes()),
        None => Cow::Owned(STANDARD.decode(&*text("BinaryValue")?).ok()?),
    };
    Some(Attribute { name: Cow::Borrowed(name), kind, value })
}

/// The value of an attribute, with the type that it has or that its label says.
fn value_of(attribute: &Attribute<'_>) -> Value {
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
fn attribute_of<'p>(name: &'p str, value: &'p Value) -> Option<Attribute<'p>> {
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

/// The group of a message of another protocol. Clients of AMQP name it by a header.
pub(crate) fn group_of(neutral: &Properties) -> Option<&str> {
    neutral.group_id.as_deref().or_else(|| neutral.headers.get("JMSXGroupID")?.as_str())
}

/// As [`attributes`], without the limits of SQS.
pub(crate) fn all_attributes(neutral: &Properties, is_base64: bool) -> Vec<Attribute<'_>> {
    let text = |name: &'static str, value: &'_ Option<String>| -> Option<Attribute<'static>> {
        value.clone().map(|value| Attribute::of_text(name, "String", value))
    };
    let number = |name: &'static str, value: Option<String>| {
        value.map(|value| Attribute::of_text(name, "Number", value))
    };
    let id = |name: &'static str, value: &'_ Option<Value>| -> Option<Attribute<'static>> {
        let found = attribute_of(name, value.as_ref()?)?;
        let (kind, value) = (found.kind.into_owned(), found.value.into_owned());
        Some(Attribute { name: Cow::Borrowed(name), kind: kind.into(), value: value.into() })
    };
    // What matters most to applications comes first: ten are shown.
    let mut all: Vec<Attribute<'_>> = Vec::new();
    all.extend(is_base64.then(|| Attribute::of_text(ENCODING, "String", BASE64)));
    all.extend(id(CORRELATION_ID, &neutral.correlation_id));
    all.extend(text(REPLY_TO, &neutral.reply_to));
    let headers = neutral.headers.0.iter();
    all.extend(headers.filter_map(|(name, value)| attribute_of(name, value)));
    all.extend(text(SUBJECT, &neutral.subject));
    all.extend(text(CONTENT_TYPE, &neutral.content_type));
    all.extend(text(CONTENT_ENCODING, &neutral.content_encoding));
    all.extend(id(MESSAGE_ID, &neutral.message_id));
    all.extend(text(APP_ID, &neutral.app_id));
    all.extend(text(USER_ID, &neutral.user_id));
    all.extend(number(PRIORITY, neutral.priority.map(|priority| priority.to_string())));
    all.extend(number(EXPIRATION, neutral.expiry_ms.map(|ms| ms.to_string())));
    all.extend(number(TIMESTAMP, neutral.timestamp_ms.map(|ms| ms.to_string())));
    all
}

/// Moves what is too much, or not allowed in SQS, into one attribute.
pub(crate) fn within_limit(all: Vec<Attribute<'_>>) -> Vec<Attribute<'_>> {
    let mut shown: Vec<Attribute<'_>> = Vec::new();
    let mut more: Vec<Attribute<'_>> = Vec::new();
    let is_allowed = |attribute: &Attribute<'_>| {
        is_name(&attribute.name)
            && !attribute.value.is_empty()
            && attribute.text().is_none_or(is_legal)
    };
    let has_more = all.len() > ATTRIBUTES_MAX || !all.iter().all(is_allowed);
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
        // The only characters without a place in XML that JSON does not escape.
        let text = text.replace('\u{fffe}', "\\ufffe").replace('\u{ffff}', "\\uffff");
        shown.truncate(ATTRIBUTES_MAX - 1);
        shown.push(Attribute::of_text(MORE, "String", text));
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::head::{Fixed, write_attribute, write_field};

    /// The head that SQS would store for a message with these attributes.
    fn head(attributes: &[Attribute<'_>], is_base64: bool) -> Vec<u8> {
        let mut head = Vec::new();
        Fixed { is_base64, message_id: [1; 16], body_md5: [0; 16], sent_ms: 5_500 }
            .write(&mut head);
        write_field(&mut head, Field::Group, b"g");
        attributes.iter().for_each(|attribute| write_attribute(&mut head, attribute));
        head
    }

    fn properties() -> Properties {
        let headers = [
            ("text", Value::String("a".into())),
            ("int", Value::Int(-5)),
            ("long", Value::Int(1 << 40)),
            ("yes", Value::Bool(true)),
            ("half", Value::Double(0.5)),
            ("bytes", Value::Binary(vec![0, 255])),
            ("with space", Value::String("b".into())),
            ("control", Value::String("\u{1}\u{ffff}".into())),
            ("at", Value::Timestamp(1_000)),
            ("repeats", Value::String("1".into())),
            ("repeats", Value::String("2".into())),
            ("repeats", Value::String("3".into())),
        ];
        Properties {
            message_id: Some(Value::String("id-1".into())),
            correlation_id: Some(Value::Binary(vec![1, 2])),
            reply_to: Some("answers".into()),
            expiry_ms: Some(60_000),
            durable: true,
            priority: Some(4),
            subject: Some("order".into()),
            content_type: Some("application/json".into()),
            group_id: Some("g".into()),
            user_id: Some("guest".into()),
            timestamp_ms: Some(7_000),
            body_is_text: Some(false),
            headers: Table(headers.into_iter().map(|(n, v)| (n.to_owned(), v)).collect()),
            ..Properties::default()
        }
    }

    #[test]
    fn properties_come_back_through_sqs() {
        let sent = properties();
        let attributes = attributes(&sent, true);
        assert_eq!(attributes.len(), ATTRIBUTES_MAX);
        assert!(attributes.iter().all(|attribute| is_name(&attribute.name)), "{attributes:?}");
        let mut texts = attributes.iter().filter_map(Attribute::text);
        assert!(texts.all(is_legal), "{attributes:?}");
        let mut received = AwsEncoding.properties(&head(&attributes, true));
        // Those in `Isthmus.More` come last.
        received.headers.0.sort_by(|(one, _), (other, _)| one.cmp(other));
        let mut expected = sent;
        expected.headers.0.sort_by(|(one, _), (other, _)| one.cmp(other));
        assert_eq!(received, expected);
    }

    #[test]
    fn attributes_are_headers() {
        let attributes = [
            Attribute::of_text("n", "Number", "12"),
            Attribute::of_text("price", "Number", "1.50"),
            Attribute::of_text("kind", "String.json", "{}"),
        ];
        let head = head(&attributes, false);
        let headers = AwsEncoding.headers(&head);
        assert_eq!(headers.get("n"), Some(&Value::Int(12)));
        assert_eq!(headers.get("price"), Some(&Value::String("1.50".into())), "as it was written");
        assert_eq!(headers.get("kind"), Some(&Value::String("{}".into())));
        let property = |name| AwsEncoding.property(&head, name);
        assert_eq!(property("group_id").as_deref(), Some("g"));
        assert_eq!(property("timestamp").as_deref(), Some("5"));
        let id = "01010101-0101-0101-0101-010101010101";
        assert_eq!(property("message_id").as_deref(), Some(id));
        assert_eq!(AwsEncoding.properties(b"none"), Properties::default());
    }

    #[test]
    fn few_allowed_attributes_are_shown_as_they_are() {
        let headers = Table(vec![("a".to_owned(), Value::String("b".to_owned()))]);
        let neutral = Properties { headers, ..Properties::default() };
        assert_eq!(attributes(&neutral, false), [Attribute::of_text("a", "String", "b")]);
    }
}
