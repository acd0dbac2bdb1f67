//! Statistics in RabbitMQ's form: amounts with `…_details`, and counts in `message_stats`.

use isthmus_api::stats::{MessageStats, QueueLengths, RateDetails};
use isthmus_model::utc;

/// `values` and `details` are indexed like [`crate::mirror::QUEUE_SERIES`].
pub(crate) fn lengths(values: &[u64], details: impl Fn(usize) -> RateDetails) -> QueueLengths {
    QueueLengths {
        messages: values[0],
        messages_details: details(0),
        messages_ready: values[1],
        messages_ready_details: details(1),
        messages_unacknowledged: values[2],
        messages_unacknowledged_details: details(2),
    }
}

/// The counters that follow the [`lengths`]. As in RabbitMQ, there are none until one is above 0.
pub(crate) fn message_stats(
    values: &[u64],
    details: impl Fn(usize) -> RateDetails,
) -> Option<MessageStats> {
    values[3..].iter().any(|count| *count > 0).then(|| MessageStats {
        publish: values[3],
        publish_details: Some(details(3)),
        deliver_get: values[4],
        deliver_get_details: Some(details(4)),
        deliver: Some(values[5]),
        deliver_details: Some(details(5)),
        deliver_no_ack: Some(values[6]),
        deliver_no_ack_details: Some(details(6)),
        get: Some(values[7]),
        get_details: Some(details(7)),
        get_no_ack: Some(values[8]),
        get_no_ack_details: Some(details(8)),
        redeliver: values[9],
        redeliver_details: Some(details(9)),
        ack: values[10],
        ack_details: Some(details(10)),
        dead_letter: Some(values[11]),
        dead_letter_details: Some(details(11)),
        expire: Some(values[12]),
        expire_details: Some(details(12)),
        drop: Some(values[13]),
        drop_details: Some(details(13)),
    })
}

/// A time in milliseconds since 1970 as RFC 3339 writes it.
pub(crate) fn time_text(ms: u64) -> String {
    format!("{:.3}+00:00", utc(ms))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::mirror::{QUEUE_SERIES, is_count};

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
        let mut values = [0; QUEUE_SERIES.len()];
        values[..3].fill(1);
        assert!(message_stats(&values, |_| RateDetails::default()).is_none());
        values[3] = 5;
        let stats = message_stats(&values, |_| RateDetails::default());
        assert_eq!(stats.map(|stats| stats.publish), Some(5));
    }

    #[test]
    fn each_field_has_the_series_of_its_name() {
        let values = Vec::from_iter(0..QUEUE_SERIES.len() as u64);
        let details = |series| RateDetails::new(series as f64);
        let amounts = json!(lengths(&values, details));
        let counts = json!(message_stats(&values, details));
        for (series, name) in QUEUE_SERIES.into_iter().enumerate() {
            let stats = if is_count(name) { &counts } else { &amounts };
            assert_eq!(stats[name], series, "{name}");
            assert_eq!(stats[format!("{name}_details")], json!({ "rate": series as f64 }));
        }
    }
}
