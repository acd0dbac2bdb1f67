//! What a stream keeps by name: the offsets of consumers, and the publishing ids of publishers.

use std::borrow::Cow;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use isthmus_broker::Client;
use isthmus_model::CommandError;
use isthmus_model::stream::{Offset, Start, StreamDescription, StreamOp, offset_of};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::reading::lag;
use super::{browse, status};
use crate::api::activity::Action;
use crate::api::body::Body;
use crate::api::caller::Caller;
use crate::api::pages::{Key, Part, Row};
use crate::api::view::spawn_blocking;
use crate::api::{ApiError, ApiState, request};
use crate::pace;

/// The kinds of entries in the audit log.
const OFFSET: &str = "stream_offset";
const PUBLISHER: &str = "stream_publisher";

struct StoredOffset<'s> {
    stream: &'s StreamDescription,
    name: &'s str,
    next: Offset,
}

impl StoredOffset<'_> {
    /// Messages that retention has removed before they were read under this name.
    fn missed(&self) -> u64 {
        self.stream.first.saturating_sub(self.next)
    }
}

impl Row for StoredOffset<'_> {
    type Shown = Value;

    fn name(&self) -> Cow<'_, str> {
        Cow::Borrowed(self.name)
    }

    fn key(&self, field: &str) -> Option<Key<'_>> {
        Some(match field {
            "name" => Key::Text(self.name()),
            "next_offset" => Key::Number(self.next as f64),
            "lag" => Key::Number(lag(self.stream, self.next) as f64),
            "missed" => Key::Number(self.missed() as f64),
            _ => return None,
        })
    }

    fn show(&self) -> Value {
        json!({
            "name": self.name,
            "next_offset": self.next,
            "lag": lag(self.stream, self.next),
            "missed": self.missed(),
        })
    }
}

struct NamedPublisher<'s>(&'s str, u64);

impl Row for NamedPublisher<'_> {
    type Shown = Value;

    fn name(&self) -> Cow<'_, str> {
        Cow::Borrowed(self.0)
    }

    fn show(&self) -> Value {
        json!({ "name": self.0, "publishing_id": self.1 })
    }
}

pub(in crate::api) async fn list_offsets(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, stream)): Path<(String, String)>,
    part: Part,
) -> Result<Response, ApiError> {
    let status = status(&api, &caller, &vhost, &stream).await?;
    spawn_blocking(move || {
        let stream = &status.description;
        let rows = pace::each(&status.offsets);
        let rows = rows.map(|(name, next)| StoredOffset { stream, name, next: *next });
        part.old_of(&rows.collect::<Vec<_>>())
    })
    .await?
}

pub(in crate::api) async fn list_publishers(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, stream)): Path<(String, String)>,
    part: Part,
) -> Result<Response, ApiError> {
    let status = status(&api, &caller, &vhost, &stream).await?;
    spawn_blocking(move || {
        let rows = pace::each(&status.publisher_ids).map(|(name, id)| NamedPublisher(name, *id));
        part.old_of(&rows.collect::<Vec<_>>())
    })
    .await?
}

/// Both lists in RabbitMQ's form, whose offsets are the last that were processed.
pub(in crate::api) async fn get(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, stream)): Path<(String, String)>,
) -> Result<Response, ApiError> {
    let status = status(&api, &caller, &vhost, &stream).await?;
    spawn_blocking(move || {
        let offsets: Map<_, _> = pace::each(&status.offsets)
            .filter_map(|(name, next)| Some((name.to_string(), next.checked_sub(1)?.into())))
            .collect();
        let writers: Map<_, _> = pace::each(&status.publisher_ids)
            .map(|(name, id)| (name.to_string(), (*id).into()))
            .collect();
        let text = json!({ "offsets": offsets, "writers": writers }).to_string();
        ([(header::CONTENT_TYPE, "application/json")], text).into_response()
    })
    .await
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::api) struct Reset {
    /// An offset, or one of [`Start::FORMS`].
    to: Value,
}

/// The offset at which a consumer would begin.
async fn resolve(
    client: &Client,
    name: &str,
    stream: &StreamDescription,
    start: Start,
) -> Result<Offset, CommandError> {
    Ok(match start {
        Start::First => stream.first,
        Start::Last => stream.last_batch,
        Start::Next => stream.next,
        Start::Offset(offset) => offset.clamp(stream.first, stream.next),
        Start::Time(_) | Start::Ago(_) => {
            let message = client.browse_stream(name, start, 1, None).await?.next_if_any().await?;
            message.map_or(stream.next, |message| offset_of(message.delivery().first))
        }
    })
}

pub(in crate::api) async fn reset_offset(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, stream, name)): Path<(String, String, String)>,
    body: Body<Reset>,
) -> Result<Json<Value>, ApiError> {
    let start = match body.0?.to {
        Value::String(text) => browse::position("to", &text)?,
        other => browse::position("to", &other.to_string())?,
    };
    let client = caller.client(&api, &vhost).await?;
    let status = status(&api, &caller, &vhost, &stream).await?;
    let next = resolve(&client, &stream, &status.description, start).await?;
    // In its own task, so that a client that disconnects does not escape the audit log.
    let resetting = request::spawn(async move {
        let previous = status.offsets.get(name.as_str()).copied();
        client.ask_stream(&stream, StreamOp::ResetOffset(name.as_str().into(), Some(next))).await?;
        let action = if previous.is_some() { Action::Changed } else { Action::Created };
        api.audit(action, OFFSET, &vhost, &format!("{stream}: {name} (offset {next})"));
        let mut shown = StoredOffset { stream: &status.description, name: &name, next }.show();
        shown["previous_offset"] = previous.into();
        Ok(Json(shown))
    });
    resetting.await.unwrap_or(Err(ApiError::Unavailable))
}

pub(in crate::api) async fn delete_offset(
    state: ApiState,
    caller: Caller,
    Path(path): Path<(String, String, String)>,
) -> Result<StatusCode, ApiError> {
    delete(state, caller, path, OFFSET).await
}

pub(in crate::api) async fn forget_publisher(
    state: ApiState,
    caller: Caller,
    Path(path): Path<(String, String, String)>,
) -> Result<StatusCode, ApiError> {
    delete(state, caller, path, PUBLISHER).await
}

async fn delete(
    State(api): ApiState,
    caller: Caller,
    (vhost, stream, name): (String, String, String),
    kind: &'static str,
) -> Result<StatusCode, ApiError> {
    let client = caller.client(&api, &vhost).await?;
    let (status, name) = (status(&api, &caller, &vhost, &stream).await?, Arc::<str>::from(name));
    let (names, op) = match kind {
        OFFSET => (status.offsets, StreamOp::ResetOffset(Arc::clone(&name), None)),
        _ => (status.publisher_ids, StreamOp::ForgetPublisher(Arc::clone(&name))),
    };
    if !names.contains_key(&name) {
        let what = format!("{} '{name}' of stream", kind.trim_start_matches("stream_"));
        return Err(super::missing(&what, &vhost, &stream));
    }
    let deleting = request::spawn(async move {
        client.ask_stream(&stream, op).await?;
        api.audit(Action::Deleted, kind, &vhost, &format!("{stream}: {name}"));
        Ok(StatusCode::NO_CONTENT)
    });
    deleting.await.unwrap_or(Err(ApiError::Unavailable))
}
