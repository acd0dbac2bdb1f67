//! The keys for how ActiveMQ delivers from a destination.

use isthmus_model::Value;
use isthmus_model::jms::ConsumerPolicy;

use super::{ApplyTo, MS_MAX, PolicyError, invalid};

/// Bounds the share of the engine's time that one queue's scans take.
const SCAN_MS_MIN: u64 = 100;

/// How queues and topics deliver their messages.
#[derive(Clone, Copy, Debug, Default)]
pub struct DeliveryKeys {
    /// `consumer-prefetch`.
    prefetch: Option<u32>,
    /// `durable-prefetch`.
    durable_prefetch: Option<u32>,
    /// Whether `prefetch-extension` is false.
    strict_prefetch: bool,
    /// `pending-message-limit`.
    pub(super) pending_max: Option<u32>,
    /// `exclusive-consumers`.
    pub(crate) is_exclusive: bool,
    /// `prioritized-messages`.
    pub(crate) is_prioritized: bool,
    /// `expiry-scan-period`, in milliseconds; 0 for no scans.
    pub(crate) expiry_scan_ms: Option<u64>,
    /// `virtual-topic-selector-aware`.
    pub(crate) is_selector_aware: bool,
}

impl DeliveryKeys {
    /// Reads a key. Returns false if it is none of these.
    pub(super) fn read(
        &mut self,
        key: &str,
        value: &Value,
        apply_to: ApplyTo,
    ) -> Result<bool, PolicyError> {
        let flag = || match value {
            Value::Bool(flag) => Ok(*flag),
            _ => Err(invalid(key, "true or false")),
        };
        let count = || {
            let count = value.as_i64().and_then(|count| u32::try_from(count).ok());
            count.ok_or_else(|| invalid(key, "a number of messages from 0 to 4294967295"))
        };
        match key {
            "consumer-prefetch" => self.prefetch = Some(count()?),
            "durable-prefetch" => self.durable_prefetch = Some(count()?),
            "prefetch-extension" => self.strict_prefetch = !flag()?,
            "pending-message-limit" => self.pending_max = Some(count()?),
            "exclusive-consumers" => self.is_exclusive = flag()?,
            "prioritized-messages" => self.is_prioritized = flag()?,
            "virtual-topic-selector-aware" => self.is_selector_aware = flag()?,
            "expiry-scan-period" => {
                let ms = value.as_i64().and_then(|ms| u64::try_from(ms).ok());
                let ms = ms.filter(|ms| *ms == 0 || (SCAN_MS_MIN..=MS_MAX).contains(ms));
                let expected = "0, or a number of milliseconds from 100 to 315360000000";
                self.expiry_scan_ms = Some(ms.ok_or_else(|| invalid(key, expected))?);
            }
            _ => return Ok(false),
        }
        check_scope(key, apply_to).map(|()| true)
    }

    /// What they set for a consumer of a queue, or for a subscriber.
    pub(crate) fn of_consumer(&self, is_durable_subscriber: bool) -> ConsumerPolicy {
        ConsumerPolicy {
            prefetch: if is_durable_subscriber { self.durable_prefetch } else { self.prefetch },
            strict_prefetch: self.strict_prefetch,
            pending_max: self.pending_max.filter(|_| !is_durable_subscriber),
        }
    }
}

fn check_scope(key: &str, apply_to: ApplyTo) -> Result<(), PolicyError> {
    let is_for_topics = matches!(key, "durable-prefetch" | "pending-message-limit");
    let is_for_both = matches!(key, "consumer-prefetch" | "prefetch-extension");
    let scope = match apply_to {
        ApplyTo::Exchanges => "exchanges",
        ApplyTo::Streams => "streams",
        ApplyTo::Topics if is_for_topics || is_for_both => return Ok(()),
        ApplyTo::Topics => "topics",
        _ if is_for_topics => "queues: set 'apply-to' to topics",
        _ => return Ok(()),
    };
    Err(PolicyError::OutOfScope { key: key.to_owned(), scope })
}
