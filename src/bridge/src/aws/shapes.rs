//! Requests and responses of SQS (JSON) and SNS (forms and XML).

use std::borrow::Cow;
use std::collections::BTreeMap;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};

use super::errors::Error;

/// All but the unreserved characters of URLs.
pub(super) const ESCAPED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// The type and the value of a message attribute.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct AttributeValue {
    /// The aliases are the names in SNS's notifications.
    #[serde(alias = "Type")]
    pub(super) data_type: String,
    #[serde(alias = "Value", skip_serializing_if = "Option::is_none")]
    pub(super) string_value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) binary_value: Option<String>,
}

pub(super) type Attributes = BTreeMap<String, AttributeValue>;

/// A message in `SendMessageBatch` or `PublishBatch`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Entry<'a> {
    pub(super) id: String,
    pub(super) message_body: Cow<'a, str>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) message_attributes: Attributes,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) message_group_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) message_deduplication_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) delay_seconds: Option<u64>,
    /// What it counts towards the limits of a message and of a batch.
    #[serde(skip)]
    pub(super) bytes: usize,
    /// Whether headers or properties were left out.
    #[serde(skip)]
    pub(super) is_trimmed: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct BatchRequest<'a, E> {
    pub(super) queue_url: &'a str,
    pub(super) entries: &'a [E],
}

/// The body of a request to SNS.
pub(super) struct Form(pub(super) String);

impl Form {
    pub(super) fn new(action: &str, topic: &str) -> Form {
        let mut form = Form(format!("Action={action}&Version=2010-03-31"));
        form.add("", "TopicArn", Some(topic));
        form
    }

    pub(super) fn publish_batch(topic: &str, entries: &[Entry<'_>]) -> Form {
        let mut form = Form::new("PublishBatch", topic);
        for (number, entry) in (1..).zip(entries) {
            let prefix = format!("PublishBatchRequestEntries.member.{number}.");
            form.add(&prefix, "Id", Some(&entry.id));
            form.add(&prefix, "Message", Some(&entry.message_body));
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
            self.0.extend(["&", prefix, name, "="]);
            self.0.extend(utf8_percent_encode(value, ESCAPED));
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
        Ok(BatchResult { successful: successful.member, failed: failed.member })
    }

    /// What became of the entry `id`.
    pub(super) fn of(&self, id: &str) -> Result<(), Error> {
        if let Some(failed) = self.failed.iter().find(|entry| entry.id == id) {
            return Err(Error::new(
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

/// Where a large body is. In a message it is the second item of a list, behind a Java class name.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Pointer {
    pub(super) s3_bucket_name: String,
    pub(super) s3_key: String,
}
