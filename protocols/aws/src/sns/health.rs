//! What the health model needs to know about deliveries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use isthmus_api::aws::{SnsHealth, TopicFailures};
use parking_lot::MutexGuard;

use super::catalog::{Scan, Selection};
use super::mobile;
use super::subscription::{Subscription, queue_of};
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
    while !scan.is_done() {
        let catalog = shared.sns().catalog();
        let slice = scan.next(&catalog, SLICE);
        MutexGuard::unlock_fair(catalog);
        for subscription in slice {
            let arn = subscription.dead_letter_queue();
            if let Some((_, queue)) = arn.as_deref().and_then(queue_of) {
                dead_letter_queues.insert((Arc::clone(&subscription.key.vhost), queue.into()));
            }
            add_failures(&mut topics, &subscription, now_ms);
        }
    }
    let ended: Vec<_> = {
        let catalog = shared.sns().catalog();
        let gone = catalog.ended.iter().filter(|(key, _)| !catalog.subscriptions.contains_key(key));
        gone.map(|(_, (_, one))| Arc::clone(one)).collect()
    };
    ended.iter().for_each(|subscription| add_failures(&mut topics, subscription, now_ms));
    SnsHealth {
        topics: topics.into_values().collect(),
        providers: mobile::failing_providers(shared),
        dead_letter_queues,
    }
}

fn add_failures(topics: &mut ByTopic, subscription: &Subscription, now_ms: u64) {
    let status = subscription.status.lock();
    let is_active = subscription.state.is_active() && subscription.ended_s.is_none();
    let drops = status.drops.recent(now_ms);
    // Single phones and devices fail all the time. Their provider is reported instead.
    let has_failed = !subscription.protocol.is_mobile()
        && (is_active && status.failed_attempts > 0 || drops.is_some());
    if !(has_failed || is_active && status.blocked.is_some()) {
        return;
    }
    let (vhost, name) = (&subscription.key.vhost, subscription.topic());
    let topic =
        topics.entry((Arc::clone(vhost), name.to_owned())).or_insert_with(|| TopicFailures {
            vhost: vhost.to_string(),
            name: name.to_owned(),
            ..TopicFailures::default()
        });
    if let Some((count, age)) = drops {
        topic.dropped += count;
        topic.since_drop = Some(topic.since_drop.map_or(age, |other| other.min(age)));
    }
    if !is_active {
        topic.has_ended_subscription = true;
        topic.error = topic.error.take().or_else(|| status.last_error.clone());
        return;
    }
    topic.failed_attempts += status.failed_attempts;
    topic.is_blocked |= status.blocked.is_some();
    if let Some(problem) = status.problem() {
        topic.failing += 1;
        // The error that has cost messages explains the finding best.
        if topic.error.is_none() || drops.is_some() {
            topic.error = Some(problem.to_owned());
        }
        if topic.failing_ids.len() < NAMED_MAX {
            topic.failing_ids.push(subscription.id().to_owned());
        }
    }
}
