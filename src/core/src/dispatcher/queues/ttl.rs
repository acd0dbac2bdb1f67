//! A message has its queue's current TTL or the one at its arrival, whichever is longer. So, as in
//! RabbitMQ, a policy that shortens the TTL does not expire the existing backlog.
//!
//! Policies reach queues some turns after their commit. So a durable queue logs the TTL that it has
//! from a policy, and a shorter one has no effect until then, also under the next leader.

use std::time::Duration;

use isthmus_model::{QueueId, Table, Time, Value};

use super::{Queue, Queues};
use crate::dispatcher::turn::Turn;

/// The attribute that stores earlier TTLs, as a flat list of times and TTLs.
pub(super) const EARLIER_TTLS: &str = "amq.earlier_ttls";

/// The attribute that stores the TTL that a policy gives to new messages.
pub(super) const POLICY_TTL: &str = "amq.policy_ttl";

const UNLIMITED: u64 = i64::MAX as u64;

/// Beyond this many earlier TTLs, the oldest periods are merged and get the longer one.
const EARLIER_MAX: usize = 200;

/// The TTLs in a queue's attributes, in milliseconds.
#[derive(Clone, Debug, Default)]
pub(super) struct LoggedTtls {
    /// Until when, in log time, new messages got which TTL. The oldest entry is first.
    earlier: Vec<(Time, u64)>,
    by_policy: Option<u64>,
}

impl LoggedTtls {
    pub(super) fn of(attributes: &Table) -> LoggedTtls {
        let number = |value: &Value| u64::try_from(value.as_i64()?).ok();
        let mut earlier = Vec::new();
        if let Some(Value::List(list)) = attributes.get(EARLIER_TTLS) {
            let mut numbers = list.iter().filter_map(number);
            earlier.extend(std::iter::from_fn(|| numbers.next().map(Time).zip(numbers.next())));
        }
        LoggedTtls { earlier, by_policy: attributes.get(POLICY_TTL).and_then(number) }
    }
}

/// The value of [`EARLIER_TTLS`] with one more period.
fn with_period(mut earlier: Vec<(Time, u64)>, until: Time, ms: u64) -> Value {
    let until = earlier.last().map_or(until, |(last, _)| until.max(*last));
    earlier.push((until, ms));
    if earlier.len() > EARLIER_MAX {
        let (_, oldest_ms) = earlier.remove(0);
        earlier[0].1 = earlier[0].1.max(oldest_ms);
    }
    Value::List(earlier.iter().flat_map(|(until, ms)| [until.0, *ms]).map(Value::Uint).collect())
}

impl Queue {
    /// The shortest earlier TTL to which messages of at most this `age` can return.
    pub(crate) fn shortest_arrival_ttl_ms(&self, turn: &Turn, age: Duration) -> Option<u64> {
        let periods = self.earlier_ttls().iter();
        periods.filter(|(until, _)| turn.clock.log.since(*until) <= age).map(|(_, ms)| *ms).min()
    }

    /// Whether a shorter TTL could expire anything in it.
    fn may_hold_messages(&self) -> bool {
        self.waiting().0 + self.unacked() + self.held_dead_letters().0 != 0
            || self.leased().is_some()
    }

    fn logs_ttl(&self) -> bool {
        #[cfg(test)]
        if crate::testing::Fault::UnloggedPolicyTtl.is_planted() {
            return false;
        }
        self.is_durable() && self.stream().is_none()
    }

    fn logged_ttl(&self) -> Option<u64> {
        self.rare()?.ttls.by_policy
    }

    fn earlier_ttls(&self) -> &[(Time, u64)] {
        self.rare().map_or(&[], |rare| rare.ttls.earlier.as_slice())
    }

    fn ttl_to_log(&self) -> Option<u64> {
        let declared = self.def.options.message_ttl_ms;
        self.options().message_ttl_ms.filter(|ms| Some(*ms) != declared && self.logs_ttl())
    }

    /// Whether [`Queues::log_ttl`] is due.
    pub(crate) fn has_unlogged_ttl(&self) -> bool {
        self.ttl_to_log() != self.logged_ttl()
    }

    /// The queue's TTL for messages that entered it at this time.
    #[inline]
    pub(crate) fn ttl_ms_at(&self, enqueued_at: Time) -> Option<u64> {
        let mut current = self.options().message_ttl_ms?;
        if self.logs_ttl() {
            current = current.max(self.logged_ttl().or(self.def.options.message_ttl_ms)?);
        }
        let earlier = self.earlier_ttls();
        match earlier.get(earlier.partition_point(|(until, _)| *until < enqueued_at)) {
            Some((_, UNLIMITED)) => None,
            Some((_, ms)) => Some(current.max(*ms)),
            None => Some(current),
        }
    }
}

impl Queues {
    /// Puts a queue's new TTL into effect, and records that the backlog arrived with the TTL `before`.
    pub(crate) fn log_ttl(&mut self, turn: &mut Turn, id: QueueId, before: Option<u64>) {
        let Some(queue) = self.get(id) else { return };
        let mut changes = Table::default();
        if queue.has_unlogged_ttl() {
            let ms = queue.ttl_to_log().map_or(Value::Null, Value::Uint);
            changes.0.push((POLICY_TTL.to_owned(), ms));
        }
        // If a leader failed while it raised the TTL, only the log has the earlier one.
        let before = queue.logged_ttl().or(before).unwrap_or(UNLIMITED);
        let after = queue.options().message_ttl_ms.unwrap_or(UNLIMITED);
        if after != before && queue.may_hold_messages() {
            let earlier = queue.earlier_ttls().to_vec();
            // Messages of this very instant get the longer TTL.
            let until = Time(turn.clock.log.0.saturating_sub(u64::from(after > before)));
            changes.0.push((EARLIER_TTLS.to_owned(), with_period(earlier, until, before)));
        }
        if !changes.is_empty() {
            self.change_attributes(turn, id, changes);
        }
    }
}
