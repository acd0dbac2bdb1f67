//! Detecting a client's protocol: by the listener, by its first bytes at `any` and `anys`, or by
//! the subprotocol of its WebSocket.

mod relaying;
mod replay;
mod route;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use isthmus_broker::{Closing, Peer, Refusal, RefusalKind, Stream};
use isthmus_front::first::{FIRST_BYTES_MAX, First, tell};
use isthmus_front::frames::Frames;
use isthmus_front::origin::remote_address;
use isthmus_front::upgrade::{self, Accepted, Agreed, Upgraded};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::net::TcpStream;

use crate::aws;
use crate::broker::Broker;
use crate::config::{ANY, Config};
use crate::connections::Next;
use crate::protocols::Served;

pub(crate) use route::{Gate, router};

/// Settings of detection. Cloning costs a reference count.
#[derive(Clone, Debug)]
pub(crate) struct Detection {
    /// How long a client may take to show what it speaks, the handshake of a WebSocket included.
    timeout: Duration,
    /// Which WebSockets are accepted.
    websockets: Arc<Accepted>,
    /// The same for clients of [`ANY_ORIGIN`].
    of_any_origin: Arc<Accepted>,
    any_origin_ports: Arc<[u16]>,
}

impl Detection {
    /// As configured.
    pub(crate) fn new(config: &Config) -> Detection {
        Detection::with_origins(config, &config.websocket.origins)
    }

    /// For the listeners `http` and `https`.
    pub(crate) fn at_http(config: &Config) -> Detection {
        let websocket = &config.websocket;
        Detection::with_origins(
            config,
            if websocket.origins_at_http { &websocket.origins } else { &[] },
        )
    }

    fn with_origins(config: &Config, origins: &[String]) -> Detection {
        let accepted =
            |origins| Arc::new(Accepted { subprotocols: config.protocols.subprotocols(), origins });
        Detection {
            timeout: config.limits.handshake_timeout.0,
            websockets: accepted(origins.to_vec()),
            of_any_origin: accepted(vec!["*".to_owned()]),
            any_origin_ports: config.websocket.any_origin_ports.as_slice().into(),
        }
    }

    /// The name under which a client of `name` is served if it has connected to `socket`.
    pub(crate) fn name_at(&self, name: &'static str, socket: &TcpStream) -> &'static str {
        let is_listed = |port: &u16| socket.local_addr().is_ok_and(|own| own.port() == *port);
        if is_any(name) && self.any_origin_ports.iter().any(is_listed) { ANY_ORIGIN } else { name }
    }
}

/// The name of a client at one of `websocket.any_origin_ports`. It tells the leader what only the
/// accepting node knows. No listener has this name.
const ANY_ORIGIN: &str = "any-origin";

/// The name of a client that can only be a WebSocket, because it has announced HTTP in its TLS
/// handshake or came through the HTTP server. No listener has this name.
pub(crate) const WEBSOCKET: &str = "websocket";

/// Whether the broker serves clients of `name`, which is a listener, a protocol or a WebSocket
/// subprotocol.
pub(crate) fn is_served(broker: &Broker, name: &str) -> bool {
    is_any(name)
        || aws::is_listener(name)
        || broker.protocols().iter().any(|protocol| protocol.row.is_named(name))
}

fn is_any(name: &str) -> bool {
    [ANY.plain.name, ANY.tls.name, WEBSOCKET, ANY_ORIGIN].contains(&name)
}

/// A client that is to be served.
pub(crate) struct Client {
    pub(crate) stream: Stream,
    pub(crate) peer: Peer,
    /// `HOST:PORT` of the node that accepted it, for the stream protocol, whose clients are told where
    /// to connect. Empty if its listener does not serve that protocol.
    pub(crate) advertised: String,
    /// The number of the node that serves clients, if this one refuses them.
    pub(crate) elsewhere: Option<u16>,
    pub(crate) closing: Closing,
    /// How much of `limits.handshake_timeout` it has spent.
    pub(crate) spent: Duration,
}

impl Client {
    /// Serves it in `protocol`, with the subprotocol `name` if that is one.
    fn serve(self, broker: &Broker, protocol: &Served, name: &str, is_websocket: bool) -> Next {
        let subprotocol = protocol.row.subprotocol(name);
        relaying::serve(broker, protocol, relaying::Transport { is_websocket, subprotocol }, self)
    }
}

/// Detects the protocol of a client of `name` (see [`is_served`]), and serves it.
pub(crate) async fn serve(broker: Broker, name: &str, client: Client) -> Next {
    if aws::is_listener(name) {
        if client.spent >= broker.handshake_timeout() {
            // It has said nothing in all that time.
            return Next::END;
        }
        // Where this node refuses clients, each request is answered with that.
        let Client { stream, peer, closing, .. } = client;
        return Next::new(broker.aws().serve(stream, peer, closing));
    }
    let mut protocols = broker.protocols().iter().filter(|protocol| protocol.row.is_named(name));
    match (protocols.next(), protocols.next()) {
        (Some(only), None) => client.serve(&broker, only, name, false),
        (None, _) if !is_any(name) => Next::END,
        _ => detect(&broker, name, client).await,
    }
}

/// A client whose protocol is known.
pub(crate) struct Detected<'b> {
    pub(crate) protocol: &'b Served,
    /// The subprotocol of its WebSocket, or the protocol's name where it has none; empty without a
    /// WebSocket.
    name: &'static str,
    pub(crate) stream: Stream,
}

/// Why no protocol was detected.
#[derive(Debug)]
pub(crate) enum Undetected {
    /// The client has disconnected.
    Disconnected(io::Error),
    /// The client is refused for this reason.
    Refused(RefusalKind, String),
}

impl From<io::Error> for Undetected {
    fn from(error: io::Error) -> Undetected {
        Undetected::Disconnected(error)
    }
}

async fn detect(broker: &Broker, name: &str, client: Client) -> Next {
    let Client { mut stream, mut peer, advertised, elsewhere, closing, spent } = client;
    let Detection { timeout, websockets, of_any_origin, .. } = broker.detection();
    let websockets = if name == ANY_ORIGIN { of_any_origin } else { websockets };
    let address = peer.address;
    let detecting = async {
        let (first, bytes) = match name {
            WEBSOCKET => (First::Http, Bytes::new()),
            _ => {
                read_first(&mut stream, |first| recognise(first, broker.protocols(), name)).await?
            }
        };
        let stream = stream.preceded_by(bytes);
        Ok::<_, Undetected>(match first {
            First::Protocol(protocol) => Detected { protocol, name: "", stream },
            First::Http => {
                let server_name = peer.tls.as_ref().and_then(|tls| tls.server_name.as_deref());
                let upgraded = upgrade::accept(stream, websockets, server_name).await;
                let Upgraded { frames, agreed, is_local } =
                    upgraded.map_err(|error| match error.kind() {
                        io::ErrorKind::InvalidData => {
                            Undetected::Refused(RefusalKind::Connection, error.to_string())
                        }
                        _ => Undetected::Disconnected(error),
                    })?;
                if !is_local {
                    peer.address = remote_address(address);
                }
                in_websocket(frames, agreed, broker.protocols()).await?
            }
        })
    };
    let refuse = |kind, reason: &str| {
        let refusal = Refusal::new(kind, address, reason);
        broker.inner().refusals().log(&Refusal { protocol: Some(name), ..refusal });
    };
    let started = tokio::time::Instant::now();
    let detected = tokio::select! {
        detected = tokio::time::timeout(timeout.saturating_sub(spent), detecting) => detected,
        () = closing.clone().requested() => return Next::END,
    };
    let spent = spent + started.elapsed();
    match detected {
        Ok(Ok(Detected { protocol, name, stream })) => {
            let client = Client { stream, peer, advertised, elsewhere, closing, spent };
            return client.serve(broker, protocol, name, !name.is_empty());
        }
        Ok(Err(Undetected::Refused(kind, reason))) => refuse(kind, &reason),
        Ok(Err(Undetected::Disconnected(error))) => {
            tracing::debug!(peer = %address, %error, "client disconnected before its first request");
        }
        Err(_) => {
            let reason = "no protocol was recognised within limits.handshake_timeout";
            refuse(RefusalKind::UnknownProtocol, reason);
        }
    }
    Next::END
}

/// Tells the protocol in a WebSocket: by the subprotocol if that is one protocol's alone, else by the
/// first bytes.
pub(crate) async fn in_websocket<'p>(
    mut frames: Frames<Stream>,
    agreed: Agreed,
    protocols: &'p [Served],
) -> Result<Detected<'p>, Undetected> {
    let name = match agreed {
        Agreed::On(subprotocol) => {
            let mut named = protocols.iter().filter(|p| p.row.subprotocols.contains(&subprotocol));
            if let (Some(protocol), None) = (named.next(), named.next()) {
                let stream = Stream::new(frames);
                return Ok(Detected { protocol, name: subprotocol.name, stream });
            }
            subprotocol.name
        }
        Agreed::OnNone => ANY.plain.name,
    };
    let (first, bytes) = read_first(&mut frames, |first| recognise(first, protocols, name)).await?;
    let First::Protocol(protocol) = first else {
        return Err(refused("HTTP in a WebSocket"));
    };
    if let Some(subprotocol) = protocol.row.subprotocols.first() {
        frames.set_payload(subprotocol.payload);
    }
    let stream = Stream::new(frames).preceded_by(bytes);
    Ok(Detected { protocol, name: protocol.row.name, stream })
}

/// The protocol of a client of `name` that began with `first`; `None` if more bytes are needed. At
/// `any` it may be every protocol, or HTTP. At a listener that several protocols share, the first
/// of them answers clients that begin like none of them.
pub(crate) fn recognise<'p>(
    first: &[u8],
    protocols: &'p [Served],
    name: &str,
) -> Result<Option<First<&'p Served>>, Undetected> {
    let is_any = is_any(name);
    let candidates = protocols.iter().filter(|protocol| is_any || protocol.row.is_named(name));
    let served = candidates.clone().flat_map(|protocol| {
        protocol.row.first_bytes.iter().map(move |first_bytes| (*first_bytes, protocol))
    });
    match (tell(first, served), candidates.clone().next()) {
        (Ok(None), _) => Ok(None),
        (Ok(Some(First::Protocol(protocol))), _) => Ok(Some(First::Protocol(protocol))),
        (_, Some(default)) if !is_any => Ok(Some(First::Protocol(default))),
        (Ok(Some(First::Http)), _) => Ok(Some(First::Http)),
        (Err(_), _) if first.starts_with(b"PRI") => {
            Err(refused("HTTP/2 is served only at the listeners aws and awss"))
        }
        (Err(why), _) => Err(refused(&why.to_string())),
    }
}

fn refused(why: &str) -> Undetected {
    Undetected::Refused(RefusalKind::UnknownProtocol, why.to_owned())
}

/// Reads a client's first bytes until `recognise` returns something; also returns the bytes.
async fn read_first<S: AsyncRead + Unpin, T>(
    stream: &mut S,
    recognise: impl Fn(&[u8]) -> Result<Option<T>, Undetected>,
) -> Result<(T, Bytes), Undetected> {
    let mut first = [0; FIRST_BYTES_MAX];
    let mut len = 0;
    loop {
        if let Some(recognised) = recognise(&first[..len])? {
            return Ok((recognised, Bytes::copy_from_slice(&first[..len])));
        }
        let read = stream.read(&mut first[len..]).await?;
        if read == 0 {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        len += read;
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test]
    async fn bytes_read_for_detection_are_kept() {
        let (mut client, server) = tokio::io::duplex(64);
        let mut server = Stream::new(server);
        for piece in [&b"A"[..], b"MQP\0\0\x09\x01", b"rest"] {
            client.write_all(piece).await.expect("room");
        }
        drop(client);
        let is_amqp = |first: &[u8]| Ok((first.len() >= 4).then(|| first.starts_with(b"AMQP")));
        let (is_amqp, first) = read_first(&mut server, is_amqp).await.expect("told");
        assert!(is_amqp);
        let mut all = Vec::new();
        let mut stream = server.preceded_by(first);
        stream.read_to_end(&mut all).await.expect("read");
        assert_eq!(all, b"AMQP\0\0\x09\x01rest");
    }
}
