//! Presents a WebSocket that the HTTP server has accepted as one that is just beginning.
//!
//! It then takes the same path as at `any`, and a standby forwards its frames unchanged. Only the
//! leader sees whole STOMP frames, each of which must become one WebSocket message.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use isthmus_broker::Stream;
use isthmus_front::upgrade::Agreed;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The origin has been checked, and the peer's address already shows whether it is local.
const REQUEST: &str = "GET /ws HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\n\
    Connection: upgrade\r\nSec-WebSocket-Version: 13\r\n\
    Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n";

const END_OF_RESPONSE: [u8; 4] = *b"\r\n\r\n";

/// Reads a handshake before the frames of `stream`, and discards the response.
pub(super) fn with_handshake(stream: Stream, agreed: Agreed) -> Stream {
    let request = match agreed {
        Agreed::On(it) => format!("{REQUEST}Sec-WebSocket-Protocol: {}\r\n\r\n", it.name),
        Agreed::OnNone => format!("{REQUEST}\r\n"),
    };
    Stream::new(WithoutResponse { stream, last_discarded: [0; 4] }).preceded_by(request.into())
}

struct WithoutResponse {
    stream: Stream,
    last_discarded: [u8; 4],
}

impl AsyncRead for WithoutResponse {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for WithoutResponse {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.last_discarded == END_OF_RESPONSE {
            return Pin::new(&mut self.stream).poll_write(cx, bytes);
        }
        let last = bytes.iter().position(|byte| {
            self.last_discarded.rotate_left(1);
            self.last_discarded[3] = *byte;
            self.last_discarded == END_OF_RESPONSE
        });
        Poll::Ready(Ok(last.map_or(bytes.len(), |last| last + 1)))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
