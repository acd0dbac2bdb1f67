//! Statistics over time: of the broker, of protocols, and of single objects.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::{Path, Query, State};
use isthmus_api::stats::{ProtocolStats, RateDetails, StatsHistory};
use isthmus_broker::Leader;
use isthmus_model::{SettingKey, SettingKind};
use serde::Deserialize;

use super::caller::Caller;
use super::exchanges::name_in_path;
use super::{ApiError, ApiState};
use crate::mirror::{
    BRIDGE_SERIES, DATA_STREAM_SERIES, DELIVERY_STREAM_SERIES, EXCHANGE_SERIES, KEPT_MS, Point,
    QUEUE_SERIES, STEP_MS, TOPIC_SERIES, TOTAL_SERIES, Track, now_ms,
};
use crate::traffic::PROTOCOLS;

type Response = Result<Json<StatsHistory>, ApiError>;

/// Which points are requested.
#[derive(Debug, Deserialize)]
pub(super) struct Wanted {
    /// In milliseconds since 1970; 10 minutes ago if not given.
    from: Option<u64>,
    /// Names of series, separated by commas; all if not given.
    series: Option<String>,
}

impl Wanted {
    fn start_ms(&self) -> u64 {
        self.from.unwrap_or_else(|| now_ms().saturating_sub(KEPT_MS))
    }

    /// The points as columns, which are much smaller than objects.
    fn respond<const N: usize>(
        &self,
        names: &[&str],
        points: &[Point<N>],
        step_ms: u64,
    ) -> Response {
        let all = names.join(",");
        let mut series = BTreeMap::new();
        for name in self.series.as_deref().unwrap_or(&all).split(',') {
            let place = names.iter().position(|known| *known == name).ok_or_else(|| {
                ApiError::Invalid(format!("unknown series '{name}'; use one of {all}"))
            })?;
            let values = points.iter().map(|point| point.values[place]);
            series.insert(name.to_owned(), values.collect());
        }
        Ok(Json(StatsHistory {
            interval_s: step_ms / 1_000,
            timestamps: points.iter().map(|point| point.at_ms).collect(),
            series,
        }))
    }

    fn of_track<const N: usize>(&self, names: &[&str], track: &Track<N>) -> Response {
        let (points, is_by_minute) = track.since(self.start_ms());
        let points: Vec<Point<N>> = points.copied().collect();
        self.respond(names, &points, if is_by_minute { 60_000 } else { 1_000 })
    }
}

pub(super) async fn of_totals(State(api): ApiState, Query(wanted): Query<Wanted>) -> Response {
    api.mirror.totals(|track| wanted.of_track(&TOTAL_SERIES, track))
}

/// Each protocol's connections, messages and rates.
pub(super) async fn traffic(State(api): ApiState) -> Result<Json<Vec<ProtocolStats>>, ApiError> {
    let all = api.mirror.traffic(api.broker()?).await.ok_or(ApiError::Unavailable)?;
    Ok(Json(api.mirror.traffic_track(|track| {
        let each = all.iter().enumerate().map(|(place, one)| ProtocolStats {
            protocol: one.protocol,
            connections: one.connections,
            received: one.received,
            received_details: RateDetails::new(track.rate(2 * place, true)),
            delivered: one.delivered,
            delivered_details: RateDetails::new(track.rate(2 * place + 1, true)),
        });
        each.collect()
    })))
}

pub(super) async fn of_traffic(State(api): ApiState, Query(wanted): Query<Wanted>) -> Response {
    let names = PROTOCOLS.map(|name| [format!("{name}_received"), format!("{name}_delivered")]);
    let names: Vec<&str> = names.iter().flatten().map(String::as_str).collect();
    api.mirror.traffic_track(|track| wanted.of_track(&names, track))
}

pub(super) async fn of_queue(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    Query(wanted): Query<Wanted>,
) -> Response {
    caller.must_see(&api, &vhost).await?;
    let find = move |leader: &Leader<'_>| leader.dispatcher().queue_status(&vhost, &name);
    let (queue, _) = api.inspect(find).await?.ok_or(ApiError::NotFound)?;
    let known = api.mirror.queue(api.broker()?, queue.id).await.ok_or(ApiError::Unavailable)?;
    wanted.respond(&QUEUE_SERIES, &known.points(now_ms(), wanted.start_ms()), STEP_MS)
}

pub(super) async fn of_exchange(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    Query(wanted): Query<Wanted>,
) -> Response {
    caller.must_see(&api, &vhost).await?;
    let name = name_in_path(&name);
    api.view().await?.topology.exchange(&vhost, name).map_err(|_| ApiError::NotFound)?;
    let history = api.mirror.routing().await.exchanges.get(&(vhost.into(), name.into()));
    wanted.respond(&EXCHANGE_SERIES, &history.points(wanted.start_ms()), STEP_MS)
}

pub(super) async fn of_topic(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    Query(wanted): Query<Wanted>,
) -> Response {
    caller.must_see(&api, &vhost).await?;
    let key = SettingKey::of_vhost(SettingKind::Topic, &vhost, &name);
    api.settings().await?.get(&key).ok_or(ApiError::NotFound)?;
    let history = api.mirror.routing().await.topics.get(&(key.vhost, key.name));
    wanted.respond(&TOPIC_SERIES, &history.points(wanted.start_ms()), STEP_MS)
}

pub(super) async fn of_data_stream(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    Query(wanted): Query<Wanted>,
) -> Response {
    caller.must_see(&api, &vhost).await?;
    let exists =
        api.view().await?.topology.exchange(&vhost, &name).is_ok_and(|e| e.is_super_stream());
    exists.then_some(()).ok_or(ApiError::NotFound)?;
    let history = api.mirror.routing().await.streams.data_streams.get(&(vhost.into(), name.into()));
    wanted.respond(&DATA_STREAM_SERIES, &history.points(wanted.start_ms()), STEP_MS)
}

pub(super) async fn of_delivery_stream(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    Query(wanted): Query<Wanted>,
) -> Response {
    caller.must_see(&api, &vhost).await?;
    let key = SettingKey::of_vhost(SettingKind::DeliveryStream, &vhost, &name);
    api.settings().await?.get(&key).ok_or(ApiError::NotFound)?;
    let history = api.mirror.routing().await.streams.delivery_streams.get(&(key.vhost, key.name));
    wanted.respond(&DELIVERY_STREAM_SERIES, &history.points(wanted.start_ms()), STEP_MS)
}

pub(super) async fn of_bridge(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    Query(wanted): Query<Wanted>,
) -> Response {
    caller.must_see(&api, &vhost).await?;
    api.bridges()?.list(Some(&vhost), Some(&name)).await.pop().ok_or(ApiError::NotFound)?;
    let history = api.mirror.routing().await.bridge_histories.get(&(vhost.into(), name.into()));
    wanted.respond(&BRIDGE_SERIES, &history.points(wanted.start_ms()), STEP_MS)
}
