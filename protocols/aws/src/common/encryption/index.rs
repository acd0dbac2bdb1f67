//! Finds the queues for which clients have requested encryption, for the health findings.

use std::collections::BTreeSet;
use std::sync::Arc;

use isthmus_broker::{Broker, QueueName, Unrestricted};
use isthmus_contract::Command;
use isthmus_model::{CommandError, Lifetime, Reply, TopologyChange};
use parking_lot::Mutex;

use crate::common::queue::settings::requested_key;

/// Queues that are described in one turn of the broker.
const SLICE: usize = 256;

/// Beyond this many unread changes the index is dropped, and rebuilt if it is needed again.
const CHANGED_MAX: usize = 10_000;

/// The queues that request encryption. Only the shard has their attributes, so all queues are
/// described once in a term, and after that only those that have changed.
#[derive(Default)]
pub(crate) struct QueueIndex {
    /// The queues that were redefined since the last list; `None` if that is not known.
    changed: Mutex<Option<BTreeSet<QueueName>>>,
    /// `None` while it is updated, so that an update that fails or is cancelled leaves no gaps.
    requesting: tokio::sync::Mutex<Option<BTreeSet<QueueName>>>,
}

impl QueueIndex {
    /// Changes may have been missed, as while another node was the leader.
    pub(crate) fn reset(&self) {
        *self.changed.lock() = None;
    }

    /// These queues were created or deleted, or their attributes were set.
    pub(crate) fn note(&self, queues: &BTreeSet<QueueName>) {
        let mut changed = self.changed.lock();
        changed.take_if(|changed| changed.len() + queues.len() > CHANGED_MAX);
        if let Some(changed) = &mut *changed {
            changed.extend(queues.iter().cloned());
        }
    }

    pub(crate) async fn list(&self, broker: &Broker) -> Option<Vec<QueueName>> {
        let mut stored = self.requesting.lock().await;
        let changed = self.changed.lock().replace(BTreeSet::new());
        let (mut requesting, candidates) = match stored.take().zip(changed) {
            Some((requesting, changed)) => (requesting, Vec::from_iter(changed)),
            None => (BTreeSet::new(), durable_queues(broker).await?),
        };
        let by_vhost = candidates.chunk_by(|one, other| one.0 == other.0);
        for slice in Vec::from_iter(by_vhost.flat_map(|queues| queues.chunks(SLICE))) {
            for (queue, requests) in slice.iter().zip(describe(broker, slice).await?) {
                match requests {
                    true => requesting.insert(queue.clone()),
                    false => requesting.remove(queue),
                };
            }
        }
        Some(stored.insert(requesting).iter().cloned().collect())
    }
}

/// All durable queues, grouped by virtual host.
async fn durable_queues(broker: &Broker) -> Option<Vec<QueueName>> {
    let topology = broker.inspect(|leader| leader.dispatcher().topology().clone()).await?;
    let collect = move || {
        let mut all = Vec::new();
        for vhost in topology.vhosts() {
            let queues = topology.unsorted_queues(vhost).into_iter().flatten();
            let durable = queues.filter(|entry| entry.def.lifetime == Lifetime::Durable);
            all.extend(durable.map(|entry| (Arc::clone(vhost), Arc::clone(&entry.def.name))));
        }
        all
    };
    broker.blocking("encryption", collect).await
}

/// Whether each of these queues of one virtual host exists and requests encryption.
async fn describe(broker: &Broker, queues: &[QueueName]) -> Option<Vec<bool>> {
    let client = match broker.client(Arc::clone(&queues.first()?.0), Box::new(Unrestricted)).await {
        Ok(client) => client,
        Err(CommandError::NotLeader) => return None,
        // The virtual host was deleted.
        Err(_) => return Some(vec![false; queues.len()]),
    };
    let command = |(_, name): &QueueName| {
        let change = TopologyChange::DescribeQueue { name: Arc::clone(name) };
        move |token| Command::Topology { token, change }
    };
    let commands: Vec<_> = queues.iter().map(command).collect();
    let requests = |reply| match reply {
        Ok(Reply::QueueDescription(queue)) => requested_key(&queue.attributes).is_some(),
        _ => false,
    };
    Some(client.ask_all(commands).await.ok()?.into_iter().map(requests).collect())
}
