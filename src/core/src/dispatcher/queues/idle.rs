//! `expires-when-empty`: for how long a queue has had no messages and no consumers.
//!
//! Publishing and settling keep no record. A timer looks at the queue, and its next sequence tells
//! whether messages have passed since the last look.

use std::time::Duration;

use isthmus_model::internal::Internal;
use isthmus_model::{Lifetime, QueueId, Sequence, Time};

use super::{Queue, Queues};
use crate::dispatcher::turn::Turn;

/// For how long a queue for parked messages stays empty before it is deleted.
const PARKING_IDLE_TIME: Duration = Duration::from_secs(60);

/// The state of a queue at the last look.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Idle {
    /// Since when it was unused, if it was.
    since: Option<Time>,
    next: Sequence,
    /// When the next look is due.
    timer_at: Time,
}

impl Queue {
    fn expires_when_empty(&self) -> Option<Duration> {
        if self.is_parking() {
            return Some(PARKING_IDLE_TIME);
        }
        let ms = self.policies().definition()?.expires_when_empty_ms?;
        let is_exempt = matches!(self.def.lifetime, Lifetime::Exclusive(_))
            // Only its client ends a durable subscription.
            || Internal::of_name(&self.def.name).is_some_and(Internal::is_jms_subscription);
        (!is_exempt).then(|| Duration::from_millis(ms))
    }

    /// Whether it has no message in any state, and nobody waits for one.
    fn is_unused(&self) -> bool {
        self.consumers.is_empty()
            && self.messages() == 0
            && self.leased().is_none_or(|leased| leased.takers.is_empty())
            && self.rare().is_none_or(|rare| rare.returning == 0 && rare.recalls.is_empty())
    }
}

impl Queues {
    /// Restarts the idle time of a queue, if it has one.
    pub(crate) fn restart_idle_time(&mut self, turn: &Turn, id: QueueId) {
        let Some(queue) = self.table.get_mut(&id) else { return };
        let Some(time) = queue.expires_when_empty() else { return };
        let now = turn.clock.monotonic;
        let since = queue.is_unused().then_some(now);
        self.look_again(turn, id, since, now + time);
    }

    /// Notes the state of a queue, and sets its timer unless an earlier one is set.
    fn look_again(&mut self, turn: &Turn, id: QueueId, since: Option<Time>, at: Time) {
        let Some(queue) = self.table.get_mut(&id) else { return };
        // Queues that are due in the same second share one look at the open transactions.
        let at = Time::from_millis((at.as_millis() / 1000 + 1) * 1000);
        let set = queue.rare().and_then(|rare| rare.idle).map(|idle| idle.timer_at);
        let set = set.filter(|set| turn.clock.monotonic < *set && *set <= at);
        let next = queue.next;
        queue.rare_mut().idle = Some(Idle { since, next, timer_at: set.unwrap_or(at) });
        if set.is_none() {
            self.wake_at(at, id);
        }
    }

    /// Whether a queue whose timer has fired was unused for its whole idle time. If it was not, the
    /// timer is set again.
    pub(crate) fn is_idle_time_over(&mut self, turn: &Turn, id: QueueId) -> bool {
        let now = turn.clock.monotonic;
        let Some(queue) = self.table.get(&id) else { return false };
        let idle = queue.rare().and_then(|rare| rare.idle).filter(|idle| idle.timer_at <= now);
        let (Some(idle), Some(time)) = (idle, queue.expires_when_empty()) else { return false };
        match idle.since.filter(|_| idle.next == queue.next && queue.is_unused()) {
            Some(since) if since + time <= now => return true,
            Some(since) => self.look_again(turn, id, Some(since), since + time),
            None => self.restart_idle_time(turn, id),
        }
        false
    }
}
