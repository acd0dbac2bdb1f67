//! Each object of a top-level JSON array is a record, which is read or rejected on its own.

use isthmus_query_protocol::Format;
use isthmus_query_protocol::frame::Record;
use serde_json::value::RawValue;

use super::bodies::json_of;

/// A message's results and rejected records are in memory together.
pub const OBJECTS_MAX: usize = 10_000;

/// The records in `messages`, and for each the tag of its message.
pub fn split<'a, T: Copy>(
    format: Format,
    messages: &[Record<'a>],
    tags: impl IntoIterator<Item = T>,
) -> (Vec<Record<'a>>, Vec<T>) {
    let (mut records, mut tagged) = (Vec::with_capacity(messages.len()), Vec::new());
    for (message, tag) in messages.iter().zip(tags) {
        match (format == Format::Json).then(|| objects(message.body)).flatten() {
            Some(objects) => records.extend(objects.map(|body| Record { body, ..*message })),
            None => records.push(*message),
        }
        tagged.resize(records.len(), tag);
    }
    (records, tagged)
}

fn objects(body: &[u8]) -> Option<impl Iterator<Item = &[u8]>> {
    let json = Some(json_of(body)).filter(|json| json.starts_with(b"["))?;
    let values: Vec<&RawValue> = serde_json::from_slice(json).ok()?;
    (values.len() <= OBJECTS_MAX && values.iter().all(|value| value.get().starts_with('{')))
        .then(|| values.into_iter().map(|value| value.get().as_bytes()))
}
