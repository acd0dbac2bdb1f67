//! Serves consumers that are links of other mesh members.

use std::sync::Arc;

use isthmus_contract::{Delivery, Outbox};
use isthmus_model::binding::SELECTOR;
use isthmus_model::{
    EncodingId, Encodings, NO_TTL, RecordFlags, RecordOptions, SharedFilter, Table, TtlMs, Value,
};
use isthmus_selector::{Selected, Selector};

use super::consume::without_bcc;
use crate::codec::deliver::{self, Content, DeliverPrefix, Route};
use crate::codec::envelope::{Envelope, MessageId};
use crate::fault::{Fault, ReplyCode};

/// The filter of a link that asks only for what its member's consumers select.
pub(super) fn filter(
    arguments: &Table,
    encodings: Encodings,
) -> Result<Option<SharedFilter>, Fault> {
    let Some(text) = arguments.get(SELECTOR).and_then(Value::as_str) else { return Ok(None) };
    let selector = Selector::parse(text).map_err(|error| {
        Fault::new(ReplyCode::PreconditionFailed, format!("invalid arg '{SELECTOR}': {error}"))
    })?;
    Ok(Some(SharedFilter(Arc::new(Selected { selector, encodings }))))
}

/// Appends a `basic.deliver` with an envelope for each message, with the tags from `first` on.
#[inline(never)]
pub(super) fn write_run(
    out: &mut Outbox,
    prefix: &DeliverPrefix,
    first: u64,
    delivery: &Delivery,
    payload_max: u32,
) {
    let Delivery { batch, redelivered, annotations, .. } = delivery;
    let is_expiry_spent = annotations.as_ref().is_some_and(|added| added.expiry_spent());
    let records = batch.records.iter().skip(delivery.record as usize).take(delivery.len as usize);
    let mut head = Vec::new();
    for (record, at) in records.zip(0..) {
        let may_have_bcc =
            batch.encoding == EncodingId::AMQP_0_9_1 && record.flags.has(RecordFlags::MORE_KEYS);
        let stripped = may_have_bcc.then(|| without_bcc(batch.head(record))).flatten();
        let ttl_ms = record.ttl_ms.get().filter(|_| !is_expiry_spent);
        let ttl_ms = ttl_ms.map_or(NO_TTL, |ms| TtlMs::new(ms.saturating_sub(delivery.waited_ms)));
        let id = MessageId {
            salt: delivery.salt.0,
            queue: delivery.queue.0,
            sequence: delivery.first + at,
        };
        let envelope = Envelope {
            id,
            encoding: batch.encoding,
            options: RecordOptions { ttl_ms, priority: record.priority, flags: record.flags },
            exchange: batch.exchange(record),
            routing_key: batch.routing_key(record),
            annotations: annotations.clone(),
            head: stripped.as_deref().unwrap_or(batch.head(record)),
        };
        head.clear();
        envelope.write(&mut head);
        let route = Route::Names { exchange: b"", routing_key: b"" };
        let content = Content { head: &head, chunk: &batch.chunk, body: record.body };
        deliver::deliver(out, prefix, first + at, *redelivered, route, content, payload_max);
    }
}
