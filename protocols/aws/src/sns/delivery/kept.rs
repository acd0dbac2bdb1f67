//! Limits on the messages that are kept for a subscriber who may not read the topic or invoke its function.

use std::sync::Arc;

use isthmus_model::CommandError;

use super::Entry;
use crate::common::shared::Shared;
use crate::common::stats::Discard;
use crate::sns::routing;
use crate::sns::subscription::Subscription;

/// As long as deliveries to a queue are retried.
const AGE_MAX_MS: u64 = 23 * 24 * 3_600_000;

/// Fewer than a queue can hide, so that each of them is looked at regularly.
const MESSAGES_MAX: u64 = 100_000;
const BYTES_MAX: u64 = 256 << 20;

const MEASURE_EVERY_MS: u64 = 1_000;

/// The size limits of such a subscriber's outbox, and how far it is above them.
#[derive(Debug)]
pub(in crate::sns) struct Kept {
    messages_max: u64,
    bytes_max: u64,
    /// Messages that are still to be parked.
    excess: u64,
    measured_ms: u64,
}

/// Measures the outbox if its messages are being kept.
pub(super) async fn review(shared: &Shared, of: &Subscription) -> Result<(), CommandError> {
    let is_blocked = of.status.lock().blocked.is_some();
    if !is_blocked || routing::check_attempts(shared, of).await.is_ok() {
        of.status.lock().kept = None;
        return Ok(());
    }
    let now_ms = shared.env.now_ms();
    let is_fresh = |kept: &Kept| now_ms.abs_diff(kept.measured_ms) < MEASURE_EVERY_MS;
    if of.status.lock().kept.as_ref().is_some_and(is_fresh) {
        return Ok(());
    }
    let (vhost, outbox) = (Arc::clone(&of.key.vhost), of.outbox());
    let measured = shared.broker.inspect(move |leader| {
        let (status, _) = leader.dispatcher().queue_status(&vhost, &outbox)?;
        let stored = leader.ledger().queue(status.id)?;
        Some((stored.runs.len(), stored.stored_bytes()))
    });
    let (messages, bytes) = measured.await.ok_or(CommandError::NotLeader)?.unwrap_or_default();
    let mut status = of.status.lock();
    // A larger backlog only stops growing, so that a brief mistake in permissions does not cut it.
    let kept = status.kept.get_or_insert(Kept {
        messages_max: messages.max(MESSAGES_MAX),
        bytes_max: bytes.max(BYTES_MAX),
        excess: 0,
        measured_ms: now_ms,
    });
    let mean_bytes = bytes.checked_div(messages).unwrap_or(0).max(1);
    let by_size = bytes.saturating_sub(kept.bytes_max).div_ceil(mean_bytes);
    kept.excess = messages.saturating_sub(kept.messages_max).max(by_size);
    kept.measured_ms = now_ms;
    Ok(())
}

/// Why a message is kept no longer, if so. The caller must then park it.
pub(super) fn limit(of: &Subscription, entry: &Entry) -> Option<(Discard, &'static str)> {
    let mut status = of.status.lock();
    if let Some(kept) = status.kept.as_mut().filter(|kept| kept.excess > 0) {
        kept.excess -= 1;
        return Some((Discard::QueueFull, "the outbox is full"));
    }
    (entry.0.waited_ms >= AGE_MAX_MS).then_some((Discard::RetriesExhausted, "kept for 23 days"))
}
