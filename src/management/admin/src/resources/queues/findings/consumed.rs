//! Remembers which queues with a dead-letter exchange have had a consumer.
//!
//! That tells a work queue with a TTL from a delay queue. It is stored, because a queue's counters
//! start from zero in each term, and a restart is when consumers most often fail to return. Queues
//! are known by name, which outlasts a restore from the trash and a new declaration.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use isthmus_broker::QueueStats;
use isthmus_model::{Lifetime, now_ms};

use crate::api::findings::finding::Name;
use crate::api::view::View;
use crate::api::{Api, stored};
use crate::mirror::{QueueFlags, Queues, Wanted};

const STATE: &str = "findings.consumed-queues";

/// Deleted queues that are remembered.
const DELETED_MAX: usize = 1_000;

/// A stalled commit must not delay the findings, which report it.
const STORE_TIMEOUT: Duration = Duration::from_millis(500);

pub(super) struct Consumed {
    names: HashSet<Name>,
    /// What is to be stored, if it has changed. Deleted queues come first, the oldest first.
    changed: Option<Vec<Name>>,
}

fn is_consumed(QueueStats { consumers, counters, .. }: &QueueStats) -> bool {
    // A fetch that is not acknowledged may be an operator's look at the queue.
    let delivered = counters.delivered + counters.delivered_settled;
    *consumers > 0 || delivered + counters.fetched_settled + counters.acknowledged > 0
}

impl Consumed {
    /// The stored queues, and those that this term adds.
    pub(super) fn read(view: &View, known: &Queues) -> Consumed {
        let mut list: Vec<Name> = stored::state(&view.settings, STATE).unwrap_or_default();
        let mut names: HashSet<Name> = list.iter().cloned().collect();
        let (before, hidden) = (list.len(), QueueFlags::INTERNAL | QueueFlags::STREAM);
        let active = QueueFlags::CONSUMERS | QueueFlags::MESSAGES | QueueFlags::RATES;
        for (placed, queue) in
            known.select(|_| true, Wanted { hidden, ..Wanted::with(active) }, now_ms()).0
        {
            let def = &placed.entry.def;
            let name = (Arc::clone(&placed.vhost), Arc::clone(&def.name));
            let options = || view.policies.of_queue(&placed.vhost, def).options(def);
            if def.lifetime == Lifetime::Durable
                && queue.is_some_and(|queue| is_consumed(&queue.stats))
                && !names.contains(&name)
                && options().dead_letter_exchange.is_some()
            {
                names.insert(name.clone());
                list.push(name);
            }
        }
        let changed = (list.len() > before).then(|| {
            let (existing, mut kept): (Vec<Name>, Vec<Name>) = list
                .into_iter()
                .partition(|(vhost, name)| view.topology.queue(vhost, name).is_ok());
            kept.drain(..kept.len().saturating_sub(DELETED_MAX));
            kept.extend(existing);
            kept
        });
        Consumed { names, changed }
    }

    pub(super) fn contains(&self, name: &Name, stats: &QueueStats) -> bool {
        is_consumed(stats) || self.names.contains(name)
    }

    /// If that fails, the next evaluation tries again.
    pub(super) async fn store(&self, api: &Api) {
        if let Some(list) = &self.changed {
            tokio::time::timeout(STORE_TIMEOUT, api.set_state(STATE, list)).await.ok();
        }
    }
}
