//! Creates the audit log entries that are committed together with their changes (ADR 46).

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::SystemTime;

use isthmus_api::audit_log::AuditEntry;
use isthmus_broker::{AuditStamp, Author, DefinitionChange, RecordChanges};
use isthmus_model::{SettingKey, Table, unix_ms};
use parking_lot::Mutex;

use super::change::{self, Changed};
use super::{SHOWN_MAX, store};

/// Requests that can add to their entries at the same time. Others continue in a new entry.
pub(super) const OPEN_MAX: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Recorder {
    last_id: Mutex<u64>,
    /// The entries of recent requests, the least recently used first.
    open: Mutex<VecDeque<(Author, AuditEntry)>>,
}

/// An entry without changes.
pub(super) fn new_entry(stamp: AuditStamp, author: &Author) -> AuditEntry {
    AuditEntry {
        id: stamp.id,
        timestamp: stamp.unix_ms,
        user: author.user.to_string(),
        address: author.address.ip().to_canonical().to_string(),
        protocol: author.protocol.to_owned(),
        changes: Vec::new(),
        changes_count: 0,
        can_undo: false,
    }
}

impl Recorder {
    /// IDs follow the time, so that a new leader does not reuse those of expired entries.
    pub(super) fn stamp(&self, now: SystemTime) -> AuditStamp {
        let (mut last_id, unix_ms) = (self.last_id.lock(), unix_ms(now));
        *last_id = (*last_id + 1).max(unix_ms * 1000);
        AuditStamp { id: *last_id, unix_ms }
    }

    /// Later entries get higher IDs than `id`.
    pub(super) fn continue_after(&self, id: u64) {
        let mut last_id = self.last_id.lock();
        *last_id = id.max(*last_id);
    }

    /// At the end of a term, open entries may include changes that will never be committed.
    pub(super) fn close_entries(&self) {
        self.open.lock().clear();
    }
}

impl RecordChanges for Recorder {
    fn record(
        &self,
        changes: Vec<(Author, &mut DefinitionChange)>,
    ) -> Vec<(SettingKey, Arc<Table>)> {
        let mut open = self.open.lock();
        let (mut closed, mut touched) = (Vec::new(), BTreeMap::new());
        for (author, change) in changes {
            let described =
                change::describe(&author, &change.added, &change.removed, change.messages.as_ref());
            let deleting = change::describe(&author, &[], change.deleting.as_slice(), None);
            if described.is_empty() && deleting.is_empty() {
                continue;
            }
            let own = open.iter().rposition(|(it, _)| *it == author).and_then(|at| open.remove(at));
            let mut entry =
                own.map_or_else(|| new_entry(self.stamp(SystemTime::now()), &author), |own| own.1);
            let room = SHOWN_MAX - entry.changes.len();
            entry.changes.extend(described.iter().take(room).map(Changed::show));
            entry.changes_count += described.len();
            change.audit = Some(AuditStamp { id: entry.id, unix_ms: entry.timestamp });
            let is_last = author.request == 0 && deleting.is_empty();
            touched.insert(entry.id, deleting);
            if is_last {
                closed.push(entry);
            } else {
                open.push_back((author, entry));
            }
        }
        let entries = closed.iter().chain(open.iter().map(|(_, entry)| entry));
        let settings = entries.filter_map(|entry| {
            let (deleting, mut entry) = (touched.get(&entry.id)?, entry.clone());
            // Only in the stored copy, because the last step of a deletion reports it again.
            entry.changes.splice(..0, deleting.iter().map(Changed::show));
            entry.changes_count += deleting.len();
            Some((store::key(entry.id), store::value(&entry)))
        });
        let (settings, excess) = (settings.collect(), open.len().saturating_sub(OPEN_MAX));
        open.drain(..excess);
        settings
    }
}
