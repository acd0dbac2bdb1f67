//! What the health model needs to know about deliveries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::MutexGuard;
use serde::Serialize;
use serde_json::{Value, json};

use super::catalog::{Scan, Selection};
use super::mobile;
use super::subscription::{Subscription, queue_of};
use crate::endpoint::Shared;

/// Subscriptions that are read under one lock of the catalog, which every publish needs too.
const SLICE: usize = 100;

/// Failing subscriptions of a topic whose ids are reported.
const NAMED_MAX: usize = 10;

/// The failures of a topic's subscriptions, since this node started.
#[derive(Default, Serialize)]
struct Failures {
    vhost: String,
    name: String,
    failing: u64,
    failing_ids: Vec<String>,
    error: Option<String>,
    is_blocked: bool,
    failed_attempts: u64,
    dropped: u64,
}

type ByTopic = BTreeMap<(Arc<str>, String), Failures>;

/// Topics with failed deliveries, failing providers, and the subscriptions' dead-letter queues.
pub(crate) fn report(shared: &Shared) -> Value {
    let (mut topics, mut dead_letter_queues) = (ByTopic::new(), BTreeSet::new());
    let mut scan = Scan::new(Selection::All);
    while !scan.is_done() {
        let catalog = shared.sns.catalog();
        let slice = scan.next(&catalog, SLICE);
        MutexGuard::unlock_fair(catalog);
        for subscription in slice {
            let arn = subscription.dead_letter_queue();
            if let Some((_, queue)) = arn.as_deref().and_then(queue_of) {
                dead_letter_queues.insert((subscription.key.vhost.to_string(), queue.to_owned()));
            }
            add_failures(&mut topics, &subscription);
        }
    }
    json!({
        "topics": topics.values().collect::<Vec<_>>(),
        "providers": mobile::failing_providers(shared),
        "dead_letter_queues": dead_letter_queues,
    })
}

fn add_failures(topics: &mut ByTopic, subscription: &Subscription) {
    let status = subscription.status.lock();
    // Single phones and devices fail all the time. Their provider is reported instead.
    let has_failed = !subscription.protocol.is_mobile() && status.failed_attempts > 0;
    if !subscription.state.is_active() || !(has_failed || status.blocked.is_some()) {
        return;
    }
    let (vhost, name) = (&subscription.key.vhost, subscription.topic());
    let topic = topics.entry((Arc::clone(vhost), name.to_owned())).or_insert_with(|| Failures {
        vhost: vhost.to_string(),
        name: name.to_owned(),
        ..Failures::default()
    });
    topic.failed_attempts += status.failed_attempts;
    topic.dropped += status.dropped;
    topic.is_blocked |= status.blocked.is_some();
    if let Some(problem) = status.problem() {
        topic.failing += 1;
        // The error that has cost messages explains the finding best.
        if topic.error.is_none() || status.dropped > 0 {
            topic.error = Some(problem.to_owned());
        }
        if topic.failing_ids.len() < NAMED_MAX {
            topic.failing_ids.push(subscription.id().to_owned());
        }
    }
}
