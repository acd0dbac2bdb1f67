//! The dispatcher: the leader's routing and delivery logic.
//!
//! It exists only on the leader and is rebuilt for each term. It routes, delivers, expires, drops
//! and dead-letters messages. Decisions about durable messages become facts of the next log entry,
//! and take effect once the entry is committed and applied to the ledger. Changes to transient
//! messages and non-durable queues take effect immediately, and only a [`handover`] logs them.
//!
//! # Parts
//!
//! Each field of [`Dispatcher`] is the state of one module, and other modules reach it through its
//! methods. Code that needs several of them is a method of a *view*, a struct that borrows just those
//! ([`views`]).
//!
//! | layer | modules |
//! |---|---|
//! | state that most parts use | [`turn`], [`queues`], [`sessions`], [`stats`] |
//! | into a queue | [`topology`], [`routing`], [`dead_letters`], [`ingress`] |
//! | out of a queue | [`consumers`], [`streams`], [`delivery`], [`leases`] |
//! | built on both | [`clients`], [`transactions`] |
//! | orchestration, on [`Dispatcher`] itself | [`commands`], [`dispatch`], [`cleanup`], [`status`], [`advisories`], [`presence`], [`shedding`], [`quotas`], [`federation`], [`handover`] |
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
//! 3. [`dispatch`](Dispatcher::dispatch), once. It fires timers; ends persistent sessions whose time is
//!    over, and expires retained messages; serves each queue that has something new (expire, deliver,
//!    drop what is over its limits, tell spent credit); continues requests that were too much for
//!    the turn before; and forgets pages beyond its bound.
//! 4. [`next_timeout`](Dispatcher::next_timeout), which says when it wants another turn.
//! 5. [`take_entry`](Dispatcher::take_entry), to propose it;
//!    [`take_wanted_pages`](Dispatcher::take_wanted_pages) and
//!    [`take_stream_reads`](Dispatcher::take_stream_reads), to read them;
//!    [`take_outputs`](Dispatcher::take_outputs), to pass them on to the sessions.

mod advisories;
mod backpressure;
mod calendar;
mod cleanup;
mod clients;
mod commands;
mod consumers;
mod dead_letters;
mod delivery;
mod dispatch;
mod federation;
mod handover;
mod ingress;
mod leases;
mod presence;
mod preview;
mod queues;
mod quotas;
mod receivers;
mod routing;
mod sessions;
mod shedding;
mod stats;
mod status;
mod streams;
mod topology;
mod transactions;
mod turn;
mod views;
mod whereabouts;

use std::collections::BTreeSet;
use std::sync::Arc;

use isthmus_model::presence::Arrival;
use isthmus_model::{Batch, Event, IdMap, QueueId, Reply, SessionId, SettingKey, Table, Time};

use self::cleanup::Cleanup;
use self::clients::ClientSessions;
use self::consumers::Consumers;
use self::leases::Takes;
use self::queues::Queues;
use self::routing::Routing;
use self::sessions::Sessions;
use self::stats::Stats;
use self::topology::Catalog;
use self::transactions::Transactions;
use self::turn::{Effect, Turn};
use crate::clients::Grace;
use crate::paging::{PageContent, PageKey};
use crate::{Fact, FormatsHeard, Ledger, LogEntry};

pub use self::advisories::{ConsumerStatistics, SilentSubscription};
pub use self::backpressure::LargeQueue;
pub use self::clients::ClientStatus;
pub use self::consumers::YIELDING_CONSUMER;
pub use self::handover::{HandoverOptions, Promotion};
pub use self::preview::{PolicyImpact, Room};
pub use self::queues::CUT_IDLE_TIME;
pub use self::queues::{Federated, PAUSED, Parked, SEARCHES};
pub use self::quotas::StorageUsage;
pub use self::receivers::Receivers;
pub use self::routing::RetainedUsage;
pub use self::sessions::Output;
pub use self::stats::{
    Backlog, ClientName, Counters, Culprit, ExchangeCounters, Link, LinkCount, Links, Named,
    ProtocolCounters, QueueChanges, QueueContents, QueueCounters, QueueStats, QueueTotals,
    RoutingChanges, Stop, TopicCounters, Warning, Watch,
};
pub use self::status::{ConsumerStatus, QueueStatus};
pub use self::streams::{ReaderStatus, StreamStatus};
use self::topology::SETTING_BYTES;
pub use self::topology::{
    AuditStamp, Definition, DefinitionChange, DeletedMessages, TrashCandidate, TrashItem,
};
pub use self::turn::{
    Clock, DispatcherOptions, KeptInput, MemoryLevel, SPACE_REPORT_DELAY, ShareOptions,
};
pub use self::whereabouts::Whereabouts;

/// The leader's state for one term. It executes commands, proposes facts and delivers messages.
pub struct Dispatcher {
    turn: Turn,
    queues: Queues,
    sessions: Sessions,
    stats: Stats,
    catalog: Catalog,
    routing: Routing,
    consumers: Consumers,
    takes: Takes,
    clients: ClientSessions,
    transactions: Transactions,
    cleanup: Cleanup,
    /// Network clients whose disconnect is not reported yet.
    presence: IdMap<SessionId, Arrival>,
    /// While deliveries are paused: the queues to serve afterwards.
    paused: Option<BTreeSet<QueueId>>,
}

impl Dispatcher {
    /// A dispatcher for a term that begins, over what the ledger holds. The term's own entry
    /// ([`Fact::Term`](crate::Fact::Term)) must be applied already.
    ///
    /// Log time goes on from the ledger's where `clock` is behind it.
    pub fn new(options: DispatcherOptions, ledger: &Ledger, clock: Clock) -> Dispatcher {
        let grace = Grace {
            began: ledger.time(),
            length: options.handover.reconnect_grace,
            jumped_to: ledger.time_jump().map_or(Time(0), |jump| jump.end),
        };
        let mut dispatcher = Dispatcher {
            turn: Turn::new(options, ledger, clock),
            queues: Queues::new(options.page_bytes_max),
            sessions: Sessions::default(),
            stats: Stats::recover(ledger),
            catalog: Catalog::recover(&options, ledger),
            routing: Routing::recover(&options, ledger),
            consumers: Consumers::default(),
            takes: Takes::default(),
            clients: ClientSessions::recovered(ledger.clients(), grace),
            transactions: Transactions::recover(ledger, options.transaction_bytes_max),
            cleanup: Cleanup::default(),
            presence: IdMap::default(),
            paused: None,
        };
        dispatcher.topology_editor().recover(ledger);
        dispatcher.watch_events();
        dispatcher.finish_deletions(ledger);
        dispatcher.await_consumers();
        dispatcher.report_reset(ledger);
        dispatcher.recover_quotas(ledger);
        dispatcher
    }

    /// Adds the settings in which `record` describes the next entry's changes of definitions to
    /// that entry, so that neither is committed without the other. Call it just before
    /// [`Dispatcher::take_entry`].
    pub fn record_changes(
        &mut self,
        record: impl FnOnce(Vec<&mut DefinitionChange>) -> Vec<(SettingKey, Arc<Table>)>,
    ) {
        let proposals = &mut self.turn.proposals;
        let (has_facts, changes) = (proposals.has_facts(), proposals.definition_changes());
        if has_facts && !changes.is_empty() {
            for (key, value) in record(changes) {
                proposals.add(Fact::Setting { key, value: Some(value) }, SETTING_BYTES);
            }
        }
    }

    /// The entry to propose next, if there is anything to propose. Entries must be committed in
    /// the order in which they were taken.
    pub fn take_entry(&mut self) -> Option<LogEntry> {
        #[cfg(debug_assertions)]
        if crate::planted::says_too_early() && self.turn.proposals.has_facts() {
            for (session, event) in self.turn.proposals.take_events() {
                self.sessions.tell(session, event);
            }
        }
        self.stats.losses.write_due(&mut self.turn);
        let entry = self.turn.proposals.take(self.turn.clock.log)?;
        self.turn.assert_readable(&entry);
        self.turn.budget.entry_taken();
        Some(entry)
    }

    /// Limits large publishes and transactions to the disk space for entries that are not taken yet.
    pub fn set_log_space(&mut self, bytes: Option<u64>) {
        self.turn.proposals.set_space(bytes);
    }

    /// Limits dead letters, due messages and transfers to the disk space that the nodes last reported
    /// for them. To be called in every turn.
    pub fn set_move_space(&mut self, bytes: Option<u64>) {
        self.turn.set_move_space(bytes);
    }

    /// Says how many bytes can still be written before the disk alarm blocks publishers, if that is
    /// known.
    pub fn set_disk_headroom(&mut self, bytes: Option<u64>) {
        self.turn.set_disk_headroom(bytes);
    }

    /// Says what fills the disk: the size of the page files, plus the bytes by which the alarm's
    /// limit is exceeded. A backlog that is small in comparison is not blamed for the alarm.
    pub fn set_disk_load(&mut self, bytes: u64) {
        self.turn.set_disk_load(bytes);
    }

    /// About how many bytes the next entry has so far.
    pub fn gathered_bytes(&self) -> u64 {
        self.turn.proposals.bytes()
    }

    /// Whether anything waits for the next entry's commit. An entry that nothing waits for
    /// (acknowledgements, mostly) may be proposed together with a later one.
    pub fn is_awaited(&self) -> bool {
        self.turn.proposals.is_awaited()
    }

    /// Whether there is anything to propose.
    pub fn has_gathered(&self) -> bool {
        self.turn.proposals.has_facts()
    }

    /// The oldest entry taken is committed, and the ledger has applied it.
    ///
    /// # Panics
    /// If none was taken.
    pub fn committed(&mut self, ledger: &Ledger) {
        self.turn.follow(ledger);
        for effect in self.turn.proposals.commit() {
            self.take_effect(ledger, effect);
        }
        self.check_committed_quotas(ledger);
        self.resume_moves();
    }

    fn take_effect(&mut self, ledger: &Ledger, effect: Effect) {
        match effect {
            Effect::Queue(effect) => self.queues.apply(ledger, effect),
            Effect::Tell { session, event } => match event {
                Event::Done { result: Ok(Reply::Taken(taken)), .. }
                    if self.sessions.get(session).is_none_or(|session| session.has_left) =>
                {
                    self.lease_manager().take_back_unread(ledger, &taken);
                }
                event => self.sessions.tell(session, event),
            },
            Effect::Resume { session } => self.resume(ledger, session),
            Effect::ApplyPolicy { key } => self.catalog.policy_changed(ledger, &key),
            Effect::FollowRabbitMqVersion => self.topology_editor().follow_rabbitmq_version(ledger),
            Effect::ApplyQuota { vhost } => self.read_quota(ledger, &vhost),
            Effect::ForgetPolicies { vhost } => {
                self.catalog.forget_policies(&vhost);
                self.read_quota(ledger, &vhost);
            }
            Effect::ShiftDelays { change } => self.queues.shift_delays(&mut self.turn, &change),
            Effect::Report { change } => {
                self.stats.events.note_user(&change);
                self.catalog.report(*change);
            }
        }
    }

    /// Holds moves while so much is in memory that publishers would soon have to wait, or lets them go
    /// on. To be called before [`Dispatcher::dispatch`].
    pub fn hold_moves(&mut self, is_held: bool) {
        if self.turn.hold_moves(is_held) && !is_held {
            self.resume_moves();
        }
    }

    /// Clients could not connect until now, so their time to reconnect starts again.
    pub fn restart_reconnect_grace(&mut self) {
        self.clients.restart_grace(self.turn.clock.log);
        self.cleanup.outage_ended_at = Some(self.turn.clock.monotonic);
    }

    /// Pauses recurring jobs while a memory or disk alarm blocks publishers.
    pub fn set_alarm(&mut self, has_alarm: bool) {
        self.turn.has_alarm = has_alarm;
    }

    /// Says how short memory is. To be called before [`Dispatcher::dispatch`].
    pub fn set_memory_level(&mut self, level: MemoryLevel) {
        self.turn.memory_level = level;
    }

    /// The virtual hosts whose retained store is nearly full.
    pub fn nearly_full_retained_stores(&self) -> Vec<RetainedUsage> {
        self.routing.nearly_full_stores(&self.turn)
    }

    /// Resumes what waits to move messages, if they may be moved again.
    fn resume_moves(&mut self) {
        if self.turn.may_move() {
            self.queues.wake_movers();
            self.sessions.suspended.wake_movers();
        }
    }

    /// Opens a session of `user` in `vhost`.
    pub fn open_session(&mut self, id: SessionId, vhost: &Arc<str>, user: &Arc<str>) {
        // Every publish reads the name. One that all sessions share stays in the cache.
        let vhost = self.catalog.topology().vhost_name(vhost).unwrap_or(vhost);
        self.sessions.open(id, vhost, user);
        self.stats.advisories.note_arrival(vhost, id, self.turn.clock.monotonic);
    }

    /// Whether a closed session has requests left before its departure.
    pub fn has_waiting_requests(&self, id: SessionId) -> bool {
        let waiting = self.sessions.get(id).and_then(|session| session.waiting.as_ref());
        waiting.is_some_and(|waiting| waiting.len() > 1)
    }

    /// Sets the time of this turn; clocks that go back are held still.
    pub fn set_clock(&mut self, clock: Clock) {
        self.turn.set_clock(clock);
    }

    /// What sessions are to be told; what belongs to one session is in order.
    pub fn take_outputs(&mut self) -> Vec<(SessionId, Output)> {
        self.sessions.take_outputs()
    }

    /// Gives the vector of [`Dispatcher::take_outputs`] back, to be filled again.
    pub fn give_back(&mut self, outputs: Vec<(SessionId, Output)>) {
        self.sessions.give_back(outputs);
    }

    /// What operators are to be told.
    pub fn take_warnings(&mut self) -> Vec<Warning> {
        self.stats.take_warnings()
    }

    /// Committed changes of definitions.
    pub fn take_changes(&mut self) -> Vec<DefinitionChange> {
        self.catalog.take_changes()
    }

    /// Whether streams are kept for paused queries or delivery streams.
    pub fn kept_input(&self, ledger: &Ledger) -> KeptInput {
        self.turn.kept_input(ledger)
    }

    /// Writes what lets the log go over to a later format, after what was heard of the members.
    pub fn agree_on_format(&mut self, ledger: &Ledger, heard: &FormatsHeard) {
        self.turn.agree_on_format(ledger, heard);
    }

    /// Publishes announcements in every virtual host, and retains them. Those that equal the last one
    /// of their key are left out. The messages must be transient: none of this is in the log. Their
    /// time to live applies to what is published; retained announcements do not expire.
    pub fn announce(&mut self, ledger: &Ledger, batch: &Batch) {
        self.ingress().announce(ledger, batch);
    }

    /// Pages to be read: the content of each is to be given to [`Dispatcher::page_read`].
    pub fn take_wanted_pages(&mut self) -> Vec<PageKey> {
        self.queues.take_wanted_pages()
    }

    /// A wanted page has been read.
    pub fn page_read(&mut self, key: PageKey, content: PageContent) {
        self.queues.page_read(key, content);
    }

    /// A wanted page no longer exists, because nothing refers to it. Queues that wait for it look up
    /// again where their messages are.
    pub fn page_gone(&mut self, key: PageKey) {
        self.queues.page_gone(key);
    }

    /// `bytes` of the session's deliveries have been written to its client.
    pub fn written(&mut self, id: SessionId, bytes: u64) {
        self.consumer_manager().written(id, bytes);
    }

    /// Declares a virtual host, if it is new.
    pub fn declare_vhost(&mut self, name: &str) {
        self.topology_editor().declare_vhost(name);
    }
}

#[cfg(test)]
mod tests;
