//! Log levels and support bundles.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodeLogLevel {
    pub name: String,
    /// Absent if the node did not respond.
    pub log: Option<LogLevelStatus>,
    pub error: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct LogLevelStatus {
    pub level: String,
    /// The setting `log.level`.
    pub configured: String,
    /// When the configured level applies again, in milliseconds since 1970.
    pub expires_at: Option<u64>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = SetLogLevel { level: "debug".to_owned(), duration_seconds: Some(600) })]
pub struct SetLogLevel {
    /// In the syntax of the setting `log.level`.
    pub level: String,
    /// If absent, the level applies until it is reset or the node restarts.
    pub duration_seconds: Option<u32>,
}

/// Diagnostics without secrets or messages.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SupportBundle {
    /// In milliseconds since 1970.
    pub created_at: u64,
    pub parts: BTreeMap<String, Value>,
    /// The parts that could not be collected, with the reason.
    pub missing: BTreeMap<String, String>,
}

/// The names and paths of the parts that need no login, and therefore no redaction.
pub const PUBLIC_PARTS: [(&str, &str); 2] = [("health", "/health/ready"), ("metrics", "/metrics")];

/// Replaces a value that may be secret.
pub const REDACTED: &str = "[redacted]";

impl SupportBundle {
    pub fn new(created_at: u64) -> SupportBundle {
        SupportBundle { created_at, parts: BTreeMap::new(), missing: BTreeMap::new() }
    }

    pub fn add(&mut self, name: &str, part: Result<Value, String>) {
        match part {
            Ok(value) => drop(self.parts.insert(name.to_owned(), value)),
            Err(reason) => drop(self.missing.insert(name.to_owned(), reason)),
        }
    }
}

/// Decodes the response for one of [`PUBLIC_PARTS`]. Metrics become a list of samples.
///
/// # Errors
/// If it is neither a health report nor metrics. The body is not quoted: a proxy may have sent it.
pub fn public_part(status: u16, body: &[u8]) -> Result<Value, String> {
    // A node that is not ready sends its report with the status 503.
    if let Ok(report) = serde_json::from_slice::<crate::health::HealthReport>(body) {
        return Ok(serde_json::json!(report));
    }
    if status != 200 || !body.starts_with(b"# ") {
        return Err(format!("unexpected response with HTTP status {status}"));
    }
    Ok(String::from_utf8_lossy(body).lines().filter(|line| !line.starts_with('#')).collect())
}

/// The scheme, host and port of a URL, or [`REDACTED`]. Any other component can hold a token.
pub fn redact_text(text: &str) -> String {
    origin(text).unwrap_or_else(|| REDACTED.to_owned())
}

fn origin(text: &str) -> Option<String> {
    let url = url::Url::parse(text).ok()?;
    // An unescaped `/`, `?` or `#` in a password makes the login look like the host.
    if url[url::Position::BeforePath..].contains('@') {
        return None;
    }
    let schemes = ["http", "amqp", "mqtt", "stomp", "ldap", "smtp", "tcp", "ssl"];
    let is_known = schemes.contains(&url.scheme().trim_end_matches('s'));
    let host = &url[url::Position::BeforeHost..url::Position::AfterPort];
    let is_plain = host.chars().all(|c| c.is_ascii_alphanumeric() || ".-_:[]".contains(c));
    (is_known && is_plain).then(|| format!("{}://{host}", url.scheme()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_origin_of_a_url_is_kept() {
        assert_eq!(redact_text("amqps://user:p%40ss@host:5671/v?token=t#f"), "amqps://host:5671");
        assert_eq!(redact_text("https://[::1]/hooks/token"), "https://[::1]");
        for text in ["secret", "user:secret", "amqp://user:12/34@host", "tcp://host;password=x"] {
            assert_eq!(redact_text(text), REDACTED, "{text}");
        }
    }
}
