//! Copies the stored offsets of named consumers while a stream moves.
//!
//! Offsets differ between the brokers: RabbitMQ's have gaps, and need not begin at 0. So a position is
//! found again by its message's timestamp and body. Where those repeat, the earliest match counts,
//! because a consumer may read a message twice but must not skip one.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use isthmus_broker::Client;
use isthmus_model::Reply;
use isthmus_model::stream::{Start, StreamOp, offset_of};
use isthmus_stream::client::{Chunk, Command, Event};
use tokio::time::sleep;

use super::stream::{Connection, SKEW_MS_MAX, message};
use crate::context::Context;
use crate::definition::{Output, Uri};
use crate::end::Failure;
use crate::meter::Part;

const INTERVAL: Duration = Duration::from_millis(500);
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// How many messages a search reads at a time.
const PAGE: u32 = 256;

/// Runs until it is dropped. Messages before the old offset `copied` are stored here.
pub(super) async fn follow(
    cx: Arc<Context>,
    uris: Vec<Uri>,
    stream: String,
    copied: Arc<AtomicU64>,
) {
    while let Err(failure) = copy(&cx, &uris, &stream, &copied).await {
        cx.meter.fail(Part::Source, &failure.at("stored offsets"), RETRY_PAUSE);
        sleep(RETRY_PAUSE).await;
    }
}

async fn copy(cx: &Context, uris: &[Uri], stream: &str, copied: &AtomicU64) -> Result<(), Failure> {
    let (Some(reading), Output::Local(place, _)) = (super::reading(cx), &cx.definition.output)
    else {
        return Ok(());
    };
    let (mut connection, client) = (Connection::open(cx, uris).await?, cx.client(place).await?);
    let (mut done, mut waiting) = (HashMap::new(), HashMap::new());
    loop {
        for name in &reading.consumers {
            let Some(stored) = connection.call(Command::QueryOffset(name, stream)).await? else {
                continue;
            };
            // The latest offset of a fast consumer may always be ahead of the copy.
            let earlier = waiting.insert(name, stored);
            let is_copied = |offset: &u64| *offset < copied.load(Ordering::Relaxed);
            let Some(old) = [stored].into_iter().chain(earlier).find(is_copied) else { continue };
            if done.insert(name, old) == Some(old) {
                continue;
            }
            let mut chunk = chunk_at(&mut connection, stream, old).await?;
            let index = old.saturating_sub(chunk.first);
            let body = message(cx, reading, chunk.entries.swap_remove(index as usize)).body;
            let next = match locate(&client, stream, chunk.appended_ms, index, &body).await? {
                Found::At(offset) => offset + u64::from(old >= chunk.first),
                Found::Before(first) => first,
                Found::Nowhere => {
                    return Err(Failure::refused(format!(
                        "the message that '{name}' has read last is not in the stream here"
                    )));
                }
            };
            // The consumer may have moved, and read on.
            let here =
                client.ask_stream(stream, StreamOp::QueryOffset(name.as_str().into())).await?;
            if let Some(last) = next.checked_sub(1)
                && matches!(here, Reply::Number(here) if here < Some(last))
            {
                client
                    .ask_stream(stream, StreamOp::StoreOffset(name.as_str().into(), last))
                    .await?;
            }
        }
        cx.meter.recover(Part::Source);
        sleep(INTERVAL).await;
    }
}

/// The chunk with the message at `offset`, or else with the next one.
async fn chunk_at(
    connection: &mut Connection,
    stream: &str,
    offset: u64,
) -> Result<Chunk, Failure> {
    connection.call(Command::Subscribe(stream, offset, 1)).await?;
    loop {
        match connection.event().await? {
            Event::Chunk(chunk)
                if offset.saturating_sub(chunk.first) < chunk.entries.len() as u64 =>
            {
                return connection.call(Command::Unsubscribe).await.map(|_| chunk);
            }
            _ => connection.grant_credit(),
        }
    }
}

enum Found {
    At(u64),
    /// Retention has removed it, and the stream begins at this offset.
    Before(u64),
    Nowhere,
}

/// Finds the copy of the message at `index` of a chunk that was appended at `ms`.
async fn locate(
    client: &Client,
    stream: &str,
    ms: u64,
    index: u64,
    body: &[u8],
) -> Result<Found, Failure> {
    let held = client.describe_stream(stream).await?;
    if held.first > 0 && held.times_ms.is_none_or(|(oldest, _)| oldest >= ms) {
        return Ok(Found::Before(held.first));
    }
    // Only a message that came from the future can have an earlier timestamp here.
    for from_ms in [ms, ms.saturating_sub(2 * SKEW_MS_MAX)] {
        let (mut start, mut seen) = (Some(Start::Time(from_ms.cast_signed())), 0);
        'search: while let Some(from) = start.take() {
            let mut page = client.browse_stream(stream, from, PAGE, None).await?;
            while let Some(one) =
                page.next_if_any().await.map_err(|end| Failure::temporary(end.to_string()))?
            {
                let offset = offset_of(one.delivery().first);
                if from_ms == ms && one.delivery().appended_at.map(|at| at.as_millis()) != Some(ms)
                {
                    break 'search;
                }
                if seen >= index && one.body() == body {
                    return Ok(Found::At(offset));
                }
                (start, seen) =
                    ((offset < held.next).then_some(Start::Offset(offset + 1)), seen + 1);
            }
        }
    }
    Ok(Found::Nowhere)
}
