//! A TCP connection with buffers and heartbeats.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};

use crate::demo::Outcome;
use crate::demo::company::App;
use crate::demo::setup::Site;

/// The largest frame that is read. People publish their own messages to the demo's queues.
pub(super) const FRAME_BYTES_MAX: u32 = 32 << 20;

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Wire {
    stream: TcpStream,
    input: BytesMut,
    /// Sent before the next frame is read.
    pub(super) output: Vec<u8>,
    /// Sent after a time without output; empty until the client has logged in.
    pub(super) heartbeat: &'static [u8],
    sent_at: Instant,
}

impl Wire {
    pub(super) async fn connect(site: &Site, app: &App) -> Outcome<Wire> {
        let address = site.listeners.address(app.protocol).ok_or("its listener is off")?;
        let stream = TcpStream::connect(&address).await.map_err(|e| format!("{address}: {e}"))?;
        stream.set_nodelay(true)?;
        let (input, output) = (BytesMut::new(), Vec::new());
        Ok(Wire { stream, input, output, heartbeat: &[], sent_at: Instant::now() })
    }

    /// The next frame. `length` finds its end in the input, or returns `None` if it is incomplete.
    pub(super) async fn read(
        &mut self,
        length: fn(&[u8]) -> Outcome<Option<usize>>,
    ) -> Outcome<Bytes> {
        loop {
            if !self.output.is_empty() {
                self.stream.write_all(&std::mem::take(&mut self.output)).await?;
                self.sent_at = Instant::now();
            }
            if let Some(length) = length(&self.input)? {
                return Ok(self.input.split_to(length).freeze());
            }
            self.input.reserve(4096);
            let read = self.stream.read_buf(&mut self.input);
            match timeout_at(self.sent_at + HEARTBEAT_INTERVAL, read).await {
                Ok(Ok(0)) => return Err("the broker closed the connection".into()),
                Ok(Ok(_)) => {}
                Ok(Err(error)) => return Err(error.into()),
                Err(_) => {
                    self.output.extend_from_slice(self.heartbeat);
                    self.sent_at = Instant::now();
                }
            }
        }
    }

    /// Sends the output, which ends with the protocol's goodbye, and waits for the broker to close.
    pub(super) async fn close(mut self) {
        let closing = async {
            self.stream.write_all(&self.output).await?;
            self.stream.shutdown().await?;
            tokio::io::copy(&mut self.stream, &mut tokio::io::sink()).await
        };
        // The demo ends either way.
        timeout(CLOSE_TIMEOUT, closing).await.ok();
    }
}
