//! Reads what a broker sends.

use isthmus_contract::jms::{Destination, Kind};

use super::Ticket;
use crate::codec::{
    EndpointId, MAGIC, Malformed, Message, Reader, Request, VERSION_MAX, WireDestination,
    skip_brokers, types,
};

/// A frame from the broker.
pub enum Event<'a> {
    /// Its `WireFormatInfo`, with the version that both sides use.
    Greeting(u8),
    /// The response to the command with this id.
    Response(i32, Result<(), Refusal>),
    /// The response to the command with this id is a list of so many items.
    List(i32, usize),
    /// An error that belongs to no response.
    Error(Refusal),
    /// A message for a consumer.
    Dispatch(Box<Dispatch<'a>>),
    /// The browser with this number has seen all messages.
    Browsed(i64),
    /// It has closed a consumer, or is shutting down.
    Closed,
    /// Something that needs no reaction.
    Other,
}

/// An exception of the broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The name of its class, without the package.
    pub class: String,
    /// Its message.
    pub text: String,
}

/// A delivered message.
pub struct Dispatch<'a> {
    /// The number of its consumer.
    pub consumer: i64,
    /// Whether it was delivered before.
    pub redelivered: bool,
    /// When the broker received it, and when it dispatched it, by its own clock.
    pub broker_times: (i64, i64),
    pub(super) kind: u8,
    pub(super) message: Message<'a>,
    from: Option<WireDestination<'a>>,
    version: u8,
}

fn refusal(r: &mut Reader<'_>) -> Result<Refusal, Malformed> {
    let (class, text) = if r.bool()? { (r.text()?, r.text()?) } else { (None, None) };
    let class = class.unwrap_or_default().decode();
    Ok(Refusal {
        class: class.rsplit('.').next().unwrap_or_default().to_owned(),
        text: text.unwrap_or_default().decode().into(),
    })
}

impl<'a> Event<'a> {
    /// Reads a frame without its length.
    ///
    /// # Errors
    /// If it is malformed.
    pub fn read(frame: &'a [u8], version: u8) -> Result<Event<'a>, Malformed> {
        let r = &mut Reader(frame);
        let kind = r.u8()?;
        if kind == types::WIRE_FORMAT_INFO {
            return match r.array()? == *MAGIC {
                true => Ok(Event::Greeting(r.i32()?.clamp(0, VERSION_MAX.into()) as u8)),
                false => Err(Malformed::Type(kind)),
            };
        }
        Request::read(r)?;
        Ok(match kind {
            types::RESPONSE => Event::Response(r.i32()?, Ok(())),
            types::EXCEPTION_RESPONSE => Event::Response(r.i32()?, Err(refusal(r)?)),
            types::DATA_ARRAY_RESPONSE => {
                let id = r.i32()?;
                Event::List(id, if r.bool()? { u16::from_be_bytes(r.array()?).into() } else { 0 })
            }
            types::CONNECTION_ERROR => Event::Error(refusal(r)?),
            types::MESSAGE_DISPATCH => {
                let consumer =
                    EndpointId::read(r, types::CONSUMER_ID)?.ok_or(Malformed::Null)?.value;
                Dispatch::read(r, consumer, version)?
                    .map_or(Event::Browsed(consumer), |one| Event::Dispatch(one.into()))
            }
            types::CONSUMER_CONTROL => {
                WireDestination::read(r)?;
                if r.bool()? { Event::Closed } else { Event::Other }
            }
            types::SHUTDOWN_INFO => Event::Closed,
            _ => Event::Other,
        })
    }
}

/// The kind and name of the destination that `frame` reports, if it delivers such an advisory.
/// [`Event::read`] refuses advisories, because any object could be in them.
pub fn advised_destination(frame: &[u8], version: u8) -> Option<(Kind, String)> {
    let r = &mut Reader(frame);
    r.u8().ok().filter(|kind| *kind == types::MESSAGE_DISPATCH)?;
    Request::read(r).ok()?;
    EndpointId::read(r, types::CONSUMER_ID).ok()?;
    WireDestination::read(r).ok()?;
    r.object().ok()??;
    Request::read(r).ok()?;
    // It stops behind the type of the advisory's object.
    if Message::read(r, version).err()? != Malformed::Type(types::DESTINATION_INFO) {
        return None;
    }
    Request::read(r).ok()?;
    if r.object().ok()?.is_some() {
        r.text().ok()?; // connectionId
    }
    WireDestination::read(r).ok()?.map(|it| (it.kind, it.name.decode().into()))
}

fn destination(wire: WireDestination<'_>) -> Destination {
    let name = wire.name.decode();
    match wire.kind {
        Kind::Queue => Destination::queue(&name),
        Kind::Topic => Destination::topic(&name),
        Kind::TemporaryQueue => Destination::temporary_queue(&name),
        Kind::TemporaryTopic => Destination::temporary_topic(&name),
    }
}

impl<'a> Dispatch<'a> {
    fn read(
        r: &mut Reader<'a>,
        consumer: i64,
        version: u8,
    ) -> Result<Option<Dispatch<'a>>, Malformed> {
        let from = WireDestination::read(r)?;
        let Some(kind) = r.object()? else { return Ok(None) };
        if !types::is_message(kind) {
            return Err(Malformed::Type(kind));
        }
        Request::read(r)?;
        let mut message = Message::read(r, version)?;
        skip_brokers(r)?;
        r.i64()?; // arrival
        message.user = r.text()?;
        r.take(2)?; // recievedByDFBridge, droppable
        skip_brokers(r)?; // cluster
        let (broker_times, redelivered) = ((r.i64()?, r.i64()?), message.redeliveries > 0);
        Ok(Some(Dispatch { consumer, redelivered, broker_times, kind, message, from, version }))
    }

    /// The broker's number for this delivery, which increases.
    pub fn tag(&self) -> i64 {
        self.message.id.tag
    }

    /// Where the message was sent to.
    pub fn destination(&self) -> Option<Destination> {
        self.message.destination.or(self.from).map(destination)
    }

    /// Where a browsed job will be sent to, or where a dead letter or a forwarded copy was.
    pub fn original_destination(&self) -> Option<Destination> {
        self.message.original_destination.map(destination)
    }

    /// What [`Commands::acknowledge`](super::Commands::acknowledge) needs.
    pub fn ticket(&self) -> Ticket {
        let mut encoded = Vec::with_capacity(128);
        WireDestination::write(self.from, &mut encoded);
        let id_at = encoded.len();
        self.message.id.write(&mut encoded, self.version);
        Ticket { consumer: self.consumer, encoded, id_at }
    }

    /// Bytes that are the same in each delivery of the message. They include the broker's sequence,
    /// because a dead letter that an operator retries keeps its id.
    pub fn identity(&self) -> Vec<u8> {
        let mut identity = Vec::with_capacity(96);
        self.message.id.write(&mut identity, self.version);
        identity.extend_from_slice(&self.broker_times.0.to_be_bytes());
        identity
    }
}
