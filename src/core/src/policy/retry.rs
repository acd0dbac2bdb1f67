//! Delays between the deliveries of a message that comes back to its queue.

use std::time::Duration;

use isthmus_model::Time;

use crate::leases::Lease;

/// The longest delay where none is given.
pub(super) const RETRY_MAX_MS: u64 = 24 * 3600 * 1000;

/// Which returned messages are delayed, as in RabbitMQ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryType {
    /// None.
    Disabled,
    /// All of them.
    All,
    /// Those whose delivery has failed.
    Failed,
    /// Those that a consumer gave back without having failed.
    Returned,
}

impl RetryType {
    pub(super) fn from_name(name: &str) -> Option<RetryType> {
        Some(match name {
            "disabled" => RetryType::Disabled,
            "all" => RetryType::All,
            "failed" => RetryType::Failed,
            "returned" => RetryType::Returned,
            _ => return None,
        })
    }
}

/// When a queue retries the messages that come back.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Retry {
    /// Whether messages wait whose delivery has failed.
    pub failed: bool,
    /// Whether messages wait that were returned without a failure.
    pub returned: bool,
    /// Whether poison messages of JMS consumers are retried before they are dead-lettered.
    pub poison: bool,
    pub(super) min_ms: u64,
    pub(super) max_ms: u64,
    /// Without one the delay grows linearly, as in RabbitMQ.
    pub(super) multiplier: Option<f64>,
}

impl Retry {
    /// The same delay for every message, however it comes back.
    pub(crate) fn after(delay: Duration) -> Retry {
        let ms = delay.as_nanos().div_ceil(1_000_000) as u64;
        Retry {
            failed: true,
            returned: true,
            poison: false,
            min_ms: ms,
            max_ms: ms,
            multiplier: None,
        }
    }

    /// The delay of a message that has failed so often.
    pub(crate) fn delay_ms(self, failed: u64) -> u64 {
        let failed = failed.max(1);
        let ms = match self.multiplier {
            None => self.min_ms.saturating_mul(failed),
            Some(multiplier) => (self.min_ms as f64 * multiplier.powf((failed - 1) as f64)) as u64,
        };
        ms.min(self.max_ms.max(self.min_ms))
    }

    /// The lease that hides a message which comes back at `now` and has failed so often.
    pub(crate) fn lease(self, now: Time, failed: u64) -> Lease {
        Lease::of_nobody(now + Duration::from_millis(self.delay_ms(failed)), true)
    }
}
