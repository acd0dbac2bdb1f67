//! `[auth.http]`: the HTTP authentication backend.

use std::path::PathBuf;

use isthmus_auth_http::{Config, ConfigError, Method};

use super::TimeSpan;
use super::backends::{path, text};
use super::checks::REQUEST_TIMEOUT;
use super::declare::settings;
use super::value::{Setting, Value, read_word};

settings! {
    /// An HTTP service that speaks the protocol of RabbitMQ's HTTP backend; used if auth.backends
    /// contains "http". See docs/guides/auth-backends.md.
    struct AuthHttp in "auth.http" {
        /// "post", or "get" for a service that accepts nothing else. With "get", passwords are in
        /// the URL, and so in the service's access log.
        http_method: Method = "post";
        /// The URL for logins.
        user_path: String = "";
        /// The URL for virtual hosts.
        vhost_path: String = "";
        /// The URL for queues and exchanges.
        resource_path: String = "";
        /// The URL for routing keys of topic exchanges; empty allows all.
        topic_path: String = "";
        /// The trusted CAs for https:// URLs (PEM), instead of the system's.
        ca_file: PathBuf = "";
        /// A client certificate for the service (PEM).
        certificate: PathBuf = "";
        /// Its private key (PEM).
        key: PathBuf = "";
        /// How long connecting may take.
        connection_timeout: TimeSpan = "5s", range(REQUEST_TIMEOUT);
        /// How long a whole request may take.
        request_timeout: TimeSpan = "5s", range(REQUEST_TIMEOUT);
        /// How long a connection caches permissions; "0s" turns caching off.
        cache: TimeSpan = "30s", range("0s"..="1d");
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
