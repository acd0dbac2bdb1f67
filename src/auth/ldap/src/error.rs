//! Errors.

use std::path::PathBuf;

/// Why a configuration is invalid.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// No server is configured.
    #[error("servers is empty")]
    NoServer,
    /// Not an address of an LDAP server.
    #[error("server {0:?} must be ldap://HOST[:PORT] or ldaps://HOST[:PORT]")]
    Server(String),
    /// StartTLS does not apply to `ldaps://`.
    #[error("starttls is for ldap://, but server {0:?} is ldaps://")]
    StartTls(String),
    /// The search for users needs both settings.
    #[error("dn_lookup_attribute and dn_lookup_base must be set together, or not at all")]
    Lookup,
    /// Not a name of an attribute.
    #[error("{0:?} is not the name of an attribute")]
    Attribute(String),
    /// A pattern does not mention the user.
    #[error("user_dn_pattern must contain ${{username}}")]
    UserDnPattern,
    /// An unknown placeholder.
    #[error("{0:?} has a placeholder that is unknown or not closed")]
    Placeholder(String),
    /// A query for nested groups needs a base.
    #[error("in_group_nested needs group_lookup_base or dn_lookup_base")]
    GroupBase,
    /// A regular expression is wrong.
    #[error("{pattern:?} is not a regular expression: {reason}")]
    Regex {
        /// The expression.
        pattern: String,
        /// Why.
        reason: String,
    },
    /// With an empty password the server would not authenticate the account.
    #[error("the password of {0:?} is empty")]
    EmptyPassword(String),
    /// The CA file cannot be read.
    #[error("cannot read certificates from {path}: {reason}")]
    CaFile {
        /// The file.
        path: PathBuf,
        /// Why.
        reason: String,
    },
    /// The TLS library refuses.
    #[error("cannot set up TLS: {0}")]
    Tls(String),
}

/// Why a login or a query failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Refused here: an empty password would be an unauthenticated bind (RFC 4513 section 5.1.2),
    /// which may succeed.
    #[error("the password is empty")]
    EmptyPassword,
    /// The client sent no user name.
    #[error("the user name is empty")]
    EmptyUser,
    /// The directory refused the user's name or password.
    #[error("the directory refused the user {0:?}: wrong name or password")]
    Refused(String),
    /// The search found no entry.
    #[error("the directory has no user {0:?}")]
    NoSuchUser(String),
    /// The search found several entries.
    #[error("the directory has more than one user {0:?}")]
    Ambiguous(String),
    /// No server is available; the reason for each.
    #[error("no LDAP server is available: {0}")]
    Unavailable(String),
    /// The directory refused the broker's own account.
    #[error("the directory refused the broker's own account {0:?}")]
    ServiceAccount(String),
    /// A search failed.
    #[error("the search below {base:?} failed: {reason}")]
    Search {
        /// Where it looked.
        base: String,
        /// Why.
        reason: String,
    },
    /// No case of a `for` query matches.
    #[error("no case of the `for` query matches")]
    NoCase,
    /// The user is in too many nested groups.
    #[error("more than {0} groups in a search for nested groups")]
    TooManyGroups(usize),
    /// A regular expression is wrong, once filled in.
    #[error("not a regular expression: {0}")]
    Regex(String),
    /// A regular expression cannot be matched in reasonable time.
    #[error(transparent)]
    TooManySteps(#[from] isthmus_pattern::TooManySteps),
}

impl Error {
    /// Whether the directory could not be queried, so that a retry may succeed.
    #[must_use]
    pub fn is_outage(&self) -> bool {
        matches!(self, Self::Unavailable(_) | Self::ServiceAccount(_) | Self::Search { .. })
    }

    /// Whether the user was refused, and not the directory failed.
    #[must_use]
    pub fn is_refusal(&self) -> bool {
        matches!(
            self,
            Self::EmptyPassword
                | Self::EmptyUser
                | Self::Refused(_)
                | Self::NoSuchUser(_)
                | Self::Ambiguous(_)
        )
    }
}
