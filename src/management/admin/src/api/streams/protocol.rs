//! The publishers and consumers of the stream protocol, as `rabbitmq_stream_management` shows them.

use std::borrow::Cow;
use std::sync::Arc;

use axum::extract::{Path, State};
use axum::response::Response;
use isthmus_broker::ConnectionStatus;
use isthmus_contract::{Description, StreamPublisherDescription, StreamSubscriptionDescription};
use isthmus_model::stream::StreamDescription;
use isthmus_model::{IdSet, json as convert};
use serde::Deserialize;
use serde_json::{Value, json};

use super::reading::{self, lag};
use crate::api::caller::Caller;
use crate::api::pages::{Part, Row};
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError, ApiState, connections};
use crate::pace;

/// The name that its sessions give the protocol.
pub(in crate::api) const PROTOCOL: &str = "stream";

/// What the path of a list names.
#[derive(Debug, Deserialize)]
pub(in crate::api) struct Scope {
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

    /// Adds what publishers and consumers have in common.
    fn complete(&self, mut shown: Value, node: &str, stream: &str) -> Value {
        let mut details = connections::details(&self.status);
        details["node"] = node.into();
        details["user"] = self.status.user.as_deref().into();
        shown["connection_details"] = details;
        shown["queue"] = json!({ "name": stream, "vhost": self.vhost() });
        shown
    }
}

struct Publisher<'c> {
    node: &'c str,
    connection: &'c Connection,
    own: &'c StreamPublisherDescription,
}

impl Row for Publisher<'_> {
    type Shown = Value;

    fn name(&self) -> Cow<'_, str> {
        Cow::Borrowed(&self.own.reference)
    }

    fn show(&self) -> Value {
        let StreamPublisherDescription { id, stream, reference, published, confirmed, errored } =
            self.own;
        let shown = json!({
            "publisher_id": id,
            "reference": reference,
            "published": published,
            "confirmed": confirmed,
            "errored": errored,
        });
        self.connection.complete(shown, self.node, stream)
    }
}

struct Consumer<'c> {
    node: &'c str,
    connection: &'c Connection,
    own: &'c StreamSubscriptionDescription,
    stream: Option<&'c StreamDescription>,
}

impl Row for Consumer<'_> {
    type Shown = Value;

    fn name(&self) -> Cow<'_, str> {
        Cow::Borrowed(&self.own.stream)
    }

    fn show(&self) -> Value {
        let own = self.own;
        let properties = convert::object(&own.properties);
        let activity = match (properties["single-active-consumer"] == "true", own.is_active) {
            (_, false) => "waiting",
            (true, true) => "single_active",
            (false, true) => "up",
        };
        // As in RabbitMQ, both are 0 before the first message.
        let lag = self.stream.zip(own.offset).map(|(stream, offset)| lag(stream, offset + 1));
        let shown = json!({
            "subscription_id": own.id,
            "active": own.is_active,
            "activity_status": activity,
            "credits": own.credits,
            "consumed": own.consumed,
            "offset": own.offset.unwrap_or(0),
            "offset_lag": lag.unwrap_or(0),
            "properties": properties,
        });
        self.connection.complete(shown, self.node, &own.stream)
    }
}

pub(in crate::api) async fn publishers(
    State(api): ApiState,
    caller: Caller,
    Path(scope): Path<Scope>,
    part: Part,
) -> Result<Response, ApiError> {
    let (connections, node) = (scope.connections(&api, caller).await?, api.node_name());
    spawn_blocking(move || {
        let mut rows = Vec::new();
        for connection in pace::each(&connections) {
            let all = connection.description.stream_publishers.iter();
            let wanted =
                all.filter(|own| scope.stream.as_deref().is_none_or(|s| *s == *own.stream));
            rows.extend(wanted.map(|own| Publisher { node: &node, connection, own }));
        }
        part.old_of(&rows)
    })
    .await?
}

pub(in crate::api) async fn consumers(
    State(api): ApiState,
    caller: Caller,
    Path(scope): Path<Scope>,
    part: Part,
) -> Result<Response, ApiError> {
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
        part.old_of(&rows.collect::<Vec<_>>())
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
