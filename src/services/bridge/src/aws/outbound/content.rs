//! The body and attributes of a message for SQS or SNS, before any limit applies.

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use isthmus_aws_mapping::edits::{self, Edited};
use isthmus_aws_mapping::forward::sqs_body;
use isthmus_aws_mapping::head::{DEDUPLICATION_ID, Field, Head, TRACE_HEADER};
use isthmus_aws_mapping::text::{is_legal, json_text};
use isthmus_aws_mapping::{
    ATTRIBUTES_MAX, Attribute, BASE64, BYTES_BODY, ENCODING, MORE, all_attributes,
};
use isthmus_model::Value;

use super::fit::Candidates;
use super::remove_label;
use crate::aws::{EMPTY_BODY, JMS_TYPE};
use crate::definition::{Sending, Service};
use crate::message::{DEDUPLICATION, Message};
use crate::transform::MARKS;

/// The content type of a JMS `ObjectMessage`.
const JAVA_OBJECT: &str = "application/x-java-serialized-object";

/// Characters of a subject at most.
const SUBJECT_CHARS_MAX: usize = 100;

pub(super) struct Content<'m> {
    pub(super) body: Cow<'m, str>,
    pub(super) candidates: Candidates<'m>,
    pub(super) subject: Option<&'m str>,
    pub(super) trace_header: Option<&'m str>,
    /// Whether the body is a JSON object with a text for each protocol.
    pub(super) is_structure: bool,
}

impl<'m> Content<'m> {
    /// SQS gets a notification's envelope, and SNS the message itself.
    pub(super) fn of(message: &'m Message, service: &Service, how: &Sending) -> Content<'m> {
        let notification = message.annotations.as_deref().filter(|_| !service.is_sns);
        let body = sqs_body(notification, &message.body);
        match message.aws_head() {
            Some(head) => Content::as_sent(message, head, body, service, how),
            None => Content::converted(message, body, service, how),
        }
    }

    /// Of a message from an SQS or SNS client.
    fn as_sent(
        message: &'m Message,
        head: Head<'m>,
        body: Cow<'m, [u8]>,
        service: &Service,
        how: &Sending,
    ) -> Content<'m> {
        let properties = &message.properties;
        let Edited { mut kept, mut added, mut implied, is_unpacked } =
            Edited::new(head, properties, &[]);
        if matches!(body, Cow::Owned(_)) {
            // They are in the envelope.
            kept.clear();
        }
        let mut marks: Vec<_> = added.extract_if(.., is_mark).collect();
        marks.extend(implied.extract_if(.., is_mark));
        // These have fields of their own.
        implied
            .retain(|each| ![DEDUPLICATION_ID, DEDUPLICATION, TRACE_HEADER].contains(&&*each.name));
        added.iter_mut().for_each(|attribute| remove_label(attribute, service));
        let has_many = kept.len() > ATTRIBUTES_MAX && !is_unpacked;
        kept.extend(added);
        let mut candidates = Candidates::new(kept, marks, implied);
        (candidates.is_packed, candidates.has_many) = (is_unpacked, has_many);

        let is_structure = service.is_sns && head.variants().next().is_some();
        let is_base64 = head.fixed.is_base64 && std::ptr::eq(&*body, &*message.body);
        let (mut body, is_encoded) = match std::str::from_utf8(&message.body) {
            _ if is_base64 => (STANDARD.encode(&body).into(), false),
            // SNS takes control characters.
            Ok(text) if is_structure || service.is_sns && !text.is_empty() => (text.into(), false),
            _ => encode(body, false, &mut candidates),
        };
        if is_structure {
            body = structure(&body, head).into();
        }
        if how.is_jms && properties.headers.get(JMS_TYPE).is_none() {
            let label = if is_base64 || is_encoded { "byte" } else { "text" };
            candidates.set(Attribute::of_text(JMS_TYPE, "String", label));
        }
        let has_subject = service.is_sns && head.field(Field::Subject).is_some();
        Content {
            body,
            candidates,
            subject: properties.subject.as_deref().filter(|text| has_subject && is_subject(text)),
            trace_header: edits::trace_header(head, properties).filter(|text| is_printable(text)),
            is_structure,
        }
    }

    /// Of a message from another protocol.
    fn converted(
        message: &'m Message,
        body: Cow<'m, [u8]>,
        service: &Service,
        how: &Sending,
    ) -> Content<'m> {
        let properties = &message.properties;
        let header = |name| properties.headers.get(name).and_then(Value::as_str);
        // SQS refuses any other value. SNS takes one for each request, which would split batches.
        let trace_header = header(TRACE_HEADER)
            .filter(|text| !service.is_sns && text.contains("Root=") && is_printable(text));
        let mut all = all_attributes(properties, false);
        all.retain(|each| match &*each.name {
            MORE | ENCODING | EMPTY_BODY | JMS_TYPE => false,
            TRACE_HEADER => trace_header.is_none(),
            _ => true,
        });
        let marks = all.extract_if(.., is_mark).collect();
        let mut candidates = Candidates::new(all, marks, Vec::new());

        let (label, is_plain) = (header(JMS_TYPE), message.annotations.is_none());
        let is_bytes = is_plain && properties.body_is_text == Some(false);
        let is_object = is_plain && properties.content_type.as_deref() == Some(JAVA_OBJECT);
        // The SQS JMS library expects base64 in all but text messages.
        let needs_base64 = match label {
            Some(label) => label == "byte" && matches!(body, Cow::Borrowed(_)),
            None => how.is_jms && (is_bytes || is_object),
        };
        let (body, is_base64) = encode(body, needs_base64, &mut candidates);
        if is_bytes && !is_base64 {
            candidates.declare_bytes(Attribute::of_text(BYTES_BODY, "Number.int", "1"));
        }
        if how.is_jms || label.is_some() {
            let label = match (label, is_base64) {
                (Some("object"), _) => "object",
                (None, true) if is_object => "object",
                (_, true) => "byte",
                (None | Some("byte"), false) => "text",
                (Some(other), false) => other,
            };
            candidates.set(Attribute::of_text(JMS_TYPE, "String", label));
        }
        Content { body, candidates, subject: None, trace_header, is_structure: false }
    }
}

fn is_mark(attribute: &mut Attribute<'_>) -> bool {
    MARKS.contains(&&*attribute.name)
}

fn is_printable(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic())
}

fn is_subject(text: &str) -> bool {
    (1..=SUBJECT_CHARS_MAX).contains(&text.chars().count()) && !text.contains(char::is_control)
}

/// The body as SQS can carry it, and whether that is base64. Sets the attribute that tells how to read it.
fn encode<'m>(
    body: Cow<'m, [u8]>,
    needs_base64: bool,
    candidates: &mut Candidates<'m>,
) -> (Cow<'m, str>, bool) {
    match std::str::from_utf8(&body) {
        Ok("") => {
            candidates.set(Attribute::of_text(EMPTY_BODY, "Number.int", "1"));
            ("-".into(), false)
        }
        Ok(text) if !needs_base64 && is_legal(text) => match body {
            Cow::Borrowed(bytes) => (std::str::from_utf8(bytes).unwrap_or_default().into(), false),
            Cow::Owned(bytes) => (String::from_utf8(bytes).unwrap_or_default().into(), false),
        },
        _ => {
            candidates.set(Attribute::of_text(ENCODING, "String", BASE64));
            (STANDARD.encode(&body).into(), true)
        }
    }
}

/// The message of a publish with `MessageStructure=json`.
fn structure(default: &str, head: Head<'_>) -> String {
    let mut json = Vec::new();
    for (protocol, text) in std::iter::once(("default", default)).chain(head.variants()) {
        json.push(if json.is_empty() { b'{' } else { b',' });
        json_text(&mut json, protocol);
        json.push(b':');
        json_text(&mut json, text);
    }
    json.push(b'}');
    String::from_utf8(json).unwrap_or_default()
}
