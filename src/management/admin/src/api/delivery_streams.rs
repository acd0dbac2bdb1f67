//! The delivery streams of Firehose, and the table schemas of their Parquet files.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use serde_json::{Value, json};

use super::aws_streams::handlers;
use super::body::Body;
use super::caller::Caller;
use super::pages::Part;
use super::streams::missing;
use super::view::spawn_blocking;
use super::{Api, ApiError, ApiState, request};
use crate::mirror::DeliveryReading;
use crate::pace;

handlers!(Firehose: create, describe, update, tag, put, delete);

/// The delivery streams that are wanted, in the order of lists.
async fn rows(
    api: &Api,
    is_wanted: impl Fn(&DeliveryReading) -> bool + Send + 'static,
) -> Result<Vec<Value>, ApiError> {
    // A node that does not lead knows no state.
    api.inspect(|_| ()).await?;
    let (service, routing) = (api.aws_streams()?, api.mirror.shared_routing());
    spawn_blocking(move || {
        let mut all = service.delivery_streams();
        all.retain(is_wanted);
        all.sort_unstable_by(|a, b| (&a.vhost, &a.name).cmp(&(&b.vhost, &b.name)));
        let routing = routing.blocking_lock();
        let row = |one: DeliveryReading| {
            let (history, mut row) =
                (routing.streams.delivery_streams.get(&one.full_name()), json!(one));
            row["receive_rate"] = history.rate(0).into();
            row["deliver_rate"] = history.rate(1).into();
            row
        };
        pace::each(all).map(row).collect()
    })
    .await
}

pub(super) async fn list(
    State(api): ApiState,
    caller: Caller,
    vhost: Option<Path<String>>,
    part: Part,
) -> Result<Response, ApiError> {
    let seen: BTreeSet<Arc<str>> = caller.vhosts(&api, vhost).await?.into_iter().collect();
    let rows = rows(&api, move |one| seen.contains(&*one.vhost)).await?;
    spawn_blocking(move || part.old_of(&rows)).await?
}

pub(super) async fn get(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
) -> Result<Json<Value>, ApiError> {
    caller.must_see(&api, &vhost).await?;
    let not_found = missing("delivery stream", &vhost, &name);
    let mut found = rows(&api, move |one| one.vhost == vhost && one.name == name).await?;
    found.pop().map(Json).ok_or(not_found)
}

pub(super) async fn list_schemas(
    State(api): ApiState,
    caller: Caller,
    vhost: Option<Path<String>>,
    part: Part,
) -> Result<Response, ApiError> {
    let (mut vhosts, service) = (caller.vhosts(&api, vhost).await?, api.aws_streams()?);
    spawn_blocking(move || {
        vhosts.sort_unstable();
        let rows: Vec<_> = vhosts.iter().flat_map(|vhost| service.table_schemas(vhost)).collect();
        part.old_of(&rows)
    })
    .await?
}

pub(super) async fn get_schema(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
) -> Result<Json<Value>, ApiError> {
    caller.must_see(&api, &vhost).await?;
    let service = api.aws_streams()?;
    spawn_blocking(move || {
        let wanted = name.to_lowercase();
        let found = service.table_schemas(&vhost).into_iter().find(|one| one["name"] == *wanted);
        found.map(Json).ok_or_else(|| missing("table schema", &vhost, &name))
    })
    .await?
}

pub(super) async fn put_schema(
    State(api): ApiState,
    caller: Caller,
    Path(names): Path<(String, String)>,
    body: Body<Value>,
) -> Result<StatusCode, ApiError> {
    set_schema(&api, &caller, names, Some(body.0?)).await
}

pub(super) async fn delete_schema(
    State(api): ApiState,
    caller: Caller,
    Path(names): Path<(String, String)>,
) -> Result<StatusCode, ApiError> {
    set_schema(&api, &caller, names, None).await
}

async fn set_schema(
    api: &Api,
    caller: &Caller,
    (vhost, name): (String, String),
    schema: Option<Value>,
) -> Result<StatusCode, ApiError> {
    caller.must_manage(api, &vhost).await?;
    let (database, table) = name.split_once('.').ok_or_else(|| {
        ApiError::Invalid(format!("the name of a table schema is DATABASE.TABLE, not '{name}'"))
    })?;
    let service = api.aws_streams()?;
    service.set_table_schema(request::author(), &vhost, [database, table], schema).await?;
    Ok(StatusCode::NO_CONTENT)
}
