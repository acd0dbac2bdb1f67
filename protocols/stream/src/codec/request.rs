//! What clients send, except Publish.

use isthmus_model::stream::Start;

use super::{Fault, Frame, Reader, key};

/// Properties or arguments.
type Pairs<'a> = Vec<(&'a str, &'a str)>;

/// A frame of a client.
#[derive(Debug)]
pub(crate) enum Incoming<'a> {
    /// With its correlation id.
    Request(u32, Request<'a>),
    Tune {
        frame_bytes_max: u32,
        heartbeat_s: u32,
    },
    Heartbeat,
    Credit {
        subscription: u8,
        chunks: u16,
    },
    StoreOffset {
        name: &'a str,
        stream: &'a str,
        offset: u64,
    },
    /// The response to a ConsumerUpdate.
    ConsumerUpdated {
        correlation: u32,
        start: Option<Start>,
    },
}

/// A frame that gets a response.
#[derive(Debug)]
pub(crate) enum Request<'a> {
    PeerProperties(Pairs<'a>),
    SaslHandshake,
    SaslAuthenticate {
        mechanism: &'a str,
        response: &'a [u8],
    },
    Open {
        vhost: &'a str,
    },
    Close,
    /// The key and the highest version of each command that the client accepts.
    CommandVersions(Vec<(u16, u16)>),
    DeclarePublisher {
        id: u8,
        name: &'a str,
        stream: &'a str,
    },
    DeletePublisher {
        id: u8,
    },
    QueryPublisherSequence {
        name: &'a str,
        stream: &'a str,
    },
    Subscribe(Subscribe<'a>),
    Unsubscribe {
        id: u8,
    },
    QueryOffset {
        name: &'a str,
        stream: &'a str,
    },
    Create {
        stream: &'a str,
        arguments: Pairs<'a>,
    },
    Delete {
        stream: &'a str,
    },
    Metadata(Vec<&'a str>),
    StreamStats {
        stream: &'a str,
    },
    Route {
        key: &'a str,
        super_stream: &'a str,
    },
    Partitions {
        super_stream: &'a str,
    },
    CreateSuperStream {
        name: &'a str,
        streams: Vec<&'a str>,
        keys: Vec<&'a str>,
        arguments: Pairs<'a>,
    },
    DeleteSuperStream {
        name: &'a str,
    },
}

#[derive(Debug)]
pub(crate) struct Subscribe<'a> {
    pub(crate) id: u8,
    pub(crate) stream: &'a str,
    pub(crate) start: Start,
    pub(crate) chunks: u16,
    pub(crate) properties: Pairs<'a>,
}

fn pairs<'a>(r: &mut Reader<'a>) -> Result<Pairs<'a>, Fault> {
    r.list(|r| Ok((r.str()?, r.str()?)))
}

fn start(r: &mut Reader<'_>) -> Result<Option<Start>, Fault> {
    Ok(Some(match r.u16()? {
        0 => return Ok(None),
        1 => Start::First,
        2 => Start::Last,
        3 => Start::Next,
        4 => Start::Offset(r.u64()?),
        5 => Start::Time(r.u64()?.cast_signed()),
        other => return Err(Fault::malformed(format!("unknown offset type {other}"))),
    }))
}

fn unknown(Frame { key, version, .. }: Frame) -> Fault {
    Fault::malformed(format!("unknown frame with key {key:#06x} and version {version}"))
}

impl<'a> Incoming<'a> {
    /// Decodes the `fields` of a frame. Bytes after them are ignored: some clients always send an
    /// offset, whatever its type.
    pub(crate) fn read(frame: Frame, fields: &'a [u8]) -> Result<Incoming<'a>, Fault> {
        const TUNED: u16 = key::TUNE | key::RESPONSE;
        const CONSUMER_UPDATED: u16 = key::CONSUMER_UPDATE | key::RESPONSE;
        let r = &mut Reader(fields);
        Ok(match frame.key {
            _ if frame.version != 1 => return Err(unknown(frame)),
            key::TUNE | TUNED => {
                Incoming::Tune { frame_bytes_max: r.u32()?, heartbeat_s: r.u32()? }
            }
            key::HEARTBEAT => Incoming::Heartbeat,
            key::CREDIT => Incoming::Credit { subscription: r.u8()?, chunks: r.u16()? },
            key::STORE_OFFSET => {
                Incoming::StoreOffset { name: r.str()?, stream: r.str()?, offset: r.u64()? }
            }
            CONSUMER_UPDATED => {
                let (correlation, _code) = (r.u32()?, r.u16()?);
                let start = if r.0.is_empty() { None } else { start(r)? };
                Incoming::ConsumerUpdated { correlation, start }
            }
            _ => Incoming::Request(r.u32().map_err(|_| unknown(frame))?, Request::read(frame, r)?),
        })
    }
}

impl<'a> Request<'a> {
    fn read(frame: Frame, r: &mut Reader<'a>) -> Result<Request<'a>, Fault> {
        Ok(match frame.key {
            key::PEER_PROPERTIES => Request::PeerProperties(pairs(r)?),
            key::SASL_HANDSHAKE => Request::SaslHandshake,
            key::SASL_AUTHENTICATE => {
                Request::SaslAuthenticate { mechanism: r.str()?, response: r.bytes()? }
            }
            key::OPEN => Request::Open { vhost: r.str()? },
            key::CLOSE => Request::Close,
            key::EXCHANGE_COMMAND_VERSIONS => Request::CommandVersions(r.list(|r| {
                let (key, _lowest) = (r.u16()?, r.u16()?);
                Ok((key, r.u16()?))
            })?),
            key::DECLARE_PUBLISHER => {
                Request::DeclarePublisher { id: r.u8()?, name: r.str()?, stream: r.str()? }
            }
            key::DELETE_PUBLISHER => Request::DeletePublisher { id: r.u8()? },
            key::QUERY_PUBLISHER_SEQUENCE => {
                Request::QueryPublisherSequence { name: r.str()?, stream: r.str()? }
            }
            key::SUBSCRIBE => Request::Subscribe(Subscribe {
                id: r.u8()?,
                stream: r.str()?,
                start: start(r)?.ok_or_else(|| Fault::malformed("Subscribe needs an offset"))?,
                chunks: r.u16()?,
                properties: pairs(r)?,
            }),
            key::UNSUBSCRIBE => Request::Unsubscribe { id: r.u8()? },
            key::QUERY_OFFSET => Request::QueryOffset { name: r.str()?, stream: r.str()? },
            key::CREATE => Request::Create { stream: r.str()?, arguments: pairs(r)? },
            key::DELETE => Request::Delete { stream: r.str()? },
            key::METADATA => Request::Metadata(r.list(Reader::str)?),
            key::STREAM_STATS => Request::StreamStats { stream: r.str()? },
            key::ROUTE => Request::Route { key: r.str()?, super_stream: r.str()? },
            key::PARTITIONS => Request::Partitions { super_stream: r.str()? },
            key::CREATE_SUPER_STREAM => Request::CreateSuperStream {
                name: r.str()?,
                streams: r.list(Reader::str)?,
                keys: r.list(Reader::str)?,
                arguments: pairs(r)?,
            },
            key::DELETE_SUPER_STREAM => Request::DeleteSuperStream { name: r.str()? },
            _ => return Err(unknown(frame)),
        })
    }
}
