//! The ledger: the state that every replica derives from the log.

mod catch_up;
mod clients;
mod fan_outs;
mod formats;
mod invisible;
mod memory;
mod restore;
mod retained;
mod salts;
mod salvage;
mod settings;
mod streams;
mod table;
#[cfg(test)]
mod tests;
mod time_jump;
mod trash;
mod write_out;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use isthmus_model::stream::StreamOptions;
use isthmus_model::{
    Annotations, Batch, Calendar, Creator, Destination, IdSalt, QueueDef, QueueId, Sequence, Table,
    Time, TopologyObject,
};

use crate::answers::Answers;
use crate::branches::Branches;
use crate::by_sequence::BySequence;
use crate::clients::Clients;
use crate::dedup::{DedupScope, DedupWindow};
use crate::fan_out::{FanOutId, Progress};
use crate::leases::Leases;
use crate::paging::Moved;
use crate::retained::Retained;
use crate::stream::StreamLedger;
use crate::topology::{Declared, QueueEntry, Removed, Topology, TopologyError};
use crate::vhost_bytes::{Account, VhostBytes};
use crate::{Fact, LogEntry, LogPosition, Members, MessageRun, Part, Placement, RunMap};

pub use self::catch_up::Omitted;
pub(crate) use self::clients::client_bytes;
pub use self::formats::{FORMAT_6, FORMAT_FIRST, FORMAT_NEWEST, Formats, FormatsHeard};
use self::memory::{Sharing, Unpaged};
use self::restore::Restoring;
pub use self::salvage::{DamagedPages, LOST_AND_FOUND, Salvage, SalvagedQueue};
pub use self::settings::Settings;
pub use self::streams::StoredEnds;
use self::table::QueueTable;
pub use self::write_out::PagingScope;

/// Durable messages, delivery counts, topology, settings and sessions, as the log states them.
///
/// [`Ledger::apply`] is a pure function of what was applied before: it routes nothing, compares
/// no clocks, iterates over nothing in hash order and selects no message, so that every replica
/// that applied the same entries holds the same.
#[derive(Clone, Debug)]
pub struct Ledger {
    topology: Topology,
    /// Unfinished deletions of virtual hosts and exchanges ([`Fact::Deleting`]).
    deleting: BTreeSet<(Arc<str>, Option<Arc<str>>)>,
    /// Shared with copies of the ledger until they differ.
    queues: QueueTable,
    settings: Settings,
    /// Shared with copies of the ledger until they differ.
    windows: BTreeMap<DedupScope, Arc<DedupWindow>>,
    /// Shared with copies of the ledger until they differ.
    answers: BTreeMap<DedupScope, Arc<Answers>>,
    clients: Clients,
    branches: Branches,
    fan_outs: BTreeMap<FanOutId, Progress>,
    retained: Retained,
    next_queue: QueueId,
    term: u64,
    /// The salt of new messages.
    salt: IdSalt,
    /// The number of the term's latest entry.
    number: u64,
    /// The members of the cluster; none for a single node.
    members: Option<Arc<Members>>,
    formats: Formats,
    /// Shared by the queues that have none.
    no_attributes: Arc<Table>,
    time: Time,
    calendar: Arc<Calendar>,
    /// The index of the entry that is being applied; 0 if it is not in the log.
    index: u64,
    unpaged: Unpaged,
    /// How many of its messages are in pages.
    paged_len: u64,
    vhost_bytes: VhostBytes,
    /// State of a checkpoint that is being read.
    restoring: Restoring,
    /// Large queues that were deleted ([`Ledger::take_deleted`]).
    deleted: Vec<Arc<QueueLedger>>,
}

/// Runs of messages from which on the memory of a deleted queue is not freed at once.
const LARGE_RUNS: usize = 1000;

/// One durable queue's part of the ledger.
#[derive(Clone, Debug)]
pub struct QueueLedger {
    /// Its virtual host.
    pub vhost: Arc<str>,
    account: Account,
    /// As it was declared.
    pub def: Arc<QueueDef>,
    /// Unsettled messages; of a stream, its tail.
    pub runs: RunMap,
    /// Whether other queues may have the bodies of its unpaged messages.
    shares_bodies: bool,
    /// The sequence that the next message gets at least.
    pub next: Sequence,
    /// Messages below may have been delivered in an earlier term.
    pub redelivered_below: Sequence,
    /// See [`Fact::Watermark`].
    pub watermark: Sequence,
    /// The salts of messages of earlier terms, each with the sequence at which it ends.
    earlier_salts: Vec<(Sequence, IdSalt)>,
    /// Those of its messages that are not visible.
    pub leases: Leases,
    /// When its messages were first taken ([`Fact::FirstTaken`]).
    pub first_taken: BySequence<Time>,
    /// What may change about it ([`Fact::QueueAttributes`]).
    pub attributes: Arc<Table>,
    /// If it is a stream.
    pub stream: Option<Box<StreamLedger>>,
}

impl Default for Ledger {
    fn default() -> Self {
        Ledger::new()
    }
}

impl Ledger {
    /// The ledger before the first entry.
    pub fn new() -> Ledger {
        Ledger {
            topology: Topology::new(),
            deleting: BTreeSet::new(),
            queues: QueueTable::default(),
            settings: Settings::default(),
            windows: BTreeMap::new(),
            answers: BTreeMap::new(),
            clients: Clients::default(),
            branches: Branches::default(),
            fan_outs: BTreeMap::new(),
            retained: Retained::default(),
            next_queue: QueueId(1),
            term: 0,
            salt: IdSalt::NONE,
            number: 0,
            members: None,
            formats: Formats::default(),
            no_attributes: Arc::default(),
            time: Time(0),
            calendar: Arc::default(),
            index: 0,
            unpaged: Unpaged::default(),
            paged_len: 0,
            vhost_bytes: VhostBytes::default(),
            restoring: Restoring::default(),
            deleted: Vec::new(),
        }
    }

    /// Large queues that were deleted. Freeing the memory of a million messages takes a while, which
    /// others need not wait for: their owner drops them elsewhere.
    pub fn take_deleted(&mut self) -> Vec<Arc<QueueLedger>> {
        std::mem::take(&mut self.deleted)
    }

    /// The durable topology.
    pub fn topology(&self) -> &Topology {
        &self.topology
    }

    /// Unfinished deletions: a virtual host, and the exchange unless the whole of it is deleted.
    pub(crate) fn deleting(&self) -> impl Iterator<Item = (Arc<str>, Option<Arc<str>>)> {
        self.deleting.iter().cloned()
    }

    /// What operators have defined.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Deduplication windows of durable exchanges and queues, as far as keys are in them.
    pub fn windows(&self) -> &BTreeMap<DedupScope, Arc<DedupWindow>> {
        &self.windows
    }

    /// Two-phase transactions that are prepared, or that an operator has completed.
    pub fn branches(&self) -> &Branches {
        &self.branches
    }

    /// The ledger of a durable queue.
    pub fn queue(&self, id: QueueId) -> Option<&QueueLedger> {
        self.queues.get(id).map(|queue| &**queue)
    }

    /// The id that the next queue gets at least.
    pub fn next_queue(&self) -> QueueId {
        self.next_queue
    }

    /// The latest term that began.
    pub fn term(&self) -> u64 {
        self.term
    }

    /// The members of the cluster; none for a single node.
    pub fn members(&self) -> Option<&Arc<Members>> {
        self.members.as_ref()
    }

    /// Whether an entry at `position` counts: it begins a later term, or directly follows the term's
    /// latest entry.
    pub fn admits(&self, position: LogPosition) -> bool {
        #[cfg(debug_assertions)]
        if crate::planted::ignores_positions() {
            return true;
        }
        match position.number {
            0 => position.term > self.term,
            number => position.term == self.term && number == self.number + 1,
        }
    }

    /// Converts log times to timestamps.
    pub fn calendar(&self) -> &Arc<Calendar> {
        &self.calendar
    }

    /// The timestamp of the latest entry.
    pub fn unix_time(&self) -> Time {
        self.calendar.to_unix(self.time)
    }

    /// The log time of the latest entry.
    pub fn time(&self) -> Time {
        self.time
    }

    /// How many of its messages are in pages or segments.
    pub fn paged_len(&self) -> u64 {
        self.paged_len
    }

    /// What the stored queues of each virtual host hold, and whose storage the latest entry has changed.
    pub(crate) fn vhost_bytes(&self) -> &VhostBytes {
        &self.vhost_bytes
    }

    /// Applies a committed entry, which must be the next in the log.
    ///
    /// # Panics
    /// If the entry contradicts the ledger (a queue declared twice, a sequence used twice). Going on
    /// would spread the damage.
    pub fn apply(&mut self, entry: &LogEntry) {
        self.apply_at(0, entry);
    }

    /// As [`Ledger::apply`], for the entry that the log has at `index`. A checkpoint can then refer to
    /// its bodies in the log.
    pub fn apply_at(&mut self, index: u64, entry: &LogEntry) {
        self.index = index;
        assert!(entry.time >= self.time, "log time went back");
        self.time = entry.time;
        self.vhost_bytes.forget_changes();
        for fact in &entry.facts {
            self.apply_fact(fact);
        }
    }

    /// As [`Ledger::apply_at`], for an entry with a position. Returns whether it counts; a void entry
    /// changes nothing.
    ///
    /// # Panics
    /// As [`Ledger::apply`], and if an entry with number 0 does not begin the term of its position.
    pub fn apply_in_order(&mut self, index: u64, position: LogPosition, entry: &LogEntry) -> bool {
        if !self.admits(position) {
            return false;
        }
        self.apply_at(index, entry);
        assert_eq!(self.term, position.term, "an entry of another term than its position says");
        self.number = position.number;
        true
    }

    fn apply_fact(&mut self, fact: &Fact) {
        match fact {
            Fact::Term(term) => self.begin_term(*term),
            Fact::Calendar(calendar) => self.calendar = Arc::clone(calendar),
            Fact::Salt(salt) => self.change_salt(*salt),
            Fact::EarlierSalt { queue, end, salt } => {
                self.change(*queue, |queue| queue.earlier_salts.push((*end, *salt)));
            }
            Fact::DeclareVhost(_)
            | Fact::DeclareExchange { .. }
            | Fact::DeleteExchange { .. }
            | Fact::DeclareQueue { .. }
            | Fact::DeleteQueue { .. }
            | Fact::Bind { .. }
            | Fact::Unbind { .. }
            | Fact::DeleteVhost(_) => self.apply_topology(fact),
            Fact::Creator { vhost, object, creator } => {
                self.topology.set_creator(vhost, object, *creator);
            }
            Fact::Deleting { vhost, exchange } => {
                self.deleting.insert((Arc::clone(vhost), exchange.clone()));
            }
            Fact::Enqueue { batch, placements, annotations } => {
                for (placement, sharing) in Sharing::of_placements(placements) {
                    self.enqueue(batch, placement, annotations.as_ref(), sharing);
                }
            }
            Fact::FanOut(fan_out) => self.begin_fan_out(fan_out),
            Fact::Place { id, targets, placements } => self.place(*id, targets.clone(), placements),
            Fact::Settle { queue, first, len } => {
                self.change(*queue, |queue| {
                    queue.runs.remove(*first, *len, drop);
                    queue.leases.end(*first, *len);
                    queue.first_taken.end(*first, *len);
                });
            }
            Fact::Count { queue, first, len } => {
                #[cfg(debug_assertions)]
                if crate::planted::forgets_failures() {
                    return;
                }
                self.change(*queue, |queue| queue.runs.count_failed(*first, *len));
            }
            Fact::Move { queue, sequence, to, annotations } => {
                let at = self.time;
                self.apply_move(*queue, *sequence, to, (annotations, at, 0));
            }
            Fact::Trash { queue, first, len, to } => self.move_to_trash(*queue, *first, *len, *to),
            Fact::CopyStream { from, to } => self.copy_stream(*from, *to),
            Fact::QueueState { id, next, redelivered_below } => {
                self.change(*id, |queue| {
                    queue.next = *next;
                    queue.redelivered_below = *redelivered_below;
                });
            }
            Fact::Restore { queue, first, batch, enqueued_at, delivery_count, annotations } => {
                let run = MessageRun {
                    first: *first,
                    len: batch.records.len() as u32,
                    batch: Arc::clone(batch),
                    record: 0,
                    enqueued_at: *enqueued_at,
                    delivery_count: *delivery_count,
                    annotations: annotations.clone(),
                    logged_at: 0,
                };
                self.change(*queue, |queue| queue.insert(Part::Here(run)));
            }
            Fact::Promote { batch, placements, enqueued_at, delivery_count, annotations } => {
                for (placement, sharing) in Sharing::of_placements(placements) {
                    let Placement { queue, first, record, len } = placement;
                    let run = MessageRun {
                        first,
                        len,
                        batch: Arc::clone(batch),
                        record,
                        enqueued_at: *enqueued_at,
                        delivery_count: *delivery_count,
                        annotations: annotations.clone(),
                        logged_at: 0,
                    };
                    // A page may span its sequences.
                    self.change(queue, |queue| queue.runs.split_at(first));
                    self.insert_run(queue, run, sharing);
                }
            }
            Fact::Watermark { queue, below } => self.change(*queue, |it| it.watermark = *below),
            Fact::Logged { .. }
            | Fact::Copy(_)
            | Fact::Page(_)
            | Fact::PageIndex(_)
            | Fact::Paged { .. } => self.restore(fact),
            Fact::Remember { window, keys } => {
                // Its exchange or queue may have been deleted before this was committed.
                if self.has_window(window) {
                    let window = Arc::make_mut(self.windows.entry(window.clone()).or_default());
                    keys.iter().for_each(|(key, until)| window.remember(*key, *until, true));
                }
            }
            Fact::Forget { window, keys } => {
                if let Some(window) = self.windows.get_mut(window) {
                    let window = Arc::make_mut(window);
                    for key in keys {
                        window.forget(key);
                    }
                }
            }
            Fact::NextQueue(id) => self.next_queue = *id,
            Fact::Members(members) => self.members = Some(Arc::clone(members)),
            Fact::Reads { .. } | Fact::Format { .. } => self.apply_format(fact),
            Fact::Lease { .. }
            | Fact::EndLease { .. }
            | Fact::FirstTaken { .. }
            | Fact::MoveOn { .. }
            | Fact::QueueAttributes { .. }
            | Fact::RememberAnswers { .. }
            | Fact::ForgetAnswers { .. } => self.apply_invisible(fact),
            Fact::Annotate { runs, annotations, enqueued_at } => {
                for (id, first, len) in runs {
                    self.change(*id, |q| q.runs.annotate(*first, *len, annotations, *enqueued_at));
                }
            }
            Fact::Branch { key, branch } => {
                self.vhost_bytes.note_change(&key.vhost);
                match branch {
                    Some(branch) => self.branches.insert_mut(key.clone(), Arc::clone(branch)),
                    None => drop(self.branches.remove_mut(key)),
                }
            }
            Fact::Stream { queue, change } => self.change(*queue, |q| q.change_stream(change)),
            Fact::EntryNumber(number) => self.number = *number,
            Fact::Setting { key, value } => self.settings.set(key, value.as_ref()),
            Fact::Client { key, change } => self.clients.apply(key, change),
            Fact::Retain { vhost, .. } | Fact::RemoveRetained { vhost, .. } => {
                self.vhost_bytes.note_change(vhost);
                self.apply_retained(fact);
            }
            Fact::Recall(recalled) => self.apply_recall(recalled),
        }
    }

    /// Whether the exchange or queue of a deduplication window exists.
    fn has_window(&self, of: &DedupScope) -> bool {
        match of {
            DedupScope::Exchange { vhost, name } => self.topology.exchange(vhost, name).is_ok(),
            DedupScope::Queue(id) => self.queues.get(*id).is_some(),
        }
    }

    fn begin_term(&mut self, term: u64) {
        assert!(term > self.term, "term {term} began after term {}", self.term);
        self.term = term;
        self.number = 0;
        self.clients.lose_connections(self.time);
        // The order of the hash map does not matter: each queue is changed by itself.
        for queue in self.queues.select_mut(|it| it.redelivered_below < it.next.min(it.watermark)) {
            queue.redelivered_below = queue.next.min(queue.watermark);
        }
    }

    /// Changes a queue, if it is there.
    fn change(&mut self, id: QueueId, change: impl FnOnce(&mut QueueLedger)) {
        self.change_shared(id, None, change);
    }

    /// The same. If the queue shares bodies afterwards, `counted` is set to the added bytes that
    /// another queue has too.
    fn change_shared(
        &mut self,
        id: QueueId,
        counted: Option<u64>,
        change: impl FnOnce(&mut QueueLedger),
    ) {
        let Some(queue) = self.queues.get_mut(id) else { return };
        let mut before = (queue.runs.unpaged_bytes(), queue.paged_len());
        if counted.is_some() && !std::mem::replace(&mut queue.shares_bodies, true) {
            self.unpaged.update(false, std::mem::take(&mut before.0), 0, 0);
        }
        let quota_bytes = queue.quota_bytes();
        change(queue);
        self.vhost_bytes.update(&queue.vhost, queue.account, quota_bytes, queue.quota_bytes());
        let after = queue.runs.unpaged_bytes();
        self.unpaged.update(queue.shares_bodies, before.0, after, counted.unwrap_or(0));
        queue.shares_bodies &= after > 0;
        self.paged_len = self.paged_len - before.1 + queue.paged_len();
    }

    fn forget(&mut self, id: QueueId) {
        if let Some(queue) = self.queues.remove(id) {
            self.unpaged.update(queue.shares_bodies, queue.runs.unpaged_bytes(), 0, 0);
            self.paged_len -= queue.paged_len();
            self.vhost_bytes.leave(&queue.vhost, queue.account, queue.quota_bytes());
            if queue.runs.count() >= LARGE_RUNS {
                self.deleted.push(queue);
            }
        }
        self.windows.remove(&DedupScope::Queue(id));
        self.answers.remove(&DedupScope::Queue(id));
        self.clients.forget_queue(id);
    }

    fn apply_topology(&mut self, fact: &Fact) {
        if let Err(error) = self.try_topology(fact) {
            panic!("the log contradicts itself at {fact:?}: {error}");
        }
    }

    /// Each removal is a fact of its own. The leader decides what is removed together, because only it
    /// knows the volatile bindings.
    fn try_topology(&mut self, fact: &Fact) -> Result<(), TopologyError> {
        match fact {
            Fact::DeclareVhost(name) => {
                self.topology.declare_vhost(name);
            }
            Fact::DeclareExchange { vhost, def } => {
                if self.topology.declare_system_exchange(vhost, def.clone())? == Declared::New {
                    self.note_declared(vhost, || TopologyObject::Exchange(Arc::clone(&def.name)));
                }
                self.topology.mark_stored(vhost, &def.name);
            }
            Fact::DeleteVhost(name) => {
                for queue in self.topology.delete_vhost(name)? {
                    self.forget(queue.id);
                }
                self.windows.retain(|of, _| !of.is_exchange_in(name));
                self.answers.retain(|of, _| !of.is_exchange_in(name));
                self.deleting.retain(|(vhost, _)| vhost != name);
                self.settings.forget_vhost(name);
                self.clients.forget_vhost(name);
                self.retained.forget_vhost(name);
                for key in self.branches.clone().keys().filter(|key| key.vhost == *name) {
                    self.branches.remove_mut(key);
                }
            }
            Fact::DeleteExchange { vhost, name } => {
                let (host, exchange) = (Arc::clone(vhost), Arc::clone(name));
                let of = DedupScope::Exchange { vhost: host, name: exchange };
                self.windows.remove(&of);
                self.answers.remove(&of);
                // Queues may still share these bodies.
                let released = self.retained.forget_exchange(vhost, name);
                self.unpaged.add_shared(released.bytes);
                self.settings.forget_super_stream(vhost, name);
                self.deleting.remove(&(Arc::clone(vhost), Some(Arc::clone(name))));
                let end = Destination::Exchange(Arc::clone(name));
                let from = self.topology.bindings_from(vhost, name)?.cloned();
                let to = self.topology.bindings_to(vhost, &end)?.cloned();
                let removed = Removed {
                    queue: None,
                    bindings: from.chain(to).collect(),
                    exchanges: vec![Arc::clone(self.topology.exchange(vhost, name)?)],
                    ..Removed::default()
                };
                self.topology.retract(vhost, &removed)?;
            }
            Fact::DeclareQueue { vhost, id, def } => {
                self.next_queue = self.next_queue.max(QueueId(id.0 + 1));
                self.topology.declare_system_queue(vhost, Arc::clone(def), *id)?;
                self.topology.mark_queue_stored(vhost, &def.name);
                self.note_declared(vhost, || TopologyObject::Queue(Arc::clone(&def.name)));
                let queue = QueueLedger {
                    vhost: Arc::clone(vhost),
                    account: self.vhost_bytes.join(vhost),
                    def: Arc::clone(def),
                    runs: RunMap::default(),
                    shares_bodies: false,
                    next: 1,
                    redelivered_below: 0,
                    watermark: Sequence::MAX,
                    earlier_salts: Vec::new(),
                    leases: Leases::default(),
                    first_taken: BySequence::default(),
                    attributes: Arc::clone(&self.no_attributes),
                    stream: def.is_stream().then(|| {
                        Box::new(StreamLedger::new(
                            &StreamOptions::of(&def.arguments),
                            self.timeline(),
                        ))
                    }),
                };
                let before = self.queues.insert(*id, queue);
                assert!(before.is_none(), "queue id {id} is given out a second time");
            }
            Fact::DeleteQueue { id } => {
                let queue =
                    self.queues.get(*id).map(|q| (Arc::clone(&q.vhost), Arc::clone(&q.def)));
                self.forget(*id);
                let Some((vhost, def)) = queue else { return Ok(()) };
                let end = Destination::Queue(Arc::clone(&def.name));
                let bindings = self.topology.bindings_to(&vhost, &end)?.cloned().collect();
                let queue = Some(QueueEntry { id: *id, def });
                let removed = Removed { queue, bindings, ..Removed::default() };
                self.topology.retract(&vhost, &removed)?;
            }
            Fact::Bind { vhost, def } => {
                self.topology.bind(vhost, def)?;
                self.note_declared(vhost, || TopologyObject::Binding(def.clone()));
            }
            Fact::Unbind { vhost, def } => {
                let removed = Removed { bindings: vec![def.clone()], ..Removed::default() };
                self.topology.retract(vhost, &removed)?;
            }
            _ => unreachable!("not a fact of topology: {fact:?}"),
        }
        Ok(())
    }

    /// Earlier formats do not say who has created an object.
    fn note_declared(&mut self, vhost: &str, object: impl FnOnce() -> TopologyObject) {
        if self.format() < FORMAT_NEWEST {
            self.topology.set_creator(vhost, &object(), Creator::Unknown);
        }
    }

    fn enqueue(
        &mut self,
        batch: &Arc<Batch>,
        placement: Placement,
        annotations: Option<&Arc<Annotations>>,
        sharing: Sharing,
    ) {
        let run = MessageRun {
            first: placement.first,
            len: placement.len,
            batch: Arc::clone(batch),
            record: placement.record,
            enqueued_at: self.time,
            delivery_count: 0,
            annotations: annotations.cloned(),
            logged_at: self.index,
        };
        let timeline = self.timeline();
        // Nothing happens if the queue was deleted before its messages were committed.
        self.change_shared(placement.queue, sharing.counted(&run), |queue| {
            let mut run = run;
            while let Some(part) = queue.take_backdated(&mut run) {
                queue.note_appended(&part, timeline);
                queue.insert(Part::Here(part));
                if run.len == 0 {
                    return;
                }
            }
            queue.note_appended(&run, timeline);
            queue.insert(Part::Here(run));
        });
    }

    /// A message is in other queues from now on, with these annotations, since when, and with so many
    /// failed deliveries.
    fn apply_move(
        &mut self,
        from: QueueId,
        sequence: Sequence,
        to: &[(QueueId, Sequence)],
        (annotations, enqueued_at, delivery_count): (&Arc<Annotations>, Time, u32),
    ) {
        let mut moved = None;
        self.change(from, |queue| {
            queue.runs.remove(sequence, 1, |part| moved = Some(part));
            queue.leases.end(sequence, 1);
            queue.first_taken.end(sequence, 1);
        });
        let Some(part) = moved else { return };
        for (number, (queue, sequence)) in to.iter().enumerate() {
            let part = match part.clone() {
                // The log has the body as a message of the other queue only.
                Part::Here(run) => Part::Here(MessageRun {
                    first: *sequence,
                    enqueued_at,
                    delivery_count,
                    annotations: Some(Arc::clone(annotations)),
                    logged_at: 0,
                    ..run
                }),
                Part::Paged(run) => {
                    let moved = Moved { enqueued_at, annotations: Arc::clone(annotations) };
                    Part::Paged(run.moved(*sequence, moved).with_count(delivery_count))
                }
            };
            match part {
                Part::Here(run) => self.insert_run(*queue, run, Sharing::of(number, to.len())),
                part => self.change(*queue, |queue| queue.insert(part)),
            }
        }
    }
}

impl QueueLedger {
    fn insert(&mut self, part: Part) {
        self.next = self.next.max(part.end());
        self.runs.insert_part(part);
    }
}
