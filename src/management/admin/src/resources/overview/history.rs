//! The history of the broker's totals, and the traffic by protocol.

use axum::Json;
use axum::extract::{Query, State};
use isthmus_api::stats::{ProtocolStats, RateDetails};

use crate::api::caller::Caller;
use crate::api::history::{Response, Wanted};
use crate::api::{ApiError, ApiState};
use crate::mirror::TOTAL_SERIES;
use crate::resources::vhosts::limited_to;
use crate::traffic::PROTOCOLS;

pub(super) async fn of_totals(State(api): ApiState, Query(wanted): Query<Wanted>) -> Response {
    api.mirror.totals(|track| wanted.of_track(&TOTAL_SERIES, track))
}

/// Each protocol's connections, messages and rates. They are not counted by virtual host.
pub(super) async fn traffic(
    State(api): ApiState,
    caller: Caller,
) -> Result<Json<Vec<ProtocolStats>>, ApiError> {
    if limited_to(&caller, &api).await?.is_some() {
        return Ok(Json(Vec::new()));
    }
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

pub(super) async fn of_traffic(
    State(api): ApiState,
    caller: Caller,
    Query(wanted): Query<Wanted>,
) -> Response {
    if limited_to(&caller, &api).await?.is_some() {
        let why = "the traffic history needs the tag monitoring, or access to all virtual hosts";
        return Err(ApiError::Forbidden(why.to_owned()));
    }
    let names = PROTOCOLS.map(|name| [format!("{name}_received"), format!("{name}_delivered")]);
    let names: Vec<&str> = names.iter().flatten().map(String::as_str).collect();
    api.mirror.traffic_track(|track| wanted.of_track(&names, track))
}
