//! Pausing and resuming a queue's deliveries.

use axum::extract::{Path, State};
use axum::http::StatusCode;
use isthmus_broker::PAUSED;
use isthmus_contract::Command;
use isthmus_model::{Table, TopologyChange, Value, now_ms};

use crate::api::body::NoBody;
use crate::api::caller::Caller;
use crate::api::{Api, ApiError, ApiState};
use crate::resources::streams;

type Named = Path<(String, String)>;

pub(super) async fn pause(
    State(api): ApiState,
    caller: Caller,
    named: Named,
    _: NoBody,
) -> Result<StatusCode, ApiError> {
    set(&api, &caller, named, true).await
}

pub(super) async fn resume(
    State(api): ApiState,
    caller: Caller,
    named: Named,
    _: NoBody,
) -> Result<StatusCode, ApiError> {
    set(&api, &caller, named, false).await
}

async fn set(
    api: &Api,
    caller: &Caller,
    Path((vhost, name)): Named,
    is_paused: bool,
) -> Result<StatusCode, ApiError> {
    let client = caller.client(api, &vhost).await?;
    streams::refuse(api, &vhost, &name, "pausing").await?;
    let since = client.describe_queue(&name).await?.attributes.get(PAUSED).cloned();
    let value = if is_paused { since.unwrap_or(Value::Uint(now_ms())) } else { Value::Null };
    let attributes = Table(vec![(PAUSED.to_owned(), value)]);
    let change = TopologyChange::SetQueueAttributes { name: name.into(), attributes };
    client.ask(|token| Command::Topology { token, change }).await?;
    api.queue_index.clear().await;
    api.findings.reset().await;
    Ok(StatusCode::NO_CONTENT)
}
