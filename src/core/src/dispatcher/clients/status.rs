//! The status of persistent sessions, for operators.

use std::sync::Arc;

use isthmus_model::{Calendar, QueueId, SessionId, Time};

use super::ClientSessions;
use crate::clients::{ClientKey, Notes, behind};
use crate::dispatcher::queues::Queues;
use crate::dispatcher::sessions::Sessions;

/// How the session of a client is, for operators.
#[derive(Clone, Debug, PartialEq)]
pub struct ClientStatus {
    /// Whose it is.
    pub key: ClientKey,
    /// The user who began it.
    pub user: Arc<str>,
    /// The connection that has it open.
    pub connection: Option<SessionId>,
    /// Milliseconds that it is kept after its connection has ended, or
    /// [`NEVER_EXPIRES`](isthmus_model::NEVER_EXPIRES).
    pub expiry_ms: u64,
    /// When it ends if its client stays away, in Unix time; [`Time::NEVER`] while it is there.
    pub ends_at: Time,
    /// How many notes it has.
    pub notes: usize,
    /// Whether it has a will that is yet to be published.
    pub has_will: bool,
    /// The queues that it holds.
    pub queues: Vec<Arc<str>>,
}

impl ClientSessions {
    /// See [`crate::Dispatcher::open_clients`].
    pub(crate) fn open_clients(&self) -> usize {
        self.open.len()
    }

    /// See [`crate::Dispatcher::kept_clients`].
    pub(crate) fn kept_clients(&self) -> usize {
        self.persistent.len() - self.persistent.connected()
    }

    /// See [`crate::Dispatcher::clients_behind`].
    pub(crate) fn clients_behind(
        &self,
        queues: &Queues,
        sessions: &Sessions,
        calendar: &Calendar,
        after: Option<&ClientKey>,
        max: usize,
    ) -> (Vec<ClientStatus>, Option<ClientKey>) {
        let kept = self.persistent.keys_behind(after).take(max);
        let open = self.open.range::<ClientKey, _>(behind(after)).map(|(key, _)| key);
        let mut keys: Vec<&ClientKey> = kept.chain(open.take(max)).collect();
        keys.sort_unstable();
        keys.dedup();
        keys.truncate(max);
        let next = keys.last().filter(|_| keys.len() == max).map(|key| (*key).clone());
        (
            keys.into_iter()
                .filter_map(|key| self.client_status(queues, sessions, calendar, key))
                .collect(),
            next,
        )
    }

    pub(crate) fn client_status(
        &self,
        queues: &Queues,
        sessions: &Sessions,
        calendar: &Calendar,
        key: &ClientKey,
    ) -> Option<ClientStatus> {
        let connection = self.connection_of(key);
        if let Some(client) = self.persistent.get(key) {
            let name = |id: &QueueId| Some(Arc::clone(&queues.get(*id)?.def.name));
            return Some(ClientStatus {
                key: key.clone(),
                user: Arc::clone(&client.user),
                connection,
                expiry_ms: client.expiry_ms,
                ends_at: calendar.to_unix(self.persistent.ends_at(client)),
                notes: client.notes.len(),
                has_will: client.will.is_some(),
                queues: client.held.iter().filter_map(name).collect(),
            });
        }
        let session = sessions.get(connection?)?;
        let notes = session.client.as_ref().and_then(|client| client.notes.as_deref());
        Some(ClientStatus {
            key: key.clone(),
            user: Arc::clone(&session.user),
            connection,
            expiry_ms: 0,
            ends_at: Time::NEVER,
            notes: notes.map_or(0, Notes::len),
            has_will: false,
            queues: Vec::new(),
        })
    }
}
