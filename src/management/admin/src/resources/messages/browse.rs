//! Browsing the messages of a queue, which changes nothing.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, Query, State};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use isthmus_api::messages::{BrowsedMessage, MessageDeath, MessagePage, PayloadEncoding};
use isthmus_broker::Message;
use isthmus_contract::AttachMode;
use isthmus_model::internal::ERROR_HEADER;
use isthmus_model::{CommandError, Death, EncodingId, Encodings, SharedFilter};
use serde::Deserialize;

use super::scan::{Conditions, Search, ranges};
use super::{decoded, fetch};
use crate::api::caller::Caller;
use crate::api::view::spawn_blocking;
use crate::api::{ApiError, ApiState};
use crate::resources::streams;

/// Messages in a response.
const LIMIT: u32 = 50;
const LIMIT_MAX: u32 = 1000;

/// Bytes of each body.
const TRUNCATE: u32 = 4096;

/// Bytes of all bodies in a response.
const SHOWN_BYTES_MAX: u64 = 16 << 20;

#[derive(Debug, Deserialize)]
pub(crate) struct BrowseQuery {
    after: Option<String>,
    limit: Option<u32>,
    /// Bytes of each body that are shown.
    truncate: Option<u32>,
    selector: Option<String>,
    text: Option<String>,
    /// Only these, with commas between them.
    sequences: Option<String>,
    #[serde(default)]
    decode: bool,
}

/// The number of messages in a page, and the bytes that are shown of each body.
pub(crate) fn page_size(limit: Option<u32>, truncate: Option<u32>) -> Result<(u32, u32), ApiError> {
    let limit = limit.unwrap_or(LIMIT);
    if !(1..=LIMIT_MAX).contains(&limit) {
        return Err(ApiError::Invalid(format!("limit must be from 1 to {LIMIT_MAX}")));
    }
    let truncate = truncate.unwrap_or(TRUNCATE);
    if u64::from(truncate) * u64::from(limit) > SHOWN_BYTES_MAX {
        let why = format!(
            "truncate: {limit} messages of {truncate} bytes are more than the {SHOWN_BYTES_MAX} \
             bytes that a response may have; lower `limit` or `truncate`"
        );
        return Err(ApiError::Invalid(why));
    }
    Ok((limit, truncate))
}

pub(super) async fn list(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, queue)): Path<(String, String)>,
    Query(query): Query<BrowseQuery>,
) -> Result<Json<MessagePage>, ApiError> {
    let (limit, truncate) = page_size(query.limit, query.truncate)?;
    let encodings = api.broker()?.encodings();
    let (selector, text) = (query.selector.as_deref(), query.text.as_deref());
    let conditions = Arc::new(Conditions::new(selector, text, encodings)?);
    let from = query.after.filter(|after| !after.is_empty());
    let from = from.map(|after| after.parse()).transpose()?;
    let within = match query.sequences.as_deref().filter(|sequences| !sequences.is_empty()) {
        None => std::iter::once(0..u64::MAX).collect(),
        Some(sequences) => {
            let sequences = sequences.split(',').map(|sequence| sequence.trim().parse());
            let sequences = sequences.collect::<Result<Vec<_>, _>>().map_err(|_| {
                let why = "sequences must be numbers, separated by commas";
                ApiError::Invalid(why.to_owned())
            })?;
            ranges(sequences)
        }
    };
    let client = caller.browsing_client(&api, &vhost).await?;
    caller.admit_to_parked(&api, &client, &vhost, &queue).await?;
    streams::refuse(&api, &vhost, &queue, "browsing by sequence").await?;
    let search = Arc::new(Search::new(conditions, from, within));
    let filter = SharedFilter(Arc::<Search>::clone(&search));
    let mut found = client.look(&queue, AttachMode::Browse, limit, filter).await?;
    let (mut messages, mut last) = (Vec::new(), 0);
    // One at a time: the next large bodies come once these are no longer held.
    while let Some(message) = found.next_if_any().await.map_err(CommandError::from)? {
        last = message.delivery().first;
        let mut one = shown(&message, encodings, truncate);
        if let Ok(sqs) = api.sqs() {
            let sqs = sqs.describe_message(&vhost, &queue, message.delivery());
            one = BrowsedMessage {
                sqs_message_id: sqs.sqs_message_id,
                group_id: sqs.group_id,
                deduplication_id: sqs.deduplication_id,
                subject: sqs.subject,
                sent_at: sqs.sent_at,
                protocol: sqs.protocol.unwrap_or(one.protocol),
                ..one
            };
        }
        if query.decode {
            one.decoded =
                spawn_blocking(move || decoded::shown(&message, encodings, truncate)).await?;
        }
        messages.push(one);
    }
    let is_full = messages.len() == limit as usize;
    let next = search.stopped().or_else(|| is_full.then(|| search.behind(last)));
    let next = next.map(|place| place.to_string());
    Ok(Json(MessagePage { messages, looked_at: search.looked_at(), next }))
}

/// A message, with up to `truncate` bytes of its body.
pub(crate) fn shown(message: &Message, encodings: Encodings, truncate: u32) -> BrowsedMessage {
    let delivery = message.delivery();
    let added = delivery.annotations.as_deref();
    let deaths = added.map_or(&[][..], |a| &a.deaths);
    let (batch, record) = message.record();
    let properties = encodings.get(batch.encoding).map(|e| e.properties(batch.head(record)));
    BrowsedMessage {
        content: fetch::show(message, encodings, false, Some(truncate)),
        sequence: delivery.first,
        delivery_count: delivery.delivery_count,
        waited_ms: delivery.waited_ms,
        protocol: protocol(batch.encoding).to_owned(),
        deaths: deaths.iter().map(death).collect(),
        error: added.and_then(|it| it.headers.get(ERROR_HEADER)?.as_str()).map(str::to_owned),
        lossy_values: super::lossy::values(&properties.unwrap_or_default()),
        sqs_message_id: None,
        group_id: None,
        deduplication_id: None,
        subject: None,
        sent_at: None,
        decoded: None,
    }
}

fn protocol(encoding: EncodingId) -> &'static str {
    match encoding {
        EncodingId::AMQP_0_9_1 => "AMQP 0-9-1",
        EncodingId::MQTT => "MQTT",
        EncodingId::STOMP => "STOMP",
        EncodingId::AMQP_1_0 => "AMQP 1.0",
        EncodingId::OPENWIRE => "OpenWire",
        EncodingId::STREAM => "stream",
        EncodingId::KINESIS => "Kinesis",
        _ => "unknown",
    }
}

/// The first `truncate` bytes of a body, and how they are written: as text if they are UTF-8 and may be
/// text, else in Base64.
pub(crate) fn payload(body: &[u8], truncate: usize, is_base64: bool) -> (String, PayloadEncoding) {
    let part = &body[..body.len().min(truncate)];
    let text = match std::str::from_utf8(part) {
        _ if is_base64 => None,
        Ok(text) => Some(text),
        // A character may have been cut.
        Err(error) if error.error_len().is_none() && part.len() < body.len() => {
            std::str::from_utf8(&part[..error.valid_up_to()]).ok()
        }
        Err(_) => None,
    };
    match text {
        Some(text) => (text.to_owned(), PayloadEncoding::String),
        None => (STANDARD.encode(part), PayloadEncoding::Base64),
    }
}

fn death(death: &Death) -> MessageDeath {
    MessageDeath {
        queue: Arc::clone(&death.queue),
        reason: death.reason.name().to_owned(),
        count: death.count,
        first_at: death.first_at.as_millis(),
        exchange: Arc::clone(&death.exchange),
        routing_keys: death.routing_keys.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bodies_are_text_where_they_can_be() {
        assert_eq!(
            payload("aé€".as_bytes(), 9, false),
            ("aé€".to_owned(), PayloadEncoding::String)
        );
        for (truncate, text) in [(0, ""), (1, "a"), (2, "a"), (3, "aé"), (5, "aé")] {
            assert_eq!(
                payload("aé€".as_bytes(), truncate, false),
                (text.to_owned(), PayloadEncoding::String)
            );
        }
        assert_eq!(payload(b"a", 9, true), ("YQ==".to_owned(), PayloadEncoding::Base64));
        assert_eq!(payload(&[0xff, 0], 9, false), ("/wA=".to_owned(), PayloadEncoding::Base64));
        assert_eq!(
            payload(b"a\xe2", 9, false),
            ("YeI=".to_owned(), PayloadEncoding::Base64),
            "it was not cut here"
        );
    }
}
