//! Requests and responses of SQS (JSON) and SNS (forms and XML).

use std::borrow::Cow;
use std::collections::BTreeMap;

use isthmus_aws_mapping::text::json_text;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};

use super::errors::{Api, Error};

/// All but the unreserved characters of URLs.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// The type and the value of a message attribute.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct AttributeValue {
    /// The aliases are the names in SNS's notifications.
    #[serde(alias = "Type")]
    pub(super) data_type: String,
    #[serde(alias = "Value")]
    pub(super) string_value: Option<String>,
    pub(super) binary_value: Option<String>,
}

pub(super) type Attributes = BTreeMap<String, AttributeValue>;

/// A message in `SendMessageBatch` or `PublishBatch`.
#[derive(Default)]
pub(crate) struct Entry<'a> {
    pub(super) id: String,
    pub(super) message_body: Cow<'a, str>,
    pub(super) message_attributes: Vec<(String, AttributeValue)>,
    pub(super) message_group_id: Option<String>,
    pub(super) message_deduplication_id: Option<String>,
    pub(super) delay_seconds: Option<u64>,
    /// Only for SNS.
    pub(super) subject: Option<&'a str>,
    /// Only for SNS: whether the body is a JSON object with a text for each protocol.
    pub(super) is_structure: bool,
    /// SNS takes it as an HTTP header, so all entries of a request to SNS must have the same.
    pub(super) trace_header: Option<&'a str>,
    /// What it counts towards the limits of a message and of a batch.
    pub(super) bytes: usize,
    /// Whether headers or properties were left out.
    pub(super) is_trimmed: bool,
    /// Whether the mark for loop detection was left out.
    pub(super) lacks_path: bool,
}

impl Entry<'_> {
    /// Writes it for SQS. By hand, because serde looks at a message's body byte by byte, which took a
    /// tenth of a bridge's time.
    fn write_json(&self, out: &mut Vec<u8>) {
        add(out, r#"{"Id":"#, Some(&self.id));
        add(out, r#","MessageBody":"#, Some(&self.message_body));
        add(out, r#","MessageGroupId":"#, self.message_group_id.as_deref());
        add(out, r#","MessageDeduplicationId":"#, self.message_deduplication_id.as_deref());
        if let Some(seconds) = self.delay_seconds {
            out.extend_from_slice(format!(r#","DelaySeconds":{seconds}"#).as_bytes());
        }
        if self.trace_header.is_some() {
            let before = r#","MessageSystemAttributes":{"AWSTraceHeader":{"DataType":"String","StringValue":"#;
            add(out, before, self.trace_header);
            out.extend_from_slice(b"}}");
        }
        add(out, r#","Subject":"#, self.subject);
        add(out, r#","MessageStructure":"#, self.is_structure.then_some("json"));
        for (at, (name, value)) in self.message_attributes.iter().enumerate() {
            add(out, if at == 0 { r#","MessageAttributes":{"# } else { "," }, Some(name));
            add(out, r#":{"DataType":"#, Some(&value.data_type));
            add(out, r#","StringValue":"#, value.string_value.as_deref());
            add(out, r#","BinaryValue":"#, value.binary_value.as_deref());
            out.push(b'}');
        }
        out.extend_from_slice(if self.message_attributes.is_empty() { b"}" } else { b"}}" });
    }

    /// What AWS would get, in the form of SQS.
    pub(crate) fn show(&self) -> serde_json::Value {
        let mut json = Vec::new();
        self.write_json(&mut json);
        serde_json::from_slice(&json).unwrap_or_default()
    }
}

/// Writes a JSON string behind `before`, if there is one.
fn add(out: &mut Vec<u8>, before: &str, text: Option<&str>) {
    if let Some(text) = text {
        out.extend_from_slice(before.as_bytes());
        json_text(out, text);
    }
}

/// The body of a `SendMessageBatch`.
pub(super) fn send_batch(queue_url: &str, entries: &[Entry<'_>]) -> Vec<u8> {
    let mut out = Vec::with_capacity(entries.iter().map(|entry| entry.bytes + 512).sum());
    add(&mut out, r#"{"QueueUrl":"#, Some(queue_url));
    out.extend_from_slice(br#","Entries":["#);
    for (at, entry) in entries.iter().enumerate() {
        if at > 0 {
            out.push(b',');
        }
        entry.write_json(&mut out);
    }
    out.extend_from_slice(b"]}");
    out
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct BatchRequest<'a, E> {
    pub(super) queue_url: &'a str,
    pub(super) entries: &'a [E],
}

/// A request to SNS.
pub(super) struct Form {
    pub(super) body: String,
    pub(super) trace_header: Option<String>,
}

impl Form {
    pub(super) fn new(action: &str, topic: &str) -> Form {
        let mut form =
            Form { body: format!("Action={action}&Version=2010-03-31"), trace_header: None };
        form.add("", "TopicArn", Some(topic));
        form
    }

    pub(super) fn publish_batch(topic: &str, entries: &[Entry<'_>]) -> Form {
        let mut form = Form::new("PublishBatch", topic);
        form.trace_header = entries.first().and_then(|first| first.trace_header).map(str::to_owned);
        for (number, entry) in (1..).zip(entries) {
            let prefix = format!("PublishBatchRequestEntries.member.{number}.");
            form.add(&prefix, "Id", Some(&entry.id));
            form.add(&prefix, "Message", Some(&entry.message_body));
            form.add(&prefix, "Subject", entry.subject);
            form.add(&prefix, "MessageStructure", entry.is_structure.then_some("json"));
            form.add(&prefix, "MessageGroupId", entry.message_group_id.as_deref());
            form.add(&prefix, "MessageDeduplicationId", entry.message_deduplication_id.as_deref());
            for (number, (name, value)) in (1..).zip(&entry.message_attributes) {
                let prefix = format!("{prefix}MessageAttributes.entry.{number}.");
                form.add(&prefix, "Name", Some(name));
                form.add(&prefix, "Value.DataType", Some(&value.data_type));
                form.add(&prefix, "Value.StringValue", value.string_value.as_deref());
                form.add(&prefix, "Value.BinaryValue", value.binary_value.as_deref());
            }
        }
        form
    }

    fn add(&mut self, prefix: &str, name: &str, value: Option<&str>) {
        if let Some(value) = value {
            self.body.extend(["&", prefix, name, "="]);
            self.body.extend(utf8_percent_encode(value, ESCAPED));
        }
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct EntryResult {
    id: String,
    code: String,
    message: Option<String>,
    sender_fault: bool,
}

/// The response to a batch. Its status 200 says nothing about the entries.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct BatchResult {
    #[serde(skip)]
    api: Api,
    successful: Vec<EntryResult>,
    failed: Vec<EntryResult>,
}

/// A list or a map in XML.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Members<T: Default> {
    #[serde(alias = "entry")]
    member: Vec<T>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Pair {
    key: String,
    value: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct SnsResult {
    successful: Members<EntryResult>,
    failed: Members<EntryResult>,
    attributes: Members<Pair>,
}

fn sns_result(xml: &[u8]) -> Result<SnsResult, Error> {
    #[derive(Deserialize)]
    struct Response {
        #[serde(rename = "PublishBatchResult", alias = "GetTopicAttributesResult")]
        result: SnsResult,
    }
    quick_xml::de::from_reader(xml).map(|all: Response| all.result).map_err(|_| Error::unreadable())
}

/// The attributes in the response to `GetTopicAttributes`.
pub(super) fn topic_attributes(xml: &[u8]) -> Result<BTreeMap<String, String>, Error> {
    Ok(sns_result(xml)?.attributes.member.into_iter().map(|pair| (pair.key, pair.value)).collect())
}

impl BatchResult {
    pub(crate) fn of_sns(xml: &[u8]) -> Result<BatchResult, Error> {
        let SnsResult { successful, failed, .. } = sns_result(xml)?;
        Ok(BatchResult { api: Api::Sns, successful: successful.member, failed: failed.member })
    }

    /// What became of the entry `id`.
    pub(super) fn of(&self, id: &str) -> Result<(), Error> {
        if let Some(failed) = self.failed.iter().find(|entry| entry.id == id) {
            return Err(Error::of_entry(
                self.api,
                &failed.code,
                failed.message.as_deref().unwrap_or_default(),
                failed.sender_fault,
            ));
        }
        self.successful
            .iter()
            .any(|entry| entry.id == id)
            .then_some(())
            .ok_or_else(Error::unreadable)
    }
}

/// The response to `ReceiveMessage` or to `GetQueueAttributes`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct QueueResponse {
    pub(crate) messages: Option<Vec<SqsMessage>>,
    pub(super) attributes: BTreeMap<String, String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct SqsMessage {
    pub(super) message_id: String,
    pub(super) receipt_handle: String,
    pub(super) body: String,
    pub(super) attributes: Option<BTreeMap<String, String>>,
    pub(super) message_attributes: Option<Attributes>,
}

/// What SNS puts into a queue without raw delivery.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Notification {
    pub(super) r#type: String,
    pub(super) message: String,
    pub(super) subject: Option<String>,
    #[serde(default)]
    pub(super) message_attributes: Attributes,
}

/// Where a large body is.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Pointer {
    #[serde(alias = "S3BucketName")]
    pub(super) s3_bucket_name: String,
    #[serde(alias = "S3Key")]
    pub(super) s3_key: String,
}

impl Pointer {
    /// Most extended clients write a list of a Java class name and the pointer; some only the pointer.
    pub(super) fn read(body: &[u8]) -> Option<Pointer> {
        match body.trim_ascii_start().first()? {
            b'{' => serde_json::from_slice(body).ok(),
            _ => serde_json::from_slice(body).ok().map(|(_, pointer): (String, _)| pointer),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn batches_are_written_as_json() {
        let bare = |id: &str| Entry {
            id: id.to_owned(),
            message_body: "a\"\\\né".into(),
            ..Entry::default()
        };
        let value = |kind: &str, text: Option<&str>, binary: Option<&str>| AttributeValue {
            data_type: kind.to_owned(),
            string_value: text.map(str::to_owned),
            binary_value: binary.map(str::to_owned),
        };
        let full = Entry {
            message_attributes: vec![
                ("s".to_owned(), value("String", Some("\""), None)),
                ("b".to_owned(), value("Binary", None, Some("AA=="))),
            ],
            message_group_id: Some("g".to_owned()),
            message_deduplication_id: Some("d".to_owned()),
            delay_seconds: Some(5),
            trace_header: Some("t"),
            ..bare("1")
        };
        let written: Value =
            serde_json::from_slice(&send_batch("q", &[full, bare("2")])).expect("JSON");
        let expected = json!({ "QueueUrl": "q", "Entries": [
            {
                "Id": "1",
                "MessageBody": "a\"\\\né",
                "MessageGroupId": "g",
                "MessageDeduplicationId": "d",
                "DelaySeconds": 5,
                "MessageSystemAttributes": {
                    "AWSTraceHeader": { "DataType": "String", "StringValue": "t" },
                },
                "MessageAttributes": {
                    "s": { "DataType": "String", "StringValue": "\"" },
                    "b": { "DataType": "Binary", "BinaryValue": "AA==" },
                },
            },
            { "Id": "2", "MessageBody": "a\"\\\né" },
        ]});
        assert_eq!(written, expected);
    }
}
