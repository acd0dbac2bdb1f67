//! JMS browsers, which also see the messages that consumers hold, and searches, which see all.
//!
//! Such a browser has a cursor over the ready messages like any other. Messages move between ready
//! and checked out while it browses, so it remembers which it has seen, and is told of each one that
//! leaves the ready messages.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use isthmus_model::{Attach, AttachMode, Sequence};

use super::priorities::by_priority;
use super::queue::Queue;
use super::ranges::Ranges;
use super::ready::{Location, Range};
use crate::Ledger;

/// Beyond so many ranges, all that lies between them is searched too. That bounds the memory of a
/// browser without credit.
const UNSEARCHED_MAX: usize = 1024;

/// The argument of a look that also shows unacknowledged, leased and delayed messages.
pub const SEARCHES: &str = "x-isthmus-searches";

/// Protocols give their clients no look with both a filter and arguments.
pub(crate) fn is_search(attach: &Attach) -> bool {
    let browses = attach.look && attach.mode == AttachMode::Browse;
    browses && attach.filter.is_some() && attach.asks_for(SEARCHES)
}

/// What one browser has seen, and the held messages that it has yet to see.
#[derive(Debug, Default)]
pub(super) struct Browser {
    /// It sees nothing from this sequence on.
    end: Sequence,
    /// See [`SEARCHES`].
    searches: bool,
    seen: Ranges,
    /// Where messages may be held that are not in `held`.
    unsearched: Ranges,
    /// By priority; none is empty. They may have been settled or requeued since.
    held: BTreeMap<Reverse<u8>, Ranges>,
}

/// What a consumer that chooses does next.
pub(crate) enum Next {
    /// It looks at these messages.
    Look(Range),
    /// It has passed over something, and asks again.
    Again,
    /// It has seen all.
    End,
}

impl Browser {
    pub(super) fn new(end: Sequence, searches: bool) -> Browser {
        let mut browser = Browser { end, searches, ..Browser::default() };
        browser.taken(0, end);
        browser
    }

    /// Messages are no longer ready.
    pub(super) fn taken(&mut self, first: Sequence, len: u64) {
        if first >= self.end {
            return;
        }
        self.unsearched.add(first, len.min(self.end - first));
        if self.unsearched.count() > UNSEARCHED_MAX
            && let Some((first, _)) = self.unsearched.first()
        {
            self.unsearched.add(first, self.end - first);
        }
    }

    /// It has looked at messages.
    pub(super) fn saw(&mut self, range: Range) {
        self.seen.add(range.first, range.len);
        self.forget_held(range);
    }

    /// Whether it may have held messages to look at.
    pub(super) fn has_held(&self) -> bool {
        !self.unsearched.is_empty() || !self.held.is_empty()
    }

    fn first_held(&self) -> Option<Range> {
        let (Reverse(priority), ranges) = self.held.first_key_value()?;
        let (first, len) = ranges.first()?;
        Some(Range { first, len, priority: *priority, location: Location::Held })
    }

    fn forget_held(&mut self, range: Range) {
        let Some(ranges) = self.held.get_mut(&Reverse(range.priority)) else { return };
        ranges.cut(range.first, range.len);
        if ranges.is_empty() {
            self.held.remove(&Reverse(range.priority));
        }
    }
}

/// The beginning of `range` that lies either wholly within `next` or wholly before it, and whether
/// it is within. `next` is what a set has from the first of `range` on.
fn start_of(range: Range, next: Option<(Sequence, u64)>) -> (Range, bool) {
    match next {
        Some((first, len)) if first == range.first => (range.part(0, range.len.min(len)), true),
        Some((first, _)) => (range.part(0, range.len.min(first - range.first)), false),
        None => (range, false),
    }
}

impl Queue {
    /// The next messages for a consumer that chooses, and how many of `looks_max` it took to find
    /// them.
    #[inline]
    pub(crate) fn next_unseen(
        &mut self,
        ledger: &Ledger,
        key: usize,
        looks_max: u64,
    ) -> (Next, u64) {
        let Some(browser) = self.ready.browser(key) else {
            return (self.ready.peek_unseen(key).map_or(Next::End, Next::Look), 0);
        };
        let mut browser = std::mem::take(browser);
        let looks = self.find_held(ledger, &mut browser, looks_max);
        let next = match browser.unsearched.is_empty() {
            true => self.next_to_browse(ledger, &mut browser, key),
            false => Next::Again,
        };
        if let Some(place) = self.ready.browser(key) {
            *place = browser;
        }
        (next, looks)
    }

    fn held_from(
        &self,
        ledger: &Ledger,
        browser: &Browser,
        at: Sequence,
    ) -> Option<(Sequence, u64)> {
        let delivered = self.checkouts.as_ref().and_then(|all| all.next_from(at));
        if !browser.searches {
            return delivered;
        }
        if self.delays.is_some() {
            let first = self.first_from(ledger, at)?;
            return Some((first, self.find(ledger, first, self.next - first)?.len()));
        }
        let hidden = self.leased().and_then(|leased| leased.hidden.next_from(at));
        delivered.into_iter().chain(hidden.map(|run| (run.first, run.len))).min()
    }

    /// Finds the held messages that a browser has not seen; returns how many looks that took.
    fn find_held(&self, ledger: &Ledger, browser: &mut Browser, looks_max: u64) -> u64 {
        // With strict groups, ready messages have no priorities.
        let priorities = self.levels().filter(|_| self.ready.groups().is_none());
        let mut looks = 0;
        while looks < looks_max
            && let Some((from, len)) = browser.unsearched.first()
        {
            looks += 1;
            let end = from + len;
            let Some((first, len)) =
                self.held_from(ledger, browser, from).filter(|(first, _)| *first < end)
            else {
                browser.unsearched.cut(from, len);
                continue;
            };
            let part = self.find(ledger, first, len.min(end - first));
            let searched = part.as_ref().map_or(first + 1, |part| part.end());
            browser.unsearched.cut(from, searched - from);
            let Some(part) = part else { continue };
            let whole = priorities.is_none().then(|| (0, first, part.len()));
            for (priority, first, len) in by_priority(&part, priorities).chain(whole) {
                for (first, len) in browser.seen.gaps(first, len) {
                    browser.held.entry(Reverse(priority)).or_default().add(first, len);
                }
            }
        }
        // A browser that stays open must not remember messages that are gone.
        let stored = ledger.queue(self.id).and_then(|queue| queue.runs.first_from(0));
        if let Some(oldest) = stored.into_iter().chain(self.volatile().first_from(0)).min() {
            browser.seen.cut(0, oldest);
        }
        looks
    }

    /// The earlier of the next ready and the next held messages.
    fn next_to_browse(&mut self, ledger: &Ledger, browser: &mut Browser, key: usize) -> Next {
        let candidates = self.ready.peek_unseen(key).into_iter().chain(browser.first_held());
        let Some(range) = candidates.min_by_key(|range| (Reverse(range.priority), range.first))
        else {
            return Next::End;
        };
        let (range, is_seen) = start_of(range, browser.seen.next_from(range.first));
        if range.location != Location::Held {
            if is_seen {
                self.ready.pass(key, range);
            }
            return if is_seen { Next::Again } else { Next::Look(range) };
        }
        let (range, is_held) = start_of(range, self.held_from(ledger, browser, range.first));
        if is_seen || !is_held {
            browser.forget_held(range);
            return Next::Again;
        }
        Next::Look(range)
    }
}
