//! One consumer, and the window that it may share with others.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use isthmus_model::federation::ConsumerRole;
use isthmus_model::{
    AttachMode, ConsumerId, Credit, QueueId, SessionId, SharedFilter, Time, WindowId,
};

use crate::dispatcher::queues::{Keys, Queue, Ranges, Timeout};
use crate::dispatcher::streams::Reader;

/// The order in which consumers become the single active one, the smallest first: by priority, then the
/// oldest.
pub(crate) type Seniority = (Reverse<i64>, u64);

/// One consumer.
#[derive(Debug)]
pub(crate) struct Consumer {
    /// Unique, unlike its key in the table.
    pub(crate) number: u64,
    pub(crate) session: SessionId,
    pub(crate) id: ConsumerId,
    pub(crate) queue: QueueId,
    pub(crate) mode: AttachMode,
    /// Whether it only looks ([`Attach::look`]), and does not count as a consumer.
    pub(crate) look: bool,
    /// Whether messages of its own session are not enqueued for it.
    pub(crate) no_local: bool,
    /// See [`Attach::FLAGS_FAILED_ONLY`].
    pub(crate) flags_failed_only: bool,
    pub(crate) role: ConsumerRole,
    /// See [`YIELDING_CONSUMER`](super::YIELDING_CONSUMER).
    pub(crate) yields: bool,
    /// Higher ones are served first.
    pub(crate) priority: i64,
    pub(crate) credit: Credit,
    /// After how many milliseconds a message that it holds is requeued. This replaces any timeout.
    pub(crate) lease_ms: Option<u64>,
    pub(crate) timeout: Timeout,
    /// Deliveries that it has not settled.
    pub(crate) unsettled: u32,
    /// When it last settled one, or got the first of them, in monotonic time.
    pub(crate) progress_at: Time,
    /// The longest time that it has taken to settle the next one.
    pub(crate) slowest: Duration,
    /// Deliveries since it was attached.
    pub(crate) delivered: u64,
    /// The number of its latest delivery among those of all consumers.
    pub(super) served_at: u64,
    /// Messages that it has given back as undeliverable here, if any.
    pub(crate) declined: Option<Box<Ranges>>,
    /// Whether it is among the queue's turns.
    pub(crate) has_turn: bool,
    /// What it wants; `None` for everything.
    pub(crate) filter: Option<SharedFilter>,
    /// The name that its client knows it by.
    pub(crate) tag: Arc<str>,
    /// Its position, if it consumes from a stream.
    pub(crate) reader: Option<Box<Reader>>,
    /// Whether it chooses or reads a stream, and had seen every message when its queue was last served.
    pub(crate) has_seen_all: bool,
    /// Whether it is among those that wait for their shared window.
    pub(super) waits_for_window: bool,
    /// Whether it is among those that wait for room in their session's outbox.
    pub(super) waits_for_outbox: bool,
}

/// Credit that consumers of a session share.
#[derive(Debug, Default)]
pub(crate) struct CreditWindow {
    pub(crate) limit: Option<u32>,
    pub(crate) used: u32,
    /// Consumers that got nothing because it was full.
    pub(crate) waiting: Keys,
}

impl CreditWindow {
    /// How many more deliveries it allows.
    pub(crate) fn left(&self) -> u32 {
        self.limit.map_or(u32::MAX, |limit| limit.saturating_sub(self.used))
    }
}

impl Consumer {
    #[inline]
    pub(crate) fn is_mesh_link(&self) -> bool {
        self.role == ConsumerRole::MeshLink
    }

    /// It is ended if it holds a message for longer than this.
    #[inline]
    pub(crate) fn timeout_ms(&self, queue: &Queue) -> Option<u64> {
        self.timeout.ms(queue.consumer_timeout_ms())
    }

    /// Browsers and operators' jobs, which look with a filter, also work on a paused queue. Nor do they
    /// wait for its rate or its keys.
    pub(crate) fn obeys_pause(&self) -> bool {
        self.mode != AttachMode::Browse && !(self.look && self.filter.is_some())
    }

    #[inline]
    pub(super) fn add_unsettled(&mut self, len: u32, now: Time) {
        if self.unsettled == 0 {
            self.progress_at = now;
        }
        self.unsettled += len;
    }

    #[inline]
    pub(super) fn note_settled(&mut self, len: u32, now: Time) {
        self.unsettled -= len;
        self.slowest = self.slowest.max(now.since(self.progress_at));
        self.progress_at = now;
    }

    /// The window it shares with others.
    pub(crate) fn window(&self) -> Option<WindowId> {
        match self.credit {
            Credit::Window { shared, .. } if self.mode == AttachMode::Consume => shared,
            _ => None,
        }
    }

    /// How many more deliveries its own credit allows.
    pub(super) fn own_credit(&self) -> u32 {
        match self.credit {
            Credit::Window { limit: Some(limit), .. } if self.mode == AttachMode::Consume => {
                limit.saturating_sub(self.unsettled)
            }
            Credit::Window { .. } | Credit::Unlimited => u32::MAX,
            Credit::Explicit { credit, .. } => credit,
            Credit::UpTo { total, .. } => {
                u32::try_from(total.saturating_sub(self.delivered)).unwrap_or(u32::MAX)
            }
        }
    }

    /// Sets its credit. What is counted from the attach becomes explicit credit.
    pub(crate) fn set_credit(&mut self, credit: Credit) {
        self.credit = credit;
        if let Credit::UpTo { drain, .. } = credit {
            self.credit = Credit::Explicit { credit: self.own_credit(), drain, deadline: Time(0) };
        }
    }

    /// Its place among those that may become the single active consumer.
    pub(super) fn seniority(&self) -> Seniority {
        (Reverse(self.priority), self.number)
    }

    /// Whether it gives up credit at `now` that it cannot use.
    pub(super) fn drains_at(&self, now: Time) -> bool {
        matches!(self.credit, Credit::Explicit { credit, drain: true, deadline }
            if credit > 0 && deadline <= now)
    }
}
