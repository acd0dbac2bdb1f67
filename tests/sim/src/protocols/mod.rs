//! Clients that use real protocols with the production sessions.
//!
//! A simulated node serves them as the server does: [`Broker::serve`] over a stream, with a session
//! of the protocol. The clients decode answers by themselves and share no code with the sessions'
//! logic.

mod amqp;
mod amqp10;
pub(crate) mod forwarding;
pub(crate) mod mqtt;
mod openwire;
mod stomp;

use std::time::Duration;

use isthmus_amqp10::{Amqp10Encoding, Amqp10Session};
use isthmus_amqp091::{Amqp091Encoding, Amqp091Session};
use isthmus_aws::{AwsEncoding, KinesisEncoding};
use isthmus_contract::Session;
use isthmus_model::{EncodingId, Encodings, SessionId, Time};
use isthmus_mqtt::{MqttEncoding, MqttSession};
use isthmus_openwire::{OpenWireEncoding, OpenWireSession};
use isthmus_stomp::{ActiveMqSession, StompEncoding, StompSession};
use isthmus_storage::fs::Rng;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::timeout;

use crate::client::{Disconnected, TIMEOUT};
use crate::node::Node;
use crate::oracle::Oracle;

/// The message encodings, as in the server.
pub(crate) const ENCODINGS: Encodings = Encodings(&[
    (EncodingId::AMQP_0_9_1, &Amqp091Encoding),
    (EncodingId::AMQP_1_0, &Amqp10Encoding::DEFAULT),
    (EncodingId::AWS, &AwsEncoding),
    (EncodingId::KINESIS, &KinesisEncoding),
    (EncodingId::MQTT, &MqttEncoding),
    (EncodingId::STOMP, &StompEncoding),
    (EncodingId::OPENWIRE, &OpenWireEncoding),
]);

/// Buffer size of a connection in each direction, in bytes. It is so small that frames are split
/// anywhere.
const WIRE_BYTES: usize = 2 << 10;

/// A protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Amqp,
    Amqp10,
    Mqtt,
    Stomp,
    OpenWire,
}

impl Protocol {
    fn session(self, id: SessionId, now: Time, name_secret: u128) -> Box<dyn Session> {
        let encodings = ENCODINGS;
        match self {
            Protocol::Amqp => {
                let config = isthmus_amqp091::SessionConfig::new(id);
                let config = isthmus_amqp091::SessionConfig { name_secret, encodings, ..config };
                Box::new(Amqp091Session::new(config, now))
            }
            Protocol::Amqp10 => {
                let config = isthmus_amqp10::SessionConfig::new(id);
                let config = isthmus_amqp10::SessionConfig { name_secret, encodings, ..config };
                Box::new(Amqp10Session::new(config, now))
            }
            Protocol::Mqtt => {
                let config = isthmus_mqtt::SessionConfig::new(id);
                let config = isthmus_mqtt::SessionConfig { name_secret, encodings, ..config };
                Box::new(MqttSession::new(config, now))
            }
            Protocol::OpenWire => {
                let config = isthmus_openwire::SessionConfig::new(id);
                let config = isthmus_openwire::SessionConfig { name_secret, encodings, ..config };
                Box::new(OpenWireSession::new(config, now))
            }
            Protocol::Stomp => {
                let config = isthmus_stomp::SessionConfig::new(id);
                let config = isthmus_stomp::SessionConfig { name_secret, encodings, ..config };
                if name_secret.is_multiple_of(2) {
                    return Box::new(StompSession::new(config, now));
                }
                let jms = isthmus_openwire::SessionConfig::new(id);
                let jms = isthmus_openwire::SessionConfig { name_secret, encodings, ..jms };
                let config =
                    isthmus_stomp::SessionConfig { id_prefix: name_secret as u64, ..config };
                Box::new(ActiveMqSession::new(config, jms, now))
            }
        }
    }
}

/// A connection with received bytes that are not decoded yet.
pub(crate) struct Line {
    wire: DuplexStream,
    got: Vec<u8>,
}

impl Line {
    /// Connects to a node, which serves the client or forwards it.
    fn connect(node: &Node, protocol: Protocol, rng: &mut Rng, oracle: &Oracle) -> Line {
        let (wire, far) = tokio::io::duplex(WIRE_BYTES);
        let name_secret = u128::from(rng.next_u64()) << 64 | u128::from(rng.next_u64());
        let (header, oracle) = (forwarding::header(protocol, name_secret), oracle.clone());
        let own = (node.broker.clone(), node.dialer.clone());
        let accept = forwarding::accept(own, header, Box::new(far), move || oracle.forwarded());
        node.serves(tokio::spawn(accept).abort_handle());
        Line { wire, got: Vec::new() }
    }

    /// Sends `bytes` and reads meanwhile, because the broker may wait until its answers are read.
    async fn send(&mut self, mut bytes: &[u8]) -> Result<(), Disconnected> {
        let mut piece = [0; WIRE_BYTES];
        let (mut from, mut to) = tokio::io::split(&mut self.wire);
        let got = &mut self.got;
        let sending = async {
            while !bytes.is_empty() {
                tokio::select! {
                    biased;
                    sent = to.write(bytes) => match sent {
                        Ok(sent) if sent > 0 => bytes = &bytes[sent..],
                        _ => return Err(Disconnected),
                    },
                    read = from.read(&mut piece) => match read {
                        Ok(read) if read > 0 => got.extend_from_slice(&piece[..read]),
                        _ => return Err(Disconnected),
                    },
                }
            }
            Ok(())
        };
        timeout(TIMEOUT, sending).await.map_err(|_| Disconnected)?
    }

    /// Waits up to `time` for more bytes; returns whether there are any.
    async fn more(&mut self, time: Duration) -> Result<bool, Disconnected> {
        let mut piece = [0; WIRE_BYTES];
        match timeout(time, self.wire.read(&mut piece)).await {
            Ok(Ok(read)) if read > 0 => self.got.extend_from_slice(&piece[..read]),
            Ok(_) => return Err(Disconnected),
            Err(_) => return Ok(false),
        }
        Ok(true)
    }
}

/// An event that a client received.
#[derive(Debug)]
pub(crate) enum ClientEvent {
    /// Messages with these numbers were confirmed.
    Stored(Vec<u64>),
    /// Messages with these numbers were refused.
    Refused(Vec<u64>),
    /// A message arrived from the queue with this index; `handle` identifies it for its settlement.
    Got { queue: usize, id: u64, redelivered: bool, handle: u64 },
    /// The settlement of these messages was confirmed.
    Settled(Vec<u64>),
}

/// A client that uses AMQP, STOMP or OpenWire.
pub(crate) enum ProtocolClient {
    Amqp(amqp::Amqp),
    Amqp10(amqp10::Amqp10),
    Stomp(stomp::Stomp),
    OpenWire(openwire::OpenWire),
}

impl ProtocolClient {
    /// Connects, and declares the queues if the protocol requires it.
    pub(crate) async fn connect(
        node: &Node,
        protocol: Protocol,
        rng: &mut Rng,
        oracle: &Oracle,
    ) -> Result<ProtocolClient, Disconnected> {
        let line = Line::connect(node, protocol, rng, oracle);
        match protocol {
            Protocol::Amqp10 => amqp10::Amqp10::connect(line).await.map(ProtocolClient::Amqp10),
            Protocol::Stomp => stomp::Stomp::connect(line).await.map(ProtocolClient::Stomp),
            Protocol::OpenWire => {
                openwire::OpenWire::connect(line, rng).await.map(ProtocolClient::OpenWire)
            }
            _ => amqp::Amqp::connect(line).await.map(ProtocolClient::Amqp),
        }
    }

    /// Enables confirms.
    pub(crate) async fn publishes(&mut self) -> Result<(), Disconnected> {
        match self {
            ProtocolClient::Amqp(amqp) => amqp.confirm().await,
            ProtocolClient::Amqp10(amqp) => amqp.attach(isthmus_amqp10::codec::SENDER).await,
            ProtocolClient::Stomp(_) | ProtocolClient::OpenWire(_) => Ok(()),
        }
    }

    /// Publishes a message to a queue.
    pub(crate) async fn publish(&mut self, queue: usize, id: u64) -> Result<(), Disconnected> {
        match self {
            ProtocolClient::Amqp(amqp) => amqp.publish(queue, id).await,
            ProtocolClient::Amqp10(amqp) => amqp.publish(queue, id).await,
            ProtocolClient::Stomp(stomp) => stomp.publish(queue, id).await,
            ProtocolClient::OpenWire(jms) => jms.publish(queue, id).await,
        }
    }

    /// Starts consuming from all queues.
    pub(crate) async fn consume(&mut self, rng: &mut Rng) -> Result<(), Disconnected> {
        let limit = 1 + rng.below(8) as u16;
        match self {
            ProtocolClient::Amqp(amqp) => amqp.consume(limit, rng.chance(50)).await,
            ProtocolClient::Amqp10(amqp) => amqp.consume(limit).await,
            ProtocolClient::Stomp(stomp) => stomp.consume(limit).await,
            ProtocolClient::OpenWire(jms) => jms.consume(limit).await,
        }
    }

    /// Acknowledges the message `id`, or returns it to its queue.
    pub(crate) async fn settle(
        &mut self,
        handle: u64,
        id: u64,
        gives_back: bool,
    ) -> Result<(), Disconnected> {
        match self {
            ProtocolClient::Amqp(amqp) => amqp.settle(handle, id, gives_back).await,
            ProtocolClient::Amqp10(amqp) => amqp.settle(handle, id, gives_back).await,
            ProtocolClient::Stomp(stomp) => stomp.settle(handle, id, gives_back).await,
            ProtocolClient::OpenWire(jms) => jms.settle(handle, id, gives_back).await,
        }
    }

    /// The next event, if there is one within `time`.
    pub(crate) async fn hear(
        &mut self,
        time: Duration,
    ) -> Result<Option<ClientEvent>, Disconnected> {
        match self {
            ProtocolClient::Amqp(amqp) => amqp.hear(time).await,
            ProtocolClient::Amqp10(amqp) => amqp.hear(time).await,
            ProtocolClient::Stomp(stomp) => stomp.hear(time).await,
            ProtocolClient::OpenWire(jms) => jms.hear(time).await,
        }
    }
}
