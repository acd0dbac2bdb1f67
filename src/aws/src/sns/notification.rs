//! A stored message as a subscriber gets it, whichever protocol has published it.

use std::borrow::Cow;
use std::cell::RefCell;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use isthmus_model::{Delivery, Encodings, Properties};
use isthmus_notify::{Envelope, EnvelopeAttribute, Failure, Signer};

use super::subscription::{Protocol, Subscription};
use super::topic::Topic;
use super::{Sns, links};
use crate::attributes::{Attribute, is_legal};
use crate::convert::{self, BASE64, ENCODING};
use crate::endpoint::Shared;
use crate::head::{Field, Head, uuid};
use crate::queue::Naming;
use crate::send::{Message, sequence_number};
use crate::settings::is_fifo;

/// The mark of copies that are delivered raw. All others are marked with their topic's ARN.
pub(super) const RAW_MARK: &str = "raw";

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
    pub(crate) fn of(run: &'n Delivery, at: u32, encodings: Encodings) -> Notification<'n> {
        let (batch, sequence) = (&*run.batch, run.first + u64::from(at));
        let record = &batch.records[(run.record + at) as usize];
        let body = batch.body(record);
        if let Some(head) = Head::of(batch, record) {
            let of_topic = head.field(Field::Sequence).and_then(|bytes| bytes.try_into().ok());
            let sequence = of_topic.map_or(sequence, u64::from_le_bytes);
            let (id, sent_ms) = (head.fixed.message_id, head.fixed.sent_ms);
            return Notification { id, sent_ms, sequence, body, source: Source::Aws(head) };
        }
        let properties = encodings.get(batch.encoding).map(|e| e.properties(batch.head(record)));
        Notification {
            id: crate::head::id_of_place(run, sequence),
            sent_ms: crate::now_ms().saturating_sub(run.waited_ms),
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
            Source::Other(properties) => {
                (text, convert::all_attributes(properties, text.is_none()))
            }
        };
        (text.map_or_else(|| STANDARD.encode(self.body).into(), Cow::Borrowed), attributes)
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
        let base_url = to.sns.base_url();
        if is_fifo(to.topic_arn) {
            envelope.add("SequenceNumber", sequence_number(self.sequence));
        } else if let Some(signer) = to.signer {
            let version = to.known.map(|(topic, _)| topic.signature_version());
            envelope.sign(signer, version.unwrap_or_default(), base_url)?;
        }
        envelope.add("UnsubscribeURL", links::unsubscribe_url(to));
        Ok(envelope)
    }

    /// What a queue gets of the content for `protocol`: in an envelope, or raw without `addressing`.
    pub(super) fn for_queue(
        &self,
        protocol: Protocol,
        addressing: Option<&Addressing<'_>>,
    ) -> Result<Message<'_>, Failure> {
        let content = self.content(protocol);
        let (body, attributes) = match (addressing, content) {
            (Some(to), content) => (self.envelope(&content, to)?.to_json().into(), Vec::new()),
            (None, (text, attributes)) if is_legal(&text) => (text, attributes),
            (None, (text, mut attributes)) => {
                attributes.insert(0, Attribute::of_text(ENCODING, "String", BASE64));
                (STANDARD.encode(&*text).into(), attributes)
            }
        };
        let trace = self.text(Field::TraceHeader);
        Ok(Message {
            body,
            body_md5: None,
            attributes: convert::within_limit(attributes),
            trace_header: trace.map(|text| Attribute::of_text("AWSTraceHeader", "String", text)),
            delay_s: 0,
            group: self.text(Field::Group).map(Cow::Borrowed),
            deduplication_id: self.text(Field::DeduplicationId).map(Cow::Borrowed),
        })
    }
}

/// What an envelope says beside the message.
pub(super) struct Addressing<'a> {
    pub(super) sns: &'a Sns,
    pub(super) topic_arn: &'a str,
    /// `None` if the subscription has ended since the message was published.
    pub(super) known: Option<(&'a Topic, &'a Subscription)>,
    pub(super) signer: Option<&'a Signer>,
    /// Whether the link works without a signature. Not in a dead letter: its reader could confirm
    /// in the endpoint's name.
    pub(super) has_token: bool,
}

type Known = Option<(Arc<Topic>, Arc<Subscription>)>;

/// Turns the marked messages of one ReceiveMessage into what their subscriptions ask for.
pub(crate) struct Reader<'r> {
    shared: &'r Shared,
    vhost: &'r str,
    naming: Naming<'r>,
    signer: Option<Arc<Signer>>,
    /// The last mark and queue with their subscription: neighbours mostly have the same.
    last: RefCell<(&'r str, &'r str, Known)>,
}

impl<'r> Reader<'r> {
    pub(crate) fn new(
        shared: &'r Shared,
        vhost: &'r str,
        naming: Naming<'r>,
        signer: Option<Arc<Signer>>,
    ) -> Reader<'r> {
        Reader { shared, vhost, naming, signer, last: RefCell::default() }
    }

    /// The message that SNS has delivered to `queue` with `mark`.
    pub(crate) fn read<'n>(
        &self,
        notification: &'n Notification<'_>,
        mark: &'r str,
        queue: &'r str,
    ) -> Result<Message<'n>, Failure> {
        if mark == RAW_MARK {
            return notification.for_queue(Protocol::Sqs, None);
        }
        let mut last = self.last.borrow_mut();
        if (last.0, last.1) != (mark, queue) {
            *last = (mark, queue, self.look_up(mark, queue));
        }
        let known = last.2.as_ref().map(|(topic, subscription)| (&**topic, &**subscription));
        let (sns, signer) = (&self.shared.sns, self.signer.as_deref());
        let addressing = Addressing { sns, topic_arn: mark, known, signer, has_token: false };
        notification.for_queue(Protocol::Sqs, Some(&addressing))
    }

    fn look_up(&self, topic_arn: &str, queue: &str) -> Known {
        let catalog = self.shared.sns.catalog();
        let topic = catalog.topic(self.vhost, topic_arn.rsplit(':').next()?).ok()?;
        let subscription = catalog.of_endpoint(&topic, Protocol::Sqs, &self.naming.arn(queue))?;
        Some((topic, subscription))
    }
}
