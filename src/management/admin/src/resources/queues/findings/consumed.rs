//! Remembers which queues with a dead-letter exchange have had a consumer.
//!
//! That tells a work queue with a TTL from a delay queue. It is stored, because a queue's counters
//! start from zero in each term, and a restart is when consumers most often fail to return.

use std::collections::BTreeSet;
use std::time::Duration;

use isthmus_broker::QueueStats;
use isthmus_model::{Lifetime, QueueId, now_ms};

use crate::api::view::View;
use crate::api::{Api, stored};
use crate::mirror::{QueueFlags, Queues, Wanted};

const STATE: &str = "findings.consumed-queues";

/// A stalled commit must not delay the findings, which report it.
const STORE_TIMEOUT: Duration = Duration::from_millis(500);

pub(super) struct Consumed {
    ids: BTreeSet<u64>,
    has_changed: bool,
}

fn is_consumed(QueueStats { consumers, counters, .. }: &QueueStats) -> bool {
    *consumers > 0 || counters.acknowledged + counters.delivered_settled > 0
}

impl Consumed {
    /// The stored queues, and those that this term adds.
    pub(super) fn read(view: &View, known: &Queues) -> Consumed {
        let mut ids: BTreeSet<u64> = stored::state(&view.settings, STATE).unwrap_or_default();
        let (before, hidden) = (ids.len(), QueueFlags::INTERNAL | QueueFlags::STREAM);
        let active = QueueFlags::CONSUMERS | QueueFlags::MESSAGES | QueueFlags::RATES;
        for (placed, queue) in
            known.select(|_| true, Wanted { hidden, ..Wanted::with(active) }, now_ms()).0
        {
            let (id, def) = (placed.entry.id.0, &placed.entry.def);
            let options = || view.policies.of_queue(&placed.vhost, def).options(def);
            if def.lifetime == Lifetime::Durable
                && queue.is_some_and(|queue| is_consumed(&queue.stats))
                && !ids.contains(&id)
                && options().dead_letter_exchange.is_some()
            {
                ids.insert(id);
            }
        }
        let has_changed = ids.len() > before;
        if has_changed {
            let all = known.select(|_| true, Wanted { hidden, ..Wanted::ALL }, now_ms()).0;
            ids = all.map(|(placed, _)| placed.entry.id.0).filter(|id| ids.contains(id)).collect();
        }
        Consumed { ids, has_changed }
    }

    pub(super) fn contains(&self, id: QueueId, stats: &QueueStats) -> bool {
        is_consumed(stats) || self.ids.contains(&id.0)
    }

    /// If that fails, the next evaluation tries again.
    pub(super) async fn store(&self, api: &Api) {
        if self.has_changed && api.has_local_admin() {
            tokio::time::timeout(STORE_TIMEOUT, api.set_state(STATE, &self.ids)).await.ok();
        }
    }
}
