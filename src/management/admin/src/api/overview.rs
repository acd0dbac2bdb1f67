//! The broker as a whole.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Query, State};
use isthmus_broker::RestorePause;
use serde_json::{Value, json};

use super::caller::{Caller, Tag};
use super::fixed::RABBITMQ_VERSION;
use super::nodes::exchange_types;
use super::view::spawn_blocking;
use super::{Api, ApiError, ApiState, stats};
use crate::mirror::{Ranges, TOTAL_SERIES, is_count};

pub(super) async fn whoami(caller: Caller) -> Json<Value> {
    Json(json!({ "name": &**caller.user.name(), "tags": caller.tags }))
}

/// The listeners of this node, as RabbitMQ shows them.
fn listeners(api: &Api) -> Value {
    let node = api.node_name();
    let show = |listener: &crate::health::Listener| {
        json!({
            "node": node,
            "protocol": listener.protocol,
            "ip_address": listener.address.ip().to_string(),
            "port": listener.address.port(),
            "tls": listener.is_tls(),
        })
    };
    api.status.listeners().iter().map(show).collect()
}

pub(super) async fn overview(
    State(api): ApiState,
    caller: Caller,
    Query(ranges): Query<Ranges>,
) -> Result<Json<Value>, ApiError> {
    ranges.check().map_err(ApiError::Invalid)?;
    let broker = api.broker()?;
    let (connections, opened) = (broker.connection_count(), broker.connections_opened());
    let (channels, on_channels) = (broker.channel_count(), broker.channel_counts());
    let look = |leader: &isthmus_broker::Leader<'_>| {
        let dispatcher = leader.dispatcher();
        let (counters, queues) = (dispatcher.counters(), dispatcher.queue_totals());
        (counters, queues, dispatcher.consumer_count(), dispatcher.topology().clone())
    };
    let (counters, queues, consumers, topology) = api.inspect(look).await?;
    let exchanges = spawn_blocking(move || {
        let of = |vhost: &Arc<str>| topology.exchanges(vhost).map_or(0, |all| all.len());
        topology.vhosts().into_iter().map(of).sum::<usize>()
    })
    .await?;
    let mut shown = json!({
        "product_name": "Isthmus",
        "product_version": api.status.version(),
        "rabbitmq_version": RABBITMQ_VERSION,
        "management_version": RABBITMQ_VERSION,
        "cluster_name": api.cluster_name(),
        "node": api.node_name(),
        "paused_after_restore": RestorePause::of(&broker.settings().borrow()).is_some(),
        "rates_mode": "basic",
        "disable_stats": false,
        "enable_queue_totals": false,
        "statistics_db_event_queue": 0,
        "exchange_types": exchange_types(),
        "object_totals": {
            "channels": channels,
            "connections": connections,
            "consumers": consumers,
            "exchanges": exchanges,
            "queues": queues.queues,
        },
        "stream_totals": { "messages": queues.stream_messages, "bytes": queues.stream_bytes },
        "churn_rates": {
            "connection_created": opened,
            "connection_closed": opened.saturating_sub(connections as u64),
            "channel_created": on_channels.opened,
            "channel_closed": on_channels.opened.saturating_sub(channels),
            "queue_declared": counters.queues_declared,
            "queue_created": counters.queues_created,
            "queue_deleted": counters.queues_deleted,
        },
    });
    let mut totals = json!({});
    let exact = [
        queues.ready + queues.unacked,
        queues.ready,
        queues.unacked,
        counters.published,
        counters.delivered,
    ];
    api.mirror.totals(|track| {
        let latest = track.latest().map_or([0; TOTAL_SERIES.len()], |point| point.values);
        let mut values = latest;
        values[..exact.len()].copy_from_slice(&exact);
        let details =
            |series: usize| track.details(series, is_count(TOTAL_SERIES[series]), &ranges);
        // The last six are not among RabbitMQ's totals of messages.
        let messages = TOTAL_SERIES.len() - 6;
        stats::add(&mut totals, &TOTAL_SERIES[..messages], &values[..messages], details);
    });
    let stats = totals.as_object_mut().and_then(|totals| totals.remove("message_stats"));
    shown["queue_totals"] = totals;
    let mut stats = stats.unwrap_or_else(|| json!({}));
    // Exact also where the samples are a second old.
    for (name, count) in [
        ("publish", counters.published),
        ("deliver_get", counters.delivered),
        ("redeliver", counters.redelivered),
        ("ack", counters.acknowledged),
        ("drop_unroutable", counters.unroutable.saturating_sub(counters.returned)),
        ("return_unroutable", counters.returned),
        ("confirm", on_channels.confirmed),
    ] {
        stats[name] = count.into();
    }
    shown["message_stats"] = stats;
    if caller.is(Tag::Monitoring) {
        shown["listeners"] = listeners(&api);
        shown["contexts"] = json!([]);
    }
    Ok(Json(shown))
}
