//! The error queue of a delivery stream. It consists of up to two hidden streams, which exist only
//! while they have records.
//!
//! Error records are appended to the open stream. A redrive seals that with a named offset, and the
//! worker delivers it like a shard. Records that fail again open the other stream. Only the worker
//! creates streams and moves their positions.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use isthmus_broker::Client;
use isthmus_firehose::{ErrorQueue, QueuedRecord, Record};
use isthmus_model::internal::firehose_errors;
use isthmus_model::shards::Shard;
use isthmus_model::stream::{Offset, StreamOp};
use isthmus_model::{
    BatchBuilder, Command, CommandError, EncodingId, QueueDef, QueueId, SettingKey, TopologyChange,
};

use super::backlog::{ShardState, set_offsets};
use super::plan::{self, Range};
use crate::common::error::Error;
use crate::common::shared::Shared;
use crate::firehose::catalog::DeliveryStream;
use crate::firehose::definition::offset_name;
use crate::firehose::{invalid, put, service_client};

/// The named offset that marks a stream as sealed.
const SEAL: &str = "redrive";

/// Set in the shard numbers of redrives, so that they differ from those of the source.
const REDRIVE_SHARD: u32 = 1 << 31;

/// How much is read at a time, outside the memory budget of deliveries.
const READ_BYTES_MAX: u64 = 1 << 20;

pub(super) const FULL: &str = "the error queue is full; redrive or purge it, or raise \
                               aws.firehose.error_queue_bytes";

/// An error queue at one moment.
#[derive(Clone, Default)]
pub(in crate::firehose) struct ErrorStreams {
    pub(in crate::firehose) sealed: Option<ShardState>,
    pub(in crate::firehose) open: Option<ShardState>,
}

impl ErrorStreams {
    pub(in crate::firehose) async fn of(
        shared: &Shared,
        key: &SettingKey,
    ) -> Result<ErrorStreams, CommandError> {
        let key = key.clone();
        let found = shared.broker.inspect(move |leader| {
            let mut streams = ErrorStreams::default();
            for stream in firehose_errors(&key.name) {
                let queue = leader.dispatcher().topology().queue(&key.vhost, &stream);
                let Ok(id) = queue.map(|queue| queue.id) else { continue };
                let number = REDRIVE_SHARD | id.0 as u32;
                let shard = Shard { stream, id, ..Shard::new("", number, 0..=u128::MAX, 0) };
                let state = ShardState::of(leader, &shard, &offset_name(&key.name));
                let state = state.map(ShardState::with_offset);
                match ShardState::of(leader, &shard, SEAL).and_then(|it| it.stored) {
                    Some(_) => streams.sealed = state,
                    None => streams.open = state,
                }
            }
            streams
        });
        found.await.ok_or(CommandError::NotLeader)
    }

    /// The older one first.
    pub(in crate::firehose) fn all(&self) -> impl Iterator<Item = &ShardState> {
        self.sealed.iter().chain(&self.open)
    }

    pub(in crate::firehose) fn records(&self) -> u64 {
        self.all().map(ShardState::lag).sum()
    }

    pub(in crate::firehose) fn bytes(&self) -> u64 {
        self.all().map(ShardState::bytes_kept).sum()
    }

    /// Starts a redrive of the open stream.
    pub(in crate::firehose) async fn seal(&self, client: &Client) -> Result<(), CommandError> {
        let open = self.open.iter().map(|open| (Arc::clone(&open.stream), Some(0))).collect();
        set_offsets(client, &SEAL.into(), open).await
    }

    pub(in crate::firehose) async fn delete(&self, client: &Client) -> Result<(), CommandError> {
        for stream in self.all() {
            delete(client, stream).await?;
        }
        Ok(())
    }

    /// The ids of the records after `known`, which has offsets by stream.
    pub(super) async fn ids_after(
        &self,
        client: &Client,
        known: &BTreeMap<QueueId, Offset>,
    ) -> Result<HashSet<u128>, CommandError> {
        let mut ids = HashSet::new();
        for stream in self.all() {
            let mut first = known.get(&stream.id).copied().unwrap_or(stream.position());
            loop {
                let records = read(client, stream, first, u64::MAX).await?;
                let Some(last) = records.last() else { break };
                first = last.offset + 1;
                ids.extend(records.iter().filter_map(|record| QueuedRecord::id_of(&record.data)));
            }
        }
        Ok(ids)
    }
}

pub(in crate::firehose) async fn delete(
    client: &Client,
    stream: &ShardState,
) -> Result<(), CommandError> {
    let name = Arc::clone(&stream.stream);
    let change = TopologyChange::DeleteQueue { name, if_unused: false, if_empty: false };
    client.ask(|token| Command::Topology { token, change }).await.map(drop)
}

/// Reads up to `count` encoded records from `first` on; fewer if they are large, and none at the end.
pub(in crate::firehose) async fn read(
    client: &Client,
    stream: &ShardState,
    first: Offset,
    count: u64,
) -> Result<Vec<Record>, CommandError> {
    let end = stream.next.min(first.saturating_add(count));
    if first >= end {
        return Ok(Vec::new());
    }
    let (wanted, streams) = ([Range::new(0, stream.id, first, end)], std::slice::from_ref(stream));
    let read = plan::read(client, streams, &wanted, |_, bytes| bytes < READ_BYTES_MAX).await?;
    Ok(read.map(|(records, _)| records).unwrap_or_default())
}

/// Appends the error records of one delivery.
pub(super) struct Writer {
    pub(super) shared: Arc<Shared>,
    pub(super) stream: Arc<DeliveryStream>,
    pub(super) has_backlog: bool,
    pub(super) stored: HashSet<u128>,
}

impl Writer {
    async fn try_append(&self, records: &[Vec<u8>]) -> Result<(), Error> {
        let (shared, key) = (&*self.shared, &self.stream.key);
        let client = service_client(&shared.broker, &key.vhost).await?;
        let _guard = self.stream.lock(shared).await?;
        let streams = ErrorStreams::of(shared, key).await?;
        // A running delivery may exceed the limit: it must end before a redrive can make room.
        let bytes_max =
            shared.firehose().error_queue_bytes + 2 * shared.firehose().memory.bytes_max();
        let name = match &streams.open {
            Some(open) if open.bytes_kept() >= bytes_max => return Err(invalid(FULL)),
            Some(open) => Arc::clone(&open.stream),
            None => {
                let [first, second] = firehose_errors(&key.name);
                let name = if streams.all().any(|it| it.stream == first) { second } else { first };
                let change = TopologyChange::DeclareOwnQueue(QueueDef::stream(Arc::clone(&name)));
                client.ask(|token| Command::Topology { token, change }).await?;
                name
            }
        };
        let mut batch = BatchBuilder::new(EncodingId::KINESIS);
        records.iter().for_each(|record| put::add(&mut batch, record));
        let append = StreamOp::Append { batch: Arc::new(batch.finish()), publisher: None };
        client.ask_stream(&name, append).await?;
        self.stream.refresh_errors(shared).await?;
        Ok(())
    }
}

impl ErrorQueue for Writer {
    fn has_backlog(&self) -> bool {
        self.has_backlog
    }

    fn contains(&self, id: u128) -> bool {
        self.stored.contains(&id)
    }

    fn append<'a>(&'a self, records: &'a [Vec<u8>]) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let appended = self.try_append(records).await;
            appended.map_err(|error| format!("cannot store error records: {}", error.message))
        })
    }
}
