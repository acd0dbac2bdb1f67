//! A move keeps QoS 0, so that neither broker queues such a message for offline devices.

use isthmus_model::EncodingId;
use isthmus_mqtt::codec::Qos;
use isthmus_mqtt::convert::properties::from_neutral;
use isthmus_mqtt::convert::stored::{self, Head};

use crate::context::Context;
use crate::message::Message;

fn qos(message: &Message) -> Option<Qos> {
    let (_, head) = message.head.as_ref().filter(|(id, _)| *id == EncodingId::MQTT)?;
    Some(Head::read(head)?.qos)
}

/// Whether it is an MQTT message of a topic's move. Those of every QoS are stored as MQTT, because
/// each change of encoding would start a new batch.
pub(crate) fn is_native(cx: &Context, message: &Message) -> bool {
    cx.definition.migration.is_some() && cx.definition.input.subscribes() && qos(message).is_some()
}

/// Whether it is such a message with QoS 0.
pub(crate) fn applies(cx: &Context, message: &Message) -> bool {
    is_native(cx, message) && qos(message) == Some(Qos::AtMostOnce)
}

/// Its MQTT head, with the headers that the bridge has added.
pub(crate) fn head(message: &Message) -> Vec<u8> {
    let properties = from_neutral(&message.properties);
    let qos = qos(message).unwrap_or(Qos::AtLeastOnce);
    let (retain, properties) = (message.retain, properties.as_properties());
    let empty = stored::Message { qos, retain, topic: "", properties, payload: &[] };
    let batch = stored::store(&empty, "");
    batch.head(&batch.records[0]).to_vec()
}
