//! Reserves file descriptors, so that clients cannot take those of storage, peers and operators.
//!
//! The kernel always assigns the lowest free number. A client whose socket gets one of the highest
//! numbers is refused, which keeps them free without counting what else the process has open.

use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::time::Duration;

use futures_util::future::BoxFuture;
use isthmus_broker::cluster::peer::{BoxedStream, Listen, TcpListen};
use rustix::process::{Resource, getrlimit};
use tokio::time::{Instant, sleep};

use crate::config::{HTTP, PROMETHEUS};

/// The largest reserve, in descriptors.
pub(crate) const RESERVE_MAX: u64 = 1024;

const RESERVE_MIN: u64 = 64;

/// The name of the listener for other nodes.
pub(crate) const PEERS: &str = "cluster.listen";

/// After this wait a peer is accepted anyway, so that a lasting shortage cannot isolate the node.
const PEER_WAIT_MAX: Duration = Duration::from_millis(250);

const PEER_POLL: Duration = Duration::from_millis(2);

/// The limit of open files. It is not cached, because `prlimit` can raise it for a running broker.
pub(crate) fn limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Peers may use its first three eighths, and management its first five. The rest is for storage
/// and outgoing connections.
fn reserve(limit: u64) -> u64 {
    (limit / 8).clamp(RESERVE_MIN, RESERVE_MAX).min(limit / 2)
}

/// How many files of the data directory may stay open.
pub(crate) fn for_storage() -> usize {
    (reserve(limit()) / 4) as usize
}

/// Whether a client of `listener` may keep `socket`.
pub(crate) fn admits(listener: &str, socket: &impl AsRawFd) -> bool {
    let limit = limit();
    let eighths_left_free = match listener {
        PEERS => 5,
        _ if HTTP.has(listener) || PROMETHEUS.has(listener) => 3,
        _ => 8,
    };
    u64::from(socket.as_raw_fd().unsigned_abs()) < limit - reserve(limit) * eighths_left_free / 8
}

/// Whether a client of `listener` would be admitted now.
pub(crate) fn are_available(listener: &str) -> bool {
    std::io::stderr().as_fd().try_clone_to_owned().is_ok_and(|probe| admits(listener, &probe))
}

/// The listener for other nodes, which stays within its part of the reserve.
///
/// Connections are not refused here, because consensus needs them: they wait in the listen backlog.
pub(crate) struct PeerListener(pub(crate) TcpListen);

impl Listen for PeerListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxedStream, String)>> {
        Box::pin(async move {
            let deadline = Instant::now() + PEER_WAIT_MAX;
            while !are_available(PEERS) && Instant::now() < deadline {
                sleep(PEER_POLL).await;
            }
            self.0.accept().await
        })
    }
}
