//! MESSAGE: a JMS message becomes a frame.

use std::borrow::Cow;
use std::collections::BTreeMap;

use isthmus_contract::jms::{Kind, TOPIC_EXCHANGE};
use isthmus_model::jms::{USER, property};
use isthmus_model::{Typed, advisory};
use isthmus_openwire::client::{Body, Dispatch, JmsMessage, Verdict};

use super::ActiveMqSession;
use super::destinations::Temporaries;
use super::maps::{self, Format, TRANSFORMATION, TRANSFORMATION_ERROR, Transformation};
use super::settle::Delivered;
use crate::codec::{Command, FRAME_END, Version, header, write_frame};
use crate::convert::properties::resembles_user;
use crate::session::AckMode;

type HeaderMap<'a> = BTreeMap<&'a str, Cow<'a, str>>;

/// A property must not change how a frame is read, dispatched or acknowledged.
const RESERVED: [&str; 6] =
    ["ack", "content-length", "destination", "message-id", "redelivered", "subscription"];

fn headers_of<'a>(message: &'a JmsMessage<'_>, temporaries: &Temporaries) -> HeaderMap<'a> {
    let address = |to: &Option<_>| to.as_ref().map(|to| temporaries.name(to).into());
    let fields = [
        ("destination", address(&message.destination)),
        ("original-destination", address(&message.original_destination)),
        ("reply-to", address(&message.reply_to)),
        ("correlation-id", message.correlation_id.as_deref().map(Cow::from)),
        ("type", message.jms_type.as_deref().map(Cow::from)),
        ("expires", Some(message.expiration.to_string().into())),
        ("priority", Some(message.priority.to_string().into())),
        ("timestamp", Some(message.timestamp.to_string().into())),
        ("persistent", message.persistent.then_some("true".into())),
    ];
    let mut headers: HeaderMap<'a> =
        fields.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
    for (name, value) in &message.properties {
        if name == property::CONTENT_TYPE {
            headers.entry("content-type").or_insert_with(|| maps::text_of(value));
        }
        // Clients trim names.
        let bare = name.trim_matches(|c: char| c <= ' ' || c.is_whitespace());
        if !bare.is_empty() && !RESERVED.contains(&bare) && (name == USER || !resembles_user(name))
        {
            headers.insert(name, maps::text_of(value));
        }
    }
    headers.extend(message.user.as_deref().map(|user| (USER, user.into())));
    headers
}

/// The frame's body, in the format that the subscription has `asked` for.
fn body_of<'a>(
    message: &'a JmsMessage<'_>,
    asked: Option<&'a str>,
    headers: &mut HeaderMap<'a>,
) -> Cow<'a, [u8]> {
    let asked = asked.filter(|_| !matches!(message.body, Body::Bytes(_)));
    headers.extend(asked.map(|name| (TRANSFORMATION, name.into())));
    let json = |value| serde_json::to_vec::<Typed>(&value).unwrap_or_default().into();
    let is_advisory = matches!(&message.destination, Some((Kind::Topic, name)) if advisory::is_topic(TOPIC_EXCHANGE, name));
    match (&message.body, asked.and_then(Transformation::named)) {
        (Body::None, _) => Cow::default(),
        (Body::Text(text), _) => text.as_bytes().into(),
        (Body::Object(bytes), Some(_)) => {
            headers.insert(TRANSFORMATION_ERROR, "Java objects are not transformed".into());
            Cow::Borrowed(bytes)
        }
        (Body::Bytes(bytes) | Body::Object(bytes), _) => Cow::Borrowed(bytes),
        (Body::Map(entries), how) if is_advisory => {
            let format = how.map_or(Format::Json, Transformation::format);
            headers.insert(TRANSFORMATION, format!("jms-advisory-{}", format.name()).into());
            match (format, &entries[..]) {
                (Format::Xml, [(class, fields)]) => maps::write_object(class, fields).into(),
                _ => json(Typed::Map(entries.clone())),
            }
        }
        (Body::Map(entries), Some(how)) => {
            if let Transformation::Any(format) = how {
                headers.insert(TRANSFORMATION, format!("jms-map-{}", format.name()).into());
            }
            maps::write(how.format(), entries).into()
        }
        // ActiveMQ sends an empty body, which loses the content.
        (Body::Map(entries), None) => json(Typed::Map(entries.clone())),
        (Body::Stream(items), _) => json(Typed::List(items.clone())),
    }
}

impl ActiveMqSession {
    pub(super) fn deliver(&mut self, dispatch: &Dispatch<'_>) {
        let (rules, key) = (self.rules(), (dispatch.consumer, dispatch.tag()));
        // Otherwise the message is requeued when its consumer closes.
        let Some(subscription) = self.subscriptions.get_mut(&key.0) else { return };
        subscription.seen = Some(key.1);
        let (message, ticket) = (dispatch.decode(), dispatch.ticket());
        // The client has to send the ID back, and not every version can write these characters.
        let mut id = message.id.trim().replace(['\0', '\n', '\r'], "_");
        if self.unacked.named(&id).any(|(consumer, _)| consumer == key.0) {
            // Other protocols' senders can repeat an ID, and an ACK must not settle the wrong message.
            id = format!("{id}:{}", key.1);
        }
        let mut headers = headers_of(&message, &self.temporaries);
        let body = body_of(&message, subscription.transformation.as_deref(), &mut headers);
        if matches!(message.body, Body::Bytes(_) | Body::Object(_)) || body.contains(&0) {
            headers.insert("content-length", body.len().to_string().into());
        }
        headers.insert("message-id", id.as_str().into());
        headers.extend(subscription.id.as_deref().map(|id| ("subscription", id.into())));
        headers.extend(dispatch.redelivered.then_some(("redelivered", "true".into())));
        if subscription.mode == AckMode::Auto {
            self.commands.settle(&mut self.translated, &ticket, Verdict::Consumed, None, false);
        } else if self.version == Some(Version::V1_2) {
            let name = format!("{:x}-{}", self.config.id_prefix, key.1);
            self.unacked.insert(Delivered { key, name: name.as_str().into(), ticket });
            headers.insert("ack", name.into());
        } else {
            self.unacked.insert(Delivered { key, name: id.as_str().into(), ticket });
        }
        let out = self.outbox.buf();
        out.extend_from_slice(b"MESSAGE\n");
        headers.iter().for_each(|(name, value)| header::write(out, rules, name, value));
        [b"\n", &*body, FRAME_END].iter().for_each(|part| out.extend_from_slice(part));
    }

    pub(super) fn end_browse(&mut self, consumer: i64) {
        let Some(browser) = self.subscriptions.get(&consumer) else { return };
        let (rules, destination) = (self.rules(), self.temporaries.name(&browser.destination));
        let mut headers =
            vec![("browser", "end"), ("destination", &destination), ("message-id", "0")];
        headers.extend(browser.id.as_deref().map(|id| ("subscription", id)));
        write_frame(self.outbox.buf(), Command::Message, rules, &headers, b"");
    }
}
