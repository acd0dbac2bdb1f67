//! A message that SQS or SNS is sent, and how it is written to a batch.

use std::borrow::Cow;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use isthmus_aws_mapping::{Attribute, BASE64, ENCODING};
use isthmus_broker::Environment;
use isthmus_model::{
    Batch, BatchBuilder, EncodingId, Identity, RecordAddress, RecordFlags, Sequence,
};

use crate::common::attributes::md5_of_all;
use crate::common::body_md5::md5_of;
use crate::common::error::{Error, label};
use crate::common::head::{Field, Fixed, as_uuid, write_attribute, write_field};
use crate::common::signature::hash_of;
use crate::common::value::Fields;

/// How long equal messages are noticed, in milliseconds.
pub(crate) const REMEMBERED_MS: u32 = 300_000;

/// The attribute by which the SQS JMS library says that a body is base64.
pub(crate) const JMS_TYPE: &str = "JMS_SQSMessageType";
/// Its value then.
pub(crate) const JMS_BYTES: &str = "byte";

/// A message that is sent.
#[derive(Default)]
pub(crate) struct Message<'v> {
    pub(crate) body: Cow<'v, str>,
    /// The MD5 of `body`, if it is known already.
    pub(crate) body_md5: Option<[u8; 16]>,
    pub(crate) attributes: Vec<Attribute<'v>>,
    pub(crate) trace_header: Option<Attribute<'v>>,
    pub(crate) delay_s: u32,
    pub(crate) group: Option<Cow<'v, str>>,
    pub(crate) deduplication_id: Option<Cow<'v, str>>,
}

impl Message<'_> {
    /// What counts towards its size.
    pub(crate) fn bytes(&self) -> usize {
        self.body.len() + self.attributes.iter().map(Attribute::bytes).sum::<usize>()
    }

    /// What its attributes say is base64: others get the bytes.
    fn decoded(&self) -> Option<Vec<u8>> {
        let says = |name: &str, value: &str| {
            let mut named = self.attributes.iter().filter(|attribute| attribute.name == name);
            named.any(|attribute| attribute.text() == Some(value))
        };
        let is_coded = says(ENCODING, BASE64) || says(JMS_TYPE, JMS_BYTES);
        // What is not written as we would write it again stays a text.
        is_coded.then(|| STANDARD.decode(self.body.as_bytes()).ok()).flatten()
    }

    /// Makes the hash of its body its deduplication id.
    pub(crate) fn identify_by_content(&mut self) {
        let id = String::from_utf8_lossy(&hash_of(self.body.as_bytes())).into_owned();
        self.deduplication_id = Some(id.into());
    }

    /// What tells it from others, if it has a deduplication id.
    pub(crate) fn identity(&self, by_group: bool, message_id: [u8; 16]) -> Option<Identity> {
        let group = self.group.as_deref().filter(|_| by_group).unwrap_or_default();
        // Neither has a byte 0.
        let key = [group.as_bytes(), b"\0", self.deduplication_id.as_ref()?.as_bytes()].concat();
        Some(Identity { key, remembered_ms: REMEMBERED_MS, message_id })
    }
}

/// What the sender is told of a message.
pub(crate) struct Receipt {
    pub(crate) message_id: [u8; 16],
    pub(crate) body_md5: [u8; 16],
    pub(crate) attributes_md5: Option<[u8; 16]>,
    pub(crate) trace_md5: Option<[u8; 16]>,
    /// In FIFO queues.
    pub(crate) sequence: Option<Sequence>,
}

/// A sequence as FIFO queues show it: 20 digits, which grow.
pub(crate) fn sequence_number(sequence: Sequence) -> String {
    (18_850_000_000_000_000_000_u128 + u128::from(sequence)).to_string()
}

/// Encodes messages with the same address into a batch.
pub(crate) struct Draft {
    builder: BatchBuilder,
    address: RecordAddress,
    sent_ms: u64,
}

impl Draft {
    /// For `count` messages of about `bytes` together.
    pub(crate) fn new(
        env: &Environment,
        exchange: &str,
        routing_key: &str,
        count: usize,
        bytes: usize,
    ) -> Draft {
        // The rest is room for the heads.
        let bytes = bytes + routing_key.len() + 2_048;
        let mut builder = BatchBuilder::with_capacity(EncodingId::AWS, count, bytes);
        let address = builder.address(exchange, routing_key);
        Draft { builder, address, sent_ms: env.now_ms() }
    }

    /// Adds a message. `write_more` can append fields to its head.
    pub(crate) fn add(
        &mut self,
        message: &Message<'_>,
        message_id: [u8; 16],
        sender: &str,
        write_more: impl FnOnce(&mut Vec<u8>),
    ) -> Receipt {
        let (decoded, sent_ms) = (message.decoded(), self.sent_ms);
        let body_md5 = message.body_md5.unwrap_or_else(|| md5_of(message.body.as_bytes()));
        let attributes_md5 = md5_of_all(&message.attributes);
        let write_head = |out: &mut Vec<u8>| {
            Fixed { is_base64: decoded.is_some(), message_id, body_md5, sent_ms }.write(out);
            // First, because queues with groups ask for it.
            if let Some(group) = &message.group {
                write_field(out, Field::Group, group.as_bytes());
            }
            if let Some(id) = &message.deduplication_id {
                write_field(out, Field::DeduplicationId, id.as_bytes());
            }
            write_field(out, Field::Sender, sender.as_bytes());
            if let Some(header) = &message.trace_header {
                write_field(out, Field::TraceHeader, &header.value);
            }
            if let Some(md5) = &attributes_md5 {
                write_field(out, Field::AttributesMd5, md5);
            }
            write_more(out);
            message.attributes.iter().for_each(|attribute| write_attribute(out, attribute));
        };
        let body = decoded.as_deref().unwrap_or(message.body.as_bytes());
        self.builder.add_with(self.address, write_head, body, RecordFlags::DURABLE.into());
        let trace_md5 = md5_of_all(&message.trace_header);
        Receipt { message_id, body_md5, attributes_md5, trace_md5, sequence: None }
    }

    pub(crate) fn sent_ms(&self) -> u64 {
        self.sent_ms
    }

    pub(crate) fn finish(self) -> Arc<Batch> {
        Arc::new(self.builder.finish())
    }
}

/// Reads a name that may have whatever can be seen.
pub(crate) fn visible<'v>(
    fields: Fields<'v, '_>,
    name: &str,
) -> Result<Option<Cow<'v, str>>, Error> {
    let Some(text) = fields.text(name)? else { return Ok(None) };
    if (1..=128).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Ok(Some(text));
    }
    let reason = format!(
        "{name} can only include alphanumeric and punctuation characters. 1 to 128 in length."
    );
    Err(Error::value(&text, name, &reason).explained(format!(
        "{} must have 1 to 128 ASCII letters, digits or punctuation marks, and no spaces",
        label(name)
    )))
}

/// Explains why a message of this size is refused.
pub(crate) fn too_long(bytes: usize, max: usize) -> String {
    format!(
        "the message is too long: it has {bytes} bytes with its attributes, and may have \
         at most {max} bytes"
    )
}

/// A random message id.
pub(crate) fn message_id(env: &Environment) -> [u8; 16] {
    as_uuid(env.random())
}

/// As [`message_id`], for a batch.
pub(crate) fn message_ids(env: &Environment, count: usize) -> Vec<[u8; 16]> {
    let mut ids = vec![[0; 16]; count];
    env.fill_random(ids.as_flattened_mut());
    ids.into_iter().map(as_uuid).collect()
}
