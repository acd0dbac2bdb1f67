//! Time limits of handshakes. Cellular links need a long timeout, but stalled clients must not use
//! it to occupy the connections of others. So only some handshakes may be slow at a time.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::time::sleep;

use super::failure;
use super::handshake::Handshake;
use crate::config::Config;
use crate::login_queue::{LoginQueue, Permit};

const SLOW_AFTER: Duration = Duration::from_secs(5);

/// Bounds the memory of slow handshakes where the connection limit is high.
const SLOW_MAX: u64 = 10_000;

pub(super) struct Deadline {
    timeout: Duration,
    connections_max: u64,
    /// Each slow handshake holds a clone. The lock makes counting and joining them one step.
    slow: Mutex<Arc<()>>,
}

impl Deadline {
    pub(super) fn new(config: &Config) -> Deadline {
        Deadline {
            timeout: config.tls.handshake_timeout.0,
            connections_max: config.limits.connections_max.into(),
            slow: Mutex::default(),
        }
    }

    /// Limits a step that waits for the client, which has already had `spent`.
    pub(super) async fn limit<T>(
        &self,
        spent: Duration,
        step: Pin<&mut impl Future<Output = io::Result<T>>>,
    ) -> io::Result<T> {
        tokio::select! {
            biased;
            done = step => done,
            () = self.reached(spent) => Err(io::ErrorKind::TimedOut.into()),
        }
    }

    /// Waits for a permit, unless the client gives up. The wait is not the client's fault, so it
    /// does not count as slow.
    pub(super) async fn wait_in<'q>(
        &self,
        queue: &'q LoginQueue,
        client: &TcpStream,
    ) -> io::Result<Permit<'q>> {
        let admitted = async {
            let permit = queue.acquire().await;
            // Logins that are further along run first. Otherwise a storm's handshakes would all
            // begin before any ends.
            tokio::task::yield_now().await;
            permit
        };
        let mut next_byte = [0];
        tokio::select! {
            biased;
            Ok(0) | Err(_) = client.peek(&mut next_byte) => {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            permit = admitted => return Ok(permit),
            () = sleep(self.timeout) => {}
        }
        let failure = failure::refused(
            format!("the handshake waited for {:?} behind other handshakes", self.timeout),
            "add CPU cores, use an ECDSA certificate, or raise tls.handshake_timeout",
        );
        Handshake::with(|handshake| handshake.failure = Some(failure));
        Err(io::ErrorKind::TimedOut.into())
    }

    /// Completes when the current handshake must be abandoned.
    async fn reached(&self, spent: Duration) {
        sleep(self.timeout.min(SLOW_AFTER).saturating_sub(spent)).await;
        if self.timeout <= SLOW_AFTER {
            return;
        }
        let allowed = self.connections_max.min(crate::descriptors::limit()).div_ceil(4);
        let (slow, place) = {
            let all = self.slow.lock();
            let slow = Arc::strong_count(&all) as u64 - 1;
            (slow, (slow < allowed.min(SLOW_MAX)).then(|| Arc::clone(&all)))
        };
        if let Some(_place) = place {
            return sleep(self.timeout.saturating_sub(SLOW_AFTER.max(spent))).await;
        }
        let failure = failure::refused(
            format!("too many slow handshakes: {slow} others have taken over {SLOW_AFTER:?}"),
            "look for stalled clients; a quarter of limits.connections_max and of the open file \
             limit may be slow, up to 10,000",
        );
        Handshake::with(|handshake| handshake.failure = Some(failure));
    }
}
