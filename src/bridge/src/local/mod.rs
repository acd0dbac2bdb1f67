//! Ends at this broker, reached without a socket.

pub(crate) mod dead_letters;
pub(crate) mod destination;
pub(crate) mod source;

use isthmus_broker::Client;
use isthmus_contract::{Command, declare};
use isthmus_model::{CommandError, Lifetime, TopologyChange};

use crate::definition::Queue;

async fn change(client: &Client, change: TopologyChange) -> Result<(), CommandError> {
    client.ask(|token| Command::Topology { token, change }).await.map(drop)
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
