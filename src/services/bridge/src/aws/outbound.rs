//! Turns a message into an entry for SQS or SNS.
//!
//! A message of an SQS or SNS client goes out as that client sent it. Others get the attributes that the
//! broker's own SQS endpoint shows, so a receiver reads both alike.

mod content;
mod fit;
mod history;
pub(crate) mod late_ids;

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use isthmus_api::frameworks::Framework;
use isthmus_aws_mapping::Attribute;
use isthmus_aws_mapping::head::Field;

use self::content::Content;
use self::fit::{Fitted, Room};
pub(crate) use self::history::History;
use super::PAYLOAD_SIZE;
use super::shapes::{AttributeValue, Entry};
use crate::context::Context;
use crate::definition::{Output, Sending, Service};
use crate::message::{Message, hash};

/// The longest group or deduplication id.
const ID_BYTES_MAX: usize = 128;

/// The group of messages that have none and go to a FIFO queue.
const NO_GROUP: &str = "default";

/// The header that names the group where a protocol has no property for it.
const GROUP_HEADER: &str = "JMSXGroupID";

/// Gives `message` the group in its header, so that the bridge keeps that group's order. To an SQS
/// client's standard queue the header is just an attribute.
pub(crate) fn adopt_group(message: &mut Message, output: &Output) {
    let has_groups = match output.service() {
        Some(service) => service.is_fifo() || message.aws_head().is_none(),
        None => matches!(output, Output::Http(_)),
    };
    if has_groups && message.properties.group_id.is_none() {
        let group = message.properties.headers.get(GROUP_HEADER).and_then(|group| group.as_str());
        message.properties.group_id = group.map(str::to_owned);
    }
}

/// The framework whose workers at AWS could not read `message`.
fn framework(message: &Message) -> Option<Framework> {
    let has_header = |name: &str| message.properties.headers.get(name).is_some();
    Framework::of(has_header, &message.body).filter(|_| message.aws_head().is_none())
}

/// `id`, or its hash if AWS would refuse it.
fn legal_id(id: &str) -> String {
    if id.len() <= ID_BYTES_MAX && id.bytes().all(|byte| byte.is_ascii_graphic()) {
        return id.to_owned();
    }
    format!("{:032x}", hash(&[id.as_bytes()]))
}

/// The entry for `message`, or why it is dead-lettered. A `pointer` to S3 replaces its body.
pub(crate) fn entry<'m>(
    message: &'m Message,
    service: &Service,
    how: &Sending,
    pointer: Option<String>,
) -> Result<Entry<'m>, String> {
    build(message, service, how, pointer, false)
}

/// As [`entry`], corrected by what the bridge has sent before.
pub(super) fn entry_to_send<'m>(
    cx: &Context,
    message: &'m Message,
    service: &Service,
    how: &Sending,
    pointer: Option<String>,
) -> Result<Entry<'m>, String> {
    let mut entry = build(message, service, how, pointer.clone(), false)?;
    if entry.lacks_path
        && cx.definition.hops > 0
        && cx.meter.history.may_be_looping(message, &entry)
    {
        entry = build(message, service, how, pointer, true)?;
    }
    if let Some((id, sent_ms)) = senders_id(message, &entry, how)
        && !cx.meter.history.may_use_id(id, sent_ms, cx.env().now_ms())
    {
        entry.message_deduplication_id = Some(own_id(message));
    }
    Ok(entry)
}

/// Updates the history after a request, which may itself have made `entry` late.
pub(super) fn record_sent(cx: &Context, message: &Message, entry: &Entry<'_>, how: &Sending) {
    if let Some((id, sent_ms)) = senders_id(message, entry, how) {
        cx.meter.history.record_if_late(id, sent_ms, cx.env().now_ms());
    }
}

/// The deduplication id of `entry` and its send time, if it is that of an SQS or SNS sender.
fn senders_id<'e>(
    message: &Message,
    entry: &'e Entry<'_>,
    how: &Sending,
) -> Option<(&'e str, u64)> {
    let id =
        entry.message_deduplication_id.as_deref().filter(|_| how.deduplication_id.is_none())?;
    let head = message.aws_head()?;
    (head.text(Field::DeduplicationId)? == id).then_some((id, head.fixed.sent_ms))
}

fn own_id(message: &Message) -> String {
    format!("{:032x}", message.retry_id)
}

fn deduplication_id(message: &Message, how: &Sending) -> String {
    let id = match &how.deduplication_id {
        Some(template) => Some(template.render(message).into()),
        None => {
            message.aws_head().and_then(|head| head.text(Field::DeduplicationId).map(Cow::from))
        }
    };
    id.filter(|id| !id.is_empty()).map_or_else(|| own_id(message), |id| legal_id(&id))
}

/// With `needs_path`, the mark for loop detection is a required attribute.
fn build<'m>(
    message: &'m Message,
    service: &Service,
    how: &Sending,
    pointer: Option<String>,
    needs_path: bool,
) -> Result<Entry<'m>, String> {
    if let Some(framework) = how.refuses_frameworks.then(|| framework(message)).flatten() {
        return Err(framework.refusal());
    }
    let Content { mut body, mut candidates, subject, trace_header, is_structure } =
        Content::of(message, service, how);
    if let Some(pointer) = pointer {
        if is_structure {
            return Err("it is too large, and a JSON structure cannot be stored in S3".to_owned());
        }
        let size = Attribute::of_text(PAYLOAD_SIZE, "Number", body.len().to_string());
        candidates.set(size);
        body = pointer.into();
    }
    let bytes_max = how.message_bytes_max.map_or(usize::MAX, |max| max as usize);
    let bytes = bytes_max.saturating_sub(body.len());
    let room = Room { service, how, bytes, needs_path };
    let Fitted { mut attributes, is_trimmed, lacks_path } = candidates.fit(&room)?;
    if message.aws_head().is_none() {
        attributes.iter_mut().for_each(|attribute| remove_label(attribute, service));
    }
    let group = message.properties.group_id.as_deref().filter(|group| !group.is_empty());
    Ok(Entry {
        id: message.receipt.tag.to_string(),
        bytes: body.len() + attributes.iter().map(Attribute::bytes).sum::<usize>(),
        message_body: body,
        message_attributes: attributes.iter().map(named_value).collect(),
        message_group_id: group.or(service.is_fifo().then_some(NO_GROUP)).map(legal_id),
        message_deduplication_id: service.is_fifo().then(|| deduplication_id(message, how)),
        delay_seconds: how.delay_s,
        subject,
        trace_header,
        is_structure,
        is_trimmed,
        lacks_path,
    })
}

/// SNS's filter policies and the extended clients expect numbers without a label.
fn remove_label(attribute: &mut Attribute<'_>, service: &Service) {
    let label = attribute.kind.strip_prefix("Number.");
    if (service.is_sns || attribute.name == PAYLOAD_SIZE)
        && matches!(label, Some("int" | "long" | "uint" | "float" | "double"))
    {
        attribute.kind = "Number".into();
    }
}

fn named_value(attribute: &Attribute<'_>) -> (String, AttributeValue) {
    let text = attribute.text();
    let value = AttributeValue {
        data_type: attribute.kind.to_string(),
        string_value: text.map(str::to_owned),
        binary_value: text.is_none().then(|| STANDARD.encode(&attribute.value)),
    };
    (attribute.name.to_string(), value)
}
