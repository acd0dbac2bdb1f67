//! The keys of a policy that apply to streams.

use isthmus_model::Value;
use isthmus_model::stream::{FILTER_BYTES_MIN, SEGMENT_BYTES_MAX, parse_max_age};

use super::{Definition, PolicyError, invalid};

/// As in RabbitMQ, a policy with any other key does not apply to streams. So a length limit that
/// was meant for queues, together with `overflow`, trims no stream.
const ALLOWED: [&str; 9] = [
    "alternate-exchange",
    "consumer-timeout",
    "initial-cluster-size",
    "max-age",
    "max-length-bytes",
    "max-segment-size",
    "queue-leader-locator",
    "stream-filter-size-bytes",
    "stream-max-segment-size-bytes",
];

/// Whether a policy with this key can apply to a stream.
pub(super) fn is_allowed(key: &str) -> bool {
    ALLOWED.contains(&key)
}

impl Definition {
    /// Reads a key that only streams have; `None` if it is another key.
    pub(super) fn read_stream_key(
        &mut self,
        key: &str,
        value: &Value,
    ) -> Option<Result<(), PolicyError>> {
        let number = value.as_i64().and_then(|number| u64::try_from(number).ok());
        let stream = &mut self.stream;
        let (is_valid, expected) = match key {
            "max-age" => {
                stream.age_ms_max = parse_max_age(value);
                (
                    stream.age_ms_max.is_some(),
                    "a positive number with Y, M, D, h, m or s, such as 7D",
                )
            }
            // The second is its name in RabbitMQ's first releases with streams.
            "stream-max-segment-size-bytes" | "max-segment-size" => {
                stream.segment_bytes_max = number.filter(|bytes| *bytes <= SEGMENT_BYTES_MAX);
                (stream.segment_bytes_max.is_some(), "a number of bytes up to 3000000000")
            }
            "stream-filter-size-bytes" => {
                let bytes = number.and_then(|bytes| u8::try_from(bytes).ok());
                stream.filter_bytes = bytes.filter(|bytes| *bytes >= FILTER_BYTES_MIN);
                (stream.filter_bytes.is_some(), "a number of bytes from 16 to 255")
            }
            _ => return None,
        };
        Some(if is_valid { Ok(()) } else { Err(invalid(key, expected)) })
    }
}
