//! A pool of connections to one member, for consensus.

use std::{collections::VecDeque, fmt, io, sync::Arc, time::Duration};

use isthmus_backoff::backoff;
use parking_lot::Mutex;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep_until},
};

use super::{
    conn::Conn,
    dial::Dialer,
    handshake::Agreed,
    identity::MemberId,
    options::PeerOptions,
    preface::Purpose,
    replica::{self, Cutoff},
};

/// How many idle connections are kept: enough for a run of appends, a heartbeat, and votes.
const IDLE_MAX: usize = 4;
/// How many connection attempts run at the same time.
const DIALS_MAX: usize = 2;
/// The pause after the first failed attempt; it doubles up to the maximum.
const PAUSE_MIN: Duration = Duration::from_millis(25);
const PAUSE_MAX: Duration = Duration::from_millis(400);

/// A member at the address that the membership states, with its connections.
pub(super) struct Peer {
    dialer: Dialer,
    member: MemberId,
    address: String,
    /// Set if the member is a disaster-recovery replica.
    cutoff: Option<Cutoff>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    idle: Vec<Conn>,
    waiting: VecDeque<oneshot::Sender<io::Result<Conn>>>,
    dials: usize,
    /// Failures since the last connection.
    failures: u32,
    not_before: Option<Instant>,
}

impl fmt::Debug for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Peer")
            .field("member", &self.member)
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}

impl Peer {
    pub(super) fn new(
        dialer: Dialer,
        member: MemberId,
        address: String,
        cutoff: Option<Cutoff>,
    ) -> Arc<Self> {
        Arc::new(Self { dialer, member, address, cutoff, state: Mutex::default() })
    }

    pub(super) fn cutoff(&self) -> Option<&Cutoff> {
        self.cutoff.as_ref()
    }

    pub(super) fn is_replica(&self) -> bool {
        self.cutoff.is_some()
    }

    /// After how long without progress a connection counts as dead.
    pub(super) fn stall(&self) -> Duration {
        if self.is_replica() { replica::STALL } else { self.options().stall }
    }

    pub(super) fn options(&self) -> &PeerOptions {
        &self.dialer.local().options
    }

    pub(super) fn dialer(&self) -> &Dialer {
        &self.dialer
    }

    pub(super) fn member(&self) -> MemberId {
        self.member
    }

    pub(super) fn address(&self) -> &str {
        &self.address
    }

    /// Takes a connection for exclusive use. If there is none, dials in the background. A heartbeat
    /// may time out before the handshake is finished; then the next one can use the connection.
    pub(super) async fn take(self: &Arc<Self>) -> io::Result<Conn> {
        let receiver = {
            let mut state = self.state.lock();
            while let Some(mut conn) = state.idle.pop() {
                let fresh = conn.since.elapsed() < self.options().idle / 2;
                if fresh && conn.is_quiet() {
                    return Ok(conn);
                }
            }
            let (sender, receiver) = oneshot::channel();
            state.waiting.retain(|waiting| !waiting.is_closed());
            state.waiting.push_back(sender);
            if state.dials < DIALS_MAX && state.dials < state.waiting.len() {
                state.dials += 1;
                isthmus_tasks::critical("peer-dial", Arc::clone(self).dial(state.not_before))
                    .spawn();
            }
            receiver
        };
        receiver.await.unwrap_or_else(|_| Err(io::Error::other("the runtime is shutting down")))
    }

    /// Dials until there are no more waiting callers than other attempts.
    async fn dial(self: Arc<Self>, mut not_before: Option<Instant>) {
        loop {
            if let Some(not_before) = not_before.take() {
                sleep_until(not_before).await;
            }
            let dialled = self.dialer.connect(&self.address, Purpose::Raft, self.member).await;
            if !self.dialled(dialled) {
                return;
            }
        }
    }

    /// Passes the result of an attempt to waiting callers. Returns whether another attempt is
    /// needed.
    fn dialled(&self, dialled: io::Result<(Conn, Agreed)>) -> bool {
        let mut state = self.state.lock();
        match dialled {
            Ok((conn, _)) => {
                state.failures = 0;
                state.not_before = None;
                self.give(&mut state, conn);
            }
            Err(error) => {
                if error.kind() == io::ErrorKind::ConnectionRefused {
                    self.dialer.local().directory.prior_acks().not_listening(self.member);
                }
                let pause = backoff(PAUSE_MIN, state.failures, PAUSE_MAX);
                state.failures += 1;
                state.not_before = Some(Instant::now() + pause);
                for waiting in state.waiting.drain(..) {
                    let error = io::Error::new(error.kind(), error.to_string());
                    // The caller may have timed out already.
                    drop(waiting.send(Err(error)));
                }
            }
        }
        let again = state.dials <= state.waiting.len();
        if !again {
            state.dials -= 1;
        }
        again
    }

    /// Gives a connection to the first waiting caller, or keeps it as idle.
    fn give(&self, state: &mut State, mut conn: Conn) {
        while let Some(waiting) = state.waiting.pop_front() {
            match waiting.send(Ok(conn)) {
                Ok(()) => return,
                Err(Ok(back)) => conn = back,
                Err(Err(_)) => return,
            }
        }
        if state.idle.len() < IDLE_MAX {
            conn.since = Instant::now();
            state.idle.push(conn);
        }
    }

    /// Returns a connection without open requests to the pool.
    pub(super) fn put(&self, conn: Conn) {
        self.give(&mut self.state.lock(), conn);
    }

    /// Closes all idle connections after one has failed: they are most likely dead too.
    pub(super) fn failed(&self) {
        self.state.lock().idle.clear();
    }
}
