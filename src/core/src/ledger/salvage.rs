//! Rebuilds a ledger from what is left of a checkpoint, a log and pages, and counts what is lost.
//!
//! A message whose body is missing stays in its queue until the end, in a page that does not exist.
//! So it counts as lost only if no later entry removes it.

mod pages;
mod streams;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use isthmus_model::{Lifetime, QueueDef, QueueId, Sequence, SharedOptions, Table, Time};

pub use self::pages::DamagedPages;
use super::Ledger;
use super::memory::Sharing;
use crate::clients::ClientChange;
use crate::paging::{PageKey, PageReader};
use crate::stream::StreamChange;
use crate::{Fact, LogEntry, LogPosition};

/// Holds messages whose queue definition is lost. Nobody has permissions in it at first.
pub const LOST_AND_FOUND: &str = "lost+found";

/// What was salvaged of a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SalvagedQueue {
    /// Its virtual host.
    pub vhost: Arc<str>,
    /// Its name.
    pub name: Arc<str>,
    /// The messages that it has now.
    pub kept: u64,
    /// The messages that it has lost; `None` if that is unknown.
    pub lost: Option<u64>,
    /// For a stream, the sequences that have no message any more.
    pub gaps: Vec<Range<Sequence>>,
}

#[derive(Debug, Default)]
struct Account {
    kept: u64,
    lost: u64,
    gaps: Vec<Range<Sequence>>,
    /// The effect of so many gaps in the log on this queue is known.
    log_gaps_resolved: usize,
    is_unknown: bool,
}

/// A salvage in progress: first the checkpoint, then the log, then streams and queues are rewritten.
#[derive(Debug, Default)]
pub struct Salvage {
    ledger: Ledger,
    /// Every queue that was seen, including deleted ones.
    accounts: BTreeMap<QueueId, Account>,
    /// The checkpoint has listed all queues below this id.
    declared_below: u64,
    /// The checkpoint has listed all messages of the queues below this id.
    complete_below: u64,
    /// The time of the checkpoint, if any of it was readable.
    checkpoint_time: Option<Time>,
    is_checkpoint_lost: bool,
    log_gaps: usize,
    /// Lost pages whose queue is unknown.
    unattributed_pages: u64,
    /// The chunks that belong to known streams.
    chunks: BTreeSet<PageKey>,
    reader: PageReader,
}

impl Salvage {
    /// The ledger so far.
    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// How many pages are lost whose queue is unknown.
    pub fn unattributed_pages(&self) -> u64 {
        self.unattributed_pages
    }

    /// Applies the next entry of the checkpoint.
    pub fn restore(&mut self, entry: &LogEntry, pages: &mut dyn DamagedPages) {
        (self.ledger.time, self.checkpoint_time) = (entry.time, Some(entry.time));
        for fact in &entry.facts {
            match fact {
                Fact::PageIndex(index) => {
                    self.restore_index(index, pages);
                    continue;
                }
                Fact::Paged { queue, first, len, page, position, gone, .. }
                    if !self.ledger.has_restored_page(*page) =>
                {
                    self.add_missing(*queue, *first, *len, *position, gone.clone());
                    continue;
                }
                Fact::NextQueue(id) => self.declared_below = id.0,
                Fact::QueueState { id, .. } => self.complete_below = id.0,
                Fact::DeclareQueue { id, .. } => self.open_account(*id),
                _ => {}
            }
            self.ledger.apply_fact(fact);
        }
    }

    /// The rest of the checkpoint is lost. Takes every message in the page files instead, including
    /// those that were consumed.
    pub fn lose_checkpoint(&mut self, pages: &mut dyn DamagedPages) {
        self.is_checkpoint_lost = true;
        self.assume_format_6();
        self.end_checkpoint();
        self.adopt_pages(pages);
    }

    /// Takes what the checkpoint lacks from a log entry that it covers.
    pub fn recall(&mut self, index: u64, entry: &LogEntry) {
        if !self.is_checkpoint_lost {
            return self.ledger.recall(index, entry);
        }
        self.ledger.time = entry.time;
        for fact in &entry.facts {
            // These cannot be applied twice.
            let is_cumulative = matches!(fact, Fact::Count { .. } | Fact::Salt(_));
            if !is_cumulative || self.checkpoint_time.is_none() {
                self.apply_fact(fact);
            }
        }
    }

    /// All entries that the checkpoint covers have been recalled.
    pub fn end_checkpoint(&mut self) {
        self.ledger.time = self.checkpoint_time.unwrap_or(self.ledger.time);
        for (queue, first, len) in self.ledger.abandon_restore() {
            self.add_missing(queue, first, len, 0, None);
        }
    }

    /// One or more log entries are missing here.
    pub fn skip_entries(&mut self) {
        self.log_gaps += 1;
        self.assume_format_6();
    }

    /// Applies the next intact entry after the checkpoint.
    pub fn apply(&mut self, position: Option<LogPosition>, entry: &LogEntry) {
        if let Some(position) = position {
            let is_later =
                (position.term, position.number) > (self.ledger.term, self.ledger.number);
            let counts = if self.lacks_facts() { is_later } else { self.ledger.admits(position) };
            if !counts {
                return;
            }
        }
        self.ledger.time = entry.time;
        entry.facts.iter().for_each(|fact| self.apply_fact(fact));
        if let Some(LogPosition { term, number }) = position {
            (self.ledger.term, self.ledger.number) = (term, number);
        }
    }

    /// Restores the directory's `format` if the switch to it may have been lost. The next start would
    /// otherwise convert definitions that are not old.
    pub fn restore_format(&mut self, format: u32) {
        if let Some(fact) = self.ledger.switch_to(format).filter(|_| self.lacks_facts()) {
            self.ledger.apply_fact(&fact);
        }
    }

    fn lacks_facts(&self) -> bool {
        self.is_checkpoint_lost || self.log_gaps > 0
    }

    /// The switch to a format may have been lost. Format 7 is left to the next start, which must
    /// convert older definitions first.
    fn assume_format_6(&mut self) {
        self.ledger.switch_to(super::FORMAT_6).iter().for_each(|fact| self.ledger.apply_fact(fact));
    }

    /// Applies a fact whose preconditions may have been lost.
    fn apply_fact(&mut self, fact: &Fact) {
        match fact {
            Fact::DeclareQueue { vhost, id, def } => return self.declare_queue(vhost, *id, def),
            _ if !self.lacks_facts() => {}
            Fact::Term(term) if *term <= self.ledger.term => return,
            Fact::DeclareVhost(vhost) => {
                self.ledger.deleting.remove(&(Arc::clone(vhost), None));
            }
            Fact::DeclareExchange { vhost, def } => {
                let (vhost, name) = (Arc::clone(vhost), Arc::clone(&def.name));
                self.ledger.topology.declare_vhost(&vhost);
                self.ledger.deleting.remove(&(Arc::clone(&vhost), Some(Arc::clone(&name))));
                if self.ledger.try_topology(fact).is_err() {
                    self.ledger.try_topology(&Fact::DeleteExchange { vhost, name }).ok();
                    self.ledger.try_topology(fact).ok();
                }
                return;
            }
            Fact::DeleteVhost(_)
            | Fact::DeleteExchange { .. }
            | Fact::Bind { .. }
            | Fact::Unbind { .. } => return self.ledger.try_topology(fact).unwrap_or_default(),
            Fact::Enqueue { batch, placements, annotations } => {
                let sharing = Sharing::of(0, placements.len());
                for placement in placements {
                    self.prepare_append(placement.queue, placement.first, placement.len.into());
                    self.ledger.enqueue(batch, *placement, annotations.as_ref(), sharing);
                }
                return;
            }
            Fact::Place { id, placements, .. } if !self.ledger.fan_outs.contains_key(id) => {
                for p in placements {
                    let queue = self.ledger.queue(p.queue);
                    if queue.is_none_or(|queue| queue.runs.find(p.first, 1).is_none()) {
                        self.add_missing(p.queue, p.first, p.len, 0, None);
                    }
                }
                return;
            }
            Fact::Place { placements, .. } | Fact::Promote { placements, .. } => {
                placements.iter().for_each(|p| self.prepare_append(p.queue, p.first, p.len.into()));
            }
            Fact::Recall(recalled) => {
                self.prepare_append(recalled.queue, recalled.sequence, 1);
                if self.ledger.find_recalled(recalled).is_none() {
                    return self.add_missing(recalled.queue, recalled.sequence, 1, 0, None);
                }
            }
            Fact::Move { queue, sequence, to, .. } | Fact::MoveOn { queue, sequence, to, .. } => {
                let moved = self.ledger.queue(*queue).and_then(|from| from.runs.find(*sequence, 1));
                for (id, first) in to {
                    if moved.is_some() {
                        self.prepare_append(*id, *first, 1);
                    } else if let Some(account) = self.accounts.get_mut(id) {
                        account.is_unknown = true;
                    }
                }
            }
            Fact::Client { change: ClientChange::Held(id), .. }
                if self.ledger.queue(*id).is_none() =>
            {
                return;
            }
            Fact::Stream { queue, change } => {
                let stream = self.ledger.queue(*queue).and_then(|queue| queue.stream.as_deref());
                if let StreamChange::Trim { first, .. } = **change
                    && stream.is_some_and(|stream| first < stream.first)
                {
                    return;
                }
            }
            _ => {}
        }
        self.ledger.apply_fact(fact);
    }

    fn open_account(&mut self, id: QueueId) {
        self.accounts
            .insert(id, Account { log_gaps_resolved: self.log_gaps, ..Account::default() });
    }

    fn declare_queue(&mut self, vhost: &Arc<str>, id: QueueId, def: &Arc<QueueDef>) {
        self.ledger.topology.declare_vhost(vhost);
        let namesake = self.ledger.topology.queue(vhost, &def.name).ok().map(|queue| queue.id);
        if namesake.is_some_and(|other| other >= id) {
            return;
        }
        // A queue whose deletion was lost, and the substitute for this one.
        for id in namesake.into_iter().chain([id]) {
            self.ledger.try_topology(&Fact::DeleteQueue { id }).ok();
        }
        let declare = Fact::DeclareQueue { vhost: Arc::clone(vhost), id, def: Arc::clone(def) };
        if self.ledger.queue(id).is_none() && self.ledger.try_topology(&declare).is_ok() {
            self.open_account(id);
        }
    }

    /// Declares a queue in [`LOST_AND_FOUND`].
    fn declare_substitute(&mut self, id: QueueId, mut name: String) {
        // An earlier salvage may have used the name.
        while self.ledger.topology.queue(LOST_AND_FOUND, &name).is_ok() {
            name.push('+');
        }
        let def = QueueDef {
            name: name.into(),
            lifetime: Lifetime::Durable,
            auto_delete: false,
            options: SharedOptions::default(),
            arguments: Table::default(),
        };
        self.declare_queue(&LOST_AND_FOUND.into(), id, &Arc::new(def));
        self.accounts.entry(id).or_default().is_unknown = true;
    }

    /// Ensures that the queue exists unless it was deleted, and that these sequences are free.
    fn prepare_append(&mut self, id: QueueId, first: Sequence, len: u64) {
        if id.0 >= self.declared_below && !self.accounts.contains_key(&id) {
            self.declare_substitute(id, format!("queue-{}", id.0));
        }
        if let Some((queue, account)) = self.ledger.queue(id).zip(self.accounts.get_mut(&id))
            && account.log_gaps_resolved < self.log_gaps
        {
            // Except in a stream, skipped sequences may have been transient or consumed.
            account.is_unknown |= first != queue.next && queue.stream.is_none();
            account.log_gaps_resolved = self.log_gaps;
        }
        self.ledger.change(id, |queue| {
            queue.runs.remove(first, len, drop);
            queue.runs.split_at(first);
        });
    }

    /// The ids of all streams, or of all other queues.
    fn ids(&self, streams: bool) -> Vec<QueueId> {
        let is_wanted =
            |id: &QueueId| self.ledger.queue(*id).is_some_and(|q| q.stream.is_some() == streams);
        self.accounts.keys().copied().filter(is_wanted).collect()
    }

    /// The result for each queue, by virtual host and name.
    pub fn report(&self) -> Vec<SalvagedQueue> {
        let queues = self.accounts.iter().filter_map(|(id, account)| {
            let queue = self.ledger.queue(*id)?;
            let kept = if queue.stream.is_some() { account.kept } else { queue.runs.len() };
            let may_own_pages = queue.stream.is_none() && kept + account.lost + 1 < queue.next;
            let is_unknown = self.is_checkpoint_lost
                || account.is_unknown
                || account.log_gaps_resolved < self.log_gaps
                || (self.unattributed_pages > 0 && may_own_pages);
            Some(SalvagedQueue {
                vhost: Arc::clone(&queue.vhost),
                name: Arc::clone(&queue.def.name),
                kept,
                lost: (!is_unknown).then_some(account.lost),
                gaps: account.gaps.clone(),
            })
        });
        let mut queues: Vec<_> = queues.collect();
        queues.sort_by(|a, b| (&a.vhost, &a.name).cmp(&(&b.vhost, &b.name)));
        queues
    }
}
