//! The data streams of Kinesis. Every super stream is one, and its partitions are the shards.

mod consumers;
pub(crate) mod findings;
mod history;
pub(crate) mod metrics;
pub(crate) mod search;
mod snapshot;

use std::borrow::Cow;
use std::sync::Arc;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::{Extension, Json};
use isthmus_api::aws::KinesisOperations;
use isthmus_api::common::Unchecked;
use isthmus_api::field;
use isthmus_api::kinesis::{
    CreateDataStream, DataStreamConsumer, DataStreamDetails, DataStreamShard, DataStreamSummary,
    KinesisRecordId, MergeShards, PutKinesisRecord, ScaleDataStream, SplitShard, UpdateDataStream,
};
use isthmus_broker::{Access, Peer, decide};
use isthmus_model::{Action, Resource};

use self::snapshot::DataStream;
use crate::api::aws::Target;
use crate::api::body::{Body, NoBody, decode};
use crate::api::caller::Caller;
use crate::api::pages::{Completed, Key, Part, Row};
use crate::api::routes::{Route, table};
use crate::api::signature::List;
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError, ApiState};
use crate::pace;
use crate::resources::streams::missing;

pub(super) const ROUTES: &[Route] = table! {
    get    "/api/data-streams/{vhost}/{name}/history" management history::get "The last 10 minutes of Kinesis traffic of a data stream";
    get    "/api/data-streams" management list "All data streams, with their size, rates and lag";
    get    "/api/data-streams/{vhost}" management list "The data streams of a virtual host";
    get    "/api/data-streams/{vhost}/{name}" management get "A data stream, with its attributes, hash key ranges and hot keys";
    put    "/api/data-streams/{vhost}/{name}" management create "Create a data stream";
    delete "/api/data-streams/{vhost}/{name}" management delete "Delete a data stream with its shards and registered consumers";
    put    "/api/data-streams/{vhost}/{name}/settings" management update "Set the retention, capacity mode, record size, tags or resource policy";
    get    "/api/data-streams/{vhost}/{name}/shards" management list_shards "The shards of a data stream, open and closed";
    post   "/api/data-streams/{vhost}/{name}/split" management split "Split a shard";
    post   "/api/data-streams/{vhost}/{name}/merge" management merge "Merge two adjacent shards";
    post   "/api/data-streams/{vhost}/{name}/scale" management scale "Change the number of open shards";
    post   "/api/data-streams/{vhost}/{name}/records" management put "Put a record";
    get    "/api/data-streams/{vhost}/{name}/consumers" management list_consumers "The consumers of a data stream in all protocols, with their lag";
    delete "/api/data-streams/{vhost}/{name}/consumers/{consumer}" management deregister "Deregister an enhanced fan-out consumer";
};

/// The most hot keys that are shown.
const HOT_KEYS_MAX: usize = 10;

/// A data stream in a list.
#[derive(Clone)]
struct Listed {
    vhost: Arc<str>,
    name: Arc<str>,
    /// `None` until the row is completed, or if the stream was deleted meanwhile.
    summary: Option<DataStreamSummary>,
}

impl Row for Listed {
    type Shown = DataStreamSummary;

    fn name(&self) -> Cow<'_, str> {
        Cow::Borrowed(&self.name)
    }

    fn key(&self, field: &str) -> Option<Key<'_>> {
        const NAME: &str = field!(DataStreamSummary, name);
        const VHOST: &str = field!(DataStreamSummary, vhost);
        match field {
            NAME => Some(Key::Text(self.name())),
            VHOST => Some(Key::Text(Cow::Borrowed(&self.vhost))),
            _ => None,
        }
    }

    fn show(&self) -> DataStreamSummary {
        let bare = || DataStreamSummary {
            name: self.name.to_string(),
            vhost: self.vhost.to_string(),
            ..DataStreamSummary::default()
        };
        self.summary.clone().unwrap_or_else(bare)
    }
}

impl Completed for Listed {
    const FIELDS: &'static [&'static str] = snapshot::SUMMARY_FIELDS;

    async fn complete(api: &Api, rows: &mut [Listed]) -> Result<(), ApiError> {
        for row in rows {
            if let Some(stream) = DataStream::read(api, &row.vhost, &row.name).await? {
                row.summary = Some(spawn_blocking(move || stream.summary()).await?);
            }
        }
        Ok(())
    }
}

async fn list(
    State(api): ApiState,
    caller: Caller,
    vhost: Option<Path<String>>,
    part: Part,
) -> Result<List<DataStreamSummary>, ApiError> {
    let mut vhosts = caller.vhosts(&api, vhost).await?;
    let topology = api.view().await?.topology;
    let rows = spawn_blocking(move || {
        vhosts.sort_unstable();
        let mut rows = Vec::new();
        for vhost in &vhosts {
            let exchanges = pace::each(topology.exchanges(vhost).unwrap_or_default());
            rows.extend(exchanges.filter(|one| one.is_super_stream()).map(|one| Listed {
                vhost: Arc::clone(vhost),
                name: Arc::clone(&one.name),
                summary: None,
            }));
        }
        rows
    });
    part.of_completed(&api, rows.await?).await
}

async fn find(
    api: &Api,
    caller: &Caller,
    (vhost, name): (String, String),
) -> Result<DataStream, ApiError> {
    caller.must_see(api, &vhost).await?;
    let (vhost, name) = (Arc::from(vhost), Arc::from(name));
    let found = DataStream::read(api, &vhost, &name).await?;
    found.ok_or_else(|| missing("data stream", &vhost, &name))
}

async fn get(
    State(api): ApiState,
    caller: Caller,
    Path(names): Path<(String, String)>,
) -> Result<Json<DataStreamDetails>, ApiError> {
    let stream = find(&api, &caller, names).await?;
    let access = caller.browsing_access(&stream.vhost).await.ok();
    let (mut shown, hottest) =
        spawn_blocking(move || (stream.details(), stream.hot_keys(HOT_KEYS_MAX))).await?;
    // Partition keys are part of the records, so they need the same permission.
    if let Some(mut access) = access {
        for (shard, key) in hottest {
            let may = |access: &mut dyn Access| access.check(Action::Read, Resource::Queue(&shard));
            if decide(&mut *access, may).await.is_ok() {
                shown.hot_keys.push(key);
            }
        }
    }
    Ok(Json(shown))
}

async fn list_shards(
    State(api): ApiState,
    caller: Caller,
    Path(names): Path<(String, String)>,
    part: Part,
) -> Result<List<DataStreamShard>, ApiError> {
    let stream = find(&api, &caller, names).await?;
    spawn_blocking(move || part.of_shown(&stream.shard_rows())).await?
}

async fn list_consumers(
    State(api): ApiState,
    caller: Caller,
    Path(names): Path<(String, String)>,
    part: Part,
) -> Result<List<DataStreamConsumer>, ApiError> {
    let stream = find(&api, &caller, names).await?;
    spawn_blocking(move || part.of_shown(&consumers::rows(&stream))).await?
}

async fn deregister(
    State(api): ApiState,
    caller: Caller,
    Extension(peer): Extension<Peer>,
    Path((vhost, name, consumer)): Path<(String, String, String)>,
) -> Result<StatusCode, ApiError> {
    let caller = caller.for_aws(&api, peer, &vhost).await?;
    api.aws_streams()?.data_stream(caller, name.into()).deregister(consumer).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn open(target: &Target) -> Result<Box<dyn KinesisOperations>, ApiError> {
    let (api, caller, peer, Path((vhost, name))) = target;
    let caller = caller.for_aws(api, peer.0.clone(), vhost).await?;
    Ok(api.aws_streams()?.data_stream(caller, name.as_str().into()))
}

async fn create(
    target: Target,
    body: Body<Unchecked<CreateDataStream>>,
) -> Result<StatusCode, ApiError> {
    open(&target).await?.create(decode(body)?).await?;
    Ok(StatusCode::CREATED)
}

async fn update(
    target: Target,
    body: Body<Unchecked<UpdateDataStream>>,
) -> Result<StatusCode, ApiError> {
    open(&target).await?.update(decode(body)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn scale(
    target: Target,
    body: Body<Unchecked<ScaleDataStream>>,
) -> Result<StatusCode, ApiError> {
    open(&target).await?.scale(decode(body)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn split(target: Target, body: Body<Unchecked<SplitShard>>) -> Result<StatusCode, ApiError> {
    open(&target).await?.split(decode(body)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn merge(target: Target, body: Body<Unchecked<MergeShards>>) -> Result<StatusCode, ApiError> {
    open(&target).await?.merge(decode(body)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn put(
    target: Target,
    body: Body<Unchecked<PutKinesisRecord>>,
) -> Result<Json<KinesisRecordId>, ApiError> {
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
