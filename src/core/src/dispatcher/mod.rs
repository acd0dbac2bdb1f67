//! The dispatcher: what the leader decides.
//!
//! It exists on the leader only and is built anew each term. It holds order, credit, checkouts
//! and timers; it routes, and decides what is delivered, expired, dropped and dead-lettered. What
//! it decides about durable messages becomes facts of the next log entry ([`proposals`]); they take
//! effect once the entry is committed and the ledger has applied it. Transient messages, and
//! everything of queues that are not durable, take effect at once and are never in the log.
//!
//! The order of a session's effects is kept by one rule: whatever must not overtake an earlier
//! durable effect of its session waits for the entry that holds it ([`Dispatcher::behind`]).
//!
//! # A turn
//!
//! Its owner works in turns, and calls in each:
//!
//! 1. [`set_clock`](Dispatcher::set_clock), before anything else.
//! 2. For what has come in, in that order: [`committed`](Dispatcher::committed) for an entry that the
//!    ledger has just applied, [`page_read`](Dispatcher::page_read) for a page that was wanted,
//!    [`execute`](Dispatcher::execute) for a command, and so on. Between two commands, an entry that
//!    has grown large may be taken and proposed.
//! 3. [`dispatch`](Dispatcher::dispatch), once. It fires timers; ends lasting sessions whose time is
//!    over, and expires retained messages; serves each queue that has something new (expire, deliver,
//!    drop what is over its limits, tell spent credit); goes on with requests that were too much for
//!    the turn before; and forgets pages beyond its bound.
//! 4. [`next_timeout`](Dispatcher::next_timeout), which says when it wants another turn.
//! 5. [`take_entry`](Dispatcher::take_entry), to propose it;
//!    [`take_wanted_pages`](Dispatcher::take_wanted_pages), to read them;
//!    [`take_outputs`](Dispatcher::take_outputs), to pass them on to the sessions.

mod access;
mod admission;
mod agenda;
mod annotate;
mod answers;
mod attributes;
mod budget;
mod checkouts;
mod choose;
mod client_state;
mod clients;
mod comebacks;
mod commands;
mod consumer;
mod cursors;
mod deadletter;
mod dedup;
mod definitions;
mod delayed;
mod deletions;
mod deliver;
mod departures;
mod discards;
mod enqueue;
mod exchange_figures;
mod fair;
mod figures;
mod find;
mod formats;
mod group_line;
mod held_dead_letters;
mod hidden;
mod jms_dead_letters;
mod keys;
mod lapsed;
mod lease_changes;
mod leased;
mod marks;
mod moves;
mod own;
mod owners;
mod pages;
mod passed;
mod policies;
mod proposals;
mod publish;
mod purge;
mod queue;
mod queue_names;
mod ranges;
mod ready;
mod refusals;
mod retained;
mod retention;
mod route;
mod scan;
mod session;
mod settings;
mod settle;
mod status;
mod strict;
mod takes;
mod timers;
mod topology;
mod transaction;
mod transaction_memory;
mod transfer;
mod turns;
mod two_phase;
mod unread;

use std::collections::BTreeSet;
use std::sync::Arc;

use isthmus_model::{
    BindingFilters, Delivery, Encodings, Event, IdMap, QueueId, Reply, SessionId, SharedOptions,
    Time,
};
use slab::Slab;

use self::agenda::Agenda;
use self::annotate::Annotating;
use self::budget::Budget;
use self::clients::OpenClients;
use self::consumer::Consumer;
use self::dedup::DedupWindows;
use self::departures::AllRemains;
use self::exchange_figures::ExchangeFigures;
use self::figures::Figures;
use self::find::Searches;
use self::moves::Moves;
use self::pages::Pages;
use self::policies::PolicyRound;
use self::proposals::{Effect, Proposals};
use self::queue::Queue;
use self::queue_names::QueueNames;
use self::retained::RetainedView;
use self::session::Session;
use self::takes::Takes;
use self::timers::Timers;
use self::transaction_memory::TransactionMemory;
use self::two_phase::TwoPhase;
use self::unread::AllUnread;
use crate::dedup::DedupScope;
use crate::groups::Groups;
use crate::policy::Policies;
use crate::retained::Retained;
use crate::topology::Topology;
use crate::{Ledger, LogEntry};

pub use self::clients::ClientStatus;
pub use self::definitions::{Definition, DefinitionChange};
pub use self::exchange_figures::ExchangeCounters;
pub use self::figures::{QueueChanges, QueueCounters, QueueFigures, Watch};
pub use self::status::{ConsumerStatus, Counters, QueueStatus, QueueTotals};

/// What a session is told.
#[derive(Debug)]
pub enum Output {
    /// News of any kind but deliveries.
    Event(Event),
    /// Messages for one of its consumers.
    Delivery {
        /// The messages.
        delivery: Delivery,
        /// What they count against the session's outbox bound, until [`Dispatcher::written`]
        /// says that they are written.
        bytes: u64,
    },
}

/// Something to tell operators in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Warning {
    /// A message was dropped: it was delivered as often as its queue allows, and the queue has no
    /// dead-letter target.
    Undeliverable {
        /// The queue's virtual host.
        vhost: Arc<str>,
        /// Its name.
        queue: Arc<str>,
        /// Messages of this queue that were dropped so since the term began.
        total: u64,
    },
    /// A dead letter was discarded because it reached no queue. Reported each time `total` doubles.
    NoDeadLetterTarget {
        /// The virtual host of the queue that it left.
        vhost: Arc<str>,
        /// That queue's name.
        queue: Arc<str>,
        /// Dead letters of this queue that were discarded since the term began.
        total: u64,
    },
    /// A dead letter or delayed message asks its exchange to retain it, and was not retained: the
    /// virtual host has reached its limit.
    NotRetained {
        /// The exchange's virtual host.
        vhost: Arc<str>,
        /// Its name.
        exchange: Arc<str>,
        /// Messages of all exchanges that were not retained since the term began.
        total: u64,
    },
}

/// The two clocks of a turn.
#[derive(Clone, Copy, Debug, Default)]
pub struct Clock {
    /// The node's monotonic time, in which sessions give deadlines.
    pub monotonic: Time,
    /// Log time, in which messages age. Unix time, as nearly as a clock can be that never goes
    /// back.
    pub log: Time,
}

/// What a dispatcher is made with.
#[derive(Clone, Copy)]
pub struct DispatcherOptions {
    /// How the properties of messages are read.
    pub encodings: Encodings,
    /// How the filters of bindings are compiled.
    pub filters: BindingFilters,
    /// Bytes that may wait in a session's outbox before its consumers get no more.
    pub outbox_bytes_max: u64,
    /// The same for a client that is not fast.
    pub slow_outbox_bytes_max: u64,
    /// Bytes in all outboxes together up to which a slow client may exceed its limit.
    pub shared_outbox_bytes_max: u64,
    /// Bytes of pages that are kept in memory.
    pub page_bytes_max: u64,
    /// Bytes that the exchanges of a virtual host may retain ([`RecordFlags::RETAIN`]), about.
    ///
    /// [`RecordFlags::RETAIN`]: isthmus_model::RecordFlags::RETAIN
    pub retained_bytes_max: u64,
    /// Bytes of memory for all open and prepared transactions.
    pub transaction_bytes_max: u64,
    /// The key that names are made with: random, so that clients cannot guess each other's.
    pub name_seed: [u8; 32],
    /// The topic exchange of each virtual host that the broker publishes its own announcements to
    /// ([`Dispatcher::announce`]), if it publishes any.
    pub own_exchange: Option<&'static str>,
}

/// See the module's documentation.
pub struct Dispatcher {
    options: DispatcherOptions,
    term: u64,
    clock: Clock,
    topology: Topology,
    next_queue: QueueId,
    queue_names: QueueNames,
    /// Boxed: the table has room for up to twice as many as there are, and moves all of them when it
    /// grows.
    queues: IdMap<QueueId, Box<Queue>>,
    /// The options of the queue that was declared last.
    declared_last: SharedOptions,
    policies: Policies,
    policy_round: PolicyRound,
    windows: DedupWindows,
    retained: RetainedView,
    /// The latest announcement of each key, for all virtual hosts ([`Dispatcher::announce`]).
    announced: Retained,
    /// Boxed: the table is half empty at times.
    sessions: IdMap<SessionId, Box<Session>>,
    unread: AllUnread,
    clients: OpenClients,
    two_phase: TwoPhase,
    transaction_memory: Arc<TransactionMemory>,
    annotating: Annotating,
    searches: Searches,
    consumers: Slab<Consumer>,
    /// Connections that have ended, and that later turns go on clearing away.
    departing: BTreeSet<SessionId>,
    remains: AllRemains,
    /// Queues that nobody needs any more, and whose bindings are removed one after the other.
    dying: BTreeSet<QueueId>,
    /// Those of them that a client is deleting. Its request removes their bindings.
    deleting: BTreeSet<QueueId>,
    /// Whether the log may hold attributes of queues, and marks and added headers of messages.
    logs_attributes: bool,
    /// Whether [`Behaviour::JmsDeadLetters`](isthmus_model::Behaviour) is enabled.
    jms_dead_letters: bool,
    /// The latest stamp; `None` until the log can hold stamps.
    last_stamp: Option<isthmus_model::Stamp>,
    next_consumer_number: u64,
    next_epoch: u64,
    proposals: Proposals,
    budget: Budget,
    agenda: Agenda,
    moves: Moves,
    timers: Timers,
    takes: Takes,
    pages: Pages,
    outputs: Vec<(SessionId, Output)>,
    warnings: Vec<Warning>,
    /// What the command that is carried out changes of the definitions.
    changing: Option<Box<DefinitionChange>>,
    /// Committed changes of definitions.
    changes: Vec<DefinitionChange>,
    counters: Counters,
    figures: Figures,
    exchange_figures: ExchangeFigures,
    /// Reused to save allocations on the hot path.
    routes: Vec<QueueId>,
}

impl Dispatcher {
    /// A dispatcher for a term that begins, over what the ledger holds. The term's own entry
    /// ([`Fact::Term`](crate::Fact::Term)) must be applied already.
    ///
    /// Log time goes on from the ledger's where `clock` is behind it.
    pub fn new(options: DispatcherOptions, ledger: &Ledger, clock: Clock) -> Dispatcher {
        let transaction_memory = TransactionMemory::new(options.transaction_bytes_max);
        let mut dispatcher = Dispatcher {
            options,
            term: ledger.term(),
            clock: Clock { log: clock.log.max(ledger.time()), ..clock },
            topology: ledger.topology().clone(),
            next_queue: ledger.next_queue(),
            queue_names: QueueNames::new(options.name_seed, ledger.term()),
            queues: IdMap::default(),
            declared_last: SharedOptions::default(),
            policies: Policies::of(ledger.settings()),
            policy_round: PolicyRound::default(),
            windows: DedupWindows::recover(ledger),
            retained: RetainedView::recover(ledger),
            announced: Retained::default(),
            sessions: IdMap::default(),
            unread: AllUnread::default(),
            clients: OpenClients::recovered(ledger.clients()),
            two_phase: TwoPhase::recover(ledger, &transaction_memory),
            transaction_memory,
            annotating: Annotating::default(),
            searches: Searches::default(),
            consumers: Slab::new(),
            departing: BTreeSet::new(),
            remains: AllRemains::new(),
            dying: BTreeSet::new(),
            deleting: BTreeSet::new(),
            logs_attributes: formats::has_attributes(ledger),
            jms_dead_letters: jms_dead_letters::is_enabled(ledger),
            last_stamp: options.first_stamp(ledger, ledger.term()),
            next_consumer_number: 1,
            next_epoch: 1,
            proposals: Proposals::default(),
            budget: Budget::default(),
            agenda: Agenda::default(),
            moves: Moves::default(),
            timers: Timers::default(),
            takes: Takes::default(),
            pages: Pages::new(options.page_bytes_max),
            outputs: Vec::new(),
            warnings: Vec::new(),
            changing: None,
            changes: Vec::new(),
            counters: Counters::default(),
            figures: Figures::default(),
            exchange_figures: ExchangeFigures::default(),
            routes: Vec::new(),
        };
        for vhost in ledger.topology().vhosts() {
            for entry in ledger.topology().all_queues(vhost).unwrap_or_default() {
                let def = Arc::clone(&entry.def);
                let mut queue = Queue::new(vhost, def, entry.id, options.encodings);
                let held = ledger.queue(entry.id);
                if let Some(held) = held {
                    queue.set_attributes(&held.attributes);
                    queue.recover(held);
                }
                if ledger.answers().contains_key(&DedupScope::Queue(entry.id)) {
                    // It is served when they are to be forgotten.
                    queue.leased_mut();
                }
                dispatcher.queues.insert(entry.id, Box::new(queue));
                if held.is_some_and(|held| attributes::is_dying(&held.attributes)) {
                    dispatcher.dying.insert(entry.id);
                }
                if held.is_some_and(|held| held.groups() == Groups::Sticky) {
                    dispatcher.set_owners(entry.id, true);
                }
                dispatcher.mark_used(entry.id);
                dispatcher.serve_once_matched(vhost, entry.id);
                dispatcher.note_figures(entry.id);
            }
        }
        dispatcher.apply_all_policies(ledger);
        for vhost in ledger.topology().vhosts() {
            dispatcher.declare_own_exchange(vhost);
        }
        dispatcher.finish_deletions(ledger);
        dispatcher
    }

    /// Sets the time of this turn; clocks that go back are held still.
    pub fn set_clock(&mut self, clock: Clock) {
        self.clock.monotonic = self.clock.monotonic.max(clock.monotonic);
        self.clock.log = self.clock.log.max(clock.log);
    }

    /// The entry to propose next, if there is anything to propose. Entries must be committed in
    /// the order in which they were taken.
    pub fn take_entry(&mut self) -> Option<LogEntry> {
        #[cfg(feature = "planted-bugs")]
        if crate::planted::says_too_early() && self.proposals.has_facts() {
            for (session, event) in self.proposals.take_events() {
                self.tell(session, event);
            }
        }
        let entry = self.proposals.take(self.clock.log)?;
        self.budget.entry_taken();
        Some(entry)
    }

    /// About how many bytes the next entry has so far.
    pub fn gathered_bytes(&self) -> u64 {
        self.proposals.bytes()
    }

    /// Whether anything waits for the next entry's commit. An entry that nothing waits for
    /// (acknowledgements, mostly) may be proposed together with a later one.
    pub fn is_awaited(&self) -> bool {
        self.proposals.is_awaited()
    }

    /// Whether there is anything to propose.
    pub fn has_gathered(&self) -> bool {
        self.proposals.has_facts()
    }

    /// Entries taken and not committed yet.
    pub fn entries_in_flight(&self) -> usize {
        self.proposals.in_flight()
    }

    /// The oldest entry taken is committed, and the ledger has applied it.
    ///
    /// # Panics
    /// If none was taken.
    pub fn committed(&mut self, ledger: &Ledger) {
        self.logs_attributes = formats::has_attributes(ledger);
        self.jms_dead_letters = jms_dead_letters::is_enabled(ledger);
        self.last_stamp = self.last_stamp.or_else(|| self.options.first_stamp(ledger, self.term));
        for effect in self.proposals.commit() {
            self.take_effect(ledger, effect);
        }
        self.resume_moves();
    }

    fn take_effect(&mut self, ledger: &Ledger, effect: Effect) {
        match effect {
            Effect::Ready { queue, first, len } => {
                if let Some(q) = self.queues.get_mut(&queue) {
                    q.enqueue_committed(ledger, first, len);
                    self.mark_dirty(queue);
                }
            }
            Effect::Requeue { queue, first, len, lease } => {
                if let Some(q) = self.queues.get_mut(&queue) {
                    q.take_back(ledger, first, len, lease);
                    self.mark_dirty(queue);
                }
            }
            Effect::Hide { queue, run } => {
                if let Some(q) = self.queues.get_mut(&queue) {
                    q.hide_committed(ledger, run);
                    self.mark_dirty(queue);
                }
            }
            Effect::Answered { queue, keys } => {
                let queue = self.queues.get_mut(&queue);
                if let Some(leased) = queue.and_then(|queue| queue.leased_if_any()) {
                    keys.iter().for_each(|key| leased.answers.forget(key));
                }
            }
            Effect::Forgotten { queue } => {
                let queue = self.queues.get_mut(&queue);
                if let Some(leased) = queue.and_then(|queue| queue.leased_if_any()) {
                    leased.forgetting -= 1;
                }
            }
            Effect::Annotated { message, annotations } => {
                self.annotating.committed(message, &annotations);
            }
            Effect::EnqueueVolatile { queue, run } => self.enqueue_volatile(queue, run),
            Effect::Tell { session, event } => match event {
                Event::Done { result: Ok(Reply::Taken(taken)), .. }
                    if self.sessions.get(&session).is_none_or(|session| session.has_left) =>
                {
                    self.take_back_unread(ledger, &taken);
                }
                event => self.tell(session, event),
            },
            Effect::Resume { session } => self.resume(ledger, session),
            Effect::ApplyPolicy { key } => self.policy_changed(ledger, &key),
            Effect::ForgetPolicies { vhost } => self.forget_policies(&vhost),
            Effect::Report { change } => self.changes.push(*change),
        }
    }

    fn mark_dirty(&mut self, id: QueueId) {
        if let Some(queue) = self.queues.get_mut(&id)
            && !queue.dirty
        {
            queue.dirty = true;
            self.agenda.add_queue(id);
        }
    }

    /// What sessions are to be told; what belongs to one session is in order.
    pub fn take_outputs(&mut self) -> Vec<(SessionId, Output)> {
        std::mem::take(&mut self.outputs)
    }

    /// Gives the vector of [`Dispatcher::take_outputs`] back, to be filled again.
    pub fn give_back(&mut self, mut outputs: Vec<(SessionId, Output)>) {
        if self.outputs.is_empty() {
            outputs.clear();
            self.outputs = outputs;
        }
    }

    /// What operators are to be told.
    pub fn take_warnings(&mut self) -> Vec<Warning> {
        std::mem::take(&mut self.warnings)
    }
}

#[cfg(test)]
mod tests;
