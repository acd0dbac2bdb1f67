//! The metrics of each bridge. They show names, so they are on the pages that need a login.

use isthmus_api::bridges::{BridgeCounts, BridgeStatus};
use serde_json::{Value, json};

use crate::api::Api;
use crate::metrics::{Page, Type};

/// The end of a gauge's name, its help, and its value.
type Gauge = (&'static str, &'static str, fn(&BridgeStatus) -> Value);

const GAUGES: [Gauge; 7] = [
    ("backlog", "Messages waiting at the source", |bridge| json!(bridge.backlog)),
    ("in_flight", "Messages taken from the source and not yet settled", |bridge| {
        json!(bridge.in_flight)
    }),
    ("window_bytes", "Bytes that may be in flight to or from SQS, SNS and Kinesis", |bridge| {
        json!(bridge.window_bytes)
    }),
    ("rate_limit", "The most messages per second that the bridge sends", |bridge| {
        json!(bridge.rate_limit)
    }),
    ("oldest_seconds", "Age of the oldest waiting message", |bridge| json!(bridge.oldest_seconds)),
    ("lag_seconds", "How far the bridge is behind a Kinesis stream or a super stream", |bridge| {
        json!(bridge.lag_seconds)
    }),
    ("last_progress_seconds", "Time since the bridge last settled a message", |bridge| {
        json!(bridge.last_progress_seconds)
    }),
];

/// The counts that are values of the label `result`.
fn results(counts: &BridgeCounts) -> [(&'static str, u64); 11] {
    [
        ("forwarded", counts.forwarded),
        ("repeated", counts.repeated),
        ("deduplicated", counts.deduplicated),
        ("rejected", counts.rejected),
        ("failed", counts.failed),
        ("filtered", counts.filtered),
        ("edited", counts.edited),
        ("looped", counts.looped),
        ("unroutable", counts.unroutable),
        ("expired", counts.expired),
        ("trimmed", counts.trimmed),
    ]
}

/// Writes a sample: what follows the family's name, a further label, and the value.
type Sample<'a> = dyn FnMut(&str, Option<(&str, &str)>, &Value) + 'a;

/// The status of the bridges in the virtual hosts that `sees` accepts.
pub(crate) async fn of_vhosts(api: &Api, sees: impl Fn(&str) -> bool) -> Vec<BridgeStatus> {
    let Ok(bridges) = api.bridges() else { return Vec::new() };
    let mut all = bridges.list(None, None).await;
    all.retain(|bridge| sees(&bridge.vhost));
    all
}

/// Writes the metrics of `bridges`, if there are any.
pub(crate) fn write(page: &mut Page, bridges: &[BridgeStatus]) {
    if bridges.is_empty() {
        return;
    }
    let mut family = |name: &str, kind, help, samples: &dyn Fn(&BridgeStatus, &mut Sample<'_>)| {
        page.family(&format!("isthmus_bridge_{name}"), kind, help);
        for bridge in bridges {
            samples(bridge, &mut |suffix, label, value| {
                let mut labels = vec![("vhost", &*bridge.vhost), ("bridge", &*bridge.name)];
                labels.extend(label);
                if value.is_number() {
                    page.sample(&format!("isthmus_bridge_{name}{suffix}"), &labels, value);
                }
            });
        }
    };
    family("state", Type::Gauge, "1 for the bridge's current state", &|bridge, sample| {
        sample("", Some(("state", bridge.state.name())), &1.into());
    });
    for (name, help, value) in GAUGES {
        family(name, Type::Gauge, help, &|bridge, sample| sample("", None, &value(bridge)));
    }
    family("messages_total", Type::Counter, "Messages, by outcome", &|bridge, sample| {
        for (result, count) in results(&bridge.counts) {
            sample("", Some(("result", result)), &count.into());
        }
    });
    let help = "Reports of records that expired, or may have, before the bridge read them";
    family("gaps_total", Type::Counter, help, &|bridge, sample| {
        sample("", None, &bridge.counts.gaps.into());
    });
    family("bytes_total", Type::Counter, "Bytes of forwarded bodies", &|bridge, sample| {
        sample("", None, &bridge.counts.bytes.into());
    });
    family(
        "requests_total",
        Type::Counter,
        "Requests to AWS and batches to other brokers",
        &|bridge, sample| {
            let (all, failed) = (bridge.counts.requests, bridge.counts.requests_failed);
            sample("", Some(("result", "ok")), &(all - failed).into());
            sample("", Some(("result", "failed")), &failed.into());
        },
    );
    family(
        "request_seconds",
        Type::Histogram,
        "Duration of requests and batches, including long polls",
        &|bridge, sample| {
            let (times, count) = (&bridge.request_seconds, &json!(bridge.counts.requests));
            for &(bound, within) in &times.buckets {
                sample("_bucket", Some(("le", &json!(bound).to_string())), &within.into());
            }
            sample("_bucket", Some(("le", "+Inf")), count);
            sample("_sum", None, &times.sum.into());
            sample("_count", None, count);
        },
    );
}
