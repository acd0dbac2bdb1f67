//! A stored message as a subscriber gets it, whichever protocol has published it.

use std::borrow::Cow;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use isthmus_aws_mapping::forward::{Body, fill};
use isthmus_aws_mapping::text::is_legal;
use isthmus_aws_mapping::{Attribute, BASE64, ENCODING, all_attributes, within_limit};
use isthmus_broker::Environment;
use isthmus_model::{Delivery, Properties};
use isthmus_notify::{Digest, Envelope, EnvelopeAttribute, Failure, SignatureVersion, Signer};

use super::mark::{self, Mark};
use super::subscription::Protocol;
use super::{Sns, links};
use crate::common::attributes::TRACE_HEADER;
use crate::common::convert;
use crate::common::head::{Field, Head, id_of_place, id_of_stamp, uuid};
use crate::common::message::{Message, message_id, sequence_number};
use crate::common::queue::settings::is_fifo;
use crate::common::shared::Shared;

pub(crate) struct Notification<'n> {
    pub(crate) id: [u8; 16],
    pub(crate) sent_ms: u64,
    sequence: u64,
    pub(super) body: &'n [u8],
    source: Source<'n>,
}

enum Source<'n> {
    Aws(Head<'n>),
    Other(Box<Properties>),
}

/// The text and the attributes that one protocol gets.
pub(super) type Content<'c> = (Cow<'c, str>, Vec<Attribute<'c>>);

impl<'n> Notification<'n> {
    /// The `at`-th message of a run.
    pub(crate) fn of(run: &'n Delivery, at: u32, shared: &Shared) -> Notification<'n> {
        let (batch, sequence) = (&*run.batch, run.first + u64::from(at));
        let record = &batch.records[(run.record + at) as usize];
        let body = batch.body(record);
        if let Some(head) = Head::of(batch, record) {
            let of_topic = head.field(Field::Sequence).and_then(|bytes| bytes.try_into().ok());
            let sequence = of_topic.map_or(sequence, u64::from_le_bytes);
            let (id, sent_ms) = (head.fixed.message_id, head.fixed.sent_ms);
            return Notification { id, sent_ms, sequence, body, source: Source::Aws(head) };
        }
        let encoding = shared.broker.encodings().get(batch.encoding);
        let properties = encoding.map(|e| e.properties(batch.head(record)));
        let (id, sent_ms, sequence) = match run.annotations.as_ref().and_then(|known| known.stamp) {
            Some(stamp) => (id_of_stamp(stamp), stamp.at.as_millis(), stamp.at.0),
            None => (
                id_of_place(run, sequence),
                shared.env.now_ms().saturating_sub(run.waited_ms),
                sequence,
            ),
        };
        Notification {
            id,
            sent_ms,
            sequence,
            body,
            source: Source::Other(Box::new(properties.unwrap_or_default())),
        }
    }

    pub(crate) fn text(&self, field: Field) -> Option<&str> {
        match (&self.source, field) {
            (Source::Aws(head), _) => head.text(field),
            (Source::Other(properties), Field::Subject) => properties.subject.as_deref(),
            (Source::Other(properties), Field::Group) => convert::group_of(properties),
            (Source::Other(properties), Field::DeduplicationId) => {
                properties.headers.get(convert::DEDUPLICATION_ID)?.as_str()
            }
            (Source::Other(properties), Field::TraceHeader) => {
                properties.headers.get(TRACE_HEADER)?.as_str()
            }
            (Source::Other(_), _) => None,
        }
    }

    pub(super) fn content(&self, protocol: Protocol) -> Content<'_> {
        let text = std::str::from_utf8(self.body).ok();
        let (text, attributes) = match &self.source {
            Source::Aws(head) => {
                let text = head.variant(protocol.name()).or(text.filter(|_| !head.fixed.is_base64));
                (text, head.attributes().collect())
            }
            Source::Other(properties) => (text, all_attributes(properties, text.is_none())),
        };
        (text.map_or_else(|| STANDARD.encode(self.body).into(), Cow::Borrowed), attributes)
    }

    /// The message for a protocol that takes any bytes.
    pub(super) fn bytes(&self, protocol: Protocol) -> &[u8] {
        match &self.source {
            Source::Aws(head) => head.variant(protocol.name()).map_or(self.body, str::as_bytes),
            Source::Other(_) => self.body,
        }
    }

    /// The signature that was stored when it was published.
    fn signature(&self) -> Option<&'n [u8]> {
        match &self.source {
            Source::Aws(head) => head.field(Field::Signature),
            Source::Other(_) => None,
        }
    }

    /// What is still to be signed for its envelope in a queue.
    pub(super) fn unsigned_digest(&self, to: &Addressing<'_>) -> Option<Digest> {
        if self.signature().is_some() {
            return None;
        }
        let (text, _) = self.content(Protocol::Sqs);
        let (id, subject) = (uuid(&self.id), self.text(Field::Subject));
        let envelope =
            Envelope::notification(id, to.topic_arn, subject, &text, self.sent_ms, Vec::new());
        Some(envelope.digest(to.version))
    }

    pub(super) fn envelope<'e>(
        &'e self,
        (text, attributes): &'e Content<'_>,
        to: &Addressing<'e>,
    ) -> Result<Envelope<'e>, Failure> {
        let attributes = attributes.iter().map(|attribute| {
            let encoded = || STANDARD.encode(&attribute.value).into();
            let value = attribute.text().map_or_else(encoded, Cow::Borrowed);
            EnvelopeAttribute { name: &attribute.name, kind: &attribute.kind, value }
        });
        let (id, subject, attributes) =
            (uuid(&self.id), self.text(Field::Subject), attributes.collect());
        let mut envelope =
            Envelope::notification(id, to.topic_arn, subject, text, self.sent_ms, attributes);
        if is_fifo(to.topic_arn) {
            envelope.add("SequenceNumber", sequence_number(self.sequence));
        } else if let Some(signer) = to.signer {
            envelope.sign(signer, to.version, to.sns.certificate_url(), self.signature())?;
        }
        envelope.add("UnsubscribeURL", links::unsubscribe_url(to));
        envelope.is_replayed = to.is_replay;
        Ok(envelope)
    }

    /// What a queue gets of the content for `protocol`: in an envelope, or raw without `addressing`.
    pub(super) fn for_queue(
        &self,
        protocol: Protocol,
        addressing: Option<&Addressing<'_>>,
    ) -> Result<Message<'_>, Failure> {
        let content = self.content(protocol);
        Ok(match addressing {
            Some(to) => self.message((self.envelope(&content, to)?.to_json().into(), Vec::new())),
            None => self.raw_message(content),
        })
    }

    /// What a queue gets by the mark of a forwarded copy.
    pub(super) fn forwarded<'m>(&'m self, body: Body<'m>) -> Message<'m> {
        match body {
            Body::Raw => self.raw_message(self.content(Protocol::Sqs)),
            Body::Variant(text) => self.raw_message((text.into(), self.content(Protocol::Sqs).1)),
            Body::Envelope(template) => {
                self.message((fill(template, self.body).into(), Vec::new()))
            }
        }
    }

    /// The mark by which a forwarded copy reads as [`Notification::for_queue`] returns it now.
    pub(super) fn forwarding_mark(
        &self,
        env: &Environment,
        protocol: Protocol,
        addressing: Option<&Addressing<'_>>,
    ) -> Result<Arc<str>, Failure> {
        let content = self.content(protocol);
        let template;
        let body = match addressing {
            Some(to) => {
                template = mark::template(&self.envelope(&content, to)?, &content.0, self.body);
                Body::Envelope(&template)
            }
            None if self.has_variants() => Body::Variant(&content.0),
            None => Body::Raw,
        };
        Ok(Mark::Forwarded { id: message_id(env), body }.to_string().into())
    }

    /// Whether it was published as a JSON structure with texts for single protocols.
    pub(super) fn has_variants(&self) -> bool {
        self.text(Field::Variant).is_some()
    }

    fn raw_message<'m>(&'m self, (mut text, mut attributes): Content<'m>) -> Message<'m> {
        if !is_legal(&text) {
            attributes.insert(0, Attribute::of_text(ENCODING, "String", BASE64));
            text = STANDARD.encode(&*text).into();
        }
        self.message((text, attributes))
    }

    fn message<'m>(&'m self, (body, attributes): Content<'m>) -> Message<'m> {
        let trace = self.text(Field::TraceHeader);
        Message {
            body,
            body_md5: None,
            attributes: within_limit(attributes),
            trace_header: trace.map(|text| Attribute::of_text(TRACE_HEADER, "String", text)),
            delay_s: 0,
            group: self.text(Field::Group).map(Cow::Borrowed),
            deduplication_id: self.text(Field::DeduplicationId).map(Cow::Borrowed),
        }
    }
}

/// What an envelope says beside the message.
pub(super) struct Addressing<'a> {
    pub(super) sns: &'a Sns,
    pub(super) topic_arn: &'a str,
    pub(super) subscription_id: String,
    pub(super) signer: Option<&'a Signer>,
    pub(super) version: SignatureVersion,
    /// Makes the link work without a signature. Never in a queue: its reader could confirm in the
    /// endpoint's name.
    pub(super) token: Option<String>,
    /// Whether the message comes from the archive.
    pub(super) is_replay: bool,
}
