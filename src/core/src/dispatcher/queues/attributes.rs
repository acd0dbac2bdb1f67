//! The mutable attributes of a queue, as opposed to its declared arguments.

use std::sync::Arc;

use isthmus_model::{CommandError, QueueId, Table, Value, attributes};

use super::Queues;
use super::delivery_delay::{DelayChange, delay_ms_of};
use super::queue::Queue;
use super::ttl::{EARLIER_TTLS, LoggedTtls, POLICY_TTL};
use crate::Fact;
use crate::dispatcher::delivery::Retention;
use crate::dispatcher::turn::{Effect, Turn, check_nesting};
use crate::groups::Groups;
use crate::policy::TransientMessages;

/// About how many bytes the attributes of a queue have in the log beside their values.
const ATTRIBUTES_BYTES: u64 = 256;

/// The attribute that limits the size of a message: bytes, as text.
const MESSAGE_SIZE: &str = "MaximumMessageSize";

/// SQS's default, and its highest value. Other protocols may exceed it.
const MESSAGE_SIZE_DEFAULT: u32 = 1 << 20;

/// Set by the broker on a queue that nobody needs any more, while its many bindings are removed: the next
/// leader goes on with that.
const DYING: &str = "amq.dying";

/// Set while an operator has paused a queue's deliveries: since when, in Unix milliseconds.
pub const PAUSED: &str = "amq.paused";

/// The attribute with [`RareState::trash_record`](super::queue::RareState::trash_record).
pub(crate) const TRASH_RECORD: &str = "amq.trash";

/// Whether the log says that a queue is dying.
pub(crate) fn is_dying(set: &Table) -> bool {
    set.get(DYING).is_some()
}

/// The attributes of a deleted queue, without those that its deletion has added.
pub(crate) fn without_deletion(mut set: Table) -> Table {
    set.0.retain(|(name, _)| name != DYING && name != TRASH_RECORD);
    set
}

fn number(set: &Table, name: &str) -> Option<u64> {
    set.get(name).and_then(Value::as_i64).and_then(|number| u64::try_from(number).ok())
}

/// Refuses values that make no sense; [`Value::Null`] removes an attribute.
pub(crate) fn check_attributes(set: &Table) -> Result<(), CommandError> {
    check_nesting(set)?;
    let wrong = |name: &str, expected: &str| {
        Err(CommandError::Invalid(format!("the attribute '{name}' must be {expected}")))
    };
    for (name, value) in set.0.iter().filter(|(_, value)| *value != Value::Null) {
        let name = name.as_str();
        match name {
            attributes::GROUPS if !matches!(value.as_str(), Some("strict" | "sticky" | "none")) => {
                return wrong(name, "strict, sticky or none");
            }
            attributes::DEAD_LETTER_QUEUE if value.as_str().is_none_or(str::is_empty) => {
                return wrong(name, "the name of a queue");
            }
            attributes::RETENTION_MS if value.as_i64().is_none_or(|ms| ms <= 0) => {
                return wrong(name, "a number of milliseconds above 0");
            }
            attributes::DELIVERY_LIMIT if value.as_i64().is_none_or(|limit| limit < 0) => {
                return wrong(name, "an integer of 0 or more");
            }
            PAUSED if value.as_i64().is_none() => return wrong(name, "a time in milliseconds"),
            DYING | EARLIER_TTLS | POLICY_TTL | TRASH_RECORD => {
                return wrong(name, "left to the broker");
            }
            _ => {}
        }
    }
    Ok(())
}

/// Attributes after these changes; [`Value::Null`] removes one.
fn after_changes(mut set: Table, changes: Table) -> Table {
    for (name, value) in changes.0 {
        set.0.retain(|(other, _)| *other != name);
        if value != Value::Null {
            set.0.push((name, value));
        }
    }
    set
}

impl Queue {
    /// The largest body that it takes from publishers, if that was limited.
    #[inline]
    pub(crate) fn body_bytes_max(&self) -> Option<u32> {
        self.rare()?.body_bytes_max
    }

    #[inline]
    pub(crate) fn is_paused(&self) -> bool {
        self.rare().is_some_and(|rare| rare.is_paused)
    }

    /// Lets attributes hold, but for [`Groups::Sticky`], which concerns its consumers.
    pub(super) fn set_attributes(&mut self, set: &Arc<Table>) {
        if set.is_empty() && self.attributes().is_none() {
            return;
        }
        self.set_fifo(set);
        if set.get(attributes::CREATED).or(set.get(attributes::MODIFIED)).is_some() {
            self.transient_by_type = Some(TransientMessages::Store);
        }
        let rare = self.rare_mut();
        rare.retention = number(set, attributes::RETENTION_MS).map(Retention::new);
        rare.is_paused = set.get(PAUSED).is_some();
        if let Some(Value::Map(record)) = set.get(TRASH_RECORD) {
            rare.trash_record = Some(Arc::new(record.clone()));
        }
        rare.ttls = LoggedTtls::of(set);
        rare.delay_ms = delay_ms_of(set);
        let size = set.get(MESSAGE_SIZE).and_then(Value::as_str).and_then(|text| text.parse().ok());
        rare.body_bytes_max = size.filter(|bytes| *bytes < MESSAGE_SIZE_DEFAULT);
        rare.attributes = Some(Arc::clone(set));
        let policies = self.policies().clone();
        self.set_policies(policies);
    }
}

impl Queues {
    /// Changes the attributes of a queue. Returns whether it has gained or lost sticky groups, which
    /// concerns its consumers.
    pub(crate) fn change_attributes(
        &mut self,
        turn: &mut Turn,
        id: QueueId,
        changes: Table,
    ) -> bool {
        let Some(queue) = self.table.get_mut(&id) else { return false };
        let set = queue.attributes().map(|set| (**set).clone()).unwrap_or_default();
        let set = Arc::new(after_changes(set, changes));
        let delay_ms = |queue: &Queue| i64::from(queue.delay_ms().unwrap_or(0));
        let before_ms = delay_ms(queue);
        queue.set_attributes(&set);
        let is_regrouped = queue.set_sticky(Groups::of(&set) == Groups::Sticky);
        if queue.is_stored() {
            let text =
                |(name, value): &(String, Value)| name.len() + value.as_str().map_or(0, str::len);
            let bytes = set.0.iter().map(text).sum::<usize>() as u64 + ATTRIBUTES_BYTES;
            let attributes = Arc::clone(&set);
            turn.proposals.add(Fact::QueueAttributes { id, attributes }, bytes);
            let by_ms = delay_ms(queue) - before_ms;
            if by_ms != 0 && queue.ready.is_fifo() {
                // After the commit, which includes the messages that are still in flight.
                let change = DelayChange { queue: id, below: queue.next, by_ms };
                turn.proposals.after_next(Effect::ShiftDelays { change });
            }
        }
        self.mark_dirty(id);
        is_regrouped
    }

    /// Gives a new queue sticky groups.
    pub(crate) fn make_sticky(&mut self, turn: &mut Turn, id: QueueId) {
        if !self.is_stream(id) {
            let sticky = (attributes::GROUPS.to_owned(), Value::String("sticky".to_owned()));
            self.change_attributes(turn, id, Table(vec![sticky]));
        }
    }

    /// Lets the log say that a queue is dying.
    pub(crate) fn log_dying(&self, turn: &mut Turn, id: QueueId) {
        let Some(queue) = self.table.get(&id).filter(|queue| queue.is_stored()) else { return };
        let mut set = queue.attributes().map(|set| (**set).clone()).unwrap_or_default();
        set.0.push((DYING.to_owned(), Value::Bool(true)));
        if let Some(record) = queue.rare().and_then(|rare| rare.trash_record.as_deref()) {
            set.0.push((TRASH_RECORD.to_owned(), Value::Map(record.clone())));
        }
        let attributes = Arc::new(set);
        turn.proposals.add(Fact::QueueAttributes { id, attributes }, ATTRIBUTES_BYTES);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_attributes_must_make_sense() {
        let one = |name: &str, value| Table(vec![(name.to_owned(), value)]);
        let text = |text: &str| Value::String(text.to_owned());
        for wrong in [
            one(attributes::GROUPS, text("loose")),
            one(attributes::DEAD_LETTER_QUEUE, text("")),
            one(attributes::RETENTION_MS, Value::Int(0)),
            one(attributes::DELIVERY_LIMIT, Value::Int(-1)),
            one(DYING, Value::Bool(true)),
        ] {
            let error = check_attributes(&wrong).expect_err("refused").to_string();
            assert!(error.contains(&wrong.0[0].0), "{error}");
        }
        for right in [
            one("Policy", text("{}")),
            one(attributes::GROUPS, text("strict")),
            one(attributes::RETENTION_MS, Value::Null),
        ] {
            assert_eq!(check_attributes(&right), Ok(()));
        }
    }
}
