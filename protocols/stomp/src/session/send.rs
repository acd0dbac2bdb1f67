//! What clients publish (1.2, "SEND"): runs of whole frames, where they lie.

use std::borrow::Cow;
use std::sync::Arc;

use isthmus_contract::jms::{
    SCHEDULED_PREFIX, SERVICE_IN_COMPOSITE, Schedule, Service, TOPIC_EXCHANGE,
};
use isthmus_contract::{Input, Publish};
use isthmus_model::{
    Action, NO_TTL, RecordFlags, Span, TopologyChange, TransactionId, TtlMs, Use, Value,
};

use super::StompSession;
use super::pending::{FrameNumber, Purpose, Receipt};
use super::queues::{is_default, number};
use super::repeated::Template;
use crate::codec::{Frame, Headers, Raw, frame, header, truth};
use crate::convert::stored::{Draft, Drafts, place_of};
use crate::destination::{Destination, split_destinations, written};
use crate::fault::Fault;

/// Bytes of input that become one chunk at the most: offsets into it have 32 bits.
const CHUNK_BYTES_MAX: usize = 1 << 30;

/// The most bytes that the messages of a SEND to several destinations may have together. They share
/// their body in memory, but the log entry has a copy for each.
const COPIES_BYTES_MAX: u64 = 64 << 20;

/// Bytes of such messages at which a run ends, so that the next goes into another entry.
const COPIES_BYTES_ENOUGH: u64 = 4 << 20;

/// A run of SENDs in the making.
#[derive(Default)]
struct Run {
    drafts: Drafts,
    receipts: Vec<Receipt>,
    /// The transaction that all of them belong to, or that none does; `None` before the first.
    transaction: Option<Option<TransactionId>>,
    /// Bytes of the messages of SENDs that go to several destinations.
    copies_bytes: u64,
    /// Whether it is a message to a [`Service`], which is a run of its own.
    is_request: bool,
}

impl Run {
    /// Adds a message like the last one, whose frame begins `further` bytes behind that one's.
    fn repeat(&mut self, further: usize, body: Span, receipt: Option<&str>) {
        let number = self.drafts.len() as u32;
        self.drafts.repeat(further, body);
        let receipt = receipt.map(|id| Receipt { first: number, last: number, id: id.to_owned() });
        self.receipts.extend(receipt);
    }
}

/// The outcome of adding a SEND to a run.
enum AddResult {
    /// It is in the run.
    Added,
    /// The run ends before it.
    EndsRun,
    /// It needs this queue, which may have to be declared first. The message goes to the places in
    /// the list.
    NeedsQueue(String, Vec<Use>),
}

/// The headers of a SEND that the broker needs.
#[derive(Default, PartialEq)]
pub(super) struct KnownHeaders<'a> {
    destination: Option<&'a str>,
    transaction: Option<&'a str>,
    pub(super) receipt: Option<&'a str>,
    pub(super) reply_to: Option<&'a str>,
    persistent: Option<&'a str>,
    destination_type: Option<&'a str>,
    has_priority: bool,
    expires: bool,
    is_scheduled: bool,
}

impl<'a> KnownHeaders<'a> {
    /// Whether the header called `name` is one of them.
    pub(super) fn has(name: &'a str) -> bool {
        let mut known = KnownHeaders::default();
        known.see(Raw { name, value: "" });
        known != KnownHeaders::default()
    }

    /// Keeps the value of a header. The first one of a name counts.
    fn see(&mut self, raw: Raw<'a>) {
        let field = match raw.name {
            "destination" => &mut self.destination,
            "transaction" => &mut self.transaction,
            "receipt" => &mut self.receipt,
            "reply-to" => &mut self.reply_to,
            "persistent" => &mut self.persistent,
            "destination-type" => &mut self.destination_type,
            "priority" => {
                self.has_priority = true;
                return;
            }
            "expiration" | "expires" => {
                self.expires = true;
                return;
            }
            name if name.starts_with(SCHEDULED_PREFIX) => {
                self.is_scheduled = true;
                return;
            }
            _ => return,
        };
        field.get_or_insert(raw.value);
    }
}

impl StompSession {
    /// Takes the SENDs that `input` begins with into one batch; returns whether there were any.
    pub(super) fn send_run(&mut self, input: &mut Input) -> Result<bool, Fault> {
        let (mut end, mut run) = (0, Run::default());
        let (mut failed, mut checked) = (Ok(()), None);
        let mut template: Option<Template<'_>> = None;
        while end < CHUNK_BYTES_MAX && run.copies_bytes < COPIES_BYTES_ENOUGH && !run.is_request {
            let rest = &input.bytes()[end..];
            let at = end + frame::line_ends(rest);
            let bytes = &input.bytes()[at..];
            if !(bytes.starts_with(b"SEND\n") || bytes.starts_with(b"SEND\r\n")) {
                break;
            }
            if !self.gate.admit() {
                break;
            }
            let limits = &self.config.limits;
            if let Some(before) = &mut template
                && let Some(same) = before.repeated(bytes, limits)
            {
                let body = Span::new(at + same.body.start, same.body.len());
                run.repeat(at - before.at, body, same.receipt);
                before.at = at;
                self.gate.count();
                end = at + same.body.end + 1;
                continue;
            }
            let version = Some(self.peer.version);
            let (before, mut known) = (run.drafts.len(), KnownHeaders::default());
            let next = self.decoder.next_seen(bytes, version, limits, |raw| known.see(raw));
            let frame = match next {
                Ok(Some(frame)) => frame,
                Ok(None) => break,
                Err(fault) => {
                    failed = Err(fault);
                    break;
                }
            };
            match self.add_to_run(&frame, &known, at, &mut checked, &mut run) {
                Ok(AddResult::Added) => {}
                Ok(AddResult::EndsRun) => break,
                Ok(AddResult::NeedsQueue(queue, uses)) => {
                    if run.drafts.is_empty() {
                        failed = self.declare_for(&queue, uses, frame.headers);
                    }
                    break;
                }
                Err(fault) => {
                    failed = Err(fault.with_receipt(frame.headers.get("receipt").as_deref()));
                    break;
                }
            }
            let is_one = run.drafts.len() == before + 1;
            template = is_one.then(|| Template::of(&frame, &known, bytes, at)).flatten();
            self.gate.count();
            self.decoder = frame::Decoder::default();
            end = at + frame.wire_len;
        }
        // Messages before a fault are published.
        let any = !run.drafts.is_empty();
        if any {
            self.publish(input, end, run);
        }
        failed.map(|()| any)
    }

    fn publish(&mut self, input: &mut Input, end: usize, run: Run) {
        let last = run.drafts.len() as u32 - 1;
        let batch = Arc::new(run.drafts.seal(input.take(end), self.peer.version));
        let frame = self.pending.add(run.receipts, last);
        let transaction = run.transaction.flatten();
        self.ask(frame, |token| {
            Service::command(Publish { token, batch, transaction, independent: false })
        });
    }

    /// Declares the queue that a SEND needs; what comes from the client waits for that.
    fn declare_for(
        &mut self,
        name: &str,
        uses: Vec<Use>,
        headers: Headers<'_>,
    ) -> Result<(), Fault> {
        let receipt = headers.get("receipt").map(Cow::into_owned);
        let def = self
            .queue_def(name.into(), headers, true, false)
            .map_err(|fault| fault.with_receipt(receipt.as_deref()))?;
        self.queues.declare(name);
        let frame = self.pending.add_before(receipt);
        let look_up = is_default(&def).then(|| TopologyChange::LookUpSendTarget(def.clone()));
        self.queues.declaration = Some(Box::new(TopologyChange::DeclareQueueFor { def, uses }));
        match look_up {
            Some(change) => self.ask_topology(frame, Purpose::TargetLookup, change),
            None => self.open_target(frame, false),
        }
        Ok(())
    }

    /// Declares the queue that a SEND waits for, unless it `exists`.
    pub(super) fn open_target(&mut self, frame: FrameNumber, exists: bool) {
        match self.queues.declaration.take().filter(|_| !exists) {
            Some(change) => self.ask_topology(frame, Purpose::Declared, *change),
            None => self.queues.declared(),
        }
    }

    /// Takes the SEND that begins at `at` into the run, if it belongs there. `checked` is the
    /// `destination` that was found last to lead somewhere: most have the one before theirs.
    fn add_to_run<'a>(
        &mut self,
        frame: &Frame<'a>,
        known: &KnownHeaders<'a>,
        at: usize,
        checked: &mut Option<&'a str>,
        run: &mut Run,
    ) -> Result<AddResult, Fault> {
        let headers = frame.headers;
        let transaction = match known.transaction {
            Some(name) => Some(self.transactions.id_of(&headers.unescaped(name))?),
            None => None,
        };
        if run.transaction.is_some_and(|of_run| of_run != transaction) {
            return Ok(AddResult::EndsRun);
        }
        let Some(destination) = known.destination else {
            let detail = "it is missing: where the message goes, '/queue/NAME' or '/topic/NAME'";
            return Err(Fault::header("destination", detail));
        };
        let text = self.config.dialect.normalize(headers.unescaped(destination));
        let scheduled =
            if known.is_scheduled { schedule(headers)?.flags() } else { RecordFlags::default() };
        let ttl_ms = self.ttl_ms(headers, known.expires)?;
        let priority = match known.has_priority {
            true => number(headers, "priority")?.unwrap_or_default(),
            false => 0,
        };
        let is_multicast = known.destination_type.is_some_and(is_multicast);
        if *checked != Some(destination) || is_multicast {
            for one in split_destinations(&text) {
                let destination = Destination::parse_as(one, is_multicast)?;
                if destination.route().is_some_and(|(to, key)| Service::at(to, key).is_some()) {
                    if split_destinations(&text).count() > 1 {
                        return Err(Fault::header("destination", SERVICE_IN_COMPOSITE));
                    }
                    if !run.drafts.is_empty() {
                        return Ok(AddResult::EndsRun);
                    }
                    run.is_request = true;
                } else if let Destination::Queue(name) = destination
                    && !self.queues.knows(&name)
                {
                    let uses = uses(&text, is_multicast)?;
                    return Ok(AddResult::NeedsQueue(name.into_owned(), uses));
                }
            }
            // The same name without the other header may be a queue.
            *checked = (!is_multicast).then_some(destination);
        }
        let lines = match known.reply_to.map(|at| headers.unescaped(at)) {
            Some(address) if address.starts_with("/temp-topic/") => {
                let Destination::TemporaryTopic(name) = Destination::parse(&address)? else {
                    return Ok(AddResult::EndsRun);
                };
                let key = self.temporary_key(&name)?;
                Some(with_reply_to(headers, &written(TOPIC_EXCHANGE, &key)))
            }
            Some(address) if address.starts_with("/temp-queue/") => {
                if !run.drafts.is_empty() && !self.knows_temporary(&address) {
                    // What came before is published before its queue is made.
                    return Ok(AddResult::EndsRun);
                }
                let queue = self.temporary(&address)?;
                Some(with_reply_to(headers, &written("", &queue)))
            }
            _ => None,
        };
        let is_confirmed = known.receipt.is_some() || transaction.is_some();
        let flags =
            scheduled.with(RecordFlags::of_mode(known.persistent.and_then(truth), is_confirmed));
        let copies = split_destinations(&text).count() as u64;
        if copies > 1 {
            let bytes = copies * frame.wire_len as u64;
            if bytes > COPIES_BYTES_MAX {
                let detail = format!(
                    "it names {copies} destinations, and a message of {} bytes to each is more \
                     than {COPIES_BYTES_MAX} bytes: send it to fewer at a time",
                    frame.wire_len
                );
                return Err(Fault::header("destination", detail));
            }
            run.copies_bytes += bytes;
        }
        let first = run.drafts.len() as u32;
        for one in split_destinations(&text) {
            let draft = Draft { lines: lines.clone(), ttl_ms, priority, flags, ..Draft::default() };
            let drafted = Destination::parse_as(one, is_multicast)
                .and_then(|to| self.draft(frame, at, &to, draft, &mut run.drafts));
            if let Err(fault) = drafted {
                // All of its destinations get it, or none: the run ends before this frame.
                run.drafts.truncate(first as usize);
                return Err(fault);
            }
        }
        run.transaction = Some(transaction);
        if let Some(receipt) = known.receipt {
            let (last, id) = (run.drafts.len() as u32 - 1, headers.unescaped(receipt).into_owned());
            run.receipts.push(Receipt { first, last, id });
        }
        Ok(AddResult::Added)
    }

    /// Adds the SEND that begins at `at` to `drafts`, as a message to one of its destinations.
    fn draft(
        &self,
        frame: &Frame<'_>,
        at: usize,
        destination: &Destination<'_>,
        draft: Draft<'_>,
        drafts: &mut Drafts,
    ) -> Result<(), Fault> {
        // If the queue was deleted since, the client must hear that its message went nowhere.
        let flags = match destination {
            Destination::Queue(_) | Destination::Existing(_) => {
                draft.flags.with(RecordFlags::MANDATORY)
            }
            _ => draft.flags,
        };
        let (draft, version) = (Draft { flags, ..draft }, self.peer.version);
        if let Some((exchange, key)) = destination.route() {
            let draft = Draft { exchange, routing_key: key, ..draft };
            drafts.push(frame, at, version, draft, place_of(frame.headers, key));
        } else if let Destination::TemporaryTopic(name) = destination {
            let key = self.temporary_key(name)?;
            let draft = Draft { exchange: TOPIC_EXCHANGE, routing_key: &key, ..draft };
            drafts.push(frame, at, version, draft, None);
        } else {
            let queue = self.temporary_of(destination)?;
            drafts.push(frame, at, version, Draft { routing_key: &queue, ..draft }, None);
        }
        Ok(())
    }

    fn temporary_of(&self, destination: &Destination<'_>) -> Result<Arc<str>, Fault> {
        let Destination::Temporary(name) = destination else { return Ok("".into()) };
        self.queues.temporary.get(&**name).cloned().ok_or_else(|| {
            let detail = format!(
                "header 'destination': /temp-queue/{name} is a queue of the connection that \
                 subscribed to it or gave it as 'reply-to', which this one has not; others answer \
                 to the 'reply-to' of the message that they got"
            );
            Fault::new("Not found", detail)
        })
    }

    /// Milliseconds that a message lives once it is in its queue: RabbitMQ's `expiration` says so,
    /// ActiveMQ's `expires` when it ends. A delay uses up neither.
    fn ttl_ms(&self, headers: Headers<'_>, is_said: bool) -> Result<TtlMs, Fault> {
        if !is_said {
            return Ok(NO_TTL);
        }
        if let Some(ms) = number::<u64>(headers, "expiration")? {
            return Ok(TtlMs::new(ms));
        }
        let expires = number::<i64>(headers, "expires")?.unwrap_or_default();
        if expires <= 0 {
            return Ok(NO_TTL);
        }
        let now = self.config.unix_ms_at_zero.saturating_add_unsigned(self.now.as_millis());
        let left = expires.saturating_sub(now).max(0);
        Ok(TtlMs::new(left.unsigned_abs()))
    }
}

/// What a message to all destinations that `text` lists needs. Those of the connection's own need
/// nothing.
fn uses(text: &str, is_multicast: bool) -> Result<Vec<Use>, Fault> {
    let mut uses = Vec::new();
    for one in split_destinations(text) {
        if let Some((exchange, key)) = Destination::parse_as(one, is_multicast)?.route() {
            uses.push(Use::Topic(Action::Write, exchange.into(), (&**key).into()));
        }
    }
    Ok(uses)
}

/// Whether a client of Artemis means topics by names without a prefix, which says so in the header
/// `destination-type` of a SEND, and `subscription-type` of a SUBSCRIBE.
pub(super) fn is_multicast(value: &str) -> bool {
    value.trim().eq_ignore_ascii_case("MULTICAST")
}

/// The header lines with another address in place of the client's own name for where answers go.
fn with_reply_to(headers: Headers<'_>, address: &str) -> Vec<u8> {
    let mut out = Vec::with_capacity(headers.block().len() + address.len());
    for raw in headers.raw() {
        if raw.name == "reply-to" {
            header::write(&mut out, headers.rules(), raw.name, address);
        } else {
            out.extend_from_slice(raw.name.as_bytes());
            out.push(b':');
            out.extend_from_slice(raw.value.as_bytes());
            out.push(b'\n');
        }
    }
    out
}

/// The schedule that a message asks for.
fn schedule(headers: Headers<'_>) -> Result<Schedule, Fault> {
    let mut schedule = Schedule::default();
    let names = ["DELAY", "PERIOD", "REPEAT", "CRON"].map(|name| [SCHEDULED_PREFIX, name].concat());
    let set = names.iter().try_for_each(|name| match headers.get(name) {
        Some(value) => schedule.set(name, &Value::String(value.into_owned())),
        None => Ok(()),
    });
    set.and_then(|()| schedule.check()).map_err(|error| Fault::refused(&error))?;
    Ok(schedule)
}
