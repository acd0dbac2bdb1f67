//! Delayed messages, and the names of the holding queues in which they wait.

use isthmus_model::{Record, RecordFlags, Schedule, Table};

/// The prefix of holding queues. The name of the exchange follows, or nothing for the holding queue of
/// the virtual host. Clients do not see these queues.
pub const HOLDING_PREFIX: &str = "amq.delayed.";

/// The header with the delay in milliseconds.
const DELAY: &str = "x-delay";

/// The name of the holding queue of `exchange`.
pub(crate) fn holding_queue(exchange: &str) -> String {
    format!("{HOLDING_PREFIX}{exchange}")
}

/// The delay that a message with these headers asks for, in milliseconds; `None` if it asks for none.
pub(crate) fn delay_ms(headers: &Table) -> Option<u64> {
    headers.get(DELAY)?.held_for_ms().map(u64::from)
}

/// In a page's column of delays: the message must be read to know when it is due.
pub(crate) const NOT_IN_COLUMN: u32 = u32::MAX;

/// Whether a message asks for more than a plain delay, which only its virtual host can provide.
pub(crate) fn needs_scheduler(record: &Record, headers: &Table) -> bool {
    record.flags.has(RecordFlags::DELAYED)
        && Schedule::of_headers(headers).plain_delay_ms().is_none()
}

#[cfg(test)]
mod tests {
    use isthmus_model::Value;

    use super::*;

    #[test]
    fn delay_is_a_positive_32_bit_number() {
        let delay = |value| delay_ms(&Table(vec![(DELAY.to_owned(), value)]));
        assert_eq!(delay(Value::Int(1)), Some(1));
        assert_eq!(delay(Value::Uint(u64::from(u32::MAX))), Some(u64::from(u32::MAX)));
        assert_eq!(delay(Value::String("1500".into())), Some(1500));
        assert_eq!(delay(Value::Double(2.9)), Some(2));
        assert_eq!(delay(Value::Float(2.9)), Some(2));
        assert_eq!(delay(Value::Decimal { scale: 1, unscaled: 29 }), Some(2));
        for none in [
            Value::Int(0),
            Value::Int(-5),
            Value::Int(1 << 32),
            Value::Uint(u64::MAX),
            Value::String("soon".into()),
            Value::String("-5".into()),
            Value::Double(0.9),
            Value::Double(f64::NAN),
            Value::Double(1e300),
            Value::Decimal { scale: 255, unscaled: 1 },
            Value::Bool(true),
        ] {
            assert_eq!(delay(none.clone()), None, "{none:?}");
        }
        assert_eq!(delay_ms(&Table::default()), None);
    }
}
