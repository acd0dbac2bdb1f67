//! Which messages of a queue are ready, and in which order.

use std::collections::{BTreeMap, VecDeque};
use std::iter::successors;
use std::sync::Arc;

use isthmus_model::Sequence;

use super::browsing::Browser;
use super::cursors::Cursor;
use super::group_line::{GroupLine, Order};
use super::last_values::LastValues;
use super::ranges::Ranges;
use super::skipped::Skipped;

/// Bounds the time that it takes to split a range of fresh messages: at most 1 MB is moved.
const FRESH_RANGES_MAX: usize = 120_000;

/// Consecutive sequences.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Range {
    pub(crate) first: Sequence,
    pub(crate) len: u64,
    /// Their priority.
    pub(crate) priority: u8,
    pub(super) location: Location,
}

/// Where ready messages lie.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Location {
    /// Where they came in.
    Fresh,
    /// A consumer that chooses has looked at them and left them, at this place.
    Skipped(u64),
    /// They were delivered in this term and requeued.
    Returned,
    /// They are not ready, but with a consumer. Only a [`Browser`] sees these.
    Held,
}

impl Range {
    /// Whether they were delivered in this term and requeued.
    pub(crate) fn returned(&self) -> bool {
        self.location == Location::Returned
    }

    /// A part of it, which must lie within it.
    pub(crate) fn part(self, offset: u64, len: u64) -> Range {
        debug_assert!(len > 0 && offset + len <= self.len, "a part beyond a range");
        let location = match self.location {
            Location::Skipped(place) => Location::Skipped(place + offset),
            other => other,
        };
        Range { first: self.first + offset, len, location, ..self }
    }
}

/// The ready messages of a queue, by sequence. The highest priority comes first; within a priority,
/// new messages are in the order of becoming ready, and requeued ones at their old positions. They are
/// kept in ranges, so that ten million messages published one after the other take as much memory as
/// one. A queue without priorities has everything at 0 and pays nothing for the others.
///
/// Consumers that **choose** look at each message once, and take or leave it. A message that the first
/// of them leaves moves from `fresh` to `skipped`, which comes before `fresh` for everybody. So no
/// choosing consumer has seen a fresh message, and each has seen the skipped ones up to some place.
/// Each is told of requeued messages.
///
/// In a queue with **strict groups**, which is a FIFO queue or one that is ordered by key, the line of
/// groups says who gets what. It keeps their priorities itself, so all messages are among the
/// `returned` ones of the lowest level, from which any can be taken.
#[derive(Debug, Default)]
pub(crate) struct Ready {
    lowest: Level,
    len: u64,
    /// What most queues do not need.
    more: Option<Box<More>>,
    /// Whether a message became ready since this was last asked.
    has_news: bool,
}

/// What queues need that have priorities, consumers that choose, strict groups or last values.
#[derive(Debug, Default)]
struct More {
    /// Priorities above 0; none of them is empty.
    higher: BTreeMap<u8, Level>,
    /// How far each choosing consumer has looked, by its key.
    cursors: BTreeMap<usize, Cursor>,
    /// Those of them that also see unsettled messages.
    browsers: BTreeMap<usize, Browser>,
    groups: Option<Box<GroupLine>>,
    last_values: Option<Box<LastValues>>,
}

/// The ready messages of one priority.
#[derive(Debug, Default)]
struct Level {
    fresh: VecDeque<(Sequence, u64)>,
    /// Messages that a choosing consumer has left, if any ever did.
    skipped: Option<Box<Skipped>>,
    /// Messages that were delivered in this term and requeued, if any ever were.
    returned: Option<Box<Ranges>>,
}

impl Ready {
    /// How many messages are ready.
    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    fn level(&mut self, priority: u8) -> &mut Level {
        if priority == 0 {
            return &mut self.lowest;
        }
        self.more.get_or_insert_default().higher.entry(priority).or_default()
    }

    /// Adds new messages.
    pub(crate) fn push(&mut self, priority: u8, first: Sequence, len: u64) {
        self.append(priority, first, len, true);
    }

    /// Adds messages behind all others of their priority.
    #[inline]
    pub(super) fn append(&mut self, priority: u8, first: Sequence, len: u64, are_new: bool) {
        if let Some(values) = self.last_values_mut() {
            values.came(first, len, are_new);
        }
        if self.groups().is_some() {
            return self.insert(priority, first, len);
        }
        self.len += len;
        self.has_news = true;
        let fresh = &mut self.level(priority).fresh;
        match fresh.back_mut() {
            Some((f, l)) if *f + *l == first => *l += len,
            _ => fresh.push_back((first, len)),
        }
    }

    /// Adds requeued messages.
    pub(crate) fn requeue(&mut self, priority: u8, first: Sequence, len: u64) {
        if let Some(groups) = self.groups_mut() {
            groups.delivered.add(first, len);
        }
        if let Some(values) = self.last_values_mut() {
            values.came(first, len, false);
        }
        self.insert(priority, first, len);
    }

    /// Adds messages at the position of their sequence.
    fn insert(&mut self, mut priority: u8, first: Sequence, len: u64) {
        if let Some(groups) = self.groups_mut() {
            groups.came(priority, first, len);
            priority = 0;
        }
        self.len += len;
        self.has_news = true;
        self.level(priority).returned.get_or_insert_default().add(first, len);
        for cursor in self.more.iter_mut().flat_map(|more| more.cursors.values_mut()) {
            cursor.level(priority).returned(first, len);
        }
    }

    /// The next messages, as far as they are consecutive.
    pub(crate) fn peek(&self) -> Option<Range> {
        self.peek_up_to(u8::MAX)
    }

    /// The first messages of the highest priority that is not above `priority`.
    pub(crate) fn peek_up_to(&self, priority: u8) -> Option<Range> {
        if let Some(more) = &self.more
            && let Some((priority, level)) = more.higher.range(..=priority).next_back()
        {
            return level.peek(*priority);
        }
        self.lowest.peek(0)
    }

    /// The next messages that came in before `end`, as far as they are consecutive.
    pub(crate) fn peek_below(&self, end: Sequence) -> Option<Range> {
        let higher = self.more.iter().flat_map(|more| more.higher.iter().rev());
        let levels = higher.map(|(priority, level)| level.peek(*priority));
        let mut firsts = levels.chain([self.lowest.peek(0)]).flatten();
        let range = firsts.find(|range| range.first < end)?;
        Some(Range { len: range.len.min(end - range.first), ..range })
    }

    /// Up to `max` of the last new messages without a priority, as far as they are consecutive.
    pub(crate) fn newest(&self, max: u64) -> Option<Range> {
        let &(first, all) = self.lowest.fresh.back()?;
        let len = all.min(max);
        Some(Range { first: first + all - len, len, priority: 0, location: Location::Fresh })
    }

    /// Takes the first `len` messages of `priority`, not more than are consecutive.
    pub(crate) fn take(&mut self, priority: u8, len: u64) {
        let first = self.level(priority).take(len);
        self.took(priority, first, len);
    }

    fn took(&mut self, priority: u8, first: Sequence, len: u64) {
        self.len -= len;
        let Some(more) = &mut self.more else { return };
        if let Some(groups) = &mut more.groups {
            groups.left(first, len);
        }
        if let Some(values) = &mut more.last_values {
            values.left(first, len);
        }
        more.browsers.values_mut().for_each(|browser| browser.taken(first, len));
        if priority > 0 && more.higher.get(&priority).is_some_and(Level::is_empty) {
            more.higher.remove(&priority);
            // The places of skipped messages begin anew.
            more.cursors.values_mut().for_each(|cursor| cursor.forget(priority));
        }
    }

    // Single messages, and groups.

    /// Where a message lies, if it is ready. It looks through all ranges that came in one by one.
    pub(crate) fn find(&self, sequence: Sequence) -> Option<Range> {
        let higher = self.more.iter().flat_map(|more| more.higher.iter());
        let mut levels = std::iter::once((0, &self.lowest)).chain(higher.map(|(p, l)| (*p, l)));
        levels.find_map(|(priority, level)| {
            Some(Range { first: sequence, len: 1, priority, location: level.find(sequence)? })
        })
    }

    /// The same for a message whose priority is known.
    pub(crate) fn find_at(&self, priority: u8, sequence: Sequence) -> Option<Range> {
        let level =
            if priority == 0 { &self.lowest } else { self.more.as_ref()?.higher.get(&priority)? };
        Some(Range { first: sequence, len: 1, priority, location: level.find(sequence)? })
    }

    /// All ready messages, roughly in the order of delivery: priority, first sequence, how many.
    pub(crate) fn ranges(&self) -> impl Iterator<Item = (u8, Sequence, u64)> + '_ {
        let higher = self.more.iter().flat_map(|more| more.higher.iter().rev());
        let levels = higher.map(|(priority, level)| (*priority, level)).chain([(0, &self.lowest)]);
        levels.flat_map(|(priority, level)| {
            level.ranges().map(move |(first, len)| (priority, first, len))
        })
    }

    /// Takes messages that [`Ready::find`] has found.
    pub(crate) fn remove(&mut self, range: Range) {
        let Range { first, len, priority, location } = range;
        let level = self.level(priority);
        match location {
            Location::Fresh => level.cut_fresh(first, len),
            location => level.take_part(first, len, location),
        }
        self.took(priority, first, len);
    }

    /// The groups of the queue, if they are strict.
    pub(crate) fn groups(&self) -> Option<&GroupLine> {
        self.more.as_ref()?.groups.as_deref()
    }

    /// The same, to be changed.
    pub(crate) fn groups_mut(&mut self) -> Option<&mut GroupLine> {
        self.more.as_mut()?.groups.as_deref_mut()
    }

    /// Whether it is a FIFO queue.
    pub(crate) fn is_fifo(&self) -> bool {
        self.groups().is_some_and(|groups| groups.key().is_none())
    }

    /// Whether it has strict groups, and reading further would make no message available.
    pub(crate) fn all_groups_wait(&self) -> bool {
        self.groups().is_some_and(|groups| {
            let unknown = || groups.late().or_else(|| self.next_from(groups.looked_upto()));
            groups.is_empty() && (!groups.has_room() || unknown().is_none())
        })
    }

    /// Begins, changes or ends the order of groups. Returns whether that is a change, after which all
    /// messages have the lowest priority.
    pub(super) fn set_groups(&mut self, order: Option<Order>) -> bool {
        if self.groups().map(GroupLine::order) == order.as_ref() {
            return false;
        }
        let consumers = self.choosing();
        let more = self.more.get_or_insert_default();
        let before = more.groups.take().map(|groups| groups.delivered);
        let had_groups = before.is_some();
        let (mut all, mut delivered) = (Ranges::default(), before.unwrap_or_default());
        let higher = std::mem::take(&mut more.higher);
        for level in higher.into_values().chain([std::mem::take(&mut self.lowest)]) {
            if !had_groups {
                level.returned().clone().into_ranges().for_each(|it| delivered.add(it.0, it.1));
            }
            level.into_ranges().for_each(|(first, len)| all.add(first, len));
        }
        if let Some(order) = order {
            more.groups = Some(Box::new(GroupLine::new(order, delivered)));
        } else {
            // Only what was delivered may count as requeued.
            let fresh =
                all.clone().into_ranges().flat_map(|(first, len)| delivered.gaps(first, len));
            self.lowest.fresh = fresh.collect();
            self.lowest.fresh.iter().for_each(|(first, len)| all.take(*first, *len));
        }
        self.lowest.returned = Some(Box::new(all));
        self.reset_cursors(&consumers);
        true
    }

    /// The first ready messages from `at` on in a queue with strict groups, as far as they are
    /// consecutive.
    pub(crate) fn next_from(&self, at: Sequence) -> Option<(Sequence, u64)> {
        self.lowest.returned().next_from(at)
    }

    /// Messages from `at` on that have never left their place, as far as they are consecutive. It may
    /// miss some that became ready out of order. It finds none while a higher priority waits, or once
    /// taking from the middle has left [`FRESH_RANGES_MAX`] pieces.
    pub(crate) fn fresh_from(&self, at: Sequence) -> Option<(Sequence, u64)> {
        if self.lowest.fresh.len() >= FRESH_RANGES_MAX || self.peek()?.priority > 0 {
            return None;
        }
        let (start, len) = *self.lowest.fresh.get(self.lowest.fresh_near(at))?;
        let (first, end) = (at.max(start), start + len);
        (first < end).then(|| (first, end - first))
    }

    /// Takes messages that [`Ready::next_from`] or [`Ready::fresh_from`] has found.
    pub(crate) fn take_at(&mut self, first: Sequence, len: u64) {
        let location = if self.groups().is_some() { Location::Returned } else { Location::Fresh };
        self.remove(Range { first, len, priority: 0, location });
    }

    /// The keys of its messages, if it is a last-value queue.
    #[inline]
    pub(crate) fn last_values_mut(&mut self) -> Option<&mut LastValues> {
        self.more.as_mut()?.last_values.as_deref_mut()
    }

    /// Begins or ends to index messages by a header.
    pub(super) fn set_last_value_header(&mut self, header: Option<&Arc<str>>) {
        if self.last_values_mut().map(|values| &values.header) == header {
            return;
        }
        let more = self.more.get_or_insert_default();
        more.last_values = header.map(|header| {
            let mut values = Box::new(LastValues::new(header));
            let ranges = more.higher.values().chain([&self.lowest]).flat_map(Level::ranges);
            ranges.for_each(|(first, len)| values.came(first, len, false));
            values
        });
    }

    // Consumers that choose.

    /// Lets consumers that choose look at everything again.
    pub(crate) fn reset_cursors(&mut self, consumers: &[usize]) {
        self.has_news = true;
        let Some(more) = &mut self.more else { return };
        for consumer in consumers {
            if let Some(cursor) = more.cursors.get_mut(consumer) {
                *cursor = Cursor::new(cursor.end);
            }
        }
    }

    /// A consumer begins to choose from the messages below `end`.
    pub(crate) fn begin_choosing(&mut self, consumer: usize, end: Sequence) {
        self.more.get_or_insert_default().cursors.insert(consumer, Cursor::new(end));
    }

    /// A consumer is detached, whether it chose or not.
    pub(crate) fn end_choosing(&mut self, consumer: usize) {
        if let Some(more) = &mut self.more {
            more.cursors.remove(&consumer);
            more.browsers.remove(&consumer);
            more.groups.iter_mut().for_each(|groups| groups.forget_consumer(consumer));
        }
    }

    /// A browser that has begun to choose also sees unsettled messages.
    pub(crate) fn show_held_to(&mut self, consumer: usize, searches: bool) {
        let Some(more) = &mut self.more else { return };
        let browser = more.cursors.get(&consumer).map(|cursor| Browser::new(cursor.end, searches));
        more.browsers.extend(browser.map(|browser| (consumer, browser)));
    }

    pub(super) fn browser(&mut self, consumer: usize) -> Option<&mut Browser> {
        self.more.as_mut()?.browsers.get_mut(&consumer)
    }

    /// The browsers that may have unsettled messages to look at.
    pub(crate) fn browsers_of_held(&self) -> Vec<usize> {
        let all = self.more.iter().flat_map(|more| &more.browsers);
        all.filter(|(_, browser)| browser.has_held()).map(|(key, _)| *key).collect()
    }

    /// Whether any consumer chooses.
    pub(crate) fn is_chosen_from(&self) -> bool {
        self.more.as_ref().is_some_and(|more| !more.cursors.is_empty())
    }

    /// Whether this consumer chooses.
    pub(crate) fn is_choosing(&self, consumer: usize) -> bool {
        self.more.as_ref().is_some_and(|more| more.cursors.contains_key(&consumer))
    }

    /// The consumers that choose.
    pub(crate) fn choosing(&self) -> Vec<usize> {
        self.more.iter().flat_map(|more| more.cursors.keys().copied()).collect()
    }

    /// Whether a message became ready since this was last asked.
    pub(crate) fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.has_news)
    }

    /// The next messages that a consumer which chooses has not looked at, as far as they are
    /// consecutive.
    pub(crate) fn peek_unseen(&mut self, consumer: usize) -> Option<Range> {
        let More { higher, cursors, .. } = self.more.as_deref_mut()?;
        let cursor = cursors.get_mut(&consumer)?;
        let levels = higher.iter().rev().map(|(priority, level)| (*priority, level));
        for (priority, level) in levels.chain(std::iter::once((0, &self.lowest))) {
            let end = cursor.end;
            let unseen = cursor.level(priority);
            let returned = unseen.next_returned(level.returned());
            let next = earlier(level.in_order_from(unseen.skipped_upto), returned);
            let Some((first, len, location)) = next.filter(|(first, ..)| *first < end) else {
                continue;
            };
            return Some(Range { first, len: len.min(end - first), priority, location });
        }
        None
    }

    /// A consumer leaves messages that [`Ready::peek_unseen`] has shown it, all or the first of them.
    pub(crate) fn leave(&mut self, consumer: usize, range: Range) {
        if let Some(browser) = self.browser(consumer) {
            browser.saw(range);
        }
        self.pass(consumer, range);
    }

    /// Moves a consumer's cursor past messages that stay.
    pub(super) fn pass(&mut self, consumer: usize, mut range: Range) {
        if range.location == Location::Fresh {
            let level = self.level(range.priority);
            level.take_fresh(range.first, range.len);
            let skipped = level.skipped.get_or_insert_default();
            range.location = Location::Skipped(skipped.end());
            skipped.push(range.first, range.len);
        }
        self.saw(consumer, range);
    }

    /// As [`Ready::leave`], but it takes them.
    pub(crate) fn choose(&mut self, consumer: usize, range: Range) {
        let Range { first, len, priority, location } = range;
        self.level(priority).take_part(first, len, location);
        self.saw(consumer, range);
        self.took(priority, first, len);
    }

    fn saw(&mut self, consumer: usize, range: Range) {
        let cursor = self.more.as_mut().and_then(|more| more.cursors.get_mut(&consumer));
        let Some(cursor) = cursor else { return };
        let unseen = cursor.level(range.priority);
        match range.location {
            // The consumer took it, and has seen all before it.
            Location::Fresh | Location::Held => {}
            Location::Skipped(place) => unseen.skipped_upto = place + range.len,
            Location::Returned => unseen.saw_returned(range.first, range.len),
        }
    }
}

/// Messages that lie together: the first sequence, how many, and where.
type Stretch = (Sequence, u64, Location);

/// The next of new and requeued messages.
fn earlier(came_in: Option<Stretch>, came_back: Option<(Sequence, u64)>) -> Option<Stretch> {
    match (came_in, came_back) {
        (Some(came_in), Some((first, _))) if came_in.0 < first => Some(came_in),
        (_, Some((first, len))) => Some((first, len, Location::Returned)),
        (came_in, None) => came_in,
    }
}

impl Level {
    fn returned(&self) -> &Ranges {
        static NONE: Ranges = Ranges::EMPTY;
        self.returned.as_deref().unwrap_or(&NONE)
    }

    fn is_empty(&self) -> bool {
        let has_skipped = self.skipped.as_ref().is_some_and(|skipped| !skipped.is_empty());
        self.fresh.is_empty() && !has_skipped && self.returned().is_empty()
    }

    fn peek(&self, priority: u8) -> Option<Range> {
        let next = earlier(self.in_order_from(0), self.returned().first());
        next.map(|(first, len, location)| Range { first, len, priority, location })
    }

    /// The next message that was not requeued: a skipped one from `place` on, or a fresh one.
    fn in_order_from(&self, place: u64) -> Option<Stretch> {
        match self.skipped.as_ref().and_then(|skipped| skipped.next_from(place)) {
            Some((place, first, len)) => Some((first, len, Location::Skipped(place))),
            None => self.fresh.front().map(|(first, len)| (*first, *len, Location::Fresh)),
        }
    }

    /// Takes the first messages; returns the sequence of the first.
    fn take(&mut self, len: u64) -> Sequence {
        let range = self.peek(0).filter(|range| len <= range.len);
        let Some(range) = range else { panic!("took {len} ready messages of fewer") };
        self.take_part(range.first, len, range.location);
        range.first
    }

    fn find(&self, sequence: Sequence) -> Option<Location> {
        let returned = self.returned().next_from(sequence);
        if returned.is_some_and(|(first, _)| first == sequence) {
            return Some(Location::Returned);
        }
        if let Some(place) = self.skipped.as_ref().and_then(|skipped| skipped.place_of(sequence)) {
            return Some(Location::Skipped(place));
        }
        self.fresh_with(sequence).map(|_| Location::Fresh)
    }

    /// Which of the fresh ranges holds a message.
    fn fresh_with(&self, sequence: Sequence) -> Option<usize> {
        let holds = |(first, len): &(Sequence, u64)| (*first..*first + *len).contains(&sequence);
        let near =
            Some(self.fresh_near(sequence)).filter(|at| self.fresh.get(*at).is_some_and(holds));
        near.or_else(|| self.fresh.iter().position(holds))
    }

    /// The first fresh range that ends past `sequence`, if they are in order, as they mostly are.
    fn fresh_near(&self, sequence: Sequence) -> usize {
        self.fresh.partition_point(|(first, len)| first + len <= sequence)
    }

    /// Takes fresh messages wherever they are.
    fn cut_fresh(&mut self, first: Sequence, len: u64) {
        let Some(at) = self.fresh_with(first) else {
            panic!("took message {first}, which is not fresh");
        };
        let (start, of) = self.fresh[at];
        let (behind, end) = (first + len, start + of);
        let rest = (behind < end).then_some((behind, end - behind));
        match (start < first, rest) {
            (true, rest) => {
                self.fresh[at] = (start, first - start);
                if let Some(rest) = rest {
                    self.fresh.insert(at + 1, rest);
                }
            }
            (false, Some(rest)) => self.fresh[at] = rest,
            (false, None) => {
                self.fresh.remove(at);
            }
        }
    }

    /// All of it, in no order.
    fn ranges(&self) -> impl Iterator<Item = (Sequence, u64)> + '_ {
        let from = |place| self.skipped.as_ref()?.next_from(place);
        let skipped = successors(from(0), move |(place, _, len)| from(place + len));
        let returned = self.returned();
        let returned = successors(returned.first(), |(first, len)| returned.next_from(first + len));
        skipped
            .map(|(_, first, len)| (first, len))
            .chain(returned)
            .chain(self.fresh.iter().copied())
    }

    /// The same, taken out.
    fn into_ranges(self) -> impl Iterator<Item = (Sequence, u64)> {
        let skipped = self.skipped.into_iter().flat_map(|skipped| skipped.into_ranges());
        let returned = self.returned.into_iter().flat_map(|returned| returned.into_ranges());
        self.fresh.into_iter().chain(skipped).chain(returned)
    }

    fn take_part(&mut self, first: Sequence, len: u64, location: Location) {
        match location {
            Location::Fresh => self.take_fresh(first, len),
            Location::Skipped(place) => self.skipped.get_or_insert_default().take(place, len),
            Location::Returned => self.returned.get_or_insert_default().take(first, len),
            Location::Held => unreachable!("browsers take nothing"),
        }
    }

    /// Takes the first fresh messages.
    fn take_fresh(&mut self, first: Sequence, len: u64) {
        let front = self.fresh.front_mut().filter(|(f, l)| *f == first && *l >= len);
        let Some(front) = front else { panic!("took {len} fresh messages that are not first") };
        if front.1 == len {
            self.fresh.pop_front();
        } else {
            *front = (first + len, front.1 - len);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drain(ready: &mut Ready, step: u64) -> Vec<Sequence> {
        let mut out = Vec::new();
        while let Some(range) = ready.peek() {
            let len = step.min(range.len);
            ready.take(range.priority, len);
            out.extend(range.first..range.first + len);
        }
        assert!(ready.is_empty());
        out
    }

    #[test]
    fn requeued_messages_regain_their_positions() {
        for step in [1, 2, 100] {
            let mut ready = Ready::default();
            ready.push(0, 1, 10);
            ready.take(0, 6);
            ready.requeue(0, 5, 1);
            ready.requeue(0, 2, 1);
            ready.requeue(0, 3, 1);
            assert_eq!(drain(&mut ready, step), [2, 3, 5, 7, 8, 9, 10]);
        }
    }

    #[test]
    fn new_messages_keep_the_order_of_becoming_visible() {
        let mut ready = Ready::default();
        ready.push(0, 5, 2); // transient, ahead of a durable one that waited for its commit
        ready.push(0, 3, 2);
        assert_eq!(drain(&mut ready, 9), [5, 6, 3, 4]);
    }

    #[test]
    fn choosing_consumer_sees_messages_after_its_priority_was_empty() {
        let mut ready = Ready::default();
        let (leaves, takes) = (1, 2);
        for consumer in [leaves, takes] {
            ready.begin_choosing(consumer, Sequence::MAX);
        }
        for sequence in 1..4 {
            ready.push(2, sequence, 1);
            for (consumer, is_wanted) in [(leaves, false), (takes, true)] {
                let range = ready.peek_unseen(consumer).expect("one of them has not seen it");
                assert_eq!((range.first, range.len), (sequence, 1));
                match is_wanted {
                    true => ready.choose(consumer, range),
                    false => ready.leave(consumer, range),
                }
            }
            assert!(ready.is_empty() && ready.peek_unseen(leaves).is_none());
        }
    }

    #[test]
    fn single_messages_are_taken_wherever_they_lie() {
        let mut ready = Ready::default();
        ready.push(0, 1, 9);
        ready.push(3, 20, 2);
        ready.begin_choosing(1, Sequence::MAX);
        for _ in 0..2 {
            let range = ready.peek_unseen(1).expect("it has not seen all");
            ready.leave(1, range.part(0, range.len.min(4)));
        }
        ready.take(3, 1);
        ready.requeue(3, 20, 1);
        for sequence in [20, 2, 7, 5, 9] {
            let range = ready.find(sequence).expect("it is ready");
            ready.remove(range);
            assert_eq!(ready.find(sequence), None);
        }
        assert_eq!(drain(&mut ready, 9), [21, 1, 3, 4, 6, 8]);
    }

    #[test]
    fn a_queue_changes_over_to_strict_groups_and_back() {
        let mut ready = Ready::default();
        ready.push(0, 1, 3);
        ready.push(5, 7, 2);
        ready.push(0, 4, 1);
        ready.set_groups(Some(Order::Fifo));
        ready.push(5, 9, 1);
        assert_eq!((ready.len(), ready.next_from(3)), (7, Some((3, 2))));
        ready.take_at(8, 1);
        ready.set_groups(None);
        assert_eq!(drain(&mut ready, 2), [1, 2, 3, 4, 7, 9]);
    }

    #[test]
    fn higher_priorities_go_first_and_requeues_keep_theirs() {
        let mut ready = Ready::default();
        ready.push(0, 1, 2);
        ready.push(5, 3, 2);
        ready.push(9, 5, 1);
        ready.take(9, 1);
        ready.take(5, 1);
        ready.requeue(5, 3, 1);
        ready.push(5, 6, 1);
        ready.requeue(9, 5, 1);
        assert_eq!(ready.peek_up_to(8).map(|r| (r.priority, r.first)), Some((5, 3)));
        assert_eq!(ready.peek_up_to(4).map(|r| (r.priority, r.first)), Some((0, 1)));
        assert_eq!(drain(&mut ready, 9), [5, 3, 4, 6, 1, 2]);
        assert!(ready.more.is_some_and(|more| more.higher.is_empty()));
    }
}
