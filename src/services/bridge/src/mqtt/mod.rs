//! Ends at MQTT brokers, usually with QoS 1. Packets and properties use the server's codec.

pub(crate) mod aws_iot;
pub(crate) mod destination;
pub(crate) mod qos0;
pub(crate) mod retained;
pub(crate) mod source;
pub(crate) mod statistics;
pub(crate) mod tap;

use std::time::Duration;

use bytes::Buf;
use isthmus_mqtt::codec::{
    Ack, AckKind, ConnAck, Connect, Disconnect, Packet, Properties, PropertiesBuf, Property,
    Sender, Version, frame,
};
use isthmus_mqtt::{Fault, ReasonCode, TooLong};
use tokio::time::{Instant, sleep_until};

use crate::context::Context;
use crate::definition::{MqttServer, Uri};
use crate::end::Failure;
use crate::message::OVERSIZED_BYTES_MAX;
use crate::wire::Wire;

const PINGREQ: [u8; 2] = [0xC0, 0];

/// What a packet may have beside its payload.
const PACKET_OVERHEAD_BYTES: u64 = 128 << 10;

/// MQTT 3.1.1 does not tell how many publishes may be unacknowledged. This is Mosquitto's limit.
const RECEIVE_MAX_BEFORE_5: u16 = 20;

/// What a connection is for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    /// Its session never expires, so that the server keeps messages while the bridge is away.
    Subscriber,
    /// Ends that session.
    Leaver,
    Publisher,
    /// Reads retained messages, beside the bridge's other connections.
    Reader,
}

/// What the server allows, by its CONNACK.
#[derive(Clone, Copy)]
struct Terms {
    has_session: bool,
    receive_max: u16,
    packet_bytes_max: u32,
    has_qos_1: bool,
    retains: bool,
    keep_alive_s: u16,
}

struct Connection {
    wire: Wire,
    version: Version,
    packet_bytes_max: u32,
    /// Whether the server has disconnected because of what a packet held.
    was_packet_refused: bool,
}

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Failure {
        Failure::temporary(format!("the server sent an invalid packet: {fault}"))
    }
}

impl From<TooLong> for Failure {
    fn from(error: TooLong) -> Failure {
        Failure::refused(error.to_string())
    }
}

impl Terms {
    fn read(connack: &ConnAck<'_>, version: Version, keep_alive_s: u16) -> Result<Terms, Failure> {
        let refusal = format!("the server refused the connection: {}", connack.reason);
        match connack.reason {
            ReasonCode::SUCCESS => {}
            ReasonCode::SERVER_UNAVAILABLE | ReasonCode::SERVER_BUSY => {
                return Err(Failure::temporary(refusal));
            }
            _ => return Err(Failure::refused(refusal)),
        }
        let mut terms = Terms {
            has_session: connack.session_present,
            receive_max: if version == Version::V5 { u16::MAX } else { RECEIVE_MAX_BEFORE_5 },
            packet_bytes_max: frame::PACKET_BYTES_MAX,
            has_qos_1: true,
            retains: true,
            keep_alive_s,
        };
        for property in connack.properties {
            match property {
                Property::ReceiveMaximum(max) => terms.receive_max = max.max(1),
                Property::MaximumPacketSize(max) => terms.packet_bytes_max = max,
                Property::MaximumQos(qos) => terms.has_qos_1 = qos > 0,
                Property::RetainAvailable(flag) => terms.retains = flag != 0,
                Property::ServerKeepAlive(s @ 1..) => terms.keep_alive_s = s.min(keep_alive_s),
                _ => {}
            }
        }
        Ok(terms)
    }
}

fn client_id(cx: &Context, server: &MqttServer, role: Role) -> String {
    let bytes_max = if server.is_aws_iot() { aws_iot::CLIENT_ID_BYTES_MAX } else { usize::MAX };
    let direction = if role == Role::Publisher { "out" } else { "in" };
    let mut client_id = server.client_id.clone().unwrap_or_else(|| {
        let usual = format!("isthmus-{}-{}-{direction}", cx.name, cx.vhost_mark);
        if usual.len() <= bytes_max { usual } else { format!("isthmus-{}-{direction}", cx.mark) }
    });
    let suffix = match role {
        Role::Reader => format!("-{:08x}", u32::from_le_bytes(cx.env().random())),
        // The same id would disconnect the running bridge.
        _ if cx.is_test => "-test".to_owned(),
        _ => String::new(),
    };
    client_id.truncate(client_id.floor_char_boundary(bytes_max - suffix.len()));
    client_id + &suffix
}

impl Connection {
    async fn open(
        cx: &Context,
        server: &MqttServer,
        role: Role,
    ) -> Result<(Connection, Terms), Failure> {
        let opening = cx.connect(&server.uris, |wire, uri| {
            Box::pin(Connection::log_in(cx, server, role, wire, uri))
        });
        if !server.is_aws_iot() {
            return opening.await;
        }
        let end = usize::from(role == Role::Publisher);
        let last = cx.meter.iot_connected_at.lock()[end];
        if let Some(last) = last {
            sleep_until(last + aws_iot::CONNECT_INTERVAL).await;
        }
        let opened = opening.await;
        cx.meter.iot_connected_at.lock()[end] = Some(Instant::now());
        let (connection, mut terms) = opened?;
        terms.receive_max = terms.receive_max.min(aws_iot::IN_FLIGHT_MAX);
        terms.packet_bytes_max = terms.packet_bytes_max.min(aws_iot::PACKET_BYTES_MAX);
        Ok((connection, terms))
    }

    async fn log_in(
        cx: &Context,
        server: &MqttServer,
        role: Role,
        wire: Wire,
        uri: &Uri,
    ) -> Result<(Connection, Terms), Failure> {
        let (client_id, keep_alive_s) = (client_id(cx, server, role), aws_iot::keep_alive_s(uri));
        let (version, lasts) = (server.version, role == Role::Subscriber && !cx.is_test);
        // No Maximum Packet Size is announced: the server would silently drop larger messages.
        let mut properties = PropertiesBuf::new();
        if lasts && version.has_properties() {
            properties.push(Property::SessionExpiryInterval(u32::MAX))?;
            properties.push(Property::ReceiveMaximum(cx.definition.prefetch))?;
        } else if role == Role::Reader && version.has_properties() {
            properties.push(Property::ReceiveMaximum(u16::MAX))?;
        }
        let packet_bytes_max = (cx.shared.message_bytes_max.max(OVERSIZED_BYTES_MAX)
            + PACKET_OVERHEAD_BYTES)
            .min(frame::PACKET_BYTES_MAX.into()) as u32;
        let mut this = Connection { wire, version, packet_bytes_max, was_packet_refused: false };
        let password = cx.reveal(uri.password.as_ref(), uri)?;
        this.send(&Packet::Connect(Connect {
            version,
            clean_start: !lasts,
            keep_alive_s,
            properties: properties.as_properties(),
            client_id: &client_id,
            will: None,
            user_name: uri.user.as_deref(),
            password: password.as_deref().map(str::as_bytes),
        }))?;
        loop {
            this.wire.exchange(true).await?;
            if this.wire.input.starts_with(&[0x20, 2, 0, 1]) {
                return Err(Failure::refused(format!(
                    "the server does not speak {}; set the end's version",
                    version.as_str()
                )));
            }
            let terms = this.poll(|packet| match packet {
                Packet::ConnAck(connack) => Terms::read(&connack, version, keep_alive_s),
                _ => Err(Failure::temporary("the server did not begin with CONNACK")),
            });
            if let Some(terms) = terms? {
                this.wire.has_pings = true;
                this.wire.keep_alive(&PINGREQ, Duration::from_secs(terms.keep_alive_s.into()));
                crate::migration::itself::refuse(cx, &client_id).await?;
                return Ok((this, terms));
            }
        }
    }

    fn send(&mut self, packet: &Packet<'_>) -> Result<(), TooLong> {
        packet.write(self.version, &mut self.wire.output)
    }

    /// Hands the next packet to `read`, if one has arrived. DISCONNECT is a failure.
    fn poll<T>(
        &mut self,
        read: impl FnOnce(Packet<'_>) -> Result<T, Failure>,
    ) -> Result<Option<T>, Failure> {
        let Some(frame) = frame::next(&self.wire.input, self.packet_bytes_max)? else {
            return Ok(None);
        };
        let len = frame.wire_len();
        let packet = match (frame.kind(), frame.body) {
            // Servers refuse with codes that a PUBACK must not have, as Mosquitto does with 0x95.
            (frame::Kind::PubAck, &[high, low, code @ 0x80..=0xFF, ..]) => {
                let ack = Ack::success(u16::from_be_bytes([high, low]));
                Packet::Ack(AckKind::PubAck, Ack { reason: ReasonCode(code), ..ack })
            }
            _ => Packet::read(&frame, self.version, Sender::Server)?,
        };
        let result = match packet {
            Packet::Disconnect(Disconnect { reason, .. }) => {
                self.was_packet_refused = matches!(
                    reason,
                    ReasonCode::MALFORMED_PACKET
                        | ReasonCode::TOPIC_NAME_INVALID
                        | ReasonCode::PACKET_TOO_LARGE
                        | ReasonCode::PAYLOAD_FORMAT_INVALID
                );
                Err(Failure::temporary(format!("the server disconnected: {reason}")))
            }
            packet => read(packet),
        };
        self.wire.input.advance(len);
        result.map(Some)
    }

    /// Reads on until the server closes: a socket that is closed with unread input is reset, and the
    /// server may then miss the last acknowledgements.
    async fn close(mut self) -> Result<(), Failure> {
        self.send(&Packet::Disconnect(Disconnect {
            reason: ReasonCode::SUCCESS,
            properties: Properties::NONE,
        }))?;
        self.wire.flush().await?;
        while self.wire.exchange(true).await.is_ok() {
            self.wire.input.clear();
        }
        Ok(())
    }
}
