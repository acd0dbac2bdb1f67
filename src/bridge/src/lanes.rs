//! Messages that wait to be sent, and which of them may go next.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};

use crate::definition::Order;
use crate::message::Message;

/// A batch ends once it has this many bytes.
const BATCH_BYTES_MAX: usize = 4 << 20;

/// A message's group, if groups are kept apart.
type Key = Option<String>;

/// One lane for each group. A lane with messages in a batch is closed until the batch is answered,
/// so nothing overtakes a message that must be sent again. Without an order there is a single lane
/// that never closes.
pub(crate) struct Lanes {
    order: Order,
    lanes: HashMap<Key, VecDeque<Message>>,
    /// The open lanes, in the order in which they are served. None of them is empty.
    open: VecDeque<Key>,
}

/// The lanes that a batch has closed.
pub(crate) struct Closed(Vec<Key>);

impl Lanes {
    pub(crate) fn new(order: Order) -> Lanes {
        Lanes { order, lanes: HashMap::new(), open: VecDeque::new() }
    }

    /// The lane of `message`, which is made if it is not there.
    fn lane(&mut self, message: &Message) -> &mut VecDeque<Message> {
        let group = message.properties.group_id.as_ref().filter(|_| self.order != Order::None);
        match self.lanes.entry(group.cloned()) {
            Entry::Occupied(lane) => lane.into_mut(),
            Entry::Vacant(lane) => {
                self.open.push_back(lane.key().clone());
                lane.insert(VecDeque::new())
            }
        }
    }

    pub(crate) fn push(&mut self, message: Message) {
        self.lane(&message).push_back(message);
    }

    /// How many messages of one lane a batch may have.
    fn share(&self) -> usize {
        if self.order == Order::Strict { 1 } else { usize::MAX }
    }

    /// Whether anything may be sent.
    pub(crate) fn is_ready(&self) -> bool {
        !self.open.is_empty()
    }

    /// Whether open lanes hold `count` messages.
    pub(crate) fn has_waiting(&self, count: usize) -> bool {
        self.open.iter().take(count).map(|key| self.lanes[key].len()).sum::<usize>() >= count
    }

    /// The next batch, of at most `max` messages.
    pub(crate) fn take(&mut self, mut max: usize) -> (Vec<Message>, Closed) {
        let (mut batch, mut closed, mut bytes) = (Vec::new(), Vec::new(), 0);
        let share = self.share();
        while batch.len() < max
            && let Some(key) = self.open.pop_front()
        {
            let Some(lane) = self.lanes.get_mut(&key) else { continue };
            for _ in 0..share {
                let fits =
                    |next: &mut Message| batch.is_empty() || !next.is_suspect && batch.len() < max;
                let Some(message) = lane.pop_front_if(fits) else { break };
                bytes += message.bytes();
                if message.is_suspect || bytes >= BATCH_BYTES_MAX {
                    max = 0;
                }
                batch.push(message);
            }
            closed.push(key);
        }
        if self.order == Order::None {
            self.finish(Closed(std::mem::take(&mut closed)), Vec::new());
        }
        (batch, Closed(closed))
    }

    /// A batch is answered. The messages in `again` go to the front of their lanes.
    pub(crate) fn finish(&mut self, closed: Closed, again: Vec<Message>) {
        for message in again.into_iter().rev() {
            self.lane(&message).push_front(message);
        }
        for key in closed.0 {
            if self.lanes.get(&key).is_none_or(VecDeque::is_empty) {
                self.lanes.remove(&key);
            } else {
                self.open.push_back(key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Three batches are under way, are answered in any order, and any of their entries fail.
        #[test]
        fn every_message_arrives_once_and_strict_groups_keep_their_order(
            order in prop::sample::select(&[Order::None, Order::Batch, Order::Strict][..]),
            groups in prop::collection::vec(0..6u8, 1..60),
            choices in prop::collection::vec(0..6usize, 0..200),
        ) {
            let (mut lanes, mut choices) = (Lanes::new(order), choices.into_iter());
            for (tag, group) in (0..).zip(&groups) {
                let mut message = Message { is_suspect: tag % 7 == 3, ..Message::default() };
                (message.receipt.tag, message.properties.group_id) = (tag, Some(group.to_string()));
                lanes.push(message);
            }
            let (mut under_way, mut arrived) = (Vec::new(), Vec::new());
            while lanes.is_ready() || !under_way.is_empty() {
                while lanes.is_ready() && under_way.len() < 3 {
                    under_way.push(lanes.take(4));
                }
                let at = choices.next().unwrap_or(0) % under_way.len();
                let (batch, closed) = under_way.remove(at);
                let max = if batch.iter().any(|message| message.is_suspect) { 1 } else { 4 };
                prop_assert!((1..=max).contains(&batch.len()));
                let (again, stored): (Vec<_>, _) =
                    batch.into_iter().partition(|_| choices.next() == Some(0));
                arrived.extend(stored.iter().map(|message| message.receipt.tag as usize));
                lanes.finish(closed, again);
            }
            for group in (0..6).filter(|_| order == Order::Strict) {
                prop_assert!(arrived.iter().filter(|tag| groups[**tag] == group).is_sorted());
            }
            arrived.sort_unstable();
            prop_assert!(arrived.into_iter().eq(0..groups.len()));
            prop_assert!(lanes.lanes.is_empty());
        }
    }
}
