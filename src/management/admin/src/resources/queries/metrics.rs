//! The metrics of each query. They show names, so they are on the pages that need a login.

use isthmus_api::queries::QueryStatus;
use serde_json::{Value, json};

use crate::metrics::{Page, Type};

/// A metric without further labels: the end of its name, its type, its help, and its value.
type Metric = (&'static str, Type, &'static str, fn(&QueryStatus) -> Value);

const METRICS: [Metric; 7] = [
    ("lag_records", Type::Gauge, "Input records that are not committed", |it| json!(it.lag)),
    ("state_bytes", Type::Gauge, "Size of the stored state", |it| json!(it.state_bytes)),
    ("memory_bytes", Type::Gauge, "Memory of the query's process", |it| json!(it.memory_bytes)),
    ("memory_limit_bytes", Type::Gauge, "Its memory limit", |it| json!(it.memory_limit_bytes)),
    ("watermark_timestamp_seconds", Type::Gauge, "The committed watermark", |it| {
        json!(it.watermark_ms.map(|ms| ms as f64 / 1e3))
    }),
    ("last_commit_timestamp_seconds", Type::Gauge, "Time of the last commit", |it| {
        json!(it.last_commit_ms.map(|ms| ms as f64 / 1e3))
    }),
    ("restarts_total", Type::Counter, "Restarts after a failure or a lost worker", |it| {
        json!(it.restarts)
    }),
];

/// Writes the metrics of `queries`, if there are any.
pub(crate) fn write(page: &mut Page, queries: &[QueryStatus]) {
    if queries.is_empty() {
        return;
    }
    let sample = |page: &mut Page, name: &str, query: &QueryStatus, label, value: &Value| {
        let mut labels = vec![("vhost", query.vhost.as_str()), ("query", query.name.as_str())];
        labels.extend::<Option<(&str, &str)>>(label);
        if value.is_number() {
            page.sample(name, &labels, value);
        }
    };
    for (name, kind, help, value) in METRICS {
        let name = format!("isthmus_query_{name}");
        page.family(&name, kind, help);
        queries.iter().for_each(|query| sample(page, &name, query, None, &value(query)));
    }
    let name = "isthmus_query_records_total";
    page.family(name, Type::Counter, "Committed records, by outcome");
    for query in queries {
        for (result, count) in query.counts.by_result() {
            sample(page, name, query, Some(("result", result)), &count.into());
        }
    }
    let name = "isthmus_query_state";
    page.family(name, Type::Gauge, "1 for the query's current state");
    for query in queries {
        sample(page, name, query, Some(("state", query.state.name())), &1.into());
    }
}
