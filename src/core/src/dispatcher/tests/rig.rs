//! A ledger and a dispatcher with everything around them that a test needs: sessions by name, a
//! log that is committed when the test says so, a clock that stands until it is moved, and
//! crashes.
//!
//! An entry goes through its encoded form on its way to the ledger, as it does in production.

mod commands;
mod inputs;
mod outputs;
mod segments;

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use isthmus_model::{
    Annotations, Attach, AttachMode, Batch, BindingDef, ChangeLeases, Command, CommandError,
    ConsumerId, Credit, Delivery, Destination, Encoding, EncodingId, Encodings, Enqueue,
    EnqueueOptions, Enqueued, Event, ExchangeDef, ExchangeKind, LeaseChange, LeaseEnd, LeaseEpoch,
    Lifetime, ManageOp, NO_TTL, Outcome, Publish, QueueDef, QueueId, QueueOptions, Recall, Record,
    RecordFlags, Reply, Sequence, SessionId, SettingKey, SettingKind, Settlement, SharedOptions,
    Span, Table, Take, Time, Token, TopologyChange, TransactOp, TransactionId, TtlMs, Value,
    WindowId,
};

pub(super) use self::inputs::*;
pub(super) use self::outputs::*;
use crate::dispatcher::{Clock, Dispatcher, DispatcherOptions, Output, QueueStatus};
use crate::paging::{self, PageContent, PageKey};
use crate::stream::StreamChange;
use crate::{Fact, HandoverOptions, Ledger, LogEntry, MessageRun, PagingScope, Part, codec};

/// The default virtual host of sessions.
pub(super) const VHOST: &str = "/";

/// The exchange for announcements of the broker itself.
pub(super) const OWN_EXCHANGE: &str = "amq.own";

/// The default user of sessions.
const USER: &str = "guest";

/// Heads of messages in tests: fields apart by `;`, of which `+key` is one more routing key,
/// `.name=value` a property and `name=value` a header.
struct TestEncoding;

const ENCODINGS: Encodings = Encodings(&[(EncodingId::AMQP_0_9_1, &TestEncoding)]);

impl TestEncoding {
    fn fields(head: &[u8]) -> impl Iterator<Item = &str> {
        std::str::from_utf8(head).unwrap_or_default().split(';')
    }
}

impl Encoding for TestEncoding {
    fn headers(&self, head: &[u8]) -> Table {
        let named = TestEncoding::fields(head).filter_map(|field| field.split_once('='));
        let headers = named.filter(|(name, _)| !name.starts_with('.'));
        // These have the types that they would have on the wire.
        let value = |name: &str, text: &str| match (name, text.parse()) {
            ("x-delay", Ok(number)) => Value::Int(number),
            ("x-death", _) => Value::List(text.split(',').map(death).collect()),
            ("CC", _) => {
                Value::List(text.split(',').map(|key| Value::String(key.into())).collect())
            }
            _ => Value::String(text.into()),
        };
        Table(headers.map(|(name, text)| (name.into(), value(name, text))).collect())
    }

    fn is_jms(&self, head: &[u8]) -> bool {
        TestEncoding::fields(head).any(|field| field == "jms")
    }

    fn more_routing_keys(&self, head: &[u8]) -> Vec<String> {
        TestEncoding::fields(head)
            .filter_map(|field| field.strip_prefix('+').map(str::to_owned))
            .collect()
    }

    fn property(&self, head: &[u8], name: &str) -> Option<String> {
        TestEncoding::fields(head)
            .filter_map(|field| field.strip_prefix('.')?.split_once('='))
            .find_map(|(n, value)| (n == name).then(|| value.to_owned()))
    }
}

/// An entry of the header `x-death`, given as `queue:reason:count`.
fn death(text: &str) -> Value {
    let mut fields = text.split(':');
    let mut next = || fields.next().unwrap_or_default();
    let (queue, reason) = (Value::String(next().into()), Value::String(next().into()));
    let count = Value::Int(next().parse().unwrap());
    Value::Map(table(&[("queue", queue), ("reason", reason), ("count", count)]))
}

pub(super) struct Rig {
    pub(super) ledger: Ledger,
    pub(super) dispatcher: Dispatcher,
    options: DispatcherOptions,
    pub(super) clock: Clock,
    /// Payloads of entries that are proposed and not committed.
    in_flight: VecDeque<Bytes>,
    /// Payloads of every entry that is committed.
    log: Vec<Bytes>,
    /// The contents of pages that were written.
    pub(super) pages: HashMap<PageKey, Bytes>,
    /// Whether pages that are wanted are read at the end of a turn.
    pub(super) reads_pages: bool,
    /// A ledger as a checkpoint has it, and how many entries it has applied.
    checkpoint: Option<(Vec<Bytes>, usize)>,
    sessions: BTreeMap<String, SessionId>,
    next_session: u64,
    next_token: u64,
    heard: BTreeMap<SessionId, Vec<Output>>,
}

impl Rig {
    pub(super) fn new() -> Rig {
        Rig::with_outbox(u64::MAX)
    }

    /// A rig whose log begins with these facts of release 0.5.
    pub(super) fn upgraded(old: impl IntoIterator<Item = Fact>) -> Rig {
        let mut rig = Rig::new();
        (rig.ledger, rig.log) = (Ledger::new(), Vec::new());
        let mut facts = rig.ledger.term_facts(1, rig.options.salt(1), crate::FORMAT_6);
        facts.extend([Fact::DeclareVhost(VHOST.into())].into_iter().chain(old));
        rig.apply(encoded(&LogEntry { time: rig.clock.log, facts }));
        rig.begin_term();
        rig
    }

    /// A rig whose sessions' outboxes hold so many bytes.
    pub(super) fn with_outbox(bytes: u64) -> Rig {
        Rig::with_outboxes(bytes, bytes)
    }

    /// The same with one limit for slow clients and one for fast ones.
    pub(super) fn with_outboxes(slow_outbox_bytes_max: u64, outbox_bytes_max: u64) -> Rig {
        let options = DispatcherOptions {
            encodings: ENCODINGS,
            filters: super::filters::FILTERS,
            outbox_bytes_max,
            slow_outbox_bytes_max,
            page_bytes_max: u64::MAX,
            retained_bytes_max: 100_000,
            transaction_bytes_max: u64::MAX,
            relaxes_redeclaration: false,
            deduplicates_while_queued: false,
            rabbitmq: isthmus_model::RabbitMqRules::default(),
            cron_zone: Default::default(),
            name_seed: [7; 32],
            own_exchange: Some(OWN_EXCHANGE),
            event_vhost: None,
            queues_offline_qos0: false,
            fan_out_slice: crate::fan_out::FAN_OUT_SLICE,
            mqtt_drops_newest: false,
            shares: crate::ShareOptions::default(),
            handover: HandoverOptions::default(),
        };
        let clock = Clock { monotonic: Time::from_millis(5), log: Time::from_millis(1_000_000) };
        let ledger = Ledger::new();
        let mut rig = Rig {
            dispatcher: Dispatcher::new(options, &ledger, clock),
            ledger,
            options,
            clock,
            in_flight: VecDeque::new(),
            log: Vec::new(),
            pages: HashMap::new(),
            reads_pages: true,
            checkpoint: None,
            sessions: BTreeMap::new(),
            next_session: 1,
            next_token: 1,
            heard: BTreeMap::new(),
        };
        rig.begin_term();
        rig.dispatcher.declare_vhost(VHOST);
        rig.run();
        rig
    }

    /// A new term begins with this memory limit.
    pub(super) fn limit_memory(&mut self, bytes: u64) {
        self.options.shares.memory_bytes = bytes;
        self.crash();
    }

    /// A new term begins with so many bytes of pages in memory.
    pub(super) fn limit_pages(&mut self, bytes: u64) {
        self.options.page_bytes_max = bytes;
        self.crash();
    }

    /// A new term begins with so many bytes for transactions.
    pub(super) fn limit_transactions(&mut self, bytes: u64) {
        self.options.transaction_bytes_max = bytes;
        self.crash();
    }

    /// A new term begins that places so many stored copies per turn.
    pub(super) fn slice_fan_outs(&mut self, copies: u32) {
        self.options.fan_out_slice = copies;
        self.crash();
    }

    /// A new term begins in which queues ignore cache arguments, as with RabbitMQ's plugin.
    pub(super) fn deduplicate_while_queued(&mut self) {
        self.options.deduplicates_while_queued = true;
        self.crash();
    }

    /// A new term begins with these rules.
    pub(super) fn follow_rabbitmq(&mut self, rules: isthmus_model::RabbitMqRules) {
        self.open("operator");
        self.set_rabbitmq_version("operator", if rules.follows_4_3 { "4.3" } else { "4.2" });
        self.options.rabbitmq.consumer_timeout_ms = rules.consumer_timeout_ms;
        self.crash();
    }

    pub(super) fn set_rabbitmq_version(&mut self, name: &str, version: &str) {
        let value = table(&[("value", isthmus_model::Value::String(version.into()))]);
        let key = crate::policy::rabbitmq_version::key();
        self.manage(name, isthmus_model::ManageOp::Set { key, value: Some(Arc::new(value)) });
        self.run();
    }

    /// Opens a session of an AMQP 0-9-1 client.
    pub(super) fn open_amqp091(&mut self, name: &str) {
        let session = self.open(name);
        self.dispatcher.set_protocol(session, "AMQP 0-9-1");
    }

    /// A new term begins with these options.
    pub(super) fn set_handover(&mut self, handover: HandoverOptions) {
        self.options.handover = handover;
        self.crash();
    }

    /// Proposes the last entries of a planned handover, one for each fact.
    pub(super) fn seal(&mut self) {
        self.dispatcher.log_watermarks(&self.ledger);
        let (promotions, rest) = self.dispatcher.promotions(&self.ledger);
        self.dispatcher.abandon(&rest);
        for promotion in promotions {
            self.propose();
            self.dispatcher.promote(&self.ledger, promotion);
        }
        for key in self.dispatcher.clients_to_close() {
            self.dispatcher.log_client_closed(&key);
        }
        self.propose();
    }

    /// Commits the oldest entry after its term's dispatcher has ended.
    pub(super) fn commit_sealed(&mut self) -> bool {
        self.in_flight.pop_front().map(|payload| self.apply(payload)).is_some()
    }

    /// A planned change of leader.
    pub(super) fn hand_over(&mut self) {
        self.dispatcher.pause_deliveries();
        self.run();
        self.seal();
        while self.commit_sealed() {}
        self.crash();
    }

    pub(super) fn options(&self) -> DispatcherOptions {
        self.options
    }

    fn begin_term(&mut self) {
        let term = self.ledger.term() + 1;
        let facts = self.ledger.term_facts(term, self.options.salt(term), crate::FORMAT_NEWEST);
        let payload = encoded(&self.ledger.first_entry(facts, self.clock.log));
        self.apply(payload);
        self.dispatcher = Dispatcher::new(self.options, &self.ledger, self.clock);
    }

    // Sessions.

    /// Opens a session.
    pub(super) fn open(&mut self, name: &str) -> SessionId {
        self.open_in(name, VHOST)
    }

    /// Opens a session in a virtual host.
    pub(super) fn open_in(&mut self, name: &str, vhost: &str) -> SessionId {
        self.open_as(name, vhost, USER)
    }

    /// Opens a session of a user.
    pub(super) fn open_as(&mut self, name: &str, vhost: &str, user: &str) -> SessionId {
        let id = SessionId(self.next_session);
        self.next_session += 1;
        self.sessions.insert(name.into(), id);
        self.dispatcher.open_session(id, &vhost.into(), &user.into());
        id
    }

    pub(super) fn session(&self, name: &str) -> SessionId {
        *self.sessions.get(name).unwrap_or_else(|| panic!("no session is called {name}"))
    }

    /// Whether there is a session of this name.
    pub(super) fn knows(&self, name: &str) -> bool {
        self.sessions.contains_key(name)
    }

    /// Says why a session is about to end.
    pub(super) fn report_disconnect(
        &mut self,
        name: &str,
        reason: isthmus_model::presence::Disconnect,
    ) {
        self.dispatcher.report_disconnect(&self.ledger, self.session(name), reason);
    }

    /// Ends a session.
    pub(super) fn close(&mut self, name: &str) {
        let id = self.session(name);
        self.dispatcher.close_session(&self.ledger, id);
    }

    pub(super) fn token(&mut self) -> Token {
        self.next_token += 1;
        Token(self.next_token)
    }

    /// Lets a session ask for something; returns the command's token.
    pub(super) fn ask(&mut self, name: &str, command: impl FnOnce(Token) -> Command) -> Token {
        let (id, token) = (self.session(name), self.token());
        self.dispatcher.execute(&self.ledger, id, command(token));
        token
    }

    // The log and the clock.

    /// Takes the next entry, if there is one to propose.
    pub(super) fn propose(&mut self) -> bool {
        let Some(entry) = self.dispatcher.take_entry() else { return false };
        self.in_flight.push_back(encoded(&entry));
        true
    }

    /// Commits the oldest entry that is proposed, if there is one.
    pub(super) fn commit(&mut self) -> bool {
        let Some(payload) = self.in_flight.pop_front() else { return false };
        self.apply(payload);
        self.dispatcher.committed(&self.ledger);
        true
    }

    fn apply(&mut self, payload: Bytes) {
        self.log.push(payload);
        let index = self.log.len() as u64;
        self.ledger.apply_at(index, &codec::decode(&self.log[self.log.len() - 1]).unwrap());
    }

    /// Writes what is in memory to pages, all but what the last `young` entries brought, and a
    /// checkpoint. A page is read at once if it has a message for which `keeps` says so, as if it
    /// had not been forgotten.
    pub(super) fn page_out(
        &mut self,
        page_bytes: u64,
        young: usize,
        keeps: impl Fn(QueueId, Sequence) -> bool,
    ) {
        let logged_upto = self.log.len().saturating_sub(young) as u64;
        let wanted = PagingScope { logged_upto, page_bytes, ..PagingScope::default() };
        self.write_pages(&wanted, &keeps);
        let entries = self.ledger.entries(200).map(|entry| encoded(&entry)).collect();
        self.checkpoint = Some((entries, self.log.len()));
    }

    /// How many pages were written.
    pub(super) fn pages(&self) -> usize {
        self.pages.len()
    }

    /// Writes the messages that are in pages of all files to new ones.
    pub(super) fn compact(&mut self, page_bytes: u64) {
        let files = self.pages.keys().map(|key| key.file).collect();
        let wanted = PagingScope { logged_upto: 0, page_bytes, files };
        self.write_pages(&wanted, &|_, _| true);
    }

    fn write_pages(&mut self, wanted: &PagingScope, keeps: &dyn Fn(QueueId, Sequence) -> bool) {
        let mut queues = self.ledger.unpaged_queues();
        queues.extend(self.ledger.queues_in(&wanted.files));
        let is_stream = |id: &QueueId| self.ledger.queue(*id).is_some_and(|q| q.stream.is_some());
        let (streams, queues): (Vec<_>, Vec<_>) = queues.into_iter().partition(is_stream);
        streams.into_iter().for_each(|stream| self.write_segments(stream, wanted));
        let file = 1 + self.pages.keys().map(|key| key.file).max().unwrap_or(0);
        let (mut offset, mut originals) = (0, paging::Originals::default());
        for queue in queues {
            let mut from = 0;
            while let Some((gathered, next)) = self.ledger.gather(queue, from, wanted) {
                from = next;
                let sources: HashMap<PageKey, PageContent> =
                    gathered.sources().map(|key| (key, self.content(key))).collect();
                let mut unwritten = gathered
                    .write_after(Some(&originals), ENCODINGS, |key| sources.get(&key))
                    .unwrap()
                    .unwrap();
                let content = Bytes::from(unwritten.content.clone());
                let key = PageKey { file, offset, len: content.len() as u32 };
                offset += content.len() as u64;
                self.pages.insert(key, content);
                unwritten.share(key, &mut originals);
                let (page, written) = unwritten.stored_at(key);
                self.ledger.page_out(&page, &written);
                let sequences = page.first..page.first + u64::from(page.span);
                if sequences.into_iter().any(|sequence| keeps(queue, sequence)) {
                    self.read_page(key);
                }
            }
        }
    }

    fn content(&self, key: PageKey) -> PageContent {
        paging::PageReader::default()
            .read::<()>(key, &mut |key| Ok(self.pages[&key].clone()))
            .unwrap()
    }

    pub(super) fn read_page(&mut self, key: PageKey) {
        let content = self.content(key);
        self.dispatcher.page_read(key, content);
    }

    /// A message of the ledger, in memory.
    fn run_of(&self, part: &Part) -> Vec<MessageRun> {
        let paged = match part {
            Part::Here(run) => return vec![run.clone()],
            Part::Paged(paged) => paged,
        };
        let content = self.content(paged.page.key);
        let mut runs = Vec::new();
        for stretch in paged.parts() {
            let mut at = stretch.first;
            while let Some(rest) = stretch.part(at, u64::MAX) {
                let run = rest.read(&content).unwrap();
                at = run.end();
                runs.push(run);
            }
        }
        runs
    }

    /// Ends a turn: delivers, expires and drops what is due.
    pub(super) fn dispatch(&mut self) {
        for (session, output) in self.turn() {
            self.heard.entry(session).or_default().push(output);
        }
    }

    /// Ends a turn, and returns what sessions are told.
    pub(super) fn turn(&mut self) -> Vec<(SessionId, Output)> {
        self.dispatcher.dispatch(&self.ledger);
        while self.reads_pages {
            let wanted = self.dispatcher.take_wanted_pages();
            if self.read_streams().is_none() && wanted.is_empty() {
                break;
            }
            wanted.into_iter().for_each(|key| self.read_page(key));
            self.dispatcher.dispatch(&self.ledger);
        }
        self.dispatcher.take_outputs()
    }

    /// Commits and delivers until nothing is left to do at this time.
    pub(super) fn run(&mut self) {
        self.dispatch();
        while self.propose() || self.commit() || self.timeout_ms() == Some(0) {
            self.dispatch();
        }
    }

    /// Lets both clocks go on.
    pub(super) fn advance_ms(&mut self, ms: u64) {
        self.clock.monotonic = Time::from_millis(self.clock.monotonic.as_millis() + ms);
        self.clock.log = Time::from_millis(self.clock.log.as_millis() + ms);
        self.dispatcher.set_clock(self.clock);
    }

    /// Milliseconds until the dispatcher wants to be called, if ever.
    pub(super) fn timeout_ms(&self) -> Option<u64> {
        let at = self.dispatcher.next_timeout();
        (at != Time::NEVER).then(|| at.since(self.clock.monotonic).as_millis() as u64)
    }

    /// The leader dies: what is not committed is lost with everything that is not in the log,
    /// sessions included; a new term begins. Checks on the way that a checkpoint taken after any
    /// entry, with the entries behind it, says what the whole log says.
    pub(super) fn crash(&mut self) {
        self.in_flight.clear();
        self.sessions.clear();
        let replayed = replay(&Ledger::new(), &self.log);
        assert_eq!(self.state(&replayed), self.state(&self.ledger), "two replays differ");
        let half = replay(&Ledger::new(), &self.log[..self.log.len() / 2]);
        let restored = replay(&half, &self.log[self.log.len() / 2..]);
        assert_eq!(self.state(&restored), self.state(&self.ledger), "a checkpoint loses something");
        self.ledger = self.checkpointed().unwrap_or(restored);
        assert_eq!(
            self.state(&replayed),
            self.state(&self.ledger),
            "a checkpoint with pages loses something"
        );
        self.begin_term();
    }

    /// A ledger that was restored from the last checkpoint and the log.
    fn checkpointed(&self) -> Option<Ledger> {
        let (entries, applied) = self.checkpoint.as_ref()?;
        let mut ledger = Ledger::new();
        for entry in entries {
            ledger.apply(&codec::decode(entry).unwrap());
        }
        if let Some(from) = ledger.awaited_from() {
            for index in from as usize..=*applied {
                ledger.recall(index as u64, &codec::decode(&self.log[index - 1]).unwrap());
            }
        }
        ledger.restored().unwrap();
        for (at, payload) in self.log.iter().enumerate().skip(*applied) {
            ledger.apply_at(at as u64 + 1, &codec::decode(payload).unwrap());
        }
        Some(ledger)
    }

    /// All that a ledger says, however its messages are cut into runs and wherever they are.
    fn state(&self, ledger: &Ledger) -> Vec<String> {
        let facts = ledger.entries(u64::MAX).flat_map(|entry| entry.facts);
        let mut lines = Vec::new();
        for fact in facts {
            match fact {
                Fact::Restore { .. }
                | Fact::Copy(_)
                | Fact::Logged { .. }
                | Fact::Page(_)
                | Fact::Paged { .. } => {}
                Fact::Stream { change, .. } if matches!(*change, StreamChange::Segment(_)) => {}
                Fact::QueueState { id, .. } => {
                    lines.push(format!("{fact:?}"));
                    let parts = ledger.queue(id).into_iter().flat_map(|queue| queue.runs.iter());
                    let stored = self.stored_runs(ledger, id).into_iter();
                    for run in stored.chain(parts.flat_map(|part| self.run_of(part))) {
                        lines.extend((0..run.len).map(|i| in_full(id, &run, i)));
                    }
                }
                _ => lines.push(format!("{fact:?}")),
            }
        }
        lines
    }

    /// The facts of every entry that is committed, in order.
    pub(super) fn facts(&self) -> Vec<Fact> {
        self.log.iter().flat_map(|payload| codec::decode(payload).unwrap().facts).collect()
    }

    pub(super) fn last_entry(&self) -> LogEntry {
        codec::decode(self.log.last().unwrap()).unwrap()
    }

    /// How many entries are committed.
    pub(super) fn entries(&self) -> usize {
        self.log.len()
    }

    // What came of it.

    /// What the session was told since this was last called, in words.
    pub(super) fn heard(&mut self, name: &str) -> Vec<String> {
        self.outputs(name).iter().map(in_words).collect()
    }

    /// Does all that is to do, and returns the session's last answer without its token.
    pub(super) fn last_answer(&mut self, name: &str) -> String {
        self.run();
        let answer = self.heard(name).pop().unwrap();
        answer.split_once(": ").map_or("done", |(_, what)| what).to_owned()
    }

    /// The messages that the session got since this was last called; other events are dropped.
    pub(super) fn got(&mut self, name: &str) -> Vec<Got> {
        self.outputs(name).iter().flat_map(Got::of).collect()
    }

    /// The messages that the session has taken since this was last called; other events are dropped.
    pub(super) fn taken(&mut self, name: &str) -> Vec<Got> {
        let outputs = self.outputs(name);
        let taken = outputs.iter().filter_map(|output| match output {
            Output::Event(Event::Done { result: Ok(Reply::Taken(taken)), .. }) => Some(taken),
            _ => None,
        });
        taken.flat_map(|taken| taken.deliveries.iter().flat_map(Got::of_run)).collect()
    }

    /// What the session was told since this was last called.
    pub(super) fn outputs(&mut self, name: &str) -> Vec<Output> {
        let id = self.session(name);
        self.heard.remove(&id).unwrap_or_default()
    }

    pub(super) fn status(&self, queue: &str) -> QueueStatus {
        self.find_status(queue).unwrap_or_else(|| panic!("there is no queue {queue}"))
    }

    pub(super) fn find_status(&self, queue: &str) -> Option<QueueStatus> {
        self.dispatcher.queue_statuses().into_iter().find(|s| &*s.name == queue)
    }

    /// How many messages of a queue are ready, and how many unsettled.
    pub(super) fn counts(&self, queue: &str) -> (u64, u64) {
        let status = self.status(queue);
        (status.ready, status.unacked)
    }

    /// The bodies of everything ready in a queue, in order, taken out by a passing session.
    pub(super) fn drain(&mut self, queue: &str) -> Vec<String> {
        self.open("the drain");
        self.attach("the drain", taking(1, queue));
        self.run();
        let bodies = bodies(&self.got("the drain"));
        self.close("the drain");
        self.run();
        bodies
    }

    /// The reasons for which messages were discarded in this term, with their counts.
    pub(super) fn discarded(&self) -> Vec<(&'static str, u64)> {
        self.dispatcher.counters().discarded.by_label().filter(|(_, count)| *count > 0).collect()
    }
}

pub(super) fn encoded(entry: &LogEntry) -> Bytes {
    let mut payload = Vec::new();
    codec::encode(entry, &mut payload);
    payload.into()
}

/// A ledger that was restored from a checkpoint of `from` and then applied `log`.
fn replay(from: &Ledger, log: &[Bytes]) -> Ledger {
    let mut ledger = Ledger::new();
    for entry in from.entries_without_log(200) {
        ledger.apply(&codec::decode(&encoded(&entry)).unwrap());
    }
    for payload in log {
        ledger.apply(&codec::decode(payload).unwrap());
    }
    ledger
}

/// Everything about one message of a run.
fn in_full(queue: QueueId, run: &MessageRun, offset: u32) -> String {
    let batch = &run.batch;
    let record = &batch.records[(run.record + offset) as usize];
    format!(
        "{queue}/{}: {:?} to {:?} {:?} since {:?}, {} failed, {:?}, {:?} {} {:?}",
        run.first + u64::from(offset),
        batch.body(record),
        batch.exchange(record),
        batch.routing_key(record),
        run.enqueued_at,
        run.delivery_count,
        run.annotations,
        record.flags,
        record.priority,
        record.ttl_ms,
    )
}
