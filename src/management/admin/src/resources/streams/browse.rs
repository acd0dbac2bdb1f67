//! Browsing a stream from an offset or a time.

use axum::Json;
use axum::extract::{Path, Query, State};
use isthmus_api::messages::{StreamMessage, StreamMessagePage};
use isthmus_model::CommandError;
use isthmus_model::stream::{Start, offset_of};
use serde::Deserialize;

use crate::api::caller::Caller;
use crate::api::{ApiError, ApiState};
use crate::resources::messages;

/// A page ends once this many bytes were read, however much of them is shown.
const READ_BYTES_MAX: usize = 32 << 20;

#[derive(Debug, Deserialize)]
pub(crate) struct BrowseQuery {
    /// One of [`Start::FORMS`].
    from: Option<String>,
    limit: Option<u32>,
    /// Bytes of each body that are shown.
    truncate: Option<u32>,
}

/// Reads the position in the parameter or field `name`.
pub(super) fn position(name: &str, text: &str) -> Result<Start, ApiError> {
    Start::parse(text)
        .ok_or_else(|| ApiError::Invalid(format!("{name} must be {}, not '{text}'", Start::FORMS)))
}

pub(super) async fn list(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    Query(query): Query<BrowseQuery>,
) -> Result<Json<StreamMessagePage>, ApiError> {
    let (limit, truncate) = messages::browse::page_size(query.limit, query.truncate)?;
    let from = query.from.filter(|from| !from.is_empty());
    let start = from.map_or(Ok(Start::First), |from| position("from", &from))?;
    let client = caller.client(&api, &vhost).await?;
    let before = super::status(&api, &caller, &vhost, &name).await?.description;
    let encodings = api.broker()?.encodings();
    let mut found = client.browse_stream(&name, start, limit, None).await?;
    let (mut shown, mut next, mut bytes) = (Vec::new(), None, 0);
    while bytes < READ_BYTES_MAX
        && let Some(message) = found.next_if_any().await.map_err(CommandError::from)?
    {
        let (delivery, (batch, record)) = (message.delivery(), message.record());
        let offset = offset_of(delivery.first);
        shown.push(StreamMessage {
            message: messages::browse::shown(&message, encodings, truncate),
            offset,
            appended_at: delivery.appended_at.map(|at| at.as_millis()),
        });
        bytes += batch.head(record).len() + message.body().len();
        next = Some(offset + 1);
    }
    Ok(Json(StreamMessagePage { messages: shown, next: next.filter(|next| *next < before.next) }))
}
