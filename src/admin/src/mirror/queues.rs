//! The figures of all queues.

use std::ops::BitOr;
use std::sync::Arc;
use std::time::Instant;

use isthmus_broker::{Broker, QueueFigures, Topology, Watch};
use isthmus_model::{IdMap, QueueId};

use super::order::{Marks, Order, Placed, QueueSummary, Wanted};
use super::{PERIOD, QUEUE_SERIES, QueuePoint, RATE_MS, is_count, now_ms, queue_point};
use crate::pace;

/// Queues that are taken over in one turn of the core: a few hundred microseconds of work.
const SLICE: usize = 500;

/// Queues that are updated here before messages have their turn: some 50 µs of work.
const UPDATED_AT_ONCE: usize = 32;

/// The shortest time over which a rate is measured: what happens within milliseconds says little.
const RATE_MS_MIN: u64 = 1_000;

/// The figures of a queue as they were taken over last, and what they were before.
#[derive(Clone, Debug)]
pub(crate) struct Known {
    pub(crate) figures: QueueFigures,
    now: QueuePoint,
    /// What rates are measured from.
    before: QueuePoint,
    /// What they will be measured from next, if the queue changes all the time.
    later: QueuePoint,
}

impl Known {
    /// The rate of a figure at the time `at_ms`, a second.
    pub(crate) fn rate(&self, series: usize, at_ms: u64) -> f64 {
        // What changes is taken over: if nothing was, nothing has changed.
        if at_ms.saturating_sub(self.now.at_ms) > RATE_MS {
            return 0.0;
        }
        let before_ms = self.before.at_ms.min(self.now.at_ms.saturating_sub(RATE_MS_MIN));
        if self.now.values[series] == self.before.values[series] {
            return 0.0;
        }
        let before = QueuePoint { at_ms: before_ms, ..self.before };
        self.now.rate(&before, series, is_count(QUEUE_SERIES[series]))
    }

    /// The latest value of a figure.
    pub(crate) fn value(&self, series: usize) -> u64 {
        self.now.values[series]
    }

    fn marked(&self) -> QueueSummary {
        let values = self.now.values.iter().enumerate();
        let marks = values.map(|(series, value)| Marks::series(series).when(*value > 0));
        let consumers = Marks::CONSUMERS.when(self.figures.consumers > 0);
        QueueSummary::new(marks.fold(consumers, BitOr::bitor), self.now.at_ms)
    }
}

/// All queues that were ever used in this term.
#[derive(Debug, Default)]
pub(crate) struct Queues {
    watch: Watch,
    known: IdMap<QueueId, Arc<Known>>,
    order: Order,
    /// When everything was last taken over.
    pub(super) complete: Option<Instant>,
    /// The same time, in milliseconds since 1970.
    complete_ms: u64,
}

impl Queues {
    pub(crate) fn get(&self, id: QueueId) -> Option<&Arc<Known>> {
        self.known.get(&id)
    }

    /// Brings the order of the queues up to date.
    pub(crate) fn sort(&mut self, topology: &Topology) {
        let marked = |id| self.known.get(&id).map(|known| known.marked()).unwrap_or_default();
        self.order.follow(topology, marked);
    }

    /// The wanted queues of the last [`Queues::sort`] in the virtual hosts for which `sees` is true,
    /// in order, each with its figures if it was used in this term; and how many are left out.
    pub(crate) fn select(
        &self,
        sees: impl Fn(&str) -> bool,
        wanted: Wanted,
        at_ms: u64,
    ) -> (impl Iterator<Item = (&Placed, Option<&Arc<Known>>)>, usize) {
        let (found, left_out) = self.order.select(sees, wanted, at_ms);
        (pace::each(found).map(|queue| (queue, self.get(queue.entry.id))), left_out)
    }

    /// Takes over what has changed: all of it if that was a second ago, otherwise one slice, which
    /// keeps small brokers exact. `None` if this node does not lead.
    pub(super) async fn catch_up(&mut self, broker: &Broker) -> Option<()> {
        let is_due = self.complete.is_none_or(|complete| complete.elapsed() >= PERIOD);
        loop {
            let changes = broker.take_queue_changes(self.watch, SLICE).await?;
            if changes.begins {
                *self = Queues::default();
                self.take_all(broker).await?;
            }
            self.watch = changes.watch;
            let at_ms = now_ms();
            for (done, (id, figures)) in changes.queues.into_iter().enumerate() {
                if done.is_multiple_of(UPDATED_AT_ONCE) {
                    tokio::task::yield_now().await;
                }
                match figures {
                    Some(figures) => self.update(id, figures, at_ms),
                    None => drop(self.known.remove(&id)),
                }
            }
            if !changes.are_more {
                (self.complete, self.complete_ms) = (Some(Instant::now()), at_ms);
                return Some(());
            }
            if !is_due && self.complete.is_some() {
                return Some(());
            }
            tokio::task::yield_now().await;
        }
    }

    /// Takes over the figures of every queue that was used, a slice at a time.
    async fn take_all(&mut self, broker: &Broker) -> Option<()> {
        let topology = broker.inspect(|leader| leader.dispatcher().topology().clone()).await?;
        let list = move || {
            let of = |vhost: &Arc<str>| topology.unsorted_queues(vhost).into_iter().flatten();
            let queues = pace::each(topology.vhosts().into_iter().flat_map(of));
            queues.map(|queue| queue.id).collect::<Vec<_>>()
        };
        let ids = tokio::task::spawn_blocking(|| pace::run(list)).await.ok()?;
        for slice in ids.chunks(SLICE).map(<[_]>::to_vec) {
            let all = broker.inspect(move |leader| leader.dispatcher().figures_of(&slice)).await?;
            let at_ms = now_ms();
            for (id, figures) in all {
                if figures != QueueFigures::default() {
                    self.update(id, figures, at_ms);
                }
            }
            tokio::task::yield_now().await;
        }
        Some(())
    }

    fn update(&mut self, id: QueueId, figures: QueueFigures, at_ms: u64) {
        let now = queue_point(at_ms, &figures);
        // Until then, nothing has changed that was not taken over.
        let unchanged_ms = self.complete_ms.min(at_ms.saturating_sub(RATE_MS_MIN));
        let is_past = |point: &QueuePoint, ms: u64| at_ms.saturating_sub(point.at_ms) >= ms;
        let (before, later) = match self.known.get(&id) {
            // Rates are measured over a few seconds, or since somebody last looked.
            Some(known) if is_past(&known.before, RATE_MS) => {
                let last = QueuePoint { at_ms: known.now.at_ms.max(unchanged_ms), ..known.now };
                if is_past(&last, RATE_MS_MIN) {
                    (last, last)
                } else if is_past(&known.later, RATE_MS_MIN) {
                    (known.later, last)
                } else {
                    (known.before, known.later)
                }
            }
            Some(known) => (known.before, known.later),
            // It is new, or was not used before.
            None if self.complete.is_some() => {
                let unused = QueuePoint { at_ms: unchanged_ms, values: Default::default() };
                (unused, unused)
            }
            None => (now, now),
        };
        let known = Known { figures, now, before, later };
        self.order.mark(id, known.marked());
        self.known.insert(id, Arc::new(known));
    }
}

#[cfg(test)]
mod tests {
    use isthmus_broker::QueueCounters;

    use super::*;

    fn figures(published: u64) -> QueueFigures {
        let counters = QueueCounters { published, ..QueueCounters::default() };
        QueueFigures { ready: published, counters, ..QueueFigures::default() }
    }

    #[test]
    fn rates_come_from_two_looks() {
        const PUBLISH: usize = 3;
        let id = QueueId(1);
        let mut queues = Queues::default();
        queues.update(id, figures(100), 1_000);
        let rate = |queues: &Queues, at| queues.get(id).expect("known").rate(PUBLISH, at);
        assert_eq!(rate(&queues, 1_000), 0.0, "nothing is known of the time before");
        (queues.complete, queues.complete_ms) = (Some(Instant::now()), 1_000);
        queues.update(id, figures(300), 3_000);
        assert_eq!(rate(&queues, 3_000), 100.0);
        assert_eq!(rate(&queues, 20_000), 0.0, "what does not change is not taken over");
        // Somebody looks every 30 s.
        queues.complete_ms = 3_000;
        queues.update(id, figures(600), 33_000);
        assert_eq!(rate(&queues, 33_000), 10.0);
        // A queue that came since.
        queues.complete_ms = 33_000;
        queues.update(QueueId(2), figures(50), 38_000);
        assert_eq!(queues.get(QueueId(2)).expect("known").rate(PUBLISH, 38_000), 10.0);
    }

    #[test]
    fn looks_at_short_intervals_show_no_spikes() {
        const PUBLISH: usize = 3;
        let (busy, idle, new) = (QueueId(1), QueueId(2), QueueId(3));
        let mut queues = Queues::default();
        let mut look = |id, published, at_ms| {
            queues.update(id, figures(published), at_ms);
            (queues.complete, queues.complete_ms) = (Some(Instant::now()), at_ms);
            queues.get(id).expect("known").rate(PUBLISH, at_ms)
        };
        look(busy, 0, 10_000);
        look(idle, 0, 10_000);
        // One message every 10 ms, and two looks at a time.
        for at_ms in (10_100_u64..40_000).step_by(100) {
            for at_ms in [at_ms, at_ms + 3] {
                let rate = look(busy, (at_ms - 10_000).div_ceil(10), at_ms);
                assert!(rate <= 101.0, "{rate} at {at_ms}");
                assert!(rate >= 99.0 || at_ms < 11_000, "{rate} at {at_ms}");
            }
        }
        assert_eq!(look(idle, 5, 40_000), 5.0, "it had none until a second ago");
        assert_eq!(look(new, 5, 40_001), 5.0);
    }
}
