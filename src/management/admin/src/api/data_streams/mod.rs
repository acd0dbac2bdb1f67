//! The data streams of Kinesis. Every super stream is one, and its partitions are the shards.

mod consumers;
mod snapshot;

use std::borrow::Cow;
use std::sync::Arc;

use axum::extract::{Path, State};
use axum::response::Response;
use axum::{Extension, Json};
use isthmus_broker::{Access, Peer, decide};
use isthmus_model::{Action, Resource};
use serde_json::{Value, json};

use self::snapshot::DataStream;
use super::aws_streams::{StreamService, execute, handlers};
use super::caller::Caller;
use super::pages::{Completed, Key, Part, Row};
use super::streams::missing;
use super::view::spawn_blocking;
use super::{Api, ApiError, ApiState};
use crate::pace;

/// The most hot keys that are shown.
const HOT_KEYS_MAX: usize = 10;

handlers!(Kinesis: create, update, scale, split, merge, put, delete);

/// A data stream in a list.
#[derive(Clone)]
struct Listed {
    vhost: Arc<str>,
    name: Arc<str>,
    /// `None` until the row is completed, or if the stream was deleted meanwhile.
    summary: Option<Value>,
}

impl Row for Listed {
    type Shown = Value;

    fn name(&self) -> Cow<'_, str> {
        Cow::Borrowed(&self.name)
    }

    fn key(&self, field: &str) -> Option<Key<'_>> {
        match field {
            "name" => Some(Key::Text(self.name())),
            "vhost" => Some(Key::Text(Cow::Borrowed(&self.vhost))),
            _ => None,
        }
    }

    fn show(&self) -> Value {
        let bare = || json!({ "name": &*self.name, "vhost": &*self.vhost });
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

pub(super) async fn list(
    State(api): ApiState,
    caller: Caller,
    vhost: Option<Path<String>>,
    part: Part,
) -> Result<Response, ApiError> {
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
    part.old_of_completed(&api, rows.await?).await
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

pub(super) async fn get(
    State(api): ApiState,
    caller: Caller,
    Path(names): Path<(String, String)>,
) -> Result<Json<Value>, ApiError> {
    let stream = find(&api, &caller, names).await?;
    let access = caller.user.enter(&stream.vhost).await.ok();
    let (mut shown, hottest) =
        spawn_blocking(move || (stream.details(), stream.hot_keys(HOT_KEYS_MAX))).await?;
    // Partition keys are part of the records, so they need the same permission.
    let mut readable = Vec::new();
    if let Some(mut access) = access {
        for (shard, key) in hottest {
            let may = |access: &mut dyn Access| access.check(Action::Read, Resource::Queue(&shard));
            if decide(&mut *access, may).await.is_ok() {
                readable.push(key);
            }
        }
    }
    shown["hot_keys"] = readable.into();
    Ok(Json(shown))
}

pub(super) async fn list_shards(
    State(api): ApiState,
    caller: Caller,
    Path(names): Path<(String, String)>,
    part: Part,
) -> Result<Response, ApiError> {
    let stream = find(&api, &caller, names).await?;
    spawn_blocking(move || part.old_of(&stream.shard_rows())).await?
}

pub(super) async fn list_consumers(
    State(api): ApiState,
    caller: Caller,
    Path(names): Path<(String, String)>,
    part: Part,
) -> Result<Response, ApiError> {
    let stream = find(&api, &caller, names).await?;
    spawn_blocking(move || part.old_of(&consumers::rows(&stream))).await?
}

pub(super) async fn deregister(
    State(api): ApiState,
    caller: Caller,
    Extension(peer): Extension<Peer>,
    Path((vhost, name, consumer)): Path<(String, String, String)>,
) -> Result<Response, ApiError> {
    let operation = ("deregister", json!({ "consumer": consumer }));
    execute(&api, (caller, peer), StreamService::Kinesis, (vhost, name), operation).await
}
