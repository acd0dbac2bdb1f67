//! The trash, which keeps the messages of purged and deleted queues (ADR 59).
//!
//! Each item is a queue or a stream that is not listed. The management API restores an item by a
//! transfer or [in one step](restore), and deletes it when its time is over.

mod captures;
mod restore;

use std::sync::Arc;
use std::time::Duration;

use isthmus_model::internal::{Internal, TRASH_PREFIX, parking_queue};
use isthmus_model::loss::{Loss, LossReason, Subject, SubjectKind};
use isthmus_model::trash::TRASH_VHOST;
use isthmus_model::{
    CommandError, Lifetime, QueueDef, QueueId, Reply, Sequence, SessionId, Table, Time, Value,
};

pub(super) use self::captures::Capture;
use super::{Catalog, Declarations, TopologyEditor};
use crate::dispatcher::Dispatcher;
use crate::dispatcher::queues::{Queue, QueueEffect, TRASH_RECORD};
use crate::dispatcher::turn::{Turn, check_nesting};
use crate::policy::durable_queue;
use crate::trash_record::{self, BROKER, IS_LOST, NAME, VHOST};
use crate::{Fact, Ledger, MessageRun, Part, Placement, QueueLedger};

/// More sequences than any queue has.
const ALL_SEQUENCES: u64 = 1 << 62;

const FACT_BYTES: u64 = 32;

/// What the trash would get of a queue.
#[derive(Clone, Debug)]
pub struct TrashCandidate {
    /// The queue.
    pub id: QueueId,
    /// Its messages in any state.
    pub messages: u64,
    /// Its definition.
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
    /// Its virtual host, which may have been deleted.
    pub vhost: Arc<str>,
    /// Its name.
    pub name: Arc<str>,
    /// The queue that was purged or deleted.
    pub queue: Arc<str>,
    /// See [`ManageOp::UseTrash`](isthmus_model::ManageOp::UseTrash).
    pub record: Arc<Table>,
    /// The messages that are left.
    pub messages: u64,
    /// Their approximate size.
    pub bytes: u64,
    /// Whether they are those of a stream.
    pub is_stream: bool,
    /// Whether it has outlived its virtual host, and must return to it before a transfer.
    pub is_stranded: bool,
    /// Whether a transfer reads it.
    pub is_read: bool,
    /// If it is open for more messages: for how long it has got none.
    pub idle: Option<Duration>,
}

/// An item that is being filled.
#[derive(Debug)]
pub(crate) struct NewItem {
    pub(crate) id: QueueId,
    /// The last entry that adds to it.
    entry: u64,
}

impl NewItem {
    /// An item that exists already.
    pub(crate) fn reopen(id: QueueId, turn: &Turn) -> NewItem {
        NewItem { id, entry: turn.proposals.next_number() }
    }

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
    /// Its record, if it is an item.
    fn item_record(&self) -> Option<&Arc<Table>> {
        self.rare()?.trash_record.as_ref().filter(|_| self.is_trash())
    }

    /// The queue that the messages of an item were in.
    pub(crate) fn trashed_from(&self) -> Option<&str> {
        self.item_record()?.get(NAME)?.as_str()
    }

    /// The virtual host that an item came from.
    fn home_vhost(&self) -> Arc<str> {
        let deleted = self.item_record().and_then(|record| record.get(VHOST)?.as_str());
        deleted.map_or_else(|| Arc::clone(&self.vhost), Arc::from)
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
            id: self.id,
            messages: self.messages(),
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

    pub(crate) fn trash_ids(&self) -> impl Iterator<Item = QueueId> {
        self.trash.iter().copied()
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
        record: Table,
    ) -> Option<NewItem> {
        self.open_item(vhost, trash_record::named(record, from), false)
    }

    /// Creates an item in `vhost`, or outside of it if the record says that it is being deleted.
    fn open_item(&mut self, vhost: &Arc<str>, record: Table, is_stream: bool) -> Option<NewItem> {
        let mut vhost = Arc::clone(vhost);
        if record.get(VHOST).is_some() {
            vhost = TRASH_VHOST.into();
            if self.catalog.topology.declare_vhost(&vhost) == crate::topology::Declared::New {
                self.turn.proposals.add(Fact::DeclareVhost(Arc::clone(&vhost)), FACT_BYTES);
            }
        }
        let id = self.catalog.next_queue;
        let name = format!("{TRASH_PREFIX}{}", id.0);
        let def =
            Arc::new(if is_stream { QueueDef::stream(name.into()) } else { durable_queue(&name) });
        self.catalog.topology.declare_system_queue(&vhost, Arc::clone(&def), id).ok()?;
        self.add_queue(&vhost, def);
        self.catalog.trash.insert(id);
        let attributes = Table(vec![(TRASH_RECORD.to_owned(), Value::Map(record))]);
        self.queues.change_attributes(self.turn, id, attributes);
        Some(NewItem::reopen(id, self.turn))
    }

    /// Creates an item with all that the stream `from` has.
    fn copy_stream(&mut self, vhost: &Arc<str>, from: QueueId, record: Table) -> Option<QueueId> {
        let item = self.open_item(vhost, record, true)?;
        let to = item.id;
        self.turn.proposals.add(Fact::CopyStream { from, to }, FACT_BYTES);
        self.finish_item(item);
        Some(to)
    }

    /// Creates an item with the messages of the item `from`, which the caller deletes.
    fn move_item(
        &mut self,
        vhost: &Arc<str>,
        from: QueueId,
        record: Table,
        is_stream: bool,
    ) -> Option<QueueId> {
        if is_stream {
            return self.copy_stream(vhost, from, record);
        }
        let mut item = self.open_item(vhost, record, false)?;
        let to = item.id;
        item.add(self.turn, from, 0, ALL_SEQUENCES);
        let filling = self.catalog.filling.iter_mut().filter(|(old, _)| old.id == from);
        filling.for_each(|(old, _)| old.id = to);
        self.finish_item(item);
        Some(to)
    }

    /// An item is being removed. If that is because its virtual host goes to the trash, it follows.
    pub(super) fn forget_item(&mut self, item: &Queue) {
        self.forget_capture(item);
        let Some((deletion, record)) = self.catalog.captured_record(item).zip(item.item_record())
        else {
            return;
        };
        match deletion.get(VHOST).filter(|_| deletion.get(IS_LOST).is_none()) {
            Some(vhost) => {
                let mut record = captures::closed(record);
                trash_record::set(&mut record, VHOST, vhost.clone());
                self.move_item(&item.vhost, item.id, record, item.stream().is_some());
            }
            None => {
                let name = item.trashed_from().unwrap_or_default();
                let subject = Subject::new(SubjectKind::Queue, &item.vhost, name);
                self.stats.record_loss(Loss::new(subject, LossReason::NotInTrash, item.messages()));
            }
        }
    }

    /// The record for a queue that is being removed, if its deletion or a capture asks for one.
    fn record_of_deleted(&self, queue: &Queue) -> Option<Table> {
        let marked = queue.rare().and_then(|rare| rare.trash_record.as_deref());
        let is_stream = queue.stream().is_some();
        let mut record = match marked {
            Some(record) if !is_stream => return Some(record.clone()),
            Some(record) => record.clone(),
            // An empty stream still has its offsets.
            None if queue.messages() == 0 && (!is_stream || queue.next == 1) => return None,
            None => {
                let captured = self.catalog.captured_record(queue);
                let mut record = captured.or_else(|| self.record_of_expired(queue))?;
                let short = record.clone();
                let attributes = queue.attributes().cloned().unwrap_or_default();
                let (topology, def) = (&self.catalog.topology, &queue.def);
                trash_record::add_definition(&mut record, topology, &queue.vhost, def, &attributes);
                if check_record(&record).is_ok() { record } else { short }
            }
        };
        trash_record::add_declaration(&mut record, &queue.def, queue.attributes());
        Some(record)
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
        // It cannot exist without its connection.
        if matches!(def.lifetime, Lifetime::Exclusive(_)) {
            return Some(short);
        }
        let (mut whole, topology) = (short.clone(), &self.catalog.topology);
        trash_record::add_definition(&mut whole, topology, &queue.vhost, &def, &attributes);
        // The messages can be restored to another queue even without the definition.
        Some(if check_record(&whole).is_ok() { whole } else { short })
    }

    /// Keeps the messages of a queue that is being removed, if its deletion has asked for that.
    pub(super) fn trash_deleted(&mut self, queue: &mut Queue) {
        let Some(record) = self.record_of_deleted(queue) else { return };
        let is_stream = queue.stream().is_some();
        if record.get(IS_LOST).is_some() || is_stream && !self.turn.has_newest_format() {
            return queue.record_untrashed(self.stats, queue.messages());
        }
        let record = trash_record::named(record, &queue.def.name);
        if is_stream {
            self.copy_stream(&queue.vhost, queue.id, record);
            return;
        }
        let Some(mut item) = self.open_item(&queue.vhost, record, false) else { return };
        // First, because this fact replaces all that the item has in its range.
        if queue.is_stored() {
            item.add(self.turn, queue.id, 0, queue.next);
        }
        let has_space = self.turn.has_move_space(queue.transient_bytes_to_trash());
        if !has_space {
            queue.record_untrashed(self.stats, queue.volatile().len());
        }
        let is_kept = !queue.is_memory_only() && has_space;
        match queue.take_volatile().filter(|runs| is_kept && !runs.is_empty()) {
            Some(runs) => {
                self.catalog.filling.push_back((item, runs));
                self.fill_trash();
            }
            None => self.finish_item(item),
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
                true => self.finish_item(item),
                false => self.catalog.filling.push_front((item, runs)),
            }
        }
    }

    fn finish_item(&mut self, item: NewItem) {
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
        let can_be_kept = |queue: &&mut Queue| queue.is_listed();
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
        (!queue.is_trash())
            .then(|| TrashCandidate { parked_bytes, ..queue.trash_candidate(ledger) })
    }

    /// At most how many messages of a queue are older than `age`, and whether that is exact.
    pub fn older_than(&self, ledger: &Ledger, id: QueueId, age: Duration) -> (u64, bool) {
        let age = Time::from_millis(age.as_millis() as u64);
        let until = Time(self.turn.clock.log.0.saturating_sub(age.0));
        self.queues.get(id).map_or((0, true), |queue| queue.arrived_until(ledger, until))
    }

    /// The messages and bytes that a virtual host has in its queues and streams.
    pub fn size_of_vhost(&self, vhost: &str) -> (u64, u64) {
        let queues = self.catalog.topology.unsorted_queues(vhost).into_iter().flatten();
        let sizes = queues.filter_map(|entry| self.queues.get(entry.id));
        sizes.fold((0, 0), |sum, queue| (sum.0 + queue.messages(), sum.1 + queue.size().1))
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

    /// An item of the trash, if it is committed.
    pub fn trash_item(&self, ledger: &Ledger, id: QueueId) -> Option<TrashItem> {
        let (queue, stored) = self.queues.get(id).zip(ledger.queue(id))?;
        Some(TrashItem {
            id,
            record: Arc::clone(queue.item_record()?),
            vhost: queue.home_vhost(),
            name: Arc::clone(&queue.def.name),
            queue: queue.trashed_from().unwrap_or_default().into(),
            messages: stored.stored_messages(),
            bytes: stored.stored_bytes(),
            is_stream: queue.stream().is_some(),
            is_stranded: &*queue.vhost == TRASH_VHOST,
            is_read: !queue.consumers.is_empty() || queue.checked_out() > 0,
            idle: self.idle_time_of(queue),
        })
    }

    /// The committed items of the trash, oldest first.
    pub fn trash(&self, ledger: &Ledger) -> Vec<TrashItem> {
        self.catalog.trash.iter().filter_map(|id| self.trash_item(ledger, *id)).collect()
    }
}
