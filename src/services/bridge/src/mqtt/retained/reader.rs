//! Reads a server's retained messages on a separate connection.

use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_model::Batch;
use isthmus_mqtt::ReasonCode;
use isthmus_mqtt::codec::{
    Ack, AckKind, FiltersBuf, Packet, Properties, Qos, RetainHandling, Subscribe, Subscription,
    SubscriptionsBuf, Unsubscribe,
};
use isthmus_mqtt::convert::stored;
use isthmus_mqtt::convert::topic::swapped_text;

use crate::context::Context;
use crate::definition::MqttServer;
use crate::end::Failure;
use crate::mqtt::{Connection, Role};

/// The topics in one SUBSCRIBE.
const TOPICS_MAX: usize = 500;

/// By routing key.
type Found = BTreeMap<String, Arc<Batch>>;

struct Response {
    /// Why a subscription was refused.
    refusal: Option<ReasonCode>,
    /// The messages whose topic is the last filter.
    copies_of_last: usize,
}

pub(super) struct Reader {
    connection: Connection,
    packet_bytes_max: usize,
}

impl Reader {
    pub(super) async fn open(cx: &Context, server: &MqttServer) -> Result<Reader, Failure> {
        let (connection, terms) = Connection::open(cx, server, Role::Reader).await?;
        Ok(Reader { connection, packet_bytes_max: terms.packet_bytes_max as usize })
    }

    /// The matching messages, and whether the server has dropped some. Uses QoS 0, because Mosquitto
    /// drops QoS 1 messages beyond `max_queued_messages` however fast they are read.
    pub(super) async fn list(&mut self, filters: &[String]) -> Result<(Found, bool), Failure> {
        let mut found = Found::new();
        if let Some(reason) = self.read(filters, Qos::AtMostOnce, &mut found).await?.refusal {
            return Err(Failure::refused(format!("cannot subscribe: {reason}")));
        }
        let marker = found.keys().map(|key| swapped_text(key)).find(|it| !filters.contains(it));
        let Some(marker) = marker else { return Ok((found, false)) };
        // Once its socket and queue are full, Mosquitto 2.0.20 drops all further messages for a
        // SUBSCRIBE. So the list is complete if an additional last filter brings a second copy.
        let marked = [filters, &[marker]].concat();
        let response = self.read(&marked, Qos::AtMostOnce, &mut found).await?;
        Ok((found, response.refusal.is_none() && response.copies_of_last < 2))
    }

    /// The messages with these routing keys, as far as the server allows subscribing to them.
    pub(super) async fn get(&mut self, keys: &[String], qos: Qos) -> Result<Found, Failure> {
        let longest = keys.iter().map(String::len).max().unwrap_or(0);
        let mut found = Found::new();
        for keys in keys.chunks((self.packet_bytes_max / (longest + 16)).clamp(1, TOPICS_MAX)) {
            let topics: Vec<String> = keys.iter().map(|key| swapped_text(key)).collect();
            self.read(&topics, qos, &mut found).await?;
        }
        Ok(found)
    }

    async fn read(
        &mut self,
        filters: &[String],
        qos: Qos,
        found: &mut Found,
    ) -> Result<Response, Failure> {
        self.request(filters, qos)?;
        let connection = &mut self.connection;
        let (mut refusal, mut is_subscribed, mut may_have_more) = (None, false, false);
        let mut copies_of_last = 0;
        loop {
            let (mut due, mut is_pong, mut is_retained) = (None, false, false);
            let polled = connection.poll(|packet| {
                match packet {
                    Packet::Publish(publish) => {
                        due = (publish.qos != Qos::AtMostOnce).then_some(publish.packet_id);
                        if publish.retain {
                            is_retained = true;
                            copies_of_last +=
                                usize::from(filters.last().is_some_and(|it| it == publish.topic));
                            let message = stored::Message::published(&publish, publish.topic);
                            found.insert(swapped_text(publish.topic), stored::store(&message, ""));
                        }
                    }
                    Packet::SubAck(answer) => {
                        let mut reasons = answer.reasons.iter().copied().map(ReasonCode);
                        (refusal, is_subscribed) = (reasons.find(|it| it.is_error()), true);
                    }
                    Packet::PingResp => is_pong = is_subscribed,
                    _ => {}
                }
                Ok(())
            })?;
            if let Some(packet_id) = due {
                connection.send(&Packet::Ack(AckKind::PubAck, Ack::success(packet_id)))?;
            }
            if is_retained {
                may_have_more = true;
                connection.wire.note_progress();
            }
            // Nothing marks the last one, so the list ends with a round trip that brings none.
            if is_pong && !std::mem::take(&mut may_have_more) {
                return Ok(Response { refusal, copies_of_last });
            } else if is_pong {
                connection.wire.send_heartbeat();
            } else if polled.is_none() {
                connection.wire.check_progress()?;
                connection.wire.exchange(true).await?;
            }
        }
    }

    /// Unsubscribes at once: Mosquitto has queued the retained messages by then.
    fn request(&mut self, topics: &[String], qos: Qos) -> Result<(), Failure> {
        let (mut subscriptions, mut filters) = (SubscriptionsBuf::default(), FiltersBuf::default());
        for filter in topics {
            filters.push(filter)?;
            subscriptions.push(&Subscription {
                filter,
                qos,
                no_local: false,
                retain_as_published: false,
                retain_handling: RetainHandling::Send,
            })?;
        }
        let (subscriptions, filters) = (subscriptions.as_subscriptions(), filters.as_filters());
        let (connection, properties) = (&mut self.connection, Properties::NONE);
        connection.send(&Packet::Subscribe(Subscribe {
            packet_id: 1,
            properties,
            subscriptions,
        }))?;
        connection.send(&Packet::Unsubscribe(Unsubscribe { packet_id: 2, properties, filters }))?;
        connection.wire.send_heartbeat();
        connection.wire.note_progress();
        Ok(())
    }

    pub(super) async fn close(self) -> Result<(), Failure> {
        self.connection.close().await
    }
}
