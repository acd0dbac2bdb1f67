//! Turns deliveries into stored messages, and stored messages of any protocol into OpenWire heads.

use std::borrow::Cow;
use std::collections::HashMap;

use isthmus_contract::jms::{Kind, SCHEDULED_DELAY, SCHEDULED_PREFIX, Schedule};
use isthmus_model::jms::USER;
use isthmus_model::jobs::JOB_ID;
use isthmus_model::{Encoding, EncodingId, Properties, Table, Typed, Value, shape};

use super::Dispatch;
use crate::OpenWireEncoding;
use crate::codec::values::{self, from_value, to_value};
use crate::codec::{Fields, Malformed, Message, MessageId, Put, Text, WireDestination, types};
use crate::convert::foreign::{Foreign, with_properties};
use crate::convert::stored::{Content, Extras, Head, inflate, store};
use crate::convert::{DELAY, GROUP_SEQUENCE};

const REPEAT: &str = "AMQ_SCHEDULED_REPEAT";

/// A `JMSExpiration` is kept unless the time to live has changed by more than this many milliseconds.
const EXPIRATION_TOLERANCE_MS: u64 = 3_000;

/// A message as it lies in a batch.
pub struct Stored {
    /// Its head, and then its body.
    pub bytes: Vec<u8>,
    /// Where the body begins.
    pub body_at: usize,
    /// Its `JMSExpiration`; 0 for never.
    pub expiration: i64,
}

impl Dispatch<'_> {
    /// The message, with its `JMSXUserID` if the caller `trusts_user`.
    ///
    /// # Errors
    /// Why it cannot be stored.
    pub fn store(&self, bytes_max: usize, trusts_user: bool) -> Result<Stored, String> {
        let user = self.message.user.filter(|_| trusts_user);
        // The sender's own property would take the place of the dropped login.
        let sent = self.message.properties.filter(|_| user != self.message.user);
        let cleaned = sent.map(|all| values::edited_map(all, |name| name != USER, &[]));
        let properties = cleaned.as_deref().or(self.message.properties);
        self.store_as(Message { user, properties, ..self.message.clone() }, bytes_max)
    }

    /// The part of this message that a consumer of `stored` would get differently, if any.
    pub fn changed_part(&self, stored: &Stored) -> Option<&'static str> {
        let ((head, body), sent) = (stored.bytes.split_at(stored.body_at), &self.message);
        let Ok(head) = Head::read(head) else { return Some("headers") };
        let (got, original) =
            (content(&head, body).unwrap_or_default(), sent.content.unwrap_or_default());
        let has_same_body = *got == *original
            || got.is_empty()
                && self.kind == types::TEXT_MESSAGE
                && original == (-1_i32).to_be_bytes()
            || sent.compressed
                && inflate(self.kind, original, 2 * got.len() + 2).is_ok_and(|it| *it == *got);
        if head.kind != self.kind || !has_same_body {
            Some("body")
        } else if (head.fields, head.user, head.id.to_text())
            != (sent.fields, sent.user, sent.id.to_text())
        {
            Some("headers")
        } else {
            (head.properties != sent.properties).then_some("properties")
        }
    }

    fn store_as(&self, mut message: Message<'_>, bytes_max: usize) -> Result<Stored, String> {
        if self.kind == types::BLOB_MESSAGE {
            return Err("blob messages are not supported".to_owned());
        }
        values::visit_map::<Malformed>(message.properties.unwrap_or_default(), |_, _| Ok(()))
            .map_err(|error| format!("its properties are malformed: {error}"))?;
        message.id.tag = 0;
        let mut bytes = Vec::new();
        let (_, body) = store(&mut bytes, self.kind, &message, bytes_max).map_err(|e| e.text)?;
        Ok(Stored { bytes, body_at: body.start as usize, expiration: message.fields.expiration })
    }

    /// The id, the `JMSTimestamp` and the schedule of a browsed job; `None` for any other message, or
    /// if this broker would refuse the schedule.
    pub fn job(&self) -> Option<(String, i64, Schedule)> {
        let (mut id, mut schedule) = (None, Schedule::default());
        for (name, value) in values::read_map(self.message.properties?).ok()? {
            match value {
                Typed::String(text) if name == JOB_ID => id = Some(text),
                value => schedule.set(&name, &to_value(value)).ok()?,
            }
        }
        schedule.check().ok()?;
        Some((id?, self.message.fields.timestamp, schedule))
    }

    /// A browsed job as if it were sent at `now_ms` with the delay and the repeats of `schedule`.
    /// Browsing has overwritten its type and delivery mode; it gets none, and is persistent.
    ///
    /// # Errors
    /// As [`Dispatch::store`].
    pub fn store_job(
        &self,
        schedule: &Schedule,
        now_ms: i64,
        bytes_max: usize,
    ) -> Result<Stored, String> {
        let mut added = vec![(SCHEDULED_DELAY.to_owned(), Typed::Long(schedule.delay_ms as i64))];
        added.extend((schedule.repeat != 0).then(|| (REPEAT.into(), Typed::Int(schedule.repeat))));
        let keeps = |name: &str| ![JOB_ID, SCHEDULED_DELAY, REPEAT].contains(&name);
        let sent = self.message.properties.unwrap_or_default();
        let properties = values::edited_map(sent, keeps, &added);
        let mut fields = Fields { persistent: true, subject: None, ..self.message.fields };
        if fields.timestamp > 0 && fields.expiration > 0 {
            let lifetime = fields.expiration - fields.timestamp;
            (fields.timestamp, fields.expiration) = (now_ms, now_ms.saturating_add(lifetime));
        }
        let fields = fields.postponed(schedule.plain_delay_ms().unwrap_or(0));
        let message =
            Message { fields, properties: Some(&properties), user: None, ..self.message.clone() };
        self.store_as(message, bytes_max)
    }
}

/// A message that a bridge sends or stores as OpenWire.
pub struct Outgoing<'a> {
    /// Its properties, which the bridge may have changed.
    pub properties: &'a Properties,
    /// Its body.
    pub body: &'a [u8],
    /// The head that it came with, which has the exact types.
    pub original: Option<(EncodingId, &'a dyn Encoding, &'a [u8])>,
    /// When it expires, 0 for never; `None` to keep what the original says.
    pub expiration: Option<i64>,
}

fn without_headers(properties: &Properties) -> Properties {
    Properties { headers: Table::default(), expiry_ms: None, ..properties.clone() }
}

fn by_name(headers: &Table) -> HashMap<&str, &Value> {
    headers.0.iter().rev().map(|(name, value)| (name.as_str(), value)).collect()
}

impl Outgoing<'_> {
    /// Its stored head. Whatever is unchanged keeps its bytes.
    pub fn head(&self) -> Vec<u8> {
        self.edited().unwrap_or_else(|| self.converted())
    }

    /// The original OpenWire head, if only headers and the time to live have changed.
    fn edited(&self) -> Option<Vec<u8>> {
        let (EncodingId::OPENWIRE, _, original) = self.original? else { return None };
        let (mut head, before) =
            (Head::read(original).ok()?, OpenWireEncoding.properties(original));
        let (old, new) = (by_name(&before.headers), by_name(&self.properties.headers));
        let has_changed = |name: &str| old.get(name) != new.get(name);
        if without_headers(&before) != without_headers(self.properties)
            || has_changed(GROUP_SEQUENCE)
        {
            return None;
        }
        // A delay that has passed is negative, and must not begin again.
        let is_spent = |name: &str| {
            has_changed(DELAY) && (name == DELAY || name.starts_with(SCHEDULED_PREFIX))
        };
        let changed = self.properties.headers.0.iter().filter(|(name, _)| has_changed(name));
        let added: Vec<_> = changed
            .filter(|(name, value)| name != DELAY || value.as_i64() > Some(0))
            .map(|(name, value)| (name.clone(), from_value(value.clone())))
            .collect();
        let keeps = |name: &str| !has_changed(name) && !is_spent(name);
        let properties = values::edited_map(head.properties.unwrap_or_default(), keeps, &added);
        let sent = &mut head.fields.expiration;
        *sent = self
            .expiration
            .filter(|at| at.abs_diff(*sent) > EXPIRATION_TOLERANCE_MS)
            .unwrap_or(*sent);
        let mut out = Vec::with_capacity(original.len() + 64);
        Head { properties: Some(&properties), ..head }.write(&mut out);
        Some(out)
    }

    fn converted(&self) -> Vec<u8> {
        let now = by_name(&self.properties.headers);
        let mut typed = self.original.and_then(|(_, encoding, head)| encoding.typed_headers(head));
        if let Some(typed) = &mut typed {
            typed.retain(|(name, value)| now.get(name.as_str()) == Some(&&to_value(value.clone())));
        }
        let foreign = Foreign {
            neutral: self.properties.clone(),
            body: self.body,
            typed_body: self.original.and_then(|(_, how, head)| how.typed_body(head, self.body)),
            typed_headers: typed,
            is_jms: self.original.is_some_and(|(_, encoding, head)| encoding.is_jms(head)),
            annotations: None,
        };
        foreign.head(MessageId::default(), |_| None, self.expiration.unwrap_or(0))
    }
}

/// The stored head `old` for a new body, which is the JSON of `typed` in a map or stream message. The
/// result holds no copy of the old body.
pub fn head_for_body(old: &[u8], typed: Option<&Typed>) -> Option<Vec<u8>> {
    let head = Head::read(old).ok()?;
    let (mut bytes, shape) = (Vec::new(), typed.map(shape::of).unwrap_or_default());
    let content = match (head.kind, typed) {
        (types::MAP_MESSAGE, Some(Typed::Map(entries))) => {
            values::write_map(&mut bytes, entries);
            Content::Original(&bytes, Text(shape.as_bytes()))
        }
        (types::STREAM_MESSAGE, Some(Typed::List(items))) => {
            items.iter().for_each(|item| values::write(&mut bytes, item));
            Content::Original(&bytes, Text(shape.as_bytes()))
        }
        (types::TEXT_MESSAGE | types::BYTES_MESSAGE, _) => Content::Body,
        _ => return None,
    };
    let mut out = Vec::new();
    Head { content, extras: Extras { compressed: None, ..head.extras }, ..head }.write(&mut out);
    Some(out)
}

/// The head of a transient message that has only text properties, and perhaps a temporary queue to
/// reply to.
pub fn request_head(properties: &[(&str, &str)], reply_to: Option<&str>) -> Vec<u8> {
    let entries =
        properties.iter().map(|(name, text)| ((*name).into(), Typed::String((*text).into())));
    let name = reply_to.map(Text::encode);
    let reply_to = name
        .as_deref()
        .map(|name| WireDestination { kind: Kind::TemporaryQueue, name: Text(name) });
    let head = Head {
        kind: types::MESSAGE,
        fields: Fields { reply_to, priority: 4, ..Fields::default() },
        id: MessageId::default(),
        user: None,
        properties: None,
        content: Content::Null,
        extras: Extras::default(),
    };
    with_properties(head, &entries.collect::<Vec<_>>())
}

/// The content of a stored message on the wire.
pub(super) fn content<'a>(head: &Head<'a>, body: &'a [u8]) -> Option<Cow<'a, [u8]>> {
    match (head.extras.compressed, head.content) {
        (Some(bytes), _) | (None, Content::Original(bytes, _)) => Some(bytes.into()),
        (None, Content::Null) => None,
        (None, Content::Body) if head.kind == types::TEXT_MESSAGE => {
            let mut text = Vec::with_capacity(body.len() + 4);
            text.put_sized(&Text::encode(&String::from_utf8_lossy(body)));
            Some(text.into())
        }
        (None, Content::Body) => Some(body.into()),
    }
}
