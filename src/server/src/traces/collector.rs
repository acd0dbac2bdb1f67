//! The collector that spans are sent to: OTLP over HTTP.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use ureq::http::{HeaderValue, Request, Uri, header};
use ureq::tls::{Certificate, RootCerts, TlsConfig, TlsProvider};

use crate::api_client::certificates_in;
use crate::config::Traces;

/// Where collectors take spans, if the URL has no path.
const PATH: &str = "/v1/traces";

/// The longest answer that is read, in bytes.
const ANSWER_BYTES_MAX: u64 = 64 << 10;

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
    agent: ureq::Agent,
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
        let is_https = config.endpoint.starts_with("https://");
        let roots = match &config.ca_file {
            path if !path.as_os_str().is_empty() => {
                let failed = |reason| CollectorError { path: path.display().to_string(), reason };
                certificates_in(path).map_err(failed)?
            }
            _ if is_https => rustls_native_certs::load_native_certs()
                .certs
                .iter()
                .map(|der| Certificate::from_der(der).to_owned())
                .collect(),
            _ => Vec::new(),
        };
        let provider = isthmus_ciphers::provider();
        let tls = TlsConfig::builder()
            .provider(TlsProvider::Rustls)
            .unversioned_rustls_crypto_provider(provider)
            .root_certs(RootCerts::Specific(Arc::new(roots)))
            .build();
        let agent = ureq::Agent::config_builder()
            .tls_config(tls)
            .https_only(is_https)
            .max_redirects(0)
            .http_status_as_error(false)
            .timeout_global(Some(config.timeout.0))
            .proxy(None)
            .build()
            .new_agent();
        let headers = config.headers.0.clone().into_iter().collect();
        Ok(Some(Self { agent, url: with_path(&config.endpoint), headers }))
    }

    /// Where spans go, without the query: it may have a key, which must not be logged.
    pub(super) fn url(&self) -> &str {
        self.url.split_once('?').map_or(&*self.url, |(url, _)| url)
    }

    /// Sends spans, and returns the collector's answer. Blocks.
    ///
    /// # Errors
    /// [`Failure`]
    pub(super) fn send(&self, body: &Value) -> Result<Value, Failure> {
        let broken = |reason: String| Failure { reason, is_passing: true, retry_after: None };
        let json = HeaderValue::from_static("application/json");
        let mut request = Request::post(self.url.as_str()).header(header::CONTENT_TYPE, json);
        for (name, value) in &self.headers {
            request = request.header(name.as_str(), value.as_str());
        }
        let request = request.body(body.to_string().into_bytes());
        let request = request.map_err(|error| broken(error.to_string()))?;
        let mut answer = self.agent.run(request).map_err(|error| broken(error.to_string()))?;
        let status = answer.status().as_u16();
        let retry_after = answer.headers().get(header::RETRY_AFTER);
        let retry_after = retry_after.and_then(|after| after.to_str().ok()?.parse().ok());
        let text = answer.body_mut().with_config().limit(ANSWER_BYTES_MAX).read_to_vec();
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
