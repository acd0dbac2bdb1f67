//! Tunnels: lasting HTTP/2 connections that carry one stream for each forwarded client (ADR 47).

mod buffers;
mod health;
mod read_ahead;
mod stream;

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use h2::{Ping, PingPong, Reason, client::SendRequest};
use tokio::task::AbortHandle;
use tokio::time::{Instant, Sleep, sleep};

pub(super) use self::buffers::Buffers;
use self::buffers::WINDOW_MAX;
pub use self::health::TunnelHealth;
use self::read_ahead::ReadAhead;
pub use self::stream::StreamStatus;
pub(super) use self::stream::TunnelStream;
use self::stream::{Chunk, Side, TunnelState};
use super::dial::{BoxedStream, late};

/// The largest window that HTTP/2 allows.
const CONNECTION_WINDOW: u32 = i32::MAX as u32;

/// Stalled streams hold connection credit too, so together they may use only half of it.
pub(super) const STREAMS_MAX: usize = CONNECTION_WINDOW as usize / 2 / WINDOW_MAX;

/// With its header, a frame fits into the send buffer of rustls, and so into one system call.
pub(super) const FRAME_BYTES_MAX: u32 = 63 << 10;

const PING_INTERVAL: Duration = Duration::from_secs(2);

/// Intervals are counted, not timed, because the whole host may have been paused.
const MISSED_PINGS_MAX: u32 = 5;

/// Resets the stream of a client that the standby has disconnected on its own.
const INTERRUPTED: Reason = Reason::CONNECT_ERROR;

/// h2's two builders share no trait.
macro_rules! builder {
    ($side:ident, $window:expr) => {
        h2::$side::Builder::new()
            .initial_connection_window_size(CONNECTION_WINDOW)
            .initial_window_size($window)
            .max_frame_size(FRAME_BYTES_MAX)
            // These guards close the whole connection, and ordinary clients would trigger them.
            .max_pending_accept_reset_streams(usize::MAX)
            .max_local_error_reset_streams(None)
            .data_frame_budget(usize::MAX)
    };
}

/// The standby's end of a tunnel. It closes when this and all its streams are dropped.
#[derive(Debug)]
pub(super) struct Tunnel {
    requests: SendRequest<Chunk>,
    state: Arc<TunnelState>,
    driver: AbortHandle,
}

impl Tunnel {
    /// Starts a tunnel on a connection whose handshake is complete.
    pub(super) async fn start(io: BoxedStream, buffers: Arc<Buffers>) -> io::Result<Tunnel> {
        let window = buffers.receive_window();
        let handshake = builder!(client, window).handshake(ReadAhead::new(io));
        let (requests, mut connection) = handshake.await.map_err(broken)?;
        let mut upkeep = Upkeep::new(connection.ping_pong(), Arc::clone(&buffers), window);
        let state = TunnelState::new(Side::Standby, buffers, upkeep.health.clone());
        let driver = isthmus_tasks::reported("tunnel", async move {
            let ended = poll_fn(|cx| {
                upkeep.poll(cx, |window| connection.set_initial_window_size(window))?;
                Pin::new(&mut connection).poll(cx).map_err(broken)
            });
            if let Err(error) = ended.await {
                tracing::info!(%error, "lost a connection that forwards clients to the leader");
            }
        })
        .spawn();
        Ok(Tunnel { requests, state, driver: driver.abort_handle() })
    }

    pub(super) fn is_open(&self) -> bool {
        !self.driver.is_finished()
    }

    /// The number of streams, including those that are opening or closing.
    pub(super) fn streams(&self) -> usize {
        Arc::strong_count(&self.state) - 1
    }

    /// Requests a stream. An immediate error is permanent: the connection has failed, or has used
    /// up its stream IDs.
    pub(super) fn open(
        &self,
    ) -> io::Result<impl Future<Output = io::Result<TunnelStream>> + use<>> {
        let request = http::Request::post("http://leader/").body(()).map_err(io::Error::other)?;
        let (response, send) =
            self.requests.clone().send_request(request, false).map_err(broken)?;
        let state = Arc::clone(&self.state);
        Ok(async move {
            let receive = response.await.map_err(broken)?.into_body();
            Ok(TunnelStream::new(send, receive, state))
        })
    }
}

/// Runs the leader's end of a tunnel, and passes each new stream to `on_stream`.
pub(super) async fn serve(
    io: BoxedStream,
    buffers: Arc<Buffers>,
    mut on_stream: impl FnMut(TunnelStream) -> io::Result<()>,
) -> io::Result<()> {
    let window = buffers.receive_window();
    let handshake = builder!(server, window).handshake::<_, Chunk>(io);
    let handshake = tokio::time::timeout(PING_INTERVAL * MISSED_PINGS_MAX, handshake);
    let mut connection = handshake.await?.map_err(broken)?;
    let mut upkeep = Upkeep::new(connection.ping_pong(), Arc::clone(&buffers), window);
    let state = TunnelState::new(Side::Leader, buffers, upkeep.health.clone());
    poll_fn(|cx| {
        upkeep.poll(cx, |window| connection.set_initial_window_size(window))?;
        while let Some(accepted) = ready!(connection.poll_accept(cx)) {
            let (request, mut respond) = accepted.map_err(broken)?;
            // This fails if the standby has already cancelled the stream.
            if let Ok(send) = respond.send_response(http::Response::new(()), false) {
                on_stream(TunnelStream::new(send, request.into_body(), Arc::clone(&state)))?;
            }
        }
        Poll::Ready(Ok(()))
    })
    .await
}

/// Detects a dead peer, and adapts the streams' window to the node's memory use.
struct Upkeep {
    pings: PingPong,
    missed_pings: u32,
    health: TunnelHealth,
    timer: Pin<Box<Sleep>>,
    buffers: Arc<Buffers>,
    window: u32,
}

impl Upkeep {
    fn new(pings: Option<PingPong>, buffers: Arc<Buffers>, window: u32) -> Upkeep {
        let pings = pings.expect("taken once for each connection");
        let (health, timer) = (TunnelHealth::default(), Box::pin(sleep(PING_INTERVAL)));
        Upkeep { pings, missed_pings: 0, health, timer, buffers, window }
    }

    /// Call this before polling the connection, which sends what it has queued.
    fn poll(
        &mut self,
        cx: &mut Context<'_>,
        set_window: impl FnOnce(u32) -> Result<(), h2::Error>,
    ) -> io::Result<()> {
        let mut is_due = false;
        while self.timer.as_mut().poll(cx).is_ready() {
            self.timer.as_mut().reset(Instant::now() + PING_INTERVAL);
            self.ping(cx)?;
            is_due = true;
        }
        self.take_pong(cx);
        // Each change visits all streams, so windows shrink at once but grow only periodically.
        let wanted = self.buffers.receive_window();
        let is_outdated = wanted < self.window || is_due && wanted > self.window;
        // This fails until the previous change is acknowledged.
        if is_outdated && set_window(wanted).is_ok() {
            self.window = wanted;
        }
        Ok(())
    }

    fn take_pong(&mut self, cx: &mut Context<'_>) {
        if self.missed_pings > 0 && matches!(self.pings.poll_pong(cx), Poll::Ready(Ok(_))) {
            self.missed_pings = 0;
            self.health.pong_received();
        }
    }

    fn ping(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        self.take_pong(cx);
        self.missed_pings += 1;
        match self.missed_pings {
            1 => {
                self.health.ping_sent();
                self.pings.send_ping(Ping::opaque()).map_err(broken)
            }
            ..=MISSED_PINGS_MAX => Ok(()),
            _ => Err(late("a ping")),
        }
    }
}

fn broken(error: h2::Error) -> io::Error {
    io::Error::new(kind_of(&error), error)
}

/// `NetworkDown` tells the leader that the cluster has ended the connection, and not the client.
fn kind_of(error: &h2::Error) -> io::ErrorKind {
    let is_by_client = error.is_reset() && error.reason() != Some(INTERRUPTED);
    if is_by_client { io::ErrorKind::ConnectionReset } else { io::ErrorKind::NetworkDown }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
    use tokio::sync::mpsc;

    use super::*;

    /// A tunnel with one stream, and that stream's ends at the standby and at the leader.
    async fn forwarded() -> (Tunnel, TunnelStream, TunnelStream) {
        let (near, far) = duplex(64 << 10);
        let (accept, mut accepted) = mpsc::unbounded_channel();
        let on_stream = move |stream| accept.send(stream).map_err(|_| io::ErrorKind::Other.into());
        tokio::spawn(serve(Box::new(far), Arc::default(), on_stream));
        let tunnel = Tunnel::start(Box::new(near), Arc::default()).await.expect("it starts");
        let at_standby = tunnel.open().expect("it is open").await.expect("it is accepted");
        (tunnel, at_standby, accepted.recv().await.expect("it has arrived"))
    }

    #[tokio::test(start_paused = true)]
    async fn the_leader_learns_that_the_standby_has_ended_a_connection() {
        let (_tunnel, at_standby, mut at_leader) = forwarded().await;
        drop(at_standby);
        assert_eq!(at_leader.read(&mut [0]).await.expect("the client has closed it"), 0);

        let (_tunnel, at_standby, mut at_leader) = forwarded().await;
        at_standby.status().interrupt();
        drop(at_standby);
        let read = at_leader.read(&mut [0]).await.expect_err("it is reset");
        let written = at_leader.write(b"late").await.expect_err("it is reset");
        assert_eq!([read.kind(), written.kind()], [io::ErrorKind::NetworkDown; 2]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_tunnel_that_answers_pings_is_never_silent() {
        let (_tunnel, _at_standby, at_leader) = forwarded().await;
        for _ in 0..50 {
            sleep(PING_INTERVAL / 7).await;
            assert!(!at_leader.status().health().is_silent());
        }
    }
}
