//! A super stream of this broker, as a source and as a destination.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use isthmus_aws_mapping::sequence;
use isthmus_broker::{Client, Consume, Consumer, Message as Delivered, Unrestricted, User};
use isthmus_contract::Command;
use isthmus_model::shards::{Shard, shard_id};
use isthmus_model::stream::{
    Offset, STAYS_AT_END, Start, StreamCommand, StreamDescription, StreamOp, offset_of,
};
use isthmus_model::timeline::StreamHistory;
use isthmus_model::{Action, CommandError, Outcome, Reply, Resource, Settlement, Table, Value};
use isthmus_outbound::aws::kpl::{self, UserRecord};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::source::convert;
use crate::context::{Context, check_access};
use crate::definition::{Input, Place, SuperStream};
use crate::end::{Failure, Source, Work};
use crate::message::{KEY_CHARS_MAX, Message, Receipt, ShardRecord, hash};
use crate::sharded::checkpoint::Checkpoint;
use crate::sharded::{
    self, Cursor, Feed, Fetched, Listed, Listing, Position, ShardReader, Tracker,
};
use crate::stored::Key;
use crate::supervisor::Shared;

/// Shards that are described in one turn.
const SLICE: usize = 256;

/// Messages that all shards together may read ahead, and the bounds for one shard.
const READ_AHEAD: usize = 4_096;
const CHUNK_MIN: usize = 4;
const CHUNK_MAX: usize = 256;

/// How often the shards are listed, and an idle reader looks whether its shard has ended.
const INTERVAL: Duration = Duration::from_secs(1);

/// Each shard and the contents of its stream, by the shard's id.
type Streams = BTreeMap<Arc<str>, (Shard, StreamDescription)>;

struct SuperStreamFeed {
    cx: Arc<Context>,
    user: Arc<dyn User>,
    vhost: String,
    name: String,
    deaggregates: bool,
    client: Client,
    /// As of the last listing.
    streams: Mutex<Streams>,
}

pub(crate) async fn open(
    cx: &Arc<Context>,
    place: &Place,
    from: &SuperStream,
) -> Result<Box<dyn Source>, Failure> {
    let feed = SuperStreamFeed {
        cx: Arc::clone(cx),
        user: cx.user(place)?,
        vhost: place.vhost.clone(),
        name: from.name.clone(),
        deaggregates: from.deaggregates,
        client: cx.client(place).await?,
        streams: Mutex::default(),
    };
    sharded::open(cx, Arc::new(feed)).await
}

/// The messages after the checkpoint of the bridge `key`, if its source is a super stream.
pub(crate) async fn backlog(shared: &Shared, key: &Key, input: &Input) -> Option<u64> {
    let Input::SuperStream(place, from) = input else { return None };
    let client = shared.broker.client(place.vhost.as_str().into(), Box::new(Unrestricted)).await;
    let (listing, _) = list(&client.ok()?, &from.name).await.ok()?;
    let stored = Checkpoint::load(shared, key, input, &listing, shared.env.now_ms());
    Tracker::new(stored, listing.shards).backlog()
}

/// Makes sure that the super stream `name` routes by partition keys. One that was created through
/// RabbitMQ's protocols does so only once its shards are stored.
pub(super) async fn prepare(cx: &Context, client: &Client, name: &str) -> Result<(), CommandError> {
    let routes = client.shards(name).await?;
    if routes.map.version == 0 && !cx.is_test {
        client.ask_stream(name, StreamOp::SetShards(Box::new(routes.map.clone()))).await?;
    }
    Ok(())
}

/// The id of its stream tells a shard from that of an earlier super stream.
fn id_of(shard: &Shard) -> Arc<str> {
    format!("{}@{}", shard.stream, shard.id.0).into()
}

async fn list(client: &Client, name: &str) -> Result<(Listing, Streams), CommandError> {
    let routes = client.shards(name).await?;
    let (mut shards, mut streams) = (Vec::new(), Streams::new());
    for slice in routes.map.shards.chunks(SLICE) {
        let names: Vec<_> = slice.iter().map(|shard| Arc::clone(&shard.stream)).collect();
        let describe = |stream: Arc<str>| {
            |token| Command::Stream(StreamCommand { token, stream, op: StreamOp::Describe })
        };
        let requests: Vec<_> = names.into_iter().map(describe).collect();
        for (shard, reply) in slice.iter().zip(client.ask_all(requests).await?) {
            let Reply::Stream(stream) = reply? else { continue };
            let parents = shard.parents.iter().filter_map(|number| routes.map.get(*number));
            let (id, parents) = (id_of(shard), parents.map(id_of).collect());
            let offsets = Some(stream.first..stream.next);
            streams.insert(Arc::clone(&id), (shard.clone(), *stream));
            shards.push(Listed { id, parents, offsets, end: None });
        }
    }
    Ok((Listing { generation: 0, shards, retention: None }, streams))
}

impl SuperStreamFeed {
    fn shard(&self, id: &str) -> Result<Shard, CommandError> {
        let shard = self.streams.lock().get(id).map(|(shard, _)| shard.clone());
        shard.ok_or_else(|| CommandError::NotFound("it was deleted".to_owned()))
    }
}

impl Feed for SuperStreamFeed {
    fn list(&self) -> Work<'_, Listing> {
        Box::pin(async {
            let (listing, streams) = list(&self.client, &self.name).await?;
            // The broker checks a consumer only when it attaches, and a bridge stays for ever.
            let needed: Vec<_> =
                streams.values().map(|(s, _)| (Action::Read, Resource::Queue(&s.stream))).collect();
            check_access(&*self.user, &self.vhost, &needed).await?;
            *self.streams.lock() = streams;
            Ok(listing)
        })
    }

    fn list_interval(&self) -> Duration {
        INTERVAL
    }

    fn seek<'a>(&'a self, shard: &'a str, ms: u64) -> Work<'a, Option<Offset>> {
        Box::pin(async move {
            let (name, start) = (self.shard(shard)?.stream, Start::Time(ms.cast_signed()));
            let found = self.client.browse_stream(&name, start, 1, None).await?.next_if_any().await;
            let found = found.map_err(|end| Failure::temporary(end.to_string()))?;
            Ok(found.map(|message| offset_of(message.delivery().first)))
        })
    }

    fn reader(self: Arc<Self>, shard: Arc<str>, from: Cursor) -> Box<dyn ShardReader> {
        let chunk = (READ_AHEAD / self.streams.lock().len().max(1)).clamp(CHUNK_MIN, CHUNK_MAX);
        let (next, since_ms, settled_part) = match from {
            Cursor::Oldest => (0, None, None),
            Cursor::Since(ms) => (0, Some(ms), None),
            Cursor::After(position) => (position.next_offset(), None, position.part),
        };
        Box::new(Reader {
            feed: self,
            shard,
            chunk,
            next,
            settled_part,
            since_ms,
            consumer: None,
            delivered: VecDeque::new(),
            parts: VecDeque::new(),
            taken: Vec::new(),
            is_idle: false,
            numbering: None,
        })
    }
}

struct Reader {
    feed: Arc<SuperStreamFeed>,
    shard: Arc<str>,
    /// Messages of one read, at most.
    chunk: usize,
    next: Offset,
    /// How far an earlier run has settled the aggregate at `next`.
    settled_part: Option<usize>,
    /// The time at which it starts, until the first message.
    since_ms: Option<u64>,
    consumer: Option<Consumer>,
    /// Received, and not completely returned yet. An aggregate can take many reads.
    delivered: VecDeque<Delivered>,
    /// The remaining records of the first of these, with their indexes.
    parts: VecDeque<(usize, UserRecord)>,
    /// The messages of the last read. Settling them returns their credit.
    taken: Vec<Settlement>,
    /// Whether it has reported that there is no backlog.
    is_idle: bool,
    /// Only for Kinesis events: the shard's number, and a history that covers `delivered`.
    numbering: Option<(u32, StreamHistory)>,
}

impl Reader {
    async fn attach(&self) -> Result<Consumer, CommandError> {
        let name = self.feed.shard(&self.shard)?.stream;
        let start = self.since_ms.map(|ms| Start::Time(ms.cast_signed()));
        let stays = (STAYS_AT_END.to_owned(), Value::Bool(true));
        let how = Consume {
            credit: 2 * self.chunk as u32,
            // Replaces the consumer timeout: waiting for the destination is no failure.
            lease: Some(Duration::MAX),
            tag: format!("bridge.{}", self.feed.cx.name).into(),
            arguments: Table(vec![start.unwrap_or(Start::Offset(self.next)).to_argument(), stays]),
            ..Consume::default()
        };
        self.feed.client.consume(&name, how).await
    }

    /// Whether a stream has no message that this has yet to read.
    fn has_read(&self, stream: &StreamDescription) -> bool {
        let is_older = |since_ms| stream.times_ms.is_none_or(|(_, newest_ms)| newest_ms < since_ms);
        self.next.max(stream.first) >= stream.next || self.since_ms.is_some_and(is_older)
    }

    /// Skips and reports the unread messages before `offset`, which retention has removed.
    fn skip_to(&mut self, offset: Offset) {
        if self.since_ms.is_none() && offset > self.next {
            let (stream, messages) = (&*self.shard, offset - self.next);
            (self.next, self.settled_part) = (offset, None);
            self.feed.cx.report_gap(Some(messages));
            tracing::warn!(
                stream,
                messages,
                "messages expired before the bridge read them; increase the stream's retention"
            );
        }
    }

    /// The next message that was delivered, or the next record in it if it is an aggregate.
    fn take(&mut self) -> Option<(Position, Message)> {
        let delivered = self.delivered.pop_front()?;
        let (cx, delivery) = (&self.feed.cx, delivered.delivery());
        let mut message = convert(delivery, cx.shared.broker.encodings(), cx.env().now_ms());
        let offset = offset_of(delivery.first);
        if let Some((number, history)) = &self.numbering {
            let shard_id = shard_id(*number);
            let key = if message.routing_key.is_empty() { &shard_id } else { &message.routing_key };
            message.shard_record = Some(Box::new(ShardRecord {
                partition_key: key.chars().take(KEY_CHARS_MAX).collect(),
                shard_id,
                sequence_number: sequence::Position::of(*number, history, offset).to_string(),
                arrived_ms: delivery.appended_at.unwrap_or_default().as_millis(),
            }));
        }
        if self.parts.is_empty() {
            self.skip_to(offset);
            (self.next, self.since_ms, self.is_idle) = (offset + 1, None, false);
            let settled = self.settled_part.take().map_or(0, |part| part + 1);
            let parts = self.feed.deaggregates.then(|| kpl::deaggregate(&message.body)).flatten();
            self.parts = parts.into_iter().flatten().enumerate().skip(settled).collect();
        }
        let place = [delivery.salt.0, delivery.queue.0, delivery.first].map(u64::to_be_bytes);
        let (id, part) = match self.parts.pop_front() {
            None => (hash(&[place.as_flattened()]), None),
            Some((part, record)) => {
                message.routing_key = String::from_utf8_lossy(&record.partition_key).into_owned();
                message.replace_body(record.data);
                (hash(&[place.as_flattened(), &(part as u64).to_be_bytes()]), Some(part))
            }
        };
        message.receipt = Receipt { tag: 0, id: Some(id) };
        if self.parts.is_empty() {
            self.taken.push(delivered.settled(Outcome::Accept));
            return Some((Position::at_offset(offset), message));
        }
        self.delivered.push_front(delivered);
        Some((Position { part, ..Position::before_offset(offset) }, message))
    }

    async fn fetch(&mut self, consumer: &mut Consumer) -> Result<Fetched, Failure> {
        let chunk = self.chunk;
        loop {
            if !self.delivered.is_empty() {
                if self.feed.cx.definition.sends_kinesis_events() {
                    let Shard { number, stream, .. } = self.feed.shard(&self.shard)?;
                    self.numbering =
                        Some((number, self.feed.client.stream_history(&stream).await?));
                }
                let take = |_| {
                    let arrival = self.delivered.front()?.delivery().appended_at;
                    Some((self.take()?, arrival.unwrap_or_default().as_millis()))
                };
                let (records, arrivals) = (0..chunk).map_while(take).unzip();
                return Ok(Fetched { records, arrivals, ..Fetched::default() });
            }
            // The listing may be old, and must not make a shard with a backlog look idle.
            if let Some(delivered) = consumer.next_up_to(chunk).now_or_never() {
                self.delivered =
                    delivered.map_err(|end| Failure::temporary(end.to_string()))?.into();
                continue;
            }
            let stream = self.feed.streams.lock().get(&self.shard).map(|(_, stream)| *stream);
            let has_read = stream.is_some_and(|stream| self.has_read(&stream));
            if let Some(ended) = stream.filter(|stream| has_read && stream.end == Some(stream.next))
            {
                self.skip_to(ended.next);
                return Ok(Fetched { is_end: true, ..Fetched::default() });
            }
            if has_read && !std::mem::replace(&mut self.is_idle, true) {
                return Ok(Fetched { behind_ms: Some(0), ..Fetched::default() });
            }
            tokio::select! {
                biased;
                delivered = consumer.next_up_to(chunk) => {
                    let delivered = delivered.map_err(|end| Failure::temporary(end.to_string()))?;
                    self.delivered = delivered.into();
                }
                // In a sparse stream, the message that would reveal a gap may never come.
                () = sleep(INTERVAL) => self.skip_to(stream.map_or(0, |stream| stream.first)),
            }
        }
    }
}

impl ShardReader for Reader {
    fn read(&mut self) -> Work<'_, Fetched> {
        Box::pin(async {
            if !self.taken.is_empty() {
                drop(self.feed.client.settle(std::mem::take(&mut self.taken)));
            }
            let mut consumer = match self.consumer.take() {
                Some(consumer) => consumer,
                None => self.attach().await?,
            };
            let fetched = self.fetch(&mut consumer).await;
            self.consumer = Some(consumer);
            fetched
        })
    }
}
