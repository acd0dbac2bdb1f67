//! Attaching, moving and detaching the consumers of a stream.

use std::collections::BTreeSet;
use std::sync::Arc;

use isthmus_model::stream::{self, Start, sequence_of};
use isthmus_model::{
    Attach, AttachMode, CommandError, Credit, LeaseEpoch, QueueId, Sequence, SessionId, Time, Value,
};

use super::{Reader, Stream, StreamManager, check_name};
use crate::Ledger;
use crate::dispatcher::consumers::Consumer;
use crate::dispatcher::queues::Ranges;
use crate::stream::Selection;

/// The most filter values of one consumer. Each is compared with every chunk.
const FILTER_VALUES_MAX: usize = 10_000;

fn invalid(attach: &Attach, argument: &str, expected: &str) -> CommandError {
    let stream = &attach.queue;
    let text = format!("invalid arg '{argument}' for stream '{stream}': it must be {expected}");
    CommandError::Precondition(text)
}

/// Refuses the ways of consuming that RabbitMQ's streams refuse.
fn check_mode(attach: &Attach, vhost: &str) -> Result<(), CommandError> {
    let stream = format!("stream queue '{}' in vhost '{vhost}'", attach.queue);
    let unsupported =
        |what| Err(CommandError::NotImplemented(format!("{what} not supported by {stream}")));
    if attach.look && attach.mode != AttachMode::Browse {
        return unsupported("basic.get");
    }
    if !attach.asks_for(stream::NEEDS_PREFETCH) {
        return Ok(());
    }
    match attach.credit {
        Credit::Window { limit: Some(_), .. } if attach.mode == AttachMode::Consume => Ok(()),
        Credit::Window { limit: Some(_), .. } => unsupported("automatic acknowledgement"),
        _ => Err(CommandError::Precondition(format!(
            "consumer prefetch count is not set for {stream}"
        ))),
    }
}

fn start_of(attach: &Attach) -> Result<Start, CommandError> {
    let expected = "first, last, next, an integer, an AMQP timestamp, or an age such as 1h";
    match attach.arguments.get(stream::OFFSET) {
        None if attach.mode == AttachMode::Browse => Ok(Start::First),
        None => Ok(Start::Next),
        Some(value) => {
            Start::from_value(value).ok_or_else(|| invalid(attach, stream::OFFSET, expected))
        }
    }
}

fn values_of(attach: &Attach) -> Result<Option<BTreeSet<String>>, CommandError> {
    let values = match attach.arguments.get(stream::FILTER) {
        None => return Ok(None),
        Some(Value::List(values)) => &values[..],
        Some(value) => std::slice::from_ref(value),
    };
    let texts = values.iter().map(|value| value.as_str().map(str::to_owned));
    let texts = texts.collect::<Option<_>>().filter(|_| values.len() <= FILTER_VALUES_MAX);
    let expected = format!("a string, or a list of up to {FILTER_VALUES_MAX} strings");
    texts.map(Some).ok_or_else(|| invalid(attach, stream::FILTER, &expected))
}

fn name_of(attach: &Attach, stream: &Stream) -> Result<Option<Arc<str>>, CommandError> {
    let Some(value) = attach.arguments.get(stream::CONSUMER_NAME) else { return Ok(None) };
    let name = value.as_str().filter(|_| attach.mode != AttachMode::Browse);
    let expected = if value.as_str().is_some() { "omitted by a browser" } else { "a string" };
    let name = name.ok_or_else(|| invalid(attach, stream::CONSUMER_NAME, expected))?;
    check_name(&stream.offsets, name, "consumer")?;
    Ok(Some(name.into()))
}

impl Stream {
    fn new_epoch(&mut self, term: u64) -> LeaseEpoch {
        self.last_epoch += 1;
        LeaseEpoch::new(term, self.last_epoch)
    }

    /// Lets a named reader continue at its stored offset, if there is one.
    fn resume(&self, reader: &mut Reader) {
        if let Some(next) = reader.name.as_ref().and_then(|name| self.offsets.get(name)) {
            reader.next = sequence_of(*next).min(self.next);
            reader.seeks_ms = None;
        }
    }
}

impl StreamManager<'_> {
    /// Attaches a consumer to a stream.
    pub(crate) fn attach(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        id: QueueId,
        attach: &Attach,
    ) -> Result<(), CommandError> {
        check_mode(attach, &self.sessions.vhost_of(session)?)?;
        let (start, values) = (start_of(attach)?, values_of(attach)?);
        let unfiltered = attach.arguments.get(stream::MATCH_UNFILTERED);
        if unfiltered.is_some_and(|value| !matches!(value, Value::Bool(_))) {
            return Err(invalid(attach, stream::MATCH_UNFILTERED, "a boolean"));
        }
        let selection = (values.is_some() || attach.filter.is_some()).then(|| Selection {
            values,
            skips_only_chunks: attach.filter.is_none() && attach.asks_for(stream::FILTERS_CHUNKS),
            matches_unfiltered: attach.asks_for(stream::MATCH_UNFILTERED),
            filter: attach.filter.clone(),
            calendar: Arc::clone(&self.turn.calendar),
            encodings: self.turn.options.encodings,
        });
        self.follow_ledger(ledger, id);
        let Some(stream) = self.queues.stream_mut(id) else { return Ok(()) };
        let held = ledger.queue(id).and_then(|queue| queue.stream.as_deref());
        let now_ms = self.turn.unix_time().as_millis();
        let log_ms = |ms| self.turn.calendar.to_log(Time::from_millis(ms)).as_millis();
        let (next, seeks_ms) = match start {
            Start::First => (stream.first, None),
            Start::Last => (held.map_or(0, |held| held.last_batch), None),
            Start::Next => (stream.next, None),
            Start::Offset(offset) => (sequence_of(offset), None),
            Start::Time(ms) => (stream.first, Some(ms.try_into().unwrap_or(0))),
            Start::Ago(ms) => (stream.first, Some(now_ms.saturating_sub(ms))),
        };
        let ends = attach.mode == AttachMode::Browse && !attach.asks_for(Attach::KEEPS_BROWSING);
        let mut reader = Reader {
            epoch: stream.new_epoch(self.turn.term),
            name: name_of(attach, stream)?,
            is_active: true,
            next: next.clamp(stream.first, stream.next),
            end: if ends { stream.next } else { Sequence::MAX },
            stays: ends || attach.asks_for(stream::STAYS_AT_END),
            seeks_ms: seeks_ms.map(log_ms),
            unsettled: Ranges::default(),
            returned: Ranges::default(),
            selection: selection.map(Arc::new),
            buffers: Vec::new(),
            is_reading: false,
            is_waiting: false,
        };
        stream.resume(&mut reader);
        // These would take messages from all other consumers too.
        let mut attach = Attach { no_local: false, ..attach.clone() };
        attach.arguments.0.retain(|(name, _)| name != Attach::SOLE);
        let key = self.consumer_manager().add_consumer(session, id, &attach, false)?;
        let Some(stream) = self.queues.stream_mut(id) else { return Ok(()) };
        stream.readers.insert(reader.epoch, key);
        if let Some(name) = &reader.name {
            let named = stream.named.entry(Arc::clone(name)).or_default();
            reader.is_active = named.is_empty();
            named.push_back(key);
        }
        self.consumers[key].reader = Some(Box::new(reader));
        Ok(())
    }

    /// Moves the active consumer of a name to its stored offset. Its earlier deliveries no longer
    /// count.
    pub(super) fn move_named(&mut self, id: QueueId, name: &str) {
        let Some(stream) = self.queues.stream_mut(id) else { return };
        let Some(key) = stream.named.get(name).and_then(|keys| keys.front().copied()) else {
            return;
        };
        let Some(reader) = self.consumers[key].reader.as_deref_mut() else { return };
        stream.readers.remove(&reader.epoch);
        reader.epoch = stream.new_epoch(self.turn.term);
        stream.readers.insert(reader.epoch, key);
        stream.resume(reader);
        (reader.unsettled, reader.returned) = Default::default();
        (reader.is_active, reader.is_reading, reader.is_waiting) = (true, false, false);
        let unsettled = self.consumers[key].unsettled;
        self.consumer_manager().refund_to(key, unsettled);
    }

    /// Cleans up after a consumer or publisher of a stream that was removed from the table.
    pub(crate) fn detached(&mut self, key: usize, consumer: &mut Consumer) {
        let (id, reader) = (consumer.queue, consumer.reader.take());
        let Some(mut reader) = reader else {
            if let Some(stream) = self.queues.stream_mut(id) {
                stream.open_publishers -= 1;
            }
            return;
        };
        reader.free_buffers(&mut self.consumers.reads, Sequence::MAX);
        if let Some(window) = consumer.window() {
            self.consumer_manager().refund_window(consumer.session, window, consumer.unsettled);
        }
        let Some(stream) = self.queues.stream_mut(id) else { return };
        stream.readers.remove(&reader.epoch);
        if stream.waiting.len() > 2 * stream.readers.len() {
            stream.waiting.retain(|epoch| stream.readers.contains_key(epoch));
        }
        let Some(name) = &reader.name else { return };
        let Some(named) = stream.named.get_mut(name) else { return };
        named.retain(|other| *other != key);
        if named.is_empty() {
            stream.named.remove(name);
        } else if reader.is_active {
            self.move_named(id, name);
        }
    }
}
