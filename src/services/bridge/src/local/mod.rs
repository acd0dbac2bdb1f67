//! Ends at this broker, reached without a socket.

pub(crate) mod dead_letters;
pub(crate) mod destination;
pub(crate) mod parking;
mod recipients;
mod redriven;
pub(crate) mod scheduled;
pub(crate) mod source;
pub(crate) mod super_stream;

use isthmus_broker::Client;
use isthmus_contract::{Command, ManageOp, declare};
use isthmus_model::{BRIDGE_CLIENT_PREFIX, CommandError, Lifetime, QueueId, TopologyChange};

use crate::context::Context;
use crate::definition::{Queue, declares_stream};
use crate::supervisor::Shared;

pub(crate) async fn change(client: &Client, change: TopologyChange) -> Result<(), CommandError> {
    client.ask(|token| Command::Topology { token, change }).await.map(drop)
}

/// Ends a persistent session of the bridge, with its notes.
pub(crate) async fn end_session(cx: &Context, vhost: &str, name: &str) -> Result<(), CommandError> {
    end_session_of(&cx.shared, vhost, name).await
}

/// The same for any bridge.
pub(crate) async fn end_session_of(
    shared: &Shared,
    vhost: &str,
    name: &str,
) -> Result<(), CommandError> {
    let client = format!("{BRIDGE_CLIENT_PREFIX}{name}").into();
    let op = ManageOp::EndSession { vhost: vhost.into(), client };
    match shared.broker.operator().await?.ask(|token| Command::Manage { token, op }).await {
        Ok(_) | Err(CommandError::NotFound(_)) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Declares `queue` if it is missing, unless this is a test. One that exists is used as it is.
/// Returns its id if it is a stream.
pub(crate) async fn ensure_queue(
    cx: &Context,
    client: &Client,
    vhost: &str,
    queue: &Queue,
) -> Result<Option<QueueId>, CommandError> {
    let Queue { name, arguments, is_predeclared } = queue;
    let key = (vhost.to_owned(), name.clone());
    let was_stream = cx.meter.streams.lock().contains(&key);
    let found = match client.describe_queue(name).await {
        Err(CommandError::NotFound(_)) if was_stream && !declares_stream(arguments) => {
            return Err(CommandError::NotFound(format!(
                "stream '{name}' in vhost '{vhost}' was deleted; declare it again"
            )));
        }
        Err(CommandError::NotFound(_)) if !is_predeclared && cx.is_test => return Ok(None),
        Err(CommandError::NotFound(_)) if !is_predeclared => {
            let def = declare::queue(
                name.as_str().into(),
                Lifetime::Durable,
                false,
                arguments.clone(),
                vhost,
            )?;
            let declaration = match def.is_stream() {
                true => TopologyChange::DeclareQueue(def),
                // With sticky groups, as if a JMS client had created it.
                false => TopologyChange::DeclareQueueFor { def, uses: Vec::new() },
            };
            change(client, declaration).await?;
            client.describe_queue(name).await?
        }
        found => found?,
    };
    let (is_stream, mut streams) = (declares_stream(&found.arguments), cx.meter.streams.lock());
    if is_stream {
        streams.insert(key);
    } else {
        streams.remove(&key);
    }
    Ok(is_stream.then_some(found.id))
}
