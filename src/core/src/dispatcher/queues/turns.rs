//! Which consumer of a queue is served next.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::keys::Keys;

/// Consumers that may have credit, by their keys in the table. Those of the highest priority take turns
/// until none of them is left.
#[derive(Debug, Default)]
pub(crate) struct Turns {
    /// Those of priority 0, as nearly all are: a map's node for one of them would take more memory than
    /// the rest of a small queue.
    usual: Keys,
    /// Those of other priorities, if there ever were any.
    others: Option<Box<Others>>,
}

/// By priority, the highest first; none is empty.
type Others = BTreeMap<Reverse<i64>, Keys>;

impl Turns {
    /// Lets a consumer wait behind those of its own priority.
    pub(crate) fn push(&mut self, priority: i64, consumer: usize) {
        match priority {
            0 => self.usual.push_back(consumer),
            _ => {
                let others = self.others.get_or_insert_default();
                others.entry(Reverse(priority)).or_default().push_back(consumer);
            }
        }
    }

    /// Whether no consumer waits for a turn.
    pub(crate) fn is_empty(&self) -> bool {
        self.usual.is_empty() && self.others.as_ref().is_none_or(|others| others.is_empty())
    }

    /// Takes out the next consumer.
    pub(crate) fn pop(&mut self) -> Option<usize> {
        let first = self.others.as_mut().and_then(|others| others.first_entry());
        let Some(mut first) = first.filter(|f| f.key().0 > 0 || self.usual.is_empty()) else {
            return self.usual.pop_front();
        };
        let consumer = first.get_mut().pop_front();
        if first.get().is_empty() {
            first.remove();
        }
        consumer
    }

    /// Takes out the last consumer of a priority.
    pub(crate) fn take_back(&mut self, priority: i64) {
        self.change(priority, |alike| {
            alike.pop_back();
        });
    }

    /// The consumers of a priority, in order.
    pub(crate) fn of(&self, priority: i64) -> impl Iterator<Item = usize> + '_ {
        let keys = match priority {
            0 => Some(&self.usual),
            _ => self.others.as_ref().and_then(|others| others.get(&Reverse(priority))),
        };
        keys.into_iter().flat_map(Keys::iter)
    }

    /// Makes a consumer that waits the next of its priority. The others keep their order.
    pub(crate) fn move_to_front(&mut self, priority: i64, consumer: usize) {
        self.change(priority, |alike| {
            let others: Vec<usize> = alike.iter().filter(|other| *other != consumer).collect();
            *alike = Keys::One(consumer);
            others.into_iter().for_each(|other| alike.push_back(other));
        });
    }

    /// Takes a consumer out, wherever it waits.
    pub(crate) fn remove(&mut self, priority: i64, consumer: usize) {
        self.change(priority, |alike| alike.remove(consumer));
    }

    /// Changes the consumers of a priority.
    fn change(&mut self, priority: i64, take_out: impl FnOnce(&mut Keys)) {
        if priority == 0 {
            return take_out(&mut self.usual);
        }
        let Some(others) = &mut self.others else { return };
        let Some(alike) = others.get_mut(&Reverse(priority)) else { return };
        take_out(alike);
        if alike.is_empty() {
            others.remove(&Reverse(priority));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn highest_priority_takes_turns_until_none_is_left() {
        let mut turns = Turns::default();
        for (priority, consumer) in [(0, 1), (5, 2), (5, 3), (-1, 4), (0, 5)] {
            turns.push(priority, consumer);
        }
        let two = turns.pop();
        assert_eq!(two, Some(2));
        turns.push(5, 2);
        assert_eq!([turns.pop(), turns.pop()], [Some(3), Some(2)]);
        turns.remove(0, 1);
        assert_eq!([turns.pop(), turns.pop(), turns.pop()], [Some(5), Some(4), None]);
    }
}
