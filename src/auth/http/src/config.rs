//! The configuration.

use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use hyper::Uri;

/// How parameters are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    /// In the query.
    Get,
    /// In the body, as a form.
    Post,
}

impl FromStr for Method {
    type Err = ();

    fn from_str(text: &str) -> Result<Method, ()> {
        match text {
            "get" => Ok(Method::Get),
            "post" => Ok(Method::Post),
            _ => Err(()),
        }
    }
}

/// Where the service is, and how it is asked.
#[derive(Clone, Debug)]
pub struct Config {
    /// How parameters are sent.
    pub method: Method,
    /// The URL for logins.
    pub user_path: String,
    /// The URL for access to virtual hosts.
    pub vhost_path: String,
    /// The URL for permissions on queues and exchanges.
    pub resource_path: String,
    /// The URL for routing keys of topic exchanges; without it all are allowed.
    pub topic_path: Option<String>,
    /// The trusted CAs (PEM), instead of the system's.
    pub ca_file: Option<PathBuf>,
    /// The broker's client certificate (PEM).
    pub certificate: Option<PathBuf>,
    /// Its key (PEM).
    pub key: Option<PathBuf>,
    /// The time limit for connecting.
    pub connection_timeout: Duration,
    /// The time limit for a request, including waiting and connecting.
    pub request_timeout: Duration,
}

/// Why a configuration is invalid.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The setting of this name is no URL. The value is left out, as it may contain a password.
    #[error("{0} must be a URL like https://HOST[:PORT]/PATH")]
    Url(&'static str),
    /// Only one of the certificate and its key is set.
    #[error("set both certificate and key, or neither")]
    Identity,
    /// A certificate or key cannot be read.
    #[error(transparent)]
    Tls(#[from] isthmus_outbound::Error),
}

impl Config {
    /// Checks the settings, without reading files.
    ///
    /// # Errors
    /// The first mistake.
    pub fn validate(&self) -> Result<(), ConfigError> {
        for (name, url) in [
            ("user_path", Some(&self.user_path)),
            ("vhost_path", Some(&self.vhost_path)),
            ("resource_path", Some(&self.resource_path)),
            ("topic_path", self.topic_path.as_ref()),
        ] {
            if url.is_some_and(|url| !is_url(url)) {
                return Err(ConfigError::Url(name));
            }
        }
        if self.certificate.is_some() != self.key.is_some() {
            return Err(ConfigError::Identity);
        }
        Ok(())
    }
}

fn is_url(text: &str) -> bool {
    let is_http = |uri: Uri| matches!(uri.scheme_str(), Some("http" | "https"));
    // Parameters after a fragment would not be sent.
    !text.contains('#') && url::Url::parse(text).is_ok() && text.parse().is_ok_and(is_http)
}
