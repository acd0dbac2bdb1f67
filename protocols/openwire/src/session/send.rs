//! What producers send.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::sync::Arc;

use isthmus_contract::Command;
use isthmus_contract::jms::{self, Destination, Kind, SCHEDULED_PREFIX, Schedule, Service, Setup};
use isthmus_model::advisory;
use isthmus_model::jms::USER;
use isthmus_model::{
    Action, BatchBuilder, EncodingId, NO_TTL, NotesOf, Publish, PublishException, PublishRefusal,
    RecordAddress, RecordFlags, RecordOptions, Reply, Span, TransactOp, TransactionId, TtlMs,
    Typed,
};

use super::OpenWireSession;
use super::answers::{AfterSetup, Answer, Wait};
use super::destinations::Named;
use super::failover::NOTED;
use super::producer_audit::{ProducerKey, Repeat};
use crate::codec::{EndpointId, Message, Put, Request, Text, WireDestination, types, values};
use crate::convert::stored::store;
use crate::fault::{Exception, Fault};

/// The property that asks a topic to keep a message for retroactive subscribers.
const RETAIN: &str = "ActiveMQ.Retain";

/// The largest properties of a message, in bytes.
const PROPERTIES_BYTES_MAX: usize = 256 << 10;

/// A batch ends once it has so many bytes.
const BATCH_BYTES: usize = 272 << 10;

/// The most bytes of all copies of a message to a composite destination. The log has each copy.
const COPIES_BYTES_MAX: usize = 64 << 20;

/// After so many bytes that were inflated or copied, the session waits for the broker. The driver
/// limits only what it reads, and a read can inflate to a thousand times its size.
const EXPANDED_BYTES_MAX: usize = 4 << 20;

/// What a client counts for each message in its window, beside content and properties.
const WINDOW_OVERHEAD_BYTES: usize = 1024;

/// The most queues that are remembered to exist. Others are looked up again.
const KNOWN_MAX: usize = 10_000;

/// What a session remembers for its producers.
#[derive(Default)]
pub(super) struct Sending {
    /// Queues that are known to exist.
    known: HashSet<Arc<str>>,
    /// The destination of the last message, and its parts.
    last: Option<Named>,
    parts: Vec<Destination>,
    /// Whether that is a [`Service`].
    is_request: bool,
    /// Why the queue for the message at the front of the input could not be created.
    pub(super) refusal: Option<Fault>,
    /// Producers that wait for a `ProducerAck`.
    pub(super) windowed: HashSet<(i64, i64)>,
    expanded_bytes: usize,
    /// See [`OpenWireSession::store_without_mode`], in order.
    without_mode: VecDeque<i32>,
}

impl Sending {
    /// Whether the message of this command states no delivery mode. Forgets earlier commands.
    #[inline]
    fn lacks_mode(&mut self, command: i32) -> bool {
        while self.without_mode.pop_front_if(|next| command.wrapping_sub(*next) > 0).is_some() {}
        self.without_mode.front() == Some(&command)
    }

    pub(super) fn remember(&mut self, queue: Arc<str>) {
        if self.known.len() >= KNOWN_MAX {
            self.known.clear();
        }
        self.known.insert(queue);
    }

    pub(super) fn forget_queues(&mut self) {
        self.known.clear();
        self.last = None;
    }

    /// The first of `parts` that may have to be created.
    pub(super) fn missing_queue<'a>(
        &self,
        parts: &'a [Destination],
    ) -> Result<Option<&'a Destination>, Fault> {
        if let Some(topic) = parts.iter().find(|to| advisory::is_topic(&to.exchange, &to.key)) {
            let text = format!("{topic} is an advisory topic: only the broker sends to it");
            return Err(Exception::InvalidDestination.with(text));
        }
        // A request for statistics may have wildcards.
        if let Some(pattern) =
            parts.iter().find(|to| to.is_queue_pattern() && to.service().is_none())
        {
            let text = format!("{pattern} has a wildcard: only consumers may use wildcards");
            return Err(Exception::InvalidDestination.with(text));
        }
        if parts.iter().any(|part| part.service().is_some()) {
            return match parts {
                [_] => Ok(None),
                _ => Err(Exception::InvalidDestination.with(jms::SERVICE_IN_COMPOSITE)),
            };
        }
        Ok(parts.iter().find(|part| part.kind() == Kind::Queue && !self.known.contains(&part.key)))
    }
}

/// What a producer gets when the broker has answered its message.
pub(super) enum Sent {
    /// A response, for the message whose records begin and end here.
    Response { id: i32, first: u32, end: u32 },
    /// This `ProducerAck`.
    Window(Box<[u8]>),
}

/// A batch in the making.
pub(super) struct Run {
    /// About how many bytes it will have.
    expected_bytes: usize,
    batch: BatchBuilder,
    /// The address in `batch` of each of [`Sending::parts`]; empty until a message needs them.
    addresses: Vec<(RecordAddress, Kind)>,
    sent: Vec<Sent>,
    transaction: Option<TransactionId>,
    /// For a failover client, the record of each producer's last persistent message.
    last_of: BTreeMap<ProducerKey, u32>,
}

impl Run {
    pub(super) fn new(input_bytes: usize) -> Run {
        Run {
            expected_bytes: input_bytes.min(BATCH_BYTES),
            batch: BatchBuilder::new(EncodingId::OPENWIRE),
            addresses: Vec::new(),
            sent: Vec::new(),
            transaction: None,
            last_of: BTreeMap::new(),
        }
    }
}

/// The frame that makes room in a producer's window for a message of so many bytes.
pub(super) fn producer_ack(producer: &EndpointId<'_>, bytes: usize) -> Vec<u8> {
    let mut ack = Vec::new();
    ack.put_command(types::PRODUCER_ACK, |out| {
        producer.write(out, types::PRODUCER_ID);
        out.put_i32(i32::try_from(WINDOW_OVERHEAD_BYTES + bytes).unwrap_or(i32::MAX));
    });
    ack
}

/// What the properties of a message ask of the broker.
#[derive(Default)]
struct Requested {
    schedule: Schedule,
    /// Whether its topic keeps it for later subscribers.
    is_retained: bool,
    /// Whether it has its own `JMSXUserID`.
    names_user: bool,
}

/// Checks a message's properties.
fn check_properties(properties: &[u8]) -> Result<Requested, Fault> {
    if properties.len() > PROPERTIES_BYTES_MAX {
        let text = format!("the message's properties have more than {PROPERTIES_BYTES_MAX} bytes");
        return Err(Exception::MessageFormat.with(text));
    }
    let Requested { mut schedule, mut is_retained, mut names_user } = Requested::default();
    values::visit_map::<Fault>(properties, |name, value| {
        if name.0.starts_with(SCHEDULED_PREFIX.as_bytes()) {
            schedule.set(&name.decode(), &values::to_value(value.decode()))?;
        } else if name.0 == RETAIN.as_bytes() {
            let is_true = value.text().is_some_and(|text| text.0.eq_ignore_ascii_case(b"true"));
            is_retained = is_true || value.decode() == Typed::Bool(true);
        }
        names_user |= name.0.len() >= USER.len() && name.decode() == USER;
        Ok(())
    })?;
    schedule.check()?;
    Ok(Requested { schedule, is_retained, names_user })
}

impl OpenWireSession {
    /// Announces a translated message that states no delivery mode, and whose publisher waits for a
    /// receipt or a commit. OpenWire itself always has a mode.
    pub fn store_without_mode(&mut self, command: i32) {
        self.sending.without_mode.push_back(command);
    }

    /// Adds a message to `run`, or refuses it. Returns false if its queue must be created first.
    #[inline]
    pub(super) fn send(
        &mut self,
        request: Request,
        kind: u8,
        message: &Message<'_>,
        run: &mut Run,
    ) -> bool {
        let added = match self.find_route(message.destination, run) {
            Ok(false) => return false,
            Ok(true) => self.add(request, kind, message, run),
            Err(fault) => Err(fault),
        };
        self.gate.count();
        if let Err(fault) = &added {
            self.transactions.fail(message.transaction.as_ref(), fault);
            // Frameworks close a connection that reports an error, with its consumers.
            if request.waits || message.transaction.is_none() || !self.gate.is_at_quota() {
                self.refuse(request, fault);
            }
            if message.compressed {
                // Inflating it may have taken long: other connections get a turn before the next.
                self.wait_for_broker(Wait::Nothing);
            }
        }
        if !request.waits && self.sending.windowed.contains(&message.id.producer.key()) {
            let bytes: usize =
                [message.content, message.properties].iter().flatten().map(|b| b.len()).sum();
            let ack = producer_ack(&message.id.producer, bytes);
            match run.batch.is_empty() {
                true => self.outbox.buf().extend_from_slice(&ack),
                false => run.sent.push(Sent::Window(ack.into())),
            }
        }
        if run.addresses.len() > 1
            || self.sending.is_request
            || run.batch.chunk_bytes() >= BATCH_BYTES
        {
            self.publish(run);
        }
        true
    }

    /// Sets [`Sending::parts`]. Returns false if one of them must be created first.
    #[inline]
    fn find_route(
        &mut self,
        wire: Option<WireDestination<'_>>,
        run: &mut Run,
    ) -> Result<bool, Fault> {
        if let Some(refusal) = self.sending.refusal.take() {
            return Err(refusal);
        }
        let wire = wire
            .ok_or_else(|| Exception::InvalidDestination.with("the message has no destination"))?;
        if self.sending.last.as_ref().is_some_and(|last| last.wire() == wire) {
            return Ok(true);
        }
        let parts = self.destinations.resolve(wire)?;
        if let Some(queue) = self.sending.missing_queue(&parts)? {
            self.publish(run);
            self.set_up(Setup::producer(queue).among(&parts, Action::Write), AfterSetup::Send);
            return Ok(false);
        }
        // A request, and a message to a composite destination, is a batch of its own.
        self.sending.is_request = matches!(&parts[..], [only] if only.service().is_some());
        if parts.len() > 1 || self.sending.is_request {
            self.publish(run);
        }
        run.addresses.clear();
        (self.sending.last, self.sending.parts) = (Some(wire.into()), parts);
        Ok(true)
    }

    #[inline]
    fn add(
        &mut self,
        request: Request,
        kind: u8,
        message: &Message<'_>,
        run: &mut Run,
    ) -> Result<(), Fault> {
        let transaction =
            message.transaction.as_ref().map(|id| self.transactions.id_of(id)).transpose()?;
        if transaction != run.transaction {
            self.publish(run);
            run.transaction = transaction;
        }
        let is_confirmed = request.waits && transaction.is_none();
        self.watch_for_replay(message);
        let fields = &message.fields;
        let is_audited = self.failover.is_used && transaction.is_none();
        if is_audited && self.failover.reconnects {
            match self.failover.audit.check(&message.id, request) {
                Repeat::No => {}
                Repeat::Stored => {
                    self.respond(request);
                    return Ok(());
                }
                Repeat::SameRequest => return Ok(()),
            }
        }
        // A request stores only its reply, and may remove scheduled messages.
        if self.gate.is_at_quota() && !self.sending.is_request {
            return Err(Exception::ResourceAllocation.with(isthmus_model::QUOTA_REACHED));
        }
        let Requested { schedule, is_retained, names_user } =
            message.properties.map(check_properties).transpose()?.unwrap_or_default();
        // The times of other schedules move with each firing.
        let delay_ms = schedule.plain_delay_ms().unwrap_or(0);
        let drops_user = names_user && self.config.populate_user_id;
        let (edited, changed);
        let mut message = message;
        if delay_ms > 0 || is_retained || drops_user {
            // A subscriber that sends it on must not have it retained again.
            let properties = message.properties.filter(|_| is_retained || drops_user);
            let keeps = |name: &str| name != RETAIN && !(drops_user && name == USER);
            edited = properties.map(|all| values::edited_map(all, keeps, &[]));
            let properties = edited.as_deref().or(message.properties);
            changed = Message { fields: fields.postponed(delay_ms), properties, ..message.clone() };
            message = &changed;
        }
        let (head, body) = self.store(kind, message, run)?;
        let ttl_ms = match message.fields.expiration {
            ..=0 => NO_TTL,
            at => TtlMs::new(at.saturating_sub(self.unix_ms() + i64::from(delay_ms)).max(0) as u64),
        };
        let flag = |is_set: bool, flag| if is_set { flag } else { RecordFlags::default() };
        let mode = (!self.sending.lacks_mode(request.id)).then_some(fields.persistent);
        let flags = RecordFlags::of_mode(mode, true).with(schedule.flags());
        if run.addresses.is_empty() {
            for part in &self.sending.parts {
                run.addresses.push((run.batch.address(&part.exchange, &part.key), part.kind()));
            }
        }
        let (first, priority) = (run.batch.len() as u32, fields.priority);
        for &(address, to) in &run.addresses {
            // A late reply must not fail the transaction or the connection of whoever sends it.
            let must_arrive = to == Kind::Queue || (to == Kind::TemporaryQueue && is_confirmed);
            let flags = flags.with(flag(must_arrive, RecordFlags::MANDATORY));
            let flags = flags.with(flag(is_retained && to == Kind::Topic, RecordFlags::RETAIN));
            run.batch.add_spans(address, head, body, RecordOptions { ttl_ms, priority, flags });
        }
        if request.waits {
            run.sent.push(Sent::Response { id: request.id, first, end: run.batch.len() as u32 });
        }
        if is_audited && fields.persistent && !self.sending.is_request {
            let is_pending = |token| self.waits.contains_key(&token);
            run.last_of.insert(self.failover.audit.record(&message.id, request, is_pending), first);
        }
        Ok(())
    }

    /// Appends the head and the body of a message to the run's chunk.
    #[inline]
    fn store(
        &mut self,
        kind: u8,
        message: &Message<'_>,
        run: &mut Run,
    ) -> Result<(Span, Span), Fault> {
        if kind == types::BLOB_MESSAGE {
            let text = "blob messages are not supported: send the URL in a text message";
            return Err(Exception::MessageFormat.with(text));
        }
        let chunk = run.batch.chunk_mut();
        if chunk.is_empty() {
            chunk.reserve(run.expected_bytes);
        }
        let bytes_max = self.config.message_bytes_max;
        let temporary = message.fields.reply_to.filter(|to| to.kind.is_temporary());
        let stored = if temporary.is_some() || self.config.populate_user_id {
            let reply_to = temporary.map(|to| self.destinations.resolve_one(to)).transpose()?;
            let reply_to = reply_to.map(|to| Named::new(to.kind(), &to.key));
            let user = self.config.populate_user_id.then(|| Text::encode(&self.peer.user));
            let mut changed = Message { user: user.as_deref().map(Text), ..message.clone() };
            changed.fields.reply_to =
                reply_to.as_ref().map(Named::wire).or(message.fields.reply_to);
            store(chunk, kind, &changed, bytes_max)
        } else {
            store(chunk, kind, message, bytes_max)
        };
        let (head, body) = stored?;
        let copies = self.sending.parts.len();
        if copies > 1 || message.compressed {
            let bytes = copies * (head.len + body.len) as usize;
            if copies > 1 && bytes > COPIES_BYTES_MAX {
                chunk.truncate(head.start as usize);
                return Err(Exception::ResourceAllocation.with(format!(
                    "{copies} copies of the message have more than {COPIES_BYTES_MAX} bytes: send \
                     it to fewer destinations at a time"
                )));
            }
            self.sending.expanded_bytes += bytes;
        }
        Ok((head, body))
    }

    /// Publishes the messages of `run`, if it has any.
    #[inline]
    pub(super) fn publish(&mut self, run: &mut Run) {
        if !run.batch.is_empty() {
            self.publish_batch(run);
        }
    }

    fn publish_batch(&mut self, run: &mut Run) {
        // The user must be allowed all parts of a composite destination, and all of a transaction.
        let (transaction, independent) =
            (run.transaction, run.transaction.is_none() && run.addresses.len() <= 1);
        run.addresses.clear();
        let (batch, last) = (Arc::new(run.batch.take()), self.tokens.make());
        self.waits.insert(last, Wait::Published(std::mem::take(&mut run.sent)));
        if run.last_of.is_empty() {
            self.commands.push_back(Service::command(Publish {
                token: last,
                batch,
                transaction,
                independent,
            }));
        } else {
            let transaction = Some(NOTED);
            let publish = self.ask(Wait::PartOf(last), |token| {
                Command::Publish(Publish { token, batch, transaction, independent })
            });
            let note = |(producer, record)| (self.failover.audit.note(producer, last), record);
            let (notes, records) = std::mem::take(&mut run.last_of).into_iter().map(note).unzip();
            let of = Some(NotesOf { publish, records });
            self.ask(Wait::Nothing, |token| Command::Note { token, notes, of, transaction });
            self.commands.push_back(Command::Transact {
                token: last,
                transaction: NOTED,
                op: TransactOp::Commit,
            });
            let notes = self.failover.audit.trim(self.sessions.len());
            if !notes.is_empty() {
                self.write_notes(Wait::Nothing, notes);
            }
        }
        if self.sending.expanded_bytes > EXPANDED_BYTES_MAX {
            self.sending.expanded_bytes = 0;
            self.blocked_by.get_or_insert(last);
        }
    }

    /// The fault for a message that no queue took. A queue that was deleted is created again by the
    /// next message.
    pub(super) fn not_taken(&mut self, exception: &PublishException) -> Fault {
        if exception.refusal == PublishRefusal::Unroutable {
            self.sending.forget_queues();
        }
        exception.into()
    }

    pub(super) fn published(&mut self, sent: Vec<Sent>, answer: Answer) {
        let (exceptions, failure) = match answer {
            Ok(Reply::Published { exceptions }) => (exceptions, None),
            other => (Vec::new(), other.err().map(Fault::from)),
        };
        let mut refused: BTreeMap<u32, &PublishException> =
            exceptions.iter().map(|e| (e.record, e)).collect();
        let mut untold = failure.as_ref();
        for sent in sent {
            match sent {
                Sent::Window(ack) => self.outbox.buf().extend_from_slice(&ack),
                Sent::Response { id, first, end } => {
                    let request = Request { id, waits: true };
                    let own =
                        (first..end).fold(None, |own, record| own.or(refused.remove(&record)));
                    match own
                        .map(|exception| self.not_taken(exception))
                        .as_ref()
                        .or(failure.as_ref())
                    {
                        Some(fault) => self.refuse(request, fault),
                        None => self.respond(request),
                    }
                    untold = None;
                }
            }
        }
        // One error stands for all messages of the batch that were sent without waiting.
        let other = refused.values().next().map(|exception| self.not_taken(exception));
        if let Some(fault) = other.as_ref().or(untold) {
            self.refuse(Request::default(), fault);
        }
    }
}
