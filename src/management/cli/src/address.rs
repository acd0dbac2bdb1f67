//! Where the management API is, and how to connect to it.

use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use hyper::Request;
use isthmus_contract::Secret;
use percent_encoding::percent_decode_str;

use crate::Host;
use crate::api_client::{TlsFiles, http_client};

/// How long one of several nodes may take to say whether it is ready.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The URLs of a list.
pub(super) fn urls(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|url| !url.is_empty())
}

/// Selects the broker, for every command.
#[derive(Debug, Args)]
pub struct Address {
    /// The URL of the broker's management API, or those of several nodes with commas between; by
    /// default the address in the configuration
    #[arg(long, value_name = "URL", env = "ISTHMUS_URL", hide_env_values = true, global = true)]
    pub(super) url: Option<ApiUrl>,
    /// For https: the CA of the broker's certificate, in PEM; by default the system's CAs
    #[arg(long, value_name = "FILE", env = "ISTHMUS_CA", global = true)]
    ca: Option<PathBuf>,
    /// For https: a client certificate in PEM, if the listener requires one
    #[arg(long, value_name = "FILE", global = true)]
    client_cert: Option<PathBuf>,
    /// The private key of --client-cert, unless it is in the same file
    #[arg(long, value_name = "FILE", global = true)]
    client_key: Option<PathBuf>,
}

impl Address {
    /// The URL of the management API, without credentials; `None` if none is given and
    /// `listeners.http` is off.
    pub fn url(&self, host: &dyn Host) -> Option<String> {
        self.url.as_ref().map(|url| self.choose(&url.base)).or_else(|| host.local_url())
    }

    /// Whether it names several nodes.
    pub(super) fn is_list(&self) -> bool {
        self.url.as_ref().is_some_and(|url| urls(&url.base).count() > 1)
    }

    /// The first node that is ready, or else the first that responds.
    fn choose(&self, list: &str) -> String {
        let mut fallback = None;
        for url in urls(list).filter(|_| self.is_list()) {
            // An invalid URL is chosen, so that the command reports it.
            let Ok(client) = http_client(url, self.tls_files()) else { return url.to_owned() };
            let probe = Request::get(format!("{}/health/ready", url.trim_end_matches('/')))
                .body(Bytes::new());
            let Ok(probe) = probe else { return url.to_owned() };
            match client.send(probe, Some(PROBE_TIMEOUT)) {
                Ok(response) if response.status().is_success() => return url.to_owned(),
                Ok(_) => fallback = fallback.or(Some(url)),
                Err(_) => {}
            }
        }
        fallback.or_else(|| urls(list).next()).unwrap_or_default().to_owned()
    }

    /// The files for https.
    pub fn tls_files(&self) -> TlsFiles<'_> {
        TlsFiles {
            ca: self.ca.as_deref(),
            certificate: self.client_cert.as_deref(),
            key: self.client_key.as_deref(),
        }
    }
}

/// A URL whose credentials are kept apart, so that no message shows them.
#[derive(Clone, Debug)]
pub(super) struct ApiUrl {
    pub(super) base: String,
    pub(super) user: Option<String>,
    pub(super) password: Option<Secret>,
}

/// It never fails, because clap would print the whole value.
impl FromStr for ApiUrl {
    type Err = !;

    fn from_str(url: &str) -> Result<ApiUrl, !> {
        let (scheme, rest) = url.split_at(url.find("://").map_or(0, |at| at + "://".len()));
        // An `@` behind a valid host belongs to the path. Otherwise it ends a password, in which
        // people leave `/`, `?` and `#` unescaped.
        let authority = rest.split('/').next().unwrap_or_default();
        let port = authority.rsplit(']').next().and_then(|host| host.split_once(':'));
        let is_host =
            !authority.contains('@') && port.is_none_or(|(_, port)| port.parse::<u16>().is_ok());
        let Some((credentials, rest)) = rest.rsplit_once('@').filter(|_| !is_host) else {
            return Ok(ApiUrl { base: url.to_owned(), user: None, password: None });
        };
        let mut parts = credentials
            .splitn(2, ':')
            .map(|part| percent_decode_str(part).decode_utf8_lossy().into_owned());
        let (user, password) = (parts.next(), parts.next().map(Secret));
        Ok(ApiUrl { base: format!("{scheme}{rest}"), user, password })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_taken_out_of_urls() {
        for (url, base, user, password) in [
            ("http://[::1]:15672/a@b", "http://[::1]:15672/a@b", None, None),
            ("https://ops@host", "https://host", Some("ops"), None),
            ("http://a%40b:c%2F:d@[::1]:1/x", "http://[::1]:1/x", Some("a@b"), Some("c/:d")),
            ("http://ops:p/#@w@host", "http://host", Some("ops"), Some("p/#@w")),
            ("ops:hush@host", "host", Some("ops"), Some("hush")),
        ] {
            let Ok(parsed) = url.parse::<ApiUrl>();
            let secret = parsed.password.as_ref().map(|password| &*password.0);
            assert_eq!((&*parsed.base, parsed.user.as_deref(), secret), (base, user, password));
        }
    }
}
