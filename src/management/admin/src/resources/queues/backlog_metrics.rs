//! The group `queue_backlog_metrics`: what autoscalers need beside a queue's length. These values
//! change as time passes, so they come from the core and not from the mirror.

use std::sync::Arc;

use isthmus_broker::Backlog;

use crate::api::object_metrics::{Metric, PIECE, Pieces, Row, family};
use crate::api::{Api, ApiError};
use crate::metrics::{Format, Type};

pub(crate) const GROUP: &str = "queue_backlog_metrics";

static METRICS: [Metric<Backlog, f64>; 3] = [
    Metric {
        name: "isthmus_queue_oldest_message_age_seconds",
        kind: Type::Gauge,
        help: "The age of the oldest ready or unacknowledged message",
        value: |backlog| backlog.oldest_age.as_millis() as f64 / 1000.0,
    },
    Metric {
        name: "isthmus_queue_backlog_per_consumer",
        kind: Type::Gauge,
        help: "Ready and unacknowledged messages per consumer or poller",
        value: Backlog::per_consumer,
    },
    Metric {
        name: "isthmus_queue_pollers",
        kind: Type::Gauge,
        help: "Open SQS connections that have recently polled the queue",
        value: |backlog| backlog.pollers.into(),
    },
];

/// The metrics of those `queues` that still exist. Streams have no backlog.
pub(crate) async fn pieces(api: &Api, format: Format, queues: &[Row]) -> Result<Pieces, ApiError> {
    let mut rows = Vec::with_capacity(queues.len());
    for slice in queues.chunks(PIECE) {
        let ids: Vec<_> =
            slice.iter().filter(|queue| !queue.is_stream).map(|queue| queue.id).collect();
        let found =
            api.inspect(move |leader| leader.dispatcher().backlogs_of(leader.ledger(), &ids));
        let mut found = found.await?.into_iter().peekable();
        rows.extend(slice.iter().filter_map(|queue| {
            let (_, backlog) = found.next_if(|(id, _)| *id == queue.id)?;
            Some((Arc::clone(&queue.vhost), Arc::clone(&queue.name), backlog))
        }));
        tokio::task::yield_now().await;
    }
    let rows = Arc::new(rows);
    Ok(Box::new(METRICS.iter().flat_map(move |metric| {
        family(format, "", metric, &rows, |(vhost, name, backlog)| {
            ([("vhost", &**vhost), ("queue", &**name)], backlog)
        })
    })))
}
