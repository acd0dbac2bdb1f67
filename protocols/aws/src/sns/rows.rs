//! Topics and subscriptions as the management API shows them.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use isthmus_model::SettingKey;
use serde_json::{Value, json};

use super::actor::{Actor, Need, stored_subscriber};
use super::catalog::{SLICE, Scan, Selection, after};
use super::listing::{Item, Items};
use super::replay::Progress;
use super::routing;
use super::subscription::{Protocol, State, Subscription};
use super::topic::Topic;
use crate::endpoint::Shared;
use crate::error::{Code, Error};

pub(super) struct TopicRow {
    topic: Arc<Topic>,
    confirmed: usize,
    pending: usize,
    failing: usize,
}

impl TopicRow {
    pub(super) async fn of(shared: &Shared, topic: &Arc<Topic>) -> TopicRow {
        let [confirmed, pending, _] = shared.sns.catalog().counts(&topic.key);
        let failing = failing(shared, Selection::Topic(topic.key.clone())).await.values().sum();
        TopicRow { topic: Arc::clone(topic), confirmed, pending, failing }
    }
}

impl Item for TopicRow {
    fn texts(&self) -> [&str; 3] {
        [&self.topic.key.name, self.topic.get("DisplayName").unwrap_or_default(), ""]
    }

    fn text(&self, field: &str) -> Option<&str> {
        match field {
            "vhost" => Some(&self.topic.key.vhost),
            "arn" => Some(&self.topic.arn),
            _ => None,
        }
    }

    fn number(&self, field: &str) -> Option<u64> {
        match field {
            "fifo" => Some(self.topic.is_fifo().into()),
            "subscriptions_confirmed" => Some(self.confirmed as u64),
            "subscriptions_pending" => Some(self.pending as u64),
            "subscriptions_failing" => Some(self.failing as u64),
            _ => None,
        }
    }

    fn show(&self, _: &Shared) -> Value {
        let topic = &self.topic;
        json!({
            "name": &*topic.key.name,
            "vhost": &*topic.key.vhost,
            "arn": topic.arn,
            "fifo": topic.is_fifo(),
            "display_name": topic.get("DisplayName"),
            "subscriptions_confirmed": self.confirmed,
            "subscriptions_pending": self.pending,
            "subscriptions_failing": self.failing,
        })
    }
}

pub(super) struct SubscriptionRow {
    pub(super) subscription: Arc<Subscription>,
    /// The endpoint without a password or phone number that the user may not see. Filters must use
    /// it too, or they would reveal the secret.
    masked: Option<String>,
}

impl SubscriptionRow {
    pub(super) fn new(actor: &Actor<'_>, subscription: Arc<Subscription>) -> SubscriptionRow {
        let masked = match actor.shown_endpoint(&subscription) {
            Cow::Borrowed(_) => None,
            Cow::Owned(masked) => Some(masked),
        };
        SubscriptionRow { subscription, masked }
    }

    pub(super) fn endpoint(&self) -> &str {
        self.masked.as_deref().unwrap_or(&self.subscription.endpoint)
    }

    fn state(&self) -> &'static str {
        let state = self.subscription.state;
        if state.is_active() { "confirmed" } else { state.name() }
    }
}

impl Item for SubscriptionRow {
    fn texts(&self) -> [&str; 3] {
        [self.endpoint(), self.subscription.topic(), self.subscription.id()]
    }

    fn text(&self, field: &str) -> Option<&str> {
        let subscription = &self.subscription;
        match field {
            "name" if subscription.protocol == Protocol::Sqs => self.endpoint().rsplit(':').next(),
            "endpoint" => Some(self.endpoint()),
            "id" => Some(subscription.id()),
            "topic" => Some(subscription.topic()),
            "vhost" => Some(&subscription.key.vhost),
            "protocol" => Some(subscription.protocol.name()),
            "state" => Some(self.state()),
            _ => None,
        }
    }

    fn number(&self, field: &str) -> Option<u64> {
        let status = self.subscription.status.lock();
        match field {
            "pending_confirmation" => Some((self.subscription.state == State::Pending).into()),
            "problem" => Some(status.problem().is_some().into()),
            "blocked" => Some(status.blocked.is_some().into()),
            "delivered" => Some(status.delivered),
            "failed_attempts" => Some(status.failed_attempts),
            "dead_lettered" => Some(status.dead_lettered),
            "dropped" => Some(status.dropped),
            _ => None,
        }
    }

    fn show(&self, shared: &Shared) -> Value {
        let subscription = &self.subscription;
        let subscriber = stored_subscriber(&subscription.subscriber).ok();
        let queue = routing::local_queue(shared, subscription);
        let replay = Progress::of(shared, subscription);
        let status = subscription.status.lock();
        json!({
            "id": subscription.id(),
            "arn": subscription.arn,
            "vhost": &*subscription.key.vhost,
            "topic": subscription.topic(),
            "protocol": subscription.protocol.name(),
            "endpoint": self.endpoint(),
            "queue": queue,
            "state": self.state(),
            "state_since": subscription.since_s * 1_000,
            "pending_confirmation": subscription.state == State::Pending,
            "user": subscriber.as_ref().map(|subscriber| subscriber.user()),
            "attributes": subscription.attributes,
            "direct": status.direct,
            "replay_status": replay.map(|progress| progress.status.name()),
            "paused": subscription.is_paused(),
            "waiting": null,
            "delivered": status.delivered,
            "failed_attempts": status.failed_attempts,
            "dead_lettered": status.dead_lettered,
            "dropped": status.dropped,
            "blocked": status.blocked,
            "last_error": status.last_error,
            "problem": status.problem(),
        })
    }

    fn outbox(&self) -> Option<(&Arc<str>, String)> {
        let subscription = &self.subscription;
        let has_outbox = !subscription.status.lock().lacks_outbox;
        has_outbox.then(|| (&subscription.key.vhost, subscription.outbox()))
    }
}

/// Calls `each` with some subscriptions, a slice at a time.
pub(super) async fn visit(
    shared: &Shared,
    selection: Selection,
    mut each: impl FnMut(Vec<Arc<Subscription>>),
) {
    let mut scan = Scan::new(selection);
    loop {
        let slice = scan.next(&shared.sns.catalog(), SLICE);
        each(slice);
        if scan.is_done() {
            return;
        }
        tokio::task::yield_now().await;
    }
}

/// How many subscriptions have a problem, by the name of their topic.
async fn failing(shared: &Shared, selection: Selection) -> HashMap<String, usize> {
    let mut counts = HashMap::new();
    visit(shared, selection, |slice| {
        for one in slice.iter().filter(|one| one.status.lock().problem().is_some()) {
            *counts.entry(one.topic().to_owned()).or_default() += 1;
        }
    })
    .await;
    counts
}

/// The topics that follow `last` in its virtual host, up to a slice.
fn next_topics(shared: &Shared, last: SettingKey) -> Vec<TopicRow> {
    let catalog = shared.sns.catalog();
    let row = |topic: &Arc<Topic>| {
        let [confirmed, pending, _] = catalog.counts(&topic.key);
        TopicRow { topic: Arc::clone(topic), confirmed, pending, failing: 0 }
    };
    after(&catalog.topics, last).take(SLICE).map(row).collect()
}

pub(super) async fn add_topics(actor: &Actor<'_>, items: &mut Items) {
    let failing = failing(actor.shared, Selection::Vhost(Arc::clone(&actor.vhost))).await;
    let mut last = Topic::key(&actor.vhost, "");
    loop {
        let slice = next_topics(actor.shared, last);
        let Some(end) = slice.last() else { return };
        last = end.topic.key.clone();
        for mut row in slice {
            row.failing = failing.get(&*row.topic.key.name).copied().unwrap_or(0);
            items.push(Box::new(row));
        }
        tokio::task::yield_now().await;
    }
}

fn is_administrator(actor: &Actor<'_>) -> bool {
    actor.user.tags().iter().any(|tag| tag == "administrator")
}

/// The URLs of endpoints often hold secrets, so seeing the virtual host is not enough.
pub(super) async fn may_see_subscriptions(actor: &Actor<'_>, topic: &str) -> Result<(), Error> {
    if is_administrator(actor) { Ok(()) } else { actor.may(Need::Any, topic).await }
}

/// Adds the subscriptions of one topic, or those of all topics that the actor may see.
pub(super) async fn add_subscriptions(
    actor: &Actor<'_>,
    topic: Option<&str>,
    items: &mut Items,
) -> Result<(), Error> {
    let selection = match topic {
        Some(name) => {
            let key = actor.shared.sns.catalog().topic(&actor.vhost, name)?.key.clone();
            may_see_subscriptions(actor, name).await?;
            Selection::Topic(key)
        }
        None => Selection::Vhost(Arc::clone(&actor.vhost)),
    };
    let mut access = None;
    if topic.is_none() && !is_administrator(actor) {
        match actor.access().await {
            Err(error) if error.code == Code::AccessDenied => return Ok(()),
            entered => access = Some(entered?),
        }
    }
    let (mut scan, mut checked, mut is_seen) = (Scan::new(selection), String::new(), true);
    while !scan.is_done() {
        let slice = scan.next(&actor.shared.sns.catalog(), SLICE);
        for subscription in slice {
            // The subscriptions of a topic are neighbours.
            if let Some(access) = access.as_mut().filter(|_| checked != subscription.topic()) {
                subscription.topic().clone_into(&mut checked);
                is_seen = Need::Any.check(&mut **access, &checked).await.is_ok();
            }
            if is_seen {
                items.push(Box::new(SubscriptionRow::new(actor, subscription)));
            }
        }
        tokio::task::yield_now().await;
    }
    Ok(())
}
