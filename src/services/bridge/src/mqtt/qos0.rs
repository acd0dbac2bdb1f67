//! A move keeps QoS 0, so that neither broker queues such a message for offline devices.

use isthmus_model::EncodingId;
use isthmus_mqtt::codec::Qos;
use isthmus_mqtt::convert::properties::from_neutral;
use isthmus_mqtt::convert::stored::{self, Head};

use crate::context::Context;
use crate::message::Message;

/// Whether it is a move's message that an MQTT client has published with QoS 0.
pub(crate) fn applies(cx: &Context, message: &Message) -> bool {
    let Some((EncodingId::MQTT, head)) = &message.head else { return false };
    cx.definition.migration.is_some()
        && cx.definition.input.subscribes()
        && Head::read(head).is_some_and(|head| head.qos == Qos::AtMostOnce)
}

/// Its MQTT head, with the headers that the bridge has added.
pub(crate) fn head(message: &Message) -> Vec<u8> {
    let properties = from_neutral(&message.properties);
    let (qos, retain, properties) = (Qos::AtMostOnce, message.retain, properties.as_properties());
    let empty = stored::Message { qos, retain, topic: "", properties, payload: &[] };
    let batch = stored::store(&empty, "");
    batch.head(&batch.records[0]).to_vec()
}
