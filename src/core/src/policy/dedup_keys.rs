//! The keys of RabbitMQ's deduplication plugin.

use isthmus_model::Value;

use super::{ApplyTo, MS_MAX, PolicyError, invalid, number};
use crate::dedup::SIZE_MAX;

/// How queues and exchanges deduplicate. These keys override their arguments.
#[derive(Clone, Copy, Debug, Default)]
pub struct DedupKeys {
    /// `x-message-deduplication`.
    pub(crate) is_enabled: Option<bool>,
    /// `x-cache-size`.
    pub(crate) size: Option<u32>,
    /// `x-cache-ttl`, in milliseconds.
    pub(crate) ttl_ms: Option<u64>,
}

impl DedupKeys {
    /// Reads a key. Returns false if it is none of these.
    pub(super) fn read(
        &mut self,
        key: &str,
        value: &Value,
        apply_to: ApplyTo,
    ) -> Result<bool, PolicyError> {
        match (key, value) {
            ("x-message-deduplication", _) if apply_to == ApplyTo::Exchanges => {
                return Err(PolicyError::OutOfScope { key: key.to_owned(), scope: "exchanges" });
            }
            ("x-message-deduplication", Value::Bool(flag)) => self.is_enabled = Some(*flag),
            ("x-message-deduplication", _) => return Err(invalid(key, "true or false")),
            ("x-cache-size", _) => {
                let size = value.as_i64().and_then(|size| u32::try_from(size).ok());
                let size = size.filter(|size| (1..=SIZE_MAX).contains(size));
                self.size = Some(size.ok_or_else(|| invalid(key, "from 1 to 1000000"))?);
            }
            ("x-cache-ttl", _) => self.ttl_ms = Some(number(key, value, 1, MS_MAX)?),
            _ => return Ok(false),
        }
        if apply_to == ApplyTo::Streams {
            return Err(PolicyError::OutOfScope { key: key.to_owned(), scope: "streams" });
        }
        Ok(true)
    }
}
