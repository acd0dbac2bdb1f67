//! Imported messages are stored as if an MQTT client had published them here.

use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use isthmus_api::mqtt_import::ImportedMessage;
use isthmus_model::federation::Relay;
use isthmus_model::internal::Internal;
use isthmus_model::mqtt::Reserved;
use isthmus_model::{
    Annotations, Batch, BatchAnnotations, BatchBuilder, EncodingId, PublishRefusal, RecordFlags,
    RecordOptions,
};
use isthmus_mqtt::codec::{Properties, PropertiesBuf, Property, Qos};
use isthmus_mqtt::convert::stored;
use isthmus_mqtt::convert::topic::{is_topic_name, swapped_text};

use crate::supervisor::Shared;

/// A valid message.
pub(super) struct Decoded<'a> {
    pub(super) topic: &'a str,
    pub(super) payload: Vec<u8>,
    pub(super) properties: PropertiesBuf,
    pub(super) qos: Qos,
    pub(super) retain: bool,
    pub(super) has_expired: bool,
}

impl<'a> Decoded<'a> {
    pub(super) fn new(message: &'a ImportedMessage, shared: &Shared) -> Result<Self, String> {
        let topic = message.topic.as_str();
        if !is_topic_name(&swapped_text(topic)) || Reserved::of_topic(topic).is_some() {
            return Err("its topic is invalid or reserved".into());
        }
        let decode = |text: &str| BASE64_STANDARD.decode(text).map_err(|_| "invalid Base64");
        let payload = decode(message.payload.as_ref().ok_or("it is too large for an import")?)?;
        if payload.len() as u64 > shared.message_bytes_max {
            return Err("it exceeds limits.message_bytes_max".into());
        }
        let encoded = decode(&message.properties)?;
        let given = Properties::of_publish(&encoded).map_err(|fault| fault.to_string())?;
        let left_s = message.expires_at.map(|at| at.saturating_sub(shared.env.now_ms() / 1000));
        let expiry = left_s.map(|s| Property::MessageExpiryInterval(s.min(u32::MAX.into()) as u32));
        let is_forwarded = |property: &Property<'_>| {
            use Property::{MessageExpiryInterval, SubscriptionIdentifier, TopicAlias};
            !matches!(
                property,
                MessageExpiryInterval(_) | SubscriptionIdentifier(_) | TopicAlias(_)
            )
        };
        let mut properties = PropertiesBuf::new();
        for property in given.iter().filter(is_forwarded).chain(expiry) {
            properties.push(property).map_err(|error| error.to_string())?;
        }
        let (qos, retain) = (Qos::from_bits(message.qos).ok_or("invalid QoS")?, message.retain);
        Ok(Decoded { topic, payload, properties, qos, retain, has_expired: left_s == Some(0) })
    }

    pub(super) fn view(&self) -> stored::Message<'_> {
        let Decoded { topic, qos, retain, .. } = *self;
        let properties = self.properties.as_properties();
        stored::Message { topic, qos, retain, properties, payload: &self.payload }
    }
}

/// A batch that goes only to `queue`, or else is routed and retained by `exchange`.
pub(super) fn batch(exchange: &str, queue: Option<Arc<str>>, all: &[Decoded<'_>]) -> Arc<Batch> {
    let is_session = queue.as_deref().and_then(Internal::of_name).is_some_and(Internal::is_mqtt);
    let mut batch = BatchBuilder::new(EncodingId::MQTT);
    for message in all {
        let one = stored::store(&message.view(), exchange);
        let record = &one.records[0];
        // With QoS 0 too, or an offline session would discard it.
        let queued = RecordFlags::DURABLE.with(RecordFlags::MANDATORY);
        let flags = match queue {
            // A bridge passes the flag on.
            Some(_) if message.retain && !is_session => queued.with(RecordFlags::RETAIN),
            Some(_) => queued,
            None if message.retain => record.flags.with(RecordFlags::RETAIN),
            None => record.flags,
        };
        let address = batch.address(exchange, one.routing_key(record));
        let options = RecordOptions { ttl_ms: record.ttl_ms, priority: 0, flags };
        batch.add(address, one.head(record), &message.payload, options);
    }
    let marks = queue.map(|queue| {
        let recalled = Arc::new(Annotations { recalled: true, ..Annotations::default() });
        let each = all.iter().map(|message| message.retain.then(|| Arc::clone(&recalled)));
        BatchAnnotations::relayed(Relay::MeshQueue(queue), None, each.collect())
    });
    Arc::new(Batch { marks: marks.unwrap_or_default(), ..batch.finish() })
}

pub(super) fn explain(refusal: PublishRefusal) -> &'static str {
    match refusal {
        PublishRefusal::Full | PublishRefusal::Duplicate => {
            "a queue is full, or the limit of retained messages is reached"
        }
        PublishRefusal::TooLarge => "it is too large for a queue",
        PublishRefusal::Unroutable => "its queue was deleted",
        PublishRefusal::NoExchange
        | PublishRefusal::InternalExchange
        | PublishRefusal::Forbidden => "the exchange in mqtt.exchange is missing or internal",
    }
}
