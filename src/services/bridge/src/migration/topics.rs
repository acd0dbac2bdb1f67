//! The topics whose messages a move brings, as binding keys.

use isthmus_contract::jms::{binding_key, virtual_topic};
use isthmus_model::ExchangeKind;
use isthmus_mqtt::convert::topic::swapped_text;

use crate::definition::{Input, JmsSource};

/// The topics that fill `input` at the old broker.
pub(super) fn of(input: &Input) -> Vec<String> {
    let keys =
        |names: &str| names.split(',').map(|name| binding_key(name).into()).collect::<Vec<_>>();
    match input {
        Input::Mqtt(_, filters) => filters.iter().map(|filter| swapped_text(filter)).collect(),
        Input::OpenWire(_, JmsSource::Topic(from)) => keys(&from.destination),
        Input::OpenWire(_, JmsSource::Queue(from)) => {
            virtual_topic(&from.destination).map(keys).unwrap_or_default()
        }
        Input::OpenWire(_, JmsSource::Subscriptions { consumers, .. }) => {
            consumers.iter().flat_map(|(from, _)| keys(&from.destination)).collect()
        }
        _ => Vec::new(),
    }
}

/// Whether a topic can match both keys.
pub(crate) fn overlap(one: &str, other: &str) -> bool {
    let (mut one, mut other) = (one.split('.'), other.split('.'));
    loop {
        match (one.next(), other.next()) {
            (Some("#"), _) | (_, Some("#")) | (None, None) => return true,
            (Some(a), Some(b)) if a == b || a == "*" || b == "*" => {}
            _ => return false,
        }
    }
}

/// Whether a message can match both keys at an exchange of this `kind`.
pub(super) fn may_share(kind: ExchangeKind, one: &str, other: &str) -> bool {
    match kind {
        ExchangeKind::Direct => one == other,
        ExchangeKind::Topic => overlap(one, other),
        _ => true,
    }
}

/// Whether `wide` matches every topic that `narrow` matches.
pub(super) fn covers(wide: &str, narrow: &str) -> bool {
    let (mut wide, mut narrow) = (wide.split('.'), narrow.split('.'));
    loop {
        match (wide.next(), narrow.next()) {
            (Some("#"), _) | (None, None) => return true,
            (Some(a), Some(b)) if a == b || a == "*" && b != "#" => {}
            _ => return false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_covers_only_narrower_ones() {
        assert!(["a.*", "*.*", "a.#", "#"].iter().all(|key| covers(key, "a.*")));
        assert!(!["a.#", "*.b", "a", "a.b.c"].iter().any(|key| covers("a.*", key)));
    }

    #[test]
    fn keys_overlap_if_a_topic_matches_both() {
        assert!(["a.b", "a.*", "*.b", "#", "a.b.#"].iter().all(|key| overlap(key, "a.b")));
        assert!(!["a", "*", "a.b.*", "b.#"].iter().any(|key| overlap("a.b", key)));
        assert!(overlap("a.*", "*.b"));
    }
}
