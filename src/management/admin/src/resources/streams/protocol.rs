//! The publishers and consumers of the stream protocol, as `rabbitmq_stream_management` shows them.

use std::borrow::Cow;
use std::sync::Arc;

use axum::extract::{Path, State};
use isthmus_api::connections::{ConsumerActivity, QueueRef};
use isthmus_api::streams::{StreamConnectionRef, StreamPublisher, StreamSubscription};
use isthmus_broker::ConnectionStatus;
use isthmus_contract::{Description, StreamPublisherDescription, StreamSubscriptionDescription};
use isthmus_definitions::objects::to_object;
use isthmus_model::IdSet;
use isthmus_model::stream::StreamDescription;
use serde::Deserialize;

use super::reading::{self, lag};
use crate::api::caller::Caller;
use crate::api::pages::{Part, Row};
use crate::api::signature::List;
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError, ApiState};
use crate::pace;
use crate::resources::connections;

/// The name that its sessions give the protocol.
pub(crate) const PROTOCOL: &str = "stream";

/// What the path of a list names.
#[derive(Debug, Deserialize)]
pub(crate) struct Scope {
    vhost: Option<String>,
    /// A connection.
    name: Option<String>,
    stream: Option<String>,
}

/// A connection, and what its session tells.
struct Connection {
    status: ConnectionStatus,
    description: Arc<Description>,
}

impl Scope {
    /// The connections in it that `caller` may see.
    async fn connections(&self, api: &Api, caller: Caller) -> Result<Vec<Connection>, ApiError> {
        if let Some(vhost) = &self.vhost {
            match &self.stream {
                Some(stream) => drop(super::status(api, &caller, vhost, stream).await?),
                None => caller.must_see(api, vhost).await?,
            }
        }
        let ids = if let (Some(vhost), Some(name)) = (&self.vhost, &self.name) {
            vec![connections::find_of_streams(api, &caller, vhost, name)?.id]
        } else {
            let vhost = self.vhost.clone();
            let ids = connections::with_roster(api, caller, false, move |members| {
                let wanted = members.into_iter().filter(|member| {
                    member.protocol == PROTOCOL
                        && (vhost.is_none() || vhost.as_deref() == member.vhost.as_deref())
                });
                wanted.map(|member| member.id).collect::<Vec<_>>()
            });
            ids.await?
        };
        let broker = api.broker()?.clone();
        let described = broker.describe(&ids).await;
        spawn_blocking(move || {
            let open = pace::each(described).filter_map(|(id, description)| {
                Some(Connection { status: broker.connection(id)?, description })
            });
            open.collect()
        })
        .await
    }
}

impl Connection {
    fn vhost(&self) -> &str {
        self.status.vhost.as_deref().unwrap_or_default()
    }

    fn details(&self, node: &str) -> StreamConnectionRef {
        StreamConnectionRef {
            connection: connections::details(&self.status),
            node: node.into(),
            user: self.status.user.as_deref().map(Into::into),
        }
    }

    fn queue(&self, stream: &str) -> QueueRef {
        QueueRef { name: stream.into(), vhost: self.vhost().into() }
    }
}

struct Publisher<'c> {
    node: &'c str,
    connection: &'c Connection,
    own: &'c StreamPublisherDescription,
}

impl Row for Publisher<'_> {
    type Shown = StreamPublisher;

    fn name(&self) -> Cow<'_, str> {
        Cow::Borrowed(&self.own.reference)
    }

    fn show(&self) -> StreamPublisher {
        let own = self.own;
        StreamPublisher {
            publisher_id: own.id,
            reference: own.reference.to_string(),
            queue: self.connection.queue(&own.stream),
            connection_details: self.connection.details(self.node),
            published: own.published,
            confirmed: own.confirmed,
            errored: own.errored,
        }
    }
}

struct Consumer<'c> {
    node: &'c str,
    connection: &'c Connection,
    own: &'c StreamSubscriptionDescription,
    stream: Option<&'c StreamDescription>,
}

impl Row for Consumer<'_> {
    type Shown = StreamSubscription;

    fn name(&self) -> Cow<'_, str> {
        Cow::Borrowed(&self.own.stream)
    }

    fn show(&self) -> StreamSubscription {
        let own = self.own;
        let properties = to_object(&own.properties);
        let is_single =
            properties.get("single-active-consumer").is_some_and(|value| value == "true");
        // As in RabbitMQ, both are 0 before the first message.
        let lag = self.stream.zip(own.offset).map(|(stream, offset)| lag(stream, offset + 1));
        StreamSubscription {
            subscription_id: own.id,
            queue: self.connection.queue(&own.stream),
            connection_details: self.connection.details(self.node),
            active: own.is_active,
            activity_status: ConsumerActivity::new(is_single, own.is_active),
            credits: own.credits,
            consumed: own.consumed,
            offset: own.offset.unwrap_or(0),
            offset_lag: lag.unwrap_or(0),
            properties,
        }
    }
}

pub(super) async fn publishers(
    State(api): ApiState,
    caller: Caller,
    Path(scope): Path<Scope>,
    part: Part,
) -> Result<List<StreamPublisher>, ApiError> {
    let (connections, node) = (scope.connections(&api, caller).await?, api.node_name());
    spawn_blocking(move || {
        let mut rows = Vec::new();
        for connection in pace::each(&connections) {
            let all = connection.description.stream_publishers.iter();
            let wanted =
                all.filter(|own| scope.stream.as_deref().is_none_or(|s| *s == *own.stream));
            rows.extend(wanted.map(|own| Publisher { node: &node, connection, own }));
        }
        part.of(&rows)
    })
    .await?
}

pub(super) async fn consumers(
    State(api): ApiState,
    caller: Caller,
    Path(scope): Path<Scope>,
    part: Part,
) -> Result<List<StreamSubscription>, ApiError> {
    let (connections, node) = (scope.connections(&api, caller).await?, api.node_name());
    let topology = api.view().await?.topology;
    let id_of = move |connection: &Connection, own: &StreamSubscriptionDescription| {
        topology.queue(connection.vhost(), &own.stream).ok().map(|entry| entry.id)
    };
    let (connections, id_of, ids) = spawn_blocking(move || {
        let ids =
            subscriptions(&connections).filter_map(|(connection, own)| id_of(connection, own));
        let ids: Vec<_> = ids.collect::<IdSet<_>>().into_iter().collect();
        (connections, id_of, ids)
    })
    .await?;
    let readings = reading::read(&api, &ids, 0).await?;
    spawn_blocking(move || {
        let rows = subscriptions(&connections).map(|(connection, own)| {
            let reading = id_of(connection, own).and_then(|id| readings.get(&id));
            let stream = reading.map(|reading| &reading.status.description);
            Consumer { node: &node, connection, own, stream }
        });
        part.of(&rows.collect::<Vec<_>>())
    })
    .await?
}

fn subscriptions(
    connections: &[Connection],
) -> impl Iterator<Item = (&Connection, &StreamSubscriptionDescription)> {
    pace::each(connections).flat_map(|connection| {
        connection.description.stream_subscriptions.iter().map(move |own| (connection, own))
    })
}
