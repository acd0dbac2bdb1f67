//! Who a client is, and what he may do: what authentication backends implement.

mod at_delivery;
mod blocks;
mod check;
mod needs;
mod revocation;
mod virtual_topics;

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::SystemTime;

use isthmus_contract::Credentials;
use isthmus_core::policy::NameSet;
use isthmus_model::{Action, CommandError, Resource};

pub use self::at_delivery::DeliveryChecks;
pub(crate) use self::at_delivery::with_delivery_checks;
pub(crate) use self::blocks::Blocks;
pub(crate) use self::check::{Checked, Refused, check};
pub(crate) use self::needs::{binds_beyond_topics, check_later};
pub(crate) use self::revocation::watch_permissions;
use crate::peer::Peer;

/// A login under way: who the client is, or why he may not come in.
pub type Login = Pin<Box<dyn Future<Output = Result<Arc<dyn User>, CommandError>> + Send>>;

/// Entering a virtual host: what the user may do there, or why he may not enter.
pub type Entering = Pin<Box<dyn Future<Output = Result<Box<dyn Access>, CommandError>> + Send>>;

/// Why something is not allowed, or not yet.
pub enum Denied {
    /// It is not allowed.
    Refused(CommandError),
    /// Somebody must be asked: once this is over, the answer is known to whoever is asked again.
    Pending(PendingCheck),
}

/// A question to somebody who takes his time.
pub type PendingCheck = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Runs `check` until it has an answer, and waits for the user's backend in between.
///
/// # Errors
/// The refusal.
pub async fn decide(
    access: &mut dyn Access,
    check: impl Fn(&mut dyn Access) -> Result<(), Denied>,
) -> Result<(), CommandError> {
    let result = loop {
        match check(access) {
            Ok(()) => break Ok(()),
            Err(Denied::Refused(error)) => break Err(error),
            Err(Denied::Pending(asking)) => asking.await,
        }
    };
    access.decided();
    result
}

impl fmt::Debug for Denied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Denied::Refused(error) => f.debug_tuple("Refused").field(error).finish(),
            Denied::Pending(_) => f.write_str("Asking"),
        }
    }
}

impl From<CommandError> for Denied {
    fn from(error: CommandError) -> Denied {
        Denied::Refused(error)
    }
}

/// Finds out who a client is.
pub trait Authenticate: Send + Sync + 'static {
    /// Begins to verify `credentials` of the client at `peer`. Dropping the login
    /// gives it up.
    fn login(&self, credentials: Credentials, peer: &Peer) -> Login;

    /// Whether the certificate of `peer` belongs to a blocked device.
    fn is_blocked(&self, peer: &Peer) -> bool {
        let _ = peer;
        false
    }
}

/// Somebody who has proven who he is.
pub trait User: Send + Sync {
    /// His name.
    fn name(&self) -> &Arc<str>;

    /// What he is, such as `administrator`.
    fn tags(&self) -> Vec<String>;

    /// Whether the broker itself keeps him, and not another source of users that may have the same
    /// names.
    fn is_internal(&self) -> bool {
        false
    }

    /// Begins to verify a new secret in place of the one he has logged in with; `None` if none is
    /// needed. Dropping the login gives it up.
    fn refresh(&self, secret: &str) -> Option<Login> {
        let _ = secret;
        None
    }

    /// When what he has logged in with runs out: nothing is allowed any more then.
    fn expires_at(&self) -> Option<SystemTime> {
        None
    }

    /// Whether the login from `peer` would now be refused, for example after a password change.
    fn is_withdrawn(&self, peer: &Peer) -> bool {
        let _ = peer;
        false
    }

    /// What he may do in `vhost`. Dropping the future gives it up.
    fn enter(&self, vhost: &Arc<str>) -> Entering;

    /// What is set for him and for `vhost`.
    fn limits(&self, vhost: &str) -> Limits;
}

/// How many may be there, and how much may be published; `None` for any number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// Connections of the user.
    pub user_connections: Option<u64>,
    /// Connections in the virtual host.
    pub vhost_connections: Option<u64>,
    /// Channels of the user, over all his connections.
    pub user_channels: Option<u64>,
    /// What the user may publish, over all his connections.
    pub user_rates: Rates,
    /// What may be published in the virtual host, over all connections.
    pub vhost_rates: Rates,
}

impl Limits {
    /// Whether any rate is limited.
    pub(crate) fn has_rates(&self) -> bool {
        self.user_rates != Rates::default() || self.vhost_rates != Rates::default()
    }
}

/// How much may be published in a second; `None` for any amount.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rates {
    /// Messages.
    pub messages: Option<u64>,
    /// Bytes of their bodies.
    pub bytes: Option<u64>,
}

/// What a user may do in a virtual host; asked for every command.
pub trait Access: Send {
    /// Whether `action` may be done to `resource`.
    ///
    /// # Errors
    /// [`Denied`]
    fn check(&mut self, action: Action, resource: Resource<'_>) -> Result<(), Denied>;

    /// Whether `exchange` may be written to, or read from, with the routing key `key`.
    ///
    /// # Errors
    /// [`Denied`]
    fn check_topic(&mut self, action: Action, exchange: &str, key: &str) -> Result<(), Denied>;

    /// Whether a message of `exchange` with the routing key `key` may be delivered, where
    /// [`DeliveryChecks`] apply.
    ///
    /// # Errors
    /// [`Denied`]
    fn check_delivery(&mut self, exchange: &str, key: &str) -> Result<(), Denied> {
        self.check_topic(Action::Read, exchange, key)
    }

    /// Whether a client with a will that it may not publish is accepted without that will.
    fn drops_forbidden_will(&self) -> bool {
        false
    }

    /// Applies a topic permission on the default exchange to a send that reaches `queue` by its
    /// name without a publish, such as SQS's.
    ///
    /// # Errors
    /// [`Denied`]
    fn check_direct_send(&mut self, queue: &str) -> Result<(), Denied> {
        let _ = queue;
        Ok(())
    }

    /// Applies topic permissions to a route by which the broker will publish to `exchange` for the
    /// user: with the routing key `key`, or else with any key.
    ///
    /// # Errors
    /// [`Denied`]
    fn check_forwarding(&mut self, exchange: &str, key: Option<&str>) -> Result<(), Denied> {
        let _ = (exchange, key);
        Ok(())
    }

    /// Whether the user is known to have read permission on all of these queues.
    fn reads_all(&mut self, queues: &NameSet) -> bool {
        let _ = queues;
        false
    }

    /// Whether it is time to check open consumers again; called when they get messages. For backends
    /// whose changes the broker is not notified of.
    fn take_recheck_due(&mut self) -> bool {
        false
    }

    /// Whether the last check failed because the backend no longer accepts the user's login. The
    /// error is temporary, since a new login may succeed, but consumers must end.
    fn is_login_stale(&self) -> bool {
        false
    }

    /// Whether every publish would be allowed, so that none need be looked at.
    fn writes_everything(&mut self) -> bool;

    /// Whether this is the broker itself, which alone may make and remove bindings with a mark.
    fn is_broker(&self) -> bool {
        false
    }

    /// Whether the user may open a session with this client ID.
    ///
    /// # Errors
    /// [`Denied`]
    fn check_client_id(&mut self, client: &str) -> Result<(), Denied> {
        let _ = client;
        Ok(())
    }

    /// The client has said which of its user's clients it is. Said again after each change of what
    /// the user may do, and for the same connection always the same.
    fn identify(&mut self, client: &str) {
        let _ = client;
    }

    /// A command has been decided on. What was asked for its sake ([`Denied::Pending`]) is needed
    /// until then, however long that takes: each time the command is looked at from its beginning.
    fn decided(&mut self) {}
}

/// May do everything.
#[derive(Clone, Copy, Debug)]
pub struct Unrestricted;

impl Access for Unrestricted {
    fn is_broker(&self) -> bool {
        true
    }

    fn check(&mut self, _: Action, _: Resource<'_>) -> Result<(), Denied> {
        Ok(())
    }

    fn check_topic(&mut self, _: Action, _: &str, _: &str) -> Result<(), Denied> {
        Ok(())
    }

    fn writes_everything(&mut self) -> bool {
        true
    }
}
