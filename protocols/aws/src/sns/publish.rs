//! Publish and PublishBatch.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_api::sqs::AcceptedMessage;
use isthmus_aws_mapping::Attribute;
use isthmus_aws_mapping::json::Value as Json;
use isthmus_broker::Client;
use isthmus_model::{EnqueueOptions, PublishRefusal, Sequence};
use isthmus_notify::{Digest, Envelope, SignatureVersion};

use super::actor::{Actor, Need};
use super::subscription::Protocol;
use super::topic::{Arn, Topic};
use super::{EXCHANGE, fifo, invalid, mobile};
use crate::common::answer::Answer;
use crate::common::attributes::{self, TRACE_HEADER};
use crate::common::batch;
use crate::common::call::Call;
use crate::common::error::{Code, Error};
use crate::common::head::{Field, uuid, write_field, write_variant};
use crate::common::message::{Draft, Message, message_ids, sequence_number, too_long, visible};
use crate::common::stats::add;
use crate::common::throttle::retry_while_throttled;
use crate::common::value::Fields;

/// A message that is published.
struct Published<'v> {
    message: Message<'v>,
    subject: Option<Cow<'v, str>>,
    /// What some protocols get in place of the body.
    variants: BTreeMap<String, String>,
    /// What counts towards the topic's limit.
    bytes: usize,
}

impl<'v> Published<'v> {
    fn read(fields: Fields<'v, '_>, topic: &Topic) -> Result<Published<'v>, Error> {
        let (mut message, subject) = read_message(fields)?;
        check_ids(&mut message, topic)?;
        let bytes = message.bytes();
        let variants = match fields.text("MessageStructure")?.as_deref() {
            Some("json") => split_structure(&mut message.body)?,
            _ => BTreeMap::new(),
        };
        Ok(Published { message, subject, variants, bytes })
    }

    /// Reads a message that is not part of a batch.
    fn read_single(fields: Fields<'v, '_>, topic: &Topic) -> Result<Published<'v>, Error> {
        let message = Published::read(fields, topic)?;
        if message.bytes > topic.message_bytes_max() {
            let why = too_long(message.bytes, topic.message_bytes_max());
            return Err(invalid("Message too long").explained(why));
        }
        Ok(message)
    }

    /// What the signature of its envelope for queues covers.
    fn digest(
        &self,
        topic: &Topic,
        id: &[u8; 16],
        sent_ms: u64,
        version: SignatureVersion,
    ) -> Digest {
        let variant = self.variants.get(Protocol::Sqs.name());
        let text = variant.map_or(&*self.message.body, String::as_str);
        let subject = self.subject.as_deref();
        Envelope::notification(uuid(id), &topic.arn, subject, text, sent_ms, Vec::new())
            .digest(version)
    }

    fn write_fields(&self, topic: &Topic, head: &mut Vec<u8>) {
        if let Some(subject) = &self.subject {
            write_field(head, Field::Subject, subject.as_bytes());
        }
        if topic.is_fifo() {
            write_field(head, Field::Topic, topic.id.as_bytes());
        }
        self.variants.iter().for_each(|(protocol, text)| write_variant(head, protocol, text));
    }
}

/// A message with its subject, whoever it is for.
pub(super) fn read_message<'v>(
    fields: Fields<'v, '_>,
) -> Result<(Message<'v>, Option<Cow<'v, str>>), Error> {
    let body = fields.text("Message")?.filter(|text| !text.is_empty());
    let subject = fields.text("Subject")?;
    if subject.as_deref().is_some_and(|text| {
        !(1..=100).contains(&text.chars().count()) || text.contains(char::is_control)
    }) {
        return Err(
            invalid("Subject").explained("the subject must have 1 to 100 characters, on one line")
        );
    }
    let message = Message {
        body: body
            .ok_or_else(|| invalid("Empty message").explained("the message body is required"))?,
        body_md5: None,
        attributes: attributes::read_of_notification(fields)?,
        group: visible(fields, "MessageGroupId")?,
        deduplication_id: visible(fields, "MessageDeduplicationId")?,
        ..Message::default()
    };
    Ok((message, subject))
}

/// Checks the group and the deduplication id, and fills in the latter where the content gives it.
fn check_ids(message: &mut Message<'_>, topic: &Topic) -> Result<(), Error> {
    let (why, explanation) = match (topic.is_fifo(), &message.group, &message.deduplication_id) {
        (false, _, None) | (true, Some(_), Some(_)) => return Ok(()),
        (true, Some(_), None) if topic.get("ContentBasedDeduplication").is_some() => {
            message.identify_by_content();
            return Ok(());
        }
        (true, None, _) => (
            "The MessageGroupId parameter is required for FIFO topics",
            "the message group ID is required for a FIFO topic",
        ),
        (true, Some(_), None) => (
            "The topic should either have ContentBasedDeduplication enabled or \
             MessageDeduplicationId provided explicitly",
            "the deduplication ID is required, unless the topic has content-based deduplication",
        ),
        (false, _, Some(_)) => (
            "MessageDeduplicationId Reason: The request includes MessageDeduplicationId parameter \
             that is not valid for this topic type",
            "a deduplication ID is only for FIFO topics",
        ),
    };
    Err(invalid(why).explained(explanation))
}

/// Leaves the `default` of a JSON structure in `body`, and returns the other texts by their keys. Those
/// without a subscriber here are kept too, for bridges to SNS.
fn split_structure(body: &mut Cow<'_, str>) -> Result<BTreeMap<String, String>, Error> {
    let mut variants = BTreeMap::new();
    if let Json::Map(members) = parse_structure(body)? {
        // A space ends the key in a head, and no protocol has one.
        for (key, value) in members.into_iter().filter(|(key, _)| !key.contains(' ')) {
            match value {
                Json::Text(text) => variants.insert(key.into_owned(), text.into_owned()),
                _ => variants.remove(&*key),
            };
        }
    }
    *body = variants.remove("default").ok_or_else(no_default)?.into();
    Ok(variants)
}

pub(super) fn parse_structure(body: &str) -> Result<Json<'_>, Error> {
    serde_json::from_str(body)
        .map_err(|_| invalid("Message Structure - JSON message body failed to parse"))
}

pub(super) fn no_default() -> Error {
    invalid("Message Structure - No default entry in JSON message body")
}

/// A message's id, and its number in a FIFO topic.
type Receipt = ([u8; 16], Option<Sequence>);

fn write_receipt(answer: &mut Answer, (id, sequence): &Receipt) {
    answer.id("MessageId", id);
    if let Some(sequence) = sequence {
        answer.text("SequenceNumber", &sequence_number(*sequence));
    }
}

/// Publishes as `actor`, whose session is `client`.
async fn store<'v>(
    actor: &Actor<'v>,
    client: &Client,
    topic: &Topic,
    mut messages: Vec<Published<'v>>,
) -> Result<Vec<Result<Receipt, Error>>, Error> {
    let trace = actor.call.and_then(|call| attributes::trace_header_of(call.headers));
    let shared = actor.shared;
    let bytes = messages.iter().map(|m| m.bytes).sum();
    let mut draft = Draft::new(&shared.env, EXCHANGE, &topic.key.name, messages.len(), bytes);
    let (ids, sender) = (message_ids(&shared.env, messages.len()), actor.user.name());
    let sent_ms = draft.sent_ms();
    let digests = |version| {
        messages.iter().zip(&ids).map(|(one, id)| one.digest(topic, id, sent_ms, version)).collect()
    };
    let mut signatures = shared.sns().signing.for_publish(shared, topic, digests).await.into_iter();
    for (one, id) in messages.iter_mut().zip(&ids) {
        one.message.trace_header =
            trace.map(|text| Attribute::of_text(TRACE_HEADER, "String", text));
        draft.add(&one.message, *id, sender, |head| {
            one.write_fields(topic, head);
            if let Some(signature) = signatures.next().flatten() {
                write_field(head, Field::Signature, &signature);
            }
        });
    }
    let batch = draft.finish();
    let mut receipts: Vec<_> = ids.iter().map(|id| Ok((*id, None))).collect();
    if topic.is_fifo() {
        retry_while_throttled(|| std::future::ready(client.admit(&batch))).await?;
        let by_group = topic.get("FifoThroughputScope") == Some("MessageGroup");
        let identities = messages.iter().zip(&ids).map(|(m, id)| m.message.identity(by_group, *id));
        let each = identities.map(|identity| EnqueueOptions { delay_ms: 0, identity }).collect();
        for (at, stored) in fifo::publish(shared, topic, batch, each).await?.into_iter().enumerate()
        {
            receipts[at] = stored.map(|s| (s.duplicate_of.unwrap_or(ids[at]), Some(s.sequence)));
        }
    } else {
        for exception in retry_while_throttled(|| client.try_publish(batch.clone())).await? {
            receipts[exception.record as usize] = Err(refusal(exception.refusal));
        }
    }
    for (message, _) in messages.iter().zip(&receipts).filter(|(_, receipt)| receipt.is_ok()) {
        add(&shared.counts.sns_published, 1);
        add(&shared.counts.sns_published_bytes, message.bytes as u64);
        add(&topic.counts.published, 1);
        add(&topic.counts.published_bytes, message.bytes as u64);
    }
    shared.sns().note_counted(topic);
    Ok(receipts)
}

fn refusal(why: PublishRefusal) -> Error {
    match why {
        PublishRefusal::Full | PublishRefusal::Duplicate => Error::new(
            Code::THROTTLED,
            "A queue that is bound to this topic is full; the other subscribers got the message.",
        ),
        PublishRefusal::TooLarge => {
            invalid("Message too long for a queue that is bound to this topic.")
        }
        _ => Error::new(Code::AUTHORIZATION_ERROR, "Publishing to the topic is not allowed."),
    }
}

/// Publish
pub(super) async fn one(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    if mobile::is_direct(fields)? {
        // Boxed, so that a publish to a topic does not have room for it.
        return Box::pin(mobile::publish(call, fields)).await;
    }
    let arn = fields.text("TopicArn")?.or(fields.text("TargetArn")?);
    let arn = arn
        .ok_or_else(|| invalid("TopicArn or TargetArn Reason: no value for required parameter"))?;
    let arn = Arn::parse(&arn, "TopicArn")?;
    let (actor, client) = Actor::of_call(call, Some(arn.account)).await?;
    let topic = actor.topic(Need::Write, arn.topic).await?;
    call.check_transport(topic.requested_key().is_some())?;
    let message = Published::read_single(fields, &topic)?;
    let mut answer = super::operations::answer(call);
    for receipt in store(&actor, &client, &topic, vec![message]).await? {
        write_receipt(&mut answer, &receipt?);
    }
    Ok(answer)
}

/// Publish for the management API. `parameters` are those of Publish, in JSON.
pub(super) async fn for_operator(
    actor: &Actor<'_>,
    name: &str,
    parameters: &str,
) -> Result<AcceptedMessage, Error> {
    let topic = actor.topic(Need::Write, name).await?;
    let parameters: Json<'_> = serde_json::from_str(parameters).map_err(invalid)?;
    let fields = Fields::of(&parameters, crate::common::protocol::Protocol::Json);
    let message = Published::read_single(fields, &topic)?;
    let access = actor.access().await?;
    let client = actor.shared.broker.client(Arc::clone(&actor.vhost), access).await?;
    let (id, sequence) = store(actor, &client, &topic, vec![message]).await?.remove(0)?;
    let sequence = sequence.map(sequence_number);
    Ok(AcceptedMessage { message_id: uuid(&id), sequence_number: sequence })
}

/// PublishBatch. As at SNS, an invalid entry fails the whole request.
pub(super) async fn batch(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let arn = fields.required("TopicArn")?;
    let arn = Arn::parse(&arn, "TopicArn")?;
    let (actor, client) = Actor::of_call(call, Some(arn.account)).await?;
    let topic = actor.topic(Need::Write, arn.topic).await?;
    call.check_transport(topic.requested_key().is_some())?;
    let (mut ids, mut messages) = (Vec::new(), Vec::new());
    for (id, entry) in batch::published(fields)? {
        ids.push(id);
        let read = Published::read(entry, &topic);
        messages.push(read.map_err(|error| super::wording::in_entry(ids.len(), error))?);
    }
    if messages.iter().map(|message| message.bytes).sum::<usize>() > topic.message_bytes_max() {
        let text = "The length of all the messages put together is more than the limit.";
        return Err(Error::new(Code::BatchRequestTooLong, text));
    }
    let receipts = store(&actor, &client, &topic, messages).await?.into_iter();
    let results: Vec<_> =
        ids.into_iter().zip(receipts.map(|r| r.map_err(Error::for_sns))).collect();
    let mut answer = super::operations::answer(call);
    batch::write(&mut answer, "member", &results, write_receipt);
    Ok(answer)
}
