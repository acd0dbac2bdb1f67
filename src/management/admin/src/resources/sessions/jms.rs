//! Durable and shared JMS subscriptions. Each is a queue whose name and arguments describe it.

use std::borrow::Cow;
use std::sync::Arc;

use axum::extract::{Path, State};
use isthmus_api::field;
use isthmus_api::sessions::JmsSubscription;
use isthmus_broker::{QueueEntry, Topology};
use isthmus_contract::jms::{Destination, percent_decoded};
use isthmus_model::jms::{NO_LOCAL, SUBSCRIBED_TOPICS};
use isthmus_model::{JMS_SUBSCRIPTION_PREFIX, Value as Argument, binding};

use crate::api::caller::Caller;
use crate::api::pages::{Key, Part, Row};
use crate::api::signature::List;
use crate::api::view::spawn_blocking;
use crate::api::{ApiError, ApiState};
use crate::mirror::Queues;
use crate::pace;

/// A named subscription.
pub(super) struct Subscription<'a> {
    pub(super) vhost: &'a str,
    pub(super) queue: &'a QueueEntry,
    /// Empty if all clients share it.
    pub(super) client_id: Cow<'a, str>,
    pub(super) name: Cow<'a, str>,
    is_durable: bool,
}

impl<'a> Subscription<'a> {
    /// Reads the queue name that `isthmus_contract::jms::SubscriptionName` gives.
    fn of(vhost: &'a str, queue: &'a QueueEntry) -> Option<Subscription<'a>> {
        let mut parts = queue.def.name.strip_prefix(JMS_SUBSCRIPTION_PREFIX)?.split(':');
        queue.def.arguments.get(SUBSCRIBED_TOPICS)?;
        let (client_id, name) = (percent_decoded(parts.next()?), percent_decoded(parts.next()?));
        Some(Subscription { vhost, queue, client_id, name, is_durable: parts.next().is_none() })
    }

    pub(super) fn topics(&self) -> Vec<String> {
        let Some(Argument::List(topics)) = self.queue.def.arguments.get(SUBSCRIBED_TOPICS) else {
            return Vec::new();
        };
        let addresses = topics.iter().filter_map(Argument::as_str);
        addresses.map(|address| Destination::from_reply_to(address).name()).collect()
    }

    fn selector(&self) -> Option<&'a str> {
        self.queue.def.arguments.get(binding::SELECTOR)?.as_str()
    }
}

/// The subscriptions in `vhosts`, in no order.
pub(super) fn subscriptions<'a>(
    topology: &'a Topology,
    vhosts: &'a [Arc<str>],
) -> impl Iterator<Item = Subscription<'a>> {
    vhosts.iter().flat_map(move |vhost| {
        let queues = pace::each(topology.unsorted_queues(vhost).into_iter().flatten());
        queues.filter_map(move |queue| Subscription::of(vhost, queue))
    })
}

/// A subscription in a list.
struct Listed<'a>(Subscription<'a>, &'a Queues);

impl Listed<'_> {
    /// Its messages and its consumers.
    fn counts(&self) -> (u64, u32) {
        let stats = self.1.get(self.0.queue.id).map(|known| &known.stats);
        stats.map_or((0, 0), |stats| (stats.messages(), stats.consumers))
    }
}

impl Row for Listed<'_> {
    type Shown = JmsSubscription;

    fn name(&self) -> Cow<'_, str> {
        Cow::Borrowed(&self.0.name)
    }

    fn matches(&self, filter: impl Fn(&str) -> bool) -> bool {
        filter(&self.0.name)
            || filter(&self.0.client_id)
            || self.0.selector().is_some_and(&filter)
            || self.0.topics().iter().any(|topic| filter(topic))
    }

    fn key(&self, field: &str) -> Option<Key<'_>> {
        const NAME: &str = field!(JmsSubscription, name);
        const CLIENT_ID: &str = field!(JmsSubscription, client_id);
        const VHOST: &str = field!(JmsSubscription, vhost);
        const MESSAGES: &str = field!(JmsSubscription, messages);
        const CONSUMERS: &str = field!(JmsSubscription, consumers);
        Some(match field {
            NAME => Key::Text(self.name()),
            CLIENT_ID => Key::Text(Cow::Borrowed(&self.0.client_id)),
            VHOST => Key::Text(self.0.vhost.into()),
            MESSAGES => Key::Number(self.counts().0 as f64),
            CONSUMERS => Key::Number(self.counts().1.into()),
            _ => return None,
        })
    }

    fn show(&self) -> JmsSubscription {
        let (subscription, (messages, consumers)) = (&self.0, self.counts());
        let is_set =
            |name| subscription.queue.def.arguments.get(name) == Some(&Argument::Bool(true));
        JmsSubscription {
            name: subscription.name.to_string(),
            client_id: Some(subscription.client_id.to_string()).filter(|id| !id.is_empty()),
            vhost: subscription.vhost.to_owned(),
            queue: Arc::clone(&subscription.queue.def.name),
            topics: subscription.topics(),
            selector: subscription.selector().map(str::to_owned),
            durable: subscription.is_durable,
            shared: is_set("x-jms-shared"),
            no_local: is_set(NO_LOCAL),
            messages,
            consumers,
        }
    }
}

pub(super) async fn list(
    State(api): ApiState,
    caller: Caller,
    vhost: Option<Path<String>>,
    part: Part,
) -> Result<List<JmsSubscription>, ApiError> {
    let vhosts = caller.vhosts(&api, vhost).await?;
    let topology = api.view().await?.topology;
    let queues = api.mirror.queues(api.broker()?).await.ok_or(ApiError::Unavailable)?;
    spawn_blocking(move || {
        let rows = subscriptions(&topology, &vhosts).map(|one| Listed(one, &queues));
        let mut rows: Vec<_> = rows.collect();
        rows.sort_unstable_by(|Listed(a, _), Listed(b, _)| {
            pace::step();
            (a.vhost, &a.name, &a.queue.def.name).cmp(&(b.vhost, &b.name, &b.queue.def.name))
        });
        part.of(&rows)
    })
    .await?
}
