//! `GetShardIterator` and `GetRecords`.

use isthmus_model::shards::shard_id;
use isthmus_model::stream::Offset;
use isthmus_model::timeline::StreamHistory;
use isthmus_model::{Action, Resource};
use tokio::time::Instant;

use super::iterator::ShardIterator;
use super::shard::{Limits, ShardReader};
use super::start::StartingPosition;
use super::{RECORDS_PER_READ_MAX, check_permission, has_rate_limits, refuse_dry_run, throttled};
use crate::common::answer::Answer;
use crate::common::call::Call;
use crate::common::error::{Code, Error};
use crate::common::stats::add;
use crate::common::value::Fields;
use crate::kinesis::arn::Address;
use crate::kinesis::errors::invalid;
use crate::kinesis::{lookup, validate};

/// The most data and keys in a response.
const BYTES_MAX: usize = 10 << 20;

pub(crate) async fn get_shard_iterator(
    call: &Call<'_>,
    fields: Fields<'_, '_>,
) -> Result<Answer, Error> {
    let id = validate::required(validate::name, fields, "ShardId")?;
    let start = StartingPosition::read(fields, "ShardIteratorType", "StartingSequenceNumber")?;
    let reader = ShardReader::new(call, lookup::stream(call, fields).await?, id)?;
    check_reading(&reader).await?;
    let history = reader.history().await?;
    let next = start.offset(&reader, &history).await?;
    refuse_dry_run(fields)?;
    let mut answer = call.answer(256);
    answer.text("ShardIterator", &iterator_at(&reader, &history, next));
    Ok(answer)
}

pub(crate) async fn get_records(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let text = validate::text(fields, "ShardIterator", 1..=512)?;
    let text = text.ok_or_else(|| validate::missing("ShardIterator"))?;
    let records = validate::number(fields, "Limit", 1..=RECORDS_PER_READ_MAX)?;
    let limits = Limits { records: records.unwrap_or(RECORDS_PER_READ_MAX), bytes: BYTES_MAX };
    let handles = &*call.connection.shared.handles;
    let iterator = ShardIterator::open(handles, text, call.env().now_ms())?;
    let address =
        Address { account: Some(&iterator.account), ..Address::of_name(&iterator.stream) };
    if validate::stream_arn(fields, "StreamARN")?.is_some_and(|given| given != address) {
        return Err(invalid("The ShardIterator does not belong to the stream in StreamARN."));
    }
    let named = lookup::find(call, address).await?;
    call.check_transport(named.stream.requests_encryption())?;
    let mut reader = ShardReader::new(call, named, &shard_id(iterator.shard))?;
    // An iterator grants nothing, and the broker checks only where there is something to read.
    check_reading(&reader).await?;
    if reader.shard.id != iterator.id {
        return Err(reader.gone());
    }
    let history = reader.history().await?;
    // Consumers recover from an expired iterator, but not from an invalid one.
    let from = history.resume(iterator.timeline, iterator.next).ok_or_else(|| {
        Error::new(Code::EXPIRED_ITERATOR, "Iterator expired. The stream has been restored.")
    })?;
    refuse_dry_run(fields)?;

    let is_limited = has_rate_limits(call);
    let read = match is_limited && !reader.activity(|shard| shard.rates.admit_read(Instant::now()))
    {
        true => Err(throttled(&reader.named, iterator.shard, None)),
        false => reader.read(&history, from, limits).await,
    };
    let page = read.inspect_err(|error| count_if_throttled(&reader, error))?;
    if is_limited {
        reader.activity(|shard| shard.rates.charge_read(page.bytes));
    }
    reader.count(&page, call.caller.user.name(), false);
    let next = (!page.is_last).then(|| iterator_at(&reader, &history, page.next));
    let mut answer = page.into_answer(&reader, &history);
    if let Some(next) = next {
        answer.text("NextShardIterator", &next);
    }
    Ok(answer)
}

async fn check_reading(reader: &ShardReader<'_>) -> Result<(), Error> {
    let shard = Resource::Queue(&reader.shard.stream);
    check_permission(&*reader.call.caller.user, &reader.named, Action::Read, shard).await
}

fn count_if_throttled(reader: &ShardReader<'_>, error: &Error) {
    if [Code::PROVISIONED_THROUGHPUT_EXCEEDED, Code::RequestThrottled].contains(&error.code) {
        add(&reader.call.connection.shared.counts.kinesis_throttled_reads, 1);
        reader.activity(|shard| shard.totals.throttled_reads += 1);
    }
}

fn iterator_at(
    ShardReader { call, named, shard }: &ShardReader<'_>,
    history: &StreamHistory,
    next: Offset,
) -> String {
    let (account, stream) = (named.account.id.clone(), named.stream.name.to_string());
    let timeline = history.timelines.before(next);
    let iterator =
        ShardIterator { account, stream, shard: shard.number, id: shard.id, next, timeline };
    iterator.seal(&*call.connection.shared.handles, call.env().now_ms())
}
