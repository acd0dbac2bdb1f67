//! Time limits of handshakes. Cellular links need a long timeout, but stalled clients must not use
//! it to occupy the connections of others. So only some handshakes may be slow at a time.

use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::sleep;

use super::failure;
use super::handshake::Handshake;
use crate::config::Config;

const SLOW_AFTER: Duration = Duration::from_secs(5);

/// Bounds the memory of slow handshakes where the connection limit is high.
const SLOW_MAX: usize = 10_000;

pub(super) struct Deadline {
    timeout: Duration,
    connections_max: u64,
    slow: Semaphore,
}

impl Deadline {
    pub(super) fn new(config: &Config) -> Deadline {
        Deadline {
            timeout: config.tls.handshake_timeout.0,
            connections_max: config.limits.connections_max.into(),
            slow: Semaphore::new(SLOW_MAX),
        }
    }

    /// Completes when the current handshake must be abandoned.
    pub(super) async fn reached(&self) {
        sleep(self.timeout.min(SLOW_AFTER)).await;
        if self.timeout <= SLOW_AFTER {
            return;
        }
        let allowed = self.connections_max.min(crate::descriptors::limit()).div_ceil(4);
        let slow = (SLOW_MAX - self.slow.available_permits()) as u64;
        if slow < allowed
            && let Ok(_permit) = self.slow.try_acquire()
        {
            return sleep(self.timeout.saturating_sub(SLOW_AFTER)).await;
        }
        let failure = failure::refused(
            format!("too many slow handshakes: {slow} others have taken over {SLOW_AFTER:?}"),
            "look for stalled clients; a quarter of limits.connections_max and of the open file \
             limit may be slow, up to 10,000",
        );
        Handshake::with(|handshake| handshake.failure = Some(failure));
    }
}
