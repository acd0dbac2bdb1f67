//! Requests to the service, and its responses.

use std::pin::Pin;

use bytes::Bytes;
use hyper::header::CONTENT_TYPE;
use hyper::{Request, StatusCode};
use isthmus_outbound::{Connector, Error, HttpClient, Tls, add_default_headers, within};
use tokio::sync::Semaphore;
use url::form_urlencoded::Serializer;

use crate::{Config, ConfigError, Method};

/// The longest response body.
const RESPONSE_BYTES_MAX: usize = 16 * 1024;

/// Concurrent requests, so that a reconnect storm does not overload the service.
const REQUESTS_MAX: usize = 64;

/// Characters of the service's reason that are logged.
const REASON_CHARS_MAX: usize = 200;

/// What a request asks about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Endpoint {
    /// A login.
    User,
    /// Access to a virtual host.
    Vhost,
    /// A permission on a queue or an exchange.
    Resource,
    /// A permission on a routing key.
    Topic,
}

/// The service's decision.
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    /// With the user's tags, after a login.
    Allow(Vec<String>),
    /// With the service's reason, escaped for the log; empty if it gave none.
    Deny(String),
}

/// The service has not decided. The text contains no parameter of the request.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Unavailable(String);

/// A client of the service.
#[derive(Debug)]
pub struct Service {
    config: Config,
    client: HttpClient,
    requests: Semaphore,
}

impl Service {
    /// Reads the certificate files, which blocks. It connects with the first request.
    ///
    /// # Errors
    /// Invalid settings, and files that cannot be read.
    pub fn new(config: Config) -> Result<Service, ConfigError> {
        config.validate()?;
        let identity = config.certificate.as_deref().zip(config.key.as_deref());
        let tls = Tls::new(config.ca_file.as_deref(), identity)?;
        let connector = Connector::new(tls).with_timeout(config.connection_timeout);
        let client = HttpClient::new(connector, RESPONSE_BYTES_MAX);
        Ok(Service { config, client, requests: Semaphore::new(REQUESTS_MAX) })
    }

    /// Whether the service decides about routing keys.
    pub fn checks_topics(&self) -> bool {
        self.config.topic_path.is_some()
    }

    /// Asks the service. The caller must refuse access if it does not decide.
    pub fn ask<'a>(
        &'a self,
        endpoint: Endpoint,
        parameters: &[(&str, &str)],
    ) -> Pin<Box<dyn Future<Output = Result<Verdict, Unavailable>> + Send + 'a>> {
        let form = Serializer::new(String::new()).extend_pairs(parameters).finish();
        Box::pin(async move {
            let response = within(self.config.request_timeout, async {
                let _permit = self.requests.acquire().await;
                match self.send(endpoint, &form).await {
                    // The service may have closed an idle connection, and asking twice is harmless.
                    Err(Error::Broken(_)) => self.send(endpoint, &form).await,
                    response => response,
                }
            });
            let (status, body) = response.await.map_err(|error| Unavailable(error.to_string()))?;
            verdict(endpoint, status, &String::from_utf8_lossy(&body))
        })
    }

    async fn send(&self, endpoint: Endpoint, form: &str) -> Result<(StatusCode, Bytes), Error> {
        let url = match endpoint {
            Endpoint::User => &self.config.user_path,
            Endpoint::Vhost => &self.config.vhost_path,
            Endpoint::Resource => &self.config.resource_path,
            Endpoint::Topic => self.config.topic_path.as_deref().unwrap_or_default(),
        };
        let request = match self.config.method {
            Method::Get => {
                let separator = if url.contains('?') { '&' } else { '?' };
                Request::get(format!("{url}{separator}{form}")).body(Bytes::new())
            }
            Method::Post => Request::post(url)
                .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
                .body(Bytes::copy_from_slice(form.as_bytes())),
        };
        let mut request = request.map_err(|error| Error::Invalid(error.to_string()))?;
        add_default_headers(&mut request);
        let (head, body) = self.client.open(request).await?.into_parts();
        Ok((head.status, body.read_all().await?))
    }
}

fn verdict(endpoint: Endpoint, status: StatusCode, body: &str) -> Result<Verdict, Unavailable> {
    match status.as_u16() {
        200 | 201 => {}
        // Some services refuse this way. Their clients must not be told to retry.
        400 | 401 | 403 => return Ok(Verdict::Deny(format!("HTTP status {status}"))),
        405 => {
            let why = format!("the service responded with HTTP status {status}");
            return Err(Unavailable(format!("{why}; check auth.http.http_method")));
        }
        _ => return Err(Unavailable(format!("the service responded with HTTP status {status}"))),
    }
    let (word, rest) = body.trim().split_once(char::is_whitespace).unwrap_or((body.trim(), ""));
    if word.eq_ignore_ascii_case("deny") {
        let reason = rest.chars().take(REASON_CHARS_MAX).flat_map(char::escape_debug);
        Ok(Verdict::Deny(reason.collect()))
    } else if word.eq_ignore_ascii_case("allow") && (endpoint == Endpoint::User || rest.is_empty())
    {
        Ok(Verdict::Allow(rest.split_whitespace().map(str::to_lowercase).collect()))
    } else {
        // An error page may quote the request, and with it the password.
        Err(Unavailable("the service's response is neither \"allow\" nor \"deny\"".to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plain_allow_allows() {
        let of = |endpoint, body| verdict(endpoint, StatusCode::OK, body).ok();
        let tags = vec!["management".to_owned(), "monitoring".to_owned()];
        assert_eq!(
            of(Endpoint::User, "Allow management  monitoring\n"),
            Some(Verdict::Allow(tags))
        );
        assert_eq!(of(Endpoint::Vhost, " allow\r\n"), Some(Verdict::Allow(Vec::new())));
        assert_eq!(of(Endpoint::Topic, "deny a\nb"), Some(Verdict::Deny("a\\nb".to_owned())));
        for body in ["", "allowed", "allow nothing", "\"allow\"", "<p>allow</p>"] {
            assert_eq!(of(Endpoint::Resource, body), None, "{body}");
        }
        assert!(verdict(Endpoint::User, StatusCode::FOUND, "allow").is_err());
        let forbidden = verdict(Endpoint::User, StatusCode::FORBIDDEN, "allow");
        assert!(matches!(forbidden, Ok(Verdict::Deny(_))));
    }
}
