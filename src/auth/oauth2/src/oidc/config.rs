//! The configuration of single sign-on.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use isthmus_outbound::Network;
use url::Url;

use crate::config::Scopes;
use crate::grant;

/// The provider, this broker's registration there, and what users may do.
#[derive(Clone, Default)]
pub struct Config {
    /// The provider's issuer URL, exactly as in its tokens.
    pub issuer: String,
    /// The broker's client id.
    pub client_id: String,
    /// The secret of a confidential client.
    pub client_secret: Option<String>,
    /// A file with that secret.
    pub client_secret_file: Option<PathBuf>,
    /// The scopes to request besides `openid`.
    pub scopes: Vec<String>,
    /// Claims with the user name, tried in order before `sub`.
    pub username_claims: Vec<String>,
    /// Claims with groups or roles: names, or paths such as `realm_access.roles`.
    pub groups_claims: Vec<String>,
    /// The tags and permissions of each group, as scopes without a prefix.
    pub groups: BTreeMap<String, Scopes>,
    /// Whether claims are also read from the UserInfo endpoint.
    pub userinfo: bool,
    /// The rules for scopes in access tokens; without them only `groups` grants anything.
    pub access_tokens: Option<crate::Config>,
    /// The CAs trusted for the provider, in place of those of `network`.
    pub ca_file: Option<PathBuf>,
    /// The proxy and the CAs.
    pub network: Network,
    /// The time limit of a request to the provider.
    pub timeout: Duration,
}

/// An invalid setting.
#[derive(Debug, thiserror::Error)]
#[error("{key}: {reason}")]
pub struct ConfigError {
    /// The name of the setting.
    pub key: &'static str,
    /// What is wrong with it.
    pub reason: String,
}

pub(super) fn invalid(key: &'static str, reason: impl Into<String>) -> ConfigError {
    ConfigError { key, reason: reason.into() }
}

/// `text`, if it is an `http` or `https` URL without a fragment.
pub fn web_url(text: &str) -> Option<Url> {
    let url = Url::parse(text).ok()?;
    (matches!(url.scheme(), "http" | "https") && url.fragment().is_none()).then_some(url)
}

impl Config {
    /// Checks the settings, without reading files.
    ///
    /// # Errors
    /// The first mistake.
    pub fn validate(&self) -> Result<(), ConfigError> {
        if web_url(&self.issuer).is_none_or(|url| url.query().is_some()) {
            return Err(invalid("issuer", "must be an https:// or http:// URL without a query"));
        }
        if self.issuer.contains("/.well-known/") {
            return Err(invalid("issuer", "must be the issuer URL, without /.well-known/…"));
        }
        if self.client_id.is_empty() {
            return Err(invalid("client_id", "must be set for single sign-on"));
        }
        if self.client_secret.is_some() && self.client_secret_file.is_some() {
            return Err(invalid("client_secret_file", "set this or client_secret, not both"));
        }
        if self.groups.is_empty() && self.access_tokens.is_none() {
            let reason = "is empty, so nobody could log in; map a group, such as \
                          { admins = \"tag:administrator\" }, or set auth.oauth2.resource_server_id";
            return Err(invalid("groups", reason));
        }
        for (group, scopes) in &self.groups {
            if let Some(scope) = scopes.each().into_iter().find(|scope| !grant::is_scope(scope)) {
                let reason = format!(
                    "`{scope}` of the group `{group}` is neither a tag, like tag:monitoring, nor a \
                     permission, like read:VHOST/NAME"
                );
                return Err(invalid("groups", reason));
            }
        }
        Ok(())
    }

    /// Whether secrets and tokens would cross the network unencrypted.
    pub fn is_unencrypted(&self) -> bool {
        web_url(&self.issuer).is_some_and(|url| {
            let is_loopback = match url.host() {
                Some(url::Host::Ipv4(address)) => address.is_loopback(),
                Some(url::Host::Ipv6(address)) => address.is_loopback(),
                _ => url.host_str() == Some("localhost"),
            };
            url.scheme() == "http" && !is_loopback
        })
    }

    /// The client secret; `None` for a public client.
    pub(super) fn read_secret(&self) -> Result<Option<String>, ConfigError> {
        let Some(path) = &self.client_secret_file else { return Ok(self.client_secret.clone()) };
        let failed =
            |why: String| invalid("client_secret_file", format!("{}: {why}", path.display()));
        let text = isthmus_text::read_secret(path).map_err(|error| failed(error.to_string()))?;
        match text.trim() {
            "" => Err(failed("the file is empty".to_owned())),
            secret => Ok(Some(secret.to_owned())),
        }
    }
}
