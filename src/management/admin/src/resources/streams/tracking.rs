//! What a stream keeps by name: the offsets of consumers, and the publishing ids of publishers.

use std::borrow::Cow;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use isthmus_api::streams::{
    NamedPublisher, ResetOffset, ResetOffsetResponse, StoredOffset, StreamTracking,
};
use isthmus_broker::Client;
use isthmus_model::CommandError;
use isthmus_model::stream::{Offset, Start, StreamDescription, StreamOp, offset_of};
use serde_json::Value;

use super::reading::lag;
use super::{browse, status};
use crate::api::body::Body;
use crate::api::caller::Caller;
use crate::api::fields::match_field;
use crate::api::pages::{Key, Part, Row};
use crate::api::signature::{Encoded, List};
use crate::api::view::spawn_blocking;
use crate::api::{ApiError, ApiState, request};
use crate::pace;
use crate::resources::audit_log::Action;

/// The kinds of entries in the audit log.
const OFFSET: &str = "stream_offset";
const PUBLISHER: &str = "stream_publisher";

struct OffsetRow<'s> {
    stream: &'s StreamDescription,
    name: &'s str,
    next: Offset,
}

impl OffsetRow<'_> {
    /// Messages that retention has removed before they were read under this name.
    fn missed(&self) -> u64 {
        self.stream.first.saturating_sub(self.next)
    }
}

impl Row for OffsetRow<'_> {
    type Shown = StoredOffset;

    fn name(&self) -> Cow<'_, str> {
        Cow::Borrowed(self.name)
    }

    fn key(&self, field: &str) -> Option<Key<'_>> {
        match_field!(field, StoredOffset {
            name => Key::Text(self.name()),
            next_offset => Key::Number(self.next as f64),
            lag => Key::Number(lag(self.stream, self.next) as f64),
            missed => Key::Number(self.missed() as f64),
        })
    }

    fn show(&self) -> StoredOffset {
        StoredOffset {
            name: self.name.into(),
            next_offset: self.next,
            lag: lag(self.stream, self.next),
            missed: self.missed(),
        }
    }
}

struct PublisherRow<'s>(&'s str, u64);

impl Row for PublisherRow<'_> {
    type Shown = NamedPublisher;

    fn name(&self) -> Cow<'_, str> {
        Cow::Borrowed(self.0)
    }

    fn show(&self) -> NamedPublisher {
        NamedPublisher { name: self.0.into(), publishing_id: self.1 }
    }
}

pub(super) async fn list_offsets(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, stream)): Path<(String, String)>,
    part: Part,
) -> Result<List<StoredOffset>, ApiError> {
    let status = status(&api, &caller, &vhost, &stream).await?;
    spawn_blocking(move || {
        let stream = &status.description;
        let rows = pace::each(&status.offsets);
        let rows = rows.map(|(name, next)| OffsetRow { stream, name, next: *next });
        part.of(&rows.collect::<Vec<_>>())
    })
    .await?
}

pub(super) async fn list_publishers(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, stream)): Path<(String, String)>,
    part: Part,
) -> Result<List<NamedPublisher>, ApiError> {
    let status = status(&api, &caller, &vhost, &stream).await?;
    spawn_blocking(move || {
        let rows = pace::each(&status.publisher_ids).map(|(name, id)| PublisherRow(name, *id));
        part.of(&rows.collect::<Vec<_>>())
    })
    .await?
}

/// Both lists in RabbitMQ's form, whose offsets are the last that were processed.
pub(super) async fn get(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, stream)): Path<(String, String)>,
) -> Result<Encoded<StreamTracking>, ApiError> {
    let status = status(&api, &caller, &vhost, &stream).await?;
    spawn_blocking(move || {
        let offsets = pace::each(&status.offsets)
            .filter_map(|(name, next)| Some((name.to_string(), next.checked_sub(1)?)))
            .collect();
        let writers =
            pace::each(&status.publisher_ids).map(|(name, id)| (name.to_string(), *id)).collect();
        Encoded::new(Json(StreamTracking { offsets, writers }))
    })
    .await
}

/// The offset at which a consumer would begin.
pub(super) async fn resolve(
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

pub(super) async fn reset_offset(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, stream, name)): Path<(String, String, String)>,
    body: Body<ResetOffset>,
) -> Result<Json<ResetOffsetResponse>, ApiError> {
    let start = match body.0?.to {
        Value::String(text) => browse::position("to", &text)?,
        other => browse::position("to", &other.to_string())?,
    };
    let client = caller.client(&api, &vhost).await?;
    let status = status(&api, &caller, &vhost, &stream).await?;
    let next = resolve(&client, &stream, &status.description, start).await?;
    api.audit_intent(OFFSET, &vhost, &format!("{stream}: {name} (offset {next})")).await?;
    // In its own task, so that a client that disconnects does not escape the audit log.
    let resetting = request::spawn(async move {
        let previous = status.offsets.get(name.as_str()).copied();
        client.ask_stream(&stream, StreamOp::ResetOffset(name.as_str().into(), Some(next))).await?;
        let action = if previous.is_some() { Action::Changed } else { Action::Created };
        api.audit(action, OFFSET, &vhost, &format!("{stream}: {name} (offset {next})"));
        let offset = OffsetRow { stream: &status.description, name: &name, next }.show();
        Ok(Json(ResetOffsetResponse { offset, previous_offset: previous }))
    });
    resetting.await.unwrap_or(Err(ApiError::Unavailable))
}

pub(super) async fn delete_offset(
    state: ApiState,
    caller: Caller,
    Path(path): Path<(String, String, String)>,
) -> Result<StatusCode, ApiError> {
    delete(state, caller, path, OFFSET).await
}

pub(super) async fn forget_publisher(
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
    api.audit_intent(kind, &vhost, &format!("{stream}: {name}")).await?;
    let deleting = request::spawn(async move {
        client.ask_stream(&stream, op).await?;
        api.audit(Action::Deleted, kind, &vhost, &format!("{stream}: {name}"));
        Ok(StatusCode::NO_CONTENT)
    });
    deleting.await.unwrap_or(Err(ApiError::Unavailable))
}
