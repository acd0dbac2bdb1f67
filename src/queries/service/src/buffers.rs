//! The streams that the service creates, and the trimming of those that buffer topics and exchanges.

use std::sync::Arc;

use isthmus_broker::Client;
use isthmus_model::stream::{MAX_AGE, Start, StreamOp};
use isthmus_model::{Command, QueueDef, TopologyChange, Value};
use isthmus_query_protocol::Position;

use crate::Error;
use crate::term::Term;

/// The retention of buffers and of rejected records.
const RETENTION: &str = "7D";
pub(crate) const RETENTION_BYTES: i64 = 1 << 30;
pub(crate) const PREVIEW_RETENTION_BYTES: i64 = 16 << 20;

/// Marks a stream of rejected records that the service has created.
const CREATED_FOR: &str = "x-created-for";

/// A buffer is trimmed once this much of it is committed.
const TRIM_BYTES: u64 = 16 << 20;

/// A trim keeps the records that arrived this long before the first uncommitted one.
const TRIM_MARGIN_MS: u64 = 30_000;

pub(crate) async fn change(client: &Client, change: TopologyChange) -> Result<(), Error> {
    Ok(client.ask(|token| Command::Topology { token, change }).await.map(drop)?)
}

fn with_retention(name: Arc<str>, bytes: i64) -> QueueDef {
    let mut def = QueueDef::stream(name);
    def.arguments.0.push((MAX_AGE.to_owned(), Value::String(RETENTION.to_owned())));
    def.arguments.0.push(("x-max-length-bytes".to_owned(), Value::Int(bytes)));
    def
}

/// Creates a buffer, unless it exists.
pub(crate) async fn declare(client: &Client, name: &Arc<str>, bytes: i64) -> Result<(), Error> {
    if client.describe_stream(name).await.is_ok() {
        return Ok(());
    }
    change(client, TopologyChange::DeclareOwnQueue(with_retention(Arc::clone(name), bytes))).await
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

/// Removes most of the records before a committed position.
///
/// Streams are only trimmed by age or size, so it lowers the maximum age for one log entry. If the
/// leader fails just then, the margin protects uncommitted records until the next one restores it.
pub(crate) async fn trim(
    term: &Term,
    client: &Client,
    buffer: &str,
    position: &Position,
) -> Result<(), Error> {
    let (stream, committed) = (client.describe_stream(buffer).await?, position.offset);
    if position.partition != stream.id.0.to_string() {
        return Ok(());
    }
    let (records, done) = (stream.next - stream.first, committed.saturating_sub(stream.first));
    if u128::from(stream.bytes) * u128::from(done) <= u128::from(TRIM_BYTES) * u128::from(records) {
        return Ok(());
    }
    let (oldest_ms, newest_ms) = stream.times_ms.unwrap_or_default();
    let mut next = client.browse_stream(buffer, Start::Offset(committed), 1, None).await?;
    let next = next.next_if_any().await.map_err(isthmus_model::CommandError::from)?;
    let next_ms = next.and_then(|it| it.delivery().appended_at).map(|at| at.as_millis());
    let keep_from_ms = next_ms.unwrap_or(newest_ms).saturating_sub(TRIM_MARGIN_MS);
    if keep_from_ms <= oldest_ms {
        return Ok(());
    }
    let age_ms = term.log_time_ms(newest_ms) - keep_from_ms.min(newest_ms);
    client.ask_stream(buffer, StreamOp::SetMaxAge(Some(age_ms))).await?;
    restore_retention(client, buffer).await
}

pub(crate) async fn restore_retention(client: &Client, buffer: &str) -> Result<(), Error> {
    Ok(client.ask_stream(buffer, StreamOp::SetMaxAge(None)).await.map(drop)?)
}
