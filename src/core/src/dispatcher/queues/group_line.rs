//! Schedules ordered message groups for delivery.
//!
//! A message is available if no earlier one of its group is leased, delayed or delivered to a
//! consumer. Groups with an available message wait in a FIFO queue. After a group is served, it
//! rejoins at the back once it is available again.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_model::{IdMap, Sequence};

use super::ranges::Ranges;

/// Messages whose groups are known, at the most: those at the front of the queue. With a few tens of
/// bytes each, they take some megabytes. Later ones wait until some of them are gone; Amazon SQS looks no
/// further, either.
pub(super) const LOOKED_AT_MAX: usize = 120_000;

/// The number that stands for no group. Such messages do not wait for each other.
const NO_GROUP: u32 = 0;

/// The groups of a queue, as far as its messages were looked at.
#[derive(Debug, Default)]
pub(crate) struct GroupLine {
    /// The group of each message that is in the queue.
    of: BTreeMap<Sequence, u32>,
    groups: IdMap<u32, Group>,
    /// Groups with an available message, in the order of their turns.
    line: BTreeMap<u64, u32>,
    next_place: u64,
    /// Messages from here on were not looked at.
    looked_upto: Sequence,
    /// Messages below that came in later.
    late: Ranges,
    /// Messages that were delivered in this term and came back.
    delivered: Ranges,
}

#[derive(Debug, Default)]
struct Group {
    ready: BTreeSet<Sequence>,
    away: BTreeSet<Sequence>,
    /// Its place in the line, if it stands there.
    place: Option<u64>,
}

impl Group {
    /// Messages from here on wait for an earlier one.
    fn end(&self, number: u32) -> Sequence {
        #[cfg(debug_assertions)]
        if crate::planted::opens_groups_twice() {
            return Sequence::MAX;
        }
        let away = self.away.first().filter(|_| number != NO_GROUP);
        away.copied().unwrap_or(Sequence::MAX)
    }
}

impl GroupLine {
    /// Whether another message may be looked at.
    pub(crate) fn has_room(&self) -> bool {
        self.of.len() < LOOKED_AT_MAX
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
    pub(crate) fn add(&mut self, sequence: Sequence, number: u32, is_ready: bool) {
        self.late.cut(sequence, 1);
        self.looked_upto = self.looked_upto.max(sequence + 1);
        self.of.insert(sequence, number);
        let group = self.groups.entry(number).or_default();
        let messages = if is_ready { &mut group.ready } else { &mut group.away };
        messages.insert(sequence);
        self.settle(number);
    }

    /// Messages are ready, for the first time or again.
    pub(super) fn came(&mut self, first: Sequence, len: u64) {
        for sequence in first..(first + len).min(self.looked_upto) {
            let Some(number) = self.of.get(&sequence).copied() else {
                self.late.add(sequence, 1);
                continue;
            };
            if let Some(group) = self.groups.get_mut(&number) {
                group.away.remove(&sequence);
                group.ready.insert(sequence);
            }
            self.settle(number);
        }
    }

    /// Messages are not ready any more.
    pub(crate) fn left(&mut self, first: Sequence, len: u64) {
        self.late.cut(first, len);
        let known: Vec<(Sequence, u32)> = self.known(first, len);
        for (sequence, number) in known {
            if let Some(group) = self.groups.get_mut(&number) {
                group.ready.remove(&sequence);
                group.away.insert(sequence);
            }
            self.settle(number);
        }
    }

    /// Messages have left the queue.
    pub(crate) fn gone(&mut self, first: Sequence, len: u64) {
        self.late.cut(first, len);
        self.delivered.cut(first, len);
        for (sequence, number) in self.known(first, len) {
            self.of.remove(&sequence);
            if let Some(group) = self.groups.get_mut(&number) {
                group.ready.remove(&sequence);
                group.away.remove(&sequence);
            }
            self.settle(number);
        }
    }

    fn known(&self, first: Sequence, len: u64) -> Vec<(Sequence, u32)> {
        let end = first.saturating_add(len);
        self.of.range(first..end).map(|(sequence, number)| (*sequence, *number)).collect()
    }

    /// Lets a group join the line or leave it.
    fn settle(&mut self, number: u32) {
        let Some(group) = self.groups.get_mut(&number) else { return };
        let is_available = group.ready.first().is_some_and(|first| *first < group.end(number));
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
        if group.ready.is_empty() && group.away.is_empty() {
            self.groups.remove(&number);
        }
    }

    /// Whether no message is available.
    pub(crate) fn is_empty(&self) -> bool {
        self.line.is_empty()
    }

    /// The first group in the line from `place` on: its place, and its number.
    pub(crate) fn next_from(&self, place: u64) -> Option<(u64, u32)> {
        self.line.range(place..).next().map(|(place, number)| (*place, *number))
    }

    /// A group without order goes to the end of the line; others do by themselves.
    pub(crate) fn had_its_turn(&mut self, number: u32) {
        let Some(group) = self.groups.get_mut(&number) else { return };
        if let Some(place) = group.place.take() {
            self.line.remove(&place);
            self.settle(number);
        }
    }

    /// The available messages of a group, `max` at the most: neighbours together, with whether they were
    /// delivered before.
    pub(crate) fn available(&self, number: u32, max: usize) -> Vec<(Sequence, u64, bool)> {
        let Some(group) = self.groups.get(&number) else { return Vec::new() };
        let end = group.end(number);
        let mut runs: Vec<(Sequence, u64, bool)> = Vec::new();
        for sequence in group.ready.range(..end).take(max).copied() {
            let again = self.was_delivered(sequence);
            match runs.last_mut() {
                Some((first, len, same)) if *first + *len == sequence && *same == again => {
                    *len += 1;
                }
                _ => runs.push((sequence, 1, again)),
            }
        }
        runs
    }

    fn was_delivered(&self, sequence: Sequence) -> bool {
        self.delivered.next_from(sequence).is_some_and(|(first, _)| first == sequence)
    }

    /// Whether a message was delivered in this term, and for how many from it on the answer is the same.
    pub(crate) fn delivered_from(&self, sequence: Sequence) -> (bool, u64) {
        match self.delivered.next_from(sequence) {
            Some((first, len)) if first == sequence => (true, len),
            Some((first, _)) => (false, first - sequence),
            None => (false, u64::MAX),
        }
    }

    /// Messages are delivered.
    pub(crate) fn deliver(&mut self, first: Sequence, len: u64) {
        self.delivered.add(first, len);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Sequences that the groups in line would give, each with its group.
    fn order(line: &GroupLine) -> Vec<(u32, Vec<Sequence>)> {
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
        line.came(1, 1);
        assert_eq!(order(&line), [(8, vec![2, 5]), (7, vec![1])], "3 is still away");
        line.gone(3, 1);
        assert_eq!(order(&line)[1], (7, vec![1, 4]));
        line.gone(1, 5);
        assert!(line.is_empty() && line.groups.is_empty() && line.of.is_empty());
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
            let group = |sequence: u64| 1 + (sequence % 3) as u32;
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
                        line.came(sequence, 1);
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
