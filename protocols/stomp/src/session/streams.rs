//! Consuming from streams, with the headers of RabbitMQ
//! (<https://www.rabbitmq.com/docs/stomp#stream-support>).

use isthmus_model::Value;
use isthmus_model::stream::{CONSUMER_NAME, FILTER, MATCH_UNFILTERED, OFFSET, Offset, Start};

use super::queues::switch;
use super::settle::write_number;
use crate::codec::Headers;
use crate::convert::properties::TYPE_OF;
use crate::fault::Fault;

/// The consumer arguments of a stream that the headers of a SUBSCRIBE give.
pub(super) fn arguments(headers: Headers<'_>) -> Result<Vec<(String, Value)>, Fault> {
    let mut arguments = Vec::new();
    if let Some(text) = headers.get(OFFSET) {
        let start = Start::parse(text.trim()).ok_or_else(|| {
            Fault::header(OFFSET, format!("'{text}' is not valid: use {}", Start::FORMS))
        })?;
        arguments.push(start.to_argument());
    }
    if let Some(values) = headers.get(FILTER) {
        let values = values.split(',').map(|value| Value::String(value.to_owned()));
        arguments.push((FILTER.to_owned(), Value::List(values.collect())));
    }
    if switch(headers, MATCH_UNFILTERED, false)? {
        arguments.push((MATCH_UNFILTERED.to_owned(), Value::Bool(true)));
    }
    if let Some(name) = headers.get(CONSUMER_NAME) {
        arguments.push((CONSUMER_NAME.to_owned(), Value::String(name.into_owned())));
    }
    Ok(arguments)
}

/// Appends the offset header, and the message's own header `lines` without an offset of theirs.
pub(super) fn write_with_offset(out: &mut Vec<u8>, lines: &[u8], offset: Offset) {
    out.extend_from_slice(OFFSET.as_bytes());
    out.push(b':');
    write_number(out, offset);
    out.push(b'\n');
    let mut start = 0;
    for end in memchr::memchr_iter(b'\n', lines) {
        let line = &lines[start..=end];
        let name = line.strip_prefix(TYPE_OF.as_bytes()).unwrap_or(line);
        if !name.strip_prefix(OFFSET.as_bytes()).is_some_and(|rest| rest.starts_with(b":")) {
            out.extend_from_slice(line);
        }
        start = end + 1;
    }
}
