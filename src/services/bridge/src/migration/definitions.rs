//! The definitions of a move's bridges.

use isthmus_contract::jms::TOPIC_EXCHANGE;
use isthmus_model::json as convert;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Map, Value as Json, json};

use super::{Kind, Move};
use crate::definition::migration::{CHECKS_REPLIES, IS_ROLLBACK, NAME};

/// The keys of a bridge forward that the bridge back has too, beside those for AWS.
const SHARED: [&str; 6] =
    [NAME, CHECKS_REPLIES, "src-prefetch-count", "reconnect-delay", "order", "dead-letter-queue"];

/// The protocol that the old broker is reached by.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    OpenWire,
    Amqp,
    Mqtt,
    Sqs,
}

impl Protocol {
    pub(super) fn of(uri: &str) -> Result<Protocol, String> {
        Ok(match uri.split_once("://").map(|(scheme, _)| scheme) {
            Some("tcp" | "ssl") => Protocol::OpenWire,
            Some("amqp" | "amqps") => Protocol::Amqp,
            Some("mqtt" | "mqtts") => Protocol::Mqtt,
            Some("http" | "https") => Protocol::Sqs,
            _ if uri.starts_with("failover:") => {
                return Err("give each URI of a failover pair by itself".to_owned());
            }
            _ => {
                return Err("the old broker's URI must begin with tcp:// or ssl:// (ActiveMQ), \
                            amqp(s):// (RabbitMQ), mqtt(s):// (Mosquitto) or https:// (SQS)"
                    .to_owned());
            }
        })
    }

    /// Refuses the options of `uri` that would have no effect.
    pub(super) fn check_options(self, uri: &str) -> Result<(), String> {
        let protocol = match self {
            Protocol::OpenWire => isthmus_links::Protocol::OpenWire,
            Protocol::Amqp => isthmus_links::Protocol::Amqp091,
            Protocol::Mqtt => isthmus_links::Protocol::Mqtt,
            Protocol::Sqs => isthmus_links::Protocol::Aws,
        };
        crate::definition::check_options(protocol, uri)
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Protocol::OpenWire => "openwire",
            Protocol::Amqp => "amqp091",
            Protocol::Mqtt => "mqtt",
            Protocol::Sqs => "sqs",
        }
    }
}

/// `uri` with `password`, if it has a user and no password of its own.
pub(super) fn with_password(uri: &str, password: Option<&str>) -> String {
    let completed = password.and_then(|password| {
        let (scheme, rest) = uri.split_once("://")?;
        let at = rest[..rest.find(['/', '?']).unwrap_or(rest.len())].rfind('@')?;
        let (user, server) = rest.split_at(at);
        let password = utf8_percent_encode(password, NON_ALPHANUMERIC);
        (!user.contains(':')).then(|| format!("{scheme}://{user}:{password}{server}"))
    });
    completed.unwrap_or_else(|| uri.to_owned())
}

/// Adds the keys of the object `more`.
pub(super) fn add(keys: &mut Map<String, Json>, more: Json) {
    if let Json::Object(more) = more {
        keys.extend(more);
    }
}

/// The keys of the bridge `forward` that are the same in both directions.
fn shared_keys(forward: &Json) -> Map<String, Json> {
    let mut keys = forward.as_object().cloned().unwrap_or_default();
    keys.retain(|key, _| SHARED.contains(&key.as_str()) || key.starts_with("aws-"));
    keys
}

/// The definition of the bridge back for the bridge `forward`, with these `ends`.
fn reversed(forward: &Json, ends: Json) -> Map<String, Json> {
    let mut keys = shared_keys(forward);
    add(
        &mut keys,
        json!({
            IS_ROLLBACK: true,
            "dest-protocol": forward["src-protocol"],
            "dest-uri": forward["src-uri"],
            "dest-version": forward["src-version"],
        }),
    );
    add(&mut keys, ends);
    keys.retain(|_, value| !value.is_null());
    keys
}

/// The same for a bridge that fills the local `queue`.
pub(super) fn reversed_queue(forward: &Json, queue: &str) -> Map<String, Json> {
    let ends = json!({
        "src-queue": queue,
        // As the bridge forward would, it creates a JMS queue.
        "src-predeclared": forward["dest-predeclared"],
        "dest-address": forward["src-address"],
        "dest-queue": forward["src-queue"],
        "dest-predeclared": forward["src-predeclared"],
    });
    reversed(forward, ends)
}

impl Move {
    /// The keys that are the same in both directions.
    pub(super) fn shared_keys(&self) -> Map<String, Json> {
        shared_keys(&convert::json(&self.forward.plan.value))
    }

    /// The definition of the bridge back; `None` if the messages cannot go back.
    pub(super) fn reversed(&self) -> Option<Map<String, Json>> {
        let forward = convert::json(&self.forward.plan.value);
        match self.kind() {
            Kind::Topic => {
                let key = self.topics().into_iter().next()?;
                let ends = json!({ "src-exchange": TOPIC_EXCHANGE, "src-exchange-key": key });
                Some(reversed(&forward, ends))
            }
            Kind::Queue => Some(reversed_queue(&forward, self.local_queues().first()?)),
            Kind::Stream | Kind::Subscriptions | Kind::Scheduled => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_added_only_to_a_user_without_one() {
        let with = |uri| with_password(uri, Some("a/b@"));
        assert_eq!(with("amqp://u@host/v@w"), "amqp://u:a%2Fb%40@host/v@w");
        for unchanged in ["amqp://u:own@host", "tcp://host:1", "amqp://host/v@w", "host"] {
            assert_eq!(with(unchanged), unchanged);
        }
    }
}
