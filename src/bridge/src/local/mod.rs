//! Ends at this broker, reached without a socket.

pub(crate) mod dead_letters;
pub(crate) mod destination;
pub(crate) mod source;

use isthmus_broker::Client;
use isthmus_contract::{Command, ManageOp, declare};
use isthmus_model::{BRIDGE_CLIENT_PREFIX, CommandError, Lifetime, TopologyChange};

use crate::context::Context;
use crate::definition::Queue;

async fn change(client: &Client, change: TopologyChange) -> Result<(), CommandError> {
    client.ask(|token| Command::Topology { token, change }).await.map(drop)
}

/// Ends a persistent session of the bridge, with its notes.
pub(crate) async fn end_session(cx: &Context, vhost: &str, name: &str) -> Result<(), CommandError> {
    let client = format!("{BRIDGE_CLIENT_PREFIX}{name}").into();
    let op = ManageOp::EndSession { vhost: vhost.into(), client };
    match cx.shared.broker.operator().await?.ask(|token| Command::Manage { token, op }).await {
        Ok(_) | Err(CommandError::NotFound(_)) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Declares `queue` if it is missing. One that exists is used as it is.
async fn ensure_queue(
    client: &Client,
    vhost: &str,
    queue: &Queue,
    is_test: bool,
) -> Result<(), CommandError> {
    let Queue { name, arguments, is_predeclared } = queue;
    match client.describe_queue(name).await {
        Err(CommandError::NotFound(_)) if !is_predeclared && is_test => Ok(()),
        Err(CommandError::NotFound(_)) if !is_predeclared => {
            let def = declare::queue(
                name.as_str().into(),
                Lifetime::Durable,
                false,
                arguments.clone(),
                vhost,
            )?;
            change(client, TopologyChange::DeclareQueue(def)).await
        }
        found => found.map(drop),
    }
}
