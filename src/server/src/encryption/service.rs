//! What the clients of AWS KMS and Vault share.

use std::net::IpAddr;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::Uri;
use isthmus_broker::storage::encryption::{KeyError, Secret};
use serde_json::Value;
use tokio::sync::watch;

pub(super) const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// How much of a service's error message is quoted.
const EXCERPT_CHARS_MAX: usize = 400;

/// Runs calls to a key service on the calling thread.
pub(super) struct Calls {
    timeout: Duration,
    is_cancelled: watch::Sender<bool>,
}

impl Calls {
    pub(super) fn new(timeout: Duration) -> Calls {
        Calls { timeout, is_cancelled: watch::Sender::new(false) }
    }

    /// Blocks until `call` is done, timed out or cancelled.
    ///
    /// Calls are rare, so each has a runtime of its own: commands have none, and the server's may
    /// shut down meanwhile.
    pub(super) fn run<T>(
        &self,
        service: &str,
        call: impl Future<Output = Result<T, KeyError>>,
    ) -> Result<T, KeyError> {
        let unavailable = |why: &str| KeyError::Unavailable(format!("{service}: {why}"));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| unavailable(&error.to_string()))?;
        let mut is_cancelled = self.is_cancelled.subscribe();
        let result = runtime.block_on(async {
            tokio::select! {
                biased;
                _ = is_cancelled.wait_for(|is| *is) => Err(unavailable("the node is stopping")),
                () = tokio::time::sleep(self.timeout) => {
                    Err(unavailable(&format!("no response within {:?}", self.timeout)))
                }
                result = call => result,
            }
        });
        // Does not wait for a DNS lookup that hangs.
        runtime.shutdown_background();
        result
    }

    /// Fails current and future calls.
    pub(super) fn cancel(&self) {
        self.is_cancelled.send_replace(true);
    }
}

/// Whether `url` is on this machine. A proxy must not be used then.
///
/// # Errors
/// If it is not a URL, or keys would cross the network unencrypted.
pub(super) fn is_loopback(url: &str) -> Result<bool, String> {
    let expected = || "must be a URL like \"https://host.example:8200\"".to_owned();
    let uri: Uri = url.parse().map_err(|_| expected())?;
    let host = uri.host().filter(|_| !url.contains(['@', '?', '#'])).ok_or_else(expected)?;
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    let is_loopback = address.map_or(host == "localhost", |ip| ip.to_canonical().is_loopback());
    match uri.scheme_str() {
        Some("http") if !is_loopback => {
            Err(format!("{url} would send keys unencrypted; use https://, or a loopback address"))
        }
        Some("http" | "https") => Ok(is_loopback),
        _ => Err(expected()),
    }
}

/// The data key in a field of a response.
pub(super) fn secret(field: &Value) -> Option<Secret> {
    Secret::from_bytes(&STANDARD.decode(field.as_str()?).ok()?)
}

/// The error for a successful response that lacks the result.
pub(super) fn unexpected(service: &str, setting: &str) -> KeyError {
    KeyError::Refused(format!("the response is not that of {service}; check {setting}"))
}

/// The beginning of a service's message, on one line.
pub(super) fn excerpt(text: &str) -> String {
    let words = text.split(|c: char| c.is_whitespace() || c.is_control()).filter(|w| !w.is_empty());
    let line: String =
        words.collect::<Vec<_>>().join(" ").chars().take(EXCERPT_CHARS_MAX).collect();
    line.trim_end_matches('.').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_http_is_only_for_loopback() {
        for url in ["http://127.0.0.1:8200", "http://[::1]:8200/", "https://localhost"] {
            assert_eq!(is_loopback(url), Ok(true), "{url}");
        }
        assert_eq!(is_loopback("https://vault.example"), Ok(false));
        for url in ["http://vault.example", "http://localhost.example", "vault:8200", "https://a@b"]
        {
            assert!(is_loopback(url).is_err(), "{url}");
        }
    }
}
