//! The delivery streams of Firehose, and the table schemas of their Parquet files.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use isthmus_api::aws::FirehoseOperations;
use isthmus_api::common::Unchecked;
use isthmus_api::firehose::{
    CreateDeliveryStream, DeliveryReading, DeliveryStreamStatus, FirehoseRecordId,
    PutFirehoseRecord, PutTableSchema, StoredTableSchema, TagDeliveryStream,
    UpdateDeliveryDestination,
};
use serde_json::Value;

use super::aws::{NoBody, Target, decode, decode_json};
use super::body::Body;
use super::caller::Caller;
use super::pages::Part;
use super::signature::List;
use super::streams::missing;
use super::view::spawn_blocking;
use super::{Api, ApiError, ApiState, publish, request};
use crate::pace;

async fn open(target: &Target) -> Result<Box<dyn FirehoseOperations>, ApiError> {
    let (api, caller, peer, Path((vhost, name))) = target;
    let caller = caller.for_aws(api, peer.0.clone(), vhost).await?;
    Ok(api.aws_streams()?.delivery_stream(caller, name.as_str().into()))
}

pub(super) async fn create(
    target: Target,
    body: Body<Unchecked<CreateDeliveryStream>>,
) -> Result<StatusCode, ApiError> {
    open(&target).await?.create(decode_json(body.0?.json)?).await?;
    Ok(StatusCode::CREATED)
}

pub(super) async fn describe(target: Target, _: NoBody) -> Result<Json<Value>, ApiError> {
    Ok(Json(open(&target).await?.describe().await?))
}

pub(super) async fn update(
    target: Target,
    body: Body<Unchecked<UpdateDeliveryDestination>>,
) -> Result<StatusCode, ApiError> {
    open(&target).await?.update(decode_json(body.0?.json)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn tag(
    target: Target,
    body: Body<Unchecked<TagDeliveryStream>>,
) -> Result<StatusCode, ApiError> {
    open(&target).await?.tag(decode(body)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn put(
    target: Target,
    body: Body<Unchecked<PutFirehoseRecord>>,
) -> Result<Json<FirehoseRecordId>, ApiError> {
    let stream = open(&target).await?;
    publish::must_have_room(&target.0)?;
    Ok(Json(stream.put(decode(body)?).await?))
}

pub(super) async fn delete(target: Target, _: NoBody) -> Result<StatusCode, ApiError> {
    open(&target).await?.delete().await?;
    Ok(StatusCode::NO_CONTENT)
}

/// The delivery streams that are wanted, in the order of lists.
async fn rows(
    api: &Api,
    is_wanted: impl Fn(&DeliveryReading) -> bool + Send + 'static,
) -> Result<Vec<DeliveryStreamStatus>, ApiError> {
    // A node that does not lead knows no state.
    api.inspect(|_| ()).await?;
    let (service, routing) = (api.aws_streams()?, api.mirror.shared_routing());
    spawn_blocking(move || {
        let mut all = service.delivery_streams();
        all.retain(is_wanted);
        all.sort_unstable_by(|a, b| (&a.vhost, &a.name).cmp(&(&b.vhost, &b.name)));
        let routing = routing.blocking_lock();
        let row = |reading: DeliveryReading| {
            let history = routing.streams.delivery_streams.get(&reading.full_name());
            DeliveryStreamStatus {
                reading,
                receive_rate: history.rate(0),
                deliver_rate: history.rate(1),
            }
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
) -> Result<List<DeliveryStreamStatus>, ApiError> {
    let seen: BTreeSet<Arc<str>> = caller.vhosts(&api, vhost).await?.into_iter().collect();
    let rows = rows(&api, move |one| seen.contains(&*one.vhost)).await?;
    spawn_blocking(move || part.of_shown(&rows)).await?
}

pub(super) async fn get(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
) -> Result<Json<DeliveryStreamStatus>, ApiError> {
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
) -> Result<List<StoredTableSchema>, ApiError> {
    let (mut vhosts, service) = (caller.vhosts(&api, vhost).await?, api.aws_streams()?);
    spawn_blocking(move || {
        vhosts.sort_unstable();
        let rows: Vec<_> = vhosts.iter().flat_map(|vhost| service.table_schemas(vhost)).collect();
        part.of_shown(&rows)
    })
    .await?
}

pub(super) async fn get_schema(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
) -> Result<Json<StoredTableSchema>, ApiError> {
    caller.must_see(&api, &vhost).await?;
    let service = api.aws_streams()?;
    spawn_blocking(move || {
        let wanted = name.to_lowercase();
        let found = service.table_schemas(&vhost).into_iter().find(|one| one.name == wanted);
        found.map(Json).ok_or_else(|| missing("table schema", &vhost, &name))
    })
    .await?
}

pub(super) async fn put_schema(
    State(api): ApiState,
    caller: Caller,
    Path(names): Path<(String, String)>,
    body: Body<Unchecked<PutTableSchema>>,
) -> Result<StatusCode, ApiError> {
    set_schema(&api, &caller, names, Some(&body.0?.json)).await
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
    schema: Option<&Value>,
) -> Result<StatusCode, ApiError> {
    caller.must_manage(api, &vhost).await?;
    let (database, table) = name.split_once('.').ok_or_else(|| {
        ApiError::Invalid(format!("the name of a table schema is DATABASE.TABLE, not '{name}'"))
    })?;
    let service = api.aws_streams()?;
    service.set_table_schema(request::author(), &vhost, [database, table], schema).await?;
    Ok(StatusCode::NO_CONTENT)
}
