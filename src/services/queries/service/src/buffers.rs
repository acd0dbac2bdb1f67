//! The streams that the service creates.

use std::sync::Arc;

use isthmus_broker::Client;
use isthmus_model::internal::{CREATED_FOR, FOR_QUERY};
use isthmus_model::stream::MAX_AGE;
use isthmus_model::{Command, QueueDef, TopologyChange, Value};

use crate::Error;

/// The retention of a preview's input.
const PREVIEW_RETENTION: &str = "7D";
const PREVIEW_RETENTION_BYTES: i64 = 16 << 20;

pub(crate) async fn change(client: &Client, change: TopologyChange) -> Result<(), Error> {
    Ok(client.ask(|token| Command::Topology { token, change }).await.map(drop)?)
}

/// Creates a buffer, unless it exists. That of a query keeps each message until it is released.
pub(crate) async fn declare(
    client: &Client,
    name: &Arc<str>,
    is_preview: bool,
) -> Result<(), Error> {
    if client.describe_stream(name).await.is_ok() {
        return Ok(());
    }
    let mut def = QueueDef::stream(Arc::clone(name));
    if is_preview {
        def.arguments.0.extend([
            (MAX_AGE.to_owned(), Value::String(PREVIEW_RETENTION.to_owned())),
            ("x-max-length-bytes".to_owned(), Value::Int(PREVIEW_RETENTION_BYTES)),
        ]);
    }
    change(client, TopologyChange::DeclareOwnQueue(def)).await
}

pub(crate) async fn declare_rejected(client: &Client, name: Arc<str>) -> Result<(), Error> {
    let mut def = QueueDef::stream(name);
    def.arguments.0.push((CREATED_FOR.to_owned(), Value::String(FOR_QUERY.to_owned())));
    change(client, TopologyChange::DeclareQueue(def)).await
}

/// Whether [`declare_rejected`] has created it.
pub(crate) async fn is_ours(client: &Client, name: &str) -> bool {
    client.describe_queue(name).await.is_ok_and(|it| it.arguments.get(CREATED_FOR).is_some())
}

/// Deletes streams, in this order.
pub(crate) async fn delete(client: &Client, names: Vec<Arc<str>>) -> Result<(), Error> {
    for slice in names.chunks(256) {
        let mut commands = Vec::new();
        for name in slice.iter().cloned() {
            let change = TopologyChange::DeleteQueue { name, if_unused: false, if_empty: false };
            commands.push(|token| Command::Topology { token, change });
        }
        client.ask_all(commands).await?.into_iter().try_for_each(|answer| answer.map(drop))?;
    }
    Ok(())
}
