//! The commands that clients send, other than messages.
//!
//! Each is read up to the last field that matters here. Later fields, and commands that only brokers
//! send, are never looked at.

use super::ids::{read_name, skip_brokers};
use super::{
    EndpointId, Malformed, MessageId, Reader, Text, TransactionRef, WireDestination, types,
};

/// What every command begins with.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Request {
    pub(crate) id: i32,
    /// Whether the client waits for a response.
    pub(crate) waits: bool,
}

impl Request {
    #[inline]
    pub(crate) fn read(r: &mut Reader<'_>) -> Result<Request, Malformed> {
        Ok(Request { id: r.i32()?, waits: r.bool()? })
    }
}

pub(crate) enum Command<'a> {
    Connection(ConnectionInfo<'a>),
    Session(i64),
    Consumer(ConsumerInfo<'a>),
    Producer {
        id: EndpointId<'a>,
        destination: Option<WireDestination<'a>>,
        has_window: bool,
    },
    Transaction(Option<TransactionRef>, TransactionOp),
    Destination {
        destination: WireDestination<'a>,
        is_removed: bool,
    },
    Unsubscribe(Text<'a>),
    /// With the tag of the last message that the application has seen.
    Remove(Removed, i64),
    Prefetch(EndpointId<'a>, i32),
    Pull {
        consumer: EndpointId<'a>,
        timeout_ms: i64,
    },
    Ack(Ack<'a>),
    KeepAlive,
    Shutdown,
    /// One that needs nothing but a response.
    Ignored,
    Unsupported,
}

pub(crate) struct ConnectionInfo<'a> {
    pub(crate) id: Text<'a>,
    pub(crate) client_id: Option<Text<'a>>,
    pub(crate) password: Option<Text<'a>>,
    pub(crate) user: Option<Text<'a>>,
    /// Whether the client uses the failover transport.
    pub(crate) fault_tolerant: bool,
    /// Whether that transport restores an earlier connection.
    pub(crate) reconnects: bool,
}

pub(crate) struct ConsumerInfo<'a> {
    pub(crate) id: EndpointId<'a>,
    pub(crate) browses: bool,
    pub(crate) destination: WireDestination<'a>,
    pub(crate) prefetch: i32,
    /// `maximumPendingMessageLimit`.
    pub(crate) pending_max: Option<u64>,
    pub(crate) selector: Option<Text<'a>>,
    pub(crate) subscription: Option<Text<'a>>,
    pub(crate) no_local: bool,
    pub(crate) exclusive: bool,
    pub(crate) retroactive: bool,
    pub(crate) priority: i8,
}

/// What a client closes.
#[derive(Clone, Copy)]
pub(crate) enum Removed {
    Connection,
    Session(i64),
    Consumer((i64, i64)),
    Producer((i64, i64)),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransactionOp {
    Begin,
    Prepare,
    CommitOnePhase,
    CommitTwoPhase,
    Rollback,
    Recover,
    Forget,
    End,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AckKind {
    /// The application has seen them; more may be sent.
    Delivered,
    /// The client gives up on them.
    Poison,
    Standard,
    /// The client delivers them again by itself.
    Redelivered,
    Individual,
    Unmatched,
    Expired,
}

pub(crate) struct Ack<'a> {
    pub(crate) transaction: Option<TransactionRef>,
    pub(crate) consumer: EndpointId<'a>,
    pub(crate) kind: AckKind,
    pub(crate) first: Option<MessageId<'a>>,
    pub(crate) last: Option<MessageId<'a>>,
    pub(crate) count: i32,
    /// The message of the exception behind a poison acknowledgement.
    pub(crate) cause: Option<Throwable<'a>>,
}

impl<'a> Command<'a> {
    /// Reads what follows the [`Request`].
    pub(crate) fn read(
        kind: u8,
        r: &mut Reader<'a>,
        version: u8,
    ) -> Result<Command<'a>, Malformed> {
        Ok(match kind {
            types::MESSAGE_ACK => Command::Ack(ack(r, version)?),
            types::CONNECTION_INFO => Command::Connection(connection(r, version)?),
            types::SESSION_INFO => Command::Session(session(r)?),
            types::CONSUMER_INFO => Command::Consumer(consumer(r, version)?),
            types::PRODUCER_INFO => {
                let (id, destination) =
                    (endpoint(r, types::PRODUCER_ID)?, WireDestination::read(r)?);
                skip_brokers(r)?;
                r.take(usize::from(version >= 2))?; // dispatchAsync
                Command::Producer { id, destination, has_window: version >= 3 && r.i32()? > 0 }
            }
            types::TRANSACTION_INFO => {
                use TransactionOp::*;
                read_name(r, types::CONNECTION_ID)?;
                let ops = [
                    Begin,
                    Prepare,
                    CommitOnePhase,
                    CommitTwoPhase,
                    Rollback,
                    Recover,
                    Forget,
                    End,
                ];
                Command::Transaction(TransactionRef::read(r)?, one_of(r, &ops)?)
            }
            types::DESTINATION_INFO => {
                read_name(r, types::CONNECTION_ID)?;
                let destination = WireDestination::read(r)?.ok_or(Malformed::Null)?;
                Command::Destination { destination, is_removed: one_of(r, &[false, true])? }
            }
            types::REMOVE_SUBSCRIPTION_INFO => {
                // The client id that follows is not trusted: the connection's own counts.
                read_name(r, types::CONNECTION_ID)?;
                Command::Unsubscribe(r.text()?.ok_or(Malformed::Null)?)
            }
            types::REMOVE_INFO => {
                Command::Remove(removed(r)?, if version >= 5 { r.i64()? } else { -2 })
            }
            types::CONSUMER_CONTROL => {
                if version >= 6 {
                    WireDestination::read(r)?;
                }
                r.bool()?; // close
                Command::Prefetch(endpoint(r, types::CONSUMER_ID)?, r.i32()?)
            }
            types::MESSAGE_PULL => {
                let consumer = endpoint(r, types::CONSUMER_ID)?;
                WireDestination::read(r)?;
                Command::Pull { consumer, timeout_ms: r.i64()? }
            }
            types::KEEP_ALIVE_INFO => Command::KeepAlive,
            types::SHUTDOWN_INFO => Command::Shutdown,
            types::CONNECTION_CONTROL | types::FLUSH_COMMAND => Command::Ignored,
            // A failover client replays one as the placeholder of an interrupted request.
            types::RESPONSE => Command::Ignored,
            _ => Command::Unsupported,
        })
    }
}

fn one_of<T: Copy>(r: &mut Reader<'_>, all: &[T]) -> Result<T, Malformed> {
    let number = r.u8()?;
    all.get(usize::from(number)).copied().ok_or(Malformed::Type(number))
}

fn endpoint<'a>(r: &mut Reader<'a>, kind: u8) -> Result<EndpointId<'a>, Malformed> {
    EndpointId::read(r, kind)?.ok_or(Malformed::Null)
}

fn session(r: &mut Reader<'_>) -> Result<i64, Malformed> {
    read_name(r, types::SESSION_ID)?.ok_or(Malformed::Null)?;
    r.i64()
}

fn removed(r: &mut Reader<'_>) -> Result<Removed, Malformed> {
    match Reader(r.0).object()?.ok_or(Malformed::Null)? {
        kind @ types::CONNECTION_ID => read_name(r, kind).map(|_| Removed::Connection),
        types::SESSION_ID => session(r).map(Removed::Session),
        kind @ types::CONSUMER_ID => Ok(Removed::Consumer(endpoint(r, kind)?.key())),
        kind @ types::PRODUCER_ID => Ok(Removed::Producer(endpoint(r, kind)?.key())),
        other => Err(Malformed::Type(other)),
    }
}

fn connection<'a>(r: &mut Reader<'a>, version: u8) -> Result<ConnectionInfo<'a>, Malformed> {
    let id = read_name(r, types::CONNECTION_ID)?.ok_or(Malformed::Null)?;
    let (client_id, password, user) = (r.text()?, r.text()?, r.text()?);
    let (mut fault_tolerant, mut reconnects) = (false, false);
    if version >= 6 {
        skip_brokers(r)?;
        r.take(3)?; // brokerMasterConnector, manageable, clientMaster
        (fault_tolerant, reconnects) = (r.bool()?, r.bool()?);
    }
    Ok(ConnectionInfo { id, client_id, password, user, fault_tolerant, reconnects })
}

fn consumer<'a>(r: &mut Reader<'a>, version: u8) -> Result<ConsumerInfo<'a>, Malformed> {
    let (id, browses) = (endpoint(r, types::CONSUMER_ID)?, r.bool()?);
    let (destination, prefetch) = (WireDestination::read(r)?.ok_or(Malformed::Null)?, r.i32()?);
    let pending_max = u64::try_from(r.i32()?).ok().filter(|limit| *limit > 0);
    r.take(1)?; // dispatchAsync
    let selector = r.text()?;
    if version >= 10 {
        r.text()?; // clientId: the connection's own counts
    }
    Ok(ConsumerInfo {
        id,
        browses,
        destination,
        prefetch,
        pending_max,
        selector: selector.filter(|text| !text.0.trim_ascii().is_empty()),
        subscription: r.text()?.filter(|name| !name.0.is_empty()),
        no_local: r.bool()?,
        exclusive: r.bool()?,
        retroactive: r.bool()?,
        priority: r.u8()?.cast_signed(),
    })
}

fn ack<'a>(r: &mut Reader<'a>, version: u8) -> Result<Ack<'a>, Malformed> {
    use AckKind::*;
    WireDestination::read(r)?;
    Ok(Ack {
        transaction: TransactionRef::read(r)?,
        consumer: endpoint(r, types::CONSUMER_ID)?,
        kind: one_of(
            r,
            &[Delivered, Poison, Standard, Redelivered, Individual, Unmatched, Expired],
        )?,
        first: MessageId::read(r, version)?,
        last: MessageId::read(r, version)?,
        count: r.i32()?,
        cause: if version >= 7 && r.bool()? {
            Some(Throwable { class: r.text()?.unwrap_or_default(), message: r.text()? })
        } else {
            None
        },
    })
}

/// An exception in a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Throwable<'a> {
    class: Text<'a>,
    message: Option<Text<'a>>,
}

impl Throwable<'_> {
    /// As Java prints it.
    pub(crate) fn to_text(self) -> String {
        match self.message {
            Some(message) => format!("{}: {}", self.class.decode(), message.decode()),
            None => self.class.decode().into_owned(),
        }
    }
}
