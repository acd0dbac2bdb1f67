//! From the bytes of a transfer to the records of a batch.

use bytes::{Bytes, BytesMut};
use isthmus_contract::jms::{Destination, SCHEDULED_DELAY, SCHEDULED_PREFIX, Schedule};
use isthmus_model::{
    Batch, EncodingId, NO_TTL, Record, RecordFlags, SCHEDULED_ANNOTATION_PREFIX, Span, TtlMs,
    Typed, Value,
};

use super::DELAY;
use super::entry::Split;
use super::outgoing::write_section;
use super::value::{Tree, count, to_value};
use crate::codec::{
    Body, Described, Encode, Map, Properties, Sections, Symbol, Timestamp, code, descriptor,
};
use crate::fault::{Fault, MESSAGE_TOO_LARGE};

/// The most bytes before the body. Routing and selectors decode them while other clients wait.
const HEAD_BYTES_MAX: usize = 256 * 1024;

/// The most values in a structured body. Each takes 32 bytes or more while it is converted.
const VALUES_MAX: usize = 1_000_000;

pub(crate) const DEFAULT_PRIORITY: u8 = 4;

/// A message that has been checked.
pub(crate) struct Draft<'a> {
    bytes: &'a [u8],
    pub(crate) sections: Sections<'a>,
    pub(crate) properties: Properties<'a>,
    /// How many of `bytes` are the record's head.
    head_len: usize,
    /// The record's body, if that is not the rest of `bytes`.
    converted: Option<Vec<u8>>,
    ttl_ms: TtlMs,
    /// Set if it is scheduled.
    schedule: Option<Box<Schedule>>,
}

impl<'a> Draft<'a> {
    /// Checks a message that arrives at `unix_ms`.
    #[inline]
    pub(crate) fn read(bytes: &'a [u8], unix_ms: i64) -> Result<Draft<'a>, Fault> {
        let sections = Sections::read(bytes).map_err(|error| error.at("message"))?;
        if bytes.len() - sections.body.0.len() > HEAD_BYTES_MAX {
            let text = format!("properties and annotations exceed {HEAD_BYTES_MAX} bytes");
            return Err(Fault::new(MESSAGE_TOO_LARGE, text));
        }
        sections.check()?;
        let properties = sections.properties()?;
        let (head_len, converted) = match sections.body.plain() {
            Some(content) if sections.early_footer.is_null() => (bytes.len() - content.len(), None),
            _ => (bytes.len(), Some(converted(sections.body)?)),
        };
        // Several clients write 0 for "never", in both fields.
        let relative = sections.header.ttl.filter(|ms| *ms > 0).map(i64::from);
        let absolute = properties.absolute_expiry_time.filter(|at| at.0 > 0);
        let left =
            relative.into_iter().chain(absolute.map(|at| at.0.saturating_sub(unix_ms))).min();
        let ttl_ms = left.map_or(NO_TTL, |ms| TtlMs::new(ms.max(0).cast_unsigned()));
        Ok(Draft { bytes, sections, properties, head_len, converted, ttl_ms, schedule: None })
    }

    /// Applies the schedule that the message asks for, if any.
    #[inline]
    pub(crate) fn schedule(&mut self, unix_ms: i64) -> Result<(), Fault> {
        if self.sections.annotations.is_null() && self.sections.application.is_null() {
            return Ok(());
        }
        let schedule = schedule_of(&self.sections, unix_ms)?;
        if schedule.plain_delay_ms() == Some(0) {
            return Ok(());
        }
        // The core counts the time to live from the end of the delay.
        if let Some(ms) = self.ttl_ms.get().filter(|_| !self.has_lifetime()) {
            let delay_ms = schedule.plain_delay_ms().unwrap_or(0);
            self.ttl_ms = TtlMs::new(ms.saturating_sub(delay_ms.into()));
        }
        self.schedule = Some(Box::new(schedule));
        Ok(())
    }

    /// Whether its expiry is a duration, which begins when it is due as in ActiveMQ. An absolute expiry
    /// time alone is a deadline.
    fn has_lifetime(&self) -> bool {
        self.sections.header.ttl.is_some_and(|ms| ms > 0)
            || self.properties.creation_time.is_some_and(|at| at.0 > 0)
    }

    /// How many of its bytes are the record's head, and the record's body if that is not the rest.
    pub(super) fn into_split(self) -> Split {
        let names_user = self.properties.user_id.is_some();
        Split { head_len: self.head_len, converted: self.converted, names_user }
    }

    /// The bytes that it takes in a queue.
    #[inline]
    pub(crate) fn stored_len(&self) -> usize {
        self.bytes.len() + self.converted.as_ref().map_or(0, Vec::len)
    }

    /// Its shape, if it is stored as it lies in the input.
    #[inline]
    pub(crate) fn shape(&self) -> Option<Shape<'a>> {
        let is_binary = matches!(self.sections.body.kind()?, (_, code::BINARY8 | code::BINARY32));
        let shape = Shape { head: &self.bytes[..self.head_len], len: self.bytes.len(), is_binary };
        (self.converted.is_none() && self.schedule.is_none()).then_some(shape)
    }

    /// Writes its head with the delay as the only delivery annotation. Receivers never get those.
    fn write_delayed_head(&self, schedule: &Schedule, out: &mut Vec<u8>) {
        let sections = &self.sections;
        sections.header.encode(out);
        let ms = schedule.delay_ms.cast_signed();
        Described(descriptor::DELIVERY_ANNOTATIONS, Map(&[(Symbol(DELAY), &ms)])).encode(out);
        write_section(out, descriptor::MESSAGE_ANNOTATIONS, sections.annotations);
        match self.properties.absolute_expiry_time.filter(|at| at.0 > 0 && self.has_lifetime()) {
            // The expiry of other schedules moves with each firing.
            Some(at) if schedule.plain_delay_ms().is_some() => {
                let absolute_expiry_time = Some(Timestamp(at.0.saturating_add(ms)));
                Properties { absolute_expiry_time, ..self.properties }.encode(out);
            }
            _ => write_section(out, descriptor::PROPERTIES, sections.properties),
        }
        write_section(out, descriptor::APPLICATION_PROPERTIES, sections.application);
        write_section(out, descriptor::FOOTER, sections.early_footer);
        out.extend_from_slice(&self.bytes[self.bytes.len() - sections.body.0.len()..self.head_len]);
    }
}

/// A checked message without the content of its body. Comparing the next message with it is cheaper
/// than reading that.
#[derive(Clone, Copy)]
pub(crate) struct Shape<'a> {
    head: &'a [u8],
    len: usize,
    is_binary: bool,
}

impl Shape<'_> {
    /// Whether `message` is valid and differs only in the content of its body.
    #[inline]
    pub(crate) fn fits(&self, message: &[u8]) -> bool {
        let is_valid = |content| self.is_binary || std::str::from_utf8(content).is_ok();
        message.len() == self.len && message.strip_prefix(self.head).is_some_and(is_valid)
    }
}

/// The schedule that a message asks for, in any of the ways that ActiveMQ and Artemis know.
fn schedule_of(sections: &Sections<'_>, unix_ms: i64) -> Result<Schedule, Fault> {
    let mut schedule = Schedule::default();
    for (key, value) in sections.annotations.entries() {
        if key.data == b"x-opt-delivery-time" {
            let ms = value.as_i64().map_or(0, |at| at.saturating_sub(unix_ms));
            schedule.set(SCHEDULED_DELAY, &Value::Int(ms))?;
        } else if key.data.starts_with(SCHEDULED_ANNOTATION_PREFIX.as_bytes()) {
            schedule.set(key.as_str().unwrap_or_default(), &to_value(value))?;
        }
    }
    for (key, value) in sections.application.entries() {
        if key.data.starts_with(SCHEDULED_PREFIX.as_bytes()) {
            schedule.set(key.as_str().unwrap_or_default(), &to_value(value))?;
        }
    }
    schedule.check()?;
    Ok(schedule)
}

/// What other protocols get of a body that is not plain.
fn converted(body: Body<'_>) -> Result<Vec<u8>, Fault> {
    let (mut joined, mut values) = (Vec::new(), 0);
    let checked =
        body.for_each(|value| match value.as_str().map(str::as_bytes).or(value.as_binary()) {
            Some(bytes) => joined.extend_from_slice(bytes),
            None if value.is_null() => {}
            None => values += count(value),
        });
    checked.map_err(|error| error.at("body"))?;
    if values > VALUES_MAX {
        let text = format!("the body has more than {VALUES_MAX} values: send it as bytes or text");
        return Err(Fault::new(MESSAGE_TOO_LARGE, text));
    }
    Ok(if values == 0 { joined } else { typed_body(body).to_json() })
}

/// The value of a structured body. Several sequences are one list.
pub(super) fn typed_body(mut body: Body<'_>) -> Typed {
    let mut list = Vec::new();
    while let Ok((descriptor, value)) = body.take() {
        match (descriptor, value.items()) {
            (descriptor::AMQP_VALUE, _) => return Typed::of(value),
            (descriptor::AMQP_SEQUENCE, Ok(items)) => list.extend(items.flatten().map(Typed::of)),
            _ => break,
        }
    }
    Typed::List(list)
}

#[inline]
fn flag(is_set: bool, flag: RecordFlags) -> RecordFlags {
    if is_set { flag } else { RecordFlags::default() }
}

/// Records for a batch whose chunk is still in the input.
#[derive(Default)]
pub(crate) struct Drafts {
    records: Vec<Record>,
    /// What is not in the input and goes after it in the chunk. Until then, spans of exchanges and
    /// routing keys are relative to this.
    appended: Vec<u8>,
    /// The records whose head is in `appended`, and those whose body is.
    appended_heads: Vec<usize>,
    appended_bodies: Vec<usize>,
}

impl Drafts {
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.records.len()
    }

    /// How many bytes [`Drafts::seal`] adds to the chunk.
    pub(crate) fn appended_len(&self) -> usize {
        self.appended.len()
    }

    fn append(&mut self, bytes: &[u8]) -> Span {
        self.appended.extend_from_slice(bytes);
        Span::new(self.appended.len() - bytes.len(), bytes.len())
    }

    /// Sets aside the names of a destination, for [`Drafts::push`].
    pub(crate) fn place(&mut self, to: &Destination) -> (Span, Span) {
        (self.append(to.exchange.as_bytes()), self.append(to.key.as_bytes()))
    }

    /// Adds a message that begins at offset `at` of the chunk.
    #[inline]
    pub(crate) fn push(
        &mut self,
        draft: &Draft<'_>,
        at: usize,
        to: (Span, Span),
        mandatory: bool,
        is_confirmed: bool,
    ) {
        let header = &draft.sections.header;

        let mut record = Record {
            exchange: to.0,
            routing_key: to.1,
            head: Span::new(at, draft.head_len),
            body: Span::new(at + draft.head_len, draft.bytes.len() - draft.head_len),
            ttl_ms: draft.ttl_ms,
            priority: header.priority.unwrap_or(DEFAULT_PRIORITY),
            flags: RecordFlags::of_mode(draft.sections.stated_durability(), is_confirmed)
                .with(flag(mandatory, RecordFlags::MANDATORY)),
        };
        if let Some(body) = &draft.converted {
            record.body = self.append(body);
            self.appended_bodies.push(self.records.len());
        }
        if let Some(schedule) = &draft.schedule {
            let start = self.appended.len();
            draft.write_delayed_head(schedule, &mut self.appended);
            record.head = Span::new(start, self.appended.len() - start);
            record.flags = record.flags.with(schedule.flags());
            self.appended_heads.push(self.records.len());
        }
        self.records.push(record);
    }

    /// Adds a message that begins at offset `at` and has the [`Shape`] of the last one.
    #[inline]
    pub(crate) fn push_like_last(&mut self, at: usize) {
        let Some(mut record) = self.records.last().copied() else { return };
        record.head.start = at as u32;
        record.body.start = record.head.end();
        self.records.push(record);
    }

    /// Adds the last message again, for another destination.
    pub(crate) fn repeat(&mut self, to: &Destination, mandatory: bool) {
        let Some(last) = self.records.last().copied() else { return };
        let number = self.records.len();
        for appended in [&mut self.appended_heads, &mut self.appended_bodies] {
            if appended.last() == Some(&(number - 1)) {
                appended.push(number);
            }
        }
        let (exchange, routing_key) = self.place(to);
        let flags = last.flags.without(RecordFlags::MANDATORY);
        let flags = flags.with(flag(mandatory, RecordFlags::MANDATORY));
        self.records.push(Record { exchange, routing_key, flags, ..last });
    }

    /// Makes the batch. `chunk` is extended in place if it has room and no other owner.
    pub(crate) fn seal(self, chunk: Bytes) -> Batch {
        let Drafts { mut records, appended, appended_heads, appended_bodies } = self;
        let end = chunk.len();
        let copy = |bytes: &[u8]| {
            let mut copy = BytesMut::with_capacity(end + appended.len());
            copy.extend_from_slice(bytes);
            copy
        };
        let mut chunk = chunk.try_into_mut().unwrap_or_else(|shared| copy(&shared));
        if !chunk.try_reclaim(appended.len()) {
            chunk = copy(&chunk);
        }
        chunk.extend_from_slice(&appended);
        let shift = end as u32;
        for record in &mut records {
            record.exchange.start += shift;
            record.routing_key.start += shift;
        }
        appended_heads.into_iter().for_each(|at| records[at].head.start += shift);
        appended_bodies.into_iter().for_each(|at| records[at].body.start += shift);
        Batch::new(EncodingId::AMQP_1_0, chunk.freeze(), records)
    }
}

/// A batch of one message that another broker delivered at `unix_ms`. Any delay is over by then.
/// Its `user-id` is not verified: store it by way of [`Foreign`](super::Foreign).
///
/// # Errors
/// Why the message cannot be stored.
pub fn batch_of(message: Bytes, to: &Destination, unix_ms: i64) -> Result<Batch, String> {
    let draft = Draft::read(&message, unix_ms).map_err(|fault| fault.description)?;
    let mut drafts = Drafts::default();
    let to = drafts.place(to);
    drafts.push(&draft, 0, to, false, false);
    Ok(drafts.seal(message))
}
