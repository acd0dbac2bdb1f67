//! Sends the messages of a [replay](super::replays).

use bytes::Bytes;
use isthmus_contract::Delivery;
use isthmus_model::stream::{OFFSET, Offset, offset_of};
use isthmus_model::{ConsumerId, Outcome, Record, RecordFlags, Span};

use super::MqttSession;
use super::notes::Options;
use super::packet_ids::{Held, Step};
use crate::codec::publish::Outgoing;
use crate::codec::{Properties, PropertiesBuf, Property, Qos, Version};
use crate::convert::properties::TYPE_OF;
use crate::convert::topic::{is_topic_name, swapped_text};

/// The user property that has the topic which a replayed message was published to.
const TOPIC: &str = "x-stream-topic";

/// The user property of the empty message that follows the last one of a closed shard.
const END: &str = "x-stream-end";

/// A message's own properties, with its offset and topic in place of any that it has.
fn with_position(own: Properties<'_>, offset: Offset, key: Option<&str>) -> PropertiesBuf {
    let is_replaced = |property: &Property<'_>| {
        matches!(property, Property::UserProperty(name, _)
            if [OFFSET, TOPIC].contains(&name.strip_prefix(TYPE_OF).unwrap_or(name)))
    };
    let (offset, topic) = (offset.to_string(), key.map(swapped_text));
    let mut properties = PropertiesBuf::new();
    // None of them is too long: they were read from a packet, or checked as a topic.
    let mut add = |property: Property<'_>| {
        let _ = properties.push(property);
    };
    own.iter().filter(|property| !is_replaced(property)).for_each(&mut add);
    add(Property::UserProperty(OFFSET, &offset));
    if let Some(topic) = &topic {
        add(Property::UserProperty(TOPIC, topic));
    }
    properties
}

impl MqttSession {
    /// Sends the end marker of a closed shard. MQTT cannot cancel one subscription, and after a
    /// disconnect, a client that subscribes on each connect would replay the shard forever.
    pub(super) fn shard_ended(&mut self, consumer: ConsumerId) {
        self.subscriptions.replays.suspend(consumer);
        let Some(replay) = self.subscriptions.replays.get(consumer) else { return };
        // The shortest topic that matches the filter [MQTT-3.3.2-3].
        let topic = replay.filter.trim_end_matches("/#").replace('+', "");
        let (topic, id) = (swapped_text(&topic), replay.options.id);
        let mut properties = PropertiesBuf::new();
        if self.version() == Version::V5 {
            let _ = properties.push(Property::UserProperty(END, "true"));
        }
        let outgoing = Outgoing {
            version: self.version(),
            dup: false,
            qos: Qos::AtMostOnce,
            retain: false,
            topic: self.assigned_aliases.name(&topic),
            packet_id: 0,
            expiry_left_s: None,
            subscription_ids: id.as_slice(),
            properties: properties.as_properties(),
            chunk: &Bytes::new(),
            payload: Span::default(),
        };
        self.write(outgoing, &topic);
    }

    /// Delivers one message of a stream, whose routing key is `key`; false if it must wait.
    ///
    /// It has the QoS of the subscription, since a stream stores all messages alike, and it does not
    /// expire. Its topic matches the subscription's filter [MQTT-3.3.2-3].
    pub(super) fn deliver_replayed(
        &mut self,
        delivery: &Delivery,
        record: &Record,
        held: Held,
        key: &str,
    ) -> bool {
        // After an UNSUBSCRIBE there is nothing to settle.
        let Some(replay) = self.subscriptions.replays.get(delivery.consumer) else { return true };
        let Options { qos, retain_as_published, id, .. } = replay.options;
        let key = is_topic_name(key).then(|| self.acceptable(key));
        let (source, key) = (&replay.source, key.as_deref());
        let topic = match key.filter(|_| source.topics.is_some()) {
            Some(key) => format!("{}.{key}", source.key),
            None => source.key.to_string(),
        };
        let Some(packet_id) = self.packet_id(None, qos, held.sequence, 0) else { return false };
        let properties = (self.version() == Version::V5).then(|| {
            let own = self.acceptable_attributes(delivery, record);
            with_position(own.properties(), offset_of(held.sequence), key)
        });
        let outgoing = Outgoing {
            version: self.version(),
            dup: false,
            qos,
            retain: retain_as_published && record.flags.has(RecordFlags::RETAIN),
            topic: self.assigned_aliases.name(&topic),
            packet_id,
            expiry_left_s: None,
            subscription_ids: id.as_slice(),
            properties: properties.as_ref().map_or(Properties::NONE, PropertiesBuf::as_properties),
            chunk: &delivery.batch.chunk,
            payload: record.body,
        };
        if self.write(outgoing, &topic) && qos != Qos::AtMostOnce {
            self.flights.begin(packet_id, Step::Published(held), true);
        } else {
            self.settle(held, 1, Outcome::Accept);
        }
        true
    }
}
