//! Ledger and dispatcher, driven in turns.
//!
//! Every node has a [`StateMachine`]: the ledger with all committed entries applied. The leading node has
//! [`Leading`] as well: a dispatcher, which serves sessions and proposes entries. A single node leads from
//! the start. In a cluster the engine is told when it leads ([`Input::Lead`]) and when it no longer does
//! ([`Input::Follow`]), and goes through these states:
//!
//! 1. standby: entries are applied as they are committed; sessions are refused;
//! 2. elected: the engine waits for the blank entry of consensus, which all earlier entries precede, and
//!    then proposes the entry that begins its own term;
//! 3. leading, once that entry is committed: the engine makes a dispatcher from the ledger.
//!
//! While its lease does not hold, a leading engine holds the input of sessions, and delivers and answers
//! nothing. If that lasts too long ([`Input::NoMajority`]), it disconnects them; see [`outage`].

mod backpressure;
mod checkpoints;
mod handover;
mod input;
mod leading;
mod log_space;
mod outage;
mod quotas;
mod repair;
mod state_machine;
mod timekeeping;

use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use isthmus_cluster::SingleNode;
use isthmus_cluster::member::{Committed, Content};
use isthmus_core::codec::DecodeError;
use isthmus_core::paging::PageKey;
use isthmus_core::{
    Dispatcher, DispatcherOptions, Formats, FormatsHeard, KeptInput, Ledger, LogPosition, codec,
};
use isthmus_model::loss::Loss;
use isthmus_model::{Batch, Time};
use isthmus_storage::threads::{Sender, Threads};
use isthmus_upgrade::{Notice, Upgrade, adapt_to_format};
use tokio::sync::{mpsc as async_mpsc, watch};
use tokio::time::Instant;

use self::backpressure::Backpressure;
use self::leading::{ENTRIES_IN_FLIGHT_MAX, Leading, LogAccess};
use self::state_machine::{Applied, StateMachine};
use crate::changes::Auditor;
use crate::clock::{Clocks, monotonic};
use crate::durations::Durations;
use crate::member::Checkpointed;
use crate::notices::QueueNotices;
use crate::prefilter::Prefilter;
use crate::pressure::Pressure;
use crate::progress::CommitMonitor;
use crate::restore::CopyFlag;
use crate::stream_reads::StreamReads;
use crate::trace::Feed;

pub use self::backpressure::HeldTimes;
pub(crate) use self::checkpoints::{Due, Snapshot};
pub use self::input::Input;
pub(crate) use self::input::{Election, MailboxHandle};
pub(crate) use self::leading::Proposal;
pub(crate) use self::repair::Integrity;
pub use self::state_machine::OnSettings;
pub(crate) use self::state_machine::{Recovered, point_of};
pub(crate) use self::timekeeping::keep_time;

/// Tasks to be woken once the engine is no longer locked.
#[derive(Debug, Default)]
pub struct Wakes(Vec<Waker>);

impl Wakes {
    /// Wakes them all.
    pub fn wake(&mut self) {
        for waker in self.0.drain(..) {
            waker.wake();
        }
    }
}

/// Everything that an engine is connected to.
pub(crate) struct EngineContext {
    /// The zero of monotonic time.
    pub(crate) start: Instant,
    pub(crate) clocks: Arc<Clocks>,
    /// What the dispatcher of each term is made with.
    pub(crate) dispatcher: DispatcherOptions,
    pub(crate) commit_interval: Duration,
    /// Virtual hosts that a broker without data begins with.
    pub(crate) vhosts: Vec<String>,
    pub(crate) copy_flag: CopyFlag,
    /// Told when the engine wants a turn.
    pub(crate) timer: watch::Sender<Time>,
    /// Where pages are asked for.
    pub(crate) pages: Sender<PageKey>,
    pub(crate) stream_reads: StreamReads,
    /// In a cluster: told of checkpoints, with what the log may forget.
    pub(crate) checkpoints: Option<async_mpsc::UnboundedSender<Checkpointed>>,
    /// Told that the node leads after it has begun to, and that it does not before it stops.
    pub(crate) leads: watch::Sender<bool>,
    /// Told in which format the log is.
    pub(crate) formats: watch::Sender<Formats>,
    /// Bytes in memory and in no page at which paging starts.
    pub(crate) unpaged_bytes_max: u64,
    pub(crate) pressure: Arc<Pressure>,
    pub(crate) prefilter: Arc<Prefilter>,
    pub(crate) commits: Arc<CommitMonitor>,
    pub(crate) on_settings: OnSettings,
    /// Told of committed changes of definitions.
    pub(crate) auditor: Auditor,
    pub(crate) notices: Arc<QueueNotices>,
    /// Receives the trace records of each turn.
    pub(crate) traced: Arc<Feed>,
    /// How threads are run.
    pub(crate) threads: Threads,
}

enum Role {
    Standby(Option<Elected>),
    Leading(Box<Leading>),
}

/// An election that this node has won.
struct Elected {
    election: Election,
    /// The term that it has proposed to begin.
    proposed: Option<u64>,
    /// What the entry that begins the term converts.
    conversions: Vec<Notice>,
}

/// Ledger, dispatcher, and the way into the log.
pub struct Engine {
    state_machine: StateMachine,
    role: Role,
    /// The last entry known to be committed. It is behind the last applied one only while the first
    /// entry of a single node is in flight.
    committed: u64,
    /// The latest log time that this node has proposed. When it leads again, entries of its earlier term
    /// may still be in flight, and log time must not go back behind theirs.
    proposed_time: Time,
    /// When the ledger's time last changed here: at least the time since then has passed.
    time_applied_at: Instant,
    /// Since when the only clock has been ahead of the timestamps.
    lagging_since: Option<Instant>,
    clocks: Arc<Clocks>,
    /// The disk has failed: nothing is proposed or committed any more.
    failed: bool,
    integrity: Integrity,
    start: Instant,
    dispatcher: DispatcherOptions,
    commit_interval: Duration,
    vhosts: Vec<String>,
    copy_flag: CopyFlag,
    timer: watch::Sender<Time>,
    pages: Sender<PageKey>,
    stream_reads: StreamReads,
    checkpoints: Option<async_mpsc::UnboundedSender<Checkpointed>>,
    leads: watch::Sender<bool>,
    backpressure: Backpressure,
    turn_times: Durations,
    commits: Arc<CommitMonitor>,
    pub(crate) pressure: Arc<Pressure>,
    prefilter: Arc<Prefilter>,
    auditor: Auditor,
    notices: Arc<QueueNotices>,
    traced: Arc<Feed>,
    threads: Threads,
}

/// The state of a leading node, to look at.
#[derive(Clone, Copy)]
pub struct Leader<'a> {
    ledger: &'a Ledger,
    dispatcher: &'a Dispatcher,
}

impl<'a> Leader<'a> {
    /// The ledger.
    pub fn ledger(&self) -> &'a Ledger {
        self.ledger
    }

    /// The dispatcher.
    pub fn dispatcher(&self) -> &'a Dispatcher {
        self.dispatcher
    }
}

impl Engine {
    /// The engine of a single node. The term's first entry is proposed here, and nothing else takes effect
    /// before it is committed.
    pub(crate) fn lead(
        recovered: Recovered,
        mut node: SingleNode<Proposal>,
        context: EngineContext,
    ) -> Engine {
        let options = context.dispatcher;
        let mut engine = Engine::follow(recovered, context);
        let mut clock = engine.term_clock(engine.clocks.reference());
        let state_machine = &mut engine.state_machine;
        engine.committed = state_machine.applied;
        // The dispatcher needs a ledger that has this entry applied. That is safe before the commit:
        // clients are told nothing before later entries are committed, which follow it in the log.
        // Nobody else reads this log.
        let (ledger, term) = (&state_machine.ledger, node.term());
        let upgrade = Upgrade::of_single_node(ledger, &options.shares);
        let mut facts = ledger.term_facts(term, options.salt(term), upgrade.format);
        facts.extend(upgrade.facts);
        facts.extend(engine.copy_flag.facts(ledger));
        upgrade.notices.iter().for_each(Notice::log);
        let entry = Arc::new(ledger.first_entry(facts, clock.now().log));
        let index = node.propose(Proposal::without_position(&entry));
        state_machine.apply(index, None, &entry);
        state_machine.applied_term = node.term();
        state_machine.report_settings();
        state_machine.report_formats();
        let log = LogAccess::Single(Some(node));
        let leading = Leading::new(log, &state_machine.ledger, options, clock);
        engine.begin(leading);
        engine.trash_non_durable_queues();
        engine
    }

    /// The engine of a cluster's node, which follows until it is told that it leads.
    pub(crate) fn follow(recovered: Recovered, context: EngineContext) -> Engine {
        let EngineContext { start, dispatcher, vhosts, timer, pages, checkpoints, leads, .. } =
            context;
        let committed = recovered.applied;
        Engine {
            state_machine: StateMachine::new(recovered, context.on_settings, context.formats),
            role: Role::Standby(None),
            committed,
            proposed_time: Time(0),
            time_applied_at: Instant::now(),
            lagging_since: None,
            clocks: context.clocks,
            failed: false,
            integrity: Integrity::Intact,
            start,
            dispatcher,
            commit_interval: context.commit_interval,
            vhosts,
            copy_flag: context.copy_flag,
            timer,
            pages,
            stream_reads: context.stream_reads,
            checkpoints,
            leads,
            backpressure: Backpressure::new(context.unpaged_bytes_max),
            turn_times: Durations::default(),
            commits: context.commits,
            pressure: context.pressure,
            prefilter: context.prefilter,
            auditor: context.auditor,
            notices: context.notices,
            traced: context.traced,
            threads: context.threads,
        }
    }

    fn begin(&mut self, mut leading: Leading) {
        if self.state_machine.ledger.topology().vhosts().is_empty() {
            for name in &self.vhosts {
                leading.dispatcher.declare_vhost(name);
            }
        }
        self.commits.reset();
        self.role = Role::Leading(Box::new(leading));
        self.check_time(true);
        self.leads.send_replace(true);
    }

    /// Handles what came in, proposes what must be logged, and posts answers and deliveries.
    /// Returns how long that took.
    pub fn turn(&mut self, inputs: &mut Vec<Input>, wakes: &mut Wakes) -> Duration {
        // Once for the whole turn, which is far shorter than the lease's margin.
        let is_frozen = self.is_frozen();
        // A leader reads the clock for its turn anyway.
        let (held, began) = match &mut self.role {
            Role::Leading(leading) if !is_frozen => {
                let topology = leading.dispatcher.topology();
                leading.notes = self.traced.begin_turn(&self.threads, topology);
                let (held, now) = leading.begin_turn();
                leading.limit_log_space(&self.pressure, now);
                (held, now)
            }
            _ => (Vec::new(), monotonic(self.start)),
        };
        self.postpone_wills(is_frozen);
        if !is_frozen {
            self.clean_up_outage();
        }
        held.into_iter().for_each(|input| self.handle(input, false));
        for input in inputs.drain(..) {
            self.handle(input, is_frozen);
            if !is_frozen {
                self.propose_enough();
            }
        }
        self.state_machine.report_settings();
        self.state_machine.report_formats();
        self.notices.follow_vhosts(&self.state_machine.ledger);
        let mut timeout = Time::NEVER;
        self.check_memory();
        if !is_frozen && let Role::Leading(leading) = &mut self.role {
            leading.dispatcher.set_alarm(self.pressure.shortage().is_persistent());
            leading.dispatcher.set_memory_level(self.pressure.memory_level());
            let user_of = |session| Some(self.auditor.author(session)?.user);
            leading.dispatcher.publish_events(&self.state_machine.ledger, &user_of);
            leading.dispatcher.dispatch(&self.state_machine.ledger);
            timeout = leading.dispatcher.next_timeout();
            match leading.wait_until(self.commit_interval) {
                Some(until) => timeout = timeout.min(until),
                None => self.propose(ENTRIES_IN_FLIGHT_MAX),
            }
        }
        if let Role::Leading(leading) = &mut self.role {
            for key in leading.dispatcher.take_wanted_pages() {
                // Nobody listens any more only when the process is about to end.
                self.pages.send(key).ok();
            }
            for read in leading.dispatcher.take_stream_reads() {
                self.stream_reads.send(read);
            }
            self.prefilter.follow(&leading.dispatcher);
            leading.dispatcher.take_changes().into_iter().for_each(|it| self.auditor.report(it));
            self.notices.follow(&mut leading.dispatcher);
            leading.report_quotas(began, wakes);
            if !is_frozen {
                leading.post(wakes);
            }
            if let Some(notes) = leading.notes.take() {
                self.traced.end_turn(*notes, leading.dispatcher.topology());
            }
            leading.log_warnings();
        }
        if !is_frozen {
            self.end_outage();
        }
        self.hold_publishers(began, wakes);
        // A timer that is set too early stays so, and costs one needless turn. Under load the time
        // changes with nearly every turn, and each change would wake the timer's task.
        self.timer.send_if_modified(|armed| {
            (timeout < *armed || *armed <= began) && std::mem::replace(armed, timeout) != timeout
        });
        let deleted = self.state_machine.ledger.take_deleted();
        if !deleted.is_empty() {
            // Should no thread start, they are dropped here.
            drop(self.threads.spawn("free", move || drop(deleted)));
        }
        let took = monotonic(self.start).since(began);
        self.turn_times.add(took);
        took
    }

    fn is_frozen(&self) -> bool {
        matches!(&self.role, Role::Leading(leading) if leading.is_frozen())
    }

    fn handle(&mut self, input: Input, is_frozen: bool) {
        let is_held = is_frozen || matches!(&self.role, Role::Leading(it) if it.is_flushing);
        match input {
            Input::Committed { index } => self.committed(index),
            Input::Apply { entries, room } => {
                for committed in entries {
                    self.apply(committed);
                }
                drop(room);
            }
            Input::Lead(election) => {
                self.step_down();
                self.role = Role::Standby(Some(Elected {
                    election,
                    proposed: None,
                    conversions: Vec::new(),
                }));
                // The entries that begin a term can stall too.
                if self.integrity == Integrity::Intact {
                    self.commits.proposed(0);
                }
                self.begin_term();
            }
            Input::Follow => self.step_down(),
            Input::NoMajority if is_frozen => self.begin_outage(),
            Input::NoMajority | Input::Tick => {}
            Input::Inspect(inspect) => inspect(self),
            Input::Commands { session, commands } if !is_held => {
                for mut command in commands {
                    let Role::Leading(leading) = &mut self.role else { return };
                    if leading.outage.is_some() {
                        return;
                    }
                    adapt_to_format(&self.state_machine.ledger, &mut command);
                    if let Some(notes) = &mut leading.notes {
                        notes.command(session, &command);
                    }
                    leading.execute(
                        &self.state_machine.ledger,
                        &self.backpressure,
                        session,
                        command,
                    );
                    // One read may bring many commands, and the size of log entries is limited.
                    self.propose_enough();
                }
            }
            session => match &mut self.role {
                Role::Leading(leading) if leading.outage.is_none() => {
                    leading.session(&self.state_machine.ledger, is_held, session)
                }
                _ => {
                    if let Input::Open { token, mailbox, .. } = session {
                        leading::refuse(&mailbox.0, token);
                    }
                }
            },
        }
    }

    /// Proposes the entry that begins this node's term, once all entries before its election are applied.
    fn begin_term(&mut self) {
        if self.integrity != Integrity::Intact {
            return;
        }
        let Role::Standby(Some(elected)) = &self.role else { return };
        if elected.proposed.is_some() || self.state_machine.applied_term != elected.election.term {
            return;
        }
        let mut clock = self.term_clock(self.clocks.reference());
        let Role::Standby(Some(elected)) = &mut self.role else { return };
        let ledger = &self.state_machine.ledger;
        let term = elected.election.term.max(ledger.term() + 1);
        elected.proposed = Some(term);
        let upgrade =
            Upgrade::of_cluster(ledger, elected.election.readable_format, &self.dispatcher.shares);
        let mut facts = ledger.term_facts(term, self.dispatcher.salt(term), upgrade.format);
        facts.extend(upgrade.facts);
        facts.extend(self.copy_flag.facts(ledger));
        elected.conversions = upgrade.notices;
        let entry = Arc::new(ledger.first_entry(facts, clock.now().log));
        let position = LogPosition { term, number: 0 };
        elected.election.proposer.propose(Proposal::with_position(position, &entry, 0));
        self.proposed_time = self.proposed_time.max(entry.time);
    }

    /// Only a single node leads before its first entry is committed.
    pub(crate) fn has_begun_term(&self) -> bool {
        matches!(self.role, Role::Leading(_)) && self.committed >= self.state_machine.applied
    }

    /// Stops leading, if the node leads.
    fn step_down(&mut self) {
        self.commits.reset();
        if let Role::Leading(mut leading) = std::mem::replace(&mut self.role, Role::Standby(None)) {
            self.leads.send_replace(false);
            self.prefilter.clear();
            self.proposed_time = self.proposed_time.max(leading.log_time());
            leading.disconnect_all();
        }
    }

    /// Applies the committed entries of a single node, in order.
    fn committed(&mut self, index: u64) {
        if self.failed {
            return;
        }
        self.committed = self.committed.max(index);
        let Role::Leading(leading) = &mut self.role else { return };
        while self.state_machine.applied < index
            && let Some(entry) = leading.take_proposed(self.state_machine.applied + 1)
        {
            self.state_machine.apply(self.state_machine.applied + 1, None, &entry);
            leading.dispatcher.committed(&self.state_machine.ledger);
            self.commits.committed();
        }
    }

    /// Applies an entry of a cluster's log.
    fn apply(&mut self, Committed { index, term, content }: Committed) {
        if self.failed {
            return;
        }
        self.committed = self.committed.max(index);
        if self.skips(index) {
            return;
        }
        let state_machine = &mut self.state_machine;
        match content {
            Content::Blank => state_machine.pass(index),
            Content::Members(members) => state_machine.set_members(index, term, &members),
            Content::Proposal(payload) => {
                state_machine.log_positions.add(index, payload.len() as u64);
                self.apply_proposal(index, &payload);
            }
        }
        self.state_machine.applied_term = term;
        self.begin_term();
    }

    /// # Panics
    /// If a committed entry cannot be decoded: a newer release wrote it, or memory is damaged. Without it,
    /// this replica would differ from the others.
    fn apply_proposal(&mut self, index: u64, payload: &bytes::Bytes) {
        let unreadable =
            |error: DecodeError| -> ! { panic!("log entry {index} cannot be applied: {error}") };
        let position = codec::position_of(payload).unwrap_or_else(|error| unreadable(error));
        let own = match (&mut self.role, position) {
            (Role::Leading(leading), Some(position)) if leading.is_own(position) => {
                match leading.take_proposed(position.number) {
                    Some(entry) => Some(entry),
                    // An earlier entry was refused, so this one is void, and so are all that follow.
                    None => {
                        self.step_down();
                        None
                    }
                }
            }
            _ => None,
        };
        let time_before = self.state_machine.ledger.time();
        let replica_applied = match &own {
            Some(entry) => self.state_machine.apply(index, position, entry),
            None => {
                let decoded = codec::decode_at(payload);
                let (_, entry) = decoded.unwrap_or_else(|error| unreadable(error));
                self.state_machine.apply(index, position, &entry)
            }
        };
        let ledger = &self.state_machine.ledger;
        if ledger.time() != time_before {
            self.time_applied_at = Instant::now();
        }
        match &mut self.role {
            Role::Leading(leading) if own.is_some() => {
                assert_eq!(replica_applied, Applied::Counts, "what it proposed follows on itself");
                leading.dispatcher.committed(ledger);
                self.commits.committed();
            }
            Role::Leading(leading) => {
                // An entry of another leader after the beginning of this node's term: a later term.
                if replica_applied == Applied::Counts && !leading.leads(ledger.term()) {
                    self.step_down();
                }
            }
            Role::Standby(elected) => {
                let has_begun = |elected: &mut Elected| {
                    replica_applied == Applied::Counts
                        && position.is_some_and(|position| Some(position.term) == elected.proposed)
                };
                if let Some(Elected { election, conversions, .. }) = elected.take_if(has_begun) {
                    conversions.iter().for_each(Notice::log);
                    let Election { proposer, lease, .. } = election;
                    let log = LogAccess::Cluster { proposer, lease };
                    let clock = self.term_clock(self.clocks.reference());
                    let leading = Leading::new(log, ledger, self.dispatcher, clock);
                    self.begin(leading);
                }
            }
        }
    }

    /// Proposes the next entry if it is large enough.
    fn propose_enough(&mut self) {
        if matches!(&self.role, Role::Leading(leading) if leading.has_enough()) {
            self.propose(usize::MAX);
        }
    }

    fn propose(&mut self, in_flight_max: usize) {
        if self.failed {
            return;
        }
        if let Role::Leading(leading) = &mut self.role
            && let Some((index, bytes)) = leading.propose(
                &self.state_machine.ledger,
                in_flight_max,
                &self.commits,
                &self.auditor,
            )
        {
            self.state_machine.log_positions.add(index, bytes);
        }
    }

    /// The ledger, to look at.
    pub fn ledger(&self) -> &Ledger {
        &self.state_machine.ledger
    }

    /// The state of the leader; `None` if this node does not lead.
    pub fn leader(&self) -> Option<Leader<'_>> {
        let dispatcher = &self.serving()?.dispatcher;
        Some(Leader { ledger: &self.state_machine.ledger, dispatcher })
    }

    /// How long its turns took.
    pub fn turn_times(&self) -> Durations {
        self.turn_times
    }

    /// How many entries this engine has proposed in its term, the term's own included.
    pub(crate) fn entries_proposed(&self) -> u64 {
        match &self.role {
            Role::Leading(leading) => leading.entries_proposed,
            Role::Standby(_) => 0,
        }
    }

    /// The last entry of the log that is applied.
    pub fn applied(&self) -> u64 {
        self.state_machine.applied
    }

    /// Whether no entry is in flight and no page is being read.
    pub fn is_quiet(&self) -> bool {
        match &self.role {
            Role::Leading(leading) => {
                leading.in_flight.is_empty()
                    && !leading.dispatcher.has_gathered()
                    && !leading.dispatcher.has_fan_outs()
                    && leading.dispatcher.pages_awaited() == 0
            }
            Role::Standby(_) => true,
        }
    }

    /// Publishes announcements of the broker itself, if this node leads.
    pub(crate) fn announce(&mut self, batch: &Batch) {
        if let Role::Leading(leading) = &mut self.role
            && leading.outage.is_none()
        {
            leading.dispatcher.announce(&self.state_machine.ledger, batch);
        }
    }

    /// The dispatcher, for observers who take its lists of changes; `None` if this node does not lead.
    pub(crate) fn dispatcher_mut(&mut self) -> Option<&mut Dispatcher> {
        self.serving_mut().map(|leading| &mut leading.dispatcher)
    }

    /// Also during an outage, after which the term may continue.
    pub(crate) fn record_loss(&mut self, loss: Loss) {
        if let Role::Leading(leading) = &mut self.role {
            leading.dispatcher.record_loss(loss);
        }
    }

    /// Writes what lets the log go over to a later format, if this node leads. `members` decides who
    /// must read it.
    pub(crate) fn agree_on_format(&mut self, members: impl FnOnce(KeptInput) -> FormatsHeard) {
        if let Role::Leading(leading) = &mut self.role
            && !leading.is_frozen()
        {
            let (dispatcher, ledger) = (&mut leading.dispatcher, &self.state_machine.ledger);
            dispatcher.agree_on_format(ledger, &members(dispatcher.kept_input(ledger)));
        }
    }

    /// The disk has failed: nothing may be proposed or committed any more.
    pub(crate) fn fail(&mut self) {
        self.failed = true;
    }

    /// Proposes the last entries. Returns the log of a single node, for the caller to shut down.
    pub(crate) fn stop(&mut self) -> Option<SingleNode<Proposal>> {
        self.dispatcher_mut().into_iter().for_each(Dispatcher::flush_losses);
        if !matches!(&self.role, Role::Leading(it) if matches!(it.log, LogAccess::Single(_))) {
            self.log_watermarks();
            self.propose(usize::MAX);
            return None;
        }
        self.store_memory(true).ok();
        let Role::Leading(leading) = &mut self.role else { return None };
        let LogAccess::Single(node) = &mut leading.log else { return None };
        let node = node.take();
        self.step_down();
        node
    }
}

impl Drop for Engine {
    /// For a broker that is dropped without being stopped. The last owner may be the log's own thread or
    /// one of the runtime's, and neither may wait for the log's thread to end.
    fn drop(&mut self) {
        if let Role::Leading(leading) = &mut self.role
            && let LogAccess::Single(node) = &mut leading.log
            && let Some(node) = node.take()
        {
            // Should no thread start, the node is dropped here.
            drop(self.threads.spawn("log-end", || drop(node)));
        }
    }
}
