//! `[prometheus]`

use super::declare::settings;

settings! {
    /// These apply to listeners.prometheus and listeners.prometheus_tls, not to the management API.
    /// See docs/guides/monitoring.md.
    struct Prometheus in "prometheus" {
        /// The path of the metrics. /per-object and /detailed are below it.
        path: String = "/metrics", check(|path| url_path(path));
        /// Whether that path has a series for each queue, as /per-object does, instead of totals.
        per_object_metrics: bool = false;
        /// Whether a scrape must log in as a user with the tag `monitoring`. Otherwise everyone who
        /// can connect sees the names of virtual hosts, queues, topics and bridges.
        authentication: bool = false;
    }
}

fn url_path(path: &str) -> Result<(), String> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/-._~".contains(c);
    if path.starts_with('/') && path.chars().all(is_plain) {
        return Ok(());
    }
    Err("must begin with /, and have only letters, digits and the characters /-._~".to_owned())
}
