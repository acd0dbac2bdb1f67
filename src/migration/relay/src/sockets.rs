//! The relay's sockets to the old broker, by which its connections are told from direct clients.

use std::collections::{HashSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::Instant;

/// The old broker may still list a connection that has ended this long ago.
const REMEMBERED_FOR: Duration = Duration::from_secs(15);

/// One for each port, so that a cutover forgets none.
const ENDED_MAX: usize = 1 << 16;

/// A socket to the old broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RelayedSocket {
    /// This node's end.
    pub local: SocketAddr,
    /// Otherwise it has ended recently.
    pub is_open: bool,
}

#[derive(Default)]
pub(crate) struct Sockets {
    open: HashSet<SocketAddr>,
    /// Oldest first.
    ended: VecDeque<(Instant, SocketAddr)>,
}

/// A listener on IPv6 sees IPv4 addresses mapped.
fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

impl Sockets {
    pub(crate) fn add(&mut self, local: SocketAddr) {
        self.open.insert(canonical(local));
    }

    pub(crate) fn is_open(&self, local: SocketAddr) -> bool {
        self.open.contains(&canonical(local))
    }

    pub(crate) fn end(&mut self, local: SocketAddr) {
        self.open.remove(&canonical(local));
        self.ended.push_back((Instant::now(), canonical(local)));
        self.forget_old();
    }

    pub(crate) fn list(&mut self) -> Vec<RelayedSocket> {
        self.forget_old();
        let ended: HashSet<SocketAddr> = self.ended.iter().map(|(_, local)| *local).collect();
        let listed = |&local| RelayedSocket { local, is_open: self.open.contains(&local) };
        self.open.union(&ended).map(listed).collect()
    }

    fn forget_old(&mut self) {
        let expired = self.ended.partition_point(|(at, _)| at.elapsed() > REMEMBERED_FOR);
        self.ended.drain(..expired.max(self.ended.len().saturating_sub(ENDED_MAX)));
    }
}
