//! `dest-rate` and `dest-burst`.

use std::time::Duration;

use isthmus_model::Value;
use isthmus_rate::{Rate, RateError};

use super::Output;
use super::keys::Keys;
use crate::mqtt::aws_iot;

const RATE: &str = "dest-rate";
const BURST: &str = "dest-burst";

/// A bridge asks a remote source for what it can send in this time, so that no timeout there ends
/// a delivery that waits for the rate.
const WINDOW_S: f64 = 10.0;

/// How fast a bridge may send.
#[derive(Clone, Copy)]
pub(crate) struct RateLimit {
    pub(crate) per_second: f64,
    pub(crate) rate: Rate,
}

impl RateLimit {
    pub(super) fn read(keys: &Keys<'_>, output: &Output) -> Result<Option<RateLimit>, String> {
        let refused =
            |error| match error {
                RateError::PerSecond => keys
                    .error(RATE, "must be a number of messages per second from 0.001 to 1000000"),
                RateError::Burst => keys
                    .error(BURST, "must be a whole number from a twentieth of the rate to 1000000"),
            };
        let burst = keys.number(BURST, 1..=Rate::BURST_MAX.into());
        let burst = burst.map_err(|_| refused(RateError::Burst))?.map(|burst| burst as u32);
        let per_second = match (keys.get(RATE), output) {
            (Some(value), _) => number(value).ok_or_else(|| refused(RateError::PerSecond))?,
            _ if burst.is_some() => {
                return Err(keys.error(BURST, format!("needs {}", keys.spelt(RATE))));
            }
            (None, Output::Mqtt(server)) if server.is_aws_iot() => aws_iot::PUBLISHES_PER_S,
            _ => return Ok(None),
        };
        Ok(Some(RateLimit { per_second, rate: Rate::new(per_second, burst).map_err(refused)? }))
    }

    /// The time between two messages.
    pub(crate) fn interval(self) -> Duration {
        Duration::from_secs_f64(1.0 / self.per_second)
    }

    /// How many messages may wait for the rate.
    pub(crate) fn window(self) -> usize {
        ((self.per_second * WINDOW_S) as usize).max(1)
    }
}

fn number(value: &Value) -> Option<f64> {
    match value {
        Value::Double(number) => Some(*number),
        Value::Float(number) => Some(f64::from(*number)),
        Value::String(text) => text.parse().ok(),
        other => other.as_i64().map(|number| number as f64),
    }
}
