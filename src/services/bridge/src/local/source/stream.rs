//! Reads a stream of this broker as a named consumer, so that the broker stores the offset.
//!
//! A stream does not say what it has delivered before. So the bridge stores a [`Mark`] ahead of what
//! it forwards, and the next run treats the messages before it as redelivered.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use isthmus_broker::{Answer, Client};
use isthmus_model::stream::{CONSUMER_NAME, Offset, Start, StreamDescription, StreamOp, offset_of};
use isthmus_model::{CommandError, Encodings, Note, Outcome, QueueId, Reply, Table, Value};

use super::{LocalSource, convert};
use crate::definition::{Consuming, FilterValues};
use crate::end::{Failure, Received, Source, Work};
use crate::message::{Id, Message, Receipt};
use crate::stream::{WINDOWS_IN_DOUBT, open_session};

const NOTE: &[u8] = b"mark";

/// Settled messages behind an unsettled one, at most. They come again after a crash, so a local
/// destination must remember all of them.
const AHEAD_MAX: usize = 50_000;

/// How many of those a mark lists, at most.
const LISTED_MAX: usize = 8192;

/// Messages that [`peek`] looks through for one with a wanted filter value.
const PEEKED_MAX: u32 = 100;

/// What a run tells the next.
#[derive(Debug, Default, PartialEq, Eq)]
struct Mark {
    /// Nothing was forwarded from this offset on.
    end: Offset,
    /// After a planned stop: the first unsettled offset, then the later ones that are settled.
    stopped_at: Vec<Offset>,
}

impl Mark {
    fn encode(&self, stream: QueueId) -> Note {
        let numbers = [stream.0, self.end].into_iter().chain(self.stopped_at.iter().copied());
        Note { key: NOTE.into(), value: Some(numbers.flat_map(u64::to_be_bytes).collect()) }
    }

    /// `None` unless it is a mark of this stream.
    fn decode(note: &Note, stream: QueueId) -> Option<Mark> {
        let value = note.value.as_deref().filter(|_| *note.key == *NOTE)?;
        let mut numbers = value.as_chunks().0.iter().map(|bytes| u64::from_be_bytes(*bytes));
        numbers.next().filter(|id| *id == stream.0)?;
        Some(Mark { end: numbers.next()?, stopped_at: numbers.collect() })
    }
}

pub(super) struct StreamSource {
    local: LocalSource,
    stream: QueueId,
    /// The session that has the mark.
    session: Client,
    is_started: bool,
    /// The mark of the last run. Its list is emptied by the first delivery.
    earlier: Mark,
    /// Offsets that the last run has settled, and that are delivered again.
    skipped: BTreeSet<Offset>,
    /// The end of the stored mark, and of the one that is being stored.
    marked: Offset,
    marking: Option<(Answer, Offset)>,
    /// Delivered and not yet handed to the pump.
    waiting: VecDeque<(Offset, Message)>,
    /// The offset after the highest that the pump has got.
    handed: Offset,
    /// Settled messages that would still come again, by offset.
    ahead: BTreeMap<Offset, Id>,
    /// The offset that is read next, once it is known.
    expected: Option<Offset>,
    /// The first offset that was not delivered since the last tick: filtered out, or removed.
    passed_over: Option<Offset>,
}

impl StreamSource {
    pub(super) async fn open(
        mut local: LocalSource,
        stream: QueueId,
    ) -> Result<Box<dyn Source>, Failure> {
        let (session, notes) = open_session(&local.cx).await?;
        let earlier = notes.iter().find_map(|note| Mark::decode(note, stream)).unwrap_or_default();
        let name = (CONSUMER_NAME.to_owned(), Value::String(local.from.offset_name().to_owned()));
        let own = Table(vec![name, local.from.start().to_argument()]);
        local.from.arguments.merge(&own);
        // Before the consumer moves the stored offset past a gap.
        let expected = check_stored_offset(&local, stream).await?;
        // Already now, so that `next` does not move on while the destination is unreachable.
        local.start().await?;
        Ok(Box::new(StreamSource {
            local,
            stream,
            session,
            is_started: false,
            marked: earlier.end,
            earlier,
            skipped: BTreeSet::new(),
            marking: None,
            waiting: VecDeque::new(),
            handed: 0,
            ahead: BTreeMap::new(),
            expected,
            passed_over: None,
        }))
    }

    fn offset(&self, receipt: &Receipt) -> Option<Offset> {
        self.local.unsettled.get(&receipt.tag).map(|held| offset_of(held.first))
    }

    fn first_unsettled(&self) -> Option<Offset> {
        self.local.unsettled.values().next().map(|held| offset_of(held.first))
    }

    /// The consumer has reached `offset`.
    fn reach(&mut self, offset: Offset) {
        let passed_over = self.expected.filter(|expected| *expected < offset);
        self.passed_over = self.passed_over.or(passed_over);
        self.expected = self.expected.max(Some(offset));
    }

    fn take(&mut self, messages: Vec<Message>) {
        let mut settled = Vec::new();
        for mut message in messages {
            let Some(offset) = self.offset(&message.receipt) else { continue };
            self.reach(offset);
            self.expected = Some(offset + 1);
            // Otherwise an operator has moved the offset meanwhile.
            if let [first, later @ ..] = &std::mem::take(&mut self.earlier.stopped_at)[..]
                && *first == offset
            {
                self.skipped.extend(later);
            }
            if self.skipped.remove(&offset) {
                settled.push(message.receipt);
            } else {
                message.redelivered |= offset < self.earlier.end;
                self.waiting.push_back((offset, message));
            }
        }
        if !settled.is_empty() {
            self.accept(&settled);
        }
        self.advance_mark();
    }

    /// Stores a new mark, early enough that a steady flow does not wait for it.
    fn advance_mark(&mut self) {
        let lead = u64::from(WINDOWS_IN_DOUBT) * u64::from(self.local.cx.definition.prefetch);
        if let Some((last, _)) = self.waiting.back()
            && self.marking.is_none()
            && last + lead / 2 >= self.marked
        {
            let mark = Mark { end: last + lead, stopped_at: Vec::new() };
            self.marking = Some((self.session.note(vec![mark.encode(self.stream)]), mark.end));
        }
    }

    /// Up to `room` waiting messages that the stored mark covers.
    fn hand_over(&mut self, room: usize) -> Vec<Message> {
        let covered =
            self.waiting.iter().take(room).take_while(|(at, _)| *at < self.marked).count();
        let each = self.waiting.drain(..covered).map(|(offset, message)| {
            self.handed = self.handed.max(offset + 1);
            message
        });
        each.collect()
    }

    /// Stores exactly what was forwarded, so that the next run repeats nothing else.
    fn final_mark(&self) -> Mark {
        let later = self.ahead.keys().chain(&self.skipped).copied().take(LISTED_MAX);
        let stopped_at = match self.first_unsettled() {
            Some(first) => std::iter::once(first).chain(later).collect(),
            None => self.earlier.stopped_at.clone(),
        };
        Mark { end: self.handed.max(self.earlier.end), stopped_at }
    }
}

impl Source for StreamSource {
    fn start(&mut self) -> Work<'_> {
        self.is_started = true;
        Box::pin(async { Ok(()) })
    }

    fn next(&mut self, room: usize) -> Work<'_, Received> {
        Box::pin(async move {
            let room = if self.is_started { room } else { 0 };
            loop {
                let messages = self.hand_over(room);
                if !messages.is_empty() {
                    return Ok(Received::Messages(messages));
                }
                let takes = self.waiting.is_empty() && self.ahead.len() < AHEAD_MAX;
                let marking = self.marking.as_mut();
                tokio::select! {
                    biased;
                    Some((stored, end)) = async {
                        let (answer, end) = marking?;
                        Some((answer.await, *end))
                    } => {
                        self.marking = None;
                        stored?;
                        self.marked = end;
                        self.advance_mark();
                    }
                    received = self.local.next(if takes { room } else { 0 }) => match received? {
                        Received::Messages(messages) => self.take(messages),
                        confirmed @ Received::Confirmed(_) => return Ok(confirmed),
                    },
                }
            }
        })
    }

    /// Confirms only the messages that the stored offset has passed.
    fn accept(&mut self, receipts: &[Receipt]) {
        for receipt in receipts {
            let settled = self.offset(receipt).zip(receipt.id);
            self.ahead.extend(settled);
        }
        let answer = self.local.settle(receipts, Outcome::Accept);
        let later = self.ahead.split_off(&self.first_unsettled().unwrap_or(Offset::MAX));
        let passed = std::mem::replace(&mut self.ahead, later);
        self.local.settling.push_back((answer, passed.into_values().collect()));
    }

    fn tick(&mut self) -> Work<'_, Option<u64>> {
        Box::pin(async {
            self.local.review().await?;
            let (stream, stored) = position(&self.local.client, &self.local.from).await?;
            // In a sparse stream, the message that would reveal a gap may never come.
            if let Some(stored) = stored {
                self.reach(stored);
            }
            if let Some(offset) = self.passed_over.take().filter(|offset| *offset < stream.first) {
                // Its filter may have passed over some of them.
                report_gap(&self.local, offset, None);
            }
            let LocalSource { from, unsettled, last_tag, .. } = &self.local;
            let is_seeking = matches!(from.start(), Start::Time(_) | Start::Ago(_));
            if stored.is_none() && is_seeking && *last_tag == 0 {
                return Ok(None);
            }
            let taken = unsettled.len() - self.waiting.len() + self.ahead.len();
            Ok(Some(lag(&stream, stored).saturating_sub(taken as u64)))
        })
    }

    fn close(self: Box<Self>) -> Work<'static> {
        let marked = self.session.note(vec![self.final_mark().encode(self.stream)]);
        let StreamSource { mut local, session, .. } = *self;
        Box::pin(async move {
            // What is unsettled stays behind the stored offset.
            local.unsettled.clear();
            if let Some(consumer) = local.consumer.take() {
                consumer.cancel().await?;
            }
            marked.await?;
            drop(session);
            Ok(())
        })
    }
}

/// Reports a gap if retention has passed the stored offset. Returns where reading continues.
async fn check_stored_offset(
    local: &LocalSource,
    stream: QueueId,
) -> Result<Option<Offset>, CommandError> {
    // `QueryOffset` does not tell the offset 0 from none.
    let status = (local.cx.shared.broker)
        .inspect(move |leader| leader.dispatcher().stream_status(leader.ledger(), stream));
    let Some(status) = status.await.ok_or(CommandError::NotLeader)? else { return Ok(None) };
    let Some(&stored) = status.offsets.get(local.from.offset_name()) else { return Ok(None) };
    if stored < status.description.first {
        report_gap(local, stored, Some(status.description.first - stored));
    }
    Ok(Some(stored.max(status.description.first)))
}

fn report_gap(local: &LocalSource, from_offset: Offset, messages: Option<u64>) {
    local.cx.report_gap(messages);
    tracing::warn!(
        stream = local.from.queue.name.as_str(),
        from_offset,
        "messages expired before the bridge read them; increase the stream's retention"
    );
}

/// The stream, and the offset that the bridge reads next; `None` for the beginning.
async fn position(
    client: &Client,
    from: &Consuming,
) -> Result<(StreamDescription, Option<Offset>), CommandError> {
    let name = &from.queue.name;
    let stored = client.ask_stream(name, StreamOp::QueryOffset(from.offset_name().into())).await?;
    match (client.ask_stream(name, StreamOp::Describe).await?, stored) {
        (Reply::Stream(stream), Reply::Number(last)) => {
            Ok((*stream, last.map(|last| last.saturating_add(1))))
        }
        _ => Err(CommandError::NotFound(format!("no stream '{name}'"))),
    }
}

fn lag(stream: &StreamDescription, stored: Option<Offset>) -> u64 {
    stream.next.saturating_sub(stored.unwrap_or(0).max(stream.first))
}

/// The messages from the stored offset on, whether the bridge wants them or not.
pub(crate) async fn backlog(client: &Client, from: &Consuming) -> Option<u64> {
    let (stream, stored) = position(client, from).await.ok()?;
    Some(lag(&stream, stored))
}

/// The message that the bridge reads next.
pub(super) async fn peek(
    client: &Client,
    from: &Consuming,
    encodings: Encodings,
    now_ms: u64,
) -> Option<Message> {
    let start = position(client, from).await.ok()?.1.map_or(from.start(), Start::Offset);
    let wanted = FilterValues::of(&from.arguments);
    let mut browser = client.browse_stream(&from.queue.name, start, PEEKED_MAX, None).await.ok()?;
    loop {
        let message = convert(browser.next_if_any().await.ok()??.delivery(), encodings, now_ms);
        if wanted.wants(&message) {
            return Some(message);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_counts_only_for_its_stream() {
        let mark = Mark { end: 9, stopped_at: vec![3, 5, 8] };
        let note = mark.encode(QueueId(7));
        assert_eq!(Mark::decode(&note, QueueId(8)), None);
        assert_eq!(Mark::decode(&note, QueueId(7)), Some(mark));
    }
}
