//! Browsing and searching a stream.

use std::time::Instant;

use axum::Json;
use axum::extract::{Path, Query, State};
use isthmus_api::messages::{StreamMessage, StreamMessagePage};
use isthmus_broker::Message;
use isthmus_model::stream::{Offset, Start, offset_of};
use isthmus_model::{CommandError, Encodings};
use serde::Deserialize;

use super::tracking::resolve;
use crate::api::caller::Caller;
use crate::api::view::spawn_blocking;
use crate::api::{ApiError, ApiState};
use crate::pace;
use crate::resources::messages;
use crate::resources::messages::scan::{self, Conditions};

/// A page ends once its messages have this many bytes, however much of them is shown.
const READ_BYTES_MAX: usize = 32 << 20;

/// The most messages that one request scans.
const SCANNED_MAX: u32 = 100_000;

/// Messages that are passed to a blocking thread at a time.
const BATCH: usize = 1000;

#[derive(Debug, Deserialize)]
pub(crate) struct BrowseQuery {
    /// One of [`Start::FORMS`].
    from: Option<String>,
    /// In the same forms; exclusive.
    until: Option<String>,
    text: Option<String>,
    selector: Option<String>,
    /// The routing key or partition key.
    key: Option<String>,
    #[serde(default)]
    decode: bool,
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
    let client = caller.browsing_client(&api, &vhost).await?;
    let before = super::status(&api, &caller, &vhost, &name).await?.description;
    let encodings = api.broker()?.encodings();
    let until = match query.until.filter(|until| !until.is_empty()) {
        Some(until) => Some(resolve(&client, &name, &before, position("until", &until)?).await?),
        None => None,
    };
    let conditions = Conditions::new(query.selector.as_deref(), query.text.as_deref(), encodings)?;
    let key = query.key.filter(|key| !key.is_empty());
    let is_search = key.is_some() || !conditions.are_none();
    let mut scan = Scan {
        conditions,
        key,
        until,
        limit: limit as usize,
        truncate,
        decodes: query.decode,
        encodings,
        deadline: is_search.then(|| Instant::now() + scan::TIME_MAX),
        page: StreamMessagePage::default(),
        bytes: 0,
    };
    let credit = if is_search { SCANNED_MAX } else { limit };
    let mut found = client.browse_stream(&name, start, credit, None).await?;
    let mut wants_more = true;
    while wants_more {
        let batch = found.next_up_to(BATCH).await.map_err(CommandError::from)?;
        if batch.is_empty() {
            break;
        }
        let scanning = move || {
            let wants_more = pace::each(&batch).all(|message| scan.add(message));
            (scan, wants_more)
        };
        (scan, wants_more) = spawn_blocking(scanning).await?;
    }
    let end = until.unwrap_or(before.next);
    let next = scan.page.next.filter(|next| *next < end);
    let remaining = next.map_or(0, |next| end - next);
    Ok(Json(StreamMessagePage { next, remaining, ..scan.page }))
}

/// Collects one page.
struct Scan {
    conditions: Conditions,
    key: Option<String>,
    until: Option<Offset>,
    limit: usize,
    truncate: u32,
    decodes: bool,
    encodings: Encodings,
    deadline: Option<Instant>,
    page: StreamMessagePage,
    bytes: usize,
}

impl Scan {
    /// Adds the message if it matches. Returns whether to continue.
    fn add(&mut self, message: &Message) -> bool {
        let (delivery, (batch, record)) = (message.delivery(), message.record());
        let offset = offset_of(delivery.first);
        self.page.next = Some(offset + 1);
        if self.until.is_some_and(|until| offset >= until) {
            return false;
        }
        self.page.looked_at += 1;
        if self.key.as_ref().is_none_or(|key| scan::has_key(message, key))
            && self.conditions.matches(message, self.encodings)
        {
            let mut shown = messages::browse::shown(message, self.encodings, self.truncate);
            if self.decodes {
                shown.decoded = messages::decoded::shown(message, self.encodings, self.truncate);
            }
            let appended_at = delivery.appended_at.map(|at| at.as_millis());
            self.page.messages.push(StreamMessage { message: shown, offset, appended_at });
            self.bytes += batch.head(record).len() + message.body().len();
        }
        self.page.messages.len() < self.limit
            && self.bytes < READ_BYTES_MAX
            && self.deadline.is_none_or(|deadline| Instant::now() < deadline)
    }
}
