//! Consumers.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use axum::extract::{Path, Query, State};
use isthmus_api::connections::{ChannelRef, Consumer, ConsumerActivity, ConsumerChannel, QueueRef};
use isthmus_api::field;
use isthmus_broker::{ConnectionStatus, ConsumerStatus, Leader, Topology};
use isthmus_contract::{AttachMode, Description};
use isthmus_model::{ConsumerId, Destination, JMS_SUBSCRIPTION_PREFIX, SessionId, binding};
use serde::Deserialize;

use super::channels;
use crate::api::caller::Caller;
use crate::api::fields::match_field;
use crate::api::pages::{Completed, Key, Part, Row};
use crate::api::signature::List;
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError, ApiState};
use crate::mirror::host_name;
use crate::pace;
use crate::resources::vhosts;

/// Consumers that are read in one turn of the broker's core.
const SLICE: usize = 1_000;

/// A consumer in a list.
#[derive(Clone)]
struct Listed {
    consumer: ConsumerStatus,
    /// The channel and the connection that it belongs to; `None` until they are asked for.
    channel: Option<Box<ConsumerChannel>>,
}

impl Row for Listed {
    type Shown = Consumer;

    fn name(&self) -> Cow<'_, str> {
        Cow::Borrowed(&self.consumer.tag)
    }

    fn matches(&self, filter: impl Fn(&str) -> bool) -> bool {
        let ConsumerStatus { tag, queue, selector, reader, .. } = &self.consumer;
        let name = reader.as_ref().and_then(|reader| reader.name.as_deref());
        filter(tag) || filter(queue) || selector.as_deref().into_iter().chain(name).any(filter)
    }

    fn key(&self, field: &str) -> Option<Key<'_>> {
        let consumer = &self.consumer;
        match_field!(field, Consumer {
            consumer_tag => Key::Text(self.name()),
            queue.name => Key::Text(Cow::Borrowed(&consumer.queue)),
            queue.vhost => Key::Text(Cow::Borrowed(&consumer.vhost)),
            selector => Key::Text(consumer.selector.as_deref().unwrap_or_default().into()),
            messages_unacknowledged => Key::Number(consumer.unacked.into()),
            prefetch_count => Key::Number(consumer.prefetch.unwrap_or_default().into()),
            lag => Key::Number(consumer.reader.as_ref().map_or(0, |reader| reader.lag) as f64),
        })
    }

    fn show(&self) -> Consumer {
        let consumer = &self.consumer;
        let reader = consumer.reader.as_ref();
        let priority =
            (consumer.priority != 0).then(|| ("x-priority".to_owned(), consumer.priority.into()));
        Consumer {
            consumer_tag: consumer.tag.to_string(),
            queue: QueueRef { name: consumer.queue.to_string(), vhost: consumer.vhost.to_string() },
            channel_details: self.channel.as_deref().cloned().unwrap_or_default(),
            ack_required: consumer.mode == AttachMode::Consume,
            exclusive: consumer.is_exclusive,
            prefetch_count: consumer.prefetch.unwrap_or_default(),
            messages_unacknowledged: consumer.unacked,
            silent_seconds: consumer.silent_for.map(|time| time.as_secs()),
            active: consumer.is_active,
            activity_status: ConsumerActivity::new(consumer.is_single, consumer.is_active),
            arguments: priority.into_iter().collect(),
            consumer_timeout: consumer.timeout_ms.unwrap_or_default(),
            selector: consumer.selector.as_deref().map(Into::into),
            next_offset: reader.map(|reader| reader.next),
            lag: reader.map(|reader| reader.lag),
            consumer_name: reader.and_then(|reader| reader.name.as_deref()).map(Into::into),
        }
    }
}

impl Completed for Listed {
    const FIELDS: &'static [&'static str] = &[field!(Consumer, channel_details)];

    /// Asks the connections of the consumers.
    async fn complete(api: &Api, rows: &mut [Listed]) -> Result<(), ApiError> {
        let broker = api.broker()?;
        let mut ids: Vec<SessionId> = rows.iter().map(|row| row.consumer.session).collect();
        ids.sort_unstable();
        ids.dedup();
        let described: HashMap<SessionId, Arc<Description>> =
            broker.describe(&ids).await.into_iter().collect();
        let node = api.node_name();
        for Listed { consumer, channel } in rows {
            let description = described.get(&consumer.session);
            let number = description.and_then(|d| channel_of(d, consumer.id)).unwrap_or_default();
            let connection = broker.connection(consumer.session);
            *channel = Some(Box::new(ConsumerChannel {
                channel: connection.map(|connection| channel_details(&node, &connection, number)),
                user_provided_name: description.and_then(|d| d.client_name.clone()),
            }));
            // Only the session knows which of its subscriptions is a single active consumer.
            let mut subscriptions = description.into_iter().flat_map(|d| &d.stream_subscriptions);
            if let Some(own) = subscriptions.find(|own| own.consumer == Some(consumer.id)) {
                let property = |name| own.properties.get(name).and_then(|value| value.as_str());
                consumer.is_single = property("single-active-consumer") == Some("true");
                consumer.is_active = own.is_active;
                if let Some(reader) = &mut consumer.reader {
                    reader.name = property("name").map(Arc::from);
                }
            }
            tokio::task::consume_budget().await;
        }
        Ok(())
    }
}

/// The selector of a JMS topic subscriber, which is on the bindings of its queue.
fn subscription_selector(topology: &Topology, consumer: &ConsumerStatus) -> Option<Arc<str>> {
    if !consumer.queue.starts_with(JMS_SUBSCRIPTION_PREFIX) {
        return None;
    }
    let queue = Destination::Queue(Arc::clone(&consumer.queue));
    let first = topology.bindings_to(&consumer.vhost, &queue).ok()?.next()?;
    first.arguments.get(binding::SELECTOR)?.as_str().map(Arc::from)
}

fn rows(topology: &Topology, consumers: Vec<ConsumerStatus>) -> Vec<Listed> {
    let row = |mut consumer: ConsumerStatus| {
        consumer.selector = subscription_selector(topology, &consumer).or(consumer.selector);
        Listed { consumer, channel: None }
    };
    pace::each(consumers).map(row).collect()
}

/// Consumers with the channels and connections that they belong to.
pub(crate) async fn show(
    api: &Api,
    consumers: Vec<ConsumerStatus>,
) -> Result<Vec<Consumer>, ApiError> {
    let mut rows = rows(&api.view().await?.topology, consumers);
    Listed::complete(api, &mut rows).await?;
    Ok(rows.iter().map(Row::show).collect())
}

/// The consumers of one channel.
pub(super) async fn of_channel(
    api: &Api,
    session: SessionId,
    number: u16,
) -> Result<Vec<Consumer>, ApiError> {
    let mut found = match api.inspect(move |leader| few(leader, Some(session), None)).await? {
        Some(found) => found,
        None => all(api).await?,
    };
    found.retain(|consumer| consumer.session == session);
    let mut shown = show(api, found).await?;
    shown.retain(|one| one.channel_details.channel.as_ref().is_some_and(|it| it.number == number));
    Ok(shown)
}

fn channel_of(description: &Description, consumer: ConsumerId) -> Option<u16> {
    let mut channels = description.channels.iter();
    channels.find(|channel| channel.consumers.contains(&consumer)).map(|channel| channel.number)
}

fn channel_details(node: &str, connection: &ConnectionStatus, number: u16) -> ChannelRef {
    let address = connection.peer.address;
    ChannelRef {
        name: channels::channel_name(connection, number),
        number,
        node: node.into(),
        user: connection.user.as_deref().map(Into::into),
        connection_name: super::name(connection),
        protocol: connection.protocol.into(),
        peer_host: host_name(address),
        peer_port: address.port(),
    }
}

/// The filters of a list of consumers.
#[derive(Deserialize)]
pub(crate) struct Filters {
    /// Only those of the queue with this name.
    queue: Option<String>,
    /// Only those of the connection with this name.
    connection: Option<String>,
}

/// The consumers of one connection or queue, if they are few enough to read in one turn.
fn few(
    leader: &Leader<'_>,
    session: Option<SessionId>,
    queue: Option<(Arc<str>, String)>,
) -> Option<Vec<ConsumerStatus>> {
    let dispatcher = leader.dispatcher();
    if let Some(session) = session {
        let found: Vec<_> = dispatcher.consumers_of_session(session).take(SLICE + 1).collect();
        return (found.len() <= SLICE).then_some(found);
    }
    let (vhost, name) = queue?;
    match dispatcher.queue_status(&vhost, &name) {
        Some((queue, _)) => (queue.consumers <= SLICE).then(|| dispatcher.consumers_of(queue.id)),
        None => Some(Vec::new()),
    }
}

/// All consumers, read a slice at a time.
async fn all(api: &Api) -> Result<Vec<ConsumerStatus>, ApiError> {
    let mut consumers = Vec::new();
    let mut from = Some(0);
    while let Some(place) = from {
        let look = move |leader: &Leader<'_>| leader.dispatcher().consumers_from(place, SLICE);
        let (found, next) = api.inspect(look).await?;
        consumers.extend(found);
        from = next;
    }
    Ok(consumers)
}

/// The requested part of the consumers in `vhosts`, which are sorted.
async fn listed(
    api: &Api,
    caller: &Caller,
    part: Part,
    vhosts: Vec<Arc<str>>,
    Filters { queue, connection }: Filters,
) -> Result<List<Consumer>, ApiError> {
    let connection = connection.map(|name| super::find(api, caller, &name)).transpose()?;
    let session = connection.map(|connection| connection.id);
    let only_vhost = vhosts.first().filter(|_| vhosts.len() == 1).cloned();
    let only_queue = only_vhost.zip(queue.clone());
    let mut consumers = match api.inspect(move |leader| few(leader, session, only_queue)).await? {
        Some(few) => few,
        None => all(api).await?,
    };
    let topology = api.view().await?.topology;
    let rows = spawn_blocking(move || {
        consumers.retain(|consumer| {
            pace::step();
            vhosts.binary_search(&consumer.vhost).is_ok()
                && queue.as_deref().is_none_or(|queue| *consumer.queue == *queue)
                && session.is_none_or(|session| consumer.session == session)
        });
        consumers.sort_by(|a, b| {
            pace::step();
            (&a.vhost, &a.queue, &a.tag).cmp(&(&b.vhost, &b.queue, &b.tag))
        });
        rows(&topology, consumers)
    });
    part.of_completed(api, rows.await?).await
}

pub(super) async fn list(
    State(api): ApiState,
    caller: Caller,
    Query(filters): Query<Filters>,
    part: Part,
) -> Result<List<Consumer>, ApiError> {
    let mut seen = vhosts::seen_by(&caller, &api).await?;
    seen.sort_unstable();
    listed(&api, &caller, part, seen, filters).await
}

pub(super) async fn list_of_vhost(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
    Query(filters): Query<Filters>,
    part: Part,
) -> Result<List<Consumer>, ApiError> {
    caller.must_see(&api, &vhost).await?;
    listed(&api, &caller, part, vec![vhost.into()], filters).await
}
