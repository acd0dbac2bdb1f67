//! Consecutive messages of a batch mostly differ only in their payloads, and in properties that are
//! passed on as they came. The beginning of the first PUBLISH is then copied for the others, and
//! they are tracked as one run.

use isthmus_contract::Delivery;
use isthmus_model::mqtt::Reserved;
use isthmus_model::{Batch, EncodingId, NO_TTL, Record, RecordFlags};

use super::MqttSession;
use super::filters::{Arrival, Grants};
use super::lanes::Lane;
use super::outgoing::left_ms;
use super::packet_ids::{Held, in_a_row, of_sequence};
use crate::codec::publish::{Outgoing, Template, TopicName};
use crate::codec::{Properties, Qos, Shapes};
use crate::convert::disallowed::suits_every_client;
use crate::convert::stored::Head;

/// Shorter runs are written message by message, which costs no more than comparing them and
/// preparing a template.
const LEN_MIN: u32 = 3;

/// How many messages come next, and are dealt with or not.
pub(super) enum Next {
    /// They are delivered.
    Delivered(u32),
    /// They are to be delivered one by one.
    Single(u32),
}

impl MqttSession {
    /// Delivers what comes in `delivery` from `offset` on, as far as it is alike. Nothing waits that
    /// comes before it.
    pub(super) fn deliver_neighbours(&mut self, delivery: &Delivery, offset: u32) -> Next {
        let batch = &*delivery.batch;
        let (from, end) = (delivery.record + offset, delivery.record + delivery.len);
        let records = batch.records.get(from as usize..end as usize).unwrap_or_default();
        let Some((first, rest)) = records.split_first() else { return Next::Single(1) };
        let alike =
            1 + rest.iter().take_while(|other| are_alike(batch, first, other)).count() as u32;
        let delivered = if alike < LEN_MIN {
            None
        } else {
            self.deliver_all(delivery, offset, &records[..alike as usize])
        };
        delivered.map_or(Next::Single(alike), Next::Delivered)
    }

    /// Delivers the first of `records`, which are alike and in `delivery` from `offset` on; returns
    /// how many. `None` if they have something that is looked at one by one.
    fn deliver_all(&mut self, delivery: &Delivery, offset: u32, records: &[Record]) -> Option<u32> {
        let lane = Lane::from_number(delivery.consumer.0)?;
        let (batch, first) = (&*delivery.batch, records.first()?);
        let key = batch.routing_key(first);
        if delivery.annotations.is_some()
            || delivery.redelivered
            || self.assigned_aliases.is_enabled()
            || !suits_every_client(key)
            || Reserved::of_key(key).is_some()
        {
            return None;
        }
        let grants = self.subscriptions.filters.granted(lane, key, Arrival::Routed)?;
        let Grants::One(granted) = grants else { return None };
        let attributes = self.acceptable_attributes(delivery, first);
        let properties = attributes.properties();
        let qos = attributes.qos().min(granted.qos);
        let lane_qos = if lane.is_acknowledged() { Qos::AtLeastOnce } else { Qos::AtMostOnce };
        if qos != lane_qos || first.ttl_ms != NO_TTL || left_ms(first, properties, 0).is_some() {
            return None;
        }
        // Those of MQTT are copied from each message; converted ones are the same for all.
        let is_mqtt = batch.encoding == EncodingId::MQTT;
        let template = Template::of(&Outgoing {
            version: self.peer.version,
            dup: false,
            qos,
            retain: granted.retain_as_published && first.flags.has(RecordFlags::RETAIN),
            topic: TopicName::RoutingKey(key.as_bytes()),
            packet_id: 0,
            expiry_left_s: None,
            subscription_ids: granted.id.as_slice(),
            properties: if is_mqtt { Properties::NONE } else { properties },
            chunk: &batch.chunk,
            payload: first.body,
        })?;
        let sequence = delivery.first + u64::from(offset);
        let (len_max, id) = match qos {
            Qos::AtMostOnce => (records.len() as u32, 0),
            _ => {
                let len = (records.len() as u32).min(self.quota()).min(in_a_row(lane, sequence));
                (len, of_sequence(lane, sequence))
            }
        };
        if len_max == 0 || qos != Qos::AtMostOnce && !self.flights.are_free(id, len_max as u16) {
            return None;
        }
        let mut shapes = Shapes::default();
        let (max, mut len) = (self.peer.packet_max, 0);
        for record in &records[..len_max as usize] {
            let own = match is_mqtt {
                true => {
                    Head::read_like(batch.head(record), &mut shapes).map(|head| head.properties)
                }
                false => Some(Properties::NONE),
            };
            let own = own.filter(|own| self.are_plain(*own));
            let id = if qos == Qos::AtMostOnce { 0 } else { id + len as u16 };
            let write =
                |own| template.write(&mut self.outbox, id, own, &batch.chunk, record.body, max);
            if !own.is_some_and(write) {
                break;
            }
            len += 1;
        }
        if len == 0 {
            return None;
        }
        if qos != Qos::AtMostOnce {
            let held = Held { queue: delivery.queue, sequence, epoch: delivery.epoch };
            self.flights.begin_all(id, held, len as u16);
        }
        Some(len)
    }
}

/// Whether two records of `batch` differ in their bodies alone, or also in MQTT's properties.
fn are_alike(batch: &Batch, one: &Record, other: &Record) -> bool {
    let chunk = &batch.chunk;
    let (head, others) = (one.head.of(chunk), other.head.of(chunk));
    // The first byte of MQTT's head has QoS and RETAIN.
    let is_mqtt = batch.encoding == EncodingId::MQTT;
    one.routing_key.has_same_bytes(other.routing_key, chunk)
        && if is_mqtt { head.first() == others.first() } else { head == others }
        && (one.flags, one.ttl_ms) == (other.flags, other.ttl_ms)
}
