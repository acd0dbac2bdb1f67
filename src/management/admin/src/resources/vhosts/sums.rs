//! The statistics of several queues together.

use std::ops::BitOr;

use isthmus_model::now_ms;

use crate::mirror::{Known, Placed, QUEUE_SERIES, QueueFlags, Queues, Wanted, queue_point};

/// `values` and `rates` are indexed like [`QUEUE_SERIES`].
#[derive(Default)]
pub(crate) struct Sums {
    pub(crate) values: [u64; QUEUE_SERIES.len()],
    pub(crate) rates: [f64; QUEUE_SERIES.len()],
    pub(crate) consumers: usize,
    /// The ready messages that are in streams.
    pub(crate) in_streams: u64,
    pub(crate) stream_bytes: u64,
}

/// The queues that add anything to [`Sums`]. `known` must be sorted.
pub(crate) fn used_queues(known: &Queues) -> Vec<(&Placed, &Known)> {
    let series = (0..QUEUE_SERIES.len()).map(QueueFlags::series);
    let used = series.fold(QueueFlags::RATES | QueueFlags::CONSUMERS, BitOr::bitor);
    let queues = known.select(|_| true, Wanted::with(used), now_ms()).0;
    queues.filter_map(|(queue, known)| Some((queue, &**known?))).collect()
}

impl Sums {
    pub(crate) fn add(&mut self, queue: &Placed, known: &Known) {
        let (stats, at_ms) = (&known.stats, now_ms());
        for (series, value) in queue_point(at_ms, stats).values.iter().enumerate() {
            self.values[series] += value;
            self.rates[series] += known.rate(series, at_ms);
        }
        self.consumers += stats.consumers as usize;
        if queue.entry.def.is_stream() {
            self.in_streams += stats.ready;
            self.stream_bytes += stats.ready_bytes;
        }
    }
}
