//! Schedules ordered message groups for delivery.
//!
//! A message is available if no earlier one of its group is leased, delayed or delivered to a
//! consumer.
//!
//! In a FIFO queue, groups with an available message wait in a line, and a receiver gets several
//! messages of one group. After a group is served, it rejoins at the back once it is available again.
//!
//! In a queue that is ordered by key, only the first message of each group is available, and the oldest
//! of those with the highest priority goes first.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, VecDeque};

use isthmus_model::{IdMap, Sequence};

use super::heads::Heads;
use super::members::Members;
use super::ranges::Ranges;
use crate::groups::OrderKey;

/// Messages of a FIFO queue whose groups are known, at the most: those at its front. Later ones wait
/// until some of them are gone; Amazon SQS looks no further, either.
const FIFO_MESSAGES_MAX: usize = 120_000;

/// The same for a queue that is ordered by key, where they take about 20 bytes each, and a key 100.
const KEYED_MESSAGES_MAX: usize = 10_000_000;
const KEYS_MAX: usize = 1_000_000;

/// Room for this many groups, or messages of a group, is not worth giving back.
const CAPACITY_KEPT: usize = 1024;

/// The number that stands for no group. Such messages do not wait for each other.
const NO_GROUP: u64 = 0;

/// How a queue forms and serves its groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Order {
    #[default]
    Fifo,
    ByKey(OrderKey),
}

/// The groups of a queue, as far as its messages were looked at.
#[derive(Debug, Default)]
pub(crate) struct GroupLine {
    order: Order,
    members: Members,
    groups: IdMap<u64, Group>,
    /// In a FIFO queue: the groups with an available message, in the order of their turns.
    line: BTreeMap<u64, u64>,
    next_place: u64,
    /// In a queue that is ordered by key: the available messages.
    heads: Heads,
    /// Messages from here on were not looked at.
    looked_upto: Sequence,
    /// Messages below that came in later.
    late: Ranges,
    /// Messages that were delivered in this term and came back.
    pub(super) delivered: Ranges,
}

#[derive(Debug, Default)]
struct Group {
    /// In the order of delivery. If they do not wait for each other, only those that are ready.
    messages: VecDeque<Sequence>,
    /// Its place in the line, if it stands there.
    place: Option<u64>,
}

/// Whether the messages of a group do not wait for each other.
fn is_unordered(number: u64) -> bool {
    #[cfg(debug_assertions)]
    if crate::planted::opens_groups_twice() {
        return true;
    }
    number == NO_GROUP
}

impl GroupLine {
    pub(super) fn new(order: Order, delivered: Ranges) -> GroupLine {
        GroupLine { order, delivered, ..GroupLine::default() }
    }

    pub(super) fn order(&self) -> &Order {
        &self.order
    }

    /// `None` in a FIFO queue.
    pub(crate) fn key(&self) -> Option<&OrderKey> {
        match &self.order {
            Order::Fifo => None,
            Order::ByKey(key) => Some(key),
        }
    }

    /// Whether another message may be looked at.
    pub(crate) fn has_room(&self) -> bool {
        match self.order {
            Order::Fifo => self.members.len() < FIFO_MESSAGES_MAX,
            Order::ByKey(_) => {
                self.members.len() < KEYED_MESSAGES_MAX && self.groups.len() < KEYS_MAX
            }
        }
    }

    /// Messages from here on were not looked at.
    pub(crate) fn looked_upto(&self) -> Sequence {
        self.looked_upto
    }

    /// Messages before that which are to be looked at first, as far as they are consecutive.
    pub(crate) fn late(&self) -> Option<(Sequence, u64)> {
        self.late.first()
    }

    /// A message was looked at, and is ready or away.
    pub(crate) fn add(&mut self, sequence: Sequence, number: u64, is_ready: bool) {
        if sequence < self.looked_upto {
            self.late.cut(sequence, 1);
        }
        self.looked_upto = self.looked_upto.max(sequence + 1);
        self.members.insert(sequence, number, is_ready);
        if self.key().is_none() {
            if is_ready || !is_unordered(number) {
                self.join(sequence, number);
            }
            return self.settle(number);
        }
        // A late message goes to the back too, because a later one of its key may be in flight.
        let is_head = is_unordered(number) || {
            let messages = &mut self.groups.entry(number).or_default().messages;
            messages.push_back(sequence);
            messages.len() == 1
        };
        if is_head && is_ready {
            self.heads.add(sequence);
        }
    }

    fn join(&mut self, sequence: Sequence, number: u64) {
        let messages = &mut self.groups.entry(number).or_default().messages;
        messages.insert(messages.partition_point(|other| *other < sequence), sequence);
    }

    /// Takes a message out of its group. If it was the first, returns the one that is first now.
    fn leave(&mut self, sequence: Sequence, number: u64) -> Option<Sequence> {
        let Entry::Occupied(mut group) = self.groups.entry(number) else { return None };
        let Group { messages, place } = group.get_mut();
        let at = match messages.front() == Some(&sequence) {
            true => Some(0),
            false => messages.binary_search(&sequence).ok(),
        };
        // Late messages of a key are out of order.
        let is_sorted = self.order == Order::Fifo;
        let search = || messages.iter().position(|other| *other == sequence);
        let at = if is_sorted { at } else { at.or_else(search) }?;
        messages.remove(at);
        if messages.capacity() > CAPACITY_KEPT.max(4 * messages.len()) {
            messages.shrink_to_fit();
        }
        let next = messages.front().copied();
        if next.is_none() {
            if let Some(place) = place {
                self.line.remove(place);
            }
            group.remove();
        }
        next.filter(|_| at == 0)
    }

    /// Messages are ready, for the first time or again.
    pub(super) fn came(&mut self, priority: u8, first: Sequence, len: u64) {
        if self.key().is_some() {
            self.heads.note_ready(priority, first, len);
        }
        for sequence in first..(first + len).min(self.looked_upto) {
            let mut known = None;
            self.members.mark(sequence, 1, true, |_, number| known = Some(number));
            let Some(number) = known else {
                self.late.add(sequence, 1);
                continue;
            };
            if self.key().is_none() {
                if is_unordered(number) {
                    self.join(sequence, number);
                }
                self.settle(number);
            } else if self.groups.get(&number).is_none_or(|it| it.messages[0] == sequence) {
                self.heads.add(sequence);
            }
        }
    }

    /// Messages are not ready any more.
    pub(crate) fn left(&mut self, first: Sequence, len: u64) {
        self.late.cut(first, len);
        if self.key().is_some() {
            self.members.mark(first, len, false, |_, _| {});
            return self.heads.cut(first, len);
        }
        let mut known = Vec::new();
        self.members.mark(first, len, false, |sequence, number| known.push((sequence, number)));
        for (sequence, number) in known {
            if is_unordered(number) {
                self.leave(sequence, number);
            }
            self.settle(number);
        }
    }

    /// Messages have left the queue.
    pub(crate) fn gone(&mut self, first: Sequence, len: u64) {
        self.late.cut(first, len);
        self.delivered.cut(first, len);
        self.heads.cut(first, len);
        for (sequence, number) in self.members.remove(first, len) {
            let next = self.leave(sequence, number);
            if self.key().is_none() {
                self.settle(number);
            } else if let Some(next) = next.filter(|next| self.members.is_ready(*next)) {
                self.heads.add(next);
            }
        }
        if self.groups.capacity() > 8 * CAPACITY_KEPT.max(self.groups.len()) {
            self.groups.shrink_to(2 * self.groups.len());
        }
    }

    /// Lets a group of a FIFO queue join the line or leave it.
    fn settle(&mut self, number: u64) {
        let Some(group) = self.groups.get_mut(&number) else { return };
        let is_available = self.members.is_ready(group.messages[0]);
        match group.place {
            None if is_available => {
                group.place = Some(self.next_place);
                self.line.insert(self.next_place, number);
                self.next_place += 1;
            }
            Some(place) if !is_available => {
                group.place = None;
                self.line.remove(&place);
            }
            _ => {}
        }
    }

    /// Whether no message is available.
    pub(crate) fn is_empty(&self) -> bool {
        self.line.is_empty() && self.heads.len() == 0
    }

    /// How many messages are available in a queue that is ordered by key.
    pub(crate) fn available_by_key(&self) -> u64 {
        self.heads.len()
    }

    /// How many ready messages are known to wait for an earlier one with their key.
    pub(crate) fn blocked_by_key(&self) -> u64 {
        self.key().map_or(0, |_| self.members.ready() - self.heads.len())
    }

    /// See [`Heads::next`].
    pub(crate) fn next_available(
        &mut self,
        selective: Option<usize>,
    ) -> Option<(u8, Sequence, u64)> {
        self.heads.next(selective)
    }

    /// Whether a message whose key is not read yet may have more than this priority.
    pub(crate) fn may_hide_higher(&self, priority: u8) -> bool {
        let unread_from = self.late().map_or(self.looked_upto, |(first, _)| first);
        self.has_room() && self.heads.has_higher_from(priority, unread_from)
    }

    /// See [`Heads::skip`].
    pub(crate) fn skip(&mut self, consumer: usize, priority: u8, sequence: Sequence) {
        self.heads.skip(consumer, priority, sequence);
    }

    pub(super) fn forget_consumer(&mut self, consumer: usize) {
        self.heads.forget_consumer(consumer);
    }

    /// The first group in the line from `place` on: its place, and its number.
    pub(crate) fn next_from(&self, place: u64) -> Option<(u64, u64)> {
        self.line.range(place..).next().map(|(place, number)| (*place, *number))
    }

    /// A group without order goes to the end of the line; others do by themselves.
    pub(crate) fn had_its_turn(&mut self, number: u64) {
        let Some(group) = self.groups.get_mut(&number) else { return };
        if let Some(place) = group.place.take() {
            self.line.remove(&place);
            self.settle(number);
        }
    }

    /// The available messages of a FIFO queue's group, `max` at the most: neighbours together, with
    /// whether they were delivered before.
    pub(crate) fn available(&self, number: u64, max: usize) -> Vec<(Sequence, u64, bool)> {
        let Some(group) = self.groups.get(&number) else { return Vec::new() };
        let ready = group.messages.iter().take_while(|it| self.members.is_ready(**it));
        let mut runs: Vec<(Sequence, u64, bool)> = Vec::new();
        for sequence in ready.take(max).copied() {
            let again = self.delivered.contains(sequence);
            match runs.last_mut() {
                Some((first, len, same)) if *first + *len == sequence && *same == again => {
                    *len += 1;
                }
                _ => runs.push((sequence, 1, again)),
            }
        }
        runs
    }

    /// Whether a message was delivered in this term, and for how many from it on the answer is the same.
    pub(crate) fn delivered_from(&self, sequence: Sequence) -> (bool, u64) {
        match self.delivered.next_from(sequence) {
            Some((first, len)) if first == sequence => (true, len),
            Some((first, _)) => (false, first - sequence),
            None => (false, u64::MAX),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Sequences that the groups in line would give, each with its group.
    fn order(line: &GroupLine) -> Vec<(u64, Vec<Sequence>)> {
        let (mut order, mut place) = (Vec::new(), 0);
        while let Some((at, number)) = line.next_from(place) {
            let runs = line.available(number, usize::MAX);
            order.push((number, runs.iter().flat_map(|(f, l, _)| *f..*f + *l).collect()));
            place = at + 1;
        }
        order
    }

    #[test]
    fn a_group_waits_for_its_earlier_messages_and_goes_to_the_end() {
        let mut line = GroupLine::default();
        for (sequence, number) in [(1, 7), (2, 8), (3, 7), (4, 7), (5, 8)] {
            line.add(sequence, number, true);
        }
        assert_eq!(order(&line), [(7, vec![1, 3, 4]), (8, vec![2, 5])]);
        line.left(1, 1);
        line.left(3, 1);
        assert_eq!(order(&line), [(8, vec![2, 5])]);
        line.came(0, 1, 1);
        assert_eq!(order(&line), [(8, vec![2, 5]), (7, vec![1])], "3 is still away");
        line.gone(3, 1);
        assert_eq!(order(&line)[1], (7, vec![1, 4]));
        line.gone(1, 5);
        assert!(line.is_empty() && line.groups.is_empty() && line.members.len() == 0);
    }

    #[test]
    fn messages_without_a_group_wait_for_nobody() {
        let mut line = GroupLine::default();
        (1..=3).for_each(|sequence| line.add(sequence, NO_GROUP, true));
        line.add(4, 9, true);
        line.left(1, 1);
        line.had_its_turn(NO_GROUP);
        assert_eq!(order(&line), [(9, vec![4]), (NO_GROUP, vec![2, 3])]);
    }

    proptest! {
        #[test]
        fn available_is_what_no_earlier_message_of_the_group_holds_back(
            ops in proptest::collection::vec((0u8..4, 1u64..20), 1..80),
        ) {
            let mut line = GroupLine::default();
            // Whether each message is ready; `None` if it is not there.
            let mut model: Vec<Option<bool>> = vec![None; 20];
            let group = |sequence: u64| 1 + sequence % 3;
            for (op, sequence) in ops {
                let state = &mut model[sequence as usize];
                match (op, *state) {
                    (0, None) => {
                        line.add(sequence, group(sequence), true);
                        *state = Some(true);
                    }
                    (1, Some(true)) => {
                        line.left(sequence, 1);
                        *state = Some(false);
                    }
                    (2, Some(false)) => {
                        line.came(0, sequence, 1);
                        *state = Some(true);
                    }
                    (3, Some(_)) => {
                        line.gone(sequence, 1);
                        *state = None;
                    }
                    _ => {}
                }
                let mut given: Vec<u64> = order(&line).into_iter().flat_map(|(_, all)| all).collect();
                given.sort_unstable();
                let is_free = |at: &u64| {
                    let earlier = (0..*at).filter(|before| group(*before) == group(*at));
                    model[*at as usize] == Some(true)
                        && earlier.into_iter().all(|before| model[before as usize] != Some(false))
                };
                prop_assert_eq!(given, (0..20).filter(is_free).collect::<Vec<_>>());
            }
        }
    }
}
