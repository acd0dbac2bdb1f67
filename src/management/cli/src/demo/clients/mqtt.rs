//! An MQTT 5.0 client with QoS 1.

use bytes::Bytes;
use isthmus_mqtt::ReasonCode;
use isthmus_mqtt::codec::{
    Ack, AckKind, Connect, Disconnect, Packet, Properties, PropertiesBuf, Property, Publish, Qos,
    RetainHandling, Sender, Subscribe, Subscription, SubscriptionsBuf, Version, frame,
};

use super::wire::{FRAME_BYTES_MAX, Wire};
use super::{App, CONTENT_TYPE, Client, Message, Outcome, PREFETCH, Site};
use crate::demo::company::VHOST;

const PINGREQ: &[u8] = &[0xC0, 0];
const KEEP_ALIVE_S: u16 = 60;
const SESSION_EXPIRY_S: u32 = 3600;

pub(crate) struct Mqtt {
    wire: Wire,
    /// Of the message that was received last.
    packet_id: u16,
}

fn parse(bytes: &[u8]) -> Outcome<Packet<'_>> {
    let frame = frame::next(bytes, FRAME_BYTES_MAX)?.ok_or("incomplete packet")?;
    match Packet::read(&frame, Version::V5, Sender::Server)? {
        Packet::Disconnect(Disconnect { reason, .. }) => {
            Err(format!("the broker disconnected: {reason}").into())
        }
        packet => Ok(packet),
    }
}

impl Mqtt {
    fn send(&mut self, packet: &Packet<'_>) -> Outcome {
        Ok(packet.write(Version::V5, &mut self.wire.output)?)
    }

    async fn next(&mut self) -> Outcome<Bytes> {
        self.wire
            .read(|input| Ok(frame::next(input, FRAME_BYTES_MAX)?.map(|frame| frame.wire_len())))
            .await
    }

    /// Waits for the reply to the last packet, and acknowledges the messages that arrive before it.
    async fn expect_reply(&mut self) -> Outcome {
        loop {
            let bytes = self.next().await?;
            let reason = match parse(&bytes)? {
                Packet::ConnAck(connack) => connack.reason,
                Packet::Ack(_, ack) => ack.reason,
                Packet::SubAck(suback) => ReasonCode(suback.reasons.first().copied().unwrap_or(0)),
                Packet::Publish(publish) => {
                    self.packet_id = publish.packet_id;
                    self.settle(true).await?;
                    continue;
                }
                _ => continue,
            };
            return if reason.is_error() { Err(reason.to_string().into()) } else { Ok(()) };
        }
    }
}

impl Client for Mqtt {
    /// A sensor has a persistent session, in which it subscribes to its commands.
    async fn connect(site: &Site, app: &App) -> Outcome<Self> {
        let mut this = Mqtt { wire: Wire::connect(site, app).await?, packet_id: 0 };
        let is_sensor = !app.is_consumer();
        let mut properties = PropertiesBuf::new();
        properties.push(Property::ReceiveMaximum(PREFETCH))?;
        if is_sensor {
            properties.push(Property::SessionExpiryInterval(SESSION_EXPIRY_S))?;
        }
        this.send(&Packet::Connect(Connect {
            version: Version::V5,
            clean_start: !is_sensor,
            keep_alive_s: KEEP_ALIVE_S,
            properties: properties.as_properties(),
            client_id: &app.name,
            will: None,
            user_name: Some(&format!("{VHOST}:{}", app.protocol.user())),
            password: Some(site.password.as_bytes()),
        }))?;
        this.expect_reply().await?;
        this.wire.heartbeat = PINGREQ;
        let commands = format!("commands/{}/#", app.name);
        let mut subscriptions = SubscriptionsBuf::default();
        subscriptions.push(&Subscription {
            filter: if is_sensor { &commands } else { &app.address },
            qos: Qos::AtLeastOnce,
            no_local: false,
            retain_as_published: false,
            retain_handling: RetainHandling::Send,
        })?;
        this.send(&Packet::Subscribe(Subscribe {
            packet_id: 1,
            properties: Properties::NONE,
            subscriptions: subscriptions.as_subscriptions(),
        }))?;
        this.expect_reply().await?;
        Ok(this)
    }

    async fn publish(&mut self, topic: &str, message: &Message) -> Outcome {
        let mut properties = PropertiesBuf::new();
        properties.push(Property::ContentType(CONTENT_TYPE))?;
        properties.push(Property::UserProperty(message.header.0, &message.header.1))?;
        self.send(&Packet::Publish(Publish {
            dup: false,
            qos: Qos::AtLeastOnce,
            retain: true,
            topic,
            packet_id: 1,
            properties: properties.as_properties(),
            payload: message.body.to_string().as_bytes(),
        }))?;
        self.expect_reply().await
    }

    async fn receive(&mut self) -> Outcome<Vec<u8>> {
        loop {
            let bytes = self.next().await?;
            if let Packet::Publish(publish) = parse(&bytes)? {
                self.packet_id = publish.packet_id;
                return Ok(publish.payload.to_vec());
            }
        }
    }

    async fn settle(&mut self, is_accepted: bool) -> Outcome {
        // A message with QoS 0 has no packet id.
        if self.packet_id == 0 {
            return Ok(());
        }
        let reason =
            if is_accepted { ReasonCode::SUCCESS } else { ReasonCode::PAYLOAD_FORMAT_INVALID };
        self.send(&Packet::Ack(AckKind::PubAck, Ack { reason, ..Ack::success(self.packet_id) }))
    }

    async fn close(mut self) {
        let goodbye = Disconnect { reason: ReasonCode::SUCCESS, properties: Properties::NONE };
        if self.send(&Packet::Disconnect(goodbye)).is_ok() {
            self.wire.close().await;
        }
    }
}
