//! Reports changes of definitions and their authors, for the audit log.

use std::collections::{HashMap, VecDeque};
use std::fmt::Debug;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use isthmus_core::{AuditStamp, Definition, DefinitionChange, DeletedMessages};
use isthmus_model::{SessionId, SettingKey, Table};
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
    /// See [`DefinitionChange::messages`].
    pub messages: Option<DeletedMessages>,
    /// See [`DefinitionChange::audit`].
    pub audit: Option<AuditStamp>,
}

/// Turns changes into audit log entries before they are proposed.
pub trait RecordChanges: Debug + Send + Sync {
    /// Stamps the changes of one log entry, and returns the settings to commit with them. It is
    /// called in a turn, so it must not block.
    fn record(
        &self,
        changes: Vec<(Author, &mut DefinitionChange)>,
    ) -> Vec<(SettingKey, Arc<Table>)>;
}

/// Committed changes that nobody has taken yet.
#[derive(Debug, Default)]
pub struct NewChanges {
    recorder: OnceLock<Arc<dyn RecordChanges>>,
    waiting: Mutex<Vec<Change>>,
    added: Notify,
}

impl NewChanges {
    /// Records and keeps changes from now on. Only the first call has an effect.
    pub fn watch(&self, recorder: Arc<dyn RecordChanges>) {
        self.recorder.set(recorder).ok();
    }

    /// The changes since the last call, oldest first. A change is available before its author gets
    /// the response.
    pub fn take(&self) -> Vec<Change> {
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
}

/// The engine's side of the audit log.
pub(crate) struct Auditor {
    pub(crate) changes: Arc<Changes>,
    pub(crate) registry: Arc<Registry>,
}

impl Auditor {
    /// Whom a session acts for; `None` for the broker itself.
    pub(crate) fn author(&self, session: SessionId) -> Option<Author> {
        self.changes.author(session).or_else(|| self.registry.author(session))
    }

    fn audited_author(&self, session: SessionId) -> Option<Author> {
        // The subscriptions of MQTT clients are part of their sessions.
        self.author(session).filter(|author| !author.protocol.starts_with("MQTT"))
    }

    /// See [`RecordChanges::record`].
    pub(crate) fn record(
        &self,
        changes: Vec<&mut DefinitionChange>,
    ) -> Vec<(SettingKey, Arc<Table>)> {
        let Some(recorder) = self.changes.new.recorder.get() else { return Vec::new() };
        let changes =
            changes.into_iter().filter_map(|it| Some((self.audited_author(it.session)?, it)));
        recorder.record(changes.collect())
    }

    /// Reports a committed change, before its author gets the response.
    pub(crate) fn report(&self, change: DefinitionChange) {
        let DefinitionChange { session, added, removed, is_complete, messages, audit, .. } = change;
        let new = &self.changes.new;
        if new.recorder.get().is_some()
            && let Some(author) = self.audited_author(session)
        {
            new.waiting.lock().push(Change {
                author,
                added,
                removed,
                is_complete,
                messages,
                audit,
            });
            new.added.notify_one();
        }
    }
}
