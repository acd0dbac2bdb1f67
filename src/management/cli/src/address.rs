//! Where the management API is, and how to connect to it.

use std::convert::Infallible;
use std::path::PathBuf;
use std::str::FromStr;

use clap::Args;
use isthmus_contract::Secret;
use percent_encoding::percent_decode_str;

use crate::Host;
use crate::api_client::TlsFiles;

/// Selects the broker, for every command.
#[derive(Debug, Args)]
pub struct Address {
    /// The URL of the broker's management API; by default the address in the configuration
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
        self.url.as_ref().map(|url| url.base.clone()).or_else(|| host.local_url())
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
    type Err = Infallible;

    fn from_str(url: &str) -> Result<ApiUrl, Infallible> {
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
