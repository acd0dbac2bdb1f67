//! What every authentication backend does.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use isthmus_broker::{Limits, Peer, Rates, User};
use isthmus_contract::Credentials;
use isthmus_model::CommandError;
use isthmus_oauth2::Verifier;

use crate::{LoginClass, Outage, SharedDirectory};

/// A login in progress: resolves to the user, or to why the backend refused.
pub type Attempt = Pin<Box<dyn Future<Output = Result<Arc<dyn User>, Refusal>> + Send>>;

/// A backend's background work.
pub type Maintenance = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A source of users: the broker's own, an OAuth 2.0 provider, an LDAP directory.
pub trait Backend: Send + Sync + 'static {
    /// Its name in the configuration and in the log.
    fn name(&self) -> &'static str;

    /// Logs the client at `peer` in as the anonymous user of its listener; `None` if this backend has
    /// no such users.
    fn log_in_anonymously(&self, peer: &Peer) -> Option<Result<Arc<dyn User>, Refusal>> {
        let _ = peer;
        None
    }

    /// Verifies `credentials` of the client at `peer`. Dropping the attempt cancels it.
    fn log_in(&self, credentials: &Credentials, peer: &Peer, class: LoginClass) -> Attempt;

    /// Whether it depends on another server.
    fn is_remote(&self) -> bool {
        false
    }

    /// Why it keeps failing on this node, if it does.
    fn outage(&self) -> Option<Outage> {
        None
    }

    /// What holds its signing keys, if it accepts access tokens.
    fn token_verifier(&self) -> Option<&Verifier> {
        None
    }

    /// What every node runs to be ready for logins, also a standby.
    fn maintenance(&self) -> Option<Maintenance> {
        None
    }
}

/// Why a backend refused a client. Goes to the log, so it contains no secrets.
#[derive(Debug)]
pub struct Refusal {
    /// The reason.
    pub why: String,
    /// Decides whether the next backend is asked, and at which level the refusal is logged.
    pub kind: RefusalKind,
}

/// What a refusal means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalKind {
    /// Unknown user or wrong secret: the next backend is asked.
    Unknown,
    /// The user is known and must not log in: no other backend is asked.
    Forbidden,
    /// The backend cannot answer now: the next one is asked, and if none accepts, the client is
    /// told to retry.
    Unavailable,
}

impl Refusal {
    pub(crate) fn unknown(why: impl fmt::Display) -> Refusal {
        Refusal { why: why.to_string(), kind: RefusalKind::Unknown }
    }

    /// What the client is told.
    pub(crate) fn error(&self) -> CommandError {
        if self.kind == RefusalKind::Unavailable { unavailable() } else { refused() }
    }
}

/// What the client is told. It does not say why: that would help an attacker who guesses.
pub(crate) fn refused() -> CommandError {
    CommandError::Refused("login refused".to_owned())
}

/// What the client is told if a backend cannot answer.
pub(crate) fn unavailable() -> CommandError {
    CommandError::Unavailable("an authentication backend is unavailable: try again".to_owned())
}

/// `user` has no permissions in `vhost`, in RabbitMQ's words.
pub(crate) fn vhost_refused(user: &str, vhost: &str) -> CommandError {
    CommandError::Refused(format!("access to vhost '{vhost}' refused for user '{user}'"))
}

/// The limits that are set for this user name and for `vhost`, whichever backend knows the user.
pub(crate) fn limits(directory: &SharedDirectory, user: &str, vhost: &str) -> Limits {
    let directory = directory.load();
    let (of_user, of_vhost) = (directory.user_limits(user), directory.vhost_limits(vhost));
    let rates = |limits: &crate::Limits| Rates {
        messages: limits.publishes_per_second_max,
        bytes: limits.publish_bytes_per_second_max,
    };
    Limits {
        user_connections: of_user.connections_max,
        vhost_connections: of_vhost.connections_max,
        user_channels: of_user.channels_max,
        user_rates: rates(&of_user),
        vhost_rates: rates(&of_vhost),
    }
}
