//! The reference time: the system clock of a single node, or that of a cluster's majority.

use std::time::UNIX_EPOCH;

use isthmus_cluster::member::MemberId;
use isthmus_model::Time;
use isthmus_storage::Threads;
use parking_lot::RwLock;
use tokio::time::Instant;

use super::{CLOCK_TOLERANCE, distance};

/// Which clocks support a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Support {
    /// That of the only voter.
    Alone,
    /// Those of a majority of the voters.
    Majority,
    /// A majority has reached it but disagrees, so it is only a lower bound.
    Disputed,
}

/// The current Unix time according to the voters.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reference {
    pub(crate) time: Time,
    pub(crate) support: Support,
}

impl Reference {
    pub(crate) fn is_agreed(&self) -> bool {
        matches!(self.support, Support::Alone | Support::Majority)
    }
}

/// The latest comparison of the clocks. Offsets are from the reference time, and positive if ahead.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClockStatus {
    /// Whether a majority of the voters has reported, but no majority agrees.
    pub is_disputed: bool,
    /// The offset of each member whose clock is known, in milliseconds.
    pub offsets_ms: Vec<(MemberId, i64)>,
    /// The offset of new timestamps. Only the leader knows it, and only while a majority agrees.
    pub log_offset_ms: Option<i64>,
}

/// What a node knows about the time of day.
#[derive(Debug)]
pub(crate) struct Clocks {
    threads: Threads,
    state: RwLock<State>,
}

/// Times continue on the monotonic clock, so that a step of the system clock does not affect them.
#[derive(Debug, Default)]
struct State {
    is_member: bool,
    latest: Option<(Reference, Instant)>,
    /// The last time on which a majority agreed.
    agreed: Option<(Time, Instant)>,
    status: ClockStatus,
}

impl Clocks {
    /// Follows the system clock until a comparison is published.
    pub(crate) fn new(threads: Threads) -> Clocks {
        Clocks { threads, state: RwLock::default() }
    }

    /// The system clock. A time before 1970 reads as 1970.
    pub(crate) fn system_time(&self) -> Time {
        Time(0) + self.threads.wall_clock().duration_since(UNIX_EPOCH).unwrap_or_default()
    }

    /// The system clock, or the majority's time if the system clock is wrong.
    pub(crate) fn time_of_day(&self) -> Time {
        let own = self.system_time();
        self.agreed_time().filter(|agreed| distance(*agreed, own) > CLOCK_TOLERANCE).unwrap_or(own)
    }

    /// The majority's time; `None` if no majority has agreed since this node started.
    pub(crate) fn agreed_time(&self) -> Option<Time> {
        self.state.read().agreed.map(|(time, at)| time + at.elapsed())
    }

    /// `None` while too few voters have reported.
    pub(crate) fn reference(&self) -> Option<Reference> {
        let state = self.state.read();
        let is_alone = !state.is_member;
        #[cfg(debug_assertions)]
        let is_alone = is_alone || crate::planted::trusts_own_clock();
        if is_alone {
            return Some(Reference { time: self.system_time(), support: Support::Alone });
        }
        state.latest.map(|(latest, at)| Reference { time: latest.time + at.elapsed(), ..latest })
    }

    pub(crate) fn status(&self) -> ClockStatus {
        self.state.read().status.clone()
    }

    pub(super) fn publish(
        &self,
        reference: Option<Reference>,
        at: Instant,
        offsets_ms: Vec<(MemberId, i64)>,
    ) {
        let is_disputed = reference.is_some_and(|one| one.support == Support::Disputed);
        let mut state = self.state.write();
        state.is_member = true;
        state.latest = reference.map(|reference| (reference, at));
        if let Some(reference) = reference.filter(Reference::is_agreed) {
            state.agreed = Some((reference.time, at));
        }
        state.status.offsets_ms = offsets_ms;
        let was_disputed = std::mem::replace(&mut state.status.is_disputed, is_disputed);
        drop(state);
        if is_disputed && !was_disputed {
            tracing::warn!("no majority of the voters' clocks agrees; synchronise them");
        }
    }

    pub(crate) fn set_log_offset(&self, offset_ms: Option<i64>) {
        let before = std::mem::replace(&mut self.state.write().status.log_offset_ms, offset_ms);
        if offset_ms.is_some_and(super::is_skewed) && !before.is_some_and(super::is_skewed) {
            tracing::warn!(
                offset_ms,
                "log time differs from the clock; if the clock is right, run `isthmus clock correct`"
            );
        }
    }
}
