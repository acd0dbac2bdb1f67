//! The state and the statistics of a link.

use std::sync::Arc;

use isthmus_api::federation::{FederationLink, LinkState};
use isthmus_bridge::{Failure, State};
use isthmus_broker::Environment;
use parking_lot::Mutex;

/// The rate is an average over one to two periods of this length.
const RATE_PERIOD_MS: u64 = 3_000;

/// What a link and the management API share.
pub(crate) struct Meter {
    env: Environment,
    inner: Mutex<Inner>,
}

struct Inner {
    status: FederationLink,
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

fn state_during(failure: &Failure) -> LinkState {
    match failure.state() {
        State::Starting => LinkState::Starting,
        State::Running | State::Idle | State::Draining | State::Throttled => LinkState::Running,
        State::Paused | State::Drained => LinkState::Paused,
        State::Retrying | State::Stalled => LinkState::Retrying,
        State::Refused | State::Unroutable => LinkState::Refused,
        State::Full => LinkState::Full,
        State::Blocked => LinkState::Blocked,
    }
}

impl Meter {
    pub(crate) fn new(env: Environment, status: FederationLink) -> Meter {
        let samples = [(env.now_ms(), 0); 2];
        Meter { env, inner: Mutex::new(Inner { status, samples }) }
    }

    pub(crate) fn status(&self) -> FederationLink {
        let (mut inner, now_ms) = (self.inner.lock(), self.env.now_ms());
        inner.sample(now_ms);
        let (at_ms, count) = inner.samples[0];
        let seconds = now_ms.saturating_sub(at_ms).max(1_000) as f64 / 1_000.0;
        FederationLink {
            rate: (inner.status.forwarded - count) as f64 / seconds,
            ..inner.status.clone()
        }
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut FederationLink)) {
        let mut inner = self.inner.lock();
        inner.sample(self.env.now_ms());
        change(&mut inner.status);
    }

    /// The link is running, or has this failure. Returns whether it had one before.
    pub(crate) fn set_state(&self, failure: Option<&Failure>) -> bool {
        let status = &mut self.inner.lock().status;
        let state = failure.map_or(LinkState::Running, state_during);
        if (status.state == LinkState::Running) != (state == LinkState::Running) {
            status.since = self.env.now_ms();
        }
        status.state = state;
        std::mem::replace(&mut status.error, failure.map(|failure| Arc::clone(failure.text())))
            .is_some()
    }
}
