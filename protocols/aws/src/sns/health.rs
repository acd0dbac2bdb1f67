//! What the health model needs to know about deliveries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use isthmus_api::aws::{SnsHealth, TopicFailures};
use parking_lot::MutexGuard;

use super::catalog::{Scan, Selection};
use super::subscription::{Subscription, queue_of};
use super::{dropped, mobile};
use crate::common::shared::Shared;

/// Subscriptions that are read under one lock of the catalog, which every publish needs too.
const SLICE: usize = 100;

/// Failing subscriptions of a topic whose ids are reported.
const NAMED_MAX: usize = 10;

type ByTopic = BTreeMap<(Arc<str>, String), TopicFailures>;

/// Topics with failed deliveries, failing providers, and the subscriptions' dead-letter queues.
pub(crate) fn report(shared: &Shared) -> SnsHealth {
    let (mut topics, mut dead_letter_queues) = (ByTopic::new(), BTreeSet::new());
    let (mut scan, now_ms) = (Scan::new(Selection::All), shared.env.now_ms());
    for (name, row) in dropped::recent(shared, now_ms) {
        let (topic, age) = (entry(&mut topics, name), now_ms.saturating_sub(row.last_ms));
        topic.dropped += row.loss.count;
        topic.since_drop = topic.since_drop.into_iter().chain([Duration::from_millis(age)]).min();
        // The error that has cost messages explains the finding best.
        topic.error = row.loss.detail.as_deref().map(str::to_owned);
    }
    while !scan.is_done() {
        let catalog = shared.sns().catalog();
        let slice = scan.next(&catalog, SLICE);
        MutexGuard::unlock_fair(catalog);
        for subscription in slice {
            let arn = subscription.dead_letter_queue();
            if let Some((_, queue)) = arn.as_deref().and_then(queue_of) {
                dead_letter_queues.insert((Arc::clone(&subscription.key.vhost), queue.into()));
            }
            add_failures(&mut topics, &subscription);
        }
    }
    SnsHealth {
        topics: topics.into_values().collect(),
        providers: mobile::failing_providers(shared),
        dead_letter_queues,
    }
}

fn entry(topics: &mut ByTopic, name: (Arc<str>, String)) -> &mut TopicFailures {
    topics.entry(name).or_insert_with_key(|(vhost, name)| TopicFailures {
        vhost: vhost.to_string(),
        name: name.clone(),
        ..TopicFailures::default()
    })
}

fn add_failures(topics: &mut ByTopic, subscription: &Subscription) {
    let status = subscription.status.lock();
    let is_active = subscription.state.is_active() && subscription.ended_s.is_none();
    // Single phones and devices fail all the time. Their provider is reported instead.
    let has_failed = !subscription.protocol.is_mobile() && status.failed_attempts > 0;
    if !(is_active && (has_failed || status.blocked.is_some())) {
        return;
    }
    let topic =
        entry(topics, (Arc::clone(&subscription.key.vhost), subscription.topic().to_owned()));
    topic.failed_attempts += status.failed_attempts;
    topic.is_blocked |= status.blocked.is_some();
    if let Some(problem) = status.problem() {
        topic.failing += 1;
        topic.error.get_or_insert_with(|| problem.to_owned());
        if topic.failing_ids.len() < NAMED_MAX {
            topic.failing_ids.push(subscription.id().to_owned());
        }
    }
}
