//! The first round trip of a handshake, in which the record size is chosen.

use std::io;
use std::sync::Arc;

use isthmus_front::records;
use rustls::server::{Accepted, Acceptor};
use rustls::{CipherSuite, ServerConfig};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::server::{StartHandshake, TlsStream};

/// Enough for a ClientHello with a post-quantum key share.
const READ_BYTES: usize = 2048;

/// rustls's own limit for a handshake message.
const HELLO_BYTES_MAX: usize = 64 * 1024;

/// The number of a client's cipher suites that a failure names.
const SUITES_SHOWN: usize = 6;

/// The largest record that TLS allows.
const RECORD_BYTES_MAX: usize = 16 * 1024;

/// A ClientHello.
pub(super) struct Hello {
    accepted: Accepted,
    max_fragment_length: Option<usize>,
}

impl Hello {
    /// Keeps a copy of the bytes while it reads, because rustls drops extensions that it ignores.
    pub(super) async fn read(stream: &mut TcpStream) -> io::Result<Hello> {
        let (mut acceptor, mut received) = (Acceptor::default(), Vec::with_capacity(READ_BYTES));
        while received.len() < HELLO_BYTES_MAX {
            let start = received.len();
            if (&mut *stream).take(READ_BYTES as u64).read_buf(&mut received).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            let mut unread = &received[start..];
            while !unread.is_empty() && acceptor.read_tls(&mut unread)? > 0 {}
            match acceptor.accept() {
                Ok(None) => {}
                Ok(Some(accepted)) => {
                    let max_fragment_length = records::max_fragment_length(&received);
                    return Ok(Hello { accepted, max_fragment_length });
                }
                Err((error, mut alert)) => {
                    let mut bytes = Vec::new();
                    alert.write_all(&mut bytes)?;
                    // The cause is logged even if the client has gone.
                    stream.write_all(&bytes).await.ok();
                    return Err(io::Error::other(error));
                }
            }
        }
        Err(io::Error::other(rustls::Error::PeerSentOversizedRecord))
    }

    /// The client's preferred cipher suites.
    pub(super) fn cipher_suites(&self) -> Vec<CipherSuite> {
        self.accepted.client_hello().cipher_suites().iter().take(SUITES_SHOWN).copied().collect()
    }

    /// The limit for a client that requests one. In TLS 1.3 it leaves room for the server's handshake:
    /// some clients cannot reassemble that, and encrypted records cannot be realigned.
    fn record_bytes(&self, flight_bytes: usize) -> Option<usize> {
        let requested = self.max_fragment_length?;
        let hello = self.accepted.client_hello();
        let offers_tls13 = hello.cipher_suites().iter().any(|suite| u16::from(*suite) >> 8 == 0x13);
        Some(if offers_tls13 {
            requested.max(flight_bytes.min(RECORD_BYTES_MAX))
        } else {
            requested
        })
    }

    /// Signs the server's response at once. The future sends it and completes the handshake.
    pub(super) fn respond(
        self,
        stream: TcpStream,
        mut config: Arc<ServerConfig>,
        flight_bytes: usize,
    ) -> impl Future<Output = io::Result<TlsStream<TcpStream>>> {
        if let Some(size) =
            self.record_bytes(flight_bytes).map(|length| length + records::HEADER_BYTES)
            && config.max_fragment_size.is_none_or(|configured| size < configured)
        {
            Arc::make_mut(&mut config).max_fragment_size = Some(size);
        }
        let is_limited = config.max_fragment_size.is_some();
        let mut flight = Vec::new();
        let start = StartHandshake::from_parts(self.accepted, stream);
        let mut accept = start.into_stream_with(config, |connection| {
            while is_limited && connection.write_tls(&mut flight).is_ok_and(|bytes| bytes > 0) {}
        });
        async move {
            if let Some(stream) = accept.get_mut() {
                stream.write_all(&records::align_to_messages(&flight)).await?;
            }
            accept.await
        }
    }
}
