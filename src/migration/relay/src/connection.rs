//! One relayed connection.

use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::FutureExt;
use isthmus_api::migrations::cutover::{RelayProtocol, RelayRoute};
use isthmus_broker::cluster::peer::relay;
use isthmus_broker::{Closing, Peer, Refusal, RefusalKind, Stream};
use isthmus_front::whole_frames::WholeFrames;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::task::unconstrained;
use tokio::time::timeout;

use crate::upstream::{Dialled, is_loopback};
use crate::{Handshake, Relay, Upstreams};

/// How long the old broker may take to read the client's last bytes and close the connection.
const LAST_BYTES: Duration = Duration::from_secs(1);

/// More than the first frame of the stream protocol.
const FIRST_BYTES_MAX: u64 = 4 << 10;

/// A client that is to be relayed.
pub struct Client {
    /// Its bytes, without TLS and WebSocket frames.
    pub stream: Stream,
    /// Who it is.
    pub peer: Peer,
    /// What it speaks.
    pub protocol: RelayProtocol,
    /// Whether `stream` is a WebSocket.
    pub is_websocket: bool,
    /// Requested when this node, or the standby that forwards the client, stops.
    pub closing: Closing,
}

/// The permission to relay one client. It counts as an open connection until it is dropped.
pub struct Ticket {
    relay: Arc<Relay>,
    upstreams: Arc<Upstreams>,
    stop: Closing,
    /// This end of its socket to the old broker.
    local: Option<SocketAddr>,
}

/// Why a client is not relayed, and what helps.
struct Refused(String, &'static str);

impl Ticket {
    pub(crate) fn new(relay: Arc<Relay>, upstreams: Arc<Upstreams>, stop: Closing) -> Ticket {
        Ticket { relay, upstreams, stop, local: None }
    }

    /// Connects to the old broker, and returns the future that relays the client. That is much
    /// smaller than this one. `None` if the client is to be closed; a refusal has been logged.
    pub async fn open(mut self, client: Client) -> Option<impl Future<Output = ()> + Send> {
        let Client { mut stream, peer, protocol, is_websocket, closing } = client;
        let connected = tokio::select! {
            biased;
            () = self.stopped(&closing) => return None,
            connected = self.connect(&peer, protocol) => connected,
        };
        let upstream = match connected {
            Ok(upstream) => upstream,
            Err(Refused(reason, remedy)) => {
                let refusal = Refusal::new(RefusalKind::Connection, peer.address, &reason);
                let (protocol, remedy) = (Some(protocol.name()), Some(remedy));
                self.relay.broker.refusals().log(&Refusal { protocol, remedy, ..refusal });
                return None;
            }
        };
        tracing::debug!(peer = %peer.address, local = ?self.local, "relaying a client to the old broker");
        stream = with_first_bytes_joined(stream);
        if is_websocket && protocol == RelayProtocol::Stomp {
            stream = Stream::new(WholeFrames::new(stream));
        }
        let observer = Observer {
            handshake: Handshake::new(protocol),
            relay: Arc::clone(&self.relay),
            protocol,
            peer,
            stop: self.stop.clone(),
        };
        Some(self.copy(stream, upstream, Box::new(observer), closing))
    }

    fn stopped(&self, closing: &Closing) -> impl Future<Output = ()> + use<> {
        let (stop, closing) = (self.stop.clone().requested(), closing.clone().requested());
        async {
            tokio::select! {
                biased;
                () = stop => {}
                () = closing => {}
            }
        }
    }

    async fn connect(
        &mut self,
        peer: &Peer,
        protocol: RelayProtocol,
    ) -> Result<isthmus_outbound::Stream, Refused> {
        let upstreams = Arc::clone(&self.upstreams);
        let routes = {
            let mut state = self.relay.state.lock();
            if state.sockets.is_open(peer.address) {
                return Err(Refused(
                    "the old broker's address leads back to this broker".to_owned(),
                    "repeat `isthmus migrate start` with an address that only the old broker has",
                ));
            }
            state.rotation.next(&upstreams.routes, protocol, peer.tls.is_some())
        };
        let mut refused = Refused(
            format!("no {} listener of the old broker is known", protocol.name()),
            "repeat `isthmus migrate start` with --relay and the listener's URI",
        );
        for route in routes {
            match self.connect_to(route, peer).await {
                Ok(upstream) => return Ok(upstream),
                Err(why) => refused = why,
            }
        }
        Err(refused)
    }

    async fn connect_to(
        &mut self,
        route: &RelayRoute,
        peer: &Peer,
    ) -> Result<isthmus_outbound::Stream, Refused> {
        let connector = self.upstreams.connector.clone();
        let connected = match Dialled::to(&connector, route).await {
            Ok(dialled) if dialled.is_loopback && !is_loopback(peer.address) => {
                return Err(Refused(
                    "the old broker is reached over loopback, and would take this remote client \
                     for a local one"
                        .to_owned(),
                    "repeat `isthmus migrate start` with an address of the old broker that is not \
                     a loopback address",
                ));
            }
            Ok(dialled) => {
                // Before the first byte, which a listener of this cluster would wait for.
                self.set_socket(Some(dialled.local));
                dialled.secure(&connector, route).await
            }
            Err(error) => Err(error),
        };
        self.relay.state.lock().rotation.report(route, connected.is_err());
        connected.map_err(|error| {
            self.set_socket(None);
            let reason = format!("cannot relay the client to the old broker: {error}");
            Refused(reason, "check that the old broker is running, and that this node can reach it")
        })
    }

    fn set_socket(&mut self, local: Option<SocketAddr>) {
        let sockets = &mut self.relay.state.lock().sockets;
        if let Some(ended) = std::mem::replace(&mut self.local, local) {
            sockets.end(ended);
        }
        if let Some(local) = local {
            sockets.add(local);
        }
    }

    async fn copy(
        mut self,
        mut stream: Stream,
        mut upstream: isthmus_outbound::Stream,
        observer: Box<Observer>,
        closing: Closing,
    ) {
        let is_stopped = AtomicBool::new(false);
        let mut client =
            Tap { stream: &mut stream, is_stopped: &is_stopped, observer: Some(observer) };
        // A stalled client is the old broker's to close.
        let mut copying = pin!(relay(&mut client, &mut upstream, || true));
        tokio::select! {
            biased;
            () = self.stopped(&closing) => {
                // The old broker sees a half-close, so its confirms still reach the client.
                is_stopped.store(true, Ordering::Relaxed);
                timeout(LAST_BYTES, copying).await.ok();
            }
            () = &mut copying => {}
        }
        // Before the socket is closed, and another connection can get its port.
        self.set_socket(None);
    }
}

/// Detecting the protocol has split the client's first frame. RabbitMQ's stream listener closes a
/// connection whose first frame arrives in pieces.
fn with_first_bytes_joined(mut stream: Stream) -> Stream {
    let (mut first, mut limited) = (Vec::new(), (&mut stream).take(FIRST_BYTES_MAX));
    // After an error or the end, the next read ends too.
    let _ended = unconstrained(limited.read_to_end(&mut first)).now_or_never();
    stream.preceded_by(first.into())
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.set_socket(None);
        let mut state = self.relay.state.lock();
        state.tickets -= 1;
        if state.tickets == 0 {
            self.relay.all_ended.notify_waiters();
        }
    }
}

/// What a connection needs only until the old broker has responded to its login.
struct Observer {
    handshake: Handshake,
    relay: Arc<Relay>,
    protocol: RelayProtocol,
    peer: Peer,
    stop: Closing,
}

/// A client's stream, whose input ends when the relay stops.
struct Tap<'a> {
    stream: &'a mut Stream,
    is_stopped: &'a AtomicBool,
    observer: Option<Box<Observer>>,
}

impl AsyncRead for Tap<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.is_stopped.load(Ordering::Relaxed) {
            return Poll::Ready(Ok(()));
        }
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
        if let Some(observer) = &mut self.observer {
            observer.handshake.client_sent(&buf.filled()[before..]);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Tap<'_> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(cx, bytes))?;
        if let Some(observer) = &mut self.observer
            && let Some(outcome) = observer.handshake.broker_sent(&bytes[..written])
            && let Some(observer) = self.observer.take()
        {
            let Observer { relay, protocol, peer, stop, .. } = *observer;
            relay.logins.add(protocol, peer, outcome, &stop);
        }
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
