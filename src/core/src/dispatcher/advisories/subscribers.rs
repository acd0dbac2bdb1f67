//! The subscriptions to advisories in one virtual host.
//!
//! Their bindings are kept apart from the virtual host's, so no published message can follow them.

use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_model::advisory::{Advisory, Reports, TOPIC_EXCHANGE};
use isthmus_model::{BindingDef, BindingFilter, CommandError, QueueId, SessionId, Table};

use super::BACKLOG_MAX;
use crate::dispatcher::queues::{Queue, Queues};
use crate::topology::{KeyPattern, Topology};

/// The name of the only virtual host in [`Subscribers::routes`].
const VHOST: &str = "/";

/// The most advisory topics of a subscription; a composite destination has no more parts.
const PATTERNS_MAX: usize = 100;

/// Unacknowledged advisories that do not count as waiting: the largest default prefetch. Clients may
/// acknowledge only when a part of it is used.
const PREFETCHED_MAX: u64 = 32_768;

/// The bytes that each waiting advisory may have, on average.
const AVERAGE_BYTES_MAX: u64 = 4096;

#[derive(Default)]
pub(super) struct Subscribers {
    subscriptions: BTreeMap<QueueId, Subscription>,
    /// The bindings whose replay has begun.
    routes: Topology,
    /// What this turn reports.
    outgoing: BTreeMap<QueueId, Vec<Advisory>>,
    /// Advisories that were dropped since this was last reset.
    pub(super) dropped: u64,
}

struct Subscription {
    session: SessionId,
    user: Arc<str>,
    filter: Option<Arc<dyn BindingFilter>>,
    patterns: Vec<(BindingDef, KeyPattern)>,
    /// Advisories that its connection has not returned yet.
    reported: u64,
}

impl Subscribers {
    pub(super) fn is_empty(&self) -> bool {
        self.subscriptions.is_empty()
    }

    /// Adds a pattern to the subscription of `queue`, and returns its number.
    pub(super) fn add(
        &mut self,
        queue: &Queue,
        (session, user): (SessionId, &Arc<str>),
        filter: Option<Arc<dyn BindingFilter>>,
        pattern: (BindingDef, KeyPattern),
    ) -> Result<usize, CommandError> {
        self.routes.declare_vhost(VHOST);
        self.routes.declare_system_queue(VHOST, Arc::clone(&queue.def), queue.id)?;
        let subscription = self.subscriptions.entry(queue.id).or_insert_with(|| {
            let (user, patterns) = (Arc::clone(user), Vec::new());
            Subscription { session, user, filter, patterns, reported: 0 }
        });
        if subscription.patterns.len() == PATTERNS_MAX {
            let text = format!("a subscription may have at most {PATTERNS_MAX} advisory topics");
            return Err(CommandError::Limit(text));
        }
        subscription.patterns.push(pattern);
        Ok(subscription.patterns.len() - 1)
    }

    pub(super) fn remove(&mut self, queue: &Queue) {
        if self.subscriptions.remove(&queue.id).is_some() {
            self.routes.delete_queue(VHOST, &queue.def.name).ok();
        }
    }

    /// Lets new events follow a pattern.
    pub(super) fn activate(&mut self, queue: QueueId, pattern: usize) {
        if let Some((def, _)) = self.subscriptions.get(&queue).and_then(|s| s.patterns.get(pattern))
        {
            // Its connection evaluates the selector. The queue and the key were checked before.
            self.routes
                .bind(VHOST, &BindingDef { arguments: Table::default(), ..def.clone() })
                .ok();
        }
    }

    /// What all advisory topics that match a pattern begin with.
    pub(super) fn prefix(&self, queue: QueueId, pattern: usize) -> Option<&str> {
        let (def, _) = self.subscriptions.get(&queue)?.patterns.get(pattern)?;
        Some(def.routing_key.split(['*', '#']).next()?.trim_end_matches('.'))
    }

    /// Whether a pattern is the first of its subscription that matches `topic`.
    pub(super) fn replays(&self, queue: QueueId, pattern: usize, topic: &str) -> bool {
        let patterns = self.subscriptions.get(&queue).map(|found| &found.patterns);
        patterns.and_then(|all| all.iter().position(|(_, each)| each.matches(topic)))
            == Some(pattern)
    }

    /// The subscriptions to an advisory topic.
    pub(super) fn of(&self, topic: &str) -> Vec<QueueId> {
        let mut found = Vec::new();
        self.routes.route(VHOST, TOPIC_EXCHANGE, &[topic], &mut Table::default, &mut found).ok();
        found
    }

    /// Reports an event to a subscription, unless too many wait for it. `existing` is the size of a
    /// full replay.
    pub(super) fn report(&mut self, queues: &Queues, id: QueueId, event: &Advisory, existing: u64) {
        let (Some(subscription), Some(queue)) = (self.subscriptions.get_mut(&id), queues.get(id))
        else {
            return;
        };
        if event.subject.is_hidden_from(&subscription.user) {
            return;
        }
        let ((ready, bytes), max) = (queue.waiting(), BACKLOG_MAX + existing);
        let waiting =
            subscription.reported + ready + queue.unacked().saturating_sub(PREFETCHED_MAX);
        if waiting >= max || bytes >= max * AVERAGE_BYTES_MAX {
            self.dropped += 1;
        } else {
            subscription.reported += 1;
            self.outgoing.entry(id).or_default().push(event.clone());
        }
    }

    /// Takes out what this turn reports to the next connection.
    pub(super) fn take_reports(&mut self) -> Option<(SessionId, Reports)> {
        let (queue, advisories) = self.outgoing.pop_first()?;
        let Subscription { session, filter, .. } = self.subscriptions.get(&queue)?;
        Some((*session, Reports { queue, filter: filter.clone(), advisories }))
    }

    /// A connection has returned `count` advisories; `false` if it has no such subscription.
    pub(super) fn returned(&mut self, session: SessionId, queue: QueueId, count: u64) -> bool {
        let found = self.subscriptions.get_mut(&queue).filter(|found| found.session == session);
        found.map(|found| found.reported = found.reported.saturating_sub(count)).is_some()
    }
}
