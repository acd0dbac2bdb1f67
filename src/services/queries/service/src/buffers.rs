//! The streams that the service creates.

use std::sync::Arc;

use isthmus_broker::Client;
use isthmus_model::stream::MAX_AGE;
use isthmus_model::{Command, QueueDef, TopologyChange, Value};

use crate::Error;

/// The retention of rejected records, and of a preview's input.
const RETENTION: &str = "7D";
const RETENTION_BYTES: i64 = 1 << 30;
const PREVIEW_RETENTION_BYTES: i64 = 16 << 20;

/// Marks a stream of rejected records that the service has created.
const CREATED_FOR: &str = "x-created-for";

pub(crate) async fn change(client: &Client, change: TopologyChange) -> Result<(), Error> {
    Ok(client.ask(|token| Command::Topology { token, change }).await.map(drop)?)
}

fn with_retention(name: Arc<str>, bytes: i64) -> QueueDef {
    let mut def = QueueDef::stream(name);
    def.arguments.0.push((MAX_AGE.to_owned(), Value::String(RETENTION.to_owned())));
    def.arguments.0.push(("x-max-length-bytes".to_owned(), Value::Int(bytes)));
    def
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
    let def = match is_preview {
        true => with_retention(Arc::clone(name), PREVIEW_RETENTION_BYTES),
        false => QueueDef::stream(Arc::clone(name)),
    };
    change(client, TopologyChange::DeclareOwnQueue(def)).await
}

pub(crate) async fn declare_rejected(client: &Client, name: Arc<str>) -> Result<(), Error> {
    let mut def = with_retention(name, RETENTION_BYTES);
    def.arguments.0.push((CREATED_FOR.to_owned(), Value::String("query".to_owned())));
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
