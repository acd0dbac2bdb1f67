//! Persistent sessions of clients, which outlive their connections.
//!
//! The ledger has them as the log states them. The dispatcher decides by a copy that includes what is
//! proposed and not committed. Both change through [`Clients::apply`], and share their common parts in
//! memory.

mod notes;

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use isthmus_model::{NEVER_EXPIRES, Note, QueueId, Time, Will};
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};

pub use self::notes::{NOTES_BYTES_MAX, NOTES_MAX, Notes};

/// The least time that a client has to return after the broker has lost its connection.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Grace {
    /// It starts again with each term and after each outage, because nobody could connect before.
    pub(crate) began: Time,
    pub(crate) length: Duration,
    /// The end of the last implausible jump of log time. A wrong clock may have aged the sessions
    /// that were closed before it, so their expiry starts again there.
    pub(crate) jumped_to: Time,
}

/// Whose session it is.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ClientKey {
    /// The virtual host.
    pub vhost: Arc<str>,
    /// The client's identifier, unique there.
    pub client: Arc<str>,
}

impl ClientKey {
    /// The ID that the client sent, without the scope of a device's session.
    pub fn client_id(&self) -> &str {
        isthmus_model::device::client_id_of(&self.client)
    }
}

/// The range of all keys behind `after`, or of all.
pub(crate) fn behind(after: Option<&ClientKey>) -> (Bound<&ClientKey>, Bound<&ClientKey>) {
    (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded)
}

/// A change of a session.
#[derive(Clone, Debug, PartialEq)]
pub enum ClientChange {
    /// It was opened. An existing one is resumed, with its queues and notes.
    Opened {
        /// The user who created it.
        user: Arc<str>,
        /// Milliseconds that it is kept after it is closed, or [`NEVER_EXPIRES`].
        expiry_ms: u64,
        /// Its will, which replaces any before.
        will: Option<Will>,
    },
    /// It was closed, or a closed one was changed.
    Closed {
        /// Since when, in log time. If the client may have seen no close, this is [`Client::notices_at`].
        at: Time,
        /// Whether a node has stopped or failed, rather than the client.
        lost: bool,
        /// How long it is kept from now on.
        expiry_ms: u64,
        /// Whether its will is yet to be published.
        keeps_will: bool,
    },
    /// It has ended, and nothing of it is left.
    Ended,
    /// Notes were set or removed, in order.
    Noted(Vec<Note>),
    /// It holds a queue.
    Held(QueueId),
    /// It has released a queue.
    Released(QueueId),
}

/// Whether a client is connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// It is.
    Connected,
    /// It is not, since this log time.
    Closed(Time),
    /// The same, because a node has stopped or failed.
    Lost(Time),
}

/// A session that outlives its connection.
#[derive(Clone, Debug)]
pub struct Client {
    /// The user who began it; no other may open it.
    pub user: Arc<str>,
    /// Milliseconds that it is kept after it is closed, or [`NEVER_EXPIRES`].
    pub expiry_ms: u64,
    /// What is published if the connection is lost, or was lost.
    pub will: Option<Will>,
    /// Whether its client is connected.
    pub presence: Presence,
    /// What its protocol has noted.
    pub notes: Notes,
    /// The queues that it holds.
    pub held: BTreeSet<QueueId>,
}

impl Client {
    /// By when the client has noticed that its node fell silent `at` this time: it sends a ping
    /// after one keep alive, and waits another for the response.
    pub(crate) fn notices_at(&self, at: Time) -> Time {
        let keep_alive_s = self.will.as_ref().map_or(0, |will| will.keep_alive_s);
        at + 2 * Duration::from_secs(keep_alive_s.into())
    }

    /// About the leader's memory for it and its queues, without messages. Most notes are
    /// subscriptions, which also have a binding.
    pub(crate) fn memory_bytes(&self) -> u64 {
        4096 + self.notes.len() as u64 * 768 + self.notes.bytes() * 3
    }
}

/// Every persistent session, in the order of the keys. A copy costs nothing.
#[derive(Clone, Debug, Default)]
pub struct Clients {
    map: RedBlackTreeMapSync<ClientKey, Arc<Client>>,
    /// The sessions that hold each held queue. Most have one, for which a B-tree node is too large.
    holders: RedBlackTreeMapSync<QueueId, RedBlackTreeSetSync<ClientKey>>,
    /// How many clients are connected.
    connected: usize,
    /// The sum of [`Client::memory_bytes`].
    memory_bytes: u64,
    /// Set only in the leader's copy.
    pub(crate) grace: Grace,
}

impl Clients {
    /// The log time at which a session expires; [`Time::NEVER`] while its client is connected.
    pub fn ends_at(&self, client: &Client) -> Time {
        if client.expiry_ms == NEVER_EXPIRES {
            Time::NEVER
        } else {
            let restarted = self.grace.jumped_to + Duration::from_millis(client.expiry_ms);
            self.after_ms(client, client.expiry_ms).max(restarted)
        }
    }

    /// When its will is due, unless the session ends before; [`Time::NEVER`] if it has none.
    pub(crate) fn will_at(&self, client: &Client) -> Time {
        client.will.as_ref().map_or(Time::NEVER, |will| self.after_ms(client, will.delay_ms))
    }

    fn after_ms(&self, client: &Client, ms: u64) -> Time {
        let (after, grace) = (Duration::from_millis(ms), self.grace);
        match client.presence {
            Presence::Connected => Time::NEVER,
            Presence::Closed(at) => at + after,
            Presence::Lost(at) => (at + after).max(at.max(grace.began) + grace.length),
        }
    }

    /// How many.
    pub fn len(&self) -> usize {
        self.map.size()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.map.is_empty()
    }

    /// How many clients are connected.
    pub fn connected(&self) -> usize {
        self.connected
    }

    /// The session of a client.
    pub fn get(&self, key: &ClientKey) -> Option<&Arc<Client>> {
        self.map.get(key)
    }

    /// Every session.
    pub fn iter(&self) -> impl Iterator<Item = (&ClientKey, &Arc<Client>)> {
        self.map.iter()
    }

    /// The keys behind `after`, or all, in order.
    pub(crate) fn keys_behind(
        &self,
        after: Option<&ClientKey>,
    ) -> impl Iterator<Item = &ClientKey> {
        self.map.range::<ClientKey, _>(behind(after)).map(|(key, _)| key)
    }

    /// Whether a session holds the queue.
    pub fn is_held(&self, queue: QueueId) -> bool {
        self.holders.contains_key(&queue)
    }

    /// Applies a change. One of a session that does not exist changes nothing.
    pub(crate) fn apply(&mut self, key: &ClientKey, change: &ClientChange) {
        let before = self.counts(key);
        self.take(key, change);
        let after = self.counts(key);
        self.connected = self.connected - before.0 + after.0;
        self.memory_bytes = self.memory_bytes - before.1 + after.1;
    }

    /// What a session adds to `connected` and `memory_bytes`.
    fn counts(&self, key: &ClientKey) -> (usize, u64) {
        self.map.get(key).map_or((0, 0), |client| {
            (usize::from(client.presence == Presence::Connected), client.memory_bytes())
        })
    }

    /// About the leader's memory for all sessions.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.memory_bytes
    }

    /// How many sessions hold a queue.
    pub(crate) fn holder_count(&self, queue: QueueId) -> usize {
        self.holders.get(&queue).map_or(0, RedBlackTreeSetSync::size)
    }

    /// The first session that holds a queue.
    pub(crate) fn holder_of(&self, queue: QueueId) -> Option<(&ClientKey, &Arc<Client>)> {
        self.map.get_key_value(self.holders.get(&queue)?.first()?)
    }

    fn take(&mut self, key: &ClientKey, change: &ClientChange) {
        match change {
            ClientChange::Opened { user, expiry_ms, will } => {
                let before = self.map.get(key).map(|client| (**client).clone());
                let (notes, held) = before.map(|c| (c.notes, c.held)).unwrap_or_default();
                let client = Client {
                    user: Arc::clone(user),
                    expiry_ms: *expiry_ms,
                    will: will.as_ref().map(on_its_own),
                    presence: Presence::Connected,
                    notes,
                    held,
                };
                self.map.insert_mut(key.clone(), Arc::new(client));
            }
            ClientChange::Closed { at, lost, expiry_ms, keeps_will } => {
                self.change(key, |client| {
                    let presence = if *lost { Presence::Lost } else { Presence::Closed };
                    client.presence = presence(*at);
                    client.expiry_ms = *expiry_ms;
                    client.will = client.will.take().filter(|_| *keeps_will);
                })
            }
            ClientChange::Ended => self.end(key),
            ClientChange::Noted(notes) => {
                self.change(key, |client| notes.iter().for_each(|note| client.notes.set(note)));
            }
            ClientChange::Held(queue) => {
                if !self.map.contains_key(key) {
                    return;
                }
                let holders = self.holders.get(queue).cloned().unwrap_or_default();
                self.holders.insert_mut(*queue, holders.insert(key.clone()));
                self.change(key, |client| {
                    client.held.insert(*queue);
                });
            }
            ClientChange::Released(queue) => {
                self.change(key, |client| {
                    client.held.remove(queue);
                });
                self.forget_holder(*queue, key);
            }
        }
    }

    fn change(&mut self, key: &ClientKey, change: impl FnOnce(&mut Client)) {
        if let Some(client) = self.map.get_mut(key) {
            change(Arc::make_mut(client));
        }
    }

    fn end(&mut self, key: &ClientKey) {
        let held = self.map.get(key).map(|client| client.held.clone()).unwrap_or_default();
        for queue in held {
            self.forget_holder(queue, key);
        }
        self.map.remove_mut(key);
    }

    fn forget_holder(&mut self, queue: QueueId, key: &ClientKey) {
        let Some(holders) = self.holders.get_mut(&queue) else { return };
        holders.remove_mut(key);
        if holders.is_empty() {
            self.holders.remove_mut(&queue);
        }
    }

    /// Forgets a deleted queue.
    pub(crate) fn forget_queue(&mut self, queue: QueueId) {
        let Some(holders) = self.holders.get(&queue).cloned() else { return };
        for key in &holders {
            self.change(key, |client| {
                client.held.remove(&queue);
            });
        }
        self.holders.remove_mut(&queue);
    }

    /// Ends the sessions of a deleted virtual host.
    pub(crate) fn forget_vhost(&mut self, vhost: &str) {
        let from = ClientKey { vhost: vhost.into(), client: "".into() };
        let of_vhost = self.map.range(from..).map(|(key, _)| key);
        let keys: Vec<ClientKey> =
            of_vhost.take_while(|key| &*key.vhost == vhost).cloned().collect();
        for key in &keys {
            self.apply(key, &ClientChange::Ended);
        }
    }

    /// Another leader's term begins at log time `at`: every connection is lost. After a crash, the
    /// clients may have seen no close. A handover has closed the sessions for which that matters.
    pub(crate) fn lose_connections(&mut self, at: Time) {
        let connected = self.map.iter().filter(|(_, c)| c.presence == Presence::Connected);
        let keys: Vec<ClientKey> =
            connected.take(self.connected).map(|(key, _)| key.clone()).collect();
        for key in &keys {
            self.change(key, |client| client.presence = Presence::Lost(client.notices_at(at)));
        }
        self.connected = 0;
    }
}

/// A will with a chunk of its own, so that it does not keep a read buffer alive.
fn on_its_own(will: &Will) -> Will {
    let batch = Arc::new(will.batch.compacted(0, will.batch.records.len() as u32));
    Will { batch, ..*will }
}
