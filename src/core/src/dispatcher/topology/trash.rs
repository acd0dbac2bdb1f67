//! The trash, which keeps the messages of purged and deleted queues (ADR 59).
//!
//! Each item is a queue that is not listed. The management API restores an item by a transfer, and
//! deletes it when its time is over.

use std::sync::Arc;

use isthmus_model::internal::{Internal, TRASH_PREFIX, parking_queue};
use isthmus_model::{CommandError, QueueDef, QueueId, Reply, Sequence, SessionId, Table, Value};

use super::{Catalog, Declarations, TopologyEditor};
use crate::dispatcher::Dispatcher;
use crate::dispatcher::queues::{Queue, QueueEffect, TRASH_RECORD};
use crate::dispatcher::turn::{Turn, check_nesting};
use crate::policy::durable_queue;
use crate::{Fact, Ledger, MessageRun, Part, Placement, QueueLedger, trash_record};

/// The field that the dispatcher adds to a record: the name of the queue.
const QUEUE: &str = "queue";

const FACT_BYTES: u64 = 32;

/// The user of the items that the broker creates by itself, as the audit log names it.
const BROKER: &str = "(broker)";

/// What the trash would get of a queue.
#[derive(Clone, Debug)]
pub struct TrashCandidate {
    /// The queue's definition.
    pub def: Arc<QueueDef>,
    /// Its attributes.
    pub attributes: Arc<Table>,
    /// The approximate size of the messages that would be kept.
    pub bytes: u64,
    /// The same for its parked messages, which a deletion includes.
    pub parked_bytes: u64,
    /// The transient messages that its policy forbids storing.
    pub omitted: u64,
}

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
    pub(crate) id: QueueId,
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

    /// Logs messages that were only in memory.
    pub(crate) fn add_transient(&mut self, turn: &mut Turn, run: MessageRun) {
        let bytes = run.payload_bytes() + FACT_BYTES * u64::from(run.len);
        let MessageRun { first, len, batch, record, enqueued_at, annotations, .. } = run;
        let placements = vec![Placement { queue: self.id, first, record, len }];
        let fact = Fact::Promote { batch, placements, enqueued_at, delivery_count: 0, annotations };
        turn.proposals.add(fact, bytes);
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

    /// The size of the transient messages that the trash would get.
    fn transient_bytes_to_trash(&self) -> u64 {
        let bytes = |part: &Part| match part {
            Part::Here(run) => run.payload_bytes(),
            Part::Paged(_) => 0,
        };
        if self.is_memory_only() { 0 } else { self.volatile().iter().map(bytes).sum() }
    }

    fn trash_candidate(&self, ledger: &Ledger) -> TrashCandidate {
        let stored_bytes = ledger.queue(self.id).map_or(0, QueueLedger::stored_bytes);
        TrashCandidate {
            def: Arc::clone(&self.def),
            attributes: self.attributes().cloned().unwrap_or_default(),
            bytes: stored_bytes + self.transient_bytes_to_trash(),
            parked_bytes: 0,
            omitted: if self.is_memory_only() { self.volatile().len() } else { 0 },
        }
    }
}

impl Catalog {
    /// The record of [`ManageOp::UseTrash`](isthmus_model::ManageOp::UseTrash), which applies once.
    pub(crate) fn take_trash_record(&mut self, session: SessionId) -> Option<Table> {
        self.trash_records.remove(&session)
    }

    pub(crate) fn is_filling_trash(&self) -> bool {
        !self.filling.is_empty()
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

    /// The record of a queue that the broker deletes by itself. `None` for an empty internal queue,
    /// which has nothing to restore.
    pub(crate) fn own_trash_record(&self, ledger: &Ledger, id: QueueId) -> Option<Table> {
        let queue = self.queues.get(id)?;
        let TrashCandidate { def, attributes, bytes, .. } = queue.trash_candidate(ledger);
        if bytes == 0 && Internal::of(&def).is_some() {
            return None;
        }
        let short = trash_record::new(BROKER, self.turn.unix_time().as_millis(), bytes);
        let (mut whole, topology) = (short.clone(), &self.catalog.topology);
        trash_record::add_definition(&mut whole, topology, &queue.vhost, &def, &attributes);
        // The messages can be restored to another queue even without the definition.
        Some(if check_record(&whole).is_ok() { whole } else { short })
    }

    /// Keeps the messages of a queue that is being removed, if its deletion has asked for that.
    pub(super) fn trash_deleted(&mut self, queue: &mut Queue) {
        let Some(record) = queue.rare().and_then(|rare| rare.trash_record.as_deref()) else {
            return;
        };
        let Some(mut item) = self.open_trash(&queue.vhost, &queue.def.name, record.clone()) else {
            return;
        };
        // First, because this fact replaces all that the item has in its range.
        if queue.is_stored() {
            item.add(self.turn, queue.id, 0, queue.next);
        }
        let is_kept =
            !queue.is_memory_only() && self.turn.has_move_space(queue.transient_bytes_to_trash());
        match queue.take_volatile().filter(|runs| is_kept && !runs.is_empty()) {
            Some(runs) => {
                self.catalog.filling.push_back((item, runs));
                self.fill_trash();
            }
            None => self.finish_deleted(item),
        }
    }

    /// Logs as many transient messages of deleted queues as one turn may.
    pub(crate) fn fill_trash(&mut self) {
        while !self.catalog.filling.is_empty() && !self.turn.is_budget_spent() {
            let Some((mut item, mut runs)) = self.catalog.filling.pop_front() else { return };
            if let Some(run) = runs.first_from(0).and_then(|first| runs.slice(first, u64::MAX)) {
                runs.remove(run.first, run.len.into(), drop);
                item.add_transient(self.turn, run);
            }
            self.turn.budget.add_steps(1);
            match runs.is_empty() {
                true => self.finish_deleted(item),
                false => self.catalog.filling.push_front((item, runs)),
            }
        }
    }

    fn finish_deleted(&mut self, item: NewItem) {
        let early = item.finish(self.turn);
        debug_assert!(early.is_none(), "the next entry is not committed");
    }
}

/// Refuses a record that could not be read back from the log.
fn check_record(record: &Table) -> Result<(), CommandError> {
    check_nesting(&Table(vec![(TRASH_RECORD.to_owned(), Value::Map(record.clone()))]))
}

impl Declarations<'_> {
    pub(crate) fn use_trash(
        &mut self,
        session: SessionId,
        record: Table,
    ) -> Result<Reply, CommandError> {
        check_record(&record)?;
        self.catalog.trash_records.insert(session, record);
        Ok(Reply::Ok)
    }

    /// Passes a session's record to the queue that it deletes, which may take several turns.
    pub(super) fn mark_for_trash(&mut self, session: SessionId, id: QueueId) {
        let Some(record) = self.catalog.take_trash_record(session) else { return };
        let can_be_kept = |queue: &&mut Queue| queue.is_listed() && queue.stream().is_none();
        if let Some(queue) = self.queues.get_mut(id).filter(can_be_kept) {
            queue.rare_mut().trash_record = Some(Arc::new(record));
        }
    }
}

impl Dispatcher {
    /// What a purge or deletion of a queue could keep.
    pub fn trash_candidate(
        &self,
        ledger: &Ledger,
        vhost: &str,
        name: &str,
    ) -> Option<TrashCandidate> {
        let queue = self.queues.get(self.catalog.topology.queue(vhost, name).ok()?.id)?;
        let parking = self.catalog.topology.queue(vhost, &parking_queue(name)).ok();
        let parked = parking.and_then(|entry| ledger.queue(entry.id));
        let parked_bytes = parked.map_or(0, QueueLedger::stored_bytes);
        queue.is_listed().then(|| TrashCandidate { parked_bytes, ..queue.trash_candidate(ledger) })
    }

    /// The non-durable queues that the previous term has stored, in a fixed order.
    pub fn stored_non_durable_queues(&self) -> Vec<QueueId> {
        let queues = self.queues.iter().filter(|queue| queue.is_stored() && !queue.is_durable());
        let mut ids = Vec::from_iter(queues.map(|queue| queue.id));
        ids.sort_unstable();
        ids
    }

    /// Deletes a queue on the broker's own decision, and keeps it in the trash.
    pub fn delete_to_trash(&mut self, ledger: &Ledger, id: QueueId) {
        if !self.catalog.is_dying(id) {
            let record = self.topology_editor().own_trash_record(ledger, id).map(Arc::new);
            if let Some(queue) = self.queues.get_mut(id) {
                queue.rare_mut().trash_record = record;
            }
            self.topology_editor().delete_in_steps(id);
            self.clean_up_deleted_queues();
        }
    }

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
