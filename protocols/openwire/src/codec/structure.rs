//! The data structures of advisories. They are only written, from the body of the broker's message: a
//! map with one entry, which is named after the structure's class and has its fields.

use isthmus_contract::jms::Kind;
use isthmus_model::Typed;

use super::{EndpointId, Fields, Message, MessageId, Put, Text, WireDestination, types, values};

const MESSAGES: [(&str, u8); 5] = [
    ("ActiveMQMessage", types::MESSAGE),
    ("ActiveMQBytesMessage", types::BYTES_MESSAGE),
    ("ActiveMQMapMessage", types::MAP_MESSAGE),
    ("ActiveMQStreamMessage", types::STREAM_MESSAGE),
    ("ActiveMQTextMessage", types::TEXT_MESSAGE),
];

/// In the order of [`Kind::ALL`].
const SCHEMES: [&str; 4] = ["queue://", "topic://", "temp-queue://", "temp-topic://"];

/// The fields of an object. A missing one is null, 0 or false.
#[derive(Clone, Copy)]
struct Object<'a>(&'a [(String, Typed)]);

impl<'a> Object<'a> {
    fn get(self, name: &str) -> &'a Typed {
        self.0.iter().find(|(key, _)| key == name).map_or(&Typed::Null, |(_, value)| value)
    }

    fn object(self, name: &str) -> Option<Object<'a>> {
        let Typed::Map(fields) = self.get(name) else { return None };
        Some(Object(fields))
    }

    fn text(self, name: &str) -> Option<&'a str> {
        let Typed::String(text) = self.get(name) else { return None };
        Some(text)
    }

    fn number(self, name: &str) -> i64 {
        match *self.get(name) {
            Typed::Bool(value) => value.into(),
            Typed::Int(value) => value.into(),
            Typed::Long(value) => value,
            _ => 0,
        }
    }

    fn destination(self) -> Option<(Kind, &'a str)> {
        let name = self.text("destination")?;
        let mut kinds = Kind::ALL.into_iter().zip(SCHEMES);
        kinds.find_map(|(kind, scheme)| Some((kind, name.strip_prefix(scheme)?)))
    }

    fn put_text(self, name: &str, out: &mut Vec<u8>) {
        match self.text(name) {
            Some(text) => out.put_str(text),
            None => out.push(0),
        }
    }

    fn put_destination(self, out: &mut Vec<u8>) {
        let Some((kind, name)) = self.destination() else { return out.push(0) };
        WireDestination::write(
            Some(WireDestination { kind, name: Text(&Text::encode(name)) }),
            out,
        );
    }

    /// Writes the id of a consumer, producer or connection, whichever it has; null if it has none.
    fn put_id(self, out: &mut Vec<u8>) {
        let endpoints = [("consumerId", types::CONSUMER_ID), ("producerId", types::PRODUCER_ID)];
        let endpoint =
            endpoints.into_iter().find_map(|(name, kind)| Some((self.object(name)?, kind)));
        if let Some((id, kind)) = endpoint {
            let connection = Text::encode(id.text("connectionId").unwrap_or_default());
            let (session, value) = (id.number("sessionId"), id.number("value"));
            EndpointId { connection: Text(&connection), session, value }.write(out, kind);
        } else if let Some(id) = self.object("connectionId") {
            out.put_object(types::CONNECTION_ID);
            id.put_text("value", out);
        } else {
            out.push(0);
        }
    }
}

fn begin(kind: u8, out: &mut Vec<u8>) {
    out.put_object(kind);
    out.put_unset(5); // commandId, responseRequired
}

/// The `DestinationInfo` of a destination that was created or deleted.
pub(crate) fn destination_info(destination: WireDestination<'_>, is_removed: bool) -> Vec<u8> {
    let mut out = Vec::new();
    begin(types::DESTINATION_INFO, &mut out);
    out.push(0); // connectionId
    WireDestination::write(Some(destination), &mut out);
    out.push(is_removed.into());
    out.put_unset(9); // timeout, brokerPath
    out
}

/// The structure that an encoded map describes; `None` if it describes none.
pub(crate) fn of_advisory(map: &[u8], version: u8) -> Option<Vec<u8>> {
    let body = values::read_map(map).ok()?;
    let [(class, Typed::Map(fields))] = &body[..] else { return None };
    let (fields, mut written) = (Object(fields), Vec::new());
    let (out, since) = (&mut written, |first: u8| usize::from(version >= first));
    match class.as_str() {
        "ConnectionInfo" => {
            begin(types::CONNECTION_INFO, out);
            fields.put_id(out);
            fields.put_text("clientId", out);
            out.put_str(""); // password
            fields.put_text("userName", out);
            // brokerPath, brokerMasterConnector, manageable; clientMaster; two flags of failover
            out.put_unset(3 + since(2) + 2 * since(6));
            if version >= 8 {
                fields.put_text("clientIp", out);
            }
        }
        "ConsumerInfo" => consumer_info(fields, version, out),
        "ProducerInfo" => {
            begin(types::PRODUCER_INFO, out);
            fields.put_id(out);
            fields.put_destination(out);
            out.put_unset(1 + since(2) + 4 * since(3)); // brokerPath; dispatchAsync; windowSize
        }
        "DestinationInfo" => {
            begin(types::DESTINATION_INFO, out);
            fields.put_id(out);
            fields.put_destination(out);
            out.push(fields.number("operationType") as u8);
            out.put_unset(9); // timeout, brokerPath
        }
        "RemoveInfo" => {
            begin(types::REMOVE_INFO, out);
            fields.object("objectId")?.put_id(out);
            out.put_unset(8 * since(5)); // lastDeliveredSequenceId
        }
        _ => {
            begin(MESSAGES.iter().find(|(name, _)| name == class)?.1, out);
            message(fields, version, out);
        }
    }
    Some(written)
}

fn consumer_info(fields: Object<'_>, version: u8, out: &mut Vec<u8>) {
    begin(types::CONSUMER_INFO, out);
    fields.put_id(out);
    out.push(0); // browser
    fields.put_destination(out);
    out.put_i32(fields.number("prefetchSize") as i32);
    out.put_unset(5); // maximumPendingMessageLimit, dispatchAsync
    fields.put_text("selector", out);
    if version >= 10 {
        fields.put_text("clientId", out);
    }
    fields.put_text("subscriptionName", out);
    let priority = fields.number("priority").clamp(i8::MIN.into(), i8::MAX.into());
    out.extend(
        [fields.number("noLocal"), fields.number("exclusive"), 0, priority].map(|n| n as u8),
    );
    // brokerPath, additionalPredicate, three flags; networkConsumerPath
    out.put_unset(5 + usize::from(version >= 4));
}

/// The producer and the sequence in a `JMSMessageID` of ActiveMQ's form.
fn parts_of_id(id: &[u8]) -> Option<(EndpointId<'_>, i64)> {
    let mut parts = id.rsplitn(4, |byte| *byte == b':');
    let mut number = || str::from_utf8(parts.next()?).ok()?.parse().ok();
    let (sequence, value, session) = (number()?, number()?, number()?);
    Some((EndpointId { connection: Text(parts.next()?), session, value }, sequence))
}

fn message(fields: Object<'_>, version: u8, out: &mut Vec<u8>) {
    let destination = fields.destination();
    let names = ["messageId", "correlationId", "groupID", "type"].map(|name| fields.text(name));
    let (names, to) =
        (names.map(|n| n.map(Text::encode)), destination.map(|to| Text::encode(to.1)));
    let [id, correlation_id, group, subject] = names.each_ref().map(|n| n.as_deref().map(Text));
    let parts = id.and_then(|id| parts_of_id(id.0));
    let (producer, sequence) = parts.unwrap_or_default();
    let mut properties = Vec::new();
    values::write_map(&mut properties, fields.object("properties").map_or(&[], |all| all.0));
    let message = Message {
        destination: destination
            .zip(to.as_deref())
            .map(|((kind, _), name)| WireDestination { kind, name: Text(name) }),
        id: MessageId { text: id.filter(|_| parts.is_none()), producer, sequence, tag: 0 },
        fields: Fields {
            group,
            correlation_id,
            subject,
            persistent: fields.number("persistent") != 0,
            expiration: fields.number("expiration"),
            priority: fields.number("priority") as u8,
            timestamp: fields.number("timestamp"),
            ..Fields::default()
        },
        properties: Some(&properties),
        ..Message::default()
    };
    message.write(out, version);
}
