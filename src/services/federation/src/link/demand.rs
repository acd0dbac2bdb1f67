//! The demand of a federated queue, as one link knows it.

use isthmus_broker::Broker;
use isthmus_model::QueueId;
use isthmus_model::federation::Demand;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The supervisor writes it, and the link follows it.
#[derive(Default)]
pub(crate) struct DemandCell {
    /// The latest demand, and how many were reported.
    state: Mutex<(Option<Demand>, u64)>,
    changed: Notify,
}

/// Whether they differ in more than credit, which changes with every message.
fn differ(one: &Demand, other: &Demand) -> bool {
    match (one, other) {
        (
            Demand::Waiting { selectors, is_empty, .. },
            Demand::Waiting { selectors: others, is_empty: was_empty, .. },
        ) => selectors != others || is_empty != was_empty,
        _ => one != other,
    }
}

impl DemandCell {
    pub(crate) fn report(&self, demand: &Demand) {
        let (latest, count) = &mut *self.state.lock();
        *count += 1;
        if latest.replace(demand.clone()).is_none_or(|before| differ(&before, demand)) {
            self.changed.notify_one();
        }
    }

    /// Asks the broker, because the next report may be some milliseconds away.
    pub(super) async fn refresh(&self, broker: &Broker, queue: QueueId) {
        let before = self.state.lock().1;
        let demand = broker.demand(queue).await;
        let (latest, count) = &mut *self.state.lock();
        // A report in between may be newer, and none might follow it.
        if *count == before {
            *latest = demand;
        }
    }

    pub(super) fn get(&self) -> Demand {
        self.state.lock().0.clone().unwrap_or_default()
    }

    /// Completes when the demand may have changed. Cancel safe.
    pub(super) async fn changed(&self) {
        self.changed.notified().await;
    }
}
