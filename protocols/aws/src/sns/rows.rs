//! Topics and subscriptions as the management API shows them.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use isthmus_api::field;
use isthmus_api::sns::{TopicSubscription, TopicSummary};
use isthmus_broker::Settings;
use isthmus_model::SettingKey;

use super::actor::{Actor, Need, stored_subscriber};
use super::catalog::{SLICE, Scan, Selection, after};
use super::listing::Item;
use super::replay::Progress;
use super::routing;
use super::subscription::{Protocol, State, Subscription};
use super::topic::Topic;
use crate::common::error::{Code, Error};
use crate::common::shared::Shared;

pub(super) struct TopicRow {
    topic: Arc<Topic>,
    confirmed: usize,
    pending: usize,
    failing: usize,
}

impl TopicRow {
    pub(super) async fn of(shared: &Shared, topic: &Arc<Topic>) -> TopicRow {
        let [confirmed, pending, _] = shared.sns().catalog().counts(&topic.key);
        let failing = failing(shared, Selection::Topic(topic.key.clone())).await.values().sum();
        TopicRow { topic: Arc::clone(topic), confirmed, pending, failing }
    }
}

impl Item for TopicRow {
    type Shown = TopicSummary;

    fn texts(&self) -> [&str; 3] {
        [&self.topic.key.name, self.topic.get("DisplayName").unwrap_or_default(), ""]
    }

    fn text(&self, field: &str) -> Option<&str> {
        const VHOST: &str = field!(TopicSummary, vhost);
        const ARN: &str = field!(TopicSummary, arn);
        match field {
            VHOST => Some(&self.topic.key.vhost),
            ARN => Some(&self.topic.arn),
            _ => None,
        }
    }

    fn number(&self, field: &str) -> Option<u64> {
        const FIFO: &str = field!(TopicSummary, fifo);
        const SUBSCRIPTIONS_CONFIRMED: &str = field!(TopicSummary, subscriptions_confirmed);
        const SUBSCRIPTIONS_PENDING: &str = field!(TopicSummary, subscriptions_pending);
        const SUBSCRIPTIONS_FAILING: &str = field!(TopicSummary, subscriptions_failing);
        match field {
            FIFO => Some(self.topic.is_fifo().into()),
            SUBSCRIPTIONS_CONFIRMED => Some(self.confirmed as u64),
            SUBSCRIPTIONS_PENDING => Some(self.pending as u64),
            SUBSCRIPTIONS_FAILING => Some(self.failing as u64),
            _ => None,
        }
    }

    fn show(&self, _: &Shared) -> TopicSummary {
        let topic = &self.topic;
        TopicSummary {
            name: topic.key.name.to_string(),
            vhost: topic.key.vhost.to_string(),
            arn: topic.arn.clone(),
            fifo: topic.is_fifo(),
            display_name: topic.get("DisplayName").map(str::to_owned),
            subscriptions_confirmed: self.confirmed,
            subscriptions_pending: self.pending,
            subscriptions_failing: self.failing,
        }
    }
}

pub(super) struct SubscriptionRow {
    pub(super) subscription: Arc<Subscription>,
    /// The endpoint without a password or phone number that the user may not see. Filters must use
    /// it too, or they would reveal the secret.
    masked: Option<String>,
    /// For its rows in the record of losses.
    settings: Settings,
}

impl SubscriptionRow {
    pub(super) fn new(actor: &Actor<'_>, subscription: Arc<Subscription>) -> SubscriptionRow {
        let masked = match actor.shown_endpoint(&subscription) {
            Cow::Borrowed(_) => None,
            Cow::Owned(masked) => Some(masked),
        };
        let settings = actor.shared.broker.settings().borrow().clone();
        SubscriptionRow { subscription, masked, settings }
    }

    fn recorded_drops(&self) -> u64 {
        super::dropped::recorded(&self.settings, &self.subscription)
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
    type Shown = TopicSubscription;

    fn texts(&self) -> [&str; 3] {
        [self.endpoint(), self.subscription.topic(), self.subscription.id()]
    }

    fn text(&self, field: &str) -> Option<&str> {
        const ENDPOINT: &str = field!(TopicSubscription, endpoint);
        const ID: &str = field!(TopicSubscription, id);
        const TOPIC: &str = field!(TopicSubscription, topic);
        const VHOST: &str = field!(TopicSubscription, vhost);
        const PROTOCOL: &str = field!(TopicSubscription, protocol);
        const STATE: &str = field!(TopicSubscription, state);
        let subscription = &self.subscription;
        match field {
            "name" if subscription.protocol == Protocol::Sqs => self.endpoint().rsplit(':').next(),
            ENDPOINT => Some(self.endpoint()),
            ID => Some(subscription.id()),
            TOPIC => Some(subscription.topic()),
            VHOST => Some(&subscription.key.vhost),
            PROTOCOL => Some(subscription.protocol.name()),
            STATE => Some(self.state()),
            _ => None,
        }
    }

    fn number(&self, field: &str) -> Option<u64> {
        const PENDING_CONFIRMATION: &str = field!(TopicSubscription, pending_confirmation);
        const PROBLEM: &str = field!(TopicSubscription, problem);
        const BLOCKED: &str = field!(TopicSubscription, blocked);
        const DELIVERED: &str = field!(TopicSubscription, delivered);
        const FAILED_ATTEMPTS: &str = field!(TopicSubscription, failed_attempts);
        const DEAD_LETTERED: &str = field!(TopicSubscription, dead_lettered);
        const DROPPED: &str = field!(TopicSubscription, dropped);
        let status = self.subscription.status.lock();
        match field {
            PENDING_CONFIRMATION => Some((self.subscription.state == State::Pending).into()),
            PROBLEM => Some(status.problem().is_some().into()),
            BLOCKED => Some(status.blocked.is_some().into()),
            DELIVERED => Some(status.delivered),
            FAILED_ATTEMPTS => Some(status.failed_attempts),
            DEAD_LETTERED => Some(status.dead_lettered),
            DROPPED => Some(status.dropped.max(self.recorded_drops())),
            _ => None,
        }
    }

    fn show(&self, shared: &Shared) -> TopicSubscription {
        let subscription = &self.subscription;
        let subscriber = stored_subscriber(&subscription.subscriber).ok();
        let queue = routing::local_queue(shared, subscription);
        let replay = Progress::of(shared, subscription);
        let status = subscription.status.lock();
        TopicSubscription {
            id: subscription.id().to_owned(),
            arn: subscription.arn.clone(),
            vhost: subscription.key.vhost.to_string(),
            topic: subscription.topic().to_owned(),
            protocol: subscription.protocol.name().to_owned(),
            endpoint: self.endpoint().to_owned(),
            queue: queue.map(str::to_owned),
            state: self.state().to_owned(),
            state_since: subscription.since_s * 1_000,
            pending_confirmation: subscription.state == State::Pending,
            user: subscriber.as_ref().map(|subscriber| subscriber.user().to_owned()),
            attributes: subscription.attributes.clone(),
            direct: status.direct,
            replay_status: replay.map(|progress| progress.status.name().to_owned()),
            paused: subscription.is_paused(),
            waiting: None,
            parked: 0,
            parking_queue: None,
            delivered: status.delivered,
            failed_attempts: status.failed_attempts,
            dead_lettered: status.dead_lettered,
            dropped: status.dropped.max(self.recorded_drops()),
            blocked: status.blocked.clone(),
            last_error: status.last_error.clone(),
            problem: status.problem().map(str::to_owned),
        }
    }

    fn outbox(&self) -> Option<(&Arc<str>, String)> {
        let subscription = &self.subscription;
        let has_outbox = !subscription.status.lock().lacks_outbox;
        has_outbox.then(|| (&subscription.key.vhost, subscription.outbox()))
    }

    fn set_backlog(shown: &mut TopicSubscription, messages: u64) {
        shown.waiting = Some(messages);
    }

    fn set_parked(shown: &mut TopicSubscription, queue: &str, messages: u64) {
        (shown.parked, shown.parking_queue) = (messages, Some(queue.to_owned()));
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
        let slice = scan.next(&shared.sns().catalog(), SLICE);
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
    let catalog = shared.sns().catalog();
    let row = |topic: &Arc<Topic>| {
        let [confirmed, pending, _] = catalog.counts(&topic.key);
        TopicRow { topic: Arc::clone(topic), confirmed, pending, failing: 0 }
    };
    after(&catalog.topics, last).take(SLICE).map(row).collect()
}

pub(super) async fn add_topics(actor: &Actor<'_>, items: &mut Vec<TopicRow>) {
    let failing = failing(actor.shared, Selection::Vhost(Arc::clone(&actor.vhost))).await;
    let mut last = Topic::key(&actor.vhost, "");
    loop {
        let slice = next_topics(actor.shared, last);
        let Some(end) = slice.last() else { return };
        last = end.topic.key.clone();
        for mut row in slice {
            row.failing = failing.get(&*row.topic.key.name).copied().unwrap_or(0);
            items.push(row);
        }
        tokio::task::yield_now().await;
    }
}

pub(super) fn is_administrator(actor: &Actor<'_>) -> bool {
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
    items: &mut Vec<SubscriptionRow>,
) -> Result<(), Error> {
    let selection = match topic {
        Some(name) => {
            let key = actor.shared.sns().catalog().topic(&actor.vhost, name)?.key.clone();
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
        let slice = scan.next(&actor.shared.sns().catalog(), SLICE);
        for subscription in slice {
            // The subscriptions of a topic are neighbours.
            if let Some(access) = access.as_mut().filter(|_| checked != subscription.topic()) {
                subscription.topic().clone_into(&mut checked);
                is_seen = Need::Any.check(&mut **access, &checked).await.is_ok();
            }
            if is_seen {
                items.push(SubscriptionRow::new(actor, subscription));
            }
        }
        tokio::task::yield_now().await;
    }
    Ok(())
}
