//! `[traces]`: the way of messages, for OpenTelemetry.

use std::collections::BTreeMap;
use std::path::PathBuf;

use hyper::http::{HeaderName, HeaderValue, Uri};

use super::TimeSpan;
use super::checks::REQUEST_TIMEOUT;
use super::declare::settings;
use super::structured::Structured;
use super::value::{Setting, Value};

settings! {
    /// Message tracing with OpenTelemetry. See docs/guides/traces.md.
    struct Traces in "traces" {
        /// The collector, by OTLP over HTTP: "http://127.0.0.1:4318". Empty sends nothing.
        endpoint: String = "", check(|url| endpoint(url));
        /// Further headers of requests, such as { authorization = "Bearer …" }.
        headers: Structured<BTreeMap<String, String>> = {}, check(|all| headers(&all.0));
        /// The trusted CAs for https (PEM), instead of the system's.
        ca_file: PathBuf = "";
        /// How long a request may take.
        timeout: TimeSpan = "10s", range(REQUEST_TIMEOUT);
        /// The sampling ratio for messages without a trace context. Messages with one are traced if
        /// it is sampled.
        share: Share = 0.0, accepts("0.0 to 1.0");
    }
}

/// A part of the whole, from 0 to 1.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Share(pub(crate) f64);

impl Setting for Share {
    fn read(value: &Value) -> Result<Self, String> {
        let share = match value {
            Value::Fraction(share) => Some(*share),
            Value::Integer(whole @ (0 | 1)) => Some(*whole as f64),
            Value::Given(text) => text.trim().parse().ok(),
            _ => None,
        };
        let share = share.filter(|share| (0.0..=1.0).contains(share));
        share.map(Self).ok_or_else(|| "must be a fraction from 0.0 to 1.0".to_owned())
    }
}

/// Checks the URL of a collector.
fn endpoint(url: &str) -> Result<(), String> {
    let form = "must be empty or a URL like \"http://127.0.0.1:4318/v1/traces\"";
    if url.is_empty() {
        return Ok(());
    }
    let parsed = url.parse::<Uri>().map_err(|error| format!("{form}: {error}"))?;
    let host = parsed.host().filter(|host| !host.is_empty());
    match (parsed.scheme_str(), host) {
        (Some("http" | "https"), Some(_)) if url.contains('@') => {
            Err("must not contain a password; use traces.headers".to_owned())
        }
        (Some("http" | "https"), Some(_)) => Ok(()),
        _ => Err(form.to_owned()),
    }
}

/// Checks that `headers` can be sent.
fn headers(headers: &BTreeMap<String, String>) -> Result<(), String> {
    for (name, value) in headers {
        if HeaderName::from_bytes(name.as_bytes()).is_err() {
            return Err(format!("`{name}` is not a valid header name"));
        }
        // The value may be a secret.
        if HeaderValue::from_bytes(value.as_bytes()).is_err() {
            return Err(format!(
                "the value of `{name}` contains characters that are not allowed in a header"
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn share_is_a_fraction() {
        assert_eq!(Share::read(&Value::Fraction(0.25)), Ok(Share(0.25)));
        assert_eq!(Share::read(&Value::Integer(1)), Ok(Share(1.0)));
        assert_eq!(Share::read(&Value::Given("0.01".to_owned())), Ok(Share(0.01)));
        for bad in [Value::Fraction(1.5), Value::Integer(2), Value::Given("NaN".to_owned())] {
            assert!(Share::read(&bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn endpoint_is_a_url_without_a_password() {
        for good in ["", "http://127.0.0.1:4318", "https://otel.example/v1/traces"] {
            assert_eq!(endpoint(good), Ok(()), "{good}");
        }
        for bad in ["127.0.0.1:4318", "grpc://a:4317", "/v1/traces", "http://"] {
            assert!(endpoint(bad).is_err_and(|why| why.contains("4318/v1/traces")), "{bad}");
        }
        assert!(endpoint("http://a:b@c/").is_err_and(|why| why.contains("traces.headers")));
    }

    #[test]
    fn headers_cannot_be_split() {
        let one = |name: &str, value: &str| BTreeMap::from([(name.to_owned(), value.to_owned())]);
        assert_eq!(headers(&one("authorization", "Bearer x")), Ok(()));
        assert!(headers(&one("a b", "x")).is_err());
        let refused = headers(&one("a", "secret\r\nb: c")).expect_err("refused");
        assert!(!refused.contains("secret"), "{refused}");
    }
}
