//! Sessions: their outgoing events, the order of those, and their pending requests.
//!
//! [`Sessions`] owns the table of sessions and their outputs. It borrows only the turn, whose log
//! entries the replies wait for. One rule keeps the order of a session's effects: whatever must not
//! overtake an earlier durable effect waits for the entry that holds it ([`Sessions::behind`]).

mod replies;
mod requests;
mod send_targets;
mod session;
mod suspended;
mod unread;

use std::sync::Arc;

use isthmus_model::{CommandError, Delivery, Event, IdMap, IdSet, SessionId, Time};

use self::send_targets::SendTargets;
use self::suspended::Suspended;
use self::unread::Unread;
use super::clients::OpenClient;
use super::queues::Keys;
use crate::few::FewMap;

pub(crate) use self::requests::{Request, Requests, ResumeOn};
pub(crate) use self::session::{CheckedOut, Session};

/// All sessions and their pending output.
#[derive(Default)]
pub(crate) struct Sessions {
    /// Boxed: the table is half empty at times.
    table: IdMap<SessionId, Box<Session>>,
    outputs: Vec<(SessionId, Output)>,
    send_targets: IdMap<SessionId, SendTargets>,
    /// Those whose virtual host was deleted. They may not use a new one of the same name.
    without_vhost: IdSet<SessionId>,
    /// Those whose first waiting request was begun, and goes on with a later turn.
    pub(crate) unfinished: IdSet<SessionId>,
    pub(crate) suspended: Suspended,
}

impl Sessions {
    #[inline]
    pub(crate) fn get(&self, id: SessionId) -> Option<&Session> {
        self.table.get(&id).map(Box::as_ref)
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, id: SessionId) -> Option<&mut Session> {
        self.table.get_mut(&id).map(Box::as_mut)
    }

    pub(crate) fn contains(&self, id: SessionId) -> bool {
        self.table.contains_key(&id)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Session> {
        self.table.values().map(Box::as_ref)
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (SessionId, &mut Session)> {
        self.table.iter_mut().map(|(id, session)| (*id, &mut **session))
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.table.len()
    }

    /// Takes out a session that is cleaned up.
    pub(crate) fn remove(&mut self, id: SessionId) -> Option<Box<Session>> {
        self.send_targets.remove(&id);
        self.without_vhost.remove(&id);
        self.unfinished.remove(&id);
        self.table.remove(&id)
    }

    /// Hands messages to a session, in whose outbox they count as `bytes`.
    pub(crate) fn deliver(&mut self, id: SessionId, delivery: Delivery, bytes: u64) {
        self.outputs.push((id, Output::Delivery { delivery, bytes }));
    }

    /// Counts `bytes` against the outbox of a session, and returns the session.
    #[inline]
    pub(crate) fn add_unread(&mut self, id: SessionId, bytes: u64) -> Option<&mut Session> {
        let session = self.table.get_mut(&id)?;
        session.unread.add(bytes);
        Some(session)
    }

    /// `bytes` have left the outbox of a session. Returns whether consumers wait for room in it.
    pub(crate) fn written(&mut self, id: SessionId, bytes: u64, now: Time) -> bool {
        let Some(session) = self.table.get_mut(&id) else { return false };
        session.unread.written(bytes, now);
        !session.paused.is_empty()
    }

    /// See [`crate::Dispatcher::take_outputs`].
    pub(crate) fn take_outputs(&mut self) -> Vec<(SessionId, Output)> {
        std::mem::take(&mut self.outputs)
    }

    /// See [`crate::Dispatcher::give_back`].
    pub(crate) fn give_back(&mut self, mut outputs: Vec<(SessionId, Output)>) {
        if self.outputs.is_empty() {
            outputs.clear();
            self.outputs = outputs;
        }
    }

    /// The persistent session that a connection has open.
    pub(crate) fn open_client_of(&self, id: SessionId) -> Result<&OpenClient, CommandError> {
        let client = self.table.get(&id).and_then(|session| session.client.as_ref());
        client.ok_or_else(|| {
            CommandError::Precondition("no persistent session is open on this connection".into())
        })
    }

    /// Adds a new session.
    pub(crate) fn open(&mut self, id: SessionId, vhost: &Arc<str>, user: &Arc<str>) {
        let session = Session {
            vhost: Arc::clone(vhost),
            user: Arc::clone(user),
            protocol: 0,
            client: None,
            consumers: FewMap::default(),
            windows: FewMap::default(),
            unread: Unread::default(),
            paused: Keys::default(),
            last_entry: 0,
            waiting: None,
            departure: None,
            has_left: false,
            closing: false,
            transactions: None,
            exclusive_queues: FewMap::default(),
            checked_out: None,
            no_local: None,
        };
        self.table.insert(id, Box::new(session));
    }

    /// The virtual host that a session may use.
    pub(crate) fn vhost_of(&self, id: SessionId) -> Result<Arc<str>, CommandError> {
        match self.table.get(&id) {
            None => Err(CommandError::Invalid("the session is over".into())),
            Some(session) if self.without_vhost.contains(&id) => {
                Err(CommandError::NotFound(format!("vhost '{}' is deleted", session.vhost)))
            }
            Some(session) => Ok(Arc::clone(&session.vhost)),
        }
    }

    /// The sessions of a virtual host, oldest first.
    pub(crate) fn in_vhost(&self, vhost: &str) -> Vec<SessionId> {
        let of_vhost = self
            .table
            .iter()
            .filter(|(id, s)| &*s.vhost == vhost && !self.without_vhost.contains(*id));
        let mut ids: Vec<SessionId> = of_vhost.map(|(id, _)| *id).collect();
        ids.sort_unstable();
        ids
    }

    /// Lets the sessions of a virtual host do nothing in it any more, and returns them.
    pub(crate) fn exclude_from(&mut self, vhost: &str) -> Vec<SessionId> {
        let users = self.in_vhost(vhost);
        for user in &users {
            if let Some(session) = self.table.get_mut(user) {
                self.without_vhost.insert(*user);
                session.client = None;
            }
        }
        users
    }
}

/// What a session is told.
#[derive(Debug)]
pub enum Output {
    /// News of any kind but deliveries.
    Event(Event),
    /// Messages for one of its consumers.
    Delivery {
        /// The messages.
        delivery: Delivery,
        /// What they count against the session's outbox bound, until [`crate::Dispatcher::written`]
        /// says that they are written.
        bytes: u64,
    },
}
