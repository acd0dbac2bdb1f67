//! `auth.backends`, `[auth.oauth2]` and `[auth.ldap]`: what verifies logins.

use std::collections::BTreeMap;
use std::iter::zip;
use std::path::PathBuf;
use std::str::FromStr;

use isthmus_ldap::{Bind, Query, Secret, ServiceAccount};
use isthmus_oauth2::{Algorithm, Scopes};

use super::TimeSpan;
use super::checks::REQUEST_TIMEOUT;
use super::declare::settings;
use super::keys::nearest;
use super::structured::{Structured, given};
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

settings! {
    /// Access tokens (JWT) instead of passwords; used if auth.backends contains "oauth2". An empty
    /// string means that a key is not set. See docs/guides/auth-backends.md.
    struct OAuth2 in "auth.oauth2" {
        /// The broker's name in tokens: their audience must contain it.
        resource_server_id: String = "";
        /// false accepts tokens for any audience.
        verify_aud: bool = true;
        /// The required issuer (iss) of tokens; empty for any.
        issuer: String = "";
        /// A file with the provider's public keys (JWKS). It is reloaded when it changes.
        jwks_file: PathBuf = "";
        /// The URL of those keys, instead of a file.
        jwks_url: String = "";
        /// The trusted CAs for the URL (PEM), instead of the system's.
        ca_file: PathBuf = "";
        /// How long a request for keys may take.
        timeout: TimeSpan = "5s", range(REQUEST_TIMEOUT);
        /// The interval at which keys are refreshed.
        refresh_interval: TimeSpan = "1h", range("1s"..="7d");
        /// The minimum interval if a token has an unknown key.
        min_refresh_interval: TimeSpan = "10s", range("1s"..="1h");
        /// The ID of the key for tokens that name none.
        default_key: String = "";
        /// The accepted signature algorithms. "HS256", "HS384" and "HS512" use shared secrets,
        /// which are keys of the type "oct" in jwks_file.
        algorithms: Algorithms =
            ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA"];
        /// The tolerated clock skew.
        leeway: TimeSpan = "0s", range("0s"..="10m");
        /// Claims with the user's name, tried before "sub" and "client_id".
        preferred_username_claims: Vec<String> = [];
        /// Further claims with scopes, separated by spaces. Each is a name, which may have dots,
        /// or a path such as "realm_access.roles".
        additional_scopes_key: String = "";
        /// The type of the permissions for this broker in the claim "authorization_details",
        /// usually "rabbitmq". Empty ignores that claim.
        resource_server_type: String = "";
        /// The prefix of scopes for this broker; others are ignored.
        scope_prefix: String = "{resource_server_id}.";
        /// Maps the provider's scope names to the broker's:
        /// { admin = "isthmus.tag:administrator" }.
        scope_aliases: Structured<BTreeMap<String, Scopes>> = {};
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

settings! {
    /// An LDAP directory; used if auth.backends contains "ldap". For queries see
    /// docs/guides/auth-backends.md.
    struct Ldap in "auth.ldap" {
        /// "ldap://HOST[:PORT]" or "ldaps://HOST[:PORT]", tried in this order.
        servers: Vec<String> = [];
        /// Whether connections to ldap:// servers are upgraded to TLS (StartTLS).
        starttls: bool = false;
        /// The trusted CAs for servers (PEM), instead of the system's.
        ca_file: PathBuf = "";
        /// How long a login or a search may take.
        timeout: TimeSpan = "5s", range(REQUEST_TIMEOUT);
        /// The distinguished name of a user: "uid=${username},ou=people,dc=example,dc=com".
        user_dn_pattern: String = "${username}";
        /// If user names are not part of distinguished names: the attribute to search for users by.
        dn_lookup_attribute: String = "";
        /// The base of this search.
        dn_lookup_base: String = "";
        /// The identity for this search: "as_user", "anonymous" or "account".
        dn_lookup_bind: BindAs = "as_user";
        /// The identity for all other queries, with the same values.
        other_bind: BindAs = "as_user";
        /// The broker's own account ("account").
        account_dn: String = "";
        /// Its password. ISTHMUS__AUTH__LDAP__ACCOUNT_PASSWORD keeps it out of the file.
        account_password: Password = "";
        /// The base of searches for nested groups; dn_lookup_base if empty.
        group_lookup_base: String = "";
        /// A query for each tag: { administrator = { in_group = "cn=admins,dc=example,dc=com" } }.
        tag_queries: Structured<BTreeMap<String, Query>> = {};
        /// The query for access to a virtual host. It must be set; { constant = true } admits
        /// everyone in the directory.
        vhost_access_query: AccessQuery = {};
        /// The query for a permission on a queue or an exchange. It must be set too.
        resource_access_query: AccessQuery = {};
        /// The query that narrows a permission on an exchange to some routing keys.
        topic_access_query: Structured<Query> = { constant = true };
        /// How long results are cached; "0s" turns caching off.
        cache: TimeSpan = "30s", range("0s"..="1d");
    }
}

impl Ldap {
    /// The queries without which the backend does not start.
    pub(crate) const ACCESS_QUERIES: [&str; 2] =
        ["auth.ldap.vhost_access_query", "auth.ldap.resource_access_query"];

    /// The problem if one of them is missing.
    pub(crate) const NO_ACCESS_RULES: &str = "must be set, because a login does not say what a user \
        may do. In [auth.ldap], write for example vhost_access_query = { in_group = \
        \"cn=${vhost}-users,ou=groups,dc=example,dc=com\" } and resource_access_query = { match = \
        [\"${name}\", \"^${username}-\"] }. To allow everyone in the directory everything, set both \
        to { constant = true }. See docs/guides/auth-backends.md";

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
            vhost_access_query: self.vhost_access_query.or_nobody(),
            resource_access_query: self.resource_access_query.or_nobody(),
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
        let Err(error) = self.config().validate() else {
            let queries = [&self.vhost_access_query, &self.resource_access_query];
            let (key, _) = zip(Self::ACCESS_QUERIES, queries).find(|(_, it)| it.0.is_none())?;
            return Some((key, Self::NO_ACCESS_RULES.to_owned()));
        };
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

/// A query that has no default. An empty table means that it is not set.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct AccessQuery(Option<Query>);

impl AccessQuery {
    fn or_nobody(&self) -> Query {
        self.0.clone().unwrap_or(Query::Constant(false))
    }
}

impl Setting for AccessQuery {
    fn read(value: &Value) -> Result<Self, String> {
        match value {
            Value::Given(text) => Self::read(&given(text)?),
            Value::Table(entries) if entries.is_empty() => Ok(Self(None)),
            query => Structured::read(query).map(|query| Self(Some(query.0))),
        }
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
