//! The metrics of each bridge. They show names, so they are on the pages that need a login.

use serde_json::Value;

use super::super::Api;
use crate::metrics::{Page, Type};

/// Gauges: the field of the status, which is also the end of the metric's name, and its help.
const GAUGES: [(&str, &str); 6] = [
    ("backlog", "Messages waiting at the source"),
    ("in_flight", "Messages taken from the source and not yet settled"),
    ("window_bytes", "Bytes that may be in flight to or from SQS, SNS and Kinesis"),
    ("oldest_seconds", "Age of the oldest waiting message"),
    ("lag_seconds", "How far the bridge is behind a Kinesis stream or a super stream"),
    ("last_progress_seconds", "Time since the bridge last settled a message"),
];

/// The counts that are values of the label `result`.
const RESULTS: [&str; 10] = [
    "forwarded",
    "repeated",
    "deduplicated",
    "rejected",
    "failed",
    "filtered",
    "looped",
    "unroutable",
    "expired",
    "trimmed",
];

/// Writes a sample: what follows the family's name, a further label, and the value.
type Sample<'a> = dyn FnMut(&str, Option<(&str, &str)>, &Value) + 'a;

/// The status of the bridges in the virtual hosts that `sees` accepts.
pub(in crate::api) async fn of_vhosts(api: &Api, sees: impl Fn(&str) -> bool) -> Vec<Value> {
    let Ok(bridges) = api.bridges() else { return Vec::new() };
    let mut all = bridges.list(None, None).await;
    all.retain(|bridge| bridge["vhost"].as_str().is_some_and(&sees));
    all
}

/// Writes the metrics of `bridges`, if there are any.
pub(in crate::api) fn write(page: &mut Page, bridges: &[Value]) {
    if bridges.is_empty() {
        return;
    }
    let mut family = |name: &str, kind, help, samples: &dyn Fn(&Value, &mut Sample<'_>)| {
        page.family(&format!("isthmus_bridge_{name}"), kind, help);
        for bridge in bridges {
            samples(bridge, &mut |suffix, label, value| {
                let text = |field| bridge[field].as_str().unwrap_or_default();
                let mut labels = vec![("vhost", text("vhost")), ("bridge", text("name"))];
                labels.extend(label);
                if value.is_number() {
                    page.sample(&format!("isthmus_bridge_{name}{suffix}"), &labels, value);
                }
            });
        }
    };
    family("state", Type::Gauge, "1 for the bridge's current state", &|bridge, sample| {
        sample("", bridge["state"].as_str().map(|state| ("state", state)), &1.into());
    });
    for (field, help) in GAUGES {
        family(field, Type::Gauge, help, &|bridge, sample| sample("", None, &bridge[field]));
    }
    family("messages_total", Type::Counter, "Messages, by outcome", &|bridge, sample| {
        for result in RESULTS {
            sample("", Some(("result", result)), &bridge["counts"][result]);
        }
    });
    let help = "Reports of records that expired, or may have, before the bridge read them";
    family("gaps_total", Type::Counter, help, &|bridge, sample| {
        sample("", None, &bridge["counts"]["gaps"]);
    });
    family("bytes_total", Type::Counter, "Bytes of forwarded bodies", &|bridge, sample| {
        sample("", None, &bridge["counts"]["bytes"]);
    });
    family(
        "requests_total",
        Type::Counter,
        "Requests to AWS and batches to other brokers",
        &|bridge, sample| {
            let [all, failed] = ["requests", "requests_failed"]
                .map(|field| bridge["counts"][field].as_u64().unwrap_or(0));
            sample("", Some(("result", "ok")), &(all - failed).into());
            sample("", Some(("result", "failed")), &failed.into());
        },
    );
    family(
        "request_seconds",
        Type::Histogram,
        "Duration of requests and batches, including long polls",
        &|bridge, sample| {
            let (times, count) = (&bridge["request_seconds"], &bridge["counts"]["requests"]);
            for bucket in times["buckets"].as_array().into_iter().flatten() {
                sample("_bucket", Some(("le", &bucket[0].to_string())), &bucket[1]);
            }
            sample("_bucket", Some(("le", "+Inf")), count);
            sample("_sum", None, &times["sum"]);
            sample("_count", None, count);
        },
    );
}
