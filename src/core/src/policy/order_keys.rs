//! The keys that order a queue's deliveries by key, and that limit their rate.

use isthmus_model::{Table, Value};
use isthmus_rate::{Rate, RateError};

use super::{ApplyTo, Definition, PolicyError, invalid};
use crate::groups::OrderKey;

const BY_HEADER: &str = "order-by-header";
const BY_ROUTING_KEY: &str = "order-by-routing-key";
const RATE: &str = "delivery-rate";
const BURST: &str = "delivery-burst";

/// Whether [`Definition::read_order_keys`] reads this key.
pub(super) fn includes(key: &str) -> bool {
    [BY_HEADER, BY_ROUTING_KEY, RATE, BURST].contains(&key)
}

fn order_key(table: &Table) -> Result<Option<OrderKey>, PolicyError> {
    let by_routing_key = match table.get(BY_ROUTING_KEY) {
        None => false,
        Some(Value::Bool(flag)) => *flag,
        Some(_) => return Err(invalid(BY_ROUTING_KEY, "true or false")),
    };
    let Some(header) = table.get(BY_HEADER) else {
        return Ok(by_routing_key.then_some(OrderKey::RoutingKey));
    };
    if by_routing_key {
        return Err(PolicyError::Conflict { key: BY_HEADER, other: BY_ROUTING_KEY });
    }
    let name = header.as_str().filter(|name| !name.is_empty());
    let name = name.ok_or_else(|| invalid(BY_HEADER, "the name of a header"))?;
    Ok(Some(OrderKey::Header(name.into())))
}

fn rate(table: &Table) -> Result<Option<Rate>, PolicyError> {
    let per_second = match (table.get(RATE), table.get(BURST)) {
        (None, None) => return Ok(None),
        (None, Some(_)) => return Err(PolicyError::Needs { key: BURST, other: RATE }),
        (Some(Value::Double(number)), _) => Some(*number),
        (Some(Value::Float(number)), _) => Some(f64::from(*number)),
        (Some(other), _) => other.as_i64().map(|number| number as f64),
    };
    let refused = |error| match error {
        RateError::PerSecond => {
            invalid(RATE, "a number of messages per second from 0.001 to 1000000")
        }
        RateError::Burst => {
            invalid(BURST, "a whole number from a twentieth of 'delivery-rate' to 1000000")
        }
    };
    let count = |value: &Value| u32::try_from(value.as_i64()?).ok();
    let burst = table.get(BURST).map(|value| count(value).ok_or_else(|| refused(RateError::Burst)));
    let per_second = per_second.ok_or_else(|| refused(RateError::PerSecond))?;
    Rate::new(per_second, burst.transpose()?).map(Some).map_err(refused)
}

impl Definition {
    /// Reads these keys after all others, with which they may conflict.
    pub(super) fn read_order_keys(
        &mut self,
        table: &Table,
        apply_to: ApplyTo,
    ) -> Result<(), PolicyError> {
        let Some((key, _)) = table.0.iter().find(|(key, _)| includes(key)) else { return Ok(()) };
        let scope = match apply_to {
            ApplyTo::Exchanges => Some("exchanges"),
            ApplyTo::Streams => Some("streams"),
            _ => None,
        };
        if let Some(scope) = scope {
            return Err(PolicyError::OutOfScope { key: key.clone(), scope });
        }
        (self.order_key, self.delivery_rate) = (order_key(table)?, rate(table)?);
        let other = self.upstreams.as_ref().map(|upstreams| upstreams.key());
        match self.order_key_name().zip(other) {
            Some((key, other)) => Err(PolicyError::Conflict { key, other }),
            None => Ok(()),
        }
    }

    /// The key with which it orders deliveries, if it does.
    pub(crate) fn order_key_name(&self) -> Option<&'static str> {
        self.order_key.as_ref().map(|key| match key {
            OrderKey::Header(_) => BY_HEADER,
            OrderKey::RoutingKey => BY_ROUTING_KEY,
        })
    }

    /// A key with which it orders deliveries or limits their rate.
    pub(crate) fn order_or_rate_key(&self) -> Option<&'static str> {
        self.order_key_name().or(self.delivery_rate.map(|_| RATE))
    }
}
