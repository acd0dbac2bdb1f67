//! The leader's copy of the audit log: what retention keeps, and what is still to be stored.
//!
//! At the size limit, whoever uses the most space loses its oldest entry: first the management API
//! or the clients, then a user among them. So a flood of changes evicts its own entries.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use isthmus_api::audit_log::{AuditEntry, AuditLogStatus};

use super::SHOWN_MAX;
use crate::traffic::HTTP;

/// What an entry, a change and a value count beside their names, for field names and indexes.
const ENTRY_BYTES: usize = 512;
const CHANGE_BYTES: usize = 128;

/// The most entries that one turn deletes.
const DELETED_MAX: usize = 4096;

/// How much of the audit log is kept.
#[derive(Clone, Copy, Debug)]
pub struct AuditRetention {
    /// The maximum age of an entry.
    pub age: Duration,
    /// The maximum size of all entries.
    pub bytes: u64,
}

#[derive(Clone, Copy)]
enum Source {
    Management,
    /// Messaging protocols, whose clients may be anonymous.
    Clients,
}

fn source(entry: &AuditEntry) -> Source {
    if entry.protocol == HTTP { Source::Management } else { Source::Clients }
}

fn size(entry: &AuditEntry) -> u64 {
    let changes = entry.changes.iter().map(|it| {
        let values = it.values.iter().map(|value| CHANGE_BYTES + value.describe().len());
        CHANGE_BYTES + it.vhost.len() + it.name.len() + values.sum::<usize>()
    });
    (ENTRY_BYTES + entry.user.len() + changes.sum::<usize>()) as u64
}

/// The space that the entries of one source use.
#[derive(Default)]
struct Usage {
    bytes: u64,
    users: HashMap<String, UserUsage>,
    /// The [`UserUsage::rank`] of each user.
    ranks: BTreeSet<(u64, Reverse<u64>)>,
}

#[derive(Default)]
struct UserUsage {
    bytes: u64,
    /// By entry ID.
    sizes: BTreeMap<u64, u64>,
}

impl UserUsage {
    /// Its size and its oldest entry. The newest is not counted, so that it does not evict itself.
    fn rank(&self) -> Option<(u64, Reverse<u64>)> {
        let (oldest, newest) = (self.sizes.first_key_value()?, self.sizes.last_key_value()?);
        Some((self.bytes - newest.1, Reverse(*oldest.0)))
    }
}

impl Usage {
    /// Sets the size of an entry; 0 removes it.
    fn set(&mut self, entry: &AuditEntry, bytes: u64) {
        let user = self.users.entry(entry.user.clone()).or_default();
        if let Some(rank) = user.rank() {
            self.ranks.remove(&rank);
        }
        let before = user.sizes.remove(&entry.id).unwrap_or(0);
        user.sizes.extend((bytes > 0).then_some((entry.id, bytes)));
        user.bytes = user.bytes + bytes - before;
        self.bytes = self.bytes + bytes - before;
        self.ranks.extend(user.rank());
        if user.sizes.is_empty() {
            self.users.remove(&entry.user);
        }
    }
}

struct Record {
    entry: Arc<AuditEntry>,
    /// Whether the log may have it, so that it must be deleted there.
    is_written: bool,
}

/// What one turn writes.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) entries: Vec<Arc<AuditEntry>>,
    pub(super) deleted: Vec<u64>,
    pub(super) has_more: bool,
}

#[derive(Default)]
pub(super) struct History {
    /// `None` if nothing is stored.
    pub(super) retention: Option<AuditRetention>,
    /// Whether it includes the stored entries.
    pub(super) is_loaded: bool,
    records: BTreeMap<u64, Record>,
    usage: [Usage; 2],
    unwritten: BTreeSet<u64>,
    /// Written, but not committed yet.
    in_flight: BTreeSet<u64>,
    /// Still to be deleted from the log.
    obsolete: Vec<u64>,
    evicted: u64,
    pub(super) dropped: u64,
}

impl History {
    /// Oldest first.
    pub(super) fn entries(&self) -> impl DoubleEndedIterator<Item = &Arc<AuditEntry>> {
        self.records.values().map(|record| &record.entry)
    }

    /// Adds an entry, or appends its changes to the entry with the same ID.
    pub(super) fn add(&mut self, new: AuditEntry, is_stored: bool) {
        let (id, source) = (new.id, source(&new));
        match self.records.get_mut(&id) {
            Some(record) => {
                let entry = Arc::make_mut(&mut record.entry);
                entry.changes.extend(new.changes);
                entry.changes.truncate(SHOWN_MAX);
                entry.changes_count += new.changes_count;
                self.usage[source as usize].set(entry, size(entry));
            }
            // The rest of a long request whose entry was evicted.
            None if new.changes.is_empty() => return self.obsolete.push(id),
            None => self.insert(new, is_stored),
        }
        self.unwritten.extend((!is_stored).then_some(id));
        self.evict();
    }

    pub(super) fn contains(&self, id: u64) -> bool {
        self.records.contains_key(&id)
    }

    pub(super) fn load(&mut self, stored: Vec<AuditEntry>) {
        for entry in stored {
            if !self.records.contains_key(&entry.id) {
                self.insert(entry, true);
            }
        }
        self.is_loaded = true;
        self.evict();
    }

    fn insert(&mut self, entry: AuditEntry, is_written: bool) {
        self.usage[source(&entry) as usize].set(&entry, size(&entry));
        self.records.insert(entry.id, Record { entry: Arc::new(entry), is_written });
    }

    /// Returns whether the entry was written.
    pub(super) fn remove(&mut self, id: u64) -> bool {
        let Some(Record { entry, is_written }) = self.records.remove(&id) else { return false };
        self.usage[source(&entry) as usize].set(&entry, 0);
        self.unwritten.remove(&id);
        self.obsolete.extend(is_written.then_some(id));
        self.dropped += u64::from(!is_written);
        is_written
    }

    fn bytes(&self) -> u64 {
        self.usage.iter().map(|usage| usage.bytes).sum()
    }

    fn evict(&mut self) {
        while self.retention.is_some_and(|limit| self.bytes() > limit.bytes) {
            let larger = self.usage.iter().max_by_key(|usage| usage.bytes);
            let Some(&(_, Reverse(id))) = larger.and_then(|usage| usage.ranks.last()) else {
                return;
            };
            self.evicted += u64::from(self.remove(id));
        }
    }

    /// The IDs of the entries that are too old at `now_ms`.
    pub(super) fn expired(&self, now_ms: u64) -> Vec<u64> {
        let is_expired = |entry: &&Arc<AuditEntry>| {
            let age = Duration::from_millis(now_ms.saturating_sub(entry.timestamp));
            self.retention.is_some_and(|limit| age > limit.age)
        };
        self.entries().filter(is_expired).map(|entry| entry.id).collect()
    }

    pub(super) fn expire(&mut self, now_ms: u64) {
        for id in self.expired(now_ms) {
            self.remove(id);
        }
    }

    /// The next entries to store and delete. [`History::finish`] must follow.
    pub(super) fn next_batch(&mut self) -> Batch {
        let deleted = self.obsolete.split_off(self.obsolete.len().saturating_sub(DELETED_MAX));
        let mut batch = Batch { deleted, has_more: !self.obsolete.is_empty(), ..Batch::default() };
        self.in_flight = std::mem::take(&mut self.unwritten);
        for id in &self.in_flight {
            if let Some(record) = self.records.get_mut(id) {
                record.is_written = true;
                batch.entries.push(Arc::clone(&record.entry));
            }
        }
        batch
    }

    /// A batch that was not committed is written again.
    pub(super) fn finish(&mut self, batch: &Batch, is_committed: bool) {
        let written = std::mem::take(&mut self.in_flight);
        if !is_committed {
            let (kept, lost): (Vec<_>, Vec<_>) =
                written.into_iter().partition(|id| self.records.contains_key(id));
            self.unwritten.extend(kept);
            self.dropped += lost.len() as u64;
            self.obsolete.extend(&batch.deleted);
        }
    }

    /// Whether an entry is waiting to be stored.
    pub(super) fn is_pending(&self, id: u64) -> bool {
        self.unwritten.contains(&id) || self.in_flight.contains(&id)
    }

    pub(super) fn pending(&self) -> usize {
        self.unwritten.len() + self.in_flight.difference(&self.unwritten).count()
    }

    /// Forgets all entries at the end of a term. Returns how many were pending.
    pub(super) fn unload(&mut self) -> usize {
        let (pending, retention, evicted) = (self.pending(), self.retention, self.evicted);
        let dropped = self.dropped + pending as u64;
        *self = History { retention, evicted, dropped, ..History::default() };
        pending
    }

    pub(super) fn status(&self) -> AuditLogStatus {
        AuditLogStatus {
            entries: self.records.len(),
            bytes: self.bytes(),
            bytes_max: self.retention.map_or(0, |limit| limit.bytes),
            retention_seconds: self.retention.map_or(0, |limit| limit.age.as_secs()),
            pending: self.pending(),
            evicted: self.evicted,
            dropped: self.dropped,
        }
    }
}
