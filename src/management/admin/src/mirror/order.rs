//! All queues in the order of lists, and which of their statistics are not 0.
//!
//! Most queues of a large broker are empty and at rest. Each lies elsewhere in memory, so reading
//! 100,000 of them takes 10 ms. Their [`QueueFlags`] lie side by side, 8 bytes for each.

use std::ops::BitOr;
use std::sync::Arc;

use isthmus_broker::{QueueEntry, Topology};
use isthmus_model::{IdMap, QueueId};
use slab::Slab;

use super::{QUEUE_SERIES, RATE_MS};
use crate::{internal, pace};

/// A set of things that a queue may have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct QueueFlags(u32);

impl QueueFlags {
    pub(crate) const NONE: QueueFlags = QueueFlags(0);
    /// Messages, ready or not acknowledged.
    pub(crate) const MESSAGES: QueueFlags = QueueFlags::series(0);
    pub(crate) const CONSUMERS: QueueFlags = QueueFlags::series(QUEUE_SERIES.len());
    /// Its statistics have changed so recently that it may have rates.
    pub(crate) const RATES: QueueFlags = QueueFlags::series(QUEUE_SERIES.len() + 1);
    /// See [`internal::purpose`].
    pub(crate) const INTERNAL: QueueFlags = QueueFlags::series(QUEUE_SERIES.len() + 2);
    pub(crate) const STREAM: QueueFlags = QueueFlags::series(QUEUE_SERIES.len() + 3);
    /// The marks that follow from its declaration, and never change.
    const DECLARED: QueueFlags = QueueFlags(QueueFlags::INTERNAL.0 | QueueFlags::STREAM.0);

    /// This figure of [`QUEUE_SERIES`] is above 0.
    pub(crate) const fn series(series: usize) -> QueueFlags {
        QueueFlags(1 << series)
    }

    /// These marks if `is_so`, otherwise none.
    pub(crate) fn when(self, is_so: bool) -> QueueFlags {
        if is_so { self } else { QueueFlags::NONE }
    }
}

impl BitOr for QueueFlags {
    type Output = QueueFlags;

    fn bitor(self, other: QueueFlags) -> QueueFlags {
        QueueFlags(self.0 | other.0)
    }
}

/// What is known of a queue without reading it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct QueueSummary {
    flags: QueueFlags,
    /// Until when it has [`QueueFlags::RATES`], in seconds since 1970.
    rates_until_s: u32,
}

impl QueueSummary {
    /// Of a queue whose statistics last changed at `changed_ms`.
    pub(super) fn new(flags: QueueFlags, changed_ms: u64) -> QueueSummary {
        QueueSummary { flags, rates_until_s: seconds(changed_ms + RATE_MS) }
    }

    fn with_declared(self, flags: QueueFlags) -> QueueSummary {
        QueueSummary { flags: self.flags | QueueFlags(flags.0 & QueueFlags::DECLARED.0), ..self }
    }

    fn has_any(self, wanted: QueueFlags, at_s: u32) -> bool {
        (self.flags | QueueFlags::RATES.when(at_s <= self.rates_until_s)).0 & wanted.0 != 0
    }
}

fn seconds(ms: u64) -> u32 {
    u32::try_from(ms / 1000).unwrap_or(u32::MAX)
}

/// A queue with its virtual host.
#[derive(Debug)]
pub(crate) struct Placed {
    pub(crate) vhost: Arc<str>,
    pub(crate) entry: QueueEntry,
}

/// What lists have queues in the order of.
fn place<'q>(vhost: &'q str, entry: &'q QueueEntry) -> (&'q str, &'q str) {
    (vhost, &entry.def.name)
}

/// Which queues of each virtual host are wanted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wanted {
    /// All that have one of these.
    pub(crate) flags: QueueFlags,
    /// So many of the others,
    pub(crate) others: usize,
    /// and whether those are the last instead of the first.
    pub(crate) from_end: bool,
    /// Queues that have one of these are neither wanted nor counted.
    pub(crate) hidden: QueueFlags,
}

impl Wanted {
    pub(crate) const ALL: Wanted = Wanted { others: usize::MAX, ..Wanted::with(QueueFlags::NONE) };

    /// Only those that have one of `flags`.
    pub(crate) const fn with(flags: QueueFlags) -> Wanted {
        Wanted { flags, others: 0, from_end: false, hidden: QueueFlags::NONE }
    }
}

/// Every queue of a topology. A queue keeps its slot for as long as it exists.
#[derive(Debug, Default)]
pub(super) struct Order {
    topology: Topology,
    queues: Slab<Placed>,
    /// By slot.
    summaries: Vec<QueueSummary>,
    slots: IdMap<QueueId, u32>,
    /// The slots in the order of virtual hosts and names.
    sorted: Vec<u32>,
}

impl Order {
    fn placed(&self, slot: u32) -> &Placed {
        &self.queues[slot as usize]
    }

    /// Where a queue of this name is in `sorted`, or belongs.
    fn position(&self, vhost: &str, entry: &QueueEntry) -> usize {
        self.sorted.partition_point(|slot| {
            let other = self.placed(*slot);
            place(&other.vhost, &other.entry) < place(vhost, entry)
        })
    }

    /// Takes over the queues of `topology`. Only new ones are sorted: sorting 100,000 names takes
    /// longer than everything else that a list needs, and some clients make queues all the time.
    pub(super) fn follow(
        &mut self,
        topology: &Topology,
        summary_of: impl Fn(QueueId) -> QueueSummary,
    ) {
        if self.topology.revision() == topology.revision() {
            return;
        }
        // What a queue was declared as never changes: another queue has another id.
        let before = std::mem::replace(&mut self.topology, topology.clone());
        self.remove(&before.queues_not_in(topology));
        let mut new = topology.queues_not_in(&before);
        new.sort_unstable_by(|a, b| {
            pace::step();
            place(a.0, a.1).cmp(&place(b.0, b.1))
        });
        self.insert(&new, summary_of);
    }

    fn remove(&mut self, gone: &[(&Arc<str>, &QueueEntry)]) {
        let slots = pace::each(gone).filter_map(|(_, entry)| self.slots.remove(&entry.id));
        let mut is_gone = Vec::new();
        for slot in slots {
            is_gone.resize(self.summaries.len(), false);
            is_gone[slot as usize] = true;
            self.queues.remove(slot as usize);
        }
        if !is_gone.is_empty() {
            self.sorted.retain(|slot| !is_gone[*slot as usize]);
        }
    }

    /// `new` is in order.
    fn insert(
        &mut self,
        new: &[(&Arc<str>, &QueueEntry)],
        summary_of: impl Fn(QueueId) -> QueueSummary,
    ) {
        if new.is_empty() {
            return;
        }
        let mut sorted = Vec::with_capacity(self.sorted.len() + new.len());
        let mut taken = 0;
        for (vhost, entry) in pace::each(new) {
            let position = self.position(vhost, entry);
            sorted.extend_from_slice(&self.sorted[taken..position]);
            taken = position;
            let slot =
                self.queues.insert(Placed { vhost: Arc::clone(vhost), entry: (*entry).clone() });
            self.summaries.resize(self.summaries.len().max(slot + 1), QueueSummary::default());
            let declared = QueueFlags::INTERNAL.when(internal::purpose(&entry.def).is_some())
                | QueueFlags::STREAM.when(entry.def.is_stream());
            self.summaries[slot] = summary_of(entry.id).with_declared(declared);
            let slot = u32::try_from(slot).expect("no memory holds 2^32 queues");
            self.slots.insert(entry.id, slot);
            sorted.push(slot);
        }
        sorted.extend_from_slice(&self.sorted[taken..]);
        self.sorted = sorted;
    }

    /// Notes the marks that the statistics of a queue give it, if it is here.
    pub(super) fn mark(&mut self, id: QueueId, summary: QueueSummary) {
        if let Some(&slot) = self.slots.get(&id) {
            let kept = &mut self.summaries[slot as usize];
            *kept = summary.with_declared(kept.flags);
        }
    }

    /// The slots of each virtual host that has queues.
    fn vhosts(&self) -> impl Iterator<Item = (&str, &[u32])> {
        let mut rest = &self.sorted[..];
        std::iter::from_fn(move || {
            let vhost = &self.placed(*rest.first()?).vhost;
            let count = rest.partition_point(|slot| self.placed(*slot).vhost == *vhost);
            Some((&**vhost, rest.split_off(..count)?))
        })
    }

    /// The wanted queues of the virtual hosts for which `sees` is true, in order, and how many of
    /// their queues are left out.
    pub(super) fn select(
        &self,
        sees: impl Fn(&str) -> bool,
        wanted: Wanted,
        at_ms: u64,
    ) -> (Vec<&Placed>, usize) {
        let at_s = seconds(at_ms);
        let (mut found, mut all) = (Vec::new(), 0);
        for (_, slots) in pace::each(self.vhosts()).filter(|(vhost, _)| sees(vhost)) {
            let (first, mut others) = (found.len(), wanted.others);
            for number in pace::each(0..slots.len()) {
                let slot = slots[if wanted.from_end { slots.len() - 1 - number } else { number }];
                let summary = self.summaries[slot as usize];
                if summary.has_any(wanted.hidden, at_s) {
                    continue;
                }
                all += 1;
                if !summary.has_any(wanted.flags, at_s) {
                    let Some(fewer) = others.checked_sub(1) else { continue };
                    others = fewer;
                }
                found.push(self.placed(slot));
            }
            if wanted.from_end {
                found[first..].reverse();
            }
        }
        let left_out = all - found.len();
        (found, left_out)
    }
}

#[cfg(test)]
mod tests {
    use isthmus_model::{Lifetime, QueueDef, SharedOptions, Table};

    use super::*;

    fn declare(topology: &mut Topology, vhost: &str, name: &str, id: usize) {
        let def = QueueDef {
            name: name.into(),
            lifetime: Lifetime::Durable,
            auto_delete: false,
            options: SharedOptions::default(),
            arguments: Table::default(),
        };
        topology.declare_queue(vhost, def, QueueId(id as u64)).expect("a new queue");
    }

    fn with_vhosts() -> Topology {
        let mut topology = Topology::new();
        for vhost in ["b", "a"] {
            topology.declare_vhost(vhost);
        }
        topology
    }

    #[test]
    fn queues_keep_order_and_marks_while_they_come_and_go() {
        let (mut topology, mut order) = (with_vhosts(), Order::default());
        let has_consumers = |id: QueueId| id.0.is_multiple_of(5);
        for id in 1..=600 {
            // In no order, and each name again and again.
            let (vhost, name) = (["a", "b"][id % 2], (id * 37 % 101).to_string());
            if topology.delete_queue(vhost, &name).is_err() || id % 3 == 0 {
                declare(&mut topology, vhost, &name, id);
            }
            if id % 250 == 0 {
                topology.delete_vhost("b").expect("a virtual host");
                topology.declare_vhost("b");
            }
            if id % 7 != 0 {
                continue;
            }
            order.follow(&topology, |id| {
                QueueSummary::new(QueueFlags::CONSUMERS.when(has_consumers(id)), 0)
            });
            let expected = ["a", "b"].into_iter().flat_map(|vhost| {
                let queues = topology.queues(vhost).expect("a virtual host").into_iter();
                queues.map(move |queue| (vhost, queue.id))
            });
            let mut expected: Vec<_> = expected.collect();
            let selected = |wanted| -> Vec<_> {
                let queues = order.select(|_| true, wanted, 0).0.into_iter();
                queues.map(|queue| (&*queue.vhost, queue.entry.id)).collect()
            };
            assert_eq!(selected(Wanted::ALL), expected);
            assert!(expected.len() > 2);
            expected.retain(|(_, id)| has_consumers(*id));
            assert_eq!(selected(Wanted::with(QueueFlags::CONSUMERS)), expected);
        }
    }

    #[test]
    fn unmarked_queues_are_taken_from_one_end_of_each_virtual_host() {
        let (mut topology, mut order) = (with_vhosts(), Order::default());
        for id in 1..=8 {
            declare(&mut topology, if id <= 5 { "a" } else { "b" }, &id.to_string(), id);
        }
        order.follow(&topology, |_| QueueSummary::default());
        order.mark(QueueId(3), QueueSummary::new(QueueFlags::NONE, 60_000));
        let select = |vhosts: &str, from_end, at_ms| {
            let wanted = Wanted { others: 1, from_end, ..Wanted::with(QueueFlags::RATES) };
            let (found, left_out) = order.select(|vhost| vhosts.contains(vhost), wanted, at_ms);
            (found.iter().map(|queue| queue.entry.id.0).collect::<Vec<_>>(), left_out)
        };
        assert_eq!(select("ab", false, 60_000), (vec![1, 3, 6], 5));
        assert_eq!(select("ab", true, 60_000 + RATE_MS), (vec![3, 5, 8], 5));
        assert_eq!(select("a", true, 61_000 + RATE_MS), (vec![5], 4));
    }

    #[test]
    fn hidden_queues_are_neither_selected_nor_counted() {
        let (mut topology, mut order) = (with_vhosts(), Order::default());
        for (id, name) in ["a", "mqtt-subscription-a", "x", "y"].into_iter().enumerate() {
            declare(&mut topology, "a", name, id + 1);
        }
        order.follow(&topology, |_| QueueSummary::default());
        order.mark(QueueId(2), QueueSummary::new(QueueFlags::CONSUMERS, 0));
        let wanted = Wanted {
            others: 2,
            hidden: QueueFlags::INTERNAL,
            ..Wanted::with(QueueFlags::CONSUMERS)
        };
        let (found, left_out) = order.select(|_| true, wanted, 0);
        let ids: Vec<_> = found.iter().map(|queue| queue.entry.id.0).collect();
        assert_eq!((ids, left_out), (vec![1, 3], 1));
    }
}
