//! Persistent sessions: client state that outlives a connection.
//!
//! [`ClientSessions`] owns the leader's copy of them, which includes what is not committed yet, and knows
//! which connection has each open. [`ClientManager`] borrows what ingress does, to publish wills and to
//! delete the queues that a session held.

mod eviction;
mod handover;
mod held_queues;
mod lifecycle;
mod notes;
mod orphans;
mod owners;
mod restore;
mod shares;
mod status;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use isthmus_model::internal::Internal;
use isthmus_model::{IdSet, QueueId, SessionId, Time, Will};

use super::queues::{Queue, Queues};
use super::routing::Routing;
use super::sessions::Sessions;
use super::stats::Stats;
use super::topology::Catalog;
use super::turn::Turn;
use crate::Fact;
use crate::clients::{Client, ClientChange, ClientKey, Clients, Grace, Notes, Presence};
use crate::ledger::client_bytes;

pub(crate) use self::lifecycle::CloseOptions;
pub(crate) use self::notes::check_sizes;
pub use self::status::ClientStatus;

/// A restarted grace period is this much longer, so that timers are not moved in every turn.
const GRACE_STEP: Duration = Duration::from_secs(1);

/// Begins and ends persistent sessions.
pub(crate) struct ClientManager<'a> {
    pub(crate) turn: &'a mut Turn,
    pub(crate) queues: &'a mut Queues,
    pub(crate) stats: &'a mut Stats,
    pub(crate) catalog: &'a mut Catalog,
    pub(crate) routing: &'a mut Routing,
    pub(crate) sessions: &'a mut Sessions,
    pub(crate) clients: &'a mut ClientSessions,
}

/// Persistent sessions as the leader knows them.
#[derive(Debug, Default)]
pub(crate) struct ClientSessions {
    /// Sessions that the log has, as they will be when all that is proposed is committed.
    persistent: Clients,
    /// The connection that has each session open, whether the log has the session or not.
    open: BTreeMap<ClientKey, SessionId>,
    /// The connection ids that clients gave for open sessions ([`IfOpen::TakeOverSame`]).
    connection_ids: BTreeMap<ClientKey, Arc<str>>,
    /// The queues of resumed sessions. A client is online before its consumers are attached.
    resumed_queues: IdSet<QueueId>,
    /// When a closed session ends or its will is due, in log time.
    due: BTreeSet<(Time, ClientKey)>,
    /// Clean sessions whose will waits for them. They may return with another generated client ID.
    by_will: BTreeMap<WillKey, BTreeSet<ClientKey>>,
    /// `None` until the sessions take so much memory that one user could exceed their share.
    by_user: Option<shares::ByUser>,
    eviction: eviction::Eviction,
}

/// The virtual host, user, topic and payload of a will.
type WillKey = (Arc<str>, Arc<str>, String, Vec<u8>);

fn will_key(key: &ClientKey, user: &Arc<str>, will: &Will) -> WillKey {
    let (batch, record) = (&will.batch, &will.batch.records[0]);
    let (topic, payload) = (batch.routing_key(record).to_owned(), batch.body(record).to_vec());
    (Arc::clone(&key.vhost), Arc::clone(user), topic, payload)
}

fn waiting_will(key: &ClientKey, client: &Client) -> Option<WillKey> {
    let waits = client.expiry_ms == 0 && matches!(client.presence, Presence::Lost(_));
    client.will.as_ref().filter(|_| waits).map(|will| will_key(key, &client.user, will))
}

impl ClientSessions {
    /// The sessions at the beginning of a term: no client is connected.
    pub(crate) fn recovered(persistent: &Clients, grace: Grace) -> ClientSessions {
        let mut clients =
            ClientSessions { persistent: persistent.clone(), ..ClientSessions::default() };
        clients.persistent.grace = grace;
        let mut due = Vec::new();
        for (key, client) in persistent.iter() {
            due.extend(clients.timer_of(key, client));
            clients.await_return(key, client);
        }
        // Much faster than inserting them one by one.
        clients.due = due.into_iter().collect();
        clients
    }

    /// See [`crate::Dispatcher::restart_reconnect_grace`].
    pub(crate) fn restart_grace(&mut self, now: Time) {
        let grace = &mut self.persistent.grace;
        if grace.began >= now {
            return;
        }
        grace.began = now + GRACE_STEP;
        let end = grace.began + grace.length;
        // Later timers do not depend on it.
        let earlier = Vec::from_iter(self.due.iter().take_while(|(at, _)| *at < end).cloned());
        for timer in earlier {
            self.due.remove(&timer);
            let key = &timer.1;
            let moved = self.persistent.get(key).and_then(|client| self.timer_of(key, client));
            self.due.extend(moved);
        }
    }

    /// The connection that has a session open.
    pub(crate) fn connection_of(&self, key: &ClientKey) -> Option<SessionId> {
        self.open.get(key).copied()
    }

    /// The connection id that the client of an open session gave.
    pub(crate) fn connection_id(&self, key: &ClientKey) -> Option<&Arc<str>> {
        self.connection_ids.get(key)
    }

    /// Whether any persistent session holds a queue.
    pub(crate) fn is_held(&self, queue: QueueId) -> bool {
        self.persistent.is_held(queue)
    }

    /// Whether a queue holds the subscriptions of MQTT clients that are offline.
    #[inline]
    pub(crate) fn is_offline_mqtt(&self, queue: &Queue) -> bool {
        queue.consumers.is_empty()
            && Internal::of_name(&queue.def.name).is_some_and(Internal::is_mqtt)
            && self.is_held(queue.id)
            && !self.resumed_queues.contains(&queue.id)
    }

    /// A queue is deleted: no session holds it any more.
    pub(crate) fn forget_queue(&mut self, queue: QueueId) {
        self.resumed_queues.remove(&queue);
        self.persistent.forget_queue(queue);
    }

    /// The log time at which the next session ends or will is due.
    pub(crate) fn next_due(&self) -> Time {
        self.due.first().map_or(Time::NEVER, |(at, _)| *at)
    }

    /// The entry of a session in `due`.
    fn timer_of(&self, key: &ClientKey, client: &Client) -> Option<(Time, ClientKey)> {
        let at = self.persistent.will_at(client).min(self.persistent.ends_at(client));
        (at != Time::NEVER).then(|| (at, key.clone()))
    }

    fn await_return(&mut self, key: &ClientKey, client: &Client) {
        if let Some(will) = waiting_will(key, client) {
            self.by_will.entry(will).or_default().insert(key.clone());
        }
    }

    /// The session is open on no connection any more.
    fn close(&mut self, key: &ClientKey) {
        for queue in self.persistent.get(key).into_iter().flat_map(|client| &client.held) {
            self.resumed_queues.remove(queue);
        }
        self.open.remove(key);
        self.connection_ids.remove(key);
    }

    /// Adds a session to `due`, `by_will` and `by_user`.
    fn index(&mut self, key: &ClientKey) {
        let Some(client) = self.persistent.get(key).cloned() else { return };
        self.due.extend(self.timer_of(key, &client));
        self.await_return(key, &client);
        if let Some(by_user) = &mut self.by_user {
            by_user.add(&client);
        }
    }

    fn unindex(&mut self, key: &ClientKey) {
        let Some(client) = self.persistent.get(key) else { return };
        if let Some(timer) = self.timer_of(key, client) {
            self.due.remove(&timer);
        }
        if let Some(will) = waiting_will(key, client)
            && self.by_will.get_mut(&will).is_some_and(|keys| keys.remove(key) && keys.is_empty())
        {
            self.by_will.remove(&will);
        }
        if let Some(by_user) = &mut self.by_user {
            by_user.remove(client);
        }
    }

    /// See [`crate::Dispatcher::clients`].
    pub(crate) fn persistent(&self) -> &Clients {
        &self.persistent
    }

    /// Another connection has the persistent session now, and decides what happens to it.
    pub(crate) fn client_taken_over(&mut self, open: &OpenClient) {
        self.close(&open.key);
    }

    /// Changes a persistent session, here and in the log.
    fn change_client(&mut self, turn: &mut Turn, key: &ClientKey, change: ClientChange) {
        self.unindex(key);
        self.persistent.apply(key, &change);
        self.index(key);
        let bytes = client_bytes(key, &change);
        turn.proposals.add(Fact::Client { key: key.clone(), change }, bytes);
    }

    /// Forgets the persistent sessions of a deleted virtual host.
    pub(crate) fn forget_clients_of(&mut self, vhost: &str) {
        self.persistent.forget_vhost(vhost);
        self.by_user = None;
        self.open.retain(|key, _| &*key.vhost != vhost);
        self.connection_ids.retain(|key, _| &*key.vhost != vhost);
        self.due.retain(|(_, key)| &*key.vhost != vhost);
        self.by_will.retain(|(of, ..), _| &**of != vhost);
    }
}

/// The persistent session that a connection has open.
#[derive(Debug)]
pub(crate) struct OpenClient {
    pub(crate) key: ClientKey,
    /// Whether it ends with the connection; then it is not in the log.
    pub(crate) is_transient: bool,
    /// How many notes it had when it was opened.
    resumed_notes: u32,
    /// The notes of a transient one, once there are any.
    pub(crate) notes: Option<Box<Notes>>,
}
