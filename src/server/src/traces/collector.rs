//! The collector that spans are sent to: OTLP over HTTP.

use std::time::Duration;

use bytes::Bytes;
use hyper::http::{HeaderValue, Request, Uri, header};
use isthmus_outbound::{Connector, HttpClient, Tls, add_default_headers, within};
use serde_json::Value;
use tokio::time::Instant;

use crate::config::Traces;
use isthmus_cli::api_client::trusting;

/// Where collectors take spans, if the URL has no path.
const PATH: &str = "/v1/traces";

/// The longest answer that is read, in bytes.
const ANSWER_BYTES_MAX: usize = 64 << 10;

/// Characters of an answer that are logged.
const SHOWN_MAX: usize = 200;

/// The file with the trusted authorities cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("traces.ca_file {path}: {reason}")]
pub(crate) struct CollectorError {
    path: String,
    reason: String,
}

/// Why spans were not taken.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) reason: String,
    /// Whether the same request may succeed later.
    pub(super) is_passing: bool,
    /// How long to wait before, if the collector says.
    pub(super) retry_after: Option<Duration>,
}

/// See the module's documentation. Nothing else is ever asked: redirects are not followed, and no
/// proxy is used.
pub(crate) struct Collector {
    client: HttpClient,
    timeout: Duration,
    url: String,
    headers: Vec<(String, String)>,
}

impl Collector {
    /// The configured collector, if there is one.
    ///
    /// # Errors
    /// If `traces.ca_file` cannot be used.
    pub(crate) fn new(config: &Traces) -> Result<Option<Self>, CollectorError> {
        if config.endpoint.is_empty() {
            return Ok(None);
        }
        let path = &config.ca_file;
        let tls = if path.as_os_str().is_empty() { Ok(Tls::system()) } else { trusting(path) };
        let tls =
            tls.map_err(|reason| CollectorError { path: path.display().to_string(), reason })?;
        let timeout = config.timeout.0;
        let client = HttpClient::new(Connector::new(tls).with_timeout(timeout), ANSWER_BYTES_MAX);
        let headers = config.headers.0.clone().into_iter().collect();
        Ok(Some(Self { client, timeout, url: with_path(&config.endpoint), headers }))
    }

    /// Where spans go, without the query: it may have a key, which must not be logged.
    pub(super) fn url(&self) -> &str {
        self.url.split_once('?').map_or(&*self.url, |(url, _)| url)
    }

    /// Sends spans, and returns the collector's answer.
    ///
    /// # Errors
    /// [`Failure`]
    pub(super) async fn send(&self, body: Bytes) -> Result<Value, Failure> {
        let broken = |reason: String| Failure { reason, is_passing: true, retry_after: None };
        let json = HeaderValue::from_static("application/json");
        let mut request = Request::post(self.url.as_str()).header(header::CONTENT_TYPE, json);
        for (name, value) in &self.headers {
            request = request.header(name.as_str(), value.as_bytes());
        }
        let mut request = request.body(body).map_err(|error| broken(error.to_string()))?;
        add_default_headers(&mut request);
        let begun = Instant::now();
        let answer = within(self.timeout, self.client.open(request)).await;
        let answer = answer.map_err(|error| broken(error.to_string()))?;
        let status = answer.status().as_u16();
        let retry_after = answer.headers().get(header::RETRY_AFTER);
        let retry_after = retry_after.and_then(|after| after.to_str().ok()?.parse().ok());
        // The status counts even if the body is lost: a retry would duplicate accepted spans.
        let left = self.timeout.saturating_sub(begun.elapsed());
        let text = within(left, answer.into_body().read_all()).await;
        let text = text.unwrap_or_default();
        if (200..300).contains(&status) {
            return Ok(serde_json::from_slice(&text).unwrap_or_default());
        }
        let said: String = String::from_utf8_lossy(&text).chars().take(SHOWN_MAX).collect();
        Err(Failure {
            reason: format!("status {status}: {said}"),
            is_passing: matches!(status, 429 | 502 | 503 | 504),
            retry_after: retry_after.map(Duration::from_secs),
        })
    }
}

/// The URL for spans: collectors are mostly named by their address alone.
fn with_path(url: &str) -> String {
    if url.parse::<Uri>().is_ok_and(|uri| !matches!(uri.path(), "" | "/")) {
        return url.to_owned();
    }
    let address = url.split('?').next().unwrap_or_default().trim_end_matches('/');
    let query = url.find('?').map_or("", |at| &url[at..]);
    format!("{address}{PATH}{query}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_alone_means_the_usual_path() {
        for url in ["http://127.0.0.1:4318", "http://127.0.0.1:4318/"] {
            assert_eq!(with_path(url), "http://127.0.0.1:4318/v1/traces");
        }
        assert_eq!(with_path("https://a.example/otlp"), "https://a.example/otlp");
        assert_eq!(with_path("https://a.example?key=1"), "https://a.example/v1/traces?key=1");
    }
}
