//! The audit log: who changed which definitions, when and from where. Each change is logged, and
//! recent ones are kept so that operators can undo deletions.
//!
//! The record is in memory, on the node that leads; the log has all.

mod change;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use axum::extract::{Path, State};
pub(crate) use isthmus_api::audit_log::AuditAction as Action;
use isthmus_api::audit_log::AuditEntry;
use isthmus_api::field;
use isthmus_broker::{Author, Change, Definition, NewChanges};
use isthmus_definitions::acts_as;
use isthmus_definitions::objects::user::owner;
use isthmus_model::{SettingKind, unix_ms};
use parking_lot::Mutex;
use tokio::sync::watch;

use self::change::Changed;
use crate::api::caller::{Caller, Tag};
use crate::api::pages::{Key, Part, Row};
use crate::api::routes::{Route, table};
use crate::api::signature::List;
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError, ApiState, request};
use crate::resources::definitions::{ImportResponse, import_response};
use crate::traffic::HTTP;

pub(super) const ROUTES: &[Route] = table! {
    get    "/api/activity" administrator list "The audit log: recent changes of definitions, newest first";
    post   "/api/activity/{id}/undo" administrator undo "Restore the definitions that a change has deleted";
};

/// Not the module's path, because users filter their logs by it.
const LOG_TARGET: &str = "isthmus_admin::api::activity";

/// Entries that are remembered.
const REMEMBERED_MAX: usize = 1000;

/// How long deleted definitions are kept.
const KEPT: Duration = Duration::from_secs(3600);

/// Changes of one entry that are shown and logged one by one. An import can have 100,000.
const SHOWN_MAX: usize = 100;

/// The most deleted definitions that are kept of one entry, and of all: some 20 MB.
const DEFINITIONS_MAX: usize = 10_000;
const ALL_DEFINITIONS_MAX: usize = 50_000;
const TOO_MUCH: &str = "the change was too large to keep";

/// One request's changes.
struct Entry {
    id: u64,
    at: SystemTime,
    author: Author,
    /// The first of them.
    changes: Vec<Changed>,
    /// How many there are.
    count: usize,
    /// What was deleted, for as long as it can be brought back.
    deleted: Vec<Definition>,
    /// Why it cannot be brought back.
    final_because: Option<&'static str>,
}

/// The recent entries of the audit log.
#[derive(Default)]
pub(crate) struct AuditLog {
    last: Mutex<Last>,
}

#[derive(Default)]
struct Last {
    /// Oldest first.
    entries: VecDeque<Entry>,
    last_id: u64,
}

impl AuditLog {
    /// Records the changes of a broker for as long as it runs. Once it leads no longer, others may change
    /// things unseen, and the record ends.
    pub(crate) fn follow(
        self: &Arc<Self>,
        changes: &Arc<NewChanges>,
        mut leads: watch::Receiver<bool>,
    ) {
        let (weak, changes) = (Arc::downgrade(self), Arc::clone(changes));
        // Changes are kept from the first look on.
        self.add(changes.take());
        tokio::spawn(async move {
            loop {
                let is_over = tokio::select! {
                    () = changes.wait() => false,
                    Ok(()) = leads.changed() => !*leads.borrow_and_update(),
                };
                let Some(audit_log) = weak.upgrade() else { return };
                audit_log.catch_up(&changes);
                if is_over {
                    audit_log.last.lock().entries.clear();
                }
            }
        });
    }

    /// Records what has changed by now.
    fn catch_up(&self, changes: &NewChanges) {
        // Locked first: two that catch up at once must not mix up the order.
        let mut last = self.last.lock();
        changes.take().into_iter().for_each(|change| last.add(change, SystemTime::now()));
    }

    fn add(&self, changes: Vec<Change>) {
        let mut last = self.last.lock();
        changes.into_iter().for_each(|change| last.add(change, SystemTime::now()));
    }
}

impl Api {
    /// Records a change by the current request that is no definition, such as a stream's offset.
    pub(crate) fn audit(&self, action: Action, kind: &'static str, vhost: &str, name: &str) {
        if let Some(author) = request::author() {
            self.audit_as(author, Changed::new(action, kind, vhost, name));
        }
    }

    /// Records a cluster operation. It is authorised by the cluster's token, so it has no user.
    pub fn audit_cluster(
        &self,
        address: SocketAddr,
        action: Action,
        kind: &'static str,
        node: u16,
    ) {
        let author =
            Author { user: "(cluster operator)".into(), address, protocol: HTTP, request: 0 };
        self.audit_as(author, Changed::new(action, kind, "", &format!("node {node}")));
    }

    fn audit_as(&self, author: Author, change: Changed) {
        let Ok(broker) = self.broker() else { return };
        self.audit_log.catch_up(broker.changes());
        let mut last = self.audit_log.last.lock();
        let at = last.activity_of(author, SystemTime::now());
        let entry = &mut last.entries[at];
        entry.final_because = Some("only definitions can be restored");
        entry.add(vec![change], Vec::new(), true);
    }
}

impl Last {
    fn add(&mut self, change: Change, now: SystemTime) {
        let Change { author, added, removed, is_complete } = change;
        if author.protocol != HTTP && added.iter().chain(&removed).all(change::is_of_link) {
            return;
        }
        let changes = change::compare(&added, &removed);
        if changes.is_empty() {
            return;
        }
        let at = self.activity_of(author, now);
        let has_removed = !removed.is_empty();
        let users: Vec<Box<str>> =
            changes.iter().filter_map(Changed::deleted_user).map(Into::into).collect();
        changes.iter().filter_map(Changed::created_user).for_each(|user| self.forget_owned(user));
        self.entries[at].add(changes, removed, is_complete);
        users.iter().for_each(|user| self.forget_rights(user, at));
        if has_removed {
            self.limit_deleted();
        }
    }

    /// The place of the entry of this request, which is added if it is new.
    fn activity_of(&mut self, author: Author, now: SystemTime) -> usize {
        self.forget(now);
        let request = author.request;
        let is_same = |a: &Entry| request != 0 && a.author.request == request;
        self.entries.iter().rposition(is_same).unwrap_or_else(|| {
            self.last_id += 1;
            self.entries.push_back(Entry {
                id: self.last_id,
                at: now,
                author,
                changes: Vec::new(),
                count: 0,
                deleted: Vec::new(),
                final_because: None,
            });
            self.entries.len() - 1
        })
    }

    /// The entry at `at` has deleted `user`. Its permissions must not pass to a new user that
    /// has the same name; they may be restored with the user.
    fn forget_rights(&mut self, user: &str, at: usize) {
        let others = self.entries.iter_mut().enumerate().filter(|(other, _)| *other != at);
        for (_, entry) in others {
            let mut settings = entry.deleted.iter().filter_map(|definition| match definition {
                Definition::Setting { key, value } => Some((key, value)),
                _ => None,
            });
            let has_rights = settings.clone().any(|(key, value)| owner(key, value) == Some(user));
            let has_user =
                settings.any(|(key, _)| key.kind == SettingKind::User && *key.name == *user);
            if has_rights && !has_user {
                entry.deleted = Vec::new();
                entry.final_because = Some("the user has been deleted since");
            }
        }
    }

    /// `user` was created. Deleted bridges and the like must not come back with its permissions.
    fn forget_owned(&mut self, user: &str) {
        let is_owned = |definition: &Definition| match definition {
            Definition::Setting { key, value } => acts_as(key, value, user),
            _ => false,
        };
        for entry in &mut self.entries {
            if entry.deleted.iter().any(is_owned) {
                entry.deleted = Vec::new();
                entry.final_because = Some("its owner was deleted");
            }
        }
    }

    /// Gives up the oldest deleted definitions while there are too many.
    fn limit_deleted(&mut self) {
        let mut kept: usize = self.entries.iter().map(|entry| entry.deleted.len()).sum();
        for entry in &mut self.entries {
            if kept <= ALL_DEFINITIONS_MAX {
                return;
            }
            if !entry.deleted.is_empty() {
                kept -= entry.deleted.len();
                (entry.deleted, entry.final_because) = (Vec::new(), Some(TOO_MUCH));
            }
        }
    }

    /// Forgets the oldest entries, and deleted definitions whose time is over.
    fn forget(&mut self, now: SystemTime) {
        while self.entries.len() >= REMEMBERED_MAX {
            self.entries.pop_front();
        }
        let is_over = |a: &&mut Entry| now.duration_since(a.at).is_ok_and(|age| age > KEPT);
        for entry in self.entries.iter_mut().take_while(is_over) {
            entry.deleted = Vec::new();
        }
    }
}

impl Entry {
    fn add(&mut self, changes: Vec<Changed>, removed: Vec<Definition>, is_complete: bool) {
        let only_deletes = changes.iter().all(|change| change.action == Action::Deleted);
        if !only_deletes {
            self.final_because = Some("the change included more than deletions");
        } else if removed.iter().any(|definition| matches!(definition, Definition::Vhost(_))) {
            self.final_because = Some("the contents of a deleted virtual host are not kept");
        } else if !is_complete || self.deleted.len() + removed.len() > DEFINITIONS_MAX {
            self.final_because = Some(TOO_MUCH);
        }
        match self.final_because {
            Some(_) => self.deleted = Vec::new(),
            None => self.deleted.extend(removed),
        }
        for mut change in changes {
            self.count += 1;
            if self.changes.len() < SHOWN_MAX {
                change.log(&self.author);
                self.changes.push(change);
            } else if change.is_access_policy() {
                change.log(&self.author);
            } else if self.count == SHOWN_MAX + 1 || self.count.is_power_of_two() {
                let Author { user, address, protocol, .. } = &self.author;
                tracing::info!(
                    target: LOG_TARGET,
                    %user, %address, protocol, changes = self.count,
                    "definitions changed by the same request"
                );
            }
        }
    }

    /// A copy without the deleted definitions.
    fn summary(&self) -> Entry {
        let (author, changes) = (self.author.clone(), self.changes.clone());
        Entry { author, changes, deleted: Vec::new(), ..*self }
    }

    /// Why what was deleted cannot be restored.
    fn why_final(&self, now: SystemTime) -> Option<&'static str> {
        let is_over = now.duration_since(self.at).is_ok_and(|age| age > KEPT);
        self.final_because.or(is_over.then_some("deleted definitions are kept for an hour"))
    }

    fn show(&self, now: SystemTime) -> AuditEntry {
        let Author { user, address, protocol, .. } = &self.author;
        AuditEntry {
            id: self.id,
            timestamp: unix_ms(self.at),
            user: user.to_string(),
            address: address.ip().to_canonical().to_string(),
            protocol,
            changes: self.changes.iter().map(Changed::show).collect(),
            changes_count: self.count,
            can_undo: self.why_final(now).is_none(),
        }
    }
}

/// An entry in the list.
struct Listed<'a>(&'a Entry, SystemTime);

impl Row for Listed<'_> {
    type Shown = AuditEntry;

    fn name(&self) -> Cow<'_, str> {
        Cow::Borrowed(&self.0.author.user)
    }

    fn matches(&self, filter: impl Fn(&str) -> bool) -> bool {
        let Entry { author, changes, .. } = self.0;
        filter(&author.user)
            || filter(&author.address.ip().to_canonical().to_string())
            || changes.iter().any(|change| change.matches(&filter))
    }

    fn key(&self, field: &str) -> Option<Key<'_>> {
        (field == field!(AuditEntry, id)).then_some(Key::Number(self.0.id as f64))
    }

    fn show(&self) -> AuditEntry {
        self.0.show(self.1)
    }
}

async fn list(
    State(api): ApiState,
    caller: Caller,
    part: Part,
) -> Result<List<AuditEntry>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    api.audit_log.catch_up(api.broker()?.changes());
    // A copy, because choosing rows yields to other work, and new changes need the lock.
    let entries = api.audit_log.last.lock().entries.iter().rev().map(Entry::summary).collect();
    spawn_blocking(move || {
        let (entries, now): (Vec<Entry>, _) = (entries, SystemTime::now());
        part.of(&entries.iter().map(|entry| Listed(entry, now)).collect::<Vec<_>>())
    })
    .await?
}

/// Brings back what an entry has deleted: definitions, never messages. Answers 204, or 200 with what
/// could not be brought back.
async fn undo(
    State(api): ApiState,
    caller: Caller,
    Path(id): Path<u64>,
) -> Result<ImportResponse, ApiError> {
    caller.must_be(Tag::Administrator)?;
    // Whether it can be undone depends on what has happened since.
    api.audit_log.catch_up(api.broker()?.changes());
    let deleted = {
        let mut last = api.audit_log.last.lock();
        let found = last.entries.iter_mut().find(|entry| entry.id == id);
        let entry = found.ok_or(ApiError::NotFound)?;
        if let Some(why) = entry.why_final(SystemTime::now()) {
            return Err(ApiError::Invalid(format!("this cannot be undone: {why}")));
        }
        entry.final_because = Some("it was already undone");
        std::mem::take(&mut entry.deleted)
    };
    let (working, kept) = (Arc::clone(&api), deleted.clone());
    let restoring = request::spawn(async move {
        Ok(working.definitions()?.restore(deleted, &working.access_keys).await?)
    });
    let restored = restoring.await.unwrap_or(Err(ApiError::Unavailable));
    let left_out = restored.inspect_err(|_| {
        // It can be tried again.
        let mut last = api.audit_log.last.lock();
        if let Some(entry) = last.entries.iter_mut().find(|entry| entry.id == id) {
            (entry.final_because, entry.deleted) = (None, kept);
        }
    })?;
    Ok(import_response(left_out))
}
