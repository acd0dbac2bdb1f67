//! Encodes a batch once for many receivers. A PUBLISH without anything specific to a client is the
//! same for every client with the same version and QoS, except for the packet identifier of QoS 1.
//! With QoS 0 every outbox refers to the same bytes; with QoS 1 they are copied, and each copy gets
//! its identifier.

use std::sync::Arc;

use isthmus_contract::{Delivery, Outbox};
use isthmus_model::{Batch, Form};

use super::MqttSession;
use super::lanes::Lane;
use super::outgoing::left_ms;
use super::packet_ids::{Held, of_sequence};
use crate::codec::publish::{Outgoing, TopicName, set_packet_id};
use crate::codec::{Qos, Version};
use crate::convert::disallowed::suits_every_client;

/// From this many references on a batch probably has several receivers: its own delivery and queue
/// hold one each, and so do those of others.
const REFERENCES_MIN: usize = 5;

/// Which form of a batch is for a version and a QoS: 3.1 and 3.1.1 have the same PUBLISH.
fn form_of(version: Version, qos: Qos) -> Option<usize> {
    let version = usize::from(version == Version::V5);
    match qos {
        Qos::AtMostOnce => Some(version),
        Qos::AtLeastOnce => Some(2 + version),
        Qos::ExactlyOnce => None,
    }
}

impl MqttSession {
    /// Delivers `delivery` as others get it; false if it has something of its own, and is to be
    /// delivered message by message.
    pub(super) fn deliver_encoded_once(&mut self, delivery: &Delivery) -> bool {
        let Some(lane) = Lane::from_number(delivery.consumer.0) else { return false };
        if delivery.annotations.is_some()
            || !self.waiting.is_empty()
            || self.has_claims_to_send()
            || self.assigned_aliases.is_enabled()
        {
            return false;
        }
        let Some(qos) = self.subscriptions.filters.tell_only(lane) else { return false };
        // A QoS 0 subscription in a durable lane settles each message.
        if lane.is_acknowledged() && qos == Qos::AtMostOnce {
            return false;
        }
        let Some(number) = form_of(self.peer.version, qos) else { return false };
        let batch = &delivery.batch;
        let form = match batch.forms.get(number) {
            Some(form) => form,
            None if has_many_receivers(batch) && is_of_small(batch) => {
                batch.forms.get_or_make(number, || self.form(delivery, qos))
            }
            None => None,
        };
        let Some(form) = form.filter(|form| form.largest() <= self.peer.packet_max) else {
            return false;
        };
        let Some(span) = form.span(delivery.record, delivery.len) else { return false };
        if qos == Qos::AtMostOnce {
            self.outbox.push_slice(form.bytes(), span);
            return true;
        }
        self.deliver_form(lane, delivery, form)
    }

    /// Delivers what a form of QoS 1 has of `delivery`; false if not all of it may be sent now.
    fn deliver_form(&mut self, lane: Lane, delivery: &Delivery, form: &Form) -> bool {
        let first = of_sequence(lane, delivery.first);
        let Ok(len) = u16::try_from(delivery.len) else { return false };
        // Where the lane's identifiers begin anew, they are no run.
        let last = of_sequence(lane, delivery.first + u64::from(len.saturating_sub(1)));
        if delivery.redelivered
            || len == 0
            || first.checked_add(len - 1) != Some(last)
            || u32::from(len) > self.quota()
            || !self.flights.are_free(first, len)
        {
            return false;
        }
        for (message, id) in form.messages(delivery.record, delivery.len).zip(first..=last) {
            let buf = self.outbox.buf();
            let at = buf.len();
            buf.extend_from_slice(message);
            set_packet_id(&mut buf[at..], id);
        }
        let &Delivery { queue, first: sequence, epoch, .. } = delivery;
        self.flights.begin_all(first, Held { queue, sequence, epoch }, len);
        true
    }

    /// All messages of a batch with `qos`, 0 or 1; `None` if some would have to be told to each
    /// client for itself, or have another QoS.
    fn form(&self, delivery: &Delivery, qos: Qos) -> Option<Form> {
        let batch = &delivery.batch;
        let mut bytes = Vec::with_capacity(batch.chunk.len() + 4 * batch.records.len());
        let mut ends = Vec::with_capacity(batch.records.len());
        for record in &batch.records {
            let key = batch.routing_key(record);
            // Filters with a wildcard in front do not match these.
            if key.starts_with('$') {
                return None;
            }
            let attributes = self.attributes(delivery, record);
            let properties = attributes.properties();
            // Each subscriber changes or discards these.
            if !suits_every_client(key) || !self.are_plain(properties) {
                return None;
            }
            // What is left of its life depends on how long it has waited where.
            if attributes.qos() < qos || left_ms(record, properties, 0).is_some() {
                return None;
            }
            let outgoing = Outgoing {
                version: self.peer.version,
                dup: false,
                qos,
                retain: false,
                topic: TopicName::RoutingKey(key.as_bytes()),
                packet_id: 0,
                expiry_left_s: None,
                subscription_ids: &[],
                properties,
                chunk: &batch.chunk,
                payload: record.body,
            };
            outgoing.write_whole(&mut bytes);
            ends.push(u32::try_from(bytes.len()).ok()?);
        }
        Some(Form::new(bytes.into(), ends))
    }
}

/// Whether a batch probably goes to many clients, so that encoding it once saves time.
///
/// The queues deliver one by one, and none knows how many others have the batch, so this is a guess
/// from the number of references. A wrong one costs some time and changes nothing that is sent.
/// A right one, with 100 receivers of 16-byte messages on two cores, raises the rate from 8 to 20
/// million messages a second with QoS 0, and from 2.5 to 9 million with QoS 1.
fn has_many_receivers(batch: &Arc<Batch>) -> bool {
    Arc::strong_count(batch) >= REFERENCES_MIN
}

/// Whether its messages would be copied anyhow.
fn is_of_small(batch: &Batch) -> bool {
    batch.chunk.len() / batch.records.len().max(1) < Outbox::COPY_MAX_BYTES
}
