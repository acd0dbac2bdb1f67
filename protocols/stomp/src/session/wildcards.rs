//! Subscriptions to all queues that match a wildcard, such as `/queue/orders.>`. Each queue gets a
//! consumer, and a periodic search finds new ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use isthmus_contract::jms::binding_key;
use isthmus_contract::{Attach, Command, TopologyChange};
use isthmus_model::internal::Internal;
use isthmus_model::{ConsumerId, Time};

use super::StompSession;
use super::connect::Phase;
use super::pending::{FrameNumber, Purpose};

const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

/// Wildcards per connection. Each costs the broker a search per interval.
pub(super) const WILDCARDS_MAX: usize = 100;

struct Wildcard {
    /// The template of its consumers, with the wildcard as the queue.
    attach: Attach,
    /// The queues that have a consumer.
    attached: BTreeSet<Arc<str>>,
    /// Not tried again while they exist, because every refusal is logged.
    refused: BTreeSet<Arc<str>>,
    is_searching: bool,
}

/// The wildcards of a connection. Each has a consumer ID that is never attached.
#[derive(Default)]
pub(super) struct Wildcards {
    /// Those whose SUBSCRIBE still waits for other destinations.
    marked: BTreeSet<ConsumerId>,
    active: BTreeMap<ConsumerId, Wildcard>,
    /// The wildcard and queue of each consumer.
    matches: BTreeMap<ConsumerId, (ConsumerId, Arc<str>)>,
    search_at: Option<Time>,
}

impl Wildcards {
    pub(super) fn has_room(&self) -> bool {
        self.marked.len() + self.active.len() < WILDCARDS_MAX
    }

    pub(super) fn mark(&mut self, consumer: ConsumerId) {
        self.marked.insert(consumer);
    }

    pub(super) fn take_mark(&mut self, consumer: ConsumerId) -> bool {
        self.marked.remove(&consumer)
    }

    pub(super) fn remove(&mut self, consumer: ConsumerId) {
        self.active.remove(&consumer);
        self.matches.remove(&consumer);
    }

    pub(super) fn next_search(&self) -> Time {
        self.search_at.unwrap_or(Time::NEVER)
    }
}

impl StompSession {
    pub(super) fn add_wildcard(&mut self, frame: FrameNumber, attach: Attach) {
        let (id, attached, refused) = (attach.consumer, BTreeSet::new(), BTreeSet::new());
        self.wildcards
            .active
            .insert(id, Wildcard { attach, attached, refused, is_searching: false });
        self.wildcards.search_at.get_or_insert(self.now + SEARCH_INTERVAL);
        self.search(frame, id);
    }

    pub(super) fn search_if_due(&mut self) {
        if self.now < self.wildcards.next_search() {
            return;
        }
        let active = &self.wildcards.active;
        self.wildcards.search_at = (!active.is_empty()).then(|| self.now + SEARCH_INTERVAL);
        if active.is_empty() || self.is_stopped() || active.values().any(|each| each.is_searching) {
            return;
        }
        let frame = self.pending.add_before(None);
        let all = Vec::from_iter(active.keys().copied());
        for id in all {
            self.search(frame, id);
        }
    }

    fn search(&mut self, frame: FrameNumber, id: ConsumerId) {
        let Some(wildcard) = self.wildcards.active.get_mut(&id) else { return };
        wildcard.is_searching = true;
        let pattern = binding_key(&wildcard.attach.queue).into();
        self.ask_topology(frame, Purpose::Search(id), TopologyChange::FindQueues { pattern });
    }

    /// Attaches consumers to the new ones among the queues that a search has found.
    pub(super) fn attach_matches(
        &mut self,
        frame: FrameNumber,
        id: ConsumerId,
        names: &[Arc<str>],
    ) {
        if !matches!(self.phase, Phase::Running) {
            return;
        }
        let Some(mut wildcard) = self.wildcards.active.remove(&id) else { return };
        wildcard.is_searching = false;
        wildcard.refused =
            names.iter().filter(|name| wildcard.refused.contains(*name)).cloned().collect();
        // Internal queues hold the messages of other clients' subscriptions.
        for name in names.iter().filter(|name| Internal::of_name(name).is_none()) {
            if wildcard.attached.contains(name) || wildcard.refused.contains(name) {
                continue;
            }
            let max = self.config.subscriptions_max;
            let Some(consumer) = self.subscriptions.add_consumer(id, max) else { break };
            wildcard.attached.insert(Arc::clone(name));
            self.wildcards.matches.insert(consumer, (id, Arc::clone(name)));
            let attach = Attach { consumer, queue: Arc::clone(name), ..wildcard.attach.clone() };
            self.ask_for(frame, Purpose::Match(consumer), |token| {
                Command::Attach(Attach { token, ..attach })
            });
        }
        self.wildcards.active.insert(id, wildcard);
    }

    /// Forgets a consumer whose queue was deleted or has refused it. Returns whether it belonged to a
    /// wildcard.
    pub(super) fn drop_match(&mut self, consumer: ConsumerId, may_retry: bool) -> bool {
        let Some((id, queue)) = self.wildcards.matches.remove(&consumer) else { return false };
        self.subscriptions.remove_consumer(consumer);
        if let Some(wildcard) = self.wildcards.active.get_mut(&id) {
            wildcard.attached.remove(&queue);
            wildcard.refused.extend((!may_retry).then_some(queue));
        }
        true
    }
}
