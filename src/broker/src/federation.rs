//! What federation links need from the leader: changes of the topology, and the demand of queues.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use isthmus_core::topology::Topology;
use isthmus_core::{Dispatcher, Federated};
use isthmus_model::QueueId;
use isthmus_model::federation::Demand;
use tokio::sync::Notify;

use crate::Broker;

/// Wakes the federation service, so that it need not poll. Each notice has one reader.
#[derive(Debug, Default)]
pub struct FederationNotices {
    /// The topology has changed.
    pub topology: Notify,
    /// [`Broker::take_demands`] has something to report.
    pub demand: Notify,
    is_watched: AtomicBool,
    revision: AtomicU64,
}

impl FederationNotices {
    /// Switches the notices on or off. Brokers without links pay nothing for them.
    pub fn watch(&self, is_watched: bool) {
        self.is_watched.store(is_watched, Ordering::Relaxed);
    }

    /// Called in each turn.
    #[inline]
    pub(crate) fn follow(&self, dispatcher: &Dispatcher) {
        if !self.is_watched.load(Ordering::Relaxed) {
            return;
        }
        let revision = dispatcher.topology().revision();
        if self.revision.swap(revision, Ordering::Relaxed) != revision {
            self.topology.notify_one();
        }
        if dispatcher.has_demand_changes() {
            self.demand.notify_one();
        }
    }
}

/// Each of these returns `None` if this node does not lead.
impl Broker {
    /// A snapshot of the leader's topology.
    pub async fn topology(&self) -> Option<Topology> {
        self.inspect(|leader| leader.dispatcher().topology().clone()).await
    }

    /// Starts or stops reporting the demand of queues.
    pub async fn set_federated(&self, queues: Vec<(QueueId, Option<Federated>)>) -> Option<()> {
        self.look(move |engine| {
            let dispatcher = engine.dispatcher_mut()?;
            queues.into_iter().for_each(|(id, federated)| dispatcher.set_federated(id, federated));
            Some(())
        })
        .await
    }

    /// Cancels the consumers of `queue` that are links of other mesh members.
    pub async fn cancel_links(&self, queue: QueueId) -> Option<()> {
        self.look(move |engine| {
            engine.dispatcher_mut().map(|dispatcher| dispatcher.cancel_links(queue))
        })
        .await
    }

    /// The demand of up to `max` federated queues in which something has happened.
    pub async fn take_demands(&self, max: usize) -> Option<Vec<(QueueId, Demand)>> {
        self.look(move |engine| Some(engine.dispatcher_mut()?.take_demands(max))).await
    }

    /// The current demand of one federated queue.
    pub async fn demand(&self, queue: QueueId) -> Option<Demand> {
        self.look(move |engine| Some(engine.dispatcher_mut()?.demand(queue))).await
    }
}
