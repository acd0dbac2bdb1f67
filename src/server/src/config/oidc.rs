//! `[auth.oidc]`: single sign-on to the console.

use std::collections::BTreeMap;
use std::path::PathBuf;

use isthmus_auth::single_sign_on::LoginPage;
use isthmus_ldap::Secret;
use isthmus_oauth2::{Scopes, oidc};

use super::TimeSpan;
use super::backends::{OAuth2, Password, path, text};
use super::structured::Structured;

/// `[auth.oidc]`; an empty text or path means that it is not set. [`oidc::Config`] and [`LoginPage`]
/// describe the fields.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Oidc {
    pub(super) issuer: String,
    pub(super) client_id: String,
    pub(super) client_secret: Password,
    pub(super) client_secret_file: PathBuf,
    pub(super) scopes: Vec<String>,
    pub(super) username_claims: Vec<String>,
    pub(super) groups_claims: Vec<String>,
    pub(super) groups: Structured<BTreeMap<String, Scopes>>,
    pub(super) userinfo: bool,
    pub(super) ca_file: PathBuf,
    pub(super) timeout: TimeSpan,
    pub(super) provider_name: String,
    pub(super) password_login: bool,
    pub(super) logout_url: String,
}

impl Default for Oidc {
    fn default() -> Self {
        let list = |words: &str| words.split(' ').map(str::to_owned).collect();
        Self {
            issuer: String::new(),
            client_id: String::new(),
            client_secret: Password(Secret::new("")),
            client_secret_file: PathBuf::new(),
            scopes: list("openid profile email"),
            username_claims: list("preferred_username email"),
            groups_claims: list("groups"),
            groups: Structured(BTreeMap::new()),
            userinfo: true,
            ca_file: PathBuf::new(),
            timeout: TimeSpan::secs(5),
            provider_name: "single sign-on".to_owned(),
            password_login: true,
            logout_url: String::new(),
        }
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
