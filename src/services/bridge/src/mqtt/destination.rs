//! Publishes to an MQTT broker.

use std::sync::Arc;
use std::time::Duration;

use isthmus_mqtt::ReasonCode;
use isthmus_mqtt::codec::{AckKind, Packet, Properties, PropertiesBuf, Property, Publish, Qos};
use isthmus_mqtt::convert::disallowed::is_disallowed;
use isthmus_mqtt::convert::properties::from_neutral;
use isthmus_mqtt::convert::topic::{is_topic_name, swapped_text};
use tokio::time::{Instant, sleep_until};

use super::aws_iot::{self, Quotas};
use super::{Connection, Role, Terms, qos0};
use crate::context::Context;
use crate::definition::MqttServer;
use crate::end::{Cause, Destination, Failure, Verdict, Work};
use crate::message::Message;
use crate::meter::State;
use crate::wire::longest_transfer;

struct MqttDestination {
    cx: Arc<Context>,
    server: MqttServer,
    connection: Connection,
    terms: Terms,
    /// Only at AWS IoT Core.
    quotas: Option<Quotas>,
    /// Whether the server has denied a topic on this connection.
    has_denied: bool,
    /// The routing key of the last message, if the server has accepted it on this connection.
    accepted_key: Option<String>,
}

pub(crate) async fn open(
    cx: &Arc<Context>,
    server: &MqttServer,
) -> Result<Box<dyn Destination>, Failure> {
    let (connection, terms) = Connection::open(cx, server, Role::Publisher).await?;
    if !terms.has_qos_1 {
        return Err(Failure::refused("the server has only QoS 0, so it cannot confirm messages"));
    }
    let (cx, server) = (Arc::clone(cx), server.clone());
    Ok(Box::new(MqttDestination {
        quotas: server.is_aws_iot().then(|| Quotas::new(Instant::now())),
        cx,
        server,
        connection,
        terms,
        has_denied: false,
        accepted_key: None,
    }))
}

fn verdict(reason: ReasonCode, message: &Message) -> Verdict {
    if !reason.is_error() {
        return Verdict::Accepted;
    }
    let text = format!("cannot publish to '{}': {reason}", swapped_text(&message.routing_key));
    match reason {
        ReasonCode::TOPIC_NAME_INVALID
        | ReasonCode::PACKET_TOO_LARGE
        | ReasonCode::PAYLOAD_FORMAT_INVALID => Verdict::Rejected(text),
        ReasonCode::QUOTA_EXCEEDED => Verdict::Retry(Failure::new(State::Full, text)),
        ReasonCode::NOT_AUTHORIZED => Verdict::Retry(Failure::refused(text)),
        _ => Verdict::Retry(Failure::temporary(text)),
    }
}

/// The name of a property with a disallowed character. Other servers accept it, so it is sent anyway.
fn disallowed_property(message: &Message) -> Option<String> {
    let properties = from_neutral(&message.properties);
    properties.as_properties().into_iter().find_map(|property| {
        let (name, text) = match property {
            Property::UserProperty(name, text) => (name, text),
            Property::ContentType(text) => ("content type", text),
            Property::ResponseTopic(text) => ("response topic", text),
            _ => return None,
        };
        (name.contains(is_disallowed) || text.contains(is_disallowed)).then(|| name.to_owned())
    })
}

impl MqttDestination {
    /// A denied topic must not block the others. If all may be denied, a bridge keeps its messages
    /// and leaves the decision to isolation. A move cannot wait for that, because it must drain.
    fn judge(&mut self, reason: ReasonCode, message: &Message) -> Verdict {
        let (verdict, key) = (verdict(reason, message), &message.routing_key);
        if verdict == Verdict::Accepted {
            self.accepted_key.get_or_insert_default().clone_from(key);
        }
        match verdict {
            Verdict::Retry(failure) if reason == ReasonCode::NOT_AUTHORIZED => {
                self.has_denied = true;
                let allows_others = self.accepted_key.take().is_some_and(|other| other != *key);
                match allows_others || self.cx.definition.migration.is_some() {
                    true => Verdict::Rejected(failure.text.to_string()),
                    false => Verdict::Retry(failure),
                }
            }
            verdict => verdict,
        }
    }

    /// Mosquitto 2.0.11 closes the connection after a denial, which must not count as an outage.
    async fn reconnect(&mut self) -> Result<(), Failure> {
        let opened = Connection::open(&self.cx, &self.server, Role::Publisher).await;
        (self.connection, self.terms) = opened.map_err(|it| it.caused_by(Cause::Outage))?;
        (self.has_denied, self.accepted_key) = (false, None);
        Ok(())
    }

    /// Appends a PUBLISH and returns its verdict so far, or says why the server would never take it.
    fn write(&mut self, message: &Message, packet_id: u16) -> Result<Verdict, String> {
        let (qos, packet_id, verdict) = match qos0::applies(&self.cx, message) {
            true => (Qos::AtMostOnce, 0, Verdict::Accepted),
            false => (Qos::AtLeastOnce, packet_id, Verdict::InDoubt),
        };
        let topic = swapped_text(&message.routing_key);
        if !is_topic_name(&message.routing_key) || topic.contains(is_disallowed) {
            return Err(format!("'{}' is not an MQTT topic name", topic.escape_debug()));
        }
        let properties =
            self.connection.version.has_properties().then(|| from_neutral(&message.properties));
        let properties = properties.as_ref().map_or(Properties::NONE, PropertiesBuf::as_properties);
        let publish = Publish {
            dup: false,
            qos,
            retain: message.retain && self.terms.retains,
            topic: &topic,
            packet_id,
            properties,
            payload: &message.body,
        };
        if self.quotas.is_some() {
            aws_iot::check(&publish)?;
        }
        let start = self.connection.wire.output.len();
        self.connection.send(&Packet::Publish(publish)).map_err(|error| error.to_string())?;
        let (bytes, max) = (self.connection.wire.output.len() - start, self.terms.packet_bytes_max);
        if bytes > max as usize {
            self.connection.wire.output.truncate(start);
            return Err(format!("its packet has {bytes} bytes, and the server accepts {max}"));
        }
        Ok(verdict)
    }

    /// Counts the packet that begins at `start` of the output against the quotas. Only the first of a
    /// batch waits for them. For a later one, this removes the packet and returns `None`. Otherwise it
    /// returns whether it has waited.
    async fn pace(&mut self, message: &Message, start: usize, is_first: bool) -> Option<bool> {
        let Some(quotas) = &mut self.quotas else { return Some(false) };
        let output = &mut self.connection.wire.output;
        let (bytes, now) = ((output.len() - start) as u32, Instant::now());
        let retained_key = message.retain.then_some(message.routing_key.as_str());
        let free_at = quotas.free_at(bytes, retained_key, now);
        if free_at > now && !is_first {
            output.truncate(start);
            return None;
        } else if free_at > now {
            sleep_until(free_at).await;
        }
        quotas.spend(bytes, retained_key, Instant::now());
        Some(free_at > now)
    }

    /// A message's packet id is its place in the batch, counted from 1.
    async fn publish(
        &mut self,
        batch: &[Message],
        verdicts: &mut [Verdict],
    ) -> Result<(), Failure> {
        let (mut next, mut end, mut in_flight) = (0, batch.len().min(u16::MAX.into()), 0);
        self.connection.wire.note_progress();
        let began = Instant::now();
        while next < end || in_flight > 0 {
            if next < end && in_flight < self.terms.receive_max {
                if batch[next].has_stale_ttl(began) {
                    end = next;
                    continue;
                }
                let start = self.connection.wire.output.len();
                let written = self.write(&batch[next], next as u16 + 1);
                if written.is_ok() {
                    match self.pace(&batch[next], start, next == 0).await {
                        None => {
                            end = next;
                            continue;
                        }
                        // The rest would go out late, and add to the burst of the next batch.
                        Some(true) => end = next + 1,
                        Some(false) => {}
                    }
                }
                verdicts[next] = written.unwrap_or_else(Verdict::Rejected);
                in_flight += u16::from(verdicts[next] == Verdict::InDoubt);
                next += 1;
                continue;
            }
            let answer = self.connection.poll(|packet| match packet {
                Packet::Ack(AckKind::PubAck, ack) => {
                    Ok(Some((usize::from(ack.packet_id).wrapping_sub(1), ack.reason)))
                }
                _ => Ok(None),
            });
            match answer? {
                Some(Some((at, reason))) if verdicts.get(at) == Some(&Verdict::InDoubt) => {
                    verdicts[at] = self.judge(reason, &batch[at]);
                    if matches!(verdicts[at], Verdict::Retry(_)) {
                        end = next;
                    }
                    in_flight -= 1;
                    self.cx.meter.note_confirmation();
                    self.connection.wire.note_progress();
                }
                Some(_) => {}
                None => {
                    self.connection.wire.check_progress()?;
                    self.connection.wire.exchange(true).await?;
                }
            }
        }
        // No reply was awaited for the messages with QoS 0.
        self.connection.wire.flush().await
    }
}

impl Destination for MqttDestination {
    fn send<'a>(&'a mut self, batch: &'a [Message], verdicts: &'a mut [Verdict]) -> Work<'a> {
        Box::pin(async move {
            self.connection.wire.transfer = longest_transfer(batch);
            let result = self.publish(batch, verdicts).await;
            self.connection.wire.transfer = Duration::ZERO;
            if self.has_denied {
                return self.reconnect().await;
            }
            // Without this, a message for which the server disconnects would be sent for ever.
            if let (Err(failure), true) = (&result, self.connection.was_packet_refused) {
                Verdict::blame(verdicts, failure);
            }
            if let (Err(failure), [only]) = (&result, batch)
                && self.connection.version.has_properties()
                && let Some(name) = disallowed_property(only)
            {
                let text = format!(
                    "{}; '{name}' has a line break or another character that MQTT servers may refuse",
                    failure.text
                );
                return Err(Failure::temporary(text).caused_by(Cause::Message));
            }
            result
        })
    }

    fn idle(&mut self) -> Work<'_> {
        Box::pin(async {
            loop {
                while self.connection.poll(|_| Ok(()))?.is_some() {}
                self.connection.wire.exchange(true).await?;
            }
        })
    }

    fn close(self: Box<Self>) -> Work<'static> {
        Box::pin(self.connection.close())
    }
}
