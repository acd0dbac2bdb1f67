//! Helpers for the tests of this crate.

use std::cell::Cell;
use std::sync::Arc;

use bytes::Bytes;
use isthmus_model::{Batch, EncodingId, NO_TTL, Record, RecordFlags, Span};

/// `count` transient messages with bodies of `size` bytes, each different.
pub(crate) fn batch(count: usize, size: usize) -> Arc<Batch> {
    let mut chunk = Vec::new();
    let mut records = Vec::new();
    for i in 0..count {
        let start = chunk.len();
        chunk.resize(start + size, i as u8);
        records.push(Record {
            exchange: Span::new(0, 0),
            routing_key: Span::new(0, 0),
            head: Span::new(0, 0),
            body: Span::new(start, size),
            ttl_ms: NO_TTL,
            priority: 0,
            flags: RecordFlags::default(),
        });
    }
    Arc::new(Batch::new(EncodingId::AMQP_0_9_1, Bytes::from(chunk), records))
}

/// How many cases a property is tested with: `ISTHMUS_CASES` multiplies what a developer waits
/// for.
pub(crate) fn cases(count: u32) -> u32 {
    let factor = std::env::var("ISTHMUS_CASES").ok().and_then(|n| n.parse().ok()).unwrap_or(1);
    count.saturating_mul(factor)
}

/// A fault of an earlier release, which a test restores to show that it would be found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The consumers that wait for a shared limit are woken in no fair order.
    UnorderedWaiters,
    /// The deliveries that a session requeues when its node stops count as failed.
    CountedStops,
    /// An operator's deletions count as acknowledgements.
    UncountedDeletions,
    /// What the broker gives up on is discarded.
    NoParking,
    /// After a failover, a new TTL policy expires the existing backlog.
    UnloggedPolicyTtl,
}

thread_local! {
    static PLANTED: Cell<Option<Fault>> = const { Cell::new(None) };
}

impl Fault {
    /// Restores it for the dispatchers of this thread.
    pub(crate) fn plant(self) {
        PLANTED.set(Some(self));
    }

    pub(crate) fn is_planted(self) -> bool {
        PLANTED.get() == Some(self)
    }
}
