//! Polls the shards of a Kinesis stream, within AWS's limits for each shard.

use std::collections::{BTreeSet, VecDeque};
use std::iter::Peekable;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use isthmus_model::{Properties, Table, Value};
use parking_lot::Mutex;
use serde_json::json;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until};

use super::shapes::{IteratorResponse, RecordsResponse, ShardsResponse, UserRecord, millis};
use crate::aws::client::Client;
use crate::aws::errors::Error;
use crate::backoff::Backoff;
use crate::context::Context;
use crate::definition::{Polling, Service};
use crate::end::{Failure, Source, Work};
use crate::message::{Message, Receipt, ShardRecord, hash};
use crate::meter::{Part, State};
use crate::sharded::{
    self, Cursor, Feed, Fetched, Listed, Listing, Position, Retention, ShardReader,
};

/// The header that keeps the partition key where the routing key is replaced.
const PARTITION_KEY: &str = "x-kinesis-partition-key";

/// A shard allows five requests and 2 MiB per second.
const REQUEST_PAUSE: Duration = Duration::from_millis(200);
const BYTES_PER_S: f64 = 2.0 * 1024.0 * 1024.0;

/// Records of one response. With five requests per second, that is ten times what a shard accepts.
const RECORDS_MAX: usize = 2_000;

/// Requests that are under way. Each response may have 10 MiB.
const REQUESTS_MAX: usize = 16;

/// What all shards together aim to hold. A response is cut off at twice its shard's share.
const HELD_BYTES: usize = 96 << 20;

/// About what a record takes beside its data, once it is a message.
const RECORD_BYTES: usize = 1 << 10;

/// Messages that are made of a response at a time. An aggregate can have a great many.
const CHUNK: usize = 500;

/// For a re-created stream, or a new retention period: the end of a shard asks for a listing itself.
const LIST_INTERVAL: Duration = Duration::from_secs(60);

/// Far more than a stream has, so that a faulty server cannot make the list endless.
const SHARDS_MAX: usize = 200_000;
const PAGES_MAX: usize = 2_000;

struct KinesisFeed {
    client: Arc<Client>,
    how: Polling,
    /// That of the first listing; 0 before it.
    generation: AtomicU64,
    requests: Semaphore,
    /// Each reader has a reference.
    readers: Arc<()>,
    /// The shards whose last request has failed.
    failing: Mutex<BTreeSet<Arc<str>>>,
}

pub(crate) async fn open(
    cx: &Arc<Context>,
    service: &Service,
    how: &Polling,
) -> Result<Box<dyn Source>, Failure> {
    let feed = Arc::new(KinesisFeed {
        client: Client::new(cx, service)?,
        how: *how,
        generation: AtomicU64::new(0),
        requests: Semaphore::new(REQUESTS_MAX),
        readers: Arc::default(),
        failing: Mutex::default(),
    });
    if cx.is_test {
        feed.check_permissions().await.map_err(|error| error.failure)?;
    }
    sharded::open(cx, feed).await
}

impl KinesisFeed {
    async fn shards(&self) -> Result<Vec<Listed>, Error> {
        let (mut shards, mut request) = (Vec::new(), self.client.stream());
        for _ in 0..PAGES_MAX {
            let page: ShardsResponse =
                self.client.kinesis("ListShards", request.to_string()).await?;
            shards.extend(page.shards.into_iter().map(|shard| {
                let parents =
                    shard.parent_shard_id.into_iter().chain(shard.adjacent_parent_shard_id);
                let parents = parents.map(Arc::from).collect();
                let end = shard.sequence_number_range.and_then(|all| all.ending_sequence_number);
                Listed { id: shard.shard_id.into(), parents, offsets: None, end }
            }));
            match page.next_token {
                None => return Ok(shards),
                Some(_) if shards.len() > SHARDS_MAX => break,
                // A token must come without the name.
                Some(token) => {
                    let arn = &self.client.service.resource;
                    request = json!({ "StreamARN": arn, "NextToken": token });
                }
            }
        }
        Err(Error::new("the stream has too many shards", "", true))
    }

    async fn iterator(&self, shard: &str, from: &Cursor) -> Result<Option<String>, Error> {
        let mut request = self.client.stream();
        request["ShardId"] = shard.into();
        let kind = match from {
            Cursor::Oldest => "TRIM_HORIZON",
            Cursor::Since(ms) => {
                request["Timestamp"] = (*ms as f64 / 1000.0).into();
                "AT_TIMESTAMP"
            }
            Cursor::After(Position { sequence, part }) => {
                request["StartingSequenceNumber"] = sequence.as_str().into();
                if part.is_some() { "AT_SEQUENCE_NUMBER" } else { "AFTER_SEQUENCE_NUMBER" }
            }
        };
        request["ShardIteratorType"] = kind.into();
        let response: IteratorResponse =
            self.client.kinesis("GetShardIterator", request.to_string()).await?;
        Ok(response.shard_iterator)
    }

    async fn records(&self, iterator: &str, max: usize) -> Result<RecordsResponse, Error> {
        let arn = &self.client.service.resource;
        let request = json!({ "StreamARN": arn, "ShardIterator": iterator, "Limit": max });
        self.client.kinesis("GetRecords", request.to_string()).await
    }

    /// Reads one record, which changes nothing.
    async fn check_permissions(&self) -> Result<(), Error> {
        if let Some(shard) = self.shards().await?.pop()
            && let Some(iterator) = self.iterator(&shard.id, &Cursor::Oldest).await?
        {
            self.records(&iterator, 1).await?;
        }
        Ok(())
    }
}

impl Feed for KinesisFeed {
    fn list(&self) -> Work<'_, Listing> {
        Box::pin(async {
            let summary = self.client.describe_stream().await.map_err(|error| error.failure)?;
            let shards = self.shards().await.map_err(|error| error.failure)?;
            let generation = millis(summary.stream_creation_timestamp);
            let order = Ordering::Relaxed;
            self.generation.compare_exchange(0, generation, order, order).ok();
            let retention =
                summary.retention_period_hours.filter(|hours| *hours > 0).map(|hours| Retention {
                    created_ms: generation,
                    period_ms: hours.saturating_mul(3_600_000),
                });
            Ok(Listing { generation, shards, retention })
        })
    }

    fn list_interval(&self) -> Duration {
        LIST_INTERVAL
    }

    fn reader(self: Arc<Self>, shard: Arc<str>, cursor: Cursor) -> Box<dyn ShardReader> {
        Box::new(Reader {
            readers: Arc::clone(&self.readers),
            record_bytes: RECORD_BYTES,
            feed: self,
            shard,
            cursor,
            iterator: None,
            response: None,
            poll_at: Instant::now(),
            backoff: Backoff::default(),
        })
    }
}

/// A response that is being handed over.
struct Response {
    records: Peekable<Box<dyn Iterator<Item = UserRecord> + Send + Sync>>,
    behind_ms: Option<u64>,
    /// The arrival time that it reaches, if its records do not tell; otherwise 0.
    reached_ms: u64,
    is_end: bool,
}

struct Reader {
    feed: Arc<KinesisFeed>,
    readers: Arc<()>,
    /// The average size of the last response's records.
    record_bytes: usize,
    shard: Arc<str>,
    /// Where a new iterator would begin.
    cursor: Cursor,
    iterator: Option<String>,
    response: Option<Response>,
    poll_at: Instant,
    backoff: Backoff,
}

/// How many of the first records, whose data has these sizes, it takes to fill `room`.
fn fitting(sizes: impl Iterator<Item = usize>, room: usize) -> usize {
    let mut used = 0;
    let fits = |size: &usize| {
        let has_room = used <= room;
        used += size + RECORD_BYTES;
        has_room
    };
    sizes.take_while(fits).count()
}

impl Reader {
    /// How many bytes of records it may hold. Every shard has a share, because a merge by arrival
    /// needs the next records of all.
    fn share(&self) -> usize {
        HELD_BYTES / (Arc::strong_count(&self.readers) - 1)
    }

    async fn request(&mut self, limit: usize) -> Result<RecordsResponse, Error> {
        let feed = Arc::clone(&self.feed);
        let _permit = feed.requests.acquire().await;
        if self.iterator.is_none() {
            self.iterator = self.feed.iterator(&self.shard, &self.cursor).await?;
        }
        match &self.iterator {
            Some(iterator) => self.feed.records(iterator, limit).await,
            None => Ok(RecordsResponse {
                records: Vec::new(),
                next_shard_iterator: None,
                millis_behind_latest: None,
            }),
        }
    }

    /// Repeats the request until it succeeds, or somebody must act.
    async fn poll(&mut self) -> Result<Response, Failure> {
        loop {
            sleep_until(self.poll_at).await;
            let limit = (self.share() / self.record_bytes).clamp(1, RECORDS_MAX);
            let had_iterator = self.iterator.is_some();
            let error = match self.request(limit).await {
                Ok(response) => return Ok(self.accept(response, limit)),
                Err(error) => error,
            };
            if had_iterator && error.code == "ExpiredIteratorException" {
                self.iterator = None;
                continue;
            }
            let is_resuming = self.iterator.is_none() && matches!(self.cursor, Cursor::After(_));
            if is_resuming && error.code == "InvalidArgumentException" {
                let advice = "the checkpoint was refused; change src-start to reset it";
                return Err(error.failure.at(advice));
            }
            // A new source reads its secrets again, and finds out what became of the stream.
            if error.failure.state == State::Refused {
                return Err(error.failure);
            }
            let cx = &self.feed.client.cx;
            let pause = self.backoff.pause(cx.env(), &error.failure, Some(2 * REQUEST_PAUSE));
            self.poll_at = Instant::now() + pause;
            self.feed.failing.lock().insert(Arc::clone(&self.shard));
            cx.meter.fail(Part::Source, &error.failure.at(&self.shard), pause);
        }
    }

    fn accept(&mut self, response: RecordsResponse, limit: usize) -> Response {
        let RecordsResponse { mut records, next_shard_iterator, millis_behind_latest } = response;
        let mut failing = self.feed.failing.lock();
        if failing.remove(&self.shard) && failing.is_empty() {
            self.feed.client.cx.meter.recover(Part::Source);
        }
        let bytes: usize = records.iter().map(|record| record.data.len()).sum();
        self.record_bytes = RECORD_BYTES + bytes / records.len().max(1);
        let kept = fitting(records.iter().map(|record| record.data.len()), 2 * self.share());
        let is_cut = kept < records.len();
        let is_full = is_cut || records.len() >= limit;
        records.truncate(kept);
        let behind_ms = millis_behind_latest.map(|ms| (ms as u64).max(is_full.into()));
        let pause = if behind_ms == Some(0) { self.feed.how.interval } else { REQUEST_PAUSE };
        let pause = pause.max(Duration::from_secs_f64(bytes as f64 / BYTES_PER_S));
        (self.poll_at, self.backoff.failures) = (Instant::now() + pause, 0);
        let is_end = next_shard_iterator.is_none() && !is_cut;
        // A new iterator begins after the last record that is kept.
        self.iterator = next_shard_iterator.filter(|_| !is_cut);
        let lag_ms = behind_ms.unwrap_or(0);
        let is_known = self.iterator.is_some() && (records.is_empty() || behind_ms == Some(0));
        let now_ms = self.feed.client.cx.env().now_ms();
        let reached_ms = if is_known { now_ms.saturating_sub(lag_ms) } else { 0 };
        // The checkpoint may lie within the first aggregate.
        let resumed = match &self.cursor {
            Cursor::After(position) if position.part.is_some() => Some(position.clone()),
            _ => None,
        };
        if let Some(last) = records.last() {
            let sequence = last.sequence_number.clone();
            self.cursor = Cursor::After(Position { sequence, part: None });
        }
        let is_settled = move |UserRecord { position, .. }: &UserRecord| {
            resumed.as_ref().is_some_and(|last| {
                position.sequence == last.sequence
                    && position.part.is_some()
                    && position.part <= last.part
            })
        };
        let deaggregates = self.feed.how.deaggregates;
        let records = records.into_iter().flat_map(move |record| record.unpack(deaggregates));
        let records: Box<dyn Iterator<Item = _> + Send + Sync> =
            Box::new(records.skip_while(is_settled));
        Response { records: records.peekable(), behind_ms, reached_ms, is_end }
    }

    fn message(&self, record: UserRecord) -> (Position, Message) {
        let UserRecord { position, partition_key, data, arrived_ms } = record;
        let Client { cx, service, .. } = &*self.feed.client;
        let part = position.part.map(|part| format!(":{part}")).unwrap_or_default();
        let name = format!("{}:{}{part}", self.shard, position.sequence);
        let generation = self.feed.generation.load(Ordering::Relaxed).to_be_bytes();
        let id = hash(&[service.resource.as_bytes(), &generation, name.as_bytes()]);
        // Records without a key keep the order of their shard.
        let key = partition_key.map_or_else(
            || self.shard.to_string(),
            |key| String::from_utf8_lossy(&key).into_owned(),
        );
        let shard_record = cx.definition.sends_kinesis_events().then(|| ShardRecord {
            shard_id: self.shard.to_string(),
            sequence_number: position.sequence.clone(),
            partition_key: key.clone(),
            arrived_ms: arrived_ms.unwrap_or_else(|| cx.env().now_ms()),
        });
        let mut message = Message {
            shard_record: shard_record.map(Box::new),
            property_bytes: name.len() + PARTITION_KEY.len() + key.len(),
            properties: Properties {
                message_id: Some(Value::String(name)),
                durable: true,
                timestamp_ms: arrived_ms.map(u64::cast_signed),
                headers: Table(vec![(PARTITION_KEY.to_owned(), Value::String(key.clone()))]),
                ..Properties::default()
            },
            routing_key: key,
            waited_ms: arrived_ms.map_or(0, |ms| cx.env().now_ms().saturating_sub(ms)),
            ..Message::new(Receipt { tag: 0, id: Some(id) }, data)
        };
        message.check_size(cx.shared.message_bytes_max);
        (position, message)
    }
}

impl ShardReader for Reader {
    fn read(&mut self) -> Work<'_, Fetched> {
        Box::pin(async {
            // An exhausted response is dropped only now, when its last messages were taken.
            self.response.take_if(|response| response.records.peek().is_none());
            let mut response = match self.response.take() {
                Some(response) => response,
                None => self.poll().await?,
            };
            let most = (self.share() / RECORD_BYTES).clamp(1, CHUNK);
            let chunk: Vec<_> = response.records.by_ref().take(most).collect();
            let arrivals = Vec::from_iter(chunk.iter().map(|one| one.arrived_ms.unwrap_or(0)));
            let [first_ms, last_ms] =
                [arrivals.first(), arrivals.last()].map(|ms| *ms.unwrap_or(&0));
            let records: VecDeque<_> =
                chunk.into_iter().map(|record| self.message(record)).collect();
            let is_last = response.records.peek().is_none();
            let read_ms =
                first_ms..if is_last { last_ms.max(response.reached_ms) } else { last_ms };
            let behind_ms = response.behind_ms.filter(|ms| is_last || *ms > 0);
            let fetched = Fetched {
                records,
                arrivals,
                behind_ms,
                read_ms,
                is_end: is_last && response.is_end,
            };
            self.response = Some(response);
            Ok(fetched)
        })
    }
}
