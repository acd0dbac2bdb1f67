//! The delivery streams of Firehose, and the table schemas of their Parquet files.

mod errors;
pub(crate) mod findings;
mod history;
pub(crate) mod metrics;
mod replay;
pub(crate) mod search;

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

use crate::api::aws::Target;
use crate::api::body::{Body, NoBody, decode, decode_json};
use crate::api::caller::Caller;
use crate::api::pages::Part;
use crate::api::routes::{Route, table};
use crate::api::signature::List;
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError, ApiState, request};
use crate::pace;
use crate::resources::audit_log::Action;
use crate::resources::streams::missing;

pub(super) const ROUTES: &[Route] = table! {
    get    "/api/delivery-streams/{vhost}/{name}/history" management history::get "The last 10 minutes of a delivery stream";
    get    "/api/delivery-streams" management list "All delivery streams, with their state, lag and last error";
    get    "/api/delivery-streams/{vhost}" management list "The delivery streams of a virtual host";
    get    "/api/delivery-streams/{vhost}/{name}" management get "A delivery stream";
    put    "/api/delivery-streams/{vhost}/{name}" management create "Create a delivery stream";
    delete "/api/delivery-streams/{vhost}/{name}" management delete "Delete a delivery stream";
    get    "/api/delivery-streams/{vhost}/{name}/configuration" management describe "The configuration and tags of a delivery stream, without secrets";
    put    "/api/delivery-streams/{vhost}/{name}/destination" management update "Update the destination of a delivery stream";
    put    "/api/delivery-streams/{vhost}/{name}/tags" management tag "Set or remove tags of a delivery stream";
    post   "/api/delivery-streams/{vhost}/{name}/records" management put "Put a record into a delivery stream";
    post   "/api/delivery-streams/{vhost}/{name}/replay" management replay::start "Deliver the records since a time again";
    post   "/api/delivery-streams/{vhost}/{name}/resume" management resume "Resume a delivery stream that an upgrade or an import has paused";
    delete "/api/delivery-streams/{vhost}/{name}/losses" management acknowledge_losses "Acknowledge the records that the destination may lack, which ends their finding";
    get    "/api/delivery-streams/{vhost}/{name}/errors" management errors::list "The records in the error queue with their reasons, oldest first; takes offset and limit";
    delete "/api/delivery-streams/{vhost}/{name}/errors" management errors::purge "Purge the error queue of a delivery stream";
    post   "/api/delivery-streams/{vhost}/{name}/errors/redrive" management errors::redrive "Send the records in the error queue to the destination again";
    get    "/api/table-schemas" management list_schemas "All table schemas, for Parquet files";
    get    "/api/table-schemas/{vhost}" management list_schemas "The table schemas of a virtual host";
    get    "/api/table-schemas/{vhost}/{name}" management get_schema "The table schema named DATABASE.TABLE";
    put    "/api/table-schemas/{vhost}/{name}" policymaker put_schema "Store a table schema";
    delete "/api/table-schemas/{vhost}/{name}" policymaker delete_schema "Delete a table schema";
};

async fn open(target: &Target) -> Result<Box<dyn FirehoseOperations>, ApiError> {
    let (api, caller, peer, Path((vhost, name))) = target;
    let caller = caller.for_aws(api, peer.0.clone(), vhost).await?;
    Ok(api.aws_streams()?.delivery_stream(caller, name.as_str().into()))
}

async fn create(
    target: Target,
    body: Body<Unchecked<CreateDeliveryStream>>,
) -> Result<StatusCode, ApiError> {
    open(&target).await?.create(decode_json(body.0?.json)?).await?;
    Ok(StatusCode::CREATED)
}

async fn describe(target: Target, _: NoBody) -> Result<Json<Value>, ApiError> {
    Ok(Json(open(&target).await?.describe().await?))
}

async fn update(
    target: Target,
    body: Body<Unchecked<UpdateDeliveryDestination>>,
) -> Result<StatusCode, ApiError> {
    open(&target).await?.update(decode_json(body.0?.json)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn tag(
    target: Target,
    body: Body<Unchecked<TagDeliveryStream>>,
) -> Result<StatusCode, ApiError> {
    open(&target).await?.tag(decode(body)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn put(
    target: Target,
    body: Body<Unchecked<PutFirehoseRecord>>,
) -> Result<Json<FirehoseRecordId>, ApiError> {
    let stream = open(&target).await?;
    let (api, caller, _, Path((vhost, _))) = &target;
    let record = decode(body)?;
    caller.admit_publish(api, vhost, record.encoding.decoded_len(&record.data)).await?;
    Ok(Json(stream.put(record).await?))
}

async fn delete(target: Target, _: NoBody) -> Result<StatusCode, ApiError> {
    open(&target).await?.delete().await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn resume(target: Target, _: NoBody) -> Result<StatusCode, ApiError> {
    open(&target).await?.resume().await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn acknowledge_losses(target: Target, _: NoBody) -> Result<StatusCode, ApiError> {
    const KIND: &str = "delivery_stream_losses";
    let stream = open(&target).await?;
    let (api, _, _, Path((vhost, name))) = target;
    api.audit_intent(KIND, &vhost, &name).await?;
    // In its own task, so that a client that disconnects does not escape the audit log.
    let acknowledging = request::spawn(async move {
        stream.acknowledge_losses().await?;
        api.audit(Action::Deleted, KIND, &vhost, &name);
        Ok(StatusCode::NO_CONTENT)
    });
    acknowledging.await.unwrap_or(Err(ApiError::Unavailable))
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

async fn list(
    State(api): ApiState,
    caller: Caller,
    vhost: Option<Path<String>>,
    part: Part,
) -> Result<List<DeliveryStreamStatus>, ApiError> {
    let seen: BTreeSet<Arc<str>> = caller.vhosts(&api, vhost).await?.into_iter().collect();
    let rows = rows(&api, move |one| seen.contains(&*one.vhost)).await?;
    spawn_blocking(move || part.of_shown(&rows)).await?
}

async fn get(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
) -> Result<Json<DeliveryStreamStatus>, ApiError> {
    caller.must_see(&api, &vhost).await?;
    let not_found = missing("delivery stream", &vhost, &name);
    let mut found = rows(&api, move |one| one.vhost == vhost && one.name == name).await?;
    found.pop().map(Json).ok_or(not_found)
}

async fn list_schemas(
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

async fn get_schema(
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

async fn put_schema(
    State(api): ApiState,
    caller: Caller,
    Path(names): Path<(String, String)>,
    body: Body<Unchecked<PutTableSchema>>,
) -> Result<StatusCode, ApiError> {
    set_schema(&api, &caller, names, Some(&body.0?.json)).await
}

async fn delete_schema(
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
