//! The group `topic_metrics`: what CloudWatch counts for each SNS topic.

use std::sync::Arc;

use isthmus_api::aws::{TopicMetrics, Topics};
use isthmus_broker::TopicCounters;
use isthmus_model::SettingKey;

use crate::api::object_metrics::{Metric, PIECE, Pieces, counter, family};
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError};
use crate::metrics::{Format, Type};

pub(crate) const GROUP: &str = "topic_metrics";

type Row = (TopicMetrics, TopicCounters);

// Direct and outbox deliveries are separate, because only the former restart with each term.
static METRICS: [Metric<Row>; 9] = [
    Metric {
        name: "subscriptions",
        kind: Type::Gauge,
        help: "Confirmed subscriptions",
        value: |(sns, _)| sns.subscriptions,
    },
    counter("published_total", "Messages published by SNS clients", |(sns, _)| sns.published),
    counter(
        "published_bytes_total",
        "Bytes of message bodies and attributes published by SNS clients",
        |(sns, _)| sns.published_bytes,
    ),
    counter("delivered_direct_total", "Notifications routed straight to queues", |(_, routed)| {
        routed.delivered
    }),
    counter("delivered_outbox_total", "Notifications delivered from outboxes", |(sns, _)| {
        sns.delivered
    }),
    counter("filtered_out_total", "Notifications rejected by filter policies", |(_, routed)| {
        routed.filtered_out
    }),
    counter("delivery_failures_total", "Failed delivery attempts", |(sns, _)| sns.failed_attempts),
    counter("dead_lettered_total", "Notifications moved to dead-letter queues", |(sns, _)| {
        sns.dead_lettered
    }),
    counter("dropped_total", "Notifications discarded without delivery", |(sns, _)| sns.dropped),
];

/// The metrics of the topics in `vhosts`; nothing if there are none.
pub(crate) async fn pieces(
    api: &Api,
    format: Format,
    vhosts: Vec<Arc<str>>,
) -> Result<Pieces, ApiError> {
    let sns = api.topics.get().cloned();
    let of_vhosts = move || {
        let of_sns = |sns: Arc<dyn Topics>| {
            vhosts.iter().flat_map(|vhost| sns.metrics(vhost)).collect::<Vec<_>>()
        };
        sns.map(of_sns).unwrap_or_default()
    };
    let mut topics = spawn_blocking(of_vhosts).await?.into_iter();
    let mut rows: Vec<Row> = Vec::with_capacity(topics.len());
    while !topics.as_slice().is_empty() {
        let slice: Vec<_> = topics.by_ref().take(PIECE).collect();
        let counted = api.inspect(move |leader| {
            let routed = |sns: &TopicMetrics| leader.dispatcher().topic_counters(&sns.topic);
            let counters: Vec<_> = slice.iter().map(routed).collect();
            slice.into_iter().zip(counters)
        });
        rows.extend(counted.await?);
        tokio::task::yield_now().await;
    }
    let (metrics, rows) = (if rows.is_empty() { &[] } else { &METRICS[..] }, Arc::new(rows));
    Ok(Box::new(metrics.iter().flat_map(move |metric| {
        family(format, "isthmus_sns_topic_", metric, &rows, |row| {
            let SettingKey { vhost, name, .. } = &row.0.topic;
            ([("vhost", &**vhost), ("topic", &**name)], row)
        })
    })))
}
