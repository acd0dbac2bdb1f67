//! Which user a persistent session belongs to.

use std::sync::Arc;

use isthmus_model::{ClientProblem, CommandError, Reply, SessionId, device};

use super::{ClientManager, ClientSessions};
use crate::clients::{ClientChange, ClientKey, Presence};
use crate::dispatcher::ClientName;
use crate::dispatcher::sessions::Sessions;

impl ClientSessions {
    pub(super) fn owner<'a>(
        &'a self,
        sessions: &'a Sessions,
        key: &ClientKey,
    ) -> Option<&'a Arc<str>> {
        match self.open.get(key).and_then(|id| sessions.get(*id)) {
            Some(session) => Some(&session.user),
            None => self.persistent.get(key).map(|client| &client.user),
        }
    }
}

impl ClientManager<'_> {
    /// Refuses the session of another user. Operators are told of MQTT clients, which would retry
    /// for ever without showing the cause.
    pub(crate) fn check_owner(
        &mut self,
        id: SessionId,
        key: &ClientKey,
        user: &Arc<str>,
    ) -> Result<(), CommandError> {
        let Some(owner) = self.clients.owner(self.sessions, key).filter(|owner| *owner != user)
        else {
            return Ok(());
        };
        let ClientKey { vhost, client } = key;
        let text =
            format!("client identifier '{client}' in vhost '{vhost}' is in use by another user");
        let protocol = self.sessions.get(id).map_or(0, |session| session.protocol);
        if self.stats.traffic.protocol(protocol).protocol.starts_with("MQTT") {
            let (vhost, client) = (Arc::clone(vhost), Arc::clone(client));
            let name = ClientName { vhost, user: Arc::clone(user), client };
            self.stats.blame(self.turn, ClientProblem::SessionConflict, name, owner, 1);
        }
        Err(CommandError::Refused(text))
    }

    /// The session that a device opens with the client ID in `key`. It is scoped only on a
    /// conflict, so existing sessions and their queues keep their names.
    pub(crate) fn session_of_device(
        &mut self,
        key: ClientKey,
        user: &Arc<str>,
        template: &str,
    ) -> ClientKey {
        let owner = self.clients.owner(self.sessions, &key);
        let is_foreign = owner.is_some_and(|owner| !device::is_of_template(owner, template));
        let scoped = device::scoped_session(&key.client, template).filter(|_| owner != Some(user));
        let Some(client) = scoped else { return key };
        let scoped = ClientKey { vhost: Arc::clone(&key.vhost), client };
        self.check_client(&scoped);
        // A scoped session stays in use after the conflict has ended.
        if is_foreign || self.clients.owner(self.sessions, &scoped).is_some() {
            scoped
        } else {
            key
        }
    }

    /// Transfers an offline client's session with its subscriptions and messages. A pending will is
    /// dropped, because the new owner's permissions have not been checked for it.
    pub(crate) fn set_owner(
        &mut self,
        key: &ClientKey,
        user: Arc<str>,
    ) -> Result<Reply, CommandError> {
        let ClientKey { vhost, client: name } = key;
        let client = self.clients.persistent.get(key).filter(|client| client.expiry_ms > 0);
        let Some(client) = client.cloned() else {
            let text = format!("no persistent session '{name}' in vhost '{vhost}'");
            return Err(CommandError::NotFound(text));
        };
        let (at, lost) = match client.presence {
            Presence::Closed(at) => (at, false),
            Presence::Lost(at) => (at, true),
            Presence::Connected => {
                return Err(CommandError::Precondition(format!(
                    "the client of session '{name}' in vhost '{vhost}' is connected; disconnect it \
                     first"
                )));
            }
        };
        let expiry_ms = client.expiry_ms;
        let closed = ClientChange::Closed { at, lost, expiry_ms, keeps_will: false };
        for change in [ClientChange::Opened { user, expiry_ms, will: None }, closed] {
            self.clients.change_client(self.turn, key, change);
        }
        Ok(Reply::Ok)
    }
}
