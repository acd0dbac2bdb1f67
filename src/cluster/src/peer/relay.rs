//! Copies a forwarded client's bytes between its socket and the leader.

use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf, split};
use tokio::time::timeout;

use super::PeerStream;
use super::tunnel::FRAME_BYTES_MAX;

/// How long a client may take to close its connection once the leader has closed it.
const GOODBYE: Duration = Duration::from_secs(3);

/// How long a client may read nothing before checking that the leader still serves it.
const STALL_CHECK: Duration = Duration::from_secs(30);

/// Reads grow while the writer accepts them, so a client with a small window keeps a small buffer.
const PIECE: usize = 4 << 10;
const PIECE_MAX: usize = FRAME_BYTES_MAX as usize;

type Reader<'a> = dyn AsyncRead + Send + Unpin + 'a;
type Writer<'a> = dyn AsyncWrite + Send + Unpin + 'a;

/// Copies in both directions until both ends have closed. Once the leader has closed, the client
/// has a few seconds to do so as well. That close is not read while the client is stalled, so
/// `is_served` is asked instead.
pub async fn relay(
    client: &mut dyn PeerStream,
    leader: &mut dyn PeerStream,
    is_served: impl Fn() -> bool,
) {
    let (mut from_client, mut to_client) = split(client);
    let (mut from_leader, mut to_leader) = split(leader);
    let mut up = pin!(copy(&mut from_client, &mut to_leader, || true));
    let mut down = pin!(copy(&mut from_leader, &mut to_client, is_served));
    tokio::select! {
        // In this order, so that a simulation replays.
        biased;
        ended = &mut up => match ended {
            // The client sends no more, and may still receive.
            Ok(()) => drop(down.await),
            Err(_) => drop(timeout(GOODBYE, down).await),
        },
        _ = &mut down => drop(timeout(GOODBYE, up).await),
    }
}

/// Copies one direction, and then shuts it down.
async fn copy(
    from: &mut Reader<'_>,
    to: &mut Writer<'_>,
    keeps_waiting: impl Fn() -> bool,
) -> io::Result<()> {
    let mut size = PIECE;
    loop {
        let stop = poll_fn(|cx| poll_copy(cx, from, to, &mut size)).await?;
        let mut finishing = pin!(async {
            let Stop::Blocked(unwritten) = &stop else { return to.shutdown().await };
            to.write_all(unwritten).await?;
            to.flush().await
        });
        loop {
            match timeout(STALL_CHECK, &mut finishing).await {
                Ok(finished) => break finished?,
                Err(_) if keeps_waiting() => {}
                Err(elapsed) => return Err(elapsed.into()),
            }
        }
        if let Stop::Ended(result) = &stop {
            return Ok((*result)?);
        }
    }
}

enum Stop {
    /// The writer has not accepted these bytes, or is not flushed.
    Blocked(Vec<u8>),
    /// The reader has ended or failed.
    Ended(Result<(), io::ErrorKind>),
}

/// Copies through the stack, so that only a blocked client needs a buffer.
fn poll_copy(
    cx: &mut Context<'_>,
    from: &mut Reader<'_>,
    to: &mut Writer<'_>,
    size: &mut usize,
) -> Poll<io::Result<Stop>> {
    let mut space = [const { MaybeUninit::uninit() }; PIECE_MAX];
    loop {
        let mut piece = ReadBuf::uninit(&mut space[..*size]);
        let read = std::task::ready!(Pin::new(&mut *from).poll_read(cx, &mut piece));
        let bytes = piece.filled();
        if read.is_err() || bytes.is_empty() {
            return Poll::Ready(Ok(Stop::Ended(read.map_err(|error| error.kind()))));
        }
        let written = match Pin::new(&mut *to).poll_write(cx, bytes)? {
            Poll::Ready(written) => written,
            Poll::Pending => 0,
        };
        if written < bytes.len() || Pin::new(&mut *to).poll_flush(cx)?.is_pending() {
            return Poll::Ready(Ok(Stop::Blocked(bytes[written..].to_vec())));
        }
        *size = (written * 2).clamp(*size, PIECE_MAX);
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, DuplexStream, duplex};

    use super::*;

    /// A client that reads nothing, and the task that passes it data. The leader has sent more than
    /// the buffers hold, and closed.
    async fn stuck(is_served: bool) -> (DuplexStream, tokio::task::JoinHandle<()>) {
        let (client, mut near_client) = duplex(64);
        let (mut leader, mut near_leader) = duplex(64);
        let passing = tokio::spawn(async move {
            relay(&mut near_client, &mut near_leader, || is_served).await;
        });
        // The leader closes after this, which cannot be noticed yet.
        tokio::spawn(async move { leader.write_all(&[7; 3 * PIECE]).await });
        tokio::time::sleep(Duration::from_secs(3600)).await;
        (client, passing)
    }

    #[tokio::test(start_paused = true)]
    async fn client_that_reads_nothing_stays_while_the_leader_serves_it() {
        let (_client, passing) = stuck(false).await;
        assert!(passing.is_finished(), "its place is kept though nobody serves it");
        let (mut client, passing) = stuck(true).await;
        assert!(!passing.is_finished(), "it may read again at any time");
        let mut heard = Vec::new();
        client.read_to_end(&mut heard).await.expect("to the end");
        assert_eq!(heard, [7; 3 * PIECE]);
    }

    #[tokio::test(start_paused = true)]
    async fn client_is_disconnected_when_the_leader_is_gone() {
        let (mut client, mut near_client) = duplex(64);
        let (leader, mut near_leader) = duplex(64);
        let passing = tokio::spawn(async move {
            relay(&mut near_client, &mut near_leader, || true).await;
        });
        let (_from, mut to) = split(leader);
        to.write_all(&[7; 100]).await.expect("there is room");
        drop((_from, to));
        client.write_all(b"a heartbeat").await.expect("there is room");
        tokio::time::sleep(2 * GOODBYE).await;
        assert!(passing.is_finished());
    }
}
