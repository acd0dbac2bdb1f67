//! The recent history of exchanges, topics or bridges.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use isthmus_api::stats::RateDetails;

use super::recent::{Recent, Room};
use super::track::{Point, Ranges};
use crate::pace;

/// A virtual host, and the name of an object in it.
pub(crate) type Name = (Arc<str>, Arc<str>);

/// One object.
#[derive(Clone, Debug)]
pub(crate) struct History<const N: usize> {
    now: Point<N>,
    recent: Recent<N>,
}

impl<const N: usize> History<N> {
    /// The rate of a count, per second.
    pub(crate) fn rate(&self, series: usize) -> f64 {
        self.recent.rate(series, true, self.now.at_ms)
    }

    /// RabbitMQ's details of a count.
    pub(crate) fn details(&self, series: usize, ranges: &Ranges) -> RateDetails {
        self.recent.details(&self.now, (series, true), ranges)
    }

    pub(crate) fn points(&self, from_ms: u64) -> Vec<Point<N>> {
        self.recent.points(self.now, from_ms)
    }
}

/// The objects of one kind that were ever used. Values begin at 0.
#[derive(Debug, Default)]
pub(crate) struct Histories<const N: usize> {
    all: HashMap<Name, History<N>>,
    /// Those that have points.
    active: HashSet<Name>,
    since_ms: u64,
    /// When all changes were last read.
    complete_ms: u64,
}

impl<const N: usize> Histories<N> {
    pub(super) fn since(since_ms: u64) -> Histories<N> {
        Histories { since_ms, complete_ms: since_ms, ..Histories::default() }
    }

    fn unused(since_ms: u64) -> History<N> {
        History { now: Point { at_ms: since_ms, values: [0; N] }, recent: Recent::since(since_ms) }
    }

    /// The history of an object up to the last reading.
    pub(crate) fn get(&self, name: &Name) -> History<N> {
        let known = self.all.get(name).cloned();
        let mut history = known.unwrap_or_else(|| Self::unused(self.since_ms));
        history.now.at_ms = history.now.at_ms.max(self.complete_ms);
        history
    }

    pub(super) fn set(&mut self, name: Name, now: Point<N>) {
        if self.all.get(&name).map_or([0; N], |known| known.now.values) == now.values {
            return;
        }
        self.active.insert(name.clone());
        let unused = || Self::unused(self.since_ms);
        let history = self.all.entry(name).or_insert_with(unused);
        let before = Point { at_ms: self.complete_ms, ..history.now };
        history.recent.add(before, now, Room::shared_by(self.active.len()));
        history.now = now;
    }

    /// All changes up to this time have been set.
    pub(super) fn complete(&mut self, at_ms: u64) {
        self.complete_ms = at_ms;
    }

    /// Frees old points, and forgets deleted objects.
    pub(super) fn sweep(&mut self, exists: impl Fn(&Name) -> bool) {
        self.all.retain(|name, _| {
            pace::step();
            exists(name)
        });
        let (room, now_ms) = (Room::shared_by(self.active.len()), self.complete_ms);
        self.active.retain(|name| {
            pace::step();
            let history = self.all.get_mut(name);
            history.is_some_and(|history| history.recent.sweep(now_ms, room))
        });
    }
}
