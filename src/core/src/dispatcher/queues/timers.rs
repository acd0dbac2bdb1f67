//! Timers: when each queue is to be served.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

use isthmus_model::{QueueId, Time};

use super::Queues;
use crate::dispatcher::turn::Turn;
use crate::policy::is_quorum;

/// When which queue is to be served. An outdated timer does no harm: the queue is served and nothing
/// is due.
#[derive(Debug, Default)]
pub(super) struct Timers {
    /// In log time: the message at the head of the queue may have expired.
    expiry: BinaryHeap<Reverse<(Time, QueueId)>>,
    /// In monotonic time: credit is given up, a lease runs out, or the queue itself expires.
    other: BinaryHeap<Reverse<(Time, QueueId)>>,
}

impl Queues {
    /// Serves a queue at monotonic time `at`; never, if that is [`Time::NEVER`].
    pub(crate) fn wake_at(&mut self, at: Time, queue: QueueId) {
        if at != Time::NEVER {
            self.timers.other.push(Reverse((at, queue)));
        }
    }

    /// When the next timer is due: in log time, and in monotonic time.
    pub(crate) fn next_timers(&self) -> (Time, Time) {
        let first =
            |timers: &BinaryHeap<_>| timers.peek().map_or(Time::NEVER, |Reverse((at, _))| *at);
        (first(&self.timers.expiry), first(&self.timers.other))
    }

    /// Takes out the next timer in monotonic time, if it is due at `now`.
    pub(crate) fn pop_due(&mut self, now: Time) -> Option<(Time, QueueId)> {
        let Reverse(next) = *self.timers.other.peek().filter(|Reverse((at, _))| *at <= now)?;
        self.timers.other.pop();
        Some(next)
    }

    /// Serves a queue at log time `at`, if it would not be served before.
    pub(crate) fn serve_by(&mut self, id: QueueId, at: Time) {
        if let Some(queue) = self.table.get_mut(&id).filter(|queue| at < queue.timer_at) {
            queue.timer_at = at;
            self.timers.expiry.push(Reverse((at, id)));
        }
    }

    /// A queue is used: if it expires when unused, its time begins anew.
    pub(crate) fn mark_used(&mut self, turn: &Turn, id: QueueId) {
        self.restart_idle_time(turn, id);
        self.renew_expiry(turn, id);
    }

    /// Restarts only the time of `x-expires`.
    pub(crate) fn renew_expiry(&mut self, turn: &Turn, id: QueueId) {
        let now = turn.clock.monotonic;
        let Some(queue) = self.table.get_mut(&id) else { return };
        let Some(expires_ms) = queue.options().expires_ms else { return };
        let expiry = queue.rare_mut().expiry.get_or_insert_default();
        (expiry.used_at, expiry.is_new) = (now, false);
        // One timer for each queue, however often it is used; it is set anew when it runs out.
        if expiry.timer_at == Time::NEVER {
            let at = now + Duration::from_millis(expires_ms);
            expiry.timer_at = at;
            self.wake_at(at, id);
        }
    }

    /// A delivery has ended that no attached consumer held. Until now, it has kept a quorum queue in use.
    pub(crate) fn note_settled(&mut self, turn: &Turn, id: QueueId) {
        if self.get(id).is_some_and(|it| it.options().expires_ms.is_some() && is_quorum(&it.def)) {
            self.renew_expiry(turn, id);
        }
    }

    /// Marks the queues whose timer in log time is due.
    pub(crate) fn fire_expiry_timers(&mut self, turn: &Turn) {
        while let Some(Reverse((at, queue))) = self.timers.expiry.peek().copied()
            && at <= turn.clock.log
        {
            self.timers.expiry.pop();
            if let Some(q) = self.table.get_mut(&queue)
                && q.timer_at == at
            {
                q.timer_at = Time::NEVER;
            }
            self.mark_dirty(queue);
        }
    }
}
