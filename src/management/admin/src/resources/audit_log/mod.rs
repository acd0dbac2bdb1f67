//! The audit log: who changed which definitions, when and from where. Each change is logged and
//! [stored](store). Deleted definitions stay in the leader's memory, so that they can be restored.

mod change;
mod history;
mod metrics;
mod operations;
mod recorder;
mod store;
#[cfg(test)]
mod tests;
mod values;

use std::borrow::Cow;
use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use axum::Json;
use axum::extract::{Path, State};
pub(crate) use isthmus_api::audit_log::AuditAction as Action;
use isthmus_api::audit_log::{AuditEntry, AuditLogStatus};
use isthmus_api::field;
use isthmus_broker::{AuditStamp, Author, Change, Definition, NewChanges};
use isthmus_definitions::acts_as;
use isthmus_definitions::objects::user::owner;
use isthmus_model::SettingKind;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

pub(crate) use self::change::{Changed, MESSAGES};
pub use self::history::AuditRetention;
use self::history::History;
use self::recorder::{OPEN_MAX, Recorder, new_entry};
use crate::api::caller::{Caller, Tag};
use crate::api::pages::{Key, Part, Row};
use crate::api::routes::{Route, table};
use crate::api::signature::List;
use crate::api::view::spawn_blocking;
use crate::api::{ApiError, ApiState, request};
use crate::resources::definitions::{ImportResponse, import_response};

pub(super) const ROUTES: &[Route] = table! {
    get    "/api/activity" administrator list "The audit log: changes of definitions, newest first";
    get    "/api/activity/status" administrator status "The size and limits of the audit log, and how many entries were not stored";
    post   "/api/activity/{id}/undo" administrator undo "Restore the definitions that a change has deleted";
};

/// Not the module's path, because users filter their logs by it.
const LOG_TARGET: &str = "isthmus_admin::api::activity";

/// The targets of the audit log's lines in the broker's log.
pub const AUDIT_LOG_TARGETS: [&str; 2] = [LOG_TARGET, change::LOG_TARGET];

/// Recent requests that can be undone.
const REMEMBERED_MAX: usize = 1000;

/// How long deleted definitions are kept.
const KEPT: Duration = Duration::from_secs(3600);

/// Changes of one entry that are shown and logged one by one. An import can have 100,000.
const SHOWN_MAX: usize = 100;

/// The most deleted definitions that are kept of one entry, and of all: some 20 MB.
const DEFINITIONS_MAX: usize = 10_000;
const ALL_DEFINITIONS_MAX: usize = 50_000;
const TOO_MUCH: &str = "the change was too large to keep";

/// A recent request.
struct Entry {
    stamp: AuditStamp,
    /// Whether it is stored together with its changes, instead of by the writer.
    is_atomic: bool,
    at: SystemTime,
    author: Author,
    /// The number of its changes.
    count: usize,
    /// What was deleted, for as long as it can be brought back.
    deleted: Vec<Definition>,
    /// Why it cannot be brought back.
    final_because: Option<&'static str>,
}

#[derive(Default)]
pub(crate) struct AuditLog {
    last: Mutex<Last>,
    /// Wakes the writer.
    changed: Notify,
    /// Tells the writer not to wait for more entries.
    awaited: Notify,
    /// Changes whenever the writer has loaded or stored entries.
    progress: watch::Sender<()>,
}

#[derive(Default)]
struct Last {
    /// Oldest first.
    entries: VecDeque<Entry>,
    recorder: Arc<Recorder>,
    history: History,
}

impl AuditLog {
    /// Records the changes of a broker for as long as it runs. Once it leads no longer, others may change
    /// things unseen, and nothing can be undone.
    pub(crate) fn follow(
        self: &Arc<Self>,
        changes: &Arc<NewChanges>,
        mut leads: watch::Receiver<bool>,
    ) {
        let (weak, changes) = (Arc::downgrade(self), Arc::clone(changes));
        let recorder = Arc::clone(&self.last.lock().recorder);
        changes.watch(recorder);
        isthmus_tasks::critical("audit-recorder", async move {
            loop {
                let is_over = tokio::select! {
                    () = changes.wait() => false,
                    Ok(()) = leads.changed() => !*leads.borrow_and_update(),
                };
                let Some(audit_log) = weak.upgrade() else { return };
                audit_log.catch_up(&changes);
                if is_over {
                    let mut last = audit_log.last.lock();
                    last.entries.clear();
                    last.recorder.close_entries();
                }
            }
        })
        .spawn();
    }

    /// Records what has changed by now.
    fn catch_up(&self, changes: &NewChanges) {
        // Locked first: two that catch up at once must not mix up the order.
        let mut last = self.last.lock();
        let changes = changes.take();
        if !changes.is_empty() {
            self.changed.notify_one();
        }
        changes.into_iter().for_each(|change| last.add(change, SystemTime::now()));
    }
}

impl Last {
    fn add(&mut self, change: Change, now: SystemTime) {
        let Change { author, added, removed, is_complete, messages, audit } = change;
        let changes = change::describe(&author, &added, &removed, messages.as_ref());
        if changes.is_empty() {
            return;
        }
        let at = self.activity_of(author, audit, now);
        let has_removed = !removed.is_empty();
        let users: Vec<Box<str>> =
            changes.iter().filter_map(Changed::deleted_user).map(Into::into).collect();
        changes.iter().filter_map(Changed::created_user).for_each(|user| self.forget_owned(user));
        self.history.add(self.entries[at].add(changes, removed, is_complete), audit.is_some());
        users.iter().for_each(|user| self.forget_rights(user, at));
        if has_removed {
            self.limit_deleted();
        }
    }

    /// The place of the entry of this request, which is added if it is new.
    fn activity_of(
        &mut self,
        author: Author,
        stored: Option<AuditStamp>,
        now: SystemTime,
    ) -> usize {
        self.forget(now);
        let is_same =
            |it: &Entry| it.is_atomic.then_some(it.stamp) == stored && it.author == author;
        let known = (author.request != 0).then(|| self.entries.iter().rposition(is_same));
        known.flatten().unwrap_or_else(|| {
            self.entries.push_back(Entry {
                stamp: stored.unwrap_or_else(|| self.recorder.stamp(now)),
                is_atomic: stored.is_some(),
                at: now,
                author,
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
            // Other changes must not displace a deletion that can still be undone.
            let is_final =
                |entry: &Entry| entry.deleted.is_empty() || entry.why_final(now).is_some();
            let spare = self.entries.iter().take(REMEMBERED_MAX - OPEN_MAX).position(is_final);
            self.entries.remove(spare.unwrap_or(0));
        }
        let is_over = |a: &&mut Entry| now.duration_since(a.at).is_ok_and(|age| age > KEPT);
        for entry in self.entries.iter_mut().take_while(is_over) {
            entry.deleted = Vec::new();
        }
    }
}

impl Entry {
    /// Logs further changes, and returns those that the history keeps.
    fn add(
        &mut self,
        changes: Vec<Changed>,
        removed: Vec<Definition>,
        is_complete: bool,
    ) -> AuditEntry {
        let only_deletes = changes.iter().all(|change| change.action == Action::Deleted);
        if changes.iter().any(|change| change.is_of_messages()) {
            self.final_because = Some("only definitions can be restored here; see the trash");
        } else if !only_deletes {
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
        let mut added = new_entry(self.stamp, &self.author);
        added.changes_count = changes.len();
        for mut change in changes {
            self.count += 1;
            if self.count <= SHOWN_MAX {
                change.log(&self.author);
                added.changes.push(change.show());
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
        added
    }

    /// Why what was deleted cannot be restored.
    fn why_final(&self, now: SystemTime) -> Option<&'static str> {
        let is_over = now.duration_since(self.at).is_ok_and(|age| age > KEPT);
        self.final_because.or(is_over.then_some("deleted definitions are kept for an hour"))
    }
}

/// An entry in the list, and whether it can be undone.
struct Listed(Arc<AuditEntry>, bool);

impl Row for Listed {
    type Shown = AuditEntry;

    fn name(&self) -> Cow<'_, str> {
        Cow::Borrowed(&self.0.user)
    }

    fn matches(&self, filter: impl Fn(&str) -> bool) -> bool {
        let AuditEntry { user, address, changes, .. } = &*self.0;
        let texts = changes.iter().flat_map(|it| [&*it.name, &*it.vhost, &*it.kind, it.verb()]);
        texts.chain([user.as_str(), address.as_str()]).any(filter)
    }

    fn key(&self, field: &str) -> Option<Key<'_>> {
        (field == field!(AuditEntry, id)).then_some(Key::Number(self.0.id as f64))
    }

    fn show(&self) -> AuditEntry {
        AuditEntry { can_undo: self.1, ..AuditEntry::clone(&self.0) }
    }
}

async fn list(
    State(api): ApiState,
    caller: Caller,
    part: Part,
) -> Result<List<AuditEntry>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    api.await_audit_log().await?;
    spawn_blocking(move || {
        let (last, now) = (api.audit_log.last.lock(), SystemTime::now());
        let undoable = last.entries.iter().filter(|entry| entry.why_final(now).is_none());
        let undoable: HashSet<u64> = undoable.map(|entry| entry.stamp.id).collect();
        let entries = last.history.entries().rev();
        let rows =
            Vec::from_iter(entries.map(|it| Listed(Arc::clone(it), undoable.contains(&it.id))));
        // Choosing rows yields to other work, and new changes need the lock.
        drop(last);
        part.of(&rows)
    })
    .await?
}

async fn status(State(api): ApiState) -> Result<Json<AuditLogStatus>, ApiError> {
    api.await_audit_log().await?;
    Ok(Json(api.audit_log.last.lock().history.status()))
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
    let (deleted, deleted_ms) = {
        let mut last = api.audit_log.last.lock();
        let is_listed = last.history.entries().any(|entry| entry.id == id);
        let Some(entry) = last.entries.iter_mut().find(|entry| entry.stamp.id == id) else {
            let why = "this cannot be undone: it is too old, or from before a restart or failover";
            return Err(if is_listed {
                ApiError::Invalid(why.to_owned())
            } else {
                ApiError::NotFound
            });
        };
        if let Some(why) = entry.why_final(SystemTime::now()) {
            return Err(ApiError::Invalid(format!("this cannot be undone: {why}")));
        }
        entry.final_because = Some("it was already undone");
        (std::mem::take(&mut entry.deleted), isthmus_model::unix_ms(entry.at))
    };
    let (working, kept) = (Arc::clone(&api), deleted.clone());
    let restoring = request::spawn(async move {
        let (definitions, creators) = (working.definitions()?, Default::default());
        Ok(definitions.restore(deleted, deleted_ms, &creators, &working.access_keys).await?)
    });
    let restored = restoring.await.unwrap_or(Err(ApiError::Unavailable));
    let left_out = restored.inspect_err(|_| {
        // It can be tried again.
        let mut last = api.audit_log.last.lock();
        if let Some(entry) = last.entries.iter_mut().find(|entry| entry.stamp.id == id) {
            (entry.final_because, entry.deleted) = (None, kept);
        }
    })?;
    Ok(import_response(left_out))
}
