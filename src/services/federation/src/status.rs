//! The state and the statistics of a link.

use std::sync::Arc;

use isthmus_bridge::{Failure, State};
use isthmus_broker::Environment;
use parking_lot::Mutex;

/// The rate is an average over one to two periods of this length.
const RATE_PERIOD_MS: u64 = 3_000;

/// What a link federates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LinkKind {
    /// An exchange: the link gets copies of what is bound here.
    Exchange,
    /// A queue: the link takes messages while receivers wait here.
    Queue,
}

impl LinkKind {
    /// Its name in the API.
    pub fn name(self) -> &'static str {
        match self {
            LinkKind::Exchange => "exchange",
            LinkKind::Queue => "queue",
        }
    }
}

/// One link, as operators see it. Counters start when this node begins to run it.
#[derive(Clone, Debug, PartialEq)]
pub struct LinkStatus {
    /// Identifies it in its virtual host, also across restarts.
    pub id: String,
    /// The local virtual host.
    pub vhost: Arc<str>,
    /// Whether `name` is an exchange or a queue.
    pub kind: LinkKind,
    /// The local exchange or queue.
    pub name: Arc<str>,
    /// The exchange or queue upstream.
    pub remote_name: Arc<str>,
    /// The name of its upstream, or of the other member.
    pub upstream: Arc<str>,
    /// Whether `[mesh]` has made it.
    pub is_mesh: bool,
    /// The URI that it uses or used last, without credentials.
    pub uri: Arc<str>,
    /// `Starting`, `Running`, `Paused`, `Retrying`, `Refused`, `Full` or `Blocked`.
    pub state: State,
    /// Why it is not running.
    pub error: Option<Arc<str>>,
    /// Since when it is running, or not running, in milliseconds since 1970.
    pub since_ms: u64,
    /// Whether it has a consumer upstream. A queue link has one only while there is demand.
    pub is_consuming: bool,
    /// Messages that it has stored here.
    pub forwarded: u64,
    /// The bytes of their bodies.
    pub bytes: u64,
    /// Those of them that are marked as possible duplicates.
    pub repeated: u64,
    /// Messages that it has dropped, because it had them already or they were in a loop.
    pub dropped: u64,
    /// Copies that it has dead-lettered or discarded, because their queue stayed full.
    pub diverted: u64,
    /// Those of them that were discarded.
    pub discarded: u64,
    /// When it last diverted one, in milliseconds since 1970, and from which queue.
    pub last_diverted: Option<(u64, Arc<str>)>,
    /// Forwarded messages per second.
    pub rate: f64,
    /// Messages that are waiting upstream for it, if that is known.
    pub backlog: Option<u64>,
}

/// What a link and the management API share.
pub(crate) struct Meter {
    env: Environment,
    inner: Mutex<Inner>,
}

struct Inner {
    status: LinkStatus,
    /// The time and the count at the start of the previous period, and of the current one.
    samples: [(u64, u64); 2],
}

impl Inner {
    fn sample(&mut self, now_ms: u64) {
        let current = self.samples[1];
        match now_ms.saturating_sub(current.0) / RATE_PERIOD_MS {
            0 => {}
            1 => self.samples = [current, (now_ms, self.status.forwarded)],
            _ => {
                self.samples =
                    [now_ms - RATE_PERIOD_MS, now_ms].map(|at| (at, self.status.forwarded))
            }
        }
    }
}

impl Meter {
    pub(crate) fn new(env: Environment, status: LinkStatus) -> Meter {
        let samples = [(env.now_ms(), 0); 2];
        Meter { env, inner: Mutex::new(Inner { status, samples }) }
    }

    pub(crate) fn status(&self) -> LinkStatus {
        let (mut inner, now_ms) = (self.inner.lock(), self.env.now_ms());
        inner.sample(now_ms);
        let (at_ms, count) = inner.samples[0];
        let seconds = now_ms.saturating_sub(at_ms).max(1_000) as f64 / 1_000.0;
        LinkStatus {
            rate: (inner.status.forwarded - count) as f64 / seconds,
            ..inner.status.clone()
        }
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut LinkStatus)) {
        let mut inner = self.inner.lock();
        inner.sample(self.env.now_ms());
        change(&mut inner.status);
    }

    /// The link is running, or has this failure. Returns whether it had one before.
    pub(crate) fn set_state(&self, failure: Option<&Failure>) -> bool {
        let status = &mut self.inner.lock().status;
        let state = failure.map_or(State::Running, Failure::state);
        if (status.state == State::Running) != (state == State::Running) {
            status.since_ms = self.env.now_ms();
        }
        status.state = state;
        std::mem::replace(&mut status.error, failure.map(|failure| Arc::clone(failure.text())))
            .is_some()
    }
}
