//! Subscriptions that replay a stream: `$replay/START/STREAM`, optionally followed by a filter for
//! the messages' own topics.
//!
//! Each is a consumer of the stream. In a persistent session it is a named one, so the broker stores
//! how far the client has acknowledged. [`super::replay_delivery`] sends the messages.

use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_contract::jms::percent_decoded;
use isthmus_contract::{Attach, AttachMode, Command, Credit, Token};
use isthmus_model::stream::{CONSUMER_NAME, Start, StreamCommand, StreamOp};
use isthmus_model::{Candidate, ConsumerId, Note, SharedFilter, Table, Value};
use sha2::{Digest, Sha256};

use super::MqttSession;
use super::lanes::WINDOW;
use super::notes::{self, Options};
use crate::codec::topic::{Filter, has_wildcard};
use crate::convert::topic::{is_topic_name, swapped_text};

const PREFIX: &str = "$replay/";

/// Set in the consumer ids of replays, which keeps them apart from those of lanes and groups.
const CONSUMER_BIT: u64 = 1 << 48;

/// Whether a topic filter asks for a replay.
pub(super) fn is_replay(filter: &str) -> bool {
    filter.starts_with(PREFIX)
}

/// Whether a consumer is, or was, that of a replay.
pub(super) fn is_replay_consumer(consumer: ConsumerId) -> bool {
    consumer.0 & CONSUMER_BIT != 0
}

/// What the topic filter of a replay asks for.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Source {
    start: Start,
    pub(super) stream: Arc<str>,
    /// The first three levels of the filter, as a routing key.
    pub(super) key: Box<str>,
    /// The further levels, if there are any.
    pub(super) topics: Option<Box<str>>,
}

impl Source {
    /// `None` if a valid topic filter is not that of a replay.
    pub(super) fn parse(filter: &str) -> Option<Source> {
        let mut levels = filter.strip_prefix(PREFIX)?.splitn(3, '/');
        let (start, stream) = (levels.next()?, levels.next()?);
        if stream.is_empty() || has_wildcard(stream) {
            return None;
        }
        Some(Source {
            start: Start::parse(&percent_decoded(start))?,
            stream: percent_decoded(stream).into(),
            key: swapped_text(&format!("{PREFIX}{start}/{stream}")).into(),
            topics: levels.next().map(Box::from),
        })
    }
}

/// Selects the messages whose own topic matches a filter.
#[derive(Debug)]
struct TopicMatch(Arc<str>);

impl isthmus_model::Filter for TopicMatch {
    fn wants(&self, candidate: &Candidate<'_>) -> bool {
        let moved = candidate.annotations.and_then(|a| a.routing_key.as_deref());
        let key = moved.unwrap_or_else(|| candidate.batch.routing_key(candidate.record));
        is_topic_name(key) && Filter { group: None, filter: &self.0 }.matches(&swapped_text(key))
    }

    fn text(&self) -> Option<Arc<str>> {
        Some(Arc::clone(&self.0))
    }
}

/// One subscription to a stream.
#[derive(Debug)]
pub(super) struct Replay {
    pub(super) filter: Arc<str>,
    pub(super) source: Source,
    pub(super) options: Options,
    /// Whether the session has had it before, so that it continues instead of starting.
    pub(super) is_established: bool,
    /// False until the stream is found, and while it is missing or the user may not read it.
    is_attached: bool,
}

impl Replay {
    /// The name of its stored offset. With the longest client id it has 247 of 256 bytes.
    fn offset_name(&self, client: &str) -> String {
        let hash = hex::encode(Sha256::digest(&*self.filter));
        format!("mqtt:{client}:{}", &hash[..16])
    }

    /// The note that has its stored offset deleted with the session, or the removal of that note.
    pub(super) fn offset_note(&self, client: &str, is_there: bool) -> Note {
        notes::stored_offset(&self.offset_name(client), is_there.then_some(&self.source.stream))
    }

    fn command(&self, client: &str, op: fn(Arc<str>) -> StreamOp) -> StreamCommand {
        let (stream, op) = (Arc::clone(&self.source.stream), op(self.offset_name(client).into()));
        StreamCommand { token: Token::SILENT, stream, op }
    }
}

fn delete_offset(name: Arc<str>) -> StreamOp {
    StreamOp::ResetOffset(name, None)
}

/// The client's replays. It takes one pointer for the many clients without any.
#[derive(Debug, Default)]
pub(super) struct Replays(Option<Box<All>>);

#[derive(Debug, Default)]
struct All {
    by_filter: BTreeMap<Arc<str>, ConsumerId>,
    by_consumer: BTreeMap<ConsumerId, Replay>,
    last_number: u64,
    /// Bytes of the filters.
    bytes: usize,
}

impl Replays {
    pub(super) fn len(&self) -> usize {
        self.0.as_ref().map_or(0, |all| all.by_filter.len())
    }

    /// Bytes of their filters.
    pub(super) fn bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |all| all.bytes)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, Options)> {
        let all = self.0.iter().flat_map(|all| all.by_consumer.values());
        all.map(|replay| (&*replay.filter, replay.options))
    }

    pub(super) fn consumer_of(&self, filter: &str) -> Option<ConsumerId> {
        self.0.as_ref()?.by_filter.get(filter).copied()
    }

    pub(super) fn get(&self, consumer: ConsumerId) -> Option<&Replay> {
        self.0.as_ref()?.by_consumer.get(&consumer)
    }

    pub(super) fn get_mut(&mut self, consumer: ConsumerId) -> Option<&mut Replay> {
        self.0.as_mut()?.by_consumer.get_mut(&consumer)
    }

    /// Adds a replay unless it exists; `None` if the filter is not that of a replay.
    pub(super) fn add(
        &mut self,
        filter: &str,
        options: Options,
        is_established: bool,
    ) -> Option<ConsumerId> {
        if let Some(consumer) = self.consumer_of(filter) {
            return Some(consumer);
        }
        let (source, filter) = (Source::parse(filter)?, Arc::<str>::from(filter));
        let all = self.0.get_or_insert_default();
        all.last_number += 1;
        all.bytes += filter.len();
        let consumer = ConsumerId(CONSUMER_BIT | all.last_number);
        all.by_filter.insert(Arc::clone(&filter), consumer);
        let replay = Replay { filter, source, options, is_established, is_attached: false };
        all.by_consumer.insert(consumer, replay);
        Some(consumer)
    }

    pub(super) fn remove(&mut self, consumer: ConsumerId) -> Option<Replay> {
        let all = self.0.as_mut()?;
        let replay = all.by_consumer.remove(&consumer)?;
        all.by_filter.remove(&replay.filter);
        all.bytes -= replay.filter.len();
        Some(replay)
    }

    /// The broker has refused to attach it, or has cancelled it.
    pub(super) fn suspend(&mut self, consumer: ConsumerId) {
        if let Some(replay) = self.get_mut(consumer) {
            replay.is_attached = false;
        }
    }
}

impl MqttSession {
    pub(super) fn is_established(&self, consumer: ConsumerId) -> bool {
        self.subscriptions.replays.get(consumer).is_some_and(|replay| replay.is_established)
    }

    /// The command that must succeed before a replay is attached. It fails unless there is a stream
    /// of that name which the user may read: from a queue, the replay would remove the messages.
    pub(super) fn check_replay(&self, consumer: ConsumerId) -> Option<StreamCommand> {
        let replay = self.subscriptions.replays.get(consumer)?;
        // An offset is left behind if the user had lost the permission to delete it.
        let starts = self.client.lasts && !replay.is_established && !replay.is_attached;
        let op = if starts { delete_offset } else { StreamOp::QueryOffset };
        Some(replay.command(&self.client.id, op))
    }

    /// How a replay consumes; `None` if it does already, or has ended.
    pub(super) fn attach_replay(&mut self, consumer: ConsumerId) -> Option<Attach> {
        self.open_window();
        // The other half of the window stays free for other subscriptions.
        let limit = Some(self.inflight_max().div_ceil(2));
        let replay = self.subscriptions.replays.get_mut(consumer)?;
        if std::mem::replace(&mut replay.is_attached, true) {
            return None;
        }
        let Source { start, stream, topics, .. } = &replay.source;
        let mut arguments = vec![start.to_argument()];
        if self.client.lasts {
            let name = Value::String(replay.offset_name(&self.client.id));
            arguments.push((CONSUMER_NAME.to_owned(), name));
        }
        let topics = topics.as_deref().filter(|topics| *topics != "#");
        Some(Attach {
            token: Token::SILENT,
            consumer,
            queue: Arc::clone(stream),
            mode: AttachMode::Consume,
            credit: Credit::Window { limit, shared: Some(WINDOW) },
            lease_ms: None,
            exclusive: false,
            look: false,
            no_local: false,
            filter: topics.map(|topics| SharedFilter(Arc::new(TopicMatch(topics.into())))),
            arguments: Table(arguments),
            tag: Arc::clone(&replay.filter),
        })
    }

    /// Ends a replay, and deletes its stored offset.
    pub(super) fn end_replay(&mut self, consumer: ConsumerId) {
        let Some(replay) = self.subscriptions.replays.remove(consumer) else { return };
        self.commands.push_back(Command::Detach { token: Token::SILENT, consumer });
        if self.client.lasts {
            let delete = replay.command(&self.client.id, delete_offset);
            self.commands.push_back(Command::Stream(delete));
            let note = replay.offset_note(&self.client.id, false);
            self.gathered.get_or_insert_default().notes.push(note);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_name_a_start_a_stream_and_topics() {
        let source = Source::parse("$replay/42/a.b%2Fc%23/x/+").expect("a replay");
        assert_eq!((source.start, &*source.stream), (Start::Offset(42), "a.b/c#"));
        assert_eq!(&*source.key, "$replay.42.a/b%2Fc%23");
        assert_eq!(source.topics.as_deref(), Some("x/+"));
        assert_eq!(Source::parse("$replay/first/s").map(|source| source.topics), Some(None));
        for wrong in ["#", "first", "first/", "first/#", "first/+/a", "+/s", "now/s"] {
            assert_eq!(Source::parse(&format!("{PREFIX}{wrong}")), None, "{wrong}");
        }
    }
}
