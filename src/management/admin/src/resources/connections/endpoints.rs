//! What a user needs to know to connect a client.

use axum::Json;
use axum::extract::{Path, State};
use isthmus_api::connections::{AwsAccount, ListenerPort};

use crate::api::caller::Caller;
use crate::api::{ApiError, ApiState};

pub(super) async fn listeners(State(api): ApiState) -> Json<Vec<ListenerPort>> {
    Json(api.status.client_ports())
}

pub(super) async fn aws_account(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
) -> Result<Json<AwsAccount>, ApiError> {
    caller.must_see(&api, &vhost).await?;
    Ok(Json(AwsAccount { id: api.sqs()?.account_id(&vhost) }))
}
