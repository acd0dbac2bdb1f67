//! Opening, taking over, closing and expiring persistent sessions, and publishing their wills.
//!
//! A request to open a session gets its response once the state that it depends on is committed. A
//! session that neither outlives its connection nor has a will is never logged.

use std::sync::Arc;

use isthmus_model::internal::{MQTT_NO_LOCAL_SUFFIX, MQTT_SESSION_PREFIX};
use isthmus_model::loss::{Subject, SubjectKind};
use isthmus_model::publisher::PublishedBy;
use isthmus_model::{
    BRIDGE_CLIENT_PREFIX, Batch, CommandError, DiscardReason, IfOpen, OpenSession, Reply,
    SessionId, Time, Will,
};

use super::{ClientManager, ClientSessions, OpenClient, WillKey, will_key};
use crate::clients::{Client, ClientChange, ClientKey, Notes, Presence};
use crate::dispatcher::sessions::Sessions;

/// Sessions that expire in one turn at the most: a million may end at once.
const EXPIRED_MAX: usize = 1000;

/// With more waiting wills, a topic is shared by a fleet, whose members keep their time to return.
const WILLS_OF_TOPIC_MAX: usize = 8;

/// What a client asks for when its persistent session is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CloseOptions {
    /// Another expiry than the session was opened with.
    pub(crate) expiry_ms: Option<u64>,
    pub(crate) publish_will: bool,
}

impl CloseOptions {
    /// What applies to a connection that was lost.
    pub(crate) const CONNECTION_LOST: CloseOptions =
        CloseOptions { expiry_ms: None, publish_will: true };
}

/// Closes a session whose will waits for the client to reconnect from `at` on.
pub(super) fn interrupted(client: &Client, at: Time) -> ClientChange {
    ClientChange::Closed { at, lost: true, expiry_ms: client.expiry_ms, keeps_will: true }
}

impl ClientSessions {
    /// Refuses a client that may not take its session from another connection.
    pub(crate) fn check_takeover(
        &self,
        key: &ClientKey,
        if_open: &IfOpen,
    ) -> Result<(), CommandError> {
        let may = match if_open {
            IfOpen::TakeOver | IfOpen::TakeOverInTemplate(_) => true,
            IfOpen::Refuse => false,
            IfOpen::TakeOverSame(id) => self.connection_ids.get(key) == Some(id),
        };
        if may {
            return Ok(());
        }
        let ClientKey { vhost, client } = key;
        Err(CommandError::Locked(format!(
            "client identifier '{client}' in vhost '{vhost}' is in use by another connection"
        )))
    }

    pub(crate) fn check_expiry(
        &self,
        sessions: &Sessions,
        id: SessionId,
        expiry_ms: Option<u64>,
    ) -> Result<(), CommandError> {
        let client = sessions.open_client_of(id)?;
        let before = self.persistent.get(&client.key).map_or(0, |client| client.expiry_ms);
        if before == 0 && expiry_ms.is_some_and(|ms| ms > 0) {
            let text = "a session that ends with its connection cannot be kept any longer";
            return Err(CommandError::Invalid(text.into()));
        }
        Ok(())
    }
}

impl ClientManager<'_> {
    /// Publishes the will of a connection whose session is taken over and resumed, unless it has a
    /// delay: then the client is back in time (MQTT 5, 3.1.3.2.2).
    fn publish_overtaken_will(&mut self, key: &ClientKey, client: &Client) {
        if client.presence == Presence::Connected
            && let Some(will) = client.will.as_ref().filter(|will| will.delay_ms == 0)
        {
            self.publish_will(key, &will.batch);
        }
    }

    /// Ends the old session of a client that begins anew. If its connection was lost with the leader
    /// before, its will is dropped: the client is back.
    fn discard_old_session(&mut self, key: &ClientKey) {
        let presence = self.clients.persistent.get(key).map(|client| client.presence);
        self.end_client(key, !matches!(presence, Some(Presence::Lost(_))));
    }

    /// Closes or ends the persistent session of a connection that has ended.
    pub(crate) fn client_disconnected(&mut self, open: &OpenClient, options: CloseOptions) {
        let CloseOptions { expiry_ms, publish_will } = options;
        let key = &open.key;
        self.clients.close(key);
        let Some(client) = self.clients.persistent.get(key).cloned() else { return };
        let expiry_ms = expiry_ms.unwrap_or(client.expiry_ms);
        if expiry_ms == 0 {
            return self.end_client(key, publish_will);
        }
        let will = client.will.as_ref().filter(|_| publish_will);
        if let Some(will) = will.filter(|will| will.delay_ms == 0) {
            self.publish_will(key, &will.batch);
        }
        let keeps_will = will.is_some_and(|will| will.delay_ms > 0);
        let (at, lost) = (self.turn.clock.log, false);
        self.clients.change_client(
            self.turn,
            key,
            ClientChange::Closed { at, lost, expiry_ms, keeps_will },
        );
    }

    /// The same if a node has stopped or failed: a will waits for its client to return.
    pub(crate) fn client_interrupted(&mut self, open: &OpenClient, has_seen_close: bool) {
        let Some(client) = self.clients.persistent.get(&open.key).filter(|it| it.will.is_some())
        else {
            return self.client_disconnected(open, CloseOptions::CONNECTION_LOST);
        };
        let now = self.turn.clock.log;
        let change = interrupted(client, if has_seen_close { now } else { client.notices_at(now) });
        self.clients.close(&open.key);
        self.clients.change_client(self.turn, &open.key, change);
    }

    /// Ends a persistent session. Its will is published if it still has one and `publish_will`; queues
    /// that no other session holds are deleted.
    pub(crate) fn end_client(&mut self, key: &ClientKey, publish_will: bool) {
        self.end_client_for(key, publish_will, DiscardReason::SessionEnded);
    }

    /// The same, with the reason for discarding the messages that it holds outside of queues.
    pub(super) fn end_client_for(
        &mut self,
        key: &ClientKey,
        publish_will: bool,
        why: DiscardReason,
    ) {
        let Some(client) = self.clients.persistent.get(key).cloned() else { return };
        if let Some(will) = client.will.as_ref().filter(|_| publish_will) {
            self.publish_will(key, &will.batch);
        }
        self.clients.change_client(self.turn, key, ClientChange::Ended);
        for queue in &client.held {
            self.queue_released(*queue);
        }
        if !key.client.starts_with(BRIDGE_CLIENT_PREFIX) {
            let subject = || Subject::new(SubjectKind::MqttClient, &key.vhost, &key.client);
            self.stats.count_discards_of(subject, why, client.notes.claims());
        }
        for (stream, name) in client.notes.offsets() {
            if let Ok(stream) = self.catalog.topology().queue(&key.vhost, stream) {
                self.queues.delete_offset(self.turn, stream.id, name);
            }
        }
    }

    /// Publishes a will. The caller adds a fact to the same entry by which it is not published again.
    fn publish_will(&mut self, key: &ClientKey, batch: &Arc<Batch>) {
        // A will is its client's own message [MQTT-3.8.3-3]. No QoS 0 queue outlives a connection.
        let no_local = format!("{MQTT_SESSION_PREFIX}{}{MQTT_NO_LOCAL_SUFFIX}", key.client);
        let no_local = self.catalog.topology().queue(&key.vhost, &no_local).ok().map(|it| it.id);
        let user = self.clients.persistent.get(key).map(|client| Arc::clone(&client.user));
        let by =
            PublishedBy { user: user.as_deref().unwrap_or_default(), client_id: key.client_id() };
        for effect in self.ingress().publish_internal(&key.vhost, batch, by, no_local) {
            self.turn.proposals.after_next(effect);
        }
    }

    /// Ends the sessions that have expired, and publishes the wills that are due.
    pub(crate) fn expire_clients(&mut self) {
        for _ in 0..EXPIRED_MAX {
            let Some((at, key)) = self.clients.due.first().cloned() else { return };
            if at > self.turn.clock.log || self.turn.is_budget_spent() {
                return;
            }
            self.check_client(&key);
        }
    }

    /// Ends a closed session if it has expired, and publishes its will if it is due.
    pub(crate) fn check_client(&mut self, key: &ClientKey) {
        let Some(client) = self.clients.persistent.get(key).cloned() else { return };
        let (at, lost) = match client.presence {
            Presence::Connected => return,
            Presence::Closed(at) => (at, false),
            Presence::Lost(at) => (at, true),
        };
        if self.clients.persistent.ends_at(&client) <= self.turn.clock.log {
            self.stats.counters.sessions_expired += 1;
            return self.end_client(key, true);
        }
        if self.clients.persistent.will_at(&client) <= self.turn.clock.log
            && let Some(will) = &client.will
        {
            self.publish_will(key, &will.batch);
            let (expiry_ms, keeps_will) = (client.expiry_ms, false);
            self.clients.change_client(
                self.turn,
                key,
                ClientChange::Closed { at, lost, expiry_ms, keeps_will },
            );
        }
    }

    /// Ends the waiting clean sessions that a client with this will may have had under other IDs.
    /// An identical will is dropped. Others for its topic may be another client's, so they are
    /// published, but now: later they would overwrite this client's status.
    fn end_earlier_sessions(&mut self, will: WillKey) {
        let by_will = &self.clients.by_will;
        if let Some(earlier) = by_will.get(&will).and_then(|same| same.first().cloned()) {
            return self.end_client(&earlier, false);
        }
        let (vhost, user, topic, _) = will;
        let first = (vhost, user, topic, Vec::new());
        let of_topic = by_will
            .range(first.clone()..)
            .take_while(|(it, _)| it.0 == first.0 && it.1 == first.1 && it.2 == first.2);
        let earlier = of_topic.flat_map(|(_, keys)| keys).take(WILLS_OF_TOPIC_MAX + 1);
        let earlier = Vec::from_iter(earlier.cloned());
        if earlier.len() <= WILLS_OF_TOPIC_MAX {
            for key in &earlier {
                self.end_client(key, true);
            }
        }
    }

    /// Resumes or begins the persistent session of a client, which no other connection has open.
    pub(crate) fn begin_client(
        &mut self,
        id: SessionId,
        key: ClientKey,
        user: Arc<str>,
        open: &OpenSession,
    ) -> Reply {
        let before = self.clients.persistent.get(&key).cloned();
        if let Some(will) =
            open.will.as_ref().filter(|_| before.is_none() && !self.clients.by_will.is_empty())
        {
            self.end_earlier_sessions(will_key(&key, &user, will));
        }
        let notes = match before.filter(|client| !open.clean && client.expiry_ms > 0) {
            Some(client) => {
                self.publish_overtaken_will(&key, &client);
                self.clients.resumed_queues.extend(client.held.iter().copied());
                Some(client.notes.clone())
            }
            None => {
                self.discard_old_session(&key);
                None
            }
        };
        let (present, expiry_ms) = (notes.is_some(), open.expiry_ms);
        if present || expiry_ms > 0 || open.will.is_some() {
            let will = open.will.as_ref().map(|will| Will {
                batch: Arc::new(will.batch.compacted(0, 1)),
                delay_ms: will.delay_ms,
                keep_alive_s: if self.turn.has_newest_format() { will.keep_alive_s } else { 0 },
            });
            self.clients.change_client(
                self.turn,
                &key,
                ClientChange::Opened { user, expiry_ms, will },
            );
        }
        self.clients.open.insert(key.clone(), id);
        if let IfOpen::TakeOverSame(connection_id) = &open.if_open {
            self.clients.connection_ids.insert(key.clone(), Arc::clone(connection_id));
        }
        self.stats.counters.sessions_opened += 1;
        let scoped = (key.client != open.client).then(|| Arc::clone(&key.client));
        if let Some(session) = self.sessions.get_mut(id) {
            let is_transient = !present && expiry_ms == 0;
            let resumed_notes = notes.as_ref().map_or(0, Notes::len) as u32;
            session.client = Some(OpenClient { key, is_transient, resumed_notes, notes: None });
        }
        let notes = notes.iter().flat_map(Notes::iter).collect();
        Reply::Session { present, notes, scoped }
    }
}
