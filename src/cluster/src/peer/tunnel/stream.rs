//! One client's stream in a tunnel. It closes as a TCP socket does: a shutdown ends one direction,
//! written bytes are still sent after a drop, and bytes that nobody will read cause a reset.
//!
//! h2 drops chunks while it holds its lock, so it must never be called with [`State`] locked.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::{Buf, Bytes};
use h2::{FlowControl, Reason, RecvStream, SendStream};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::{Buffers, INTERRUPTED, TunnelHealth, broken};

/// How long the last bytes may take to leave before a stream is reset.
const LINGER: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Standby,
    Leader,
}

/// What the streams of a tunnel share. Each holds one reference, which counts them.
#[derive(Debug)]
pub(super) struct TunnelState {
    side: Side,
    buffers: Arc<Buffers>,
    health: TunnelHealth,
}

impl TunnelState {
    pub(super) fn new(side: Side, buffers: Arc<Buffers>, health: TunnelHealth) -> Arc<TunnelState> {
        Arc::new(TunnelState { side, buffers, health })
    }
}

#[derive(Debug)]
struct Shared {
    tunnel: Arc<TunnelState>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    unread: VecDeque<u8>,
    /// What follows the unread bytes, once the other node sends no more.
    end: Option<Result<(), io::ErrorKind>>,
    reader: Option<Waker>,
    unsent: usize,
    writer: Option<Waker>,
    /// See [`StreamStatus::interrupt`].
    is_interrupted: bool,
}

impl Shared {
    /// Copies frames out of h2, where even a tiny one keeps a whole read buffer in memory.
    fn receive(&self, cx: &mut Context<'_>, from: &mut RecvStream) {
        let (mut reader, mut is_open) = (None, self.state.lock().end.is_none());
        while is_open && let Poll::Ready(frame) = from.poll_data(cx) {
            let mut state = self.state.lock();
            match frame {
                Some(Ok(bytes)) => {
                    self.tunnel.buffers.unread.fetch_add(bytes.len(), Ordering::Relaxed);
                    state.unread.extend(&bytes[..]);
                }
                Some(Err(error)) => state.end = Some(Err(super::kind_of(&error))),
                None => state.end = Some(Ok(())),
            }
            is_open = state.end.is_none();
            reader = state.reader.take().or(reader);
        }
        if let Some(reader) = reader {
            reader.wake();
        }
    }

    /// Waits until fewer than `limit` bytes are unsent, and returns the difference.
    fn poll_unsent_below(&self, cx: &Context<'_>, limit: usize) -> Poll<usize> {
        let mut state = self.state.lock();
        if state.unsent < limit {
            return Poll::Ready(limit - state.unsent);
        }
        state.writer = Some(cx.waker().clone());
        Poll::Pending
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.tunnel.buffers.unread.fetch_sub(self.state.get_mut().unread.len(), Ordering::Relaxed);
    }
}

/// Written bytes, which count as unsent until h2 drops them.
#[derive(Debug)]
pub(super) struct Chunk {
    bytes: Bytes,
    len: usize,
    stream: Arc<Shared>,
}

impl Chunk {
    fn new(bytes: Bytes, stream: &Arc<Shared>) -> Chunk {
        let len = bytes.len();
        stream.tunnel.buffers.unsent.fetch_add(len, Ordering::Relaxed);
        stream.state.lock().unsent += len;
        Chunk { bytes, len, stream: Arc::clone(stream) }
    }
}

impl Buf for Chunk {
    fn remaining(&self) -> usize {
        self.bytes.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.bytes
    }

    fn advance(&mut self, count: usize) {
        self.bytes.advance(count);
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        self.stream.tunnel.buffers.unsent.fetch_sub(self.len, Ordering::Relaxed);
        let mut state = self.stream.state.lock();
        state.unsent -= self.len;
        let writer = state.writer.take();
        drop(state);
        if let Some(writer) = writer {
            writer.wake();
        }
    }
}

/// Observes a stream in a tunnel.
#[derive(Debug)]
pub struct StreamStatus(Arc<Shared>);

impl StreamStatus {
    /// Whether the other node sends no more, even if some of its bytes are still unread.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.0.state.lock().end.is_some()
    }

    /// The health of its tunnel.
    #[must_use]
    pub fn health(&self) -> TunnelHealth {
        self.0.tunnel.health.clone()
    }

    /// Makes the stream's drop tell the other node that the client has not closed the connection.
    pub fn interrupt(&self) {
        self.0.state.lock().is_interrupted = true;
    }
}

pub(in crate::peer) struct TunnelStream {
    shared: Arc<Shared>,
    credit: FlowControl,
    /// A drop passes the sending half to [`run`].
    send: Option<(SendStream<Chunk>, oneshot::Sender<SendStream<Chunk>>)>,
}

impl TunnelStream {
    pub(super) fn new(
        send: SendStream<Chunk>,
        mut receive: RecvStream,
        tunnel: Arc<TunnelState>,
    ) -> TunnelStream {
        let shared = Arc::new(Shared { tunnel, state: Mutex::default() });
        let credit = receive.flow_control().clone();
        let (on_drop, dropped) = oneshot::channel();
        isthmus_tasks::reported("tunnel-stream", run(Arc::clone(&shared), receive, dropped))
            .spawn();
        TunnelStream { shared, credit, send: Some((send, on_drop)) }
    }

    pub(in crate::peer) fn status(&self) -> StreamStatus {
        StreamStatus(Arc::clone(&self.shared))
    }

    fn sender(&mut self) -> &mut SendStream<Chunk> {
        &mut self.send.as_mut().expect("only a drop takes it").0
    }

    fn end_sending(&mut self) {
        let end = Chunk::new(Bytes::new(), &self.shared);
        // This fails only if the direction has already ended.
        self.sender().send_data(end, true).ok();
    }
}

impl Drop for TunnelStream {
    fn drop(&mut self) {
        let is_interrupted = self.shared.state.lock().is_interrupted;
        if is_interrupted {
            self.sender().send_reset(INTERRUPTED);
        } else {
            self.end_sending();
        }
        if let Some((send, on_drop)) = self.send.take() {
            on_drop.send(send).ok();
        }
    }
}

/// Why a stream accepts no more bytes. The leader does not read a client whose outbox is full, so
/// this may be all that it learns.
fn write_error(send: &mut SendStream<Chunk>, cx: &mut Context<'_>) -> io::Error {
    match send.poll_reset(cx) {
        Poll::Ready(Ok(INTERRUPTED)) => io::ErrorKind::NetworkDown.into(),
        Poll::Ready(Err(error)) => broken(error),
        Poll::Ready(Ok(_)) | Poll::Pending => io::ErrorKind::BrokenPipe.into(),
    }
}

/// Receives a stream's bytes whether or not its owner reads, and closes it after a drop.
async fn run(
    shared: Arc<Shared>,
    mut receive: RecvStream,
    mut dropped: oneshot::Receiver<SendStream<Chunk>>,
) {
    let owned = poll_fn(|cx| {
        shared.receive(cx, &mut receive);
        Pin::new(&mut dropped).poll(cx)
    });
    if let Ok(send) = owned.await {
        // Boxed, so that open streams reserve no memory for it.
        Box::pin(close(shared, receive, send)).await;
    }
}

async fn close(shared: Arc<Shared>, mut receive: RecvStream, mut send: SendStream<Chunk>) {
    if shared.tunnel.side == Side::Standby {
        // The leader may read a blocked publisher's last messages much later.
        poll_fn(|cx| {
            shared.receive(cx, &mut receive);
            let state = shared.state.lock();
            let is_quiet = state.end.is_none() && state.unread.is_empty();
            if is_quiet { Poll::Pending } else { Poll::Ready(()) }
        })
        .await;
    }
    if timeout(LINGER, poll_fn(|cx| shared.poll_unsent_below(cx, 1))).await.is_err() {
        send.send_reset(Reason::CANCEL);
    }
    // Dropping both halves resets the stream if the other node is still sending.
}

impl AsyncRead for TunnelStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let mut state = this.shared.state.lock();
        if state.unread.is_empty() {
            if let Some(end) = state.end {
                return Poll::Ready(Ok(end?));
            }
            state.reader = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let len = state.unread.len().min(buf.remaining());
        let (front, back) = state.unread.as_slices();
        let in_front = front.len().min(len);
        buf.put_slice(&front[..in_front]);
        buf.put_slice(&back[..len - in_front]);
        state.unread.drain(..len);
        if state.unread.is_empty() {
            state.unread = VecDeque::new();
        }
        drop(state);
        this.shared.tunnel.buffers.unread.fetch_sub(len, Ordering::Relaxed);
        // Bytes that arrived before a reset are still valid.
        this.credit.release_capacity(len).ok();
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for TunnelStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let offered: usize = slices.iter().map(|slice| slice.len()).sum();
        if offered == 0 {
            return Poll::Ready(Ok(0));
        }
        let window = this.shared.tunnel.buffers.send_window();
        let wanted = offered.min(ready!(this.shared.poll_unsent_below(cx, window)));
        let sender = this.sender();
        sender.reserve_capacity(wanted);
        let mut capacity = sender.capacity();
        while capacity == 0 {
            let granted =
                ready!(sender.poll_capacity(cx)).ok_or_else(|| write_error(sender, cx))?;
            capacity = granted.map_err(broken)?;
        }
        let len = wanted.min(capacity);
        let mut bytes = Vec::with_capacity(len);
        for slice in slices {
            bytes.extend_from_slice(&slice[..slice.len().min(len - bytes.len())]);
        }
        let chunk = Chunk::new(bytes.into(), &this.shared);
        this.sender().send_data(chunk, false).map_err(broken)?;
        Poll::Ready(Ok(len))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().end_sending();
        Poll::Ready(Ok(()))
    }
}
