//! Filters the fields of a message's body, together with all else that holds or describes that body:
//! the head, the shape of a map, and the envelope of a notification.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use isthmus_amqp10::codec::Sections;
use isthmus_amqp10::convert::Foreign;
use isthmus_amqp10::convert::entry::EntryHead;
use isthmus_aws_mapping::forward::sqs_body;
use isthmus_aws_mapping::head::{Field, Fixed, Head};
use isthmus_model::shape::{self, SHAPE};
use isthmus_model::{EncodingId, Properties, Typed, Value};
use md5::{Digest, Md5};

use super::json;
use crate::aws::inbound::POINTER_MARKS;
use crate::context::Context;
use crate::definition::{Changes, Output, Rule, Treatment};
use crate::message::Message;

/// Applies the keys for fields, and reads the values for templates. An error is the reason for a dead
/// letter, and leaves `message` as it was.
pub(super) fn apply(cx: &Context, message: &mut Message) -> Result<(), String> {
    let Changes { fields, wanted, .. } = &cx.definition.changes;
    // An empty payload deletes a retained message.
    if fields.is_none() && wanted.is_none() || message.retain && message.body.is_empty() {
        return Ok(());
    }
    if POINTER_MARKS.iter().any(|name| message.properties.headers.get(name).is_some()) {
        return Err("its body is in S3; an SQS source reads it if aws-bucket is that bucket".into());
    }
    if fields.is_some() && has_other_texts(message) {
        return Err("it has a text for each protocol; publish it without MessageStructure".into());
    }
    let filtered = json::filter(&message.body, fields.as_ref(), wanted.as_ref())?;
    message.body_values = filtered.values;
    if let Some((rule, body)) = fields.as_ref().zip(filtered.body) {
        replace(cx, message, rule, body.into());
        cx.meter.lock().counts.edited += 1;
    }
    Ok(())
}

/// Whether some receivers of a notification get a text that is not made from its body.
fn has_other_texts(message: &Message) -> bool {
    let for_sqs = |body| sqs_body(message.annotations.as_deref(), body);
    message.aws_head().is_some_and(|head| head.variants().next().is_some())
        || for_sqs(b"0") == for_sqs(b"1")
}

fn replace(cx: &Context, message: &mut Message, rule: &Rule, body: Bytes) {
    let mut typed = typed_body(cx, message);
    if let Some(typed) = &mut typed {
        filter_typed(rule, typed);
    }
    if message.properties.headers.get(SHAPE).is_some() {
        let shape = typed.as_ref().map(shape::of).unwrap_or_default();
        message.set_header(SHAPE, Value::String(shape));
    }
    remove_signature(message);
    replace_content_hash(cx, message);
    let Some((id, old)) = message.head.clone() else { return message.replace_body(body) };
    let amqp10 = |sections| amqp10_head(sections, &message.properties, typed.clone(), &body);
    let head = match id {
        // These say nothing about the body.
        EncodingId::AMQP_0_9_1 | EncodingId::MQTT | EncodingId::KINESIS => Some((id, old)),
        EncodingId::AMQP_1_0 => amqp10(&old).map(|head| (id, head)),
        EncodingId::STREAM => {
            amqp10(EntryHead::read(&old).sections).map(|head| (EncodingId::AMQP_1_0, head))
        }
        EncodingId::OPENWIRE => {
            isthmus_openwire::client::head_for_body(&old, typed.as_ref()).map(|it| (id, it.into()))
        }
        // Only this broker stores the checksum. AWS computes its own.
        EncodingId::AWS if matches!(cx.definition.output, Output::Local(..)) => {
            aws_head(&old, &body).map(|head| (id, head))
        }
        EncodingId::AWS => Some((id, old)),
        _ => None,
    };
    // Otherwise a stream entry would lose its filter value, and a notification keep its signature.
    message.keeps_head &= !matches!(id, EncodingId::STREAM | EncodingId::AWS);
    match head {
        Some(head) => (message.head, message.body) = (Some(head), body),
        None => message.replace_body(body),
    }
}

/// The map or list that the body is the JSON of.
fn typed_body(cx: &Context, message: &Message) -> Option<Typed> {
    let in_head = message.head.as_ref().and_then(|(id, head)| {
        cx.shared.broker.encodings().get(*id)?.typed_body(head, &message.body)
    });
    let by_shape =
        || shape::restore(&message.body, message.properties.headers.get(SHAPE)?.as_str()?);
    in_head.or_else(by_shape).filter(|typed| matches!(typed, Typed::Map(_) | Typed::List(_)))
}

/// Does to a map or list what was done to its JSON, so that its values keep their types.
fn filter_typed(rule: &Rule, value: &mut Typed) {
    match value {
        Typed::List(items) => items.iter_mut().for_each(|item| filter_typed(rule, item)),
        Typed::Map(entries) => entries.retain_mut(|(name, value)| match rule.treatment(name) {
            Treatment::Remove => false,
            Treatment::Keep(None) => true,
            Treatment::Keep(Some(field)) => {
                if let Some(new_name) = &field.new_name {
                    name.clone_from(new_name);
                }
                filter_typed(field, value);
                true
            }
        }),
        _ => {}
    }
}

/// The `old` head with the body section for `body`.
fn amqp10_head(
    old: &[u8],
    properties: &Properties,
    typed_body: Option<Typed>,
    body: &[u8],
) -> Option<Bytes> {
    let before_body = old.len() - Sections::read(old).ok()?.body.0.len();
    let bare = Properties { body_is_text: properties.body_is_text, ..Properties::default() };
    let new = Foreign { typed_body, ..Foreign::new(&bare, body) }.head();
    Some([&old[..before_body], Sections::read(&new).ok()?.body.0].concat().into())
}

/// The `old` head with the checksum of `body`, which SQS clients verify.
fn aws_head(old: &[u8], body: &[u8]) -> Option<Bytes> {
    let (fixed, mut head) = (Head::read(old)?.fixed, Vec::with_capacity(old.len()));
    let digest =
        if fixed.is_base64 { Md5::digest(STANDARD.encode(body)) } else { Md5::digest(body) };
    Fixed { body_md5: digest.into(), ..fixed }.write(&mut head);
    head.extend_from_slice(&old[head.len()..]);
    Some(head.into())
}

/// An envelope's signature is that of the old body, so it would confirm a guess at a removed value.
fn remove_signature(message: &mut Message) {
    // Strings cannot contain a line feed.
    const KEY: &str = "\n  \"Signature\" : \"";
    let unsigned = message.annotations.as_ref().and_then(|annotations| {
        let (before, rest) = annotations.mark.as_ref()?.split_once(KEY)?;
        Some([before, KEY, &rest[rest.find('"')?..]].concat())
    });
    if let Some((annotations, mark)) = message.annotations.as_mut().zip(unsigned) {
        Arc::make_mut(annotations).mark = Some(mark.into());
    }
}

/// So would a content-based deduplication ID, which is the SHA-256 of the old body.
fn replace_content_hash(cx: &Context, message: &mut Message) {
    let is_hash = |id: &&str| id.len() == 64 && id.bytes().all(|it| it.is_ascii_hexdigit());
    let old = message.aws_head().and_then(|head| head.text(Field::DeduplicationId)).filter(is_hash);
    let Some((old, (_, head))) = old.map(str::to_owned).zip(message.head.as_mut()) else { return };
    let id = message.receipt.id.unwrap_or_else(|| u128::from_le_bytes(cx.env().random()));
    let (new, mut bytes) = (format!("{id:064x}"), head.to_vec());
    // The head of a bridged message also has it as a header.
    for (at, _) in head.windows(64).enumerate().filter(|(_, it)| *it == old.as_bytes()) {
        bytes[at..at + 64].copy_from_slice(new.as_bytes());
    }
    *head = bytes.into();
    for (_, value) in &mut message.properties.headers.0 {
        if value.as_str() == Some(&old) {
            *value = Value::String(new.clone());
        }
    }
}
