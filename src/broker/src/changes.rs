//! Reports changes of definitions and their authors, for the audit log.

use std::collections::{HashMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use isthmus_core::{Definition, DefinitionChange};
use isthmus_model::SessionId;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::registry::Registry;

/// Who has changed a definition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Author {
    /// The user's name.
    pub user: Arc<str>,
    /// From where.
    pub address: SocketAddr,
    /// By which protocol.
    pub protocol: &'static str,
    /// The request, where one request makes several changes; 0 otherwise.
    pub request: u64,
}

/// A committed change of definitions.
#[derive(Debug)]
pub struct Change {
    /// Who has made it.
    pub author: Author,
    /// What is defined since.
    pub added: Vec<Definition>,
    /// What was defined before; see [`DefinitionChange::removed`].
    pub removed: Vec<Definition>,
    /// Whether everything that was removed is in the list.
    pub is_complete: bool,
}

/// Committed changes that nobody has taken yet.
#[derive(Debug, Default)]
pub struct NewChanges {
    /// Whether anybody takes them; otherwise they are not kept.
    is_watched: AtomicBool,
    waiting: Mutex<Vec<Change>>,
    added: Notify,
}

impl NewChanges {
    /// The changes since the last call, oldest first. Changes before the first call are not kept. A
    /// change is available before its author gets the response.
    pub fn take(&self) -> Vec<Change> {
        self.is_watched.store(true, Ordering::Relaxed);
        std::mem::take(&mut *self.waiting.lock())
    }

    /// Completes once there are changes.
    pub async fn wait(&self) {
        self.added.notified().await;
    }
}

/// Collects changes of definitions for the audit log.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    pub(crate) new: Arc<NewChanges>,
    authors: Mutex<Authors>,
}

/// The authors of what sessions within the process do that no connection stands behind: those of the
/// last [`AUTHORS_MAX`] sessions. A session may end before what it has changed is committed.
#[derive(Debug, Default)]
struct Authors {
    by_session: HashMap<SessionId, Author>,
    /// Oldest first.
    sessions: VecDeque<SessionId>,
}

/// An import has up to 512 sessions at once.
const AUTHORS_MAX: usize = 4096;

impl Changes {
    pub(crate) fn set_author(&self, session: SessionId, author: Author) {
        let mut authors = self.authors.lock();
        if authors.by_session.insert(session, author).is_none() {
            authors.sessions.push_back(session);
        }
        if authors.sessions.len() > AUTHORS_MAX
            && let Some(oldest) = authors.sessions.pop_front()
        {
            authors.by_session.remove(&oldest);
        }
    }

    /// On whose behalf a session within the process acts, if it was said.
    pub(crate) fn author(&self, session: SessionId) -> Option<Author> {
        self.authors.lock().by_session.get(&session).cloned()
    }

    /// Reports a change, unless the broker itself made it. Called in a turn, before the author gets
    /// the response.
    pub(crate) fn tell(&self, registry: &Registry, change: DefinitionChange) {
        if !self.new.is_watched.load(Ordering::Relaxed) {
            return;
        }
        let DefinitionChange { session, added, removed, is_complete } = change;
        let Some(author) = self.author(session).or_else(|| registry.author(session)) else {
            return;
        };
        // What MQTT's clients subscribe to is part of their sessions.
        if author.protocol.starts_with("MQTT") {
            return;
        }
        self.new.waiting.lock().push(Change { author, added, removed, is_complete });
        self.new.added.notify_one();
    }
}
