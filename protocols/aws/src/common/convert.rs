//! Stored SQS messages and Kinesis records as other protocols see them.

pub(crate) use isthmus_aws_mapping::head::DEDUPLICATION_ID;
use isthmus_model::{Encoding, Properties, Table, Value, may_name_group};

use crate::common::head::{Field, Head};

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
        let (bytes, head) = (head, Head::read(head)?);
        // Queues with groups ask this of every message.
        if name == "group_id" {
            return head.text(Field::Group).map(str::to_owned);
        }
        // Mesh links ask this of every message.
        if name == "reply_to" && !bytes.windows(7).any(|part| part == b"ReplyTo") {
            return None;
        }
        let properties = head.properties();
        let text = |value: Option<Value>| value?.as_str().map(str::to_owned);
        match name {
            "message_id" => text(properties.message_id),
            "correlation_id" => text(properties.correlation_id),
            "reply_to" => properties.reply_to,
            "expiration" => properties.expiry_ms.map(|ms| ms.to_string()),
            "delivery_mode" => Some(if properties.durable { "2" } else { "1" }.to_owned()),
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

    fn is_well_formed(&self, head: &[u8], _body: &[u8]) -> bool {
        Head::read(head).is_some()
    }

    fn properties(&self, head: &[u8]) -> Properties {
        Head::read(head).map(Head::properties).unwrap_or_default()
    }
}

/// Describes records of Kinesis and Firehose
/// ([`EncodingId::KINESIS`](isthmus_model::EncodingId::KINESIS)): durable, and without other properties.
#[derive(Clone, Copy, Debug, Default)]
pub struct KinesisEncoding;

impl Encoding for KinesisEncoding {
    fn headers(&self, _head: &[u8]) -> Table {
        Table::default()
    }

    fn may_have_group(&self, _head: &[u8]) -> bool {
        false
    }

    fn stream_filter_value(&self, _head: &[u8]) -> Option<String> {
        None
    }

    fn more_routing_keys(&self, _head: &[u8]) -> Vec<String> {
        Vec::new()
    }

    fn property(&self, _head: &[u8], name: &str) -> Option<String> {
        (name == "delivery_mode").then(|| "2".to_owned())
    }

    fn properties(&self, _head: &[u8]) -> Properties {
        Properties { durable: true, ..Properties::default() }
    }
}

/// The group of a message of another protocol. Clients of AMQP name it by a header.
pub(crate) fn group_of(neutral: &Properties) -> Option<&str> {
    neutral.group_id.as_deref().or_else(|| neutral.headers.get("JMSXGroupID")?.as_str())
}

#[cfg(test)]
mod tests {
    use isthmus_aws_mapping::text::is_legal;
    use isthmus_aws_mapping::{ATTRIBUTES_MAX, Attribute, attributes, is_name};

    use super::*;
    use crate::common::head::{Fixed, write_attribute, write_field};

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
}
