//! Follows the beginning of a relayed connection, until the old broker has accepted the login.

use isthmus_amqp10::codec as amqp10;
use isthmus_amqp091::client::method::{self, Argument};
use isthmus_amqp091::codec::frame as amqp091;
use isthmus_api::migrations::cutover::RelayProtocol;
use isthmus_mqtt::codec as mqtt;
use isthmus_openwire::client::WireFormat;
use isthmus_openwire::codec::{Reader, types};
use isthmus_stomp::codec as stomp;
use isthmus_stream::client as stream;

/// The bytes that are kept of each direction. Access tokens and MQTT wills can be long.
const BYTES_MAX: usize = 64 << 10;

/// The key of the response to the stream protocol's Open.
const STREAM_OPENED: [u8; 2] = [0x80, 0x15];

/// How a handshake has ended.
#[derive(Clone, PartialEq, Eq)]
pub enum Outcome {
    /// With bytes that begin the same login at this broker. They contain the password.
    Accepted(Vec<u8>),
    /// The old broker has refused the client.
    Refused,
    /// The client may have logged in, in an encoding that is not understood.
    Unreadable,
}

/// The first bytes of a connection.
pub struct Handshake {
    protocol: RelayProtocol,
    from_client: Vec<u8>,
    /// Without the frames that were read.
    from_broker: Vec<u8>,
    /// What the old broker has offered, in OpenWire.
    offer: WireFormat,
}

/// What the old broker's next bytes mean.
enum Step {
    Incomplete,
    Skip(usize),
    Accepted,
    Refused,
    Unreadable,
}

impl Handshake {
    /// Before the first byte.
    pub fn new(protocol: RelayProtocol) -> Handshake {
        let (from_client, from_broker, offer) = Default::default();
        Handshake { protocol, from_client, from_broker, offer }
    }

    /// Takes bytes of the client.
    pub fn client_sent(&mut self, bytes: &[u8]) {
        append(&mut self.from_client, bytes);
    }

    /// Takes bytes of the old broker, until there is an outcome.
    pub fn broker_sent(&mut self, bytes: &[u8]) -> Option<Outcome> {
        append(&mut self.from_broker, bytes);
        let mut read = 0;
        loop {
            let rest = &self.from_broker[read..];
            let step = match self.protocol {
                RelayProtocol::Amqp091 => amqp091_step(rest),
                RelayProtocol::Amqp10 => amqp10_step(rest),
                RelayProtocol::Mqtt => mqtt_step(rest),
                RelayProtocol::Stomp => stomp_step(rest),
                RelayProtocol::OpenWire => openwire_step(rest, &mut self.offer),
                RelayProtocol::Stream => stream_step(rest),
            };
            match step {
                Step::Skip(len) => read += len,
                Step::Incomplete if self.from_broker.len() < BYTES_MAX => break,
                Step::Incomplete | Step::Unreadable => return Some(Outcome::Unreadable),
                Step::Refused => return Some(Outcome::Refused),
                Step::Accepted => {
                    return Some(self.login().map_or(Outcome::Unreadable, Outcome::Accepted));
                }
            }
        }
        self.from_broker.drain(..read);
        if self.protocol == RelayProtocol::OpenWire {
            drop_keep_alives(&mut self.from_client);
        }
        None
    }

    fn login(&mut self) -> Option<Vec<u8>> {
        match self.protocol {
            RelayProtocol::Amqp091 => amqp091_login(&self.from_client),
            RelayProtocol::OpenWire => {
                let mut frames = openwire_frames(&self.from_client);
                let format = WireFormat::offered(frames.next()?).ok()?.agreed_with(self.offer);
                let login = frames.find(|frame| frame.first() == Some(&types::CONNECTION_INFO))?;
                format.rewrite_login(login).ok()
            }
            _ => Some(std::mem::take(&mut self.from_client)),
        }
    }
}

fn append(kept: &mut Vec<u8>, bytes: &[u8]) {
    kept.extend_from_slice(&bytes[..bytes.len().min(BYTES_MAX - kept.len())]);
}

fn amqp091_step(bytes: &[u8]) -> Step {
    match amqp091::next(bytes, u32::MAX) {
        Ok(None) => Step::Incomplete,
        Ok(Some(frame)) => match amqp091_method(&frame) {
            Some(method::OPEN_OK) => Step::Accepted,
            Some(method::CLOSE) => Step::Refused,
            _ => Step::Skip(frame.wire_len()),
        },
        // Its own protocol header.
        Err(_) => Step::Refused,
    }
}

fn amqp091_method(frame: &amqp091::Frame<'_>) -> Option<method::MethodId> {
    let &[a, b, c, d] =
        frame.payload.first_chunk::<4>().filter(|_| frame.kind == amqp091::METHOD)?;
    Some((u16::from_be_bytes([a, b]), u16::from_be_bytes([c, d])))
}

/// The client has agreed to the old broker's limits. Here it would agree to this one's.
fn amqp091_login(bytes: &[u8]) -> Option<Vec<u8>> {
    let (header, mut rest) = bytes.split_at_checked(amqp091::PROTOCOL_HEADER.len())?;
    let mut login = header.to_vec();
    loop {
        let frame = amqp091::next(rest, u32::MAX).ok()??;
        let (encoded, id) = (rest.split_off(..frame.wire_len())?, amqp091_method(&frame));
        if id == Some(method::TUNE_OK) {
            let no_limits = [Argument::Short(0), Argument::Long(0), Argument::Short(0)];
            method::write_on(&mut login, 0, method::TUNE_OK, &no_limits);
        } else {
            login.extend_from_slice(encoded);
        }
        if id == Some(method::OPEN) {
            return Some(login);
        }
    }
}

fn amqp10_step(bytes: &[u8]) -> Step {
    use amqp10::frame::{AMQP_HEADER, Frame};
    if bytes.len() >= AMQP_HEADER.len() && bytes.starts_with(b"AMQP") {
        return Step::Skip(AMQP_HEADER.len());
    }
    let frame = match Frame::read(bytes, u32::MAX) {
        Ok(Some(frame)) => frame,
        Ok(None) => return Step::Incomplete,
        Err(_) => return Step::Unreadable,
    };
    let open = frame.performative().ok().filter(|it| it.descriptor == amqp10::descriptor::OPEN);
    let Some(open) = open else { return Step::Skip(frame.len) };
    match amqp10::Open::from_list(open.fields) {
        // A broker must send `open` before it can send the reason.
        Ok(open) if !open.properties.get("amqp:connection-establishment-failed").is_null() => {
            Step::Refused
        }
        Ok(_) => Step::Accepted,
        Err(_) => Step::Unreadable,
    }
}

fn mqtt_step(bytes: &[u8]) -> Step {
    match mqtt::frame::next(bytes, mqtt::frame::PACKET_BYTES_MAX) {
        Ok(None) => Step::Incomplete,
        Ok(Some(frame)) if frame.kind() != mqtt::Kind::ConnAck => Step::Skip(frame.wire_len()),
        // In all versions, the second byte is the code.
        Ok(Some(frame)) if frame.body.get(1) == Some(&0) => Step::Accepted,
        Ok(Some(_)) => Step::Refused,
        Err(_) => Step::Unreadable,
    }
}

fn stomp_step(bytes: &[u8]) -> Step {
    if let len @ 1.. = stomp::frame::line_ends(bytes) {
        return Step::Skip(len);
    }
    match stomp::Decoder::default().next(bytes, None, &stomp::Limits::default()) {
        Ok(None) => Step::Incomplete,
        Ok(Some(frame)) if frame.command == stomp::Command::Connected => Step::Accepted,
        Ok(Some(_)) => Step::Refused,
        // An error text may break the rules.
        Err(_) if bytes.starts_with(b"ERROR") => Step::Refused,
        Err(_) => Step::Unreadable,
    }
}

fn stream_step(bytes: &[u8]) -> Step {
    match stream::Event::read(bytes) {
        Ok(None) => Step::Incomplete,
        Ok(Some((stream::Event::Done(_), _))) if bytes[4..6] == STREAM_OPENED => Step::Accepted,
        Ok(Some((stream::Event::Refused(_), _))) | Err(_) => Step::Refused,
        Ok(Some((_, len))) => Step::Skip(len),
    }
}

/// The whole frames in `bytes`, without their lengths.
fn openwire_frames(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = Reader(bytes);
    std::iter::from_fn(move || rest.sized().ok())
}

/// The first command that a client waits for is its login.
fn openwire_step(bytes: &[u8], offer: &mut WireFormat) -> Step {
    let Some(frame) = openwire_frames(bytes).next() else {
        // With `sizePrefixDisabled`, a frame begins with its type.
        return if bytes.first().is_some_and(|byte| *byte != 0) {
            Step::Unreadable
        } else {
            Step::Incomplete
        };
    };
    match frame.first().copied() {
        Some(types::RESPONSE) => return Step::Accepted,
        Some(types::EXCEPTION_RESPONSE) => return Step::Refused,
        Some(types::WIRE_FORMAT_INFO) => match WireFormat::offered(frame) {
            Ok(offered) => *offer = offered,
            Err(_) => return Step::Unreadable,
        },
        _ => {}
    }
    Step::Skip(size_of::<i32>() + frame.len())
}

/// A JMS client logs in at the first use of its connection, which may be days later.
fn drop_keep_alives(bytes: &mut Vec<u8>) {
    let wire_len = |frame: &[u8]| size_of::<i32>() + frame.len();
    let mut frames = openwire_frames(bytes);
    let greeting = frames.next().map_or(0, wire_len);
    let keep_alives = frames.take_while(|frame| frame.first() == Some(&types::KEEP_ALIVE_INFO));
    let len: usize = keep_alives.map(wire_len).sum();
    bytes.drain(greeting..greeting + len);
}
