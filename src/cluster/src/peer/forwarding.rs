//! Chooses the tunnel in which a client is forwarded.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use super::client::{self, ClientHeader, ClientStream};
use super::conn::Conn;
use super::dial::late;
use super::tunnel::{Buffers, STREAMS_MAX, Tunnel, TunnelStream};
use super::{Dialer, MemberId, Purpose};

/// Far below the leader's limit of pending handshakes, which consensus needs too.
const DIALS_MAX: usize = 4;

/// A tunnel runs on one core, so clients are spread over this many once each has a few.
const PARALLEL_TUNNELS: usize = 4;
const SPREAD_FROM_STREAMS: usize = 4;

/// How long a failure to connect is reported without another attempt.
const BACKOFF: Duration = Duration::from_millis(100);

/// A node's tunnels.
#[derive(Debug, Default)]
pub struct Forwarding {
    pub(super) buffers: Arc<Buffers>,
    /// For the latest leader. Tunnels to earlier ones close with their last client.
    pool: Mutex<Option<Arc<Pool>>>,
}

/// The statistics of [`Forwarding`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ForwardingStats {
    /// Tunnels from this node to the leader.
    pub tunnels: u64,
    /// Clients in these tunnels.
    pub clients: u64,
    /// Bytes that wait in tunnels from and to this node.
    pub buffered_bytes: u64,
}

impl Forwarding {
    /// The current statistics.
    pub fn stats(&self) -> ForwardingStats {
        let buffered_bytes = self.buffers.bytes() as u64;
        let mut stats = ForwardingStats { buffered_bytes, ..ForwardingStats::default() };
        if let Some(pool) = &*self.pool.lock() {
            for tunnel in pool.tunnels.lock().iter().filter(|tunnel| tunnel.is_open()) {
                stats.tunnels += 1;
                stats.clients += tunnel.streams() as u64;
            }
        }
        stats
    }

    /// Whether another client can be forwarded to `leader` without a new connection.
    pub(crate) fn has_capacity(&self, leader: MemberId) -> bool {
        let pool = self.pool.lock().clone().filter(|pool| pool.leader == leader);
        pool.is_some_and(|pool| pool.tunnels.lock().iter().any(has_capacity))
    }

    fn pool(&self, leader: MemberId) -> Arc<Pool> {
        let mut pool = self.pool.lock();
        pool.take_if(|pool| pool.leader != leader);
        Arc::clone(pool.get_or_insert_with(|| {
            let dials = Arc::new(Semaphore::new(DIALS_MAX));
            Arc::new(Pool { leader, tunnels: Mutex::default(), dials, failure: Mutex::default() })
        }))
    }
}

fn has_capacity(tunnel: &Tunnel) -> bool {
    tunnel.is_open() && tunnel.streams() < STREAMS_MAX
}

#[derive(Debug)]
struct Pool {
    leader: MemberId,
    tunnels: Mutex<Vec<Tunnel>>,
    dials: Arc<Semaphore>,
    failure: Mutex<Option<(Instant, io::ErrorKind, String)>>,
}

impl Pool {
    /// Requests a stream in the least used tunnel; `None` if another tunnel is needed.
    fn open(&self) -> Option<impl Future<Output = io::Result<TunnelStream>> + use<>> {
        let mut tunnels = self.tunnels.lock();
        tunnels.retain(Tunnel::is_open);
        loop {
            let usable = tunnels.iter().enumerate().filter(|(_, tunnel)| has_capacity(tunnel));
            let (index, tunnel) = usable.min_by_key(|(_, tunnel)| tunnel.streams())?;
            match tunnel.open() {
                Ok(opening) => return Some(opening),
                Err(_) => drop(tunnels.remove(index)),
            }
        }
    }

    /// Adds a tunnel in the background, if that would use more cores.
    fn spread(self: &Arc<Self>, dialer: &Dialer, address: &str) {
        let tunnels = self.tunnels.lock();
        if tunnels.len() < PARALLEL_TUNNELS
            && tunnels.iter().all(|tunnel| tunnel.streams() >= SPREAD_FROM_STREAMS)
            && self.dials.available_permits() == DIALS_MAX
            && let Ok(permit) = Arc::clone(&self.dials).try_acquire_owned()
        {
            let (pool, dialer, address) = (Arc::clone(self), dialer.clone(), address.to_owned());
            isthmus_tasks::reported("tunnel-dial", async move {
                // The existing tunnels still work, and the probes report the cause.
                pool.dial(&dialer, &address).await.ok();
                drop(permit);
            })
            .spawn();
        }
    }

    /// Adds a tunnel.
    async fn dial(&self, dialer: &Dialer, address: &str) -> io::Result<()> {
        if let Some((at, kind, text)) = &*self.failure.lock()
            && at.elapsed() < BACKOFF
        {
            return Err(io::Error::new(*kind, text.clone()));
        }
        let connected = dialer.connect(address, Purpose::Client, self.leader).await;
        let (conn, _) = connected.inspect_err(|error| {
            *self.failure.lock() = Some((Instant::now(), error.kind(), error.to_string()));
        })?;
        let buffers = Arc::clone(&dialer.local().directory.forwarding().buffers);
        let tunnel = Tunnel::start(conn.into_stream(), buffers).await?;
        self.tunnels.lock().push(tunnel);
        Ok(())
    }
}

impl Dialer {
    /// Forwards a client connection to `member` at `address`. Returns the stream once the member
    /// has accepted `header`; it then carries the client's bytes.
    ///
    /// # Errors
    /// As [`Dialer::control`]; if the peer refuses the client, the error has the reason.
    pub async fn client(
        &self,
        address: &str,
        member: MemberId,
        header: &ClientHeader,
    ) -> io::Result<ClientStream> {
        let pool = self.local().directory.forwarding().pool(member);
        let forward = async {
            let mut opening = pool.open();
            if opening.is_none() {
                let _permit = pool.dials.acquire().await.map_err(io::Error::other)?;
                // Another client may have added a tunnel meanwhile.
                opening = pool.open();
                if opening.is_none() {
                    Box::pin(pool.dial(self, address)).await?;
                }
            }
            let opening = opening.or_else(|| pool.open()).ok_or(io::ErrorKind::ConnectionReset)?;
            pool.spread(self, address);
            let stream = opening.await?;
            let status = stream.status();
            client::open(Conn::new(Box::new(stream)), status, header).await
        };
        let forwarded = timeout(self.local().options.dial, forward).await;
        forwarded.unwrap_or_else(|_| Err(late("the response to a client's connection")))
    }
}
