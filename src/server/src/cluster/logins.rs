//! Logins on a node whose cluster may be unable to serve them.

use std::sync::{Arc, OnceLock};

use isthmus_broker::cluster::member::{Drain, Role, RoleState};
use isthmus_broker::{Authenticate, Login, Peer};
use isthmus_contract::Credentials;
use isthmus_model::CommandError;
use tokio::sync::watch;

use super::replica::refusal;

/// What this node knows of who leads.
pub(super) struct Leadership {
    pub(super) role_state: watch::Receiver<RoleState>,
    /// A restarted leader has its role again at once, but leads only when a majority agrees.
    pub(super) leads: watch::Receiver<bool>,
}

const NO_LEADER: &str = "the login cannot be verified while the cluster has no leader: try again";

/// Who logs in.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LoginsOf {
    /// Clients of a messaging protocol, which a replica or a drained cluster refuses.
    Clients,
    /// Users of the management API, which has routes for those nodes too.
    Operators,
}

/// The authentication backends, as a member of a cluster uses them.
pub(super) struct Logins {
    pub(super) backends: Arc<dyn Authenticate>,
    pub(super) of: LoginsOf,
    pub(super) is_replica: bool,
    /// Set once the broker has started.
    pub(super) leadership: Arc<OnceLock<Leadership>>,
}

impl Logins {
    /// Whether a refusal by this node is final.
    fn can_refuse(&self) -> bool {
        let Some(Leadership { role_state, leads }) = self.leadership.get() else { return false };
        let role_state = role_state.borrow();
        let follows = role_state.role != Role::Leader && role_state.leader.is_some();
        // A standby gets clients only if it cannot reach a leader, but serves some routes of the API
        // itself. After a disaster, a replica has the only copy of the users.
        *leads.borrow() || self.of == LoginsOf::Operators && (follows || self.is_replica)
    }
}

impl Authenticate for Logins {
    fn is_blocked(&self, peer: &Peer) -> bool {
        self.backends.is_blocked(peer)
    }

    fn login(&self, credentials: Credentials, peer: &Peer) -> Login {
        let drain =
            self.leadership.get().map_or(Drain::Off, |known| known.role_state.borrow().drain);
        if self.of == LoginsOf::Clients
            && let Some(reason) = refusal(self.is_replica, drain)
        {
            return Box::pin(async { Err(CommandError::Unavailable(reason.to_owned())) });
        }
        let login = self.backends.login(credentials, peer);
        if self.can_refuse() {
            return login;
        }
        // This node may not know the newest users and passwords, and many clients do not retry a
        // refused login.
        Box::pin(async {
            login.await.map_err(|error| match error.is_temporary() {
                true => error,
                false => CommandError::Unavailable(NO_LEADER.to_owned()),
            })
        })
    }
}
