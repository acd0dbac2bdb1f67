//! Consumers.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use axum::extract::{Path, State};
use axum::response::Response;
use isthmus_broker::{ConnectionStatus, ConsumerStatus};
use isthmus_contract::{AttachMode, Description};
use isthmus_model::{ConsumerId, SessionId};
use serde_json::{Value, json};

use super::caller::Caller;
use super::pages::{Completed, Part, Row};
use super::{Api, ApiError, ApiState, connections, vhosts};

/// Places of the table of consumers that are looked at in one turn of the broker's core.
const SLICE: usize = 1_000;

/// A consumer in a list.
#[derive(Clone)]
struct Listed {
    consumer: ConsumerStatus,
    /// The channel and the connection that it belongs to; `None` until they are asked for.
    channel: Option<Value>,
}

impl Row for Listed {
    /// Consumers are not filtered by a name.
    fn name(&self) -> Cow<'_, str> {
        Cow::Borrowed("")
    }

    fn show(&self) -> Value {
        let mut shown = show_one(&self.consumer);
        if let Some(channel) = &self.channel {
            shown["channel_details"] = channel.clone();
        }
        shown
    }
}

impl Completed for Listed {
    const FIELDS: &'static [&'static str] = &["channel_details"];

    /// Asks the connections of the consumers.
    async fn complete(api: &Api, rows: &mut [Listed]) -> Result<(), ApiError> {
        let broker = api.broker()?;
        let mut ids: Vec<SessionId> = rows.iter().map(|row| row.consumer.session).collect();
        ids.sort_unstable();
        ids.dedup();
        if ids.is_empty() {
            return Ok(());
        }
        let described: HashMap<SessionId, Arc<Description>> =
            broker.describe(&ids).await.into_iter().collect();
        let all = broker.connections().into_iter();
        let concerned = all.filter(|connection| ids.binary_search(&connection.id).is_ok());
        let connections: HashMap<SessionId, ConnectionStatus> =
            concerned.map(|connection| (connection.id, connection)).collect();
        let node = api.node_name();
        for Listed { consumer, channel } in rows {
            let description = described.get(&consumer.session);
            let number = description.and_then(|d| channel_of(d, consumer.id)).unwrap_or_default();
            let connection = connections.get(&consumer.session);
            let mut details = connection
                .map_or_else(|| json!({}), |connection| channel_details(&node, connection, number));
            if let Some(name) = description.and_then(|d| d.client_name.as_deref()) {
                details["user_provided_name"] = name.into();
            }
            *channel = Some(details);
        }
        Ok(())
    }
}

fn rows(consumers: Vec<ConsumerStatus>) -> Vec<Listed> {
    consumers.into_iter().map(|consumer| Listed { consumer, channel: None }).collect()
}

/// Consumers with the channels and connections that they belong to.
pub(super) async fn show(
    api: &Api,
    consumers: Vec<ConsumerStatus>,
) -> Result<Vec<Value>, ApiError> {
    let mut rows = rows(consumers);
    Listed::complete(api, &mut rows).await?;
    Ok(rows.iter().map(Row::show).collect())
}

fn channel_of(description: &Description, consumer: ConsumerId) -> Option<u16> {
    let mut channels = description.channels.iter();
    channels.find(|channel| channel.consumers.contains(&consumer)).map(|channel| channel.number)
}

fn channel_details(node: &str, connection: &ConnectionStatus, number: u16) -> Value {
    json!({
        "name": connections::channel_name(connection, number),
        "number": number,
        "node": node,
        "user": connection.user.as_deref(),
        "connection_name": connections::name(connection),
        "peer_host": connection.peer.address.ip().to_string(),
        "peer_port": connection.peer.address.port(),
    })
}

fn show_one(consumer: &ConsumerStatus) -> Value {
    let activity = match (consumer.is_single, consumer.is_active) {
        (false, _) => "up",
        (true, true) => "single_active",
        (true, false) => "waiting",
    };
    let arguments = match consumer.priority {
        0 => json!({}),
        priority => json!({ "x-priority": priority }),
    };
    json!({
        "consumer_tag": &*consumer.tag,
        "queue": { "name": &*consumer.queue, "vhost": &*consumer.vhost },
        "ack_required": consumer.mode == AttachMode::Consume,
        "exclusive": consumer.is_exclusive,
        "prefetch_count": consumer.prefetch.unwrap_or_default(),
        "messages_unacknowledged": consumer.unacked,
        "active": consumer.is_active,
        "activity_status": activity,
        "arguments": arguments,
        // None: a consumer may hold a message for as long as it likes.
        "consumer_timeout": 0,
    })
}

/// The connection that a queue belongs to.
pub(super) fn connection_details(api: &Api, owner: SessionId) -> Result<Value, ApiError> {
    let connections = api.broker()?.connections();
    let owner = connections.iter().find(|connection| connection.id == owner);
    Ok(owner.map_or_else(|| json!({}), connections::details))
}

/// The consumers in the virtual hosts for which `sees` is true.
async fn listed(api: &Api, part: Part, sees: impl Fn(&str) -> bool) -> Result<Response, ApiError> {
    let mut consumers = Vec::new();
    let mut from = Some(0);
    while let Some(place) = from {
        let look = move |leader: &isthmus_broker::Leader<'_>| {
            leader.dispatcher().consumers_from(place, SLICE)
        };
        let (found, next) = api.inspect(look).await?;
        consumers.extend(found.into_iter().filter(|consumer| sees(&consumer.vhost)));
        from = next;
    }
    consumers.sort_by(|a, b| (&a.vhost, &a.queue, &a.tag).cmp(&(&b.vhost, &b.queue, &b.tag)));
    part.of_completed(api, rows(consumers)).await
}

pub(super) async fn list(
    State(api): ApiState,
    caller: Caller,
    part: Part,
) -> Result<Response, ApiError> {
    let seen = vhosts::seen_by(&caller, &api).await?;
    listed(&api, part, move |vhost| seen.iter().any(|seen| &**seen == vhost)).await
}

pub(super) async fn list_of_vhost(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
    part: Part,
) -> Result<Response, ApiError> {
    caller.must_see(&api, &vhost).await?;
    listed(&api, part, move |seen| seen == vhost).await
}
