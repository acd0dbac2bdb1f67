//! The links along which messages have recently moved, with their rates.

use std::collections::VecDeque;
use std::sync::Arc;

use isthmus_broker::{Link, LinkCount, Links, Stop};
use isthmus_model::IdMap;

use super::histories::Name;
use crate::pace;

/// Rates are measured over so many readings, which are a second apart.
const WINDOW: usize = 10;

/// Readings for which an unused link is kept, and the same once half of the room is taken.
const KEPT: u64 = 600;
const KEPT_WHEN_CROWDED: u64 = 30;

/// The most links that are kept.
const LINKS_MAX: usize = 100_000;

/// A link that was used recently.
#[derive(Debug)]
pub(crate) struct Used {
    /// Messages, by the number of their reading modulo [`WINDOW`].
    counts: [u32; WINDOW],
    /// The latest reading that had it.
    reading: u64,
    /// These three describe the session, if one end is a session.
    pub(crate) protocol: &'static str,
    pub(crate) user: Option<Arc<str>>,
    /// Set by whoever learns it, so that it outlasts the connection.
    pub(crate) application: Option<Box<str>>,
}

/// The time over which rates are measured.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Window {
    reading: u64,
    pub(crate) seconds: f64,
}

impl Used {
    /// Messages per second.
    pub(crate) fn rate(&self, window: Window) -> f64 {
        let readings = (window.reading + 1).saturating_sub(WINDOW as u64)..=self.reading;
        let count = |reading: u64| u64::from(self.counts[reading as usize % WINDOW]);
        readings.map(count).sum::<u64>() as f64 / window.seconds
    }
}

/// The recently used links, with their rates.
#[derive(Debug, Default)]
pub(crate) struct RecentLinks {
    pub(crate) used: IdMap<Link, Used>,
    /// The names of exchanges and topics, and the latest reading that had each.
    pub(crate) names: IdMap<Stop, (Name, u64)>,
    /// The number of the latest reading, and the times of the latest ones.
    reading: u64,
    times_ms: VecDeque<u64>,
    /// The latest reading that was incomplete.
    partial: Option<u64>,
}

impl RecentLinks {
    pub(crate) fn window(&self) -> Window {
        let ends = self.times_ms.back().zip(self.times_ms.front());
        let ms = ends.map_or(0, |(last, first)| last.saturating_sub(*first));
        Window { reading: self.reading, seconds: ms.max(1_000) as f64 / 1000.0 }
    }

    /// Whether there were too many links to count them all in the window.
    pub(crate) fn is_partial(&self) -> bool {
        self.partial.is_some_and(|partial| partial + WINDOW as u64 > self.reading)
    }

    /// Adds a reading, and leaves `links` empty. `protocols` are those that it refers to.
    pub(super) fn add(&mut self, links: &mut Links, protocols: &[&'static str], at_ms: u64) {
        self.reading += 1;
        if self.times_ms.len() > WINDOW {
            self.times_ms.pop_front();
        }
        self.times_ms.push_back(at_ms);
        let (reading, mut is_partial) = (self.reading, std::mem::take(&mut links.is_partial));
        for (link, LinkCount { messages, protocol, user }) in pace::each(links.counts.drain()) {
            if self.used.len() >= LINKS_MAX && !self.used.contains_key(&link) {
                is_partial = true;
                continue;
            }
            let protocol = protocols.get(usize::from(protocol)).copied().unwrap_or_default();
            let new = Used { counts: [0; WINDOW], reading, protocol, user, application: None };
            let used = self.used.entry(link).or_insert(new);
            for skipped in (used.reading + 1..reading).take(WINDOW) {
                used.counts[skipped as usize % WINDOW] = 0;
            }
            used.counts[reading as usize % WINDOW] = u32::try_from(messages).unwrap_or(u32::MAX);
            used.reading = reading;
        }
        if is_partial {
            self.partial = Some(reading);
        }
    }

    pub(super) fn name(&mut self, stop: Stop, name: Name) {
        self.names.insert(stop, (name, self.reading));
    }

    /// Forgets links that are no longer used.
    pub(super) fn sweep(&mut self) {
        let kept = if self.used.len() > LINKS_MAX / 2 { KEPT_WHEN_CROWDED } else { KEPT };
        let oldest = self.reading.saturating_sub(kept);
        self.used.retain(|_, used| {
            pace::step();
            used.reading >= oldest
        });
        self.used.shrink_to(2 * self.used.len());
        // A name may be one reading older than its link.
        self.names.retain(|_, (_, reading)| *reading + 1 >= oldest);
    }
}

#[cfg(test)]
mod tests {
    use isthmus_model::QueueId;

    use super::*;

    const LINK: Link = (Stop::Exchange(1), Stop::Queue(QueueId(1)));

    /// Adds a reading for each count, and returns the rate after the last.
    fn read(recent: &mut RecentLinks, counts: &[u64]) -> f64 {
        for messages in counts {
            let mut links = Links::default();
            let count = LinkCount { messages: *messages, ..LinkCount::default() };
            links.counts.extend((*messages > 0).then_some((LINK, count)));
            recent.add(&mut links, &[""], recent.reading * 1_000);
        }
        recent.used[&LINK].rate(recent.window())
    }

    #[test]
    fn rates_are_of_the_window_and_unused_links_are_forgotten() {
        let mut recent = RecentLinks::default();
        assert_eq!(read(&mut recent, &[0, 20, 20]), 20.0);
        assert_eq!(read(&mut recent, &[20; 25]), 20.0);
        assert_eq!(read(&mut recent, &[0; 5]), 10.0);
        assert_eq!(read(&mut recent, &[0, 0, 0, 0, 0, 0, 0, 30]), 3.0);
        assert_eq!(read(&mut recent, &[0; 601]), 0.0);
        recent.sweep();
        assert!(recent.used.is_empty());
    }
}
