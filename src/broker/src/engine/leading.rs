//! Leader-only state: the dispatcher, the sessions' mailboxes and uncommitted log entries.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use isthmus_cluster::SingleNode;
use isthmus_cluster::member::{Encode, Lease, Proposer};
use isthmus_core::{
    Dispatcher, DispatcherOptions, Ledger, LogEntry, LogPosition, Output, Warning, codec,
};
use isthmus_model::{
    CloseReason, Command, CommandError, Event, IdMap, Publish, Reply, SessionId, Time,
};
use isthmus_storage::EncodeEntry;

use super::backpressure::HeldSessions;
use super::log_space::LargeEntries;
use super::outage::Outage;
use super::quotas::VhostSessions;
use super::{Input, Wakes};
use crate::changes::Auditor;
use crate::clock::ClockSource;
use crate::mailbox::Mailbox;
use crate::pressure::Pressure;
use crate::progress::CommitMonitor;
use crate::trace::Notes;

/// Entries in flight at the most. The log's thread writes all entries that came during a sync as one
/// group, so many small entries cost no more syncs than one large one. Beyond this many, facts are
/// gathered for the next entry.
pub(super) const ENTRIES_IN_FLIGHT_MAX: usize = 64;

/// Facts that nobody waits for (mostly acknowledgements) are proposed together with the next that
/// somebody waits for, after this time at the latest. It halves the syncs of a queue with one publisher
/// and one consumer, and is far below the 200 ms within which a killed broker may lose an
/// acknowledgement.
const UNAWAITED_MAX: Duration = Duration::from_millis(5);

/// An entry of this size is proposed at once, however many are in flight. Otherwise it would grow while
/// the disk is slow, and might become larger than the log takes.
const ENTRY_BYTES_ENOUGH: u64 = 4 << 20;

/// An entry on its way into the log. The log's thread encodes it.
pub(crate) struct Proposal {
    /// Its position, in a cluster.
    position: Option<LogPosition>,
    entry: Arc<LogEntry>,
    /// About how many bytes it has; only needed in a cluster.
    bytes: u64,
}

impl Proposal {
    pub(super) fn without_position(entry: &Arc<LogEntry>) -> Proposal {
        Proposal { position: None, entry: Arc::clone(entry), bytes: 0 }
    }

    pub(super) fn with_position(
        position: LogPosition,
        entry: &Arc<LogEntry>,
        bytes: u64,
    ) -> Proposal {
        Proposal { position: Some(position), entry: Arc::clone(entry), bytes }
    }

    fn write(&self, out: &mut Vec<u8>) {
        match self.position {
            Some(position) => codec::encode_at(position, &self.entry, out),
            None => codec::encode(&self.entry, out),
        }
    }
}

impl EncodeEntry for Proposal {
    fn encode(&self, out: &mut Vec<u8>) {
        self.write(out);
    }
}

impl Encode for Proposal {
    fn size(&self) -> u64 {
        self.bytes
    }

    fn encode(&self, out: &mut Vec<u8>) {
        self.write(out);
    }
}

/// How the node writes to the log.
pub(crate) enum LogAccess {
    /// It is a single node; `None` once it was stopped.
    Single(Option<SingleNode<Proposal>>),
    /// It leads a cluster for as long as the lease holds.
    Cluster {
        /// Takes its proposals.
        proposer: Proposer<Proposal>,
        /// Until when it may act as the leader.
        lease: Arc<Lease>,
    },
}

/// Entries in flight, by their index in the log of a single node, or by their number within the term in
/// a cluster; with their sizes in bytes.
type InFlight = VecDeque<(u64, Arc<LogEntry>, u64)>;

/// The engine's state while this node is the leader.
pub(crate) struct Leading {
    pub(super) dispatcher: Dispatcher,
    pub(super) log: LogAccess,
    pub(super) in_flight: InFlight,
    large_entries: LargeEntries,
    pub(super) mailboxes: IdMap<SessionId, Arc<Mailbox>>,
    /// Those of closed sessions that may have requests left.
    closing: Vec<(SessionId, Arc<Mailbox>)>,
    /// Those of the other closed sessions, each until so many entries are committed.
    closed: VecDeque<(u64, SessionId, Arc<Mailbox>)>,
    pub(super) held_sessions: HeldSessions,
    pub(super) vhost_sessions: VhostSessions,
    pub(super) clock: ClockSource,
    /// The term of its entries.
    term: u64,
    /// The number of the latest entry that was proposed.
    number: u64,
    /// Since when facts wait that nobody waits for.
    unawaited_since: Option<Time>,
    /// The turn in which an entry was last proposed.
    proposed_at: Time,
    turn_began: Time,
    pub(super) entries_proposed: u64,
    /// Input that came while the lease did not hold or during a handover, in order.
    pub(super) held: Vec<Input>,
    /// Whether a handover holds the input of sessions.
    pub(super) is_flushing: bool,
    /// Set while it refuses sessions for lack of a majority.
    pub(super) outage: Option<Outage>,
    /// Whether the lease did not hold in the previous turn.
    pub(super) was_frozen: bool,
    /// This turn's trace records, while a trace is active.
    pub(super) notes: Option<Box<Notes>>,
}

impl Leading {
    /// Begins to lead over a ledger that has the term's first entry applied.
    pub(super) fn new(
        log: LogAccess,
        ledger: &Ledger,
        options: DispatcherOptions,
        mut clock: ClockSource,
    ) -> Leading {
        let dispatcher = Dispatcher::new(options, ledger, clock.now());
        Leading {
            dispatcher,
            log,
            in_flight: InFlight::new(),
            large_entries: LargeEntries::default(),
            mailboxes: IdMap::default(),
            closing: Vec::new(),
            closed: VecDeque::new(),
            held_sessions: HeldSessions::default(),
            vhost_sessions: VhostSessions::default(),
            clock,
            term: ledger.term(),
            number: 0,
            unawaited_since: None,
            proposed_at: Time(0),
            turn_began: Time(0),
            entries_proposed: 1,
            held: Vec::new(),
            is_flushing: false,
            outage: None,
            was_frozen: false,
            notes: None,
        }
    }

    /// Whether the lease does not hold: another node may lead, so nothing may be accepted, confirmed or
    /// delivered.
    pub(super) fn is_frozen(&self) -> bool {
        match &self.log {
            LogAccess::Single(_) => false,
            LogAccess::Cluster { lease, .. } => !lease.holds(),
        }
    }

    /// The latest log time; none of its entries has a later one.
    pub(super) fn log_time(&self) -> Time {
        self.clock.latest()
    }

    /// Begins a turn; returns the input that was held, and the time.
    pub(super) fn begin_turn(&mut self) -> (Vec<Input>, Time) {
        let now = self.clock.now();
        self.dispatcher.set_clock(now);
        self.turn_began = now.monotonic;
        (if self.is_flushing { Vec::new() } else { std::mem::take(&mut self.held) }, now.monotonic)
    }

    /// Tells the dispatcher how much the cluster's disks can still take.
    pub(super) fn limit_log_space(&mut self, pressure: &Pressure, now: Time) {
        let space = pressure.log_space();
        let threshold = space.map(|_| pressure.window().unwrap_or(2 * ENTRY_BYTES_ENOUGH));
        self.large_entries.begin_turn(threshold, now);
        let left = space.map(|space| {
            let proposed: u64 = self.in_flight.iter().map(|(.., bytes)| bytes).sum();
            space.saturating_sub(proposed + self.large_entries.unreported_bytes())
        });
        self.dispatcher.set_log_space(left);
        let unreported = self.large_entries.unreported_bytes();
        self.dispatcher
            .set_move_space(pressure.move_space().map(|it| it.saturating_sub(unreported)));
        self.dispatcher.set_disk_headroom(pressure.disk_headroom());
        self.dispatcher.set_disk_load(pressure.disk_load());
    }

    /// Handles input of a session, or holds it while frozen. Commands go to the dispatcher one by one
    /// unless frozen.
    pub(super) fn session(&mut self, ledger: &Ledger, is_frozen: bool, input: Input) {
        if is_frozen {
            return self.held.push(input);
        }
        match input {
            Input::Open { session, token, user, vhost, protocol, refusal, arrival, mailbox } => {
                let result = self.open(session, &user, vhost.as_ref(), refusal, &mailbox.0);
                if result.is_ok() {
                    self.dispatcher.set_protocol(session, protocol);
                    if let Some(arrival) = arrival {
                        self.dispatcher.report_arrival(ledger, session, *arrival);
                    }
                }
                if let (Some(notes), Some(vhost), Ok(_)) = (&mut self.notes, &vhost, &result) {
                    notes.entered(session, vhost);
                }
                mailbox.0.send(Event::Done { token, result });
            }
            Input::Disconnect { session, reason, closes } => {
                self.dispatcher.report_disconnect(ledger, session, reason);
                if closes {
                    self.session(ledger, false, Input::Close { session });
                }
            }
            Input::Close { session } => {
                if let Some(notes) = &mut self.notes {
                    notes.left(session);
                }
                self.dispatcher.close_session(ledger, session);
                self.vhost_sessions.remove(session);
                self.closing.extend(self.mailboxes.remove_entry(&session));
            }
            Input::Refuse { session, token, error, transaction } => {
                self.dispatcher.refuse(ledger, session, token, error, transaction);
            }
            Input::Written { session, bytes } => self.dispatcher.written(session, bytes),
            _ => {}
        }
    }

    fn open(
        &mut self,
        session: SessionId,
        user: &Arc<str>,
        vhost: Option<&Arc<str>>,
        refusal: Option<CommandError>,
        mailbox: &Arc<Mailbox>,
    ) -> Result<Reply, CommandError> {
        if let Some(vhost) = vhost
            && !self.dispatcher.has_vhost(vhost)
        {
            return Err(CommandError::NotFound(format!("vhost {vhost} not found")));
        }
        if let Some(refusal) = refusal {
            return Err(refusal);
        }
        let nowhere = Arc::from("");
        self.dispatcher.open_session(session, vhost.unwrap_or(&nowhere), user);
        self.mailboxes.insert(session, Arc::clone(mailbox));
        if let Some(vhost) = vhost {
            self.vhost_sessions.add(session, vhost);
            if let Some(waker) = mailbox.set_at_quota(self.dispatcher.is_at_quota(vhost)) {
                // As for the answer that follows.
                waker.wake();
            }
        }
        Ok(Reply::Ok)
    }

    /// Takes out the oldest entry in flight, if it is number `at`.
    pub(super) fn take_proposed(&mut self, at: u64) -> Option<Arc<LogEntry>> {
        let (_, entry, bytes) = self.in_flight.pop_front_if(|(next, ..)| *next == at)?;
        self.large_entries.committed(bytes);
        Some(entry)
    }

    /// About how many bytes of facts are not committed yet.
    pub(super) fn uncommitted_bytes(&self) -> u64 {
        let proposed: u64 = self.in_flight.iter().map(|(.., bytes)| bytes).sum();
        proposed + self.dispatcher.gathered_bytes()
    }

    /// Whether an entry at `position` was proposed by this node in its current term.
    pub(super) fn is_own(&self, position: LogPosition) -> bool {
        position.term == self.term
    }

    pub(super) fn next_position(&self) -> LogPosition {
        LogPosition { term: self.term, number: self.number + 1 }
    }

    /// Whether `term` is the one that this node leads.
    pub(super) fn leads(&self, term: u64) -> bool {
        term == self.term
    }

    /// Whether the next entry is large enough to be proposed at once.
    pub(super) fn has_enough(&self) -> bool {
        self.dispatcher.gathered_bytes() >= ENTRY_BYTES_ENOUGH
    }

    /// Until when the next entry may wait for more facts; `None` if it is to be proposed now.
    pub(super) fn wait_until(&mut self, commit_interval: Duration) -> Option<Time> {
        let now = self.turn_began;
        let until = if !self.dispatcher.has_gathered() || self.has_enough() {
            now
        } else if self.dispatcher.is_awaited() {
            self.proposed_at + commit_interval
        } else {
            *self.unawaited_since.get_or_insert(now) + UNAWAITED_MAX.max(commit_interval)
        };
        if until <= now {
            self.unawaited_since = None;
            return None;
        }
        Some(until)
    }

    /// Proposes the next entry, unless too many are in flight. Returns its index and size, if the index is
    /// known.
    pub(super) fn propose(
        &mut self,
        ledger: &Ledger,
        in_flight_max: usize,
        commits: &CommitMonitor,
        auditor: &Auditor,
    ) -> Option<(u64, u64)> {
        if self.in_flight.len() >= in_flight_max {
            return None;
        }
        if let LogAccess::Single(None) = self.log {
            return None;
        }
        self.dispatcher.record_changes(|changes| auditor.record(changes));
        let bytes = self.dispatcher.gathered_bytes();
        let entry = Arc::new(self.dispatcher.take_entry()?);
        if let Some(notes) = &mut self.notes {
            notes.facts(ledger, &entry.facts);
        }
        self.entries_proposed += 1;
        self.proposed_at = self.turn_began;
        let (at, index) = match &mut self.log {
            LogAccess::Single(node) => {
                let node = node.as_mut()?;
                let index = node.propose(Proposal::without_position(&entry));
                (index, Some((index, bytes)))
            }
            LogAccess::Cluster { proposer, .. } => {
                self.number += 1;
                let position = LogPosition { term: self.term, number: self.number };
                proposer.propose(Proposal::with_position(position, &entry, bytes));
                (self.number, None)
            }
        };
        self.in_flight.push_back((at, entry, bytes));
        commits.proposed(bytes);
        index
    }

    /// Posts events and deliveries to the sessions' mailboxes.
    pub(super) fn post(&mut self, wakes: &mut Wakes) {
        let mut outputs = self.dispatcher.take_outputs();
        if let Some(notes) = &mut self.notes {
            outputs.iter().for_each(|(session, output)| notes.output(*session, output));
        }
        let mut rest = outputs.drain(..).peekable();
        while let Some((session, first)) = rest.next() {
            let Some(mailbox) = self.mailboxes.get(&session) else { continue };
            let waker = mailbox.post(|post| {
                let mut output = Some(first);
                while let Some(next) = output {
                    match next {
                        Output::Delivery { delivery, bytes } => post.delivery(delivery, bytes),
                        Output::Event(event) => post.event(event),
                    }
                    output = rest.next_if(|(s, _)| *s == session).map(|(_, output)| output);
                }
            });
            wakes.0.extend(waker);
        }
        drop(rest);
        self.dispatcher.give_back(outputs);
        self.release_closed();
    }

    /// Drops the mailboxes of closed sessions whose changes are committed. Until then, the registry
    /// remembers their authors for the audit log.
    fn release_closed(&mut self) {
        let entries = self.entries_proposed + u64::from(self.dispatcher.has_gathered());
        let done =
            self.closing.extract_if(.., |(id, _)| !self.dispatcher.has_waiting_requests(*id));
        self.closed.extend(done.map(|(id, mailbox)| (entries, id, mailbox)));
        let committed = self.entries_proposed - self.in_flight.len() as u64;
        while self.closed.pop_front_if(|(entries, ..)| *entries <= committed).is_some() {}
    }

    /// Whether a closed session has requests or changes that are not committed yet.
    pub(super) fn has_closing_sessions(&self) -> bool {
        !self.closing.is_empty()
            || !self.closed.is_empty()
            || self.dispatcher.has_suspended_requests()
    }

    /// Whether one of `sessions`, which are sorted, is open or has not been cleaned up yet.
    pub(super) fn has_any(&self, sessions: &[SessionId]) -> bool {
        let closing = self.closing.iter().map(|(id, _)| id);
        let mut known =
            self.mailboxes.keys().chain(closing).chain(self.closed.iter().map(|it| &it.1));
        known.any(|id| sessions.binary_search(id).is_ok())
            || self.dispatcher.has_suspended_requests()
    }

    /// Logs warnings, each time their number has doubled: one bad queue must not flood the log.
    pub(super) fn log_warnings(&mut self) {
        for warning in self.dispatcher.take_warnings() {
            match warning {
                Warning::Undeliverable { vhost, queue, total } if total.is_power_of_two() => {
                    tracing::warn!(
                        %vhost, %queue, total,
                        "message dropped at its delivery limit; the queue has no dead-letter exchange"
                    );
                }
                Warning::SessionEvicted { client, queue, messages } => {
                    tracing::warn!(
                        vhost = %client.vhost, user = &*client.user, client_id = &*client.client,
                        %queue, messages,
                        "MQTT session ended: nobody reads its backlog, which was about to set off \
                         the disk alarm"
                    );
                }
                Warning::NoDeadLetterTarget { vhost, queue, total } => {
                    tracing::warn!(
                        %vhost, %queue, total,
                        "dead letter discarded; the queue's dead-letter exchange is missing, \
                         matches no queue, or forms a cycle"
                    );
                }
                Warning::Parked { vhost, queue, reason } => {
                    tracing::warn!(
                        %vhost, %queue, %reason,
                        "message parked; redrive or delete it, because it does not expire"
                    );
                }
                Warning::QueueExpired { vhost, queue, messages } => {
                    tracing::info!(%vhost, %queue, messages, "unused queue expired with its messages");
                }
                Warning::Client(culprit) => log_culprit(&culprit),
                Warning::Undeliverable { .. } => {}
            }
        }
    }

    /// Held publishes were never proposed, so their publishers are told that. Then every session ends,
    /// because the outcome of what is proposed and not committed is unknown here. Returns the sessions.
    pub(super) fn disconnect_all(&mut self) -> Vec<SessionId> {
        for input in std::mem::take(&mut self.held) {
            match input {
                Input::Open { token, mailbox, .. } => refuse(&mailbox.0, token),
                Input::Commands { session, commands } => {
                    let Some(mailbox) = self.mailboxes.get(&session) else { continue };
                    for command in commands {
                        if let Command::Publish(Publish { token, transaction: None, .. }) = command
                        {
                            refuse(mailbox, token);
                        }
                    }
                }
                _ => {}
            }
        }
        let mut sessions = Vec::with_capacity(self.mailboxes.len());
        for (session, mailbox) in std::mem::take(&mut self.mailboxes) {
            mailbox.send(Event::Closed(CloseReason::NotLeader));
            self.vhost_sessions.remove(session);
            sessions.push(session);
            self.closing.push((session, mailbox));
        }
        sessions
    }
}

/// Answers that this node does not lead.
pub(super) fn refuse(mailbox: &Mailbox, token: isthmus_model::Token) {
    mailbox.send(Event::Done { token, result: Err(CommandError::NotLeader) });
}

fn log_culprit(culprit: &isthmus_core::Culprit) {
    use isthmus_model::ClientProblem as Problem;
    let text = match culprit.problem {
        Problem::SlowSubscriber => {
            "messages dropped: the subscriber is not reading fast enough; fix or block the client"
        }
        Problem::RetainedLimit => {
            "message not retained: the publisher has used its share of limits.retained_bytes or \
             of the memory; see `isthmus retained`"
        }
        Problem::SessionLimit => {
            "persistent session refused: the user's sessions have used their share of the memory; \
             use stable client IDs, or set mqtt.session_expiry_max"
        }
        Problem::SessionConflict => {
            "connection refused: the client ID belongs to another user's session; run `isthmus \
             devices transfer-session`, or delete the session"
        }
        Problem::SubscriptionLimit => {
            "subscription refused: the client has too many; see mqtt.subscriptions_max"
        }
        Problem::MissingAck => {
            "the subscriber has skipped an acknowledgement; that message stays queued"
        }
        Problem::Forbidden => "publish dropped: the user has no permission for the topic",
        Problem::TooLarge => "publish dropped: the payload exceeds mqtt.payload_bytes_max",
        Problem::PacketTooLarge => "client disconnected: a packet exceeds mqtt.packet_bytes_max",
        Problem::Suspended => "subscription suspended or refused: the user had no permission",
    };
    let isthmus_core::ClientName { vhost, user, client } = &culprit.name;
    let (subject, count) = (&*culprit.subject, culprit.count);
    tracing::warn!(%vhost, user = &**user, client_id = &**client, subject, count, "{text}");
}
