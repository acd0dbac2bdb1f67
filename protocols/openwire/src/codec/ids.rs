//! The objects that commands refer to: ids and destinations.

use std::hash::BuildHasher;

use isthmus_contract::jms::Kind;
use isthmus_model::Xid;
use rustc_hash::FxBuildHasher;

use super::{Malformed, Put, Reader, Text, types};

/// The longest part of an xid, in bytes. XA allows 64; some coordinators use more.
const XID_BYTES_MAX: usize = 256;

/// The id of a producer or a consumer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct EndpointId<'a> {
    /// The id of its connection.
    pub connection: Text<'a>,
    /// The number of its session in the connection.
    pub session: i64,
    /// Its number in the session.
    pub value: i64,
}

impl<'a> EndpointId<'a> {
    /// Reads a `PRODUCER_ID` or a `CONSUMER_ID`, or null.
    #[inline]
    pub fn read(r: &mut Reader<'a>, kind: u8) -> Result<Option<EndpointId<'a>>, Malformed> {
        if !r.has(kind)? {
            return Ok(None);
        }
        let (connection, a, b) = (r.text()?.unwrap_or_default(), r.i64()?, r.i64()?);
        let (session, value) = if kind == types::PRODUCER_ID { (b, a) } else { (a, b) };
        Ok(Some(EndpointId { connection, session, value }))
    }

    /// Writes it as a `PRODUCER_ID` or a `CONSUMER_ID`.
    #[inline]
    pub fn write(&self, out: &mut Vec<u8>, kind: u8) {
        let EndpointId { connection, session, value } = *self;
        let (a, b) = if kind == types::PRODUCER_ID { (value, session) } else { (session, value) };
        out.put_object(kind);
        out.put_text(Some(connection));
        out.put_i64(a);
        out.put_i64(b);
    }

    /// What identifies it within its connection.
    pub(crate) fn key(&self) -> (i64, i64) {
        (self.session, self.value)
    }
}

/// The id of a message. Clients compare ids by `producer` and `sequence`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MessageId<'a> {
    /// The id that applications see, if it is not made of the other fields.
    pub text: Option<Text<'a>>,
    /// Who sent it.
    pub producer: EndpointId<'a>,
    /// Its number among the producer's messages.
    pub sequence: i64,
    /// `brokerSequenceId`: the broker sets it for each delivery, and acknowledgements repeat it.
    pub tag: i64,
}

impl<'a> MessageId<'a> {
    #[inline]
    pub(crate) fn read(
        r: &mut Reader<'a>,
        version: u8,
    ) -> Result<Option<MessageId<'a>>, Malformed> {
        if !r.has(types::MESSAGE_ID)? {
            return Ok(None);
        }
        Ok(Some(MessageId {
            text: if version >= 10 { r.text()? } else { None },
            producer: EndpointId::read(r, types::PRODUCER_ID)?.unwrap_or_default(),
            sequence: r.i64()?,
            tag: r.i64()?,
        }))
    }

    /// Writes it.
    #[inline]
    pub fn write(&self, out: &mut Vec<u8>, version: u8) {
        out.put_object(types::MESSAGE_ID);
        if version >= 10 {
            out.put_text(self.text);
        }
        self.producer.write(out, types::PRODUCER_ID);
        out.put_i64(self.sequence);
        out.put_i64(self.tag);
    }

    /// A hash that is the same for every delivery of the message.
    #[inline]
    pub(crate) fn fingerprint(&self) -> u64 {
        FxBuildHasher.hash_one((self.producer, self.sequence))
    }

    /// Its `JMSMessageID`.
    pub(crate) fn to_text(self) -> String {
        let EndpointId { connection, session, value } = self.producer;
        match self.text {
            Some(text) => text.decode().into_owned(),
            None => format!("{}:{session}:{value}:{}", connection.decode(), self.sequence),
        }
    }
}

/// A destination as a client names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WireDestination<'a> {
    /// Queue or topic.
    pub kind: Kind,
    /// Its name, or several with commas between them.
    pub name: Text<'a>,
}

impl<'a> WireDestination<'a> {
    /// Reads a destination, or null.
    #[inline]
    pub fn read(r: &mut Reader<'a>) -> Result<Option<WireDestination<'a>>, Malformed> {
        let Some(code) = r.object()? else { return Ok(None) };
        let kind = Kind::ALL.get(usize::from(code.wrapping_sub(types::QUEUE)));
        let kind = *kind.ok_or(Malformed::Type(code))?;
        Ok(Some(WireDestination { kind, name: r.text()?.unwrap_or_default() }))
    }

    /// Writes a destination, or null.
    #[inline]
    pub fn write(destination: Option<WireDestination<'_>>, out: &mut Vec<u8>) {
        let Some(WireDestination { kind, name }) = destination else { return out.push(0) };
        out.put_object(types::QUEUE + kind as u8);
        out.put_text(Some(name));
    }
}

/// The id of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum TransactionRef {
    /// A number of the connection.
    Local(i64),
    Xa(Box<Xid>),
}

impl TransactionRef {
    #[inline]
    pub(crate) fn read(r: &mut Reader<'_>) -> Result<Option<TransactionRef>, Malformed> {
        match r.object()? {
            None => Ok(None),
            Some(types::LOCAL_TRANSACTION_ID) => {
                let number = r.i64()?;
                read_name(r, types::CONNECTION_ID)?;
                Ok(Some(TransactionRef::Local(number)))
            }
            Some(types::XA_TRANSACTION_ID) => {
                let format = r.i32()?;
                let mut part = || match r.bytes()?.unwrap_or_default() {
                    bytes if bytes.len() > XID_BYTES_MAX => Err(Malformed::Truncated),
                    bytes => Ok(bytes.into()),
                };
                Ok(Some(TransactionRef::Xa(
                    Xid { format, global: part()?, branch: part()? }.into(),
                )))
            }
            Some(other) => Err(Malformed::Type(other)),
        }
    }
}

/// Reads an object whose first field is a name, such as a connection's id.
pub(super) fn read_name<'a>(r: &mut Reader<'a>, kind: u8) -> Result<Option<Text<'a>>, Malformed> {
    if r.has(kind)? { r.text() } else { Ok(None) }
}

/// Skips the list of brokers that a command has passed.
pub(crate) fn skip_brokers(r: &mut Reader<'_>) -> Result<(), Malformed> {
    let count = if r.bool()? { r.u16()? } else { 0 };
    (0..count).try_for_each(|_| read_name(r, types::BROKER_ID).map(drop))
}
