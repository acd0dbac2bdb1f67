//! A message as a JMS application sees it.

use std::borrow::Cow;

use isthmus_contract::jms::Kind;
use isthmus_model::Typed;

use super::Dispatch;
use crate::codec::{Fields, Message, MessageId, Put, Reader, Text, WireDestination, types, values};

/// A destination's kind and name.
pub type Address<'a> = (Kind, Cow<'a, str>);

/// The body, by the type of message.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Body<'a> {
    /// A `Message`.
    #[default]
    None,
    /// A `TextMessage`.
    Text(Cow<'a, str>),
    /// A `BytesMessage`.
    Bytes(&'a [u8]),
    /// An `ObjectMessage`, serialized.
    Object(&'a [u8]),
    /// A `MapMessage`.
    Map(Vec<(String, Typed)>),
    /// A `StreamMessage`.
    Stream(Vec<Typed>),
}

/// A decoded message. The broker sets `id`, `user` and `original_destination`.
#[derive(Clone, Debug, Default, PartialEq)]
#[allow(missing_docs)] // JMS's header fields
pub struct JmsMessage<'a> {
    pub id: String,
    pub user: Option<Cow<'a, str>>,
    pub destination: Option<Address<'a>>,
    pub original_destination: Option<Address<'a>>,
    pub reply_to: Option<Address<'a>>,
    pub correlation_id: Option<Cow<'a, str>>,
    pub jms_type: Option<Cow<'a, str>>,
    pub group: Option<Cow<'a, str>>,
    pub group_sequence: i32,
    pub persistent: bool,
    pub priority: u8,
    pub timestamp: i64,
    pub expiration: i64,
    pub properties: Vec<(String, Typed)>,
    pub body: Body<'a>,
}

impl<'a> Body<'a> {
    pub(super) fn kind(&self) -> u8 {
        match self {
            Body::None => types::MESSAGE,
            Body::Text(_) => types::TEXT_MESSAGE,
            Body::Bytes(_) => types::BYTES_MESSAGE,
            Body::Object(_) => types::OBJECT_MESSAGE,
            Body::Map(_) => types::MAP_MESSAGE,
            Body::Stream(_) => types::STREAM_MESSAGE,
        }
    }

    fn encode(&self) -> Option<Cow<'_, [u8]>> {
        let mut out = Vec::new();
        match self {
            Body::None => return None,
            Body::Bytes(bytes) | Body::Object(bytes) => return Some(Cow::Borrowed(bytes)),
            Body::Text(text) => out.put_sized(&Text::encode(text)),
            Body::Map(entries) => values::write_map(&mut out, entries),
            Body::Stream(items) => items.iter().for_each(|item| values::write(&mut out, item)),
        }
        Some(out.into())
    }

    /// Content that does not match its type is kept as bytes.
    fn decode(kind: u8, content: &'a [u8]) -> Body<'a> {
        let text = |bytes| Body::Text(Text(bytes).decode());
        let decoded = match kind {
            types::MESSAGE | types::TEXT_MESSAGE if content.is_empty() => return Body::None,
            types::OBJECT_MESSAGE => return Body::Object(content),
            types::TEXT_MESSAGE => Reader(content).sized().map(text),
            types::MAP_MESSAGE => values::read_map(content).map(Body::Map),
            types::STREAM_MESSAGE => values::read_stream(content).map(Body::Stream),
            _ => return Body::Bytes(content),
        };
        decoded.unwrap_or(Body::Bytes(content))
    }
}

impl JmsMessage<'_> {
    /// `transaction` is an encoded ID, or null.
    pub(super) fn write(
        &self,
        out: &mut Vec<u8>,
        id: MessageId<'_>,
        transaction: &[u8],
        version: u8,
    ) {
        let texts = [&self.group, &self.correlation_id, &self.jms_type]
            .map(|it| it.as_deref().map(Text::encode));
        let [group, correlation_id, subject] = texts.each_ref().map(|it| it.as_deref().map(Text));
        let names = [&self.destination, &self.reply_to]
            .map(|to| to.as_ref().map(|(kind, name)| (*kind, Text::encode(name))));
        let [destination, reply_to] = names.each_ref().map(|to| {
            to.as_ref().map(|(kind, name)| WireDestination { kind: *kind, name: Text(name) })
        });
        let JmsMessage { group_sequence, persistent, expiration, priority, timestamp, .. } = *self;
        let (content, mut properties) = (self.body.encode(), Vec::new());
        values::write_map(&mut properties, &self.properties);
        let message = Message {
            destination,
            id,
            transaction_id: Some(transaction),
            fields: Fields {
                group,
                group_sequence,
                correlation_id,
                persistent,
                expiration,
                priority,
                reply_to,
                timestamp,
                subject,
            },
            content: content.as_deref(),
            properties: (!self.properties.is_empty()).then_some(&properties),
            ..Message::default()
        };
        message.write(out, version);
    }
}

impl<'a> Dispatch<'a> {
    /// The message, which must not be compressed.
    pub fn decode(&self) -> JmsMessage<'a> {
        let Message { fields, content, properties, .. } = self.message;
        let address = |to: Option<WireDestination<'a>>| to.map(|to| (to.kind, to.name.decode()));
        JmsMessage {
            id: self.message.id.to_text(),
            user: self.message.user.map(Text::decode),
            destination: address(self.message.destination),
            original_destination: address(self.message.original_destination),
            reply_to: address(fields.reply_to),
            correlation_id: fields.correlation_id.map(Text::decode),
            jms_type: fields.subject.map(Text::decode),
            group: fields.group.map(Text::decode),
            group_sequence: fields.group_sequence,
            persistent: fields.persistent,
            priority: fields.priority,
            timestamp: fields.timestamp,
            expiration: fields.expiration,
            properties: values::read_map(properties.unwrap_or_default()).unwrap_or_default(),
            body: Body::decode(self.kind, content.unwrap_or_default()),
        }
    }
}
