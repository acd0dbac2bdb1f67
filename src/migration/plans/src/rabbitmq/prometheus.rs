//! The options of the Prometheus plugin. Its listeners are planned with the others.

use super::source::Source;
use crate::conf::{Entry, Listeners};
use crate::{Outcome, Plan};

pub(super) const LISTENERS: [&str; 2] = ["prometheus", "prometheus_tls"];

pub(super) const AUTHENTICATION: &str = "prometheus.authentication.enabled";

pub(super) fn plan(source: &Source, listeners: &Listeners<'_>, plan: &mut Plan) {
    // Also for a closed listener, which the operator may open later.
    if let Some(entry) = source.get(AUTHENTICATION) {
        entry.set(plan, "prometheus.authentication", entry.flag() != Some(false));
        if entry.text().is_none() {
            entry.say(Outcome::Manual, "scrapes must log in; see prometheus.authentication");
        }
    }
    if !LISTENERS.iter().any(|name| listeners.is_open(name)) {
        return;
    }
    let path = source.get("prometheus.path");
    if let Some((entry, path)) = path.zip(path.and_then(Entry::text)) {
        entry.set(plan, "prometheus.path", path);
    }
    if let Some(entry) = source.get("prometheus.return_per_object_metrics")
        && let Some(is_on) = entry.flag()
    {
        if is_on {
            let detail = "the series of /metrics/per-object are also at /metrics on the Prometheus \
                          listener (prometheus.per_object_metrics); connections, channels and \
                          exchanges have only totals";
            entry.say(Outcome::Changed, detail);
        }
        entry.set(plan, "prometheus.per_object_metrics", is_on);
    }
}
