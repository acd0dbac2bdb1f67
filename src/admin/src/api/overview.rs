//! The broker as a whole, now and over time.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, Query, State};
use isthmus_broker::{QueueFigures, RestorePause};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::caller::{Caller, Tag};
use super::fixed::RABBITMQ_VERSION;
use super::nodes::EXCHANGE_TYPES;
use super::view::apart;
use super::{Api, ApiError, ApiState, stats};
use crate::mirror::{Point, QUEUE_SERIES, Ranges, TOTAL_SERIES, Track, is_count, now_ms};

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
    let exchanges = apart(move || {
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
        "exchange_types": EXCHANGE_TYPES.map(|(name, about)| {
            json!({ "name": name, "description": about, "enabled": true })
        }),
        "object_totals": {
            "channels": channels,
            "connections": connections,
            "consumers": consumers,
            "exchanges": exchanges,
            "queues": queues.queues,
        },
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
        // The last five are amounts of other things.
        let messages = TOTAL_SERIES.len() - 5;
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

/// From when on points are requested.
#[derive(Debug, Deserialize)]
pub(super) struct HistoryQuery {
    /// In milliseconds since 1970; 10 minutes ago if not given.
    from: Option<u64>,
    /// Names of series, separated by commas; all if not given.
    series: Option<String>,
}

impl HistoryQuery {
    /// The points as columns, which take a fraction of the room of objects.
    fn answer<const N: usize>(
        &self,
        names: &[&str; N],
        track: &Track<N>,
    ) -> Result<Value, ApiError> {
        let from = self.from.unwrap_or_else(|| now_ms().saturating_sub(600_000));
        let (points, is_by_minute) = track.since(from);
        let points: Vec<&Point<N>> = points.collect();
        let all = names.join(",");
        let mut series = Map::new();
        for name in self.series.as_deref().unwrap_or(&all).split(',') {
            let place = names.iter().position(|known| *known == name).ok_or_else(|| {
                ApiError::Invalid(format!("there is no series '{name}'; there are {all}"))
            })?;
            let values = points.iter().map(|point| point.values[place]);
            series.insert(name.to_owned(), values.collect::<Vec<u64>>().into());
        }
        Ok(json!({
            "interval_s": if is_by_minute { 60 } else { 1 },
            "timestamps": points.iter().map(|point| point.at_ms).collect::<Vec<_>>(),
            "series": series,
        }))
    }
}

/// The totals over time.
pub(super) async fn history(
    State(api): ApiState,
    Query(query): Query<HistoryQuery>,
) -> Result<Json<Value>, ApiError> {
    api.mirror.totals(|track| query.answer(&TOTAL_SERIES, track)).map(Json)
}

/// The figures of a queue over time, from when somebody first looked at it.
pub(super) async fn history_of_queue(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    Query(query): Query<HistoryQuery>,
) -> Result<Json<Value>, ApiError> {
    caller.must_see(&api, &vhost).await?;
    let find = move |leader: &isthmus_broker::Leader<'_>| {
        let (status, figures) = leader.dispatcher().queue_status(&vhost, &name)?;
        Some((status.id, figures))
    };
    let (id, figures): (_, QueueFigures) = api.inspect(find).await?.ok_or(ApiError::NotFound)?;
    api.mirror.watch(id, &figures, |track| query.answer(&QUEUE_SERIES, track)).map(Json)
}
