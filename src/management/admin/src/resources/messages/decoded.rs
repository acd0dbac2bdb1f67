//! The decoded body of a browsed message. These functions may block.

use bytes::Bytes;
use isthmus_api::messages::DecodedBody;
use isthmus_broker::Message;
use isthmus_model::Encodings;

use super::browse::payload;
use crate::decoding::{self, Decoded};

pub(super) fn body(message: &Message) -> Bytes {
    message.record().0.chunk.slice_ref(message.body())
}

pub(super) fn decode(message: &Message, encodings: Encodings) -> Option<Decoded> {
    // Most bodies are JSON, and a search need not parse their properties.
    if message.body().starts_with(b"{\"") {
        return None;
    }
    let (batch, record) = message.record();
    let properties = encodings.get(batch.encoding).map(|e| e.properties(batch.head(record)));
    decoding::decode(&body(message), properties.and_then(|it| it.content_type).as_deref())
}

pub(crate) fn shown(message: &Message, encodings: Encodings, truncate: u32) -> Option<DecodedBody> {
    let Decoded { formats, mut body, is_partial } = decode(message, encodings)?;
    // The size limit may have split a character.
    if let Err(error) = std::str::from_utf8(&body)
        && is_partial
        && error.error_len().is_none()
    {
        body.truncate(error.valid_up_to());
    }
    let (payload, payload_encoding) = payload(&body, truncate as usize, false);
    Some(DecodedBody {
        formats,
        payload_bytes: body.len(),
        payload,
        payload_encoding,
        partial: is_partial,
    })
}
