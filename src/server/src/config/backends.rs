//! `auth.backends`, `[auth.oauth2]` and `[auth.ldap]`: what verifies logins.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::str::FromStr;

use isthmus_ldap::{Bind, Query, Secret, ServiceAccount};
use isthmus_oauth2::{Algorithm, Scopes};

use super::TimeSpan;
use super::keys::nearest;
use super::structured::Structured;
use super::value::{Setting, Value, read_word};

/// An authentication backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Backend {
    /// The broker's own users.
    Internal,
    /// OAuth 2.0 access tokens.
    OAuth2,
    /// An LDAP directory.
    Ldap,
    /// An HTTP service.
    Http,
}

const BACKENDS: [(&str, Backend); 4] = [
    ("internal", Backend::Internal),
    ("oauth2", Backend::OAuth2),
    ("ldap", Backend::Ldap),
    ("http", Backend::Http),
];

/// The backends, in the order in which a login tries them.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Backends(pub(crate) Vec<Backend>);

impl Default for Backends {
    fn default() -> Self {
        Self(vec![Backend::Internal])
    }
}

impl Setting for Backends {
    fn read(value: &Value) -> Result<Self, String> {
        let mut backends = Vec::new();
        for name in Vec::<String>::read(value)? {
            let Some((_, backend)) = BACKENDS.iter().find(|(known, _)| *known == name) else {
                let names = BACKENDS.iter().map(|(name, _)| *name);
                return Err(match nearest(&name, names) {
                    Some(nearest) => format!("unknown backend `{name}`; did you mean `{nearest}`?"),
                    None => {
                        format!(
                            "unknown backend `{name}`; expected one of: internal, oauth2, ldap \
                             and http"
                        )
                    }
                });
            };
            if backends.contains(backend) {
                return Err(format!("names `{name}` twice"));
            }
            backends.push(*backend);
        }
        if backends.is_empty() {
            return Err("must list at least one backend, or no user could log in".to_owned());
        }
        Ok(Self(backends))
    }
}

/// What [`OAuth2::scope_prefix`] may contain.
const ID: &str = "{resource_server_id}";

/// `[auth.oauth2]`; an empty text or path means that it is not set.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct OAuth2 {
    /// The broker's name in the audience of tokens.
    pub(crate) resource_server_id: String,
    /// The type of permissions for this broker in `authorization_details`.
    pub(crate) resource_server_type: String,
    /// Whether the audience is verified.
    pub(crate) verify_aud: bool,
    /// The required issuer.
    pub(crate) issuer: String,
    /// A file with the provider's keys (JWKS).
    pub(crate) jwks_file: PathBuf,
    /// The URL of the provider's keys.
    pub(crate) jwks_url: String,
    /// The trusted authorities for the URL.
    pub(crate) ca_file: PathBuf,
    /// How long a request for keys may take.
    pub(crate) timeout: TimeSpan,
    /// The interval at which keys are requested.
    pub(crate) refresh_interval: TimeSpan,
    /// The least time between two requests.
    pub(crate) min_refresh_interval: TimeSpan,
    /// The id of the key for tokens without one.
    pub(crate) default_key: String,
    /// The accepted signature algorithms.
    pub(crate) algorithms: Algorithms,
    /// The tolerated difference of clocks.
    pub(crate) leeway: TimeSpan,
    /// Claims with the user's name, which come before `sub` and `client_id`.
    pub(crate) preferred_username_claims: Vec<String>,
    /// Further claims with scopes.
    pub(crate) additional_scopes_key: String,
    /// The prefix of scopes for this broker.
    pub(crate) scope_prefix: String,
    /// Scopes by the aliases that the provider uses for them.
    pub(crate) scope_aliases: Structured<BTreeMap<String, Scopes>>,
}

impl Default for OAuth2 {
    fn default() -> Self {
        let defaults = isthmus_oauth2::Config::default();
        Self {
            resource_server_id: String::new(),
            resource_server_type: String::new(),
            verify_aud: defaults.verify_aud,
            issuer: String::new(),
            jwks_file: PathBuf::new(),
            jwks_url: String::new(),
            ca_file: PathBuf::new(),
            timeout: TimeSpan::secs(5),
            refresh_interval: TimeSpan::secs(3600),
            min_refresh_interval: TimeSpan::secs(10),
            default_key: String::new(),
            algorithms: Algorithms(defaults.algorithms),
            leeway: TimeSpan::secs(0),
            preferred_username_claims: Vec::new(),
            additional_scopes_key: String::new(),
            scope_prefix: format!("{ID}."),
            scope_aliases: Structured(BTreeMap::new()),
        }
    }
}

impl OAuth2 {
    /// The settings of the verifier.
    pub(crate) fn config(&self) -> isthmus_oauth2::Config {
        isthmus_oauth2::Config {
            resource_server_id: text(&self.resource_server_id),
            resource_server_type: text(&self.resource_server_type),
            verify_aud: self.verify_aud,
            issuer: text(&self.issuer),
            jwks_file: path(&self.jwks_file),
            jwks_url: text(&self.jwks_url),
            ca_file: path(&self.ca_file),
            network: Default::default(),
            timeout_ms: millis(self.timeout),
            refresh_seconds: self.refresh_interval.0.as_secs(),
            min_refresh_seconds: self.min_refresh_interval.0.as_secs(),
            default_key: text(&self.default_key),
            algorithms: self.algorithms.0.clone(),
            leeway_seconds: self.leeway.0.as_secs(),
            preferred_username_claims: self.preferred_username_claims.clone(),
            additional_scopes_key: text(&self.additional_scopes_key),
            scope_prefix: Some(self.scope_prefix.replace(ID, &self.resource_server_id)),
            scope_aliases: self.scope_aliases.0.clone(),
        }
    }

    /// A contradiction between settings, with the key that it is reported for.
    pub(super) fn check(&self) -> Option<(&'static str, String)> {
        use isthmus_oauth2::ConfigError;
        let error = self.config().validate().err()?;
        let key = match error {
            ConfigError::NoResourceServer => "auth.oauth2.resource_server_id",
            ConfigError::NoAlgorithm | ConfigError::SecretAtUrl => "auth.oauth2.algorithms",
            ConfigError::Url(_) => "auth.oauth2.jwks_url",
            ConfigError::KeySource | ConfigError::Keys(_) => "auth.oauth2.jwks_file",
        };
        Some((key, error.to_string()))
    }
}

/// Signature algorithms.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Algorithms(pub(crate) Vec<Algorithm>);

impl Setting for Algorithms {
    fn read(value: &Value) -> Result<Self, String> {
        let names = Vec::<String>::read(value)?;
        let names = Value::List(names.into_iter().map(Value::Text).collect());
        Structured::read(&names).map(|algorithms| Self(algorithms.0))
    }
}

/// `[auth.ldap]`; an empty text or path means that it is not set.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Ldap {
    /// The servers, tried in this order.
    pub(crate) servers: Vec<String>,
    /// Whether connections are upgraded to TLS (StartTLS).
    pub(crate) starttls: bool,
    /// The trusted authorities for servers.
    pub(crate) ca_file: PathBuf,
    /// How long a login or a search may take.
    pub(crate) timeout: TimeSpan,
    /// The pattern of users' distinguished names.
    pub(crate) user_dn_pattern: String,
    /// The attribute by which users are searched for.
    pub(crate) dn_lookup_attribute: String,
    /// The base of that search.
    pub(crate) dn_lookup_base: String,
    /// The identity that searches for them.
    pub(crate) dn_lookup_bind: BindAs,
    /// The identity for all other queries.
    pub(crate) other_bind: BindAs,
    /// The broker's own account in the directory.
    pub(crate) account_dn: String,
    /// Its password.
    pub(crate) account_password: Password,
    /// The base of searches for nested groups.
    pub(crate) group_lookup_base: String,
    /// The queries for a user's tags.
    pub(crate) tag_queries: Structured<BTreeMap<String, Query>>,
    /// The query for access to a virtual host.
    pub(crate) vhost_access_query: Structured<Query>,
    /// The query for a permission on a queue or an exchange.
    pub(crate) resource_access_query: Structured<Query>,
    /// The query for a permission on an exchange with a routing key.
    pub(crate) topic_access_query: Structured<Query>,
    /// How long answers are cached.
    pub(crate) cache: TimeSpan,
}

impl Default for Ldap {
    fn default() -> Self {
        let isthmus_ldap::Config {
            user_dn_pattern,
            vhost_access_query,
            resource_access_query,
            topic_access_query,
            ..
        } = isthmus_ldap::Config::default();
        Self {
            servers: Vec::new(),
            starttls: false,
            ca_file: PathBuf::new(),
            timeout: TimeSpan::secs(5),
            user_dn_pattern,
            dn_lookup_attribute: String::new(),
            dn_lookup_base: String::new(),
            dn_lookup_bind: BindAs::AsUser,
            other_bind: BindAs::AsUser,
            account_dn: String::new(),
            account_password: Password(Secret::new("")),
            group_lookup_base: String::new(),
            tag_queries: Structured(BTreeMap::new()),
            vhost_access_query: Structured(vhost_access_query),
            resource_access_query: Structured(resource_access_query),
            topic_access_query: Structured(topic_access_query),
            cache: TimeSpan::secs(30),
        }
    }
}

impl Ldap {
    /// The settings of the LDAP client.
    pub(crate) fn config(&self) -> isthmus_ldap::Config {
        isthmus_ldap::Config {
            servers: self.servers.clone(),
            starttls: self.starttls,
            ca_file: path(&self.ca_file),
            timeout_ms: millis(self.timeout),
            user_dn_pattern: self.user_dn_pattern.clone(),
            dn_lookup_attribute: text(&self.dn_lookup_attribute),
            dn_lookup_base: text(&self.dn_lookup_base),
            dn_lookup_bind: self.bind(self.dn_lookup_bind),
            other_bind: self.bind(self.other_bind),
            group_lookup_base: text(&self.group_lookup_base),
            tag_queries: self.tag_queries.0.clone(),
            vhost_access_query: self.vhost_access_query.0.clone(),
            resource_access_query: self.resource_access_query.0.clone(),
            topic_access_query: self.topic_access_query.0.clone(),
            cache_seconds: self.cache.0.as_secs(),
        }
    }

    fn bind(&self, bind: BindAs) -> Bind {
        match bind {
            BindAs::AsUser => Bind::AsUser,
            BindAs::Anonymous => Bind::Anonymous,
            BindAs::Account => Bind::Account(ServiceAccount {
                dn: self.account_dn.clone(),
                password: self.account_password.0.clone(),
            }),
        }
    }

    /// A contradiction between settings, with the key that it is reported for.
    pub(super) fn check(&self) -> Option<(&'static str, String)> {
        use isthmus_ldap::ConfigError;
        let needs_account = [self.dn_lookup_bind, self.other_bind].contains(&BindAs::Account);
        if needs_account && self.account_dn.is_empty() {
            let message = "must be set, as a bind is \"account\"".to_owned();
            return Some(("auth.ldap.account_dn", message));
        }
        let error = self.config().validate().err()?;
        let key = match error {
            ConfigError::NoServer | ConfigError::Server(_) => "auth.ldap.servers",
            ConfigError::StartTls(_) => "auth.ldap.starttls",
            ConfigError::Lookup => "auth.ldap.dn_lookup_attribute",
            ConfigError::UserDnPattern => "auth.ldap.user_dn_pattern",
            ConfigError::GroupBase => "auth.ldap.group_lookup_base",
            ConfigError::EmptyPassword(_) => "auth.ldap.account_password",
            ConfigError::CaFile { .. } | ConfigError::Tls(_) => "auth.ldap.ca_file",
            ConfigError::Attribute(_) | ConfigError::Placeholder(_) | ConfigError::Regex { .. } => {
                "auth.ldap"
            }
        };
        Some((key, error.to_string()))
    }
}

/// The identity of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BindAs {
    /// The user who logs in.
    AsUser,
    /// Anonymous.
    Anonymous,
    /// The broker's own account.
    Account,
}

impl FromStr for BindAs {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text {
            "as_user" => Ok(Self::AsUser),
            "anonymous" => Ok(Self::Anonymous),
            "account" => Ok(Self::Account),
            _ => Err(()),
        }
    }
}

impl Setting for BindAs {
    fn read(value: &Value) -> Result<Self, String> {
        read_word(value, "\"as_user\", \"anonymous\" or \"account\"")
    }
}

/// A password, which is never logged.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Password(pub(crate) Secret);

impl Setting for Password {
    fn read(value: &Value) -> Result<Self, String> {
        String::read(value).map(|text| Self(Secret::new(text)))
    }
}

pub(super) fn text(text: &str) -> Option<String> {
    Some(text).filter(|text| !text.is_empty()).map(str::to_owned)
}

pub(super) fn path(path: &PathBuf) -> Option<PathBuf> {
    Some(path).filter(|path| !path.as_os_str().is_empty()).cloned()
}

fn millis(span: TimeSpan) -> u64 {
    u64::try_from(span.0.as_millis()).unwrap_or(u64::MAX)
}
