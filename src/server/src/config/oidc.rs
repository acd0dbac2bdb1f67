//! `[auth.oidc]`: single sign-on to the console.

use std::collections::BTreeMap;
use std::path::PathBuf;

use isthmus_auth::single_sign_on::LoginPage;
use isthmus_oauth2::{Scopes, oidc};

use super::TimeSpan;
use super::backends::{OAuth2, Password, path, text};
use super::checks::REQUEST_TIMEOUT;
use super::declare::settings;
use super::structured::Structured;

settings! {
    /// Single sign-on to the console by OpenID Connect; on if issuer is set. Register the console's
    /// URL as the redirect URI. See docs/guides/single-sign-on.md.
    struct Oidc in "auth.oidc" {
        /// The provider's issuer URL, exactly as in its tokens.
        issuer: String = "";
        /// The console's client ID at the provider.
        client_id: String = "";
        /// The secret of a confidential client. A public client has none.
        client_secret: Password = "";
        /// A file with that secret, instead of client_secret.
        client_secret_file: PathBuf = "";
        /// The scopes to request. Some providers issue a refresh token only for "offline_access".
        scopes: Vec<String> = ["openid", "profile", "email"];
        /// Claims with the user name, tried before "sub". The name in the broker is "oidc:NAME".
        username_claims: Vec<String> = ["preferred_username", "email"];
        /// Claims with groups or roles: names, or paths such as "realm_access.roles".
        groups_claims: Vec<String> = ["groups"];
        /// The tags and permissions of each group:
        /// { admins = "tag:administrator configure:*/* write:*/*/* read:*/*/*" }.
        groups: Structured<BTreeMap<String, Scopes>> = {};
        /// Whether claims are also read from the UserInfo endpoint.
        userinfo: bool = true;
        /// The CAs trusted for the provider (PEM), instead of those of [outgoing].
        ca_file: PathBuf = "";
        /// How long a request to the provider may take.
        timeout: TimeSpan = "5s", range(REQUEST_TIMEOUT);
        /// The button says "Continue with" and this name.
        provider_name: String = "single sign-on";
        /// false turns the console's password login off. The API and the CLI still accept
        /// passwords.
        password_login: bool = true;
        /// Where the browser goes after logging out, to end the session at the provider, too.
        logout_url: String = "";
    }
}

impl Oidc {
    /// The settings of the client; `None` without single sign-on.
    pub(crate) fn config(&self, tokens: &OAuth2) -> Option<oidc::Config> {
        Some(oidc::Config {
            issuer: text(&self.issuer)?,
            client_id: self.client_id.clone(),
            client_secret: text(self.client_secret.0.reveal()),
            client_secret_file: path(&self.client_secret_file),
            scopes: self.scopes.clone(),
            username_claims: self.username_claims.clone(),
            groups_claims: self.groups_claims.clone(),
            groups: self.groups.0.clone(),
            userinfo: self.userinfo,
            access_tokens: (!tokens.resource_server_id.is_empty()).then(|| tokens.config()),
            ca_file: path(&self.ca_file),
            network: Default::default(),
            timeout: self.timeout.0,
        })
    }

    /// What the login page shows.
    pub(crate) fn page(&self) -> LoginPage {
        LoginPage {
            provider_name: self.provider_name.clone(),
            has_password_login: self.password_login,
            logout_url: text(&self.logout_url),
        }
    }

    /// A contradiction between settings, with the key that it is reported for.
    pub(super) fn check(&self, tokens: &OAuth2) -> Option<(String, String)> {
        let (key, reason) = match self.config(tokens) {
            None if *self == Oidc::default() => return None,
            None => ("issuer", "must be set, or the rest of [auth.oidc] has no effect".to_owned()),
            Some(_) if !self.logout_url.is_empty() && oidc::web_url(&self.logout_url).is_none() => {
                ("logout_url", "must be an https:// or http:// URL".to_owned())
            }
            Some(config) => config.validate().err().map(|error| (error.key, error.reason))?,
        };
        Some((format!("auth.oidc.{key}"), reason))
    }
}
