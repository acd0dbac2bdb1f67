//! What a user needs to know to connect a client.

use axum::Json;
use axum::extract::{Path, State};
use isthmus_api::connections::{AwsAccount, ListenerPort};

use crate::api::caller::Caller;
use crate::api::{ApiError, ApiState};
use crate::health::Listener;

/// Without the addresses and the metrics listeners, which need the tag `monitoring`.
pub(super) async fn listeners(State(api): ApiState) -> Json<Vec<ListenerPort>> {
    let show = |listener: &Listener| ListenerPort {
        protocol: listener.protocol.clone(),
        port: listener.address.port(),
        tls: listener.is_tls(),
    };
    let of_clients =
        api.status.listeners().iter().filter(|it| !it.protocol.ends_with("/prometheus"));
    let mut ports = Vec::from_iter(of_clients.map(show));
    ports.dedup_by(|a, b| a.protocol == b.protocol && a.port == b.port);
    Json(ports)
}

pub(super) async fn aws_account(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
) -> Result<Json<AwsAccount>, ApiError> {
    caller.must_see(&api, &vhost).await?;
    Ok(Json(AwsAccount { id: api.sqs()?.account_id(&vhost) }))
}
