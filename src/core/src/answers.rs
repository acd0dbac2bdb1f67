//! Deduplication records: the response to a message is stored and returned for its duplicates.
//!
//! Unlike the windows of [`dedup`](crate::dedup), these are bounded by time alone, because a protocol
//! that promises to notice a duplicate within some minutes must not forget one early.

use std::collections::{BTreeMap, HashMap};

use isthmus_model::{Sequence, Time};

use crate::dedup::DedupKey;

/// The answer to the first message with a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Answer {
    /// Until when it is given again, in log time.
    pub until: Time,
    /// The id that the message got.
    pub message_id: [u8; 16],
    /// Its sequence in its queue.
    pub sequence: Sequence,
}

/// The answers of a queue or an exchange, by the keys of messages.
#[derive(Clone, Debug, Default)]
pub struct Answers {
    /// Each with its place in `order`.
    by_key: HashMap<DedupKey, (u64, Answer)>,
    /// By their end, and of those that end together by the order in which they came.
    order: BTreeMap<(Time, u64), DedupKey>,
    next: u64,
}

impl Answers {
    /// How many there are.
    pub fn len(&self) -> usize {
        self.by_key.len()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// The answer to the first message with this key, if it is still to be given at `now`.
    pub fn get(&self, key: &DedupKey, now: Time) -> Option<&Answer> {
        self.by_key.get(key).map(|(_, answer)| answer).filter(|answer| answer.until > now)
    }

    /// Remembers an answer, in place of one with the same key.
    pub(crate) fn remember(&mut self, key: DedupKey, answer: Answer) {
        let number = self.next;
        self.next += 1;
        if let Some((number, old)) = self.by_key.insert(key, (number, answer)) {
            self.order.remove(&(old.until, number));
        }
        self.order.insert((answer.until, number), key);
    }

    /// Forgets one answer.
    pub(crate) fn forget(&mut self, key: &DedupKey) {
        if let Some((number, old)) = self.by_key.remove(key) {
            self.order.remove(&(old.until, number));
        }
    }

    /// When the next one ends; [`Time::NEVER`] if there is none.
    pub(crate) fn next_end(&self) -> Time {
        self.order.first_key_value().map_or(Time::NEVER, |((until, _), _)| *until)
    }

    /// The first `max` answers that end by `now`: the end of the last, and how many; `None` if there are
    /// none.
    pub(crate) fn some_end_by(&self, now: Time, max: usize) -> Option<(Time, usize)> {
        let ends = self.order.keys().map(|(until, _)| *until);
        ends.take(max).take_while(|until| *until <= now).zip(1..).last()
    }

    /// Forgets the answers that end by `until`.
    pub(crate) fn forget_until(&mut self, until: Time) {
        // One by one, a million would take long.
        if self.order.last_key_value().is_some_and(|((last, _), _)| *last <= until) {
            *self = Answers { next: self.next, ..Answers::default() };
            return;
        }
        while let Some(first) = self.order.first_entry().filter(|first| first.key().0 <= until) {
            let key = first.remove();
            self.by_key.remove(&key);
        }
    }

    /// Every answer, in the order in which they end.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (DedupKey, Answer)> + '_ {
        self.order.values().filter_map(|key| Some((*key, self.by_key.get(key)?.1)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_are_given_until_their_time_is_over() {
        let key = |n: u8| DedupKey::of_bytes(&[n]);
        let answer = |until, sequence| Answer { until: Time(until), message_id: [1; 16], sequence };
        let mut answers = Answers::default();
        for (n, until) in [(1, 30), (2, 10), (3, 20), (2, 40)] {
            answers.remember(key(n), answer(until, n.into()));
        }
        assert_eq!(answers.get(&key(3), Time(19)), Some(&answer(20, 3)));
        assert_eq!(answers.get(&key(3), Time(20)), None);
        let kept = |answers: &Answers| answers.iter().map(|(_, a)| a.sequence).collect::<Vec<_>>();
        assert_eq!(kept(&answers), [3, 1, 2], "the second is remembered anew");
        assert_eq!((answers.next_end(), answers.some_end_by(Time(19), 9)), (Time(20), None));
        assert_eq!(answers.some_end_by(Time(35), 9), Some((Time(30), 2)));
        assert_eq!(answers.some_end_by(Time(35), 1), Some((Time(20), 1)));
        answers.forget_until(Time(30));
        assert_eq!((kept(&answers), answers.len()), (vec![2], 1));
        answers.forget_until(Time::NEVER);
        assert!(answers.is_empty() && answers.order.is_empty());
    }
}
