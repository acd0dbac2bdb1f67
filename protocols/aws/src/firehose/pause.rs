//! Delivery streams that an upgrade or an import has paused, because their results would change.
//!
//! A Kinesis source keeps their records beyond its retention, until they have caught up again.

use std::sync::Arc;

use isthmus_firehose::Destination;
use isthmus_model::internal::KEPT_STREAMS;
use isthmus_model::{SettingKey, SettingKind, Table, Value};

use super::access::Requester;
use super::catalog::DeliveryStream;
use super::changes::Change;
use super::definition::Definition;
use super::delivery::Backlog;
use super::error_records;
use crate::common::call::Call;
use crate::common::error::Error;
use crate::common::shared::Shared;

/// A delivery stream has caught up when no record has waited this much longer than its buffer interval.
const SLACK_MS: u64 = 10_000;

/// Does nothing unless it is paused.
pub(super) async fn resume(call: &Call<'_>, name: &str) -> Result<(), Error> {
    let (stream, shared) = (error_records::find(call, name).await?, &call.connection.shared);
    if stream.destination.pause_reason().is_none() {
        return Ok(());
    }
    let author = Requester::of(call).await?.author();
    let resume = |def: &mut Definition| {
        // The secret stays as it is, because this node may be unable to decrypt it.
        def.destination =
            Destination::from_stored(&def.destination, None)?.resumed().stored().settings;
        Ok(())
    };
    Change::begin(shared, author).await.edit(&stream, resume).await
}

/// The setting that suspends the retention of the source of the delivery stream `key`.
pub(super) fn hold_of(key: &SettingKey) -> SettingKey {
    SettingKey::of_vhost(SettingKind::Progress, &key.vhost, &format!("firehose-hold/{}", key.name))
}

pub(super) fn is_held(shared: &Shared, stream: &DeliveryStream) -> bool {
    shared.firehose().catalog.settings().get(&hold_of(&stream.key)).is_some()
}

/// Suspends the retention of a paused delivery stream's source, or ends that once it has caught up.
pub(super) async fn update_hold(
    shared: &Arc<Shared>,
    stream: &DeliveryStream,
    backlog: &Backlog,
) -> Result<(), Error> {
    let Some(source) = stream.def.source_stream() else { return Ok(()) };
    let (is_held, interval) = (is_held(shared, stream), stream.destination.buffering().interval);
    let due_ms = backlog.oldest_ms.map(|oldest| oldest + interval.as_millis() as u64 + SLACK_MS);
    let is_behind = due_ms.is_some_and(|due| due < shared.env.now_ms());
    let is_wanted = stream.destination.pause_reason().is_some() || is_held && is_behind;
    if is_wanted == is_held {
        return Ok(());
    }
    let change = Change::begin(shared, None).await;
    change.current(stream)?;
    let kept = (KEPT_STREAMS.to_owned(), Value::List(vec![Value::String(source.to_owned())]));
    change.write(hold_of(&stream.key), is_wanted.then(|| Table(vec![kept]))).await
}
