//! Lasting sessions: opening, taking over, closing and expiring them, and publishing their wills.
//!
//! The leader decides by its own copy of the sessions, which includes what is proposed and not
//! committed; a client that opens one is answered when all of that is committed. A session that
//! neither outlives its connection nor has a will is never in the log.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use isthmus_model::{
    Batch, CloseReason, CommandError, Event, IfOpen, OpenSession, QueueId, Reply, SessionId, Time,
    Token, Will,
};

use super::Dispatcher;
use crate::clients::{Client, ClientChange, ClientKey, Clients, Notes, Presence, behind};
use crate::ledger::client_bytes;
use crate::{Fact, Ledger};

/// Sessions that expire in one turn at the most: a million may end at once.
const EXPIRED_MAX: usize = 1000;

/// Lasting sessions as the leader knows them.
#[derive(Debug, Default)]
pub(super) struct OpenClients {
    /// Sessions that the log has, as they will be when all that is proposed is committed.
    pub(super) lasting: Clients,
    /// The connection that has each session open, whether the log has the session or not.
    open: BTreeMap<ClientKey, SessionId>,
    /// The connection ids that clients gave for open sessions ([`IfOpen::TakeOverSame`]).
    connection_ids: BTreeMap<ClientKey, Arc<str>>,
    /// When a closed session ends or its will is due, in log time.
    due: BTreeSet<(Time, ClientKey)>,
    /// The time of each session in `due`.
    timers: HashMap<ClientKey, Time>,
}

impl OpenClients {
    /// The sessions at the beginning of a term: no client is connected.
    pub(super) fn recovered(lasting: &Clients) -> OpenClients {
        let mut clients = OpenClients { lasting: lasting.clone(), ..OpenClients::default() };
        for (key, client) in lasting.iter() {
            clients.set_timer(key, client);
        }
        clients
    }

    /// The log time at which the next session ends or will is due.
    pub(super) fn next_due(&self) -> Time {
        self.due.first().map_or(Time::NEVER, |(at, _)| *at)
    }

    /// Sets the timer of a session for the time when its will is due or it ends.
    fn set_timer(&mut self, key: &ClientKey, client: &Client) {
        self.clear_timer(key);
        let at = client.will_at().min(client.ends_at());
        if at != Time::NEVER {
            self.due.insert((at, key.clone()));
            self.timers.insert(key.clone(), at);
        }
    }

    /// The session is open on no connection any more.
    fn close(&mut self, key: &ClientKey) {
        self.open.remove(key);
        self.connection_ids.remove(key);
    }

    fn clear_timer(&mut self, key: &ClientKey) {
        if let Some(at) = self.timers.remove(key) {
            self.due.remove(&(at, key.clone()));
        }
    }
}

/// The lasting session that a connection has open.
#[derive(Debug)]
pub(super) struct OpenClient {
    pub(super) key: ClientKey,
    /// Whether it ends with the connection; then it is not in the log.
    pub(super) is_passing: bool,
    /// Its notes in that case, once there are any.
    pub(super) notes: Option<Box<Notes>>,
}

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
    /// When it ends if its client stays away, in log time; [`Time::NEVER`] while it is there.
    pub ends_at: Time,
    /// How many notes it has.
    pub notes: usize,
    /// Whether it has a will that is yet to be published.
    pub has_will: bool,
    /// The queues that it holds.
    pub queues: Vec<Arc<str>>,
}

/// What a client asks for when its lasting session is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Goodbye {
    /// Another expiry than the session was opened with.
    pub(super) expiry_ms: Option<u64>,
    pub(super) publish_will: bool,
}

impl Goodbye {
    /// What applies to a connection that was lost.
    pub(super) const UNSAID: Goodbye = Goodbye { expiry_ms: None, publish_will: true };
}

/// Why a session of the dispatcher ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    /// The connection has ended. Its lasting session is closed, unless that was done before.
    Own(Goodbye),
    /// Another connection takes over its lasting session, or an operator ends that.
    TakenOver,
}

impl Dispatcher {
    /// Lasting sessions, what is not committed yet included.
    pub fn clients(&self) -> &Clients {
        &self.clients.lasting
    }

    /// How many connections have a lasting session open, whether it outlives them or not.
    pub fn open_clients(&self) -> usize {
        self.clients.open.len()
    }

    /// How many lasting sessions are kept for clients that are away.
    pub fn kept_clients(&self) -> usize {
        self.clients.lasting.len() - self.clients.lasting.connected()
    }

    /// How sessions are, in the order of virtual hosts and clients: those that are kept, and those that
    /// end with a connection. Begins behind the key `after`, and looks at `max` sessions: there may be a
    /// million. Returns the key to go on behind, too, if there may be more.
    pub fn clients_behind(
        &self,
        after: Option<&ClientKey>,
        max: usize,
    ) -> (Vec<ClientStatus>, Option<ClientKey>) {
        let kept = self.clients.lasting.keys_behind(after).take(max);
        let open = self.clients.open.range::<ClientKey, _>(behind(after)).map(|(key, _)| key);
        let mut keys: Vec<&ClientKey> = kept.chain(open.take(max)).collect();
        keys.sort_unstable();
        keys.dedup();
        keys.truncate(max);
        let next = keys.last().filter(|_| keys.len() == max).map(|key| (*key).clone());
        (keys.into_iter().filter_map(|key| self.client_status(key)).collect(), next)
    }

    fn client_status(&self, key: &ClientKey) -> Option<ClientStatus> {
        let connection = self.clients.open.get(key).copied();
        if let Some(client) = self.clients.lasting.get(key) {
            let name = |id: &QueueId| Some(Arc::clone(&self.queues.get(id)?.def.name));
            return Some(ClientStatus {
                key: key.clone(),
                user: Arc::clone(&client.user),
                connection,
                expiry_ms: client.expiry_ms,
                ends_at: client.ends_at(),
                notes: client.notes.len(),
                has_will: client.will.is_some(),
                queues: client.held.iter().filter_map(name).collect(),
            });
        }
        let session = self.sessions.get(&connection?)?;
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

    /// Ends the session of a client for an operator, and the connection that has it open.
    pub(super) fn end_session_of(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        token: Token,
        key: &ClientKey,
    ) {
        let holder = self.clients.open.get(key).copied();
        if let Some(holder) = holder {
            self.tell(holder, Event::Closed(CloseReason::Forced));
            self.replace_session(ledger, holder);
        }
        let result = if holder.is_some() || self.clients.lasting.get(key).is_some() {
            self.end_client(key, true);
            Ok(Reply::Ok)
        } else {
            let ClientKey { vhost, client } = key;
            Err(CommandError::NotFound(format!("no session '{client}' in vhost '{vhost}'")))
        };
        self.answer_committed(ledger, session, token, result);
    }

    /// Opens the lasting session of a client.
    pub(super) fn open_client(&mut self, ledger: &Ledger, id: SessionId, open: OpenSession) {
        let token = open.token;
        let mark = self.proposals.mark();
        match self.try_open_client(ledger, id, open) {
            Ok((reply, waits)) => {
                self.follow_facts_since(mark, id);
                if waits {
                    // The notes of the connection before may not be committed yet, nor its requeued
                    // deliveries.
                    self.answer_committed(ledger, id, token, Ok(reply));
                } else {
                    self.answer_since(ledger, mark, id, token, Ok(reply));
                }
            }
            Err(error) => self.answer(ledger, id, token, Err(error)),
        }
    }

    /// Returns the answer, and whether it must wait for what other connections have done.
    fn try_open_client(
        &mut self,
        ledger: &Ledger,
        id: SessionId,
        open: OpenSession,
    ) -> Result<(Reply, bool), CommandError> {
        let vhost = self.vhost_of(id)?;
        let Some(session) = self.sessions.get(&id) else {
            return Err(CommandError::Invalid("the session is over".into()));
        };
        if session.client.is_some() {
            let text = "a lasting session is open on this connection already";
            return Err(CommandError::Invalid(text.into()));
        }
        if open.will.as_ref().is_some_and(|will| will.batch.records.len() != 1) {
            return Err(CommandError::Invalid("a will is one message".into()));
        }
        let user = Arc::clone(&session.user);
        let key = ClientKey { vhost, client: open.client };
        // It may have expired without its timer having run yet.
        self.check_client(&key);
        let was_leaving = self.finish_departure_of(ledger, &key);
        self.check_owner(&key, &user)?;
        let holder = self.clients.open.get(&key).copied();
        if let Some(holder) = holder {
            self.check_takeover(&key, &open.if_open)?;
            self.tell(holder, Event::Closed(CloseReason::TakenOver));
            self.replace_session(ledger, holder);
        }
        let before = self.clients.lasting.get(&key).cloned();
        let waits = was_leaving || holder.is_some() || before.is_some();
        let notes = match before.filter(|client| !open.clean && client.expiry_ms > 0) {
            Some(client) => {
                self.publish_overtaken_will(&key, &client);
                Some(client.notes.clone())
            }
            None => {
                self.discard_old_session(&key);
                None
            }
        };
        let (present, expiry_ms) = (notes.is_some(), open.expiry_ms);
        if present || expiry_ms > 0 || open.will.is_some() {
            let will = open.will.map(|Will { batch, delay_ms }| Will {
                batch: Arc::new(batch.compacted(0, 1)),
                delay_ms,
            });
            self.change_client(&key, ClientChange::Opened { user, expiry_ms, will });
        }
        self.clients.clear_timer(&key);
        self.clients.open.insert(key.clone(), id);
        if let IfOpen::TakeOverSame(connection_id) = open.if_open {
            self.clients.connection_ids.insert(key.clone(), connection_id);
        }
        self.counters.sessions_opened += 1;
        if let Some(session) = self.sessions.get_mut(&id) {
            let is_passing = !present && expiry_ms == 0;
            session.client = Some(OpenClient { key, is_passing, notes: None });
        }
        let notes = notes.iter().flat_map(Notes::iter).collect();
        Ok((Reply::Session { present, notes }, waits))
    }

    /// Clears away the client's last connection if that has ended: its exclusive queues and consumers
    /// would be in the way of the next one. Returns whether there was one.
    fn finish_departure_of(&mut self, ledger: &Ledger, key: &ClientKey) -> bool {
        let has_left = |id: &SessionId| self.sessions.get(id).is_some_and(|s| s.has_left);
        let Some(holder) = self.clients.open.get(key).copied().filter(has_left) else {
            return false;
        };
        self.replace_session(ledger, holder);
        true
    }

    /// Refuses a client that may not take its session from another connection.
    fn check_takeover(&self, key: &ClientKey, if_open: &IfOpen) -> Result<(), CommandError> {
        let may = match if_open {
            IfOpen::TakeOver => true,
            IfOpen::Refuse => false,
            IfOpen::TakeOverSame(id) => self.clients.connection_ids.get(key) == Some(id),
        };
        if may {
            return Ok(());
        }
        let ClientKey { vhost, client } = key;
        Err(CommandError::Locked(format!(
            "client identifier '{client}' in vhost '{vhost}' is in use by another connection"
        )))
    }

    /// Refuses the session of another user.
    fn check_owner(&self, key: &ClientKey, user: &Arc<str>) -> Result<(), CommandError> {
        let holder = self.clients.open.get(key).and_then(|id| self.sessions.get(id));
        let owner = match holder {
            Some(session) => Some(&session.user),
            None => self.clients.lasting.get(key).map(|client| &client.user),
        };
        if owner.is_none_or(|owner| owner == user) {
            return Ok(());
        }
        let ClientKey { vhost, client } = key;
        Err(CommandError::Refused(format!(
            "client identifier '{client}' in vhost '{vhost}' is in use by another user"
        )))
    }

    /// Publishes the will of a connection whose session is taken over and resumed, unless it has a
    /// delay: then the client is back in time (MQTT 5, 3.1.3.2.2).
    fn publish_overtaken_will(&mut self, key: &ClientKey, client: &Client) {
        if client.presence == Presence::Connected
            && let Some(will) = client.will.as_ref().filter(|will| will.delay_ms == 0)
        {
            self.publish_will(&key.vhost, &will.batch);
        }
    }

    /// Ends the old session of a client that begins anew. If its connection was lost with the leader
    /// before, its will is dropped: the client is back.
    fn discard_old_session(&mut self, key: &ClientKey) {
        let presence = self.clients.lasting.get(key).map(|client| client.presence);
        self.end_client(key, !matches!(presence, Some(Presence::Lost(_))));
    }

    /// Closes the lasting session of a client that says goodbye. If the connection ends with that, the
    /// session stays open until the connection is cleared away, so that the next one finds it.
    pub(super) fn close_client(
        &mut self,
        ledger: &Ledger,
        id: SessionId,
        token: Token,
        goodbye: Goodbye,
        is_last: bool,
    ) {
        if let Err(error) = self.check_expiry(id, goodbye.expiry_ms) {
            return self.answer(ledger, id, token, Err(error));
        }
        if is_last {
            self.answer(ledger, id, token, Ok(Reply::Ok));
            return self.leave(ledger, id, goodbye);
        }
        let mark = self.proposals.mark();
        if let Some(client) = self.sessions.get_mut(&id).and_then(|session| session.client.take()) {
            self.client_disconnected(&client, goodbye);
        }
        self.follow_facts_since(mark, id);
        self.answer_since(ledger, mark, id, token, Ok(Reply::Ok));
    }

    fn check_expiry(&self, id: SessionId, expiry_ms: Option<u64>) -> Result<(), CommandError> {
        let client = self.open_client_of(id)?;
        let before = self.clients.lasting.get(&client.key).map_or(0, |client| client.expiry_ms);
        if before == 0 && expiry_ms.is_some_and(|ms| ms > 0) {
            let text = "a session that ends with its connection cannot be kept any longer";
            return Err(CommandError::Invalid(text.into()));
        }
        Ok(())
    }

    /// The lasting session that a connection has open.
    pub(super) fn open_client_of(&self, id: SessionId) -> Result<&OpenClient, CommandError> {
        let client = self.sessions.get(&id).and_then(|session| session.client.as_ref());
        client.ok_or_else(|| {
            CommandError::Precondition("no lasting session is open on this connection".into())
        })
    }

    /// Closes or ends the lasting session of a connection that has ended.
    pub(super) fn client_disconnected(&mut self, open: &OpenClient, goodbye: Goodbye) {
        let Goodbye { expiry_ms, publish_will } = goodbye;
        let key = &open.key;
        self.clients.close(key);
        let Some(client) = self.clients.lasting.get(key).cloned() else { return };
        let expiry_ms = expiry_ms.unwrap_or(client.expiry_ms);
        if expiry_ms == 0 {
            return self.end_client(key, publish_will);
        }
        let will = client.will.as_ref().filter(|_| publish_will);
        if let Some(will) = will.filter(|will| will.delay_ms == 0) {
            self.publish_will(&key.vhost, &will.batch);
        }
        let keeps_will = will.is_some_and(|will| will.delay_ms > 0);
        let (at, lost) = (self.clock.log, false);
        self.change_client(key, ClientChange::Closed { at, lost, expiry_ms, keeps_will });
        self.set_client_timer(key);
    }

    /// Another connection has the lasting session now, and decides what happens to it.
    pub(super) fn client_taken_over(&mut self, open: &OpenClient) {
        self.clients.close(&open.key);
    }

    /// Ends a lasting session. Its will is published if it still has one and `publish_will`; queues
    /// that no other session holds are deleted.
    fn end_client(&mut self, key: &ClientKey, publish_will: bool) {
        let Some(client) = self.clients.lasting.get(key).cloned() else { return };
        if let Some(will) = client.will.as_ref().filter(|_| publish_will) {
            self.publish_will(&key.vhost, &will.batch);
        }
        self.clients.clear_timer(key);
        self.change_client(key, ClientChange::Ended);
        for queue in &client.held {
            self.queue_released(*queue);
        }
    }

    /// Publishes a will. The caller adds a fact to the same entry by which it is not published again.
    fn publish_will(&mut self, vhost: &Arc<str>, batch: &Arc<Batch>) {
        for effect in self.publish_internal(vhost, batch) {
            self.proposals.after_next(effect);
        }
    }

    /// Changes a lasting session, here and in the log.
    pub(super) fn change_client(&mut self, key: &ClientKey, change: ClientChange) {
        self.clients.lasting.apply(key, &change);
        let bytes = client_bytes(key, &change);
        self.proposals.add(Fact::Client { key: key.clone(), change }, bytes);
    }

    fn set_client_timer(&mut self, key: &ClientKey) {
        if let Some(client) = self.clients.lasting.get(key).cloned() {
            self.clients.set_timer(key, &client);
        }
    }

    /// Ends the sessions that have expired, and publishes the wills that are due.
    pub(super) fn expire_clients(&mut self) {
        for _ in 0..EXPIRED_MAX {
            let Some((at, key)) = self.clients.due.first().cloned() else { return };
            if at > self.clock.log || self.has_gathered_enough() {
                return;
            }
            self.clients.clear_timer(&key);
            self.check_client(&key);
        }
    }

    /// Ends a closed session if it has expired, and publishes its will if it is due.
    fn check_client(&mut self, key: &ClientKey) {
        let Some(client) = self.clients.lasting.get(key).cloned() else { return };
        let (at, lost) = match client.presence {
            Presence::Connected => return,
            Presence::Closed(at) => (at, false),
            Presence::Lost(at) => (at, true),
        };
        if client.ends_at() <= self.clock.log {
            self.counters.sessions_expired += 1;
            return self.end_client(key, true);
        }
        if client.will_at() <= self.clock.log
            && let Some(will) = &client.will
        {
            self.publish_will(&key.vhost, &will.batch);
            let (expiry_ms, keeps_will) = (client.expiry_ms, false);
            self.change_client(key, ClientChange::Closed { at, lost, expiry_ms, keeps_will });
        }
        self.set_client_timer(key);
    }

    /// Forgets the lasting sessions of a deleted virtual host.
    pub(super) fn forget_clients_of(&mut self, vhost: &str) {
        self.clients.lasting.forget_vhost(vhost);
        self.clients.open.retain(|key, _| &*key.vhost != vhost);
        self.clients.connection_ids.retain(|key, _| &*key.vhost != vhost);
        self.clients.due.retain(|(_, key)| &*key.vhost != vhost);
        self.clients.timers.retain(|key, _| &*key.vhost != vhost);
    }
}
