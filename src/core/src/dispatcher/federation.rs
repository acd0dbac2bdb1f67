//! Federated queues: their demand, and when mesh links get their messages (ADR 32).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use isthmus_model::federation::ConsumerRole;
use isthmus_model::federation::Demand;
use isthmus_model::{AttachMode, DetachReason, QueueId};

use super::Dispatcher;
use super::queues::Federated;
use crate::Ledger;

/// How long local consumers have first pick. Without it, every moment in which they have no credit
/// would send messages to another member.
const CONSUMERS_FIRST_FOR: Duration = Duration::from_millis(200);

/// The same for pollers, which are away between requests.
const POLLERS_FIRST_FOR: Duration = Duration::from_secs(1);

/// Adds up the receivers that are waiting.
#[derive(Default)]
struct Waiting {
    credit: u32,
    selectors: BTreeSet<Arc<str>>,
    wants_any: bool,
}

impl Waiting {
    /// A receiver without a selector counts only while the queue is empty.
    fn add(&mut self, credit: u32, selector: Option<Arc<str>>, is_empty: bool) {
        match selector {
            Some(selector) => drop(self.selectors.insert(selector)),
            None if is_empty => self.wants_any = true,
            None => return,
        }
        self.credit = self.credit.saturating_add(credit).min(Demand::CREDIT_MAX);
    }
}

impl Dispatcher {
    /// Starts or stops reporting the demand of a queue.
    pub fn set_federated(&mut self, id: QueueId, federated: Option<Federated>) {
        if let Some(queue) = self.queues.get_mut(id) {
            queue.federation_mut().federated = federated;
            self.stats.note_demand(queue);
        }
    }

    /// Cancels the consumers of a queue that are mesh links, which then set themselves up again.
    pub fn cancel_links(&mut self, id: QueueId) {
        let mut links = self.queues.get(id).map(|queue| queue.receivers()).unwrap_or_default();
        links.retain(|key| self.consumers[*key].is_mesh_link());
        for key in links {
            self.consumer_manager().cancel_consumer(key, DetachReason::QueueDeleted);
        }
    }

    /// Whether [`Dispatcher::take_demands`] has anything to report.
    #[inline]
    pub fn has_demand_changes(&self) -> bool {
        !self.stats.demand_changes.is_empty()
    }

    /// The demand of up to `max` federated queues in which something has happened.
    pub fn take_demands(&mut self, max: usize) -> Vec<(QueueId, Demand)> {
        let changes = &mut self.stats.demand_changes;
        let ids: Vec<QueueId> = std::iter::from_fn(|| changes.pop_first()).take(max).collect();
        ids.into_iter().map(|id| (id, self.demand(id))).collect()
    }

    /// What the receivers of a federated queue are waiting for. Browsers and links do not count.
    pub fn demand(&mut self, id: QueueId) -> Demand {
        let Some(queue) = self.queues.get(id) else { return Demand::Absent };
        if let Some(reason) = queue.why_not_federated() {
            return Demand::Refused(reason);
        }
        let (is_empty, is_chosen_from) = (queue.ready.is_empty(), queue.ready.is_chosen_from());
        let mut has_receivers = queue.leased().is_some_and(|leased| !leased.takers.is_empty());
        let mut waiting = Waiting::default();
        if has_receivers {
            waiting.add(1, None, is_empty);
        }
        let now = self.turn.clock.monotonic;
        for poll in queue.federation().into_iter().flat_map(|state| state.polls(now)) {
            has_receivers = true;
            if is_empty || poll.ran_out_at == Some(queue.next) {
                waiting.add(1, poll.selector.clone(), is_empty);
            }
        }
        // Outside of the mesh any negative priority marks a link, as in RabbitMQ.
        let is_in_mesh = queue.is_in_mesh();
        let served: Vec<usize> = queue.consumers.iter().filter(|key| queue.serves(*key)).collect();
        for key in served {
            let consumer = &self.consumers[key];
            if consumer.is_mesh_link()
                || consumer.priority < 0
                    && (!is_in_mesh || consumer.role == ConsumerRole::FederationLink)
                || consumer.mode == AttachMode::Browse
            {
                continue;
            }
            has_receivers = true;
            let is_full = waiting.wants_any && waiting.credit == Demand::CREDIT_MAX;
            if is_full || !is_empty && !is_chosen_from {
                break;
            }
            if is_empty || consumer.has_seen_all {
                let selector = consumer.filter.as_ref().and_then(|filter| filter.0.selector());
                if let (credit @ 1.., 1..) = self.consumer_manager().credit_of(key) {
                    waiting.add(credit, selector, is_empty);
                }
            }
        }
        match waiting {
            Waiting { credit: 0, .. } if has_receivers => Demand::Busy,
            Waiting { credit: 0, .. } => Demand::Absent,
            Waiting { credit, selectors, wants_any } => {
                let selectors = (!wants_any).then(|| selectors.into_iter().collect());
                Demand::Waiting { credit, selectors, is_empty }
            }
        }
    }

    /// Follows the serving of a queue that has federation state: offers mesh links what local
    /// receivers have left.
    pub(super) fn serve_links(&mut self, ledger: &Ledger, id: QueueId) {
        let Some(queue) = self.queues.get(id) else { return };
        self.stats.note_demand(queue);
        let Some(state) = queue.federation().filter(|state| !state.links.is_empty()) else {
            return;
        };
        // A policy may have ordered the queue since its links were attached.
        if queue.ready.groups().is_some() {
            return self.cancel_links(id);
        }
        if queue.ready.is_empty() {
            return;
        }
        let now = self.turn.clock.monotonic;
        let first_for = if state.polls(now).next().is_some() {
            POLLERS_FIRST_FOR
        } else if queue.competing_consumers() > 0 {
            CONSUMERS_FIRST_FOR
        } else {
            Duration::ZERO
        };
        let (left, links) =
            (first_for.saturating_sub(self.ready_age(ledger, id)), state.links.clone());
        let Some(state) = self.queues.get_mut(id).map(|queue| queue.federation_mut()) else {
            return;
        };
        if !left.is_zero() {
            if state.links_due_at <= now {
                state.links_due_at = now + left;
                self.queues.wake_at(now + left, id);
            }
            return;
        }
        state.serves_links = true;
        links.into_iter().for_each(|key| self.consumer_manager().queue_for_turn(key));
        self.serve(ledger, id);
        if let Some(queue) = self.queues.get_mut(id) {
            queue.federation_mut().serves_links = false;
        }
    }
}
