//! A query's checkpoints and state, in hidden streams.
//!
//! A commit is one transaction: the results, the last part of the state, and a [`Checkpoint`]. The
//! streams are numbered *generations*, and the state is all parts from the checkpoint's `base` on.
//! Staging always begins a new generation. So parts that no commit covers are a generation without
//! a checkpoint, which the next job deletes, and a full copy makes whole generations obsolete.

use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_broker::Client;
use isthmus_model::federation::Relay;
use isthmus_model::stream::{Offset, StreamOp};
use isthmus_model::{
    Batch, BatchAnnotations, BatchBuilder, Command, CommandError, EncodingId, Publish,
    PublishException, QueueDef, RecordAddress, RecordFlags, Reply, Token, TopologyChange,
    TransactOp, TransactionId,
};
use isthmus_query_protocol::{Counts, Delay, PART_BYTES_MAX, Semantics, Stall};
use serde::{Deserialize, Serialize};

use crate::reading::browse;
use crate::results::explain;
use crate::stored::{Hidden, Key};
use crate::{Error, buffers};

/// A full copy that is not staged begins a new generation if the current one has this many bytes.
const GENERATION_BYTES: u64 = 4 << 20;

const TRANSACTION: TransactionId = TransactionId(1);

/// What a commit stores beside results and state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Checkpoint {
    /// The digest of the SQL that the state belongs to.
    pub(crate) sql: String,
    /// See [`isthmus_query_protocol::Plan::fingerprint`].
    pub(crate) fingerprint: Option<String>,
    /// See [`isthmus_query_protocol::Plan::state_fingerprint`].
    pub(crate) state_fingerprint: Option<String>,
    /// Those that the state was written with. Release 0.5 continues only from those of the query.
    #[serde(default)]
    pub(crate) semantics: Semantics,
    /// The next offsets, by source and partition.
    pub(crate) positions: BTreeMap<String, BTreeMap<String, Offset>>,
    /// The sources that edits have removed, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) former: Vec<Former>,
    /// The generation and offset at which the state begins.
    pub(crate) base: (u64, Offset),
    pub(crate) state_bytes: u64,
    pub(crate) counts: Counts,
    pub(crate) watermark_ms: Option<i64>,
    /// By source. They outlast the state.
    #[serde(default)]
    pub(crate) watermarks: BTreeMap<String, i64>,
    /// The results in the state.
    #[serde(default)]
    pub(crate) unsent: u64,
    pub(crate) memory_bytes: u64,
    /// When a job last committed.
    pub(crate) committed_ms: Option<u64>,
    pub(crate) is_finished: bool,
    /// See [`isthmus_query_protocol::Commit::complete_ms`].
    #[serde(default)]
    pub(crate) complete_ms: u64,
    /// The latest periods in which it was behind, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) delays: Vec<Delay>,
    pub(crate) stall: Option<Stall>,
}

/// Where a removed source continues if it is restored.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Former {
    pub(crate) id: String,
    pub(crate) positions: BTreeMap<String, Offset>,
    pub(crate) watermark_ms: Option<i64>,
}

/// One query's stored state. After any error but [`Error::Busy`] it must be loaded again.
pub(crate) struct Store {
    pub(crate) client: Client,
    name: Arc<str>,
    pub(crate) checkpoint: Option<Arc<Checkpoint>>,
    /// The generations that exist, in order.
    generations: Vec<u64>,
    /// The next offset of the newest generation, and its size.
    next: Offset,
    bytes: u64,
    /// Bytes that were staged since the last commit, if the newest generation has no checkpoint.
    staged: Option<u64>,
}

/// Sends a batch to one stream whatever its routing keys, as a mesh link does. Unlike an append, that
/// can be part of a transaction, and unlike the default exchange, it reaches hidden streams.
pub(crate) fn addressed_to(stream: &Arc<str>, batch: Batch) -> Arc<Batch> {
    let marks = BatchAnnotations::relayed(Relay::MeshQueue(Arc::clone(stream)), None, Vec::new());
    Arc::new(Batch { marks, ..batch })
}

impl Store {
    /// Finds the last checkpoint among the query's `streams`, and deletes the obsolete generations.
    pub(crate) async fn load(
        client: Client,
        key: &Key,
        streams: &[Arc<str>],
    ) -> Result<Store, Error> {
        let numbers = streams.iter().filter_map(|it| Hidden::State.parse(it)?.0.parse().ok());
        let mut generations: Vec<u64> = numbers.collect();
        generations.sort_unstable();
        let name = Arc::clone(&key.name);
        let mut store =
            Store { client, name, checkpoint: None, generations, next: 0, bytes: 0, staged: None };
        while let Some(&newest) = store.generations.last() {
            let stream = store.stream(newest);
            let held = store.client.describe_stream(&stream).await?;
            let mut last = None;
            let take = |_, message: &isthmus_broker::Message| {
                last = Some(message.clone());
                false
            };
            browse(&store.client, (&stream, &held), held.next.saturating_sub(1), 0, take).await?;
            if last.is_none() && held.next > 0 {
                return Err(store.damaged("its last record cannot be read"));
            }
            if let Some(last) = last.filter(is_checkpoint) {
                let checkpoint = serde_json::from_slice(last.body());
                let checkpoint = checkpoint.map_err(|error| store.damaged(&error.to_string()))?;
                store.checkpoint = Some(Arc::new(checkpoint));
                (store.next, store.bytes) = (held.next, held.bytes);
                break;
            }
            buffers::delete(&store.client, vec![stream]).await?;
            store.generations.pop();
        }
        store.delete_obsolete().await?;
        Ok(store)
    }

    fn stream(&self, generation: u64) -> Arc<str> {
        Hidden::State.stream(generation, &self.name)
    }

    fn newest(&self) -> u64 {
        self.generations.last().copied().unwrap_or(0)
    }

    fn damaged(&self, why: &str) -> Error {
        Error::invalid(format!(
            "the state of query '{}' is damaged ({why}); delete the query and create it again",
            self.name
        ))
    }

    async fn delete_obsolete(&mut self) -> Result<(), Error> {
        let base = self.checkpoint.as_ref().map_or(0, |checkpoint| checkpoint.base.0);
        let count = self.generations.partition_point(|generation| *generation < base);
        let obsolete: Vec<_> = self.generations.drain(..count).collect();
        buffers::delete(&self.client, obsolete.iter().map(|it| self.stream(*it)).collect()).await
    }

    async fn begin_generation(&mut self) -> Result<(), Error> {
        let generation = self.newest() + 1;
        let def = QueueDef::stream(self.stream(generation));
        buffers::change(&self.client, TopologyChange::DeclareOwnQueue(def)).await?;
        self.generations.push(generation);
        (self.next, self.bytes, self.staged) = (0, 0, Some(0));
        Ok(())
    }

    /// Bytes that were staged since the last commit.
    pub(crate) fn staged_bytes(&self) -> u64 {
        self.staged.unwrap_or(0)
    }

    /// Stores a part of the state, which counts once it is committed.
    pub(crate) async fn stage(&mut self, part: &[u8]) -> Result<(), Error> {
        if self.staged.is_none() {
            self.begin_generation().await?;
        }
        let mut batch = BatchBuilder::with_capacity(EncodingId::KINESIS, 1, part.len());
        batch.add(RecordAddress::default(), b"", part, RecordFlags::DURABLE.into());
        let append = StreamOp::Append { batch: Arc::new(batch.finish()), publisher: None };
        self.client.ask_stream(&self.stream(self.newest()), append).await?;
        let bytes = part.len() as u64;
        (self.next, self.bytes) = (self.next + 1, self.bytes + bytes);
        self.staged = Some(self.staged_bytes() + bytes);
        Ok(())
    }

    /// Publishes `results`, and stores `part` and `checkpoint`, in one log entry or not at all. It
    /// fills in the checkpoint's `base` and `state_bytes`. If it returns refusals, nothing was stored.
    pub(crate) async fn commit(
        &mut self,
        mut checkpoint: Checkpoint,
        mut results: Vec<Arc<Batch>>,
        part: &[u8],
        replaces: bool,
    ) -> Result<Vec<PublishException>, Error> {
        let kept = self.checkpoint.clone().filter(|old| !replaces && old.state_bytes > 0);
        let is_large = self.staged.is_none() && self.bytes >= GENERATION_BYTES;
        if self.generations.is_empty() || (kept.is_none() && is_large) {
            self.begin_generation().await?;
        }
        let here = (self.newest(), if self.staged.is_some() { 0 } else { self.next });
        let (base, kept_bytes) = kept.map_or((here, 0), |old| (old.base, old.state_bytes));
        checkpoint.base = base;
        checkpoint.state_bytes = kept_bytes + self.staged_bytes() + part.len() as u64;

        let (stream, flags) = (self.stream(self.newest()), RecordFlags::DURABLE.into());
        let mut batch = BatchBuilder::with_capacity(EncodingId::KINESIS, 2, part.len() + 1_024);
        if !part.is_empty() {
            batch.add(RecordAddress::default(), b"", part, flags);
        }
        let address = batch.address("", &stream);
        batch.add(address, b"", serde_json::json!(checkpoint).to_string().as_bytes(), flags);
        let (records, bytes) = (batch.len() as u64, batch.chunk_bytes() as u64);
        results.push(addressed_to(&stream, batch.take()));

        let refused = self.transact(results).await?;
        if let Some(first) = refused.first() {
            // Nearly all refusals undo the transaction. Those of a target that was deleted since
            // it was checked do not.
            let is_undone = self.client.describe_stream(&stream).await?.next == self.next;
            return if is_undone { Ok(refused) } else { Err(explain(first, false)) };
        }
        (self.next, self.bytes, self.staged) = (self.next + records, self.bytes + bytes, None);
        self.checkpoint = Some(Arc::new(checkpoint));
        self.delete_obsolete().await.map(|()| Vec::new())
    }

    async fn transact(&self, batches: Vec<Arc<Batch>>) -> Result<Vec<PublishException>, Error> {
        let step = |token: Token, op| Command::Transact { token, transaction: TRANSACTION, op };
        let mut commands = Vec::new();
        for batch in std::iter::once(None).chain(batches.into_iter().map(Some)) {
            commands.push(move |token| match batch {
                None => step(token, TransactOp::Begin),
                Some(batch) => {
                    let transaction = Some(TRANSACTION);
                    Command::Publish(Publish { token, batch, transaction, independent: false })
                }
            });
        }
        let answers = self.client.ask_all(commands).await?;
        if let Some(error) = answers.into_iter().find_map(Result::err) {
            self.client.ask(|token| step(token, TransactOp::Rollback)).await?;
            return Err(match error {
                // Other transactions use the memory at the moment.
                CommandError::Limit(why) => Error::Busy(why),
                other => other.into(),
            });
        }
        match self.client.ask(|token| step(token, TransactOp::Commit)).await? {
            Reply::Published { exceptions } => Ok(exceptions),
            _ => Ok(Vec::new()),
        }
    }

    /// Appends the committed state at `cursor` to `out`, up to [`PART_BYTES_MAX`]. Returns the next
    /// cursor, which is a generation and an offset.
    pub(crate) async fn restore(
        &self,
        cursor: Option<u64>,
        out: &mut Vec<u8>,
    ) -> Result<Option<u64>, Error> {
        let Some(checkpoint) = self.checkpoint.as_ref().filter(|it| it.state_bytes > 0) else {
            return Ok(None);
        };
        let (generation, from) = cursor.map_or(checkpoint.base, |it| (it >> 32, it & 0xffff_ffff));
        let last = self.newest() - u64::from(self.staged.is_some());
        if (generation, from) < checkpoint.base || generation > last {
            return Err(Error::invalid("the cursor is outside the committed state"));
        }
        let stream = self.stream(generation);
        let (held, mut next) = (self.client.describe_stream(&stream).await?, from);
        let take = |offset, message: &isthmus_broker::Message| {
            let part = if is_checkpoint(message) { &[] } else { message.body() };
            let fits = offset == next && out.len() + part.len() <= PART_BYTES_MAX;
            if fits {
                out.extend_from_slice(part);
                next += 1;
            }
            fits
        };
        browse(&self.client, (&stream, &held), from, PART_BYTES_MAX as u64, take).await?;
        if next >= held.next {
            return Ok((generation < last).then_some((generation + 1) << 32));
        }
        if next == from {
            return Err(self.damaged("a part is missing"));
        }
        Ok(Some(generation << 32 | next))
    }
}

/// Parts have no routing key. That of a checkpoint is its stream's name, which routes nowhere else.
fn is_checkpoint(message: &isthmus_broker::Message) -> bool {
    !message.routing_key().is_empty()
}
