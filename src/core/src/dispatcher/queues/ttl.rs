//! As in RabbitMQ, a policy that shortens a queue's TTL does not expire the existing backlog.

use isthmus_model::{QueueId, Table, Time, Value};

use super::{Queue, Queues, after_changes};
use crate::dispatcher::turn::Turn;

/// The attribute that stores [`EarlierTtls`], as a flat list of times and TTLs.
pub(super) const EARLIER_TTLS: &str = "amq.earlier_ttls";

const UNLIMITED: u64 = i64::MAX as u64;

/// Until when, in log time, new messages got which TTL in milliseconds. The oldest entry is first, and
/// has the longest TTL.
#[derive(Clone, Debug, Default)]
pub(super) struct EarlierTtls(Vec<(Time, u64)>);

impl EarlierTtls {
    pub(super) fn of(attributes: &Table) -> EarlierTtls {
        let Some(Value::List(list)) = attributes.get(EARLIER_TTLS) else { return Self::default() };
        let mut numbers = list.iter().filter_map(|value| u64::try_from(value.as_i64()?).ok());
        EarlierTtls(std::iter::from_fn(|| numbers.next().map(Time).zip(numbers.next())).collect())
    }
}

impl Queue {
    /// Whether a shorter TTL could expire anything in it.
    pub(crate) fn may_hold_messages(&self) -> bool {
        self.waiting().0 + self.unacked() + self.held_dead_letters().0 != 0
            || self.leased().is_some()
    }

    /// The queue's TTL for messages that entered it at this time.
    #[inline]
    pub(crate) fn ttl_ms_at(&self, enqueued_at: Time) -> Option<u64> {
        let current = self.options().message_ttl_ms?;
        let mut earlier = self.rare().into_iter().flat_map(|rare| &rare.earlier_ttls.0);
        match earlier.find(|(until, _)| enqueued_at <= *until) {
            Some((_, UNLIMITED)) => None,
            Some((_, ms)) => Some(current.max(*ms)),
            None => Some(current),
        }
    }
}

impl Queues {
    /// Lets the messages in a queue keep the TTL `before`, if its new one is shorter.
    pub(crate) fn keep_ttl(&mut self, turn: &mut Turn, id: QueueId, before: Option<u64>) {
        let Some(queue) = self.get(id) else { return };
        let before = before.unwrap_or(UNLIMITED);
        if !queue.may_hold_messages()
            || queue.options().message_ttl_ms.is_none_or(|ms| ms >= before)
        {
            return;
        }
        let earlier = queue.rare().into_iter().flat_map(|rare| &rare.earlier_ttls.0).copied();
        let kept = earlier.filter(|(_, ms)| *ms > before).chain([(turn.clock.log, before)]);
        let list = kept.flat_map(|(until, ms)| [until.0, ms]).map(Value::Uint).collect();
        let change = Table(vec![(EARLIER_TTLS.to_owned(), Value::List(list))]);
        let set = queue.attributes().map(|set| (**set).clone()).unwrap_or_default();
        self.replace_attributes(turn, id, after_changes(set, change));
    }
}
