//! Reads the records of one shard, within the memory budget for responses.

use std::sync::Arc;

use isthmus_api::aws::ShardReader as ReaderStats;
use isthmus_broker::{Consume, Consumer, Message};
use isthmus_model::shards::{Shard, shard_id};
use isthmus_model::stream::{Offset, STAYS_AT_END, Start, offset_of};
use isthmus_model::timeline::StreamHistory;
use isthmus_model::{Attach, AttachMode, CommandError, Table, Value};
use tokio::time::Instant;

use super::activity::ShardActivity;
use super::page::{Page, RECORD_OVERHEAD_BYTES, size_of_record};
use super::{key_of, shard_name};
use crate::common::budget::SMALL_BODY_BYTES_MAX;
use crate::common::call::Call;
use crate::common::error::Error;
use crate::common::stats::add;
use crate::kinesis::errors::{no_shard, refusal};
use crate::kinesis::lookup::Named;

/// Added to the estimated size of a page, so that a few records seldom exceed it.
const ESTIMATE_SLACK_BYTES: usize = 16 << 10;

/// The most that one page has. It has one record even if that is larger.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    pub(super) records: u32,
    pub(super) bytes: usize,
}

/// A shard that a request reads.
pub(super) struct ShardReader<'c> {
    pub(super) call: &'c Call<'c>,
    pub(super) named: Named,
    pub(super) shard: Shard,
}

impl<'c> ShardReader<'c> {
    /// # Errors
    /// If the stream has no shard with this id.
    pub(super) fn new(call: &'c Call<'c>, named: Named, id: &str) -> Result<Self, Error> {
        Ok(ShardReader { call, shard: named.shard(id)?.clone(), named })
    }

    /// The shard as errors name it.
    pub(super) fn name(&self) -> String {
        shard_name(&self.named, self.shard.number)
    }

    /// The error for a shard that was deleted.
    pub(super) fn gone(&self) -> Error {
        no_shard(&self.named.account.id, &self.named.stream.name, &shard_id(self.shard.number))
    }

    fn refusal(&self, error: impl Into<CommandError>) -> Error {
        match error.into() {
            CommandError::NotFound(_) => self.gone(),
            other => refusal(other),
        }
    }

    /// Calls `change` with the shard's statistics and rate limits.
    pub(super) fn activity<T>(&self, change: impl FnOnce(&mut ShardActivity) -> T) -> T {
        let key = key_of(&self.named, self.shard.number, self.shard.id);
        self.call.connection.shared.kinesis().records.activity.update(key, Instant::now(), change)
    }

    /// What the shard holds now.
    pub(super) async fn history(&self) -> Result<StreamHistory, Error> {
        let history = self.named.account.client.stream_history(&self.shard.stream).await;
        let history = history.map_err(|error| self.refusal(error))?;
        if history.held.id == self.shard.id { Ok(history) } else { Err(self.gone()) }
    }

    async fn browse(&self, start: Start, records: u32) -> Result<Consumer, Error> {
        let client = &self.named.account.client;
        let consumer = client.browse_stream(&self.shard.stream, start, records, None).await;
        consumer.map_err(|error| self.refusal(error))
    }

    /// The offset of the first record from `start` on, if there is one.
    pub(super) async fn seek(&self, start: Start) -> Result<Option<Offset>, Error> {
        let found = self.browse(start, 1).await?.next_if_any().await;
        let found = found.map_err(|end| self.refusal(end))?;
        Ok(found.map(|message| offset_of(message.delivery().first)))
    }

    /// Waits until there is a record at `offset` or after it. Operators see a consumer called `tag`.
    pub(super) async fn wait_for(&self, offset: Offset, tag: &Arc<str>) -> Result<(), Error> {
        let [waits, stays] =
            [Attach::KEEPS_BROWSING, STAYS_AT_END].map(|name| (name.to_owned(), Value::Bool(true)));
        let (mode, arguments) =
            (AttachMode::Browse, Table(vec![Start::Offset(offset).to_argument(), waits, stays]));
        let how =
            Consume { credit: 1, mode, tag: Arc::clone(tag), arguments, ..Consume::default() };
        let consumer = self.named.account.client.consume(&self.shard.stream, how).await;
        let mut consumer = consumer.map_err(|error| self.refusal(error))?;
        consumer.next().await.map(drop).map_err(|end| self.refusal(end))
    }

    /// Reads the records from `from` on that `history` has.
    pub(super) async fn read(
        &mut self,
        history: &StreamHistory,
        from: Offset,
        limits: Limits,
    ) -> Result<Page, Error> {
        let held = &history.held;
        let mut page = Page::empty(from.max(held.first));
        if page.next < held.next {
            // Most pages are far below the limit, and should not wait for that much memory.
            let records = (held.next - page.next).min(limits.records.into()) as u32;
            let average = (held.bytes / (held.next - held.first)) as usize + RECORD_OVERHEAD_BYTES;
            let estimate = 2 * average * records as usize + ESTIMATE_SLACK_BYTES;
            let mut is_read = false;
            if estimate < limits.bytes {
                is_read = self.fill(&mut page, Limits { records, bytes: estimate }, 0).await?;
            }
            if !is_read {
                page = Page::empty(from.max(held.first));
                self.fill(&mut page, Limits { records, ..limits }, 1).await?;
            }
        }
        page.compare_with(held, self.call.env().now_ms());
        // The children come from the map, which may have been cached before the shard was closed.
        if page.is_last && self.shard.is_open() {
            self.named.refresh(self.call).await?;
        }
        Ok(page)
    }

    /// Adds at least `records_min` records. Returns false if it has stopped at the limit of bytes.
    async fn fill(
        &self,
        page: &mut Page,
        limits: Limits,
        records_min: usize,
    ) -> Result<bool, Error> {
        // For a moment the records are in memory both as they were read and in base64.
        let bytes = limits.bytes * 7 / 3 + limits.records as usize * RECORD_OVERHEAD_BYTES;
        if bytes > SMALL_BODY_BYTES_MAX {
            page.room = Some(self.call.reserve(bytes).await?);
        }
        let mut consumer = self.browse(Start::Offset(page.next), limits.records).await?;
        page.messages.reserve(limits.records as usize);
        loop {
            let messages = consumer.next_up_to(usize::MAX).await;
            let messages: Vec<Message> = messages.map_err(|end| self.refusal(end))?;
            match messages.first() {
                None => return Ok(true),
                Some(first) if first.delivery().queue != self.shard.id => return Err(self.gone()),
                Some(_) => {}
            }
            for message in messages {
                let size = size_of_record(&message);
                if page.bytes + size > limits.bytes && page.messages.len() >= records_min {
                    return Ok(false);
                }
                page.push(message, size);
            }
        }
    }

    /// Counts a page that is sent to the reader called `name`.
    pub(super) fn count(&self, page: &Page, name: &Arc<str>, is_fan_out: bool) {
        let (records, bytes) = (page.messages.len() as u64, page.bytes as u64);
        let counts = &self.call.connection.shared.counts;
        add(&counts.kinesis_read_records, records);
        add(&counts.kinesis_read_bytes, bytes);
        let Page { next, ms_behind, .. } = *page;
        let name = Arc::clone(name);
        let reader = ReaderStats { name, is_fan_out, next, behind_ms: ms_behind, idle_ms: 0 };
        self.activity(|shard| shard.count_read(reader, records, bytes));
    }
}
