//! The keys for what `activemq.xml` and `broker.xml` configure.

use isthmus_model::Value;

use super::forwarding::{ForwardMode, parse_targets};
use super::names::{NameTemplate, VirtualTopicPrefix};
use super::{ApplyTo, Definition, MS_MAX, PolicyError, invalid};

/// Artemis's default property for the key of a last-value queue.
const LAST_VALUE_KEY: &str = "_AMQ_LVQ_NAME";

/// The keys that a topic's policy sets for its durable subscriptions.
const DEAD_LETTER_KEYS: [&str; 3] =
    ["dead-letter-queue", "dead-letter-expired", "dead-letter-non-persistent"];

/// Empty queues are checked once a second at most.
const EMPTY_MS_MIN: u64 = 1000;

impl Definition {
    /// Reads a key. Returns false if it is none of these.
    pub(super) fn read_jms_key(&mut self, key: &str, value: &Value) -> Result<bool, PolicyError> {
        let wrong = |expected| invalid(key, expected);
        let flag = || match value {
            Value::Bool(flag) => Ok(*flag),
            _ => Err(wrong("true or false")),
        };
        let text = value.as_str();
        let template = || text.and_then(NameTemplate::parse).ok_or(wrong(NameTemplate::EXPECTED));
        match key {
            "dead-letter-queue" => self.dead_letter_queue = Some(template()?),
            "expiry-queue" => self.expiry_queue = Some(template()?),
            "dead-letter-expired" => self.discards_expired = !flag()?,
            "dead-letter-non-persistent" => {
                self.stores_non_persistent = flag()?;
                self.discards_non_persistent = !self.stores_non_persistent;
            }
            "delayed-retry-poison" => self.retries_poison = flag()?,
            "delayed-retry-multiplier" => {
                let multiplier = match value {
                    Value::Double(number) => Some(*number),
                    other => other.as_i64().map(|number| number as f64),
                };
                let multiplier = multiplier.filter(|number| (1.0..=1000.0).contains(number));
                self.retry_multiplier = Some(multiplier.ok_or(wrong("a number from 1 to 1000"))?);
            }
            "expires-when-empty" => {
                let ms = value.as_i64().and_then(|ms| u64::try_from(ms).ok());
                let ms = ms.filter(|ms| (EMPTY_MS_MIN..=MS_MAX).contains(ms));
                let expected = "a number of milliseconds from 1000 to 315360000000";
                self.expires_when_empty_ms = Some(ms.ok_or(wrong(expected))?);
            }
            "forward-to" => self.forward_to = Some(parse_targets(value).map_err(wrong)?),
            "forward-mode" => {
                let mode = text.and_then(ForwardMode::from_name);
                self.forward_mode = Some(mode.ok_or(wrong("copy, divert or only"))?);
            }
            "virtual-topic-prefix" => {
                let prefix = text.and_then(VirtualTopicPrefix::parse);
                self.virtual_topic_prefix =
                    Some(prefix.ok_or(wrong(VirtualTopicPrefix::EXPECTED))?);
            }
            "last-value-key" => {
                let name = text.filter(|name| !name.is_empty());
                self.last_value_key = Some(name.ok_or(wrong("the name of a header"))?.into());
            }
            "last-value-queue" => {
                if flag()? {
                    self.last_value_key.get_or_insert_with(|| LAST_VALUE_KEY.into());
                }
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Refuses keys that would have no effect without another one.
    pub(super) fn check_jms_keys(&self) -> Result<(), PolicyError> {
        let has_queue = self.dead_letter_queue.is_some();
        let (has_any_queue, has_delay) =
            (has_queue || self.expiry_queue.is_some(), self.retry_min_ms.is_some());
        let rules = [
            (self.discards_expired, "dead-letter-expired", has_queue, "dead-letter-queue"),
            (
                self.discards_non_persistent,
                "dead-letter-non-persistent",
                has_any_queue,
                "dead-letter-queue",
            ),
            (self.retries_poison, "delayed-retry-poison", has_delay, "delayed-retry-min"),
            (
                self.retry_multiplier.is_some(),
                "delayed-retry-multiplier",
                has_delay,
                "delayed-retry-min",
            ),
            (self.forward_mode.is_some(), "forward-mode", self.forward_to.is_some(), "forward-to"),
        ];
        if let Some((_, key, _, other)) = rules.into_iter().find(|rule| rule.0 && !rule.2) {
            return Err(PolicyError::Needs { key, other });
        }
        if self.discards_expired && self.expiry_queue.is_some() {
            return Err(invalid("dead-letter-expired", "true if there is an 'expiry-queue'"));
        }
        Ok(())
    }
}

/// Refuses a key that has no effect on what its policy applies to.
pub(super) fn check_scope(key: &str, is_jms: bool, apply_to: ApplyTo) -> Result<(), PolicyError> {
    let scope = match apply_to {
        ApplyTo::Topics if !key.starts_with("forward-") && !DEAD_LETTER_KEYS.contains(&key) => {
            "topics"
        }
        ApplyTo::Exchanges if is_jms => "exchanges",
        _ => return Ok(()),
    };
    Err(PolicyError::OutOfScope { key: key.to_owned(), scope })
}
