//! The trash, which keeps the stored messages of purged and deleted queues (ADR 59).
//!
//! Each item is a queue that is not listed. The management API restores an item by a transfer, and
//! deletes it when its time is over.

use std::sync::Arc;

use isthmus_model::internal::TRASH_PREFIX;
use isthmus_model::{CommandError, QueueId, Reply, Sequence, SessionId, Table, Value};

use super::{Catalog, Declarations, TopologyEditor};
use crate::dispatcher::Dispatcher;
use crate::dispatcher::queues::{Queue, QueueEffect, TRASH_RECORD};
use crate::dispatcher::turn::{Turn, check_nesting};
use crate::policy::durable_queue;
use crate::{Fact, Ledger};

/// The field that the dispatcher adds to a record: the name of the queue.
const QUEUE: &str = "queue";

const FACT_BYTES: u64 = 32;

/// What a purge or a deletion has put into the trash.
#[derive(Clone, Debug)]
pub struct TrashItem {
    /// The ID of the queue that keeps the messages.
    pub id: QueueId,
    /// Its virtual host.
    pub vhost: Arc<str>,
    /// Its name.
    pub name: Arc<str>,
    /// The queue that was purged or deleted.
    pub queue: Arc<str>,
    /// See [`ManageOp::UseTrash`](isthmus_model::ManageOp::UseTrash).
    pub record: Arc<Table>,
    /// The messages that are left.
    pub messages: u64,
}

/// An item that is being filled.
#[derive(Debug)]
pub(crate) struct NewItem {
    id: QueueId,
    /// The last entry that adds to it.
    entry: u64,
}

impl NewItem {
    /// Logs that stored messages move here.
    pub(crate) fn add(&mut self, turn: &mut Turn, from: QueueId, first: Sequence, len: u64) {
        let is_neighbour = turn.proposals.extend_last(0, |last| match last {
            Fact::Trash { first: f, len: l, to, .. } if *to == self.id && *f + *l == first => {
                *l += len;
                true
            }
            _ => false,
        });
        if !is_neighbour {
            turn.proposals.add(Fact::Trash { queue: from, first, len, to: self.id }, FACT_BYTES);
        }
        self.entry = turn.proposals.next_number();
    }

    /// Makes the messages ready once all are committed. Returns the effect if they already are.
    pub(crate) fn finish(self, turn: &mut Turn) -> Option<QueueEffect> {
        turn.proposals.after(self.entry, QueueEffect::Trashed { queue: self.id })
    }
}

impl Queue {
    /// The queue that the messages of an item were in.
    pub(crate) fn trashed_from(&self) -> Option<&str> {
        let record = self.rare()?.trash_record.as_ref().filter(|_| self.is_trash())?;
        record.get(QUEUE)?.as_str()
    }
}

impl Catalog {
    /// The record of [`ManageOp::UseTrash`](isthmus_model::ManageOp::UseTrash), which applies once.
    pub(crate) fn take_trash_record(&mut self, session: SessionId) -> Option<Table> {
        self.trash_records.remove(&session)
    }
}

impl TopologyEditor<'_> {
    /// Creates an item for the messages of queue `from`.
    pub(crate) fn open_trash(
        &mut self,
        vhost: &Arc<str>,
        from: &str,
        mut record: Table,
    ) -> Option<NewItem> {
        let id = self.catalog.next_queue;
        let def = Arc::new(durable_queue(&format!("{TRASH_PREFIX}{}", id.0)));
        self.catalog.topology.declare_system_queue(vhost, Arc::clone(&def), id).ok()?;
        self.add_queue(vhost, def);
        self.catalog.trash.insert(id);
        record.0.insert(0, (QUEUE.to_owned(), Value::String(from.to_owned())));
        let attributes = Table(vec![(TRASH_RECORD.to_owned(), Value::Map(record))]);
        self.queues.change_attributes(self.turn, id, attributes);
        Some(NewItem { id, entry: self.turn.proposals.next_number() })
    }

    /// Keeps the messages of a queue that is being removed, if its deletion has asked for that.
    pub(super) fn trash_deleted(&mut self, queue: &Queue) {
        let Some(record) = queue.rare().and_then(|rare| rare.trash_record.as_deref()) else {
            return;
        };
        if let Some(mut item) = self.open_trash(&queue.vhost, &queue.def.name, record.clone()) {
            item.add(self.turn, queue.id, 0, queue.next);
            let early = item.finish(self.turn);
            debug_assert!(early.is_none(), "the next entry is not committed");
        }
    }
}

impl Declarations<'_> {
    pub(crate) fn use_trash(
        &mut self,
        session: SessionId,
        record: Table,
    ) -> Result<Reply, CommandError> {
        check_nesting(&Table(vec![(TRASH_RECORD.to_owned(), Value::Map(record.clone()))]))?;
        self.catalog.trash_records.insert(session, record);
        Ok(Reply::Ok)
    }

    /// Passes a session's record to the queue that it deletes, which may take several turns.
    pub(super) fn mark_for_trash(&mut self, session: SessionId, id: QueueId) {
        let Some(record) = self.catalog.take_trash_record(session) else { return };
        let can_be_kept = |queue: &&mut Queue| {
            queue.is_durable() && queue.is_listed() && queue.stream().is_none()
        };
        if let Some(queue) = self.queues.get_mut(id).filter(can_be_kept) {
            queue.rare_mut().trash_record = Some(Arc::new(record));
        }
    }
}

impl Dispatcher {
    /// The committed items of the trash, oldest first.
    pub fn trash(&self, ledger: &Ledger) -> Vec<TrashItem> {
        let item = |id: &QueueId| {
            let queue = self.queues.get(*id)?;
            Some(TrashItem {
                id: *id,
                vhost: Arc::clone(&queue.vhost),
                name: Arc::clone(&queue.def.name),
                queue: queue.trashed_from()?.into(),
                record: queue.rare()?.trash_record.clone()?,
                messages: ledger.queue(*id)?.runs.len(),
            })
        };
        self.catalog.trash.iter().filter_map(item).collect()
    }
}
