//! The channels of connections.

use std::borrow::Cow;

use axum::Json;
use axum::extract::{Path, State};
use isthmus_api::connections::Channel;
use isthmus_broker::ConnectionStatus;
use isthmus_contract::ChannelDescription;
use isthmus_model::SessionId;

use super::{consumers, details, find, name, visible};
use crate::api::caller::Caller;
use crate::api::pages::{Part, Row};
use crate::api::signature::List;
use crate::api::{Api, ApiError, ApiState};

impl Row for Channel {
    type Shown = Channel;

    fn name(&self) -> Cow<'_, str> {
        Cow::Borrowed(&self.name)
    }

    fn show(&self) -> Channel {
        self.clone()
    }
}

/// A channel, as RabbitMQ shows it.
fn show(node: &str, connection: &ConnectionStatus, channel: &ChannelDescription) -> Channel {
    Channel {
        name: channel_name(connection, channel.number),
        number: channel.number,
        node: node.into(),
        vhost: connection.vhost.as_deref().map(Into::into),
        user: connection.user.as_deref().map(Into::into),
        state: "running",
        connection_details: details(connection),
        consumer_count: channel.consumers.len(),
        confirm: channel.confirms,
        transactional: channel.transacts,
        prefetch_count: channel.prefetch,
        global_prefetch_count: channel.shared_prefetch,
        messages_unacknowledged: channel.unacked,
        messages_unconfirmed: channel.unconfirmed,
        consumer_details: None,
    }
}

pub(super) fn channel_name(connection: &ConnectionStatus, number: u16) -> String {
    format!("{} ({number})", name(connection))
}

/// The channels of some connections.
pub(super) async fn channels_of(
    api: &Api,
    connections: &[ConnectionStatus],
) -> Result<Vec<Channel>, ApiError> {
    let ids: Vec<SessionId> = connections.iter().map(|connection| connection.id).collect();
    let described = api.broker()?.describe(&ids).await;
    let mut described = described.iter().peekable();
    let node = api.node_name();
    let mut channels = Vec::new();
    for connection in connections {
        if let Some((_, description)) = described.next_if(|(id, _)| *id == connection.id) {
            let of_it = description.channels.iter();
            channels.extend(of_it.map(|channel| show(&node, connection, channel)));
        }
    }
    Ok(channels)
}

pub(super) async fn list(
    State(api): ApiState,
    caller: Caller,
    part: Part,
) -> Result<List<Channel>, ApiError> {
    part.of(&channels_of(&api, &visible(&api, &caller)?).await?)
}

pub(super) async fn list_of_vhost(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
    part: Part,
) -> Result<List<Channel>, ApiError> {
    caller.must_see(&api, &vhost).await?;
    let mut connections = visible(&api, &caller)?;
    connections.retain(|connection| connection.vhost.as_deref() == Some(&*vhost));
    part.of(&channels_of(&api, &connections).await?)
}

pub(super) async fn list_of_connection(
    State(api): ApiState,
    caller: Caller,
    Path(wanted): Path<String>,
    part: Part,
) -> Result<List<Channel>, ApiError> {
    part.of(&channels_of(&api, &[find(&api, &caller, &wanted)?]).await?)
}

pub(super) async fn get(
    State(api): ApiState,
    caller: Caller,
    Path(wanted): Path<String>,
) -> Result<Json<Channel>, ApiError> {
    let connection = wanted.rsplit_once(" (").ok_or(ApiError::NotFound)?.0;
    let connection = find(&api, &caller, connection)?;
    let channels = channels_of(&api, std::slice::from_ref(&connection)).await?;
    let channel = channels.into_iter().find(|c| c.name == wanted).ok_or(ApiError::NotFound)?;
    let consumer_details = Some(consumers::of_channel(&api, connection.id, channel.number).await?);
    Ok(Json(Channel { consumer_details, ..channel }))
}
