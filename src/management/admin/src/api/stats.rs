//! Statistics in RabbitMQ's form: amounts with `…_details`, and counts in `message_stats`.

use serde_json::{Map, Value, json};
use time::{Duration, OffsetDateTime};

use crate::mirror::is_count;

/// Adds statistics to an object. `details` are those of a figure by its place: `{"rate": …}` at least.
/// As in RabbitMQ, there is no `message_stats` before anything was counted.
pub(super) fn add(
    object: &mut Value,
    names: &[&str],
    values: &[u64],
    details: impl Fn(usize) -> Value,
) {
    let mut stats = Map::new();
    for (place, (name, value)) in names.iter().zip(values).enumerate() {
        let detailed = format!("{name}_details");
        if is_count(name) {
            stats.insert((*name).to_owned(), (*value).into());
            stats.insert(detailed, details(place));
        } else {
            object[*name] = (*value).into();
            object[detailed] = details(place);
        }
    }
    if names.iter().zip(values).any(|(name, value)| is_count(name) && *value > 0) {
        object["message_stats"] = Value::Object(stats);
    }
}

/// A rate alone.
pub(super) fn rate(rate: f64) -> Value {
    json!({ "rate": rate })
}

/// A time in milliseconds since 1970 as RFC 3339 writes it.
pub(super) fn time_text(ms: u64) -> String {
    let since = Duration::milliseconds(i64::try_from(ms).unwrap_or(i64::MAX));
    let at = OffsetDateTime::UNIX_EPOCH.saturating_add(since);
    let (hour, minute, second, ms) = at.to_hms_milli();
    format!("{}T{hour:02}:{minute:02}:{second:02}.{ms:03}+00:00", at.date())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_written_as_rfc_3339_has_them() {
        for (ms, expected) in [
            (0, "1970-01-01T00:00:00.000+00:00"),
            (951_782_400_000, "2000-02-29T00:00:00.000+00:00"),
            (951_868_799_999, "2000-02-29T23:59:59.999+00:00"),
            (1_709_251_200_000, "2024-03-01T00:00:00.000+00:00"),
            (1_798_761_599_001, "2026-12-31T23:59:59.001+00:00"),
            (4_107_542_400_000, "2100-03-01T00:00:00.000+00:00"),
        ] {
            assert_eq!(time_text(ms), expected);
        }
    }

    #[test]
    fn message_stats_begin_with_the_first_message() {
        let names = ["messages", "publish"];
        let mut object = json!({});
        add(&mut object, &names, &[0, 0], |_| rate(0.0));
        assert_eq!(object, json!({ "messages": 0, "messages_details": { "rate": 0.0 } }));
        add(&mut object, &names, &[1, 5], |place| rate(place as f64));
        let stats = json!({ "publish": 5, "publish_details": { "rate": 1.0 } });
        assert_eq!(object["message_stats"], stats);
    }
}
