//! Names with a meaning: wildcards, virtual topics, percent-encoding.

use std::borrow::Cow;
use std::sync::Arc;

pub use isthmus_model::advisory::TOPIC_EXCHANGE;
pub use isthmus_model::jms::{binding_key, is_pattern, virtual_topic};
use percent_encoding::percent_decode_str;

/// Bytes of a name of a queue or exchange at the most (AMQP 0-9-1's short strings).
pub const NAME_BYTES_MAX: usize = 255;

/// The name of a JMS client's persistent session. The prefix keeps it from ending the session of an
/// MQTT client with the same id.
pub fn session_name(client_id: &str) -> Arc<str> {
    format!("jms:{client_id}").into()
}

/// `text` with its percent-encoded bytes decoded. Invalid encodings stay as they are.
pub fn percent_decoded(text: &str) -> Cow<'_, str> {
    if !text.contains('%') {
        return text.into();
    }
    percent_decode_str(text).decode_utf8().unwrap_or(text.into())
}

/// `text` as [`percent_decoded`] gives it back; `is_part` if a slash ends it.
pub fn percent_encoded(text: &str, is_part: bool) -> Cow<'_, str> {
    let needs = |c: char| c == '%' || is_part && c == '/';
    if !text.contains(needs) {
        return text.into();
    }
    let text = text.replace('%', "%25");
    if is_part { text.replace('/', "%2F").into() } else { text.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn virtual_topics_and_patterns_are_told_by_the_name() {
        for (queue, topic) in [
            ("Consumer.A.VirtualTopic.Orders", Some("VirtualTopic.Orders")),
            ("Consumer.A.VirtualTopic.>", Some("VirtualTopic.>")),
            ("Consumer.A.Orders", None),
            ("Consumer.VirtualTopic.Orders", None),
            ("VirtualTopic.Orders", None),
        ] {
            assert_eq!(virtual_topic(queue), topic, "{queue}");
        }
        let patterns = ["a.>", ">", "a.*", "*.b", "a.#"];
        assert!(patterns.into_iter().all(is_pattern));
        assert!(!["a", "a>", "a*.b", "a.b#"].into_iter().any(is_pattern));
    }

    #[test]
    fn trailing_greater_than_matches_any_number_of_words() {
        let keys = [("a.>", "a.#"), (">", "#"), ("a.b", "a.b"), ("a>", "a>"), ("a.*", "a.*")];
        for (topic, key) in keys.into_iter().chain([("a.*.>.>", "a.*.#"), (">.>", "#")]) {
            assert_eq!(binding_key(topic), key);
        }
    }
}
