//! `[auth.http]`: the HTTP authentication backend.

use std::path::PathBuf;

use isthmus_auth_http::{Config, ConfigError, Method};

use super::TimeSpan;
use super::backends::{path, text};
use super::value::{Setting, Value, read_word};

/// `[auth.http]`; an empty text or path means that it is not set.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct AuthHttp {
    /// How parameters are sent.
    pub(crate) http_method: Method,
    /// The URL for logins.
    pub(crate) user_path: String,
    /// The URL for access to virtual hosts.
    pub(crate) vhost_path: String,
    /// The URL for permissions on queues and exchanges.
    pub(crate) resource_path: String,
    /// The URL for routing keys of topic exchanges.
    pub(crate) topic_path: String,
    /// The trusted CAs.
    pub(crate) ca_file: PathBuf,
    /// The broker's client certificate.
    pub(crate) certificate: PathBuf,
    /// Its key.
    pub(crate) key: PathBuf,
    /// How long connecting may take.
    pub(crate) connection_timeout: TimeSpan,
    /// How long a request may take.
    pub(crate) request_timeout: TimeSpan,
    /// How long permissions are cached.
    pub(crate) cache: TimeSpan,
}

impl Default for AuthHttp {
    fn default() -> Self {
        Self {
            http_method: Method::Get,
            user_path: String::new(),
            vhost_path: String::new(),
            resource_path: String::new(),
            topic_path: String::new(),
            ca_file: PathBuf::new(),
            certificate: PathBuf::new(),
            key: PathBuf::new(),
            connection_timeout: TimeSpan::secs(5),
            request_timeout: TimeSpan::secs(5),
            cache: TimeSpan::secs(30),
        }
    }
}

impl AuthHttp {
    /// The settings of the service's client.
    pub(crate) fn config(&self) -> Config {
        Config {
            method: self.http_method,
            user_path: self.user_path.clone(),
            vhost_path: self.vhost_path.clone(),
            resource_path: self.resource_path.clone(),
            topic_path: text(&self.topic_path),
            ca_file: path(&self.ca_file),
            certificate: path(&self.certificate),
            key: path(&self.key),
            connection_timeout: self.connection_timeout.0,
            request_timeout: self.request_timeout.0,
        }
    }

    /// A mistake in the settings, with the key that it is reported for.
    pub(super) fn check(&self) -> Option<(&'static str, String)> {
        let error = self.config().validate().err()?;
        let key = match error {
            ConfigError::Url("user_path") => "auth.http.user_path",
            ConfigError::Url("vhost_path") => "auth.http.vhost_path",
            ConfigError::Url("resource_path") => "auth.http.resource_path",
            ConfigError::Url(_) => "auth.http.topic_path",
            ConfigError::Identity | ConfigError::Tls(_) => "auth.http.certificate",
        };
        Some((key, error.to_string()))
    }
}

impl Setting for Method {
    fn read(value: &Value) -> Result<Self, String> {
        read_word(value, "\"get\" or \"post\"")
    }
}
