//! A message of another protocol as the head of an AMQP 1.0 message.

use std::collections::{HashMap, HashSet};

use isthmus_contract::jms::Destination;
use isthmus_contract::typed::as_text;
use isthmus_model::jms::TOPIC_EXCHANGE;
use isthmus_model::shape::{self, SHAPE};
use isthmus_model::{
    Annotations, Delivery, Encoding, EncodingId, Encodings, Properties as Neutral, Record,
    RecordFlags, Typed, Value,
};

use super::activemq::{self, Recorded};
use super::moved;
use super::outgoing::write_section;
use super::value::{key_text, to_value, uuid_of};
use super::{
    ABSOLUTE_EXPIRY, ANNOTATION, APP_ID, Amqp10Encoding, Audience, CONTENT_ENCODING, CONTENT_TYPE,
    EXPIRY, GROUP_SEQUENCE, IS_PROPERTY, JSON, MORE_HEADERS, REPLY_TO_GROUP, TO, USER_ID,
};
use crate::address::v2_address;
use crate::codec::{
    Binary, Compound, Described, Encode, Encoded, Header, Item, Map, Properties, Sections, Symbol,
    Timestamp, code, descriptor, write_size,
};

/// `x-opt-jms-msg-type` of a map message. Without it Qpid JMS takes a map for an object message.
const JMS_MAP_MESSAGE: i8 = 2;

/// The sections before the body, while they are gathered.
#[derive(Default)]
struct Gathered<'a> {
    properties: Properties<'a>,
    annotations: Vec<(Symbol<'a>, &'a dyn Encode)>,
    application: Vec<(&'a str, &'a dyn Encode)>,
    /// For [`MORE_HEADERS`].
    more: Vec<(&'a str, &'a dyn Encode)>,
}

impl<'a> Gathered<'a> {
    /// A symbol is ASCII; other text goes into the application property `name`.
    fn symbol(&mut self, text: &'a Option<&'a str>, name: &'a str) -> Option<Symbol<'a>> {
        if (*text)?.is_ascii() {
            return text.map(Symbol);
        }
        self.application.push((name, text));
        None
    }

    /// Puts each header in its place. One that is unchanged keeps its `exact` type.
    fn add_headers(&mut self, headers: &'a [(String, Value)], exact: &'a HashMap<String, Encoded>) {
        let were_properties: HashSet<&str> =
            headers.iter().filter_map(|(name, _)| name.strip_prefix(IS_PROPERTY)).collect();
        // A map must not have a key twice.
        let mut taken: HashSet<&str> = self.application.iter().map(|(name, _)| *name).collect();
        taken.extend(self.annotations.iter().map(|(name, _)| name.0));
        for (name, value) in headers {
            if name.starts_with(IS_PROPERTY) || self.restore_field(name, value) {
                continue;
            }
            let is_extension = name.starts_with("x-") && !were_properties.contains(&**name);
            let annotation = name.strip_prefix(ANNOTATION).or(is_extension.then_some(name));
            let key = annotation.unwrap_or(name);
            let typed = exact.get(key).filter(|exact| to_value(exact.item()) == *value);
            let typed = typed.map_or(value as &dyn Encode, |typed| typed);
            if key == MORE_HEADERS || key == isthmus_model::jms::USER || !taken.insert(key) {
                self.more.push((name, value));
            } else if annotation.is_some() && key.is_ascii() {
                self.annotations.push((Symbol(key), typed));
            } else if matches!(value, Value::List(_) | Value::Map(_)) {
                self.more.push((name, value));
            } else {
                self.application.push((name, typed));
            }
        }
    }

    /// Moves a header back into the field that it came from; returns whether it has one.
    fn restore_field(&mut self, name: &str, value: &'a Value) -> bool {
        let properties = &mut self.properties;
        let number = || value.as_i64().or_else(|| value.as_str()?.parse().ok());
        match name {
            TO => value.as_str().map(|to| properties.to = Some(to)),
            REPLY_TO_GROUP => value.as_str().map(|id| properties.reply_to_group_id = Some(id)),
            ABSOLUTE_EXPIRY => {
                number().map(|ms| properties.absolute_expiry_time = Some(Timestamp(ms)))
            }
            GROUP_SEQUENCE => number().map(|n| properties.group_sequence = Some(n as u32)),
            _ => None,
        }
        .is_some()
    }

    fn write(&self, out: &mut Vec<u8>) {
        if !self.annotations.is_empty() || !self.more.is_empty() {
            Described(descriptor::MESSAGE_ANNOTATIONS, ()).encode(out);
            let mut map = Compound::map(out);
            self.annotations.iter().for_each(|(name, value)| map.insert(name, value));
            if !self.more.is_empty() {
                let mut more = Encoded::default();
                let mut list = Compound::list(&mut more.0);
                self.more.iter().for_each(|(name, value)| list.insert(name, value));
                list.end();
                map.insert(&Symbol(MORE_HEADERS), &more);
            }
            map.end();
        }
        if self.properties != Properties::default() {
            self.properties.encode(out);
        }
        if !self.application.is_empty() {
            Described(descriptor::APPLICATION_PROPERTIES, Map(&self.application)).encode(out);
        }
    }
}

/// An id in one of the four types that AMQP allows for it (3.2.11 to 3.2.14).
fn id(value: Option<&Value>) -> Encoded {
    match value {
        None => Encoded::default(),
        Some(Value::String(text)) => match uuid_of(text) {
            Some(uuid) => Encoded::of(&Item { code: code::UUID, data: &uuid }),
            None => Encoded::of(&text.as_str()),
        },
        Some(value @ (Value::Binary(_) | Value::Uint(_))) => Encoded::of(value),
        Some(Value::Int(number @ 0..)) => Encoded::of(&number.cast_unsigned()),
        Some(other) => Encoded::of(&as_text(other).as_ref().map(|(text, _)| text.as_str())),
    }
}

/// A message in the broker's neutral terms.
#[derive(Debug)]
pub struct Foreign<'a> {
    /// Its properties.
    pub properties: &'a Neutral,
    /// Its body.
    pub body: &'a [u8],
    /// The map or stream that the body is the JSON of.
    pub typed_body: Option<Typed>,
    /// Headers in the publisher's own types, which are more exact than those in `properties`.
    pub typed_headers: HashMap<String, Encoded>,
    /// If it was published with AMQP 1.0 and a bridge has changed its properties: its stored head.
    pub original: Option<&'a [u8]>,
    /// The name for `user-id`. Names that nobody has verified become an application property.
    pub verified_user: Option<String>,
    /// For a JMS receiver: where the message was sent.
    pub jms_destination: Option<Destination>,
    /// The reply address, if the receiving broker needs its own spelling of it.
    pub reply_address: Option<String>,
}

impl<'a> Foreign<'a> {
    /// A message of which nothing else is known.
    pub fn new(properties: &'a Neutral, body: &'a [u8]) -> Foreign<'a> {
        let typed_headers = HashMap::new();
        // A map or stream that has crossed a protocol without typed bodies.
        let shape = properties.headers.get(SHAPE).and_then(Value::as_str);
        let typed_body = shape
            .and_then(|shape| shape::restore(body, shape))
            .filter(|typed| matches!(typed, Typed::Map(_) | Typed::List(_)));
        Foreign {
            properties,
            body,
            typed_body,
            typed_headers,
            verified_user: None,
            original: None,
            jms_destination: None,
            reply_address: None,
        }
    }

    /// Adds the types that the publisher's own `head` has.
    #[must_use]
    pub fn with_types(self, encoding: &dyn Encoding, head: &[u8]) -> Foreign<'a> {
        // Of two headers with one name, the first counts.
        let typed = encoding.typed_headers(head).into_iter().flatten().rev();
        let typed_headers = typed.map(|(name, value)| (name, Encoded::of(&value))).collect();
        let typed_body = encoding.typed_body(head, self.body).or(self.typed_body);
        Foreign { typed_body, typed_headers, ..self }
    }

    /// Keeps the body sections, types and addresses of the AMQP 1.0 message with this `head`.
    #[must_use]
    pub fn with_original(self, head: &'a [u8]) -> Foreign<'a> {
        let sections = Sections::read(head).unwrap_or_default();
        let entries = sections.annotations.entries().chain(sections.application.entries());
        let typed_headers =
            entries.map(|(key, value)| (key_text(key), Encoded::of(&value))).collect();
        Foreign { typed_headers, original: Some(head), jms_destination: None, ..self }
    }

    /// The whole message in AMQP 1.0.
    pub fn encode(&self) -> Vec<u8> {
        let mut message = self.head();
        if Sections::read(&message).unwrap_or_default().body.take().is_err() {
            message.extend_from_slice(self.body);
        }
        message
    }

    /// The head of its record.
    pub fn head(&self) -> Vec<u8> {
        let to = self.jms_destination.as_ref().map(|to| (to.name(), to.kind() as i8));
        let mut gathered = Gathered::default();
        gathered.properties.user_id =
            self.verified_user.as_ref().map(|user| Binary(user.as_bytes()));
        if let Some((to, kind)) = &to {
            gathered.properties.to = Some(to);
            gathered.annotations.push((Symbol("x-opt-jms-dest"), kind));
        }
        if let Some(Typed::Map(_)) = self.typed_body {
            gathered.annotations.push((Symbol("x-opt-jms-msg-type"), &JMS_MAP_MESSAGE));
        }
        let original = self.original.and_then(|head| Sections::read(head).ok());
        let annotations: Vec<_> = original.unwrap_or_default().annotations.entries().collect();
        for (key, value) in &annotations {
            if let Some(key) = key.as_str().filter(|key| key.starts_with("x-opt-jms-")) {
                gathered.annotations.push((Symbol(key), value));
            }
        }
        let mut out = Vec::with_capacity(256);
        write_properties(&mut out, gathered, self);
        if let Some(original) = original {
            out.extend_from_slice(original.body.0);
            write_section(&mut out, descriptor::FOOTER, original.early_footer);
            return out;
        }
        let is_text = self.properties.body_is_text == Some(true);
        match &self.typed_body {
            Some(list @ Typed::List(_)) => {
                Described(descriptor::AMQP_SEQUENCE, list).encode(&mut out)
            }
            Some(value) => Described(descriptor::AMQP_VALUE, value).encode(&mut out),
            None if is_text && str::from_utf8(self.body).is_ok() => {
                Described(descriptor::AMQP_VALUE, ()).encode(&mut out);
                write_size(&mut out, code::STRING8, self.body.len());
            }
            None => {
                Described(descriptor::DATA, ()).encode(&mut out);
                write_size(&mut out, code::BINARY8, self.body.len());
            }
        }
        out
    }
}

/// What the head of message `n` of `delivery` would be in AMQP 1.0.
pub(super) fn head(
    audience: &Audience,
    jms_queue: Option<&Destination>,
    delivery: &Delivery,
    n: u32,
) -> Vec<u8> {
    let (batch, annotations) = (&delivery.batch, delivery.annotations.as_deref());
    let record = &batch.records[(delivery.record + n) as usize];
    let (head, body) = (batch.head(record), batch.body(record));
    let Some(encoding) = audience.encodings.get(batch.encoding) else {
        return Foreign::new(&Neutral::default(), body).head();
    };
    let is_openwire = batch.encoding == EncodingId::OPENWIRE;
    let mut properties = encoding.properties(head);
    if annotations.is_some_and(Annotations::expiry_spent) {
        properties.expiry_ms = None;
    } else if delivery.appended_at.is_none() && (is_openwire || audience.is_jms) {
        keep_deadline(&mut properties, delivery, record);
    }
    let recorded = if is_openwire {
        activemq::restore_properties(&mut properties)
    } else {
        Recorded::default()
    };
    // JMS applications expect every message to have an id, and the same one when it comes again.
    if audience.is_jms && properties.message_id.is_none() {
        let (queue, sequence) = (delivery.queue, delivery.first + u64::from(n));
        let unsalted = || format!("ID:isthmus-{queue}-{sequence}");
        let id = delivery.jms_message_id(sequence).unwrap_or_else(unsalted);
        properties.message_id = Some(Value::String(id));
    }
    let mut message = Foreign::new(&properties, body).with_types(encoding, head);
    message.verified_user = verified_user(batch.encoding, encoding, head, &properties);
    // A retry to a virtual topic or composite destination would also reach its other targets.
    let jms_queue = jms_queue.filter(|_| {
        matches!(batch.exchange(record), "" | TOPIC_EXCHANGE)
            && annotations.is_none_or(|added| added.deaths.is_empty())
    });
    let sent_to = || Destination::new(batch.exchange(record), batch.routing_key(record));
    message.jms_destination = audience.is_jms.then(|| jms_queue.cloned().unwrap_or_else(sent_to));
    if is_openwire {
        activemq::restore_types(&mut message.typed_headers);
        if !audience.is_jms && !audience.is_rabbitmq {
            message.reply_address = jms_reply_address(&properties);
        }
    }
    let converted = recorded.restore_body(message.head(), body);
    let may_carry = record.flags.has(RecordFlags::MORE_KEYS);
    may_carry.then(|| moved::restore(encoding, head, &converted)).flatten().unwrap_or(converted)
}

/// JMS fixes the expiration at the send, whereas a receiver counts `ttl` from the delivery.
fn keep_deadline(properties: &mut Neutral, delivery: &Delivery, record: &Record) {
    // A delayed message that was released late lives beyond the time that its sender set.
    let was_delayed = delivery.annotations.as_deref().is_some_and(|added| added.delay_spent);
    if delivery.batch.encoding == EncodingId::OPENWIRE
        && !was_delayed
        && let Some((sent, lifetime)) = properties.timestamp_ms.zip(properties.expiry_ms)
    {
        let deadline = Value::Int(sent.saturating_add_unsigned(lifetime));
        properties.headers.0.push((ABSOLUTE_EXPIRY.to_owned(), deadline));
    }
    if let Some(ms) = record.ttl_ms.get() {
        // 0 would mean "never".
        properties.expiry_ms = Some(ms.saturating_sub(delivery.waited_ms).max(1));
    }
}

/// A JMS requester's reply address as ActiveMQ writes it. Unlike `/queues/NAME`, it creates the queue.
fn jms_reply_address(properties: &Neutral) -> Option<String> {
    let to = Destination::from_reply_to(properties.reply_to.as_deref()?);
    // In this form, `::` could be taken for Artemis's separator.
    (matches!(&*to.exchange, "" | TOPIC_EXCHANGE) && !to.key.contains("::")).then(|| to.to_string())
}

/// The sections that filters read of a message of another protocol, as its receivers get them.
pub(crate) fn filtered_head(encodings: Encodings, id: EncodingId, head: &[u8]) -> Vec<u8> {
    let Some(encoding) = encodings.get(id) else { return Vec::new() };
    let properties = encoding.properties(head);
    let verified_user = verified_user(id, encoding, head, &properties);
    let converted = Foreign { verified_user, ..Foreign::new(&properties, &[]) }.head();
    let may_carry = moved::may_carry(id, head);
    may_carry.then(|| moved::restore(encoding, head, &converted)).flatten().unwrap_or(converted)
}

/// Only AMQP verifies the name of a sender.
fn verified_user(
    id: EncodingId,
    encoding: &dyn Encoding,
    head: &[u8],
    properties: &Neutral,
) -> Option<String> {
    let is_verified = id == EncodingId::AMQP_0_9_1 && properties.user_id.is_some();
    is_verified.then(|| encoding.property(head, "user_id"))?
}

/// Writes all sections before the body.
fn write_properties(out: &mut Vec<u8>, gathered: Gathered<'_>, message: &Foreign<'_>) {
    let (neutral, is_jms) = (message.properties, message.jms_destination.is_some());
    let ttl = neutral.expiry_ms.and_then(|ms| u32::try_from(ms).ok()).filter(|ms| *ms > 0);
    Header { durable: neutral.durable, priority: neutral.priority, ttl, ..Header::default() }
        .encode(out);
    let ids = [&neutral.message_id, &neutral.correlation_id].map(|value| id(value.as_ref()));
    let reply_to = neutral.reply_to.as_deref().filter(|to| !to.is_empty()).map(|to| {
        let to = Destination::from_reply_to(to);
        (if is_jms { to.name() } else { v2_address(&to) }, to.kind() as i8)
    });
    let [content_type, content_encoding, app_id, user_id] =
        [&neutral.content_type, &neutral.content_encoding, &neutral.app_id, &neutral.user_id]
            .map(Option::as_deref);
    let content_type = content_type.filter(|kind| message.typed_body.is_none() || *kind != JSON);

    // From here on it borrows the values above.
    let mut all: Gathered<'_> = gathered;
    all.properties = Properties {
        message_id: ids[0].item(),
        correlation_id: ids[1].item(),
        subject: neutral.subject.as_deref(),
        reply_to: reply_to.as_ref().map(|(to, _)| to.as_str()),
        content_type: all.symbol(&content_type, CONTENT_TYPE),
        content_encoding: all.symbol(&content_encoding, CONTENT_ENCODING),
        creation_time: neutral.timestamp_ms.map(Timestamp),
        group_id: neutral.group_id.as_deref(),
        ..all.properties
    };
    if let Some(head) = message.original {
        let sent = Sections::read(head).and_then(|sent| sent.properties()).unwrap_or_default();
        if Amqp10Encoding::DEFAULT.property(head, "reply_to") == neutral.reply_to {
            all.properties.reply_to = sent.reply_to;
        }
        if Amqp10Encoding::DEFAULT.property(head, "content_type") == neutral.content_type {
            all.properties.content_type = sent.content_type;
        }
    }
    all.properties.reply_to = message.reply_address.as_deref().or(all.properties.reply_to);
    if let Some((_, kind)) = reply_to.as_ref().filter(|_| is_jms) {
        all.annotations.push((Symbol("x-opt-jms-reply-to"), kind));
    }
    if app_id.is_some() {
        all.application.push((APP_ID, &app_id));
    }
    if user_id.is_some() && all.properties.user_id.is_none() {
        all.application.push((USER_ID, &user_id));
    }
    if neutral.expiry_ms.is_some() && ttl.is_none() {
        all.application.push((EXPIRY, &neutral.expiry_ms));
    }
    all.add_headers(&neutral.headers.0, &message.typed_headers);
    all.write(out);
}
