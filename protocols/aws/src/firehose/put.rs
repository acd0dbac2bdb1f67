//! Direct puts, by SDKs and by SNS subscriptions. They are appended to the hidden stream.

use std::sync::Arc;

use isthmus_broker::Client;
use isthmus_model::internal::firehose_buffer;
use isthmus_model::stream::{Offset, StreamOp};
use isthmus_model::{
    Action, Batch, BatchBuilder, CommandError, EncodingId, RecordAddress, RecordFlags, Reply,
};

use super::access::{Requester, check, resource};
use super::catalog::DeliveryStream;
use super::definition::{Arn, key_of};
use super::parameters::stream_name;
use super::{invalid, not_found, service_client};
use crate::common::access::{Subscriber, Target};
use crate::common::answer::Answer;
use crate::common::call::Call;
use crate::common::error::{Code, Error};
use crate::common::protocol::Names;
use crate::common::shared::Shared;
use crate::common::stats;
use crate::common::value::Fields;
use crate::kinesis::validate::{length, missing};

const RECORD_BYTES_MAX: usize = 1_000 << 10;
const BATCH_RECORDS_MAX: usize = 500;
const BATCH_BYTES_MAX: usize = 4 << 20;

pub(super) fn add(batch: &mut BatchBuilder, data: &[u8]) {
    batch.add(RecordAddress::default(), b"", data, RecordFlags::DURABLE.into());
}

/// `member` is the path of a record's data, for errors.
fn batch_of(records: &[Fields<'_, '_>], member: fn(usize) -> String) -> Result<Batch, Error> {
    let (mut blobs, mut bytes) = (Vec::with_capacity(records.len()), 0);
    for (at, record) in records.iter().enumerate() {
        let blob = record.blob("Data")?.ok_or_else(|| missing(&member(at)))?;
        if blob.len() > RECORD_BYTES_MAX {
            length(None, &member(at), blob.len(), 0..=RECORD_BYTES_MAX)?;
        }
        bytes += blob.len();
        blobs.push(blob);
    }
    if bytes > BATCH_BYTES_MAX {
        return Err(invalid("Records size exceeds 4 MB limit"));
    }
    let mut batch = BatchBuilder::with_capacity(EncodingId::KINESIS, blobs.len(), bytes);
    let mut data = Vec::new();
    for blob in blobs {
        data.clear();
        blob.append_to(&mut data)?;
        add(&mut batch, &data);
    }
    Ok(batch.finish())
}

/// The session that appends to the hidden stream of `stream`.
async fn writer(shared: &Shared, stream: &DeliveryStream) -> Result<Client, Error> {
    if stream.def.source.is_some() {
        return Err(invalid(
            "This operation is not permitted on KinesisStreamAsSource delivery stream type.",
        ));
    }
    let open = stream.activity.writer.lock().clone().filter(|client| !client.is_closed());
    if let Some(client) = open {
        return Ok(client);
    }
    let client = service_client(&shared.broker, &stream.key.vhost).await?;
    Ok(stream.activity.writer.lock().insert(client).clone())
}

/// Throttles `batch` while the backlog is full. The worker measures that, so puts need no extra turn.
fn check_room(shared: &Shared, stream: &DeliveryStream, batch: &Batch) -> Result<(), Error> {
    let Some(bytes_max) = stream.backlog_bytes_max(shared) else { return Ok(()) };
    let mut report = stream.activity.report.lock();
    if report.backlog.bytes < bytes_max {
        return Ok(());
    }
    let (vhost, name) = (&*stream.key.vhost, &*stream.key.name);
    let text = format!(
        "Slow down. Delivery stream {name} has reached its limit of {bytes_max} undelivered bytes; \
         fix its destination, or raise aws.firehose.backlog_bytes."
    );
    if report.counts.throttled == 0 {
        tracing::warn!(vhost, name, reason = text, "Firehose is throttling puts");
    }
    report.counts.throttled += batch.records.len() as u64;
    Err(Error::new(Code::RequestThrottled, text))
}

/// Returns the offset of the first record.
async fn append(writer: &Client, account: &str, name: &str, batch: Batch) -> Result<Offset, Error> {
    let op = StreamOp::Append { batch: Arc::new(batch), publisher: None };
    match writer.ask_stream(&firehose_buffer(name), op).await {
        Ok(Reply::Number(Some(first))) => Ok(first),
        Ok(_) | Err(CommandError::NotFound(_)) => Err(not_found(account, name)),
        Err(error) => Err(error.into()),
    }
}

/// Stores the records of a request. Returns the beginning of the answer, and what gives the id of
/// each record.
async fn put(
    call: &Call<'_>,
    name: &str,
    batch: Batch,
) -> Result<(Answer, impl Fn(usize) -> String + use<>), Error> {
    let mut requester = Requester::of(call).await?;
    let stream = requester.find(name, Some(Action::Write), None).await?;
    let requests_encryption = stream.def.encryption.is_some();
    call.check_transport(requests_encryption)?;
    let Requester { shared, account, .. } = requester;
    let writer = writer(shared, &stream).await?;
    check_room(shared, &stream, &batch)?;
    // The broker appends, but the user's rate limits apply.
    account.client.admit(&batch)?;
    let records = batch.records.len();
    let first = append(&writer, &account.id, name, batch).await?;
    stats::add(&shared.counts.firehose_put_records, records as u64);
    let mut answer = call.answer(64 * records);
    answer.flag("Encrypted", call.encrypts(requests_encryption));
    Ok((answer, move |at| format!("{}{:016x}", stream.def.id, first + at as u64)))
}

pub(super) async fn put_record(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let name = stream_name(fields)?;
    let record = fields.structure("Record")?.ok_or_else(|| missing("Record"))?;
    let (mut answer, id) =
        put(call, name, batch_of(&[record], |_| "record.data".to_owned())?).await?;
    answer.text("RecordId", &id(0));
    Ok(answer)
}

pub(super) async fn put_record_batch(
    call: &Call<'_>,
    fields: Fields<'_, '_>,
) -> Result<Answer, Error> {
    let name = stream_name(fields)?;
    let records = fields.structures("Records")?.ok_or_else(|| missing("Records"))?;
    length(None, "Records", records.len(), 1..=BATCH_RECORDS_MAX)?;
    let batch = batch_of(&records, |at| format!("records.{}.member.data", at + 1))?;
    let (mut answer, id) = put(call, name, batch).await?;
    answer.number("FailedPutCount", 0);
    answer.objects(Names::of("RequestResponses"), 0..records.len(), |answer, at| {
        answer.text("RecordId", &id(at));
    });
    Ok(answer)
}

/// The delivery stream at `arn`, if it exists and `subscriber` may put records into it.
async fn find_for(
    shared: &Shared,
    subscriber: &Subscriber,
    arn: Arn<'_>,
) -> Result<Option<Arc<DeliveryStream>>, Error> {
    let vhost = shared.accounts.vhost(&shared.broker, arn.account).await.map_err(|error| {
        let text = format!("User {} may not write to {arn}.", subscriber.user());
        if error.is_of_sender() { Error::new(Code::AccessDenied, text) } else { error }
    })?;
    let (stream, name) =
        (shared.firehose().catalog.get(&key_of(&vhost, arn.name)), resource(arn.name));
    let tags = stream.as_ref().map(|stream| &stream.def.tags);
    let target = Target { tags, ..Target::named(arn.account, &name) };
    subscriber.actor(shared).await?.check("firehose", "PutRecordBatch", arn.region, &target)?;
    let mut access = subscriber.access(shared, &vhost).await?;
    check(&mut *access, Action::Write, arn.name).await.map(|()| stream)
}

fn parse(arn: &str) -> Result<Arn<'_>, Error> {
    Arn::parse(arn).ok_or_else(|| invalid(format!("{arn} is not the ARN of a delivery stream.")))
}

/// Checks that a subscriber may put records into a delivery stream, which need not exist.
pub(crate) async fn may_put(
    shared: &Shared,
    subscriber: &Subscriber,
    arn: &str,
) -> Result<(), Error> {
    find_for(shared, subscriber, parse(arn)?).await.map(drop)
}

/// Puts records with the rights of a subscriber whose topic is in the virtual host `from`.
///
/// # Errors
/// A [sender's error](Error::is_of_sender) if trying again does not help.
pub(crate) async fn put_as(
    shared: &Shared,
    subscriber: &Subscriber,
    from: &str,
    arn: &str,
    records: &[&[u8]],
) -> Result<(), Error> {
    let arn = parse(arn)?;
    let stream = find_for(shared, subscriber, arn).await?;
    let stream = stream.ok_or_else(|| not_found(arn.account, arn.name))?;
    let mut batch = BatchBuilder::new(EncodingId::KINESIS);
    for data in records {
        length(None, "record.data", data.len(), 0..=RECORD_BYTES_MAX)?;
        add(&mut batch, data);
    }
    let (writer, batch) = (writer(shared, &stream).await?, batch.finish());
    if !batch.records.is_empty() {
        check_room(shared, &stream, &batch)?;
        // Within its own virtual host, the message already counts towards the quota.
        if *stream.key.vhost != *from && writer.shortage().quota {
            return Err(CommandError::Unavailable(isthmus_model::QUOTA_REACHED.into()).into());
        }
        append(&writer, arn.account, arn.name, batch).await?;
    }
    Ok(())
}
