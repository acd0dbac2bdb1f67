//! Requests to deliver the source again from a time. The worker starts them.

use isthmus_api::firehose::ReplayStarted;
use isthmus_broker::losses::Row;
use isthmus_model::CommandError;
use isthmus_model::stream::{Start, offset_of};

use super::access::no_source;
use super::changes::Change;
use super::definition::to_table;
use super::delivery::{Progress, look};
use super::missing::Missing;
use super::{error_records, service_client};
use crate::common::call::Call;
use crate::common::error::Error;

pub(super) async fn request(
    call: &Call<'_>,
    name: &str,
    from: Start,
) -> Result<ReplayStarted, Error> {
    let (stream, shared) = (error_records::find(call, name).await?, &call.connection.shared);
    let source = stream.def.source_stream();
    let shards = look(shared, &stream.key, source).await?;
    let shards = shards.ok_or_else(|| no_source(source.unwrap_or_default()))?;
    let client = service_client(&shared.broker, &stream.key.vhost).await?;
    let (mut offsets, mut started) = (Vec::new(), ReplayStarted { records: 0, oldest_at: None });
    for shard in &shards {
        let mut reader = client.browse_stream(&shard.stream, from, 1, None).await?;
        let Some(message) = reader.next_if_any().await.map_err(CommandError::from)? else {
            continue;
        };
        let delivery = message.delivery();
        let offset = offset_of(delivery.first);
        offsets.push((delivery.queue, offset));
        if offset < shard.position() {
            let arrived_ms = delivery.appended_at.map_or(0, |at| at.as_millis());
            started.records += shard.position() - offset;
            started.oldest_at = Some(started.oldest_at.map_or(arrived_ms, |ms| ms.min(arrived_ms)));
        }
    }
    let Some(oldest_ms) = started.oldest_at else { return Ok(started) };
    let change = Change::begin(shared, None).await;
    let stream = change.current(&stream)?;
    let progress = Progress::of(&shared.firehose().catalog.settings(), &stream.key);
    let mut progress = progress.ok_or(CommandError::NotLeader)?;
    let is_covered = |row: &Row| row.loss.replay_from_ms.is_some_and(|ms| oldest_ms <= ms);
    progress.rewind.add_repairs(&Missing::of(shared, &stream.key).ids(is_covered));
    offsets.into_iter().for_each(|(id, offset)| progress.rewind.request_replay(id, offset));
    change.write(Progress::key(&stream.key), Some(to_table(&progress))).await?;
    stream.activity.wake.notify_one();
    Ok(started)
}
