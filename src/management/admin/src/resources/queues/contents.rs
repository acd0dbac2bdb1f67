//! The size of queues' messages, and where they are stored.

use isthmus_api::queues::QueueStorage;
use isthmus_broker::{QueueContents, QueueStats};
use isthmus_model::{IdMap, QueueId};

use crate::api::{Api, ApiError};

/// What a queue's statistics lack. The default is that of an empty queue.
#[derive(Clone, Copy, Default)]
pub(super) struct Contents {
    unacked_bytes: u64,
    delayed_bytes: u64,
    transient: u64,
    paged: u64,
    /// The `timestamp` property of the next message, if that message is in memory.
    pub(super) head_timestamp: Option<Option<u64>>,
}

/// Measures queues, a slice in each turn of the core.
pub(super) async fn measure(
    api: &Api,
    ids: Vec<QueueId>,
) -> Result<IdMap<QueueId, Contents>, ApiError> {
    let encodings = api.broker()?.encodings();
    let mut pending = Vec::from_iter(ids.into_iter().map(|id| (id, QueueContents::default())));
    let mut measured = IdMap::default();
    while !pending.is_empty() {
        let slice = api.inspect(move |leader| {
            (leader.dispatcher().measure_contents(leader.ledger(), &mut pending), pending)
        });
        let complete;
        (complete, pending) = slice.await?;
        for (id, QueueContents { unacked_bytes, delayed_bytes, transient, paged, next, .. }) in
            complete
        {
            let head_timestamp = next.map(|next| {
                let head = next.batch.head(&next.batch.records[next.record as usize]);
                encodings.get(next.batch.encoding)?.property(head, "timestamp")?.parse().ok()
            });
            measured.insert(
                id,
                Contents { unacked_bytes, delayed_bytes, transient, paged, head_timestamp },
            );
        }
        tokio::task::yield_now().await;
    }
    Ok(measured)
}

impl Contents {
    pub(super) fn storage(&self, stats: &QueueStats, is_stream: bool) -> QueueStorage {
        // The ready messages of a stream include those that are being delivered.
        let unacked_bytes = if is_stream { 0 } else { self.unacked_bytes };
        let (messages, bytes) =
            (stats.messages(), stats.ready_bytes + unacked_bytes + self.delayed_bytes);
        let bytes_of =
            |part: u64| if part == 0 { Some(0) } else { (part == messages).then_some(bytes) };
        let persistent = messages.saturating_sub(self.transient);
        let paged = (!is_stream).then_some(self.paged.min(messages));
        let ram = paged.map(|paged| messages - paged);
        QueueStorage {
            message_bytes: bytes,
            message_bytes_unacknowledged: unacked_bytes,
            messages_persistent: persistent,
            messages_ram: ram,
            messages_paged_out: paged,
            message_bytes_persistent: bytes_of(persistent),
            message_bytes_ram: ram.and_then(bytes_of),
            message_bytes_paged_out: paged.and_then(bytes_of),
        }
    }
}
