//! Parks the messages that SNS has given up on, unless somebody has asked for discarding them.

use std::sync::Arc;

use isthmus_broker::Client;
use isthmus_broker::topology::is_service_queue;
use isthmus_model::internal::{ERROR_HEADER, SERVICE_QUEUE_PREFIX};
use isthmus_model::{
    Annotations, Author, Batch, BatchAnnotations, Death, DeathReason, Delivery, EnqueueOptions,
    RecordFlags, Table, Time, TtlMs, Value,
};

use super::dead_letters::ERROR_CODE_HEADER;
use crate::common::error::Error;
use crate::common::queue::refusal;
use crate::common::shared::Shared;
use crate::common::stats::Discard;
use crate::common::throttle::retry_while_throttled;

/// What has become of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    Parked,
    /// The caller discards it, because a user or a specification asks for that.
    Unwanted,
}

/// How often a message was dead-lettered or parked from a queue of SNS, to which only a redrive can
/// return it.
pub(super) fn redrives(run: &Delivery) -> u64 {
    let mut deaths = run.annotations.iter().flat_map(|known| &known.deaths);
    deaths.find(|death| death.queue.starts_with(SERVICE_QUEUE_PREFIX)).map_or(0, |it| it.count)
}

/// The death by which a redrive returns the first message of `run` to the queue `source`.
pub(super) fn death(shared: &Shared, source: &str, run: &Delivery) -> Death {
    let record = &run.batch.records[run.record as usize];
    Death {
        queue: source.into(),
        reason: DeathReason::Rejected,
        count: redrives(run) + 1,
        first_at: Time::from_millis(shared.env.now_ms()),
        exchange: run.batch.exchange(record).into(),
        routing_keys: vec![run.batch.routing_key(record).into()],
        original_ttl_ms: None,
    }
}

/// The annotations of a message, without those that a redrive has left.
pub(super) fn without_redrive(run: &Delivery) -> Annotations {
    let mut annotations = run.annotations.as_deref().cloned().unwrap_or_default();
    if redrives(run) > 0 {
        annotations.deaths.retain(|earlier| !is_service_queue(&earlier.queue));
        annotations.headers.0.retain(|(name, _)| name != ERROR_HEADER && name != ERROR_CODE_HEADER);
        annotations.redriven_at = None;
    }
    annotations
}

/// Parks a copy of the first message of `run`, which is from the queue `source`. After an error it must
/// stay there: the disk is nearly full, or a member of the cluster is not upgraded yet.
pub(super) async fn park(
    shared: &Shared,
    client: &Client,
    source: &str,
    run: &Delivery,
    (kind, reason): (Discard, &str),
) -> Result<Fate, Error> {
    if kind.author() != Author::Nobody {
        return Ok(Fate::Unwanted);
    }
    let Some(queue) = client.open_parking(source).await? else { return Ok(Fate::Unwanted) };
    let mut batch = Batch::joined(run.batch.encoding, [(&*run.batch, run.record, 1)].into_iter());
    for record in &mut batch.records {
        record.flags = record.flags.with(RecordFlags::DURABLE);
        if let Some(ttl_ms) = record.ttl_ms.get() {
            record.ttl_ms = TtlMs::new(ttl_ms.saturating_sub(run.waited_ms));
        }
    }
    let mut annotations = without_redrive(run);
    annotations.deaths.insert(0, death(shared, source, run));
    let error = (ERROR_HEADER.to_owned(), Value::String(reason.to_owned()));
    annotations.headers.merge(&Table(vec![error]));
    batch.marks = BatchAnnotations::new([Some(&Arc::new(annotations))].into_iter());
    let batch = Arc::new(batch);
    let enqueue =
        || client.try_enqueue(&queue, Arc::clone(&batch), vec![EnqueueOptions::default()]);
    for stored in retry_while_throttled(enqueue).await? {
        stored.map_err(refusal)?;
    }
    Ok(Fate::Parked)
}
