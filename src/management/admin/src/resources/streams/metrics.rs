//! The groups of streams: the size and offsets of each, and the lag of its consumers.

use std::sync::Arc;

use super::reading::{self, Reading, lag};
use crate::api::object_metrics::{Metric, Pieces, Row, family, gauge};
use crate::api::{Api, ApiError};
use crate::metrics::{Format, Page, Type};

pub(crate) const GROUP: &str = "stream_metrics";

/// RabbitMQ's group, with the one metric that has RabbitMQ's name.
pub(crate) const CONSUMER_GROUP: &str = "stream_consumer_metrics";

static MAX_OFFSET_LAG: Metric<Reading> =
    gauge("stream_consumer_max_offset_lag", "Largest lag of a connected consumer", |s| {
        s.max_lag().unwrap_or(0)
    });

const OFFSET_LAG: &str = "isthmus_stream_stored_offset_lag";

/// Stored offsets of a stream that get a sample: the first by name, so that the series are stable.
const NAMES_MAX: usize = 100;

static METRICS: [Metric<Reading>; 9] = [
    gauge("messages", "Messages in the stream", |s| s.stats.ready),
    gauge("bytes", "Size of their properties and bodies", |s| s.status.description.bytes),
    gauge("segments", "Segments of the stream on the leader", |s| s.status.description.segments),
    gauge("first_offset", "Offset of the oldest message", |s| s.status.description.first),
    gauge("next_offset", "Offset of the next message", |s| s.status.description.next),
    gauge("stored_offsets", "Names with a stored offset", |s| s.status.offsets.size() as u64),
    gauge("consumer_max_lag", "Largest lag of a connected consumer, in messages", |s| {
        s.max_lag().unwrap_or(0)
    }),
    Metric {
        name: "trimmed_messages_total",
        kind: Type::Counter,
        help: "Messages removed by retention",
        value: |s| s.status.trimmed,
    },
    Metric {
        name: "missed_messages_total",
        kind: Type::Counter,
        help: "Messages removed before a consumer had read them, counted for each consumer",
        value: |s| s.status.missed,
    },
];

/// The metrics of the streams among `queues`; nothing if there are none. `wants` tells whether
/// [`GROUP`] and [`CONSUMER_GROUP`] are wanted, and `prefix` applies to the latter.
pub(crate) async fn pieces(
    api: &Api,
    format: Format,
    prefix: &str,
    queues: &[Row],
    wants: [bool; 2],
) -> Result<Pieces, ApiError> {
    let streams: Vec<&Row> = queues.iter().filter(|queue| queue.is_stream).collect();
    let ids: Vec<_> = streams.iter().map(|stream| stream.id).collect();
    let mut readings = reading::read(api, &ids, reading::CONSUMERS_MAX).await?;
    let rows = streams.into_iter().filter_map(|stream| {
        Some((Arc::clone(&stream.vhost), Arc::clone(&stream.name), readings.remove(&stream.id)?))
    });
    let rows = Arc::new(rows.collect::<Vec<_>>());
    let mut of_consumers: Pieces = Box::new(std::iter::empty());
    if wants[1] && !rows.is_empty() {
        of_consumers = family(format, prefix, &MAX_OFFSET_LAG, &rows, |(vhost, name, reading)| {
            ([("vhost", &**vhost), ("queue", &**name)], reading)
        });
    }
    if !wants[0] || rows.is_empty() {
        return Ok(of_consumers);
    }
    let all = Arc::clone(&rows);
    let of_streams = METRICS.iter().flat_map(move |metric| {
        family(format, "isthmus_stream_", metric, &all, |(vhost, name, reading)| {
            ([("vhost", &**vhost), ("stream", &**name)], reading)
        })
    });
    let of_names = (0..rows.len()).map(move |at| {
        let ((vhost, stream, Reading { status, .. }), mut page) = (&rows[at], Page::new(format));
        if at == 0 {
            page.family(OFFSET_LAG, Type::Gauge, "Messages from a stored offset to the end");
        }
        for (name, next) in status.offsets.iter().take(NAMES_MAX) {
            let labels = [("vhost", &**vhost), ("stream", &**stream), ("consumer", &**name)];
            page.sample(OFFSET_LAG, &labels, lag(&status.description, *next));
        }
        page.take()
    });
    Ok(Box::new(of_streams.chain(of_names).chain(of_consumers)))
}
