//! `PutRecord` and `PutRecords`.
//!
//! A request becomes one batch, sorted by shard, and one entry of the log. Its data is decoded
//! straight into that batch.

use std::borrow::Cow;
use std::sync::Arc;

use isthmus_aws_mapping::sequence::Series;
use isthmus_model::shards::{Placed, hash_key, shard_id};
use isthmus_model::stream::StreamOp;
use isthmus_model::{
    Action, Batch, CommandError, EncodingId, NO_TTL, QueueId, Record, RecordFlags, Reply, Resource,
    Span,
};
use isthmus_outbound::aws::kpl;
use tokio::time::Instant;

use super::numbers::Numbers;
use super::start::sequence_number;
use super::{KEY_CHARS_MAX, check_permission, has_rate_limits, key_of, refuse_dry_run, throttled};
use crate::common::answer::Answer;
use crate::common::call::Call;
use crate::common::error::{Code, Error};
use crate::common::protocol::Names;
use crate::common::stats::add;
use crate::common::throttle::retry_while_throttled;
use crate::common::value::{Blob, Fields};
use crate::kinesis::errors::invalid;
use crate::kinesis::lookup::{self, Named};
use crate::kinesis::validate;

const RECORDS_MAX: usize = 500;

/// The most data and keys in a request.
const BYTES_MAX: usize = 10 << 20;

/// A record of a request.
struct Entry<'v> {
    /// Its place in `Records`; `None` in `PutRecord`.
    place: Option<usize>,
    /// Empty if it has none.
    key: Cow<'v, str>,
    data: Blob<'v>,
    /// The bytes of data and key.
    size: usize,
    explicit_hash_key: Option<u128>,
}

/// The name of a record's member in errors.
#[cold]
fn member(place: Option<usize>, name: &str) -> String {
    place.map_or_else(|| name.to_owned(), |at| format!("records.{}.member.{name}", at + 1))
}

impl<'v> Entry<'v> {
    fn read(fields: Fields<'v, '_>, place: Option<usize>) -> Result<Entry<'v>, Error> {
        let data = fields.blob("Data")?.ok_or_else(|| validate::missing(&member(place, "data")))?;
        let key = fields.text("PartitionKey")?;
        if let Some(key) = key.as_ref().filter(|key| !(1..=KEY_CHARS_MAX).contains(&key.len())) {
            let (member, chars) = (member(place, "partitionKey"), key.chars().count());
            validate::length(Some(key), &member, chars, 1..=KEY_CHARS_MAX)?;
        }
        // The member's name is formatted only for an error.
        let read_hash_key = |text: Cow<'_, str>| {
            validate::hash_key(&text, "")
                .or_else(|_| validate::hash_key(&text, &member(place, "explicitHashKey")))
        };
        let explicit_hash_key = fields.text("ExplicitHashKey")?.map(read_hash_key).transpose()?;
        let key = key.unwrap_or_default();
        Ok(Entry { place, size: data.len() + key.len(), key, data, explicit_hash_key })
    }

    /// Checks what depends on the stream.
    fn check(&self, named: &Named) -> Result<(), Error> {
        let attributes = &named.stream.attributes;
        if self.key.is_empty() && !attributes.auto_distribution {
            return Err(validate::missing(&member(self.place, "partitionKey")));
        }
        let (size, max) = (self.size, attributes.record_bytes_max());
        if size > max {
            validate::length(None, &member(self.place, "data"), self.data.len(), 0..=max)?;
            return Err(invalid(format!(
                "Record size (data and partition key) of {size} bytes exceeds the maximum record \
                 size of stream {}, {max} bytes.",
                named.stream.name
            )));
        }
        Ok(())
    }
}

/// An entry on its way to a shard.
#[derive(Clone, Copy)]
struct Routed {
    /// The entry's index.
    at: usize,
    hash_key: u128,
    /// By the cached map. The broker routes by the current one.
    shard: u32,
    id: QueueId,
}

/// What became of an entry.
#[derive(Clone, Copy)]
enum Outcome {
    /// It is a record of this run.
    Stored {
        run: usize,
        record: u32,
    },
    Throttled {
        shard: u32,
    },
}

/// Consecutive records in one shard.
struct Run {
    placed: Placed,
    shard_id: String,
    series: Series,
    numbers: Numbers,
}

/// A request that is being executed.
struct Put<'p> {
    call: &'p Call<'p>,
    named: Named,
    entries: &'p [Entry<'p>],
    /// One for each entry.
    outcomes: Vec<Outcome>,
    runs: Vec<Run>,
    /// Why the broker has refused all records, if it has.
    shortage: Option<String>,
}

pub(crate) async fn put_record(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let entries = [Entry::read(fields, None)?];
    // Sequence numbers always increase within a shard, and from a shard to its children.
    sequence_number(fields, "SequenceNumberForOrdering")?;
    let mut put = Put::execute(call, fields, &entries).await?;
    let mut answer = call.answer(128);
    put.write_stored(&mut answer, 0)?;
    answer.text("EncryptionType", encryption_type(call, &put.named));
    Ok(answer)
}

pub(crate) async fn put_records(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let records = fields.structures("Records")?.ok_or_else(|| validate::missing("Records"))?;
    validate::length(None, "Records", records.len(), 1..=RECORDS_MAX)?;
    let mut entries = Vec::with_capacity(records.len());
    for (at, record) in records.into_iter().enumerate() {
        entries.push(Entry::read(record, Some(at))?);
    }
    let mut put = Put::execute(call, fields, &entries).await?;
    let (mut answer, mut failed) = (call.answer(112 * entries.len()), 0);
    answer.objects(Names::of("Records"), 0..entries.len(), |out, at| {
        if let Err(error) = put.write_stored(out, at) {
            failed += 1;
            out.text("ErrorCode", error.code.row().shape);
            out.text("ErrorMessage", &error.message);
        }
    });
    answer.number("FailedRecordCount", failed);
    answer.text("EncryptionType", encryption_type(call, &put.named));
    Ok(answer)
}

fn encryption_type(call: &Call<'_>, named: &Named) -> &'static str {
    if call.encrypts(named.stream.requests_encryption()) { "KMS" } else { "NONE" }
}

impl<'p> Put<'p> {
    async fn execute(
        call: &'p Call<'p>,
        fields: Fields<'_, '_>,
        entries: &'p [Entry<'p>],
    ) -> Result<Put<'p>, Error> {
        let named = lookup::stream(call, fields).await?;
        call.check_transport(named.stream.requests_encryption())?;
        entries.iter().try_for_each(|entry| entry.check(&named))?;
        if entries.iter().map(|entry| entry.size).sum::<usize>() > BYTES_MAX {
            return Err(invalid("Records size exceeds 10 MiB limit."));
        }
        // The broker checks the put too, but a stranger must not use up a shard's limits.
        if has_rate_limits(call) || fields.has("DryRun") {
            let exchange = Resource::Exchange(&named.stream.name);
            check_permission(&*call.caller.user, &named, Action::Write, exchange).await?;
            refuse_dry_run(fields)?;
        }
        let (outcomes, runs) = (Vec::with_capacity(entries.len()), Vec::new());
        let mut put = Put { call, named, entries, outcomes, runs, shortage: None };
        let mut routed = put.route()?;
        if has_rate_limits(call) {
            routed = put.admit(&routed, true);
        }
        if !routed.is_empty() {
            put.store(&routed).await?;
        }
        Ok(put)
    }

    /// The entries by shard, and within a shard in the order of the request.
    fn route(&mut self) -> Result<Vec<Routed>, Error> {
        let stream = &self.named.stream;
        // With the strategy AUTO, the open shards take turns from a random one on.
        let is_auto = stream.attributes.auto_distribution;
        let open = if is_auto { stream.routes.map.open() } else { Vec::new() };
        let first =
            if is_auto { usize::from(u16::from_le_bytes(self.call.env().random())) } else { 0 };
        let mut routed = Vec::with_capacity(self.entries.len());
        for (at, entry) in self.entries.iter().enumerate() {
            let hash_key = match open.len() {
                0 => entry.explicit_hash_key.unwrap_or_else(|| hash_key(&entry.key)),
                len => *open[(first + at) % len].range.start(),
            };
            let shard = stream.routes.owner(hash_key).ok_or_else(|| {
                invalid(format!("Stream {} has no open shard: bind a stream to it.", stream.name))
            })?;
            routed.push(Routed { at, hash_key, shard: shard.number, id: shard.id });
            self.outcomes.push(Outcome::Throttled { shard: shard.number });
        }
        routed.sort_by_key(|entry| entry.shard);
        Ok(routed)
    }

    /// Returns the entries that the rate limits admit, or none unless `has_room`. Counts the others
    /// as throttled.
    fn admit(&self, routed: &[Routed], has_room: bool) -> Vec<Routed> {
        let (shared, now) = (&self.call.connection.shared, Instant::now());
        let mut admitted = Vec::with_capacity(routed.len());
        for of_shard in routed.chunk_by(|a, b| a.shard == b.shard) {
            let key = key_of(&self.named, of_shard[0].shard, of_shard[0].id);
            shared.kinesis().records.activity.update(key, now, |shard| {
                for entry in of_shard {
                    match has_room && shard.rates.admit_record(self.entries[entry.at].size, now) {
                        true => admitted.push(*entry),
                        false => shard.totals.throttled_records += 1,
                    }
                }
            });
        }
        add(&shared.counts.kinesis_throttled_records, (routed.len() - admitted.len()) as u64);
        admitted
    }

    fn batch(&self, routed: &[Routed]) -> Result<Batch, Error> {
        let name = self.named.stream.name.as_bytes();
        let entries = routed.iter().map(|entry| &self.entries[entry.at]);
        let bytes: usize = entries.clone().map(|entry| entry.size).sum();
        // The decoder asks for up to three bytes more than it writes.
        let mut chunk = Vec::with_capacity(name.len() + bytes + 3);
        chunk.extend_from_slice(name);
        let mut records = Vec::with_capacity(routed.len());
        for Entry { key, data, .. } in entries {
            let routing_key = Span::new(chunk.len(), key.len());
            chunk.extend_from_slice(key.as_bytes());
            let start = chunk.len();
            data.append_to(&mut chunk)?;
            records.push(Record {
                exchange: Span::new(0, name.len()),
                routing_key,
                head: Span::default(),
                body: Span::new(start, chunk.len() - start),
                ttl_ms: NO_TTL,
                priority: 0,
                flags: RecordFlags::DURABLE,
            });
        }
        Ok(Batch::new(EncodingId::KINESIS, chunk.into(), records))
    }

    /// Appends the entries, and waits until they are durable.
    async fn store(&mut self, routed: &[Routed]) -> Result<(), Error> {
        let batch = Arc::new(self.batch(routed)?);
        let (client, name) = (&self.named.account.client, &self.named.stream.name);
        let attempt = || {
            let hash_keys = routed.iter().map(|entry| entry.hash_key).collect();
            client.try_stream(name, StreamOp::Put { batch: Arc::clone(&batch), hash_keys })
        };
        let placed = match retry_while_throttled(attempt).await {
            Ok(Reply::Placed(placed)) => placed,
            Ok(_) => return Err(Error::new(Code::InternalFailure, "Internal Service Failure")),
            Err(CommandError::Limit(why)) => {
                self.admit(routed, false);
                self.shortage = Some(why);
                return Ok(());
            }
            Err(error) => return Err(self.named.refusal(error)),
        };
        let (mut rest, now) = (routed, Instant::now());
        for (run, placed) in placed.into_iter().enumerate() {
            let (of_run, after) = rest.split_at(placed.len as usize);
            let records = &batch.records[routed.len() - rest.len()..][..of_run.len()];
            rest = after;
            for (record, entry) in (0..).zip(of_run) {
                self.outcomes[entry.at] = Outcome::Stored { run, record };
            }
            self.count(placed, &batch, records, now);
            let series = Series::new(placed.shard, placed.id, placed.timeline);
            let numbers = Numbers::new(series, placed.first);
            self.runs.push(Run { placed, shard_id: shard_id(placed.shard), series, numbers });
        }
        Ok(())
    }

    fn count(&self, placed: Placed, batch: &Batch, run: &[Record], now: Instant) {
        let (shared, records) = (&self.call.connection.shared, u64::from(placed.len));
        let bytes =
            run.iter().map(|record| u64::from(record.routing_key.len + record.body.len)).sum();
        add(&shared.counts.kinesis_put_records, records);
        add(&shared.counts.kinesis_put_bytes, bytes);
        let is_aggregate = |record: &&Record| kpl::has_magic(batch.body(record));
        let aggregates: Vec<_> = run.iter().filter(is_aggregate).collect();
        let plain: Cow<'_, [Record]> = match aggregates.is_empty() {
            true => run.into(),
            false => run.iter().filter(|record| !is_aggregate(record)).copied().collect(),
        };
        let (activity, mut picked) = (&shared.kinesis().records.activity, None);
        let key = || key_of(&self.named, placed.shard, placed.id);
        activity.update(key(), now, |shard| {
            shard.totals.records_in += records;
            shard.totals.bytes_in += bytes;
            if !self.named.stream.attributes.auto_distribution {
                shard.hot_keys.add(plain.len(), |at| batch.routing_key(&plain[at]), now);
                picked = shard.hot_keys.pick_aggregate(aggregates.len(), now);
            }
        });
        // Unpacked outside the lock, which other shards share.
        if let Some((at, weight)) = picked {
            let inner = kpl::deaggregate(&batch.chunk.slice_ref(batch.body(aggregates[at])));
            activity.update(key(), now, |shard| match &inner {
                Some(inner) => shard.hot_keys.add_aggregate(inner, weight),
                None => shard.hot_keys.add(weight, |_| batch.routing_key(aggregates[at]), now),
            });
        }
    }

    /// Writes where the entry at `at` was stored.
    ///
    /// # Errors
    /// If it was throttled.
    #[inline]
    fn write_stored(&mut self, out: &mut Answer, at: usize) -> Result<(), Error> {
        match self.outcomes[at] {
            Outcome::Stored { run, record } => {
                let Run { placed, shard_id, series, numbers } = &mut self.runs[run];
                out.plain("SequenceNumber", numbers.of(*series, placed.first + u64::from(record)));
                out.plain("ShardId", shard_id.as_bytes());
                Ok(())
            }
            Outcome::Throttled { shard } => {
                Err(throttled(&self.named, shard, self.shortage.as_deref()))
            }
        }
    }
}
