//! FIFO topics.
//!
//! A publish enters the topic's intake, a queue that drops duplicates and numbers messages as a FIFO
//! queue does. One task passes them on to the exchange. It publishes and settles in one transaction,
//! so a change of leader neither repeats nor reorders them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use isthmus_broker::{Client, Consume, Consumer, Message};
use isthmus_contract::{Command, Publish};
use isthmus_model::{
    Batch, BatchAnnotations, BatchBuilder, CommandError, EncodingId, EnqueueOptions, Enqueued,
    Outcome, PublishException, PublishRefusal, RecordFlags, Reply, Sequence, Settlement,
    TransactOp, TransactionId,
};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::delivery::HELD_MS;
use super::parking::{self, Fate};
use super::topic::Topic;
use super::{Changed, EXCHANGE, service_client};
use crate::common::error::Error;
use crate::common::head::{Field, Head, write_field};
use crate::common::queue::refusal;
use crate::common::shared::Shared;
use crate::common::stats::Discard;

/// Messages that are passed on together.
const BATCH_MAX: usize = 200;

/// How long a publisher waits for its stored messages to be passed on.
const TIMEOUT: Duration = Duration::from_secs(2);

/// How long the end of a subscription waits for that.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(20);

/// The reason of a message that is parked from an intake.
const REFUSED: &str = "a queue's size limit has refused it, so no subscriber has received it";

const TRANSACTION: TransactionId = TransactionId(1);

/// The publishers' session, and the last sequence that was passed on.
type Open = (Client, watch::Receiver<Sequence>);

/// The way into a topic's intake.
#[derive(Default)]
pub(super) struct Intake {
    open: Mutex<Option<Open>>,
    /// The last sequence that is known to be stored.
    stored: AtomicU64,
}

impl Intake {
    /// `None` unless its task runs.
    fn open(&self) -> Option<Open> {
        let open = self.open.lock().clone();
        open.filter(|(_, passed)| passed.has_changed().is_ok())
    }

    /// Waits until what is stored has been passed on.
    pub(super) async fn flush(&self) {
        let Some((_, mut passed)) = self.open() else { return };
        let last = self.stored.load(Ordering::Relaxed);
        drop(tokio::time::timeout(FLUSH_TIMEOUT, passed.wait_for(|passed| *passed >= last)).await);
    }
}

pub(super) fn queue_name(topic: &Topic) -> String {
    isthmus_model::internal::sns_intake(&topic.id)
}

/// Stores messages in the intake.
pub(super) async fn publish(
    shared: &Shared,
    topic: &Topic,
    batch: Arc<Batch>,
    each: Vec<EnqueueOptions>,
) -> Result<Vec<Result<Enqueued, Error>>, Error> {
    if topic.intake.open().is_none() {
        shared.sns().reconciler.catch_up(Changed::Setting(topic.key.clone())).await?;
    }
    let (client, mut passed) = topic.intake.open().ok_or(CommandError::NotLeader)?;
    let results = client.enqueue(&queue_name(topic), batch, each).await?;
    let new = results.iter().flatten().filter(|stored| stored.duplicate_of.is_none());
    let last = new.map(|stored| stored.sequence).max().unwrap_or_default();
    topic.intake.stored.fetch_max(last, Ordering::Relaxed);
    // They are safe already. The wait lets the publisher's next request find them in their queues.
    drop(tokio::time::timeout(TIMEOUT, passed.wait_for(|passed| *passed >= last)).await);
    Ok(results.into_iter().map(|result| result.map_err(refusal)).collect())
}

/// Opens the intake, whose queue exists, and starts its task.
pub(super) async fn start(
    shared: &Arc<Shared>,
    topic: Arc<Topic>,
) -> Result<JoinHandle<()>, Error> {
    let client = service_client(&shared.broker, &topic.key.vhost).await?;
    let how = Consume { exclusive: true, tag: "sns".into(), ..Consume::default() };
    let consumer = client.consume(&queue_name(&topic), how).await?;
    let op = TransactOp::Begin;
    client.ask(|token| Command::Transact { token, transaction: TRANSACTION, op }).await?;
    let (passed, watched) = watch::channel(0);
    let of_publishers = service_client(&shared.broker, &topic.key.vhost).await?;
    let id = client.describe_queue(&queue_name(&topic)).await?.id;
    let backlog = shared.broker.inspect(move |leader| {
        leader.ledger().queue(id).filter(|queue| !queue.runs.is_empty()).map(|queue| queue.next - 1)
    });
    topic.intake.stored.store(backlog.await.flatten().unwrap_or(0), Ordering::Relaxed);
    *topic.intake.open.lock() = Some((of_publishers, watched));
    let shared = Arc::clone(shared);
    Ok(isthmus_tasks::reported("sns-fifo-slot", async move {
        let work = pass_on(&shared, &topic, &client, consumer, &passed);
        if let Ok(Err(error)) = isthmus_tasks::contain("sns-fifo", work).await {
            tracing::debug!(topic = topic.arn, %error, "SNS FIFO task ended");
        }
        shared.sns().reconciler.restart(topic.key.clone());
    })
    .spawn())
}

async fn pass_on(
    shared: &Shared,
    topic: &Topic,
    client: &Client,
    mut consumer: Consumer,
    passed: &watch::Sender<Sequence>,
) -> Result<!, CommandError> {
    loop {
        let messages = consumer.next_up_to(BATCH_MAX).await?;
        let published: Vec<_> = messages.iter().filter(|one| is_published(topic, one)).collect();
        let batch = numbered(topic, &published);
        shared.counts.discard(Discard::NotPublished, (messages.len() - published.len()) as u64);
        let settled: Vec<_> = messages.iter().map(|one| one.settled(Outcome::Accept)).collect();
        let mut refused = commit(client, Arc::clone(&batch), settled.clone()).await?;
        // A full queue parks its own copy, and refuses it only until the cluster is upgraded.
        while refused.iter().any(|it| it.refusal == PublishRefusal::Full) {
            pause(topic, "a subscribed queue is full").await;
            refused = commit(client, Arc::clone(&batch), settled.clone()).await?;
        }
        if !refused.is_empty() {
            // One refusal undoes the whole transaction. It must not stop the other messages.
            for refused in client.publish(batch).await? {
                park(shared, topic, client, published[refused.record as usize]).await?;
            }
            client.settle(settled).await?;
        }
        if let Some(last) = messages.last() {
            passed.send_replace(last.delivery().first);
        }
    }
}

/// Publishes and settles in one transaction. Returns the refusals, any of which undoes it.
async fn commit(
    client: &Client,
    batch: Arc<Batch>,
    settlements: Vec<Settlement>,
) -> Result<Vec<PublishException>, CommandError> {
    let (transaction, op) = (Some(TRANSACTION), TransactOp::Commit);
    let publish = |token| Publish { token, batch, transaction, independent: true };
    client.ask(|token| Command::Publish(publish(token))).await?;
    client.ask(|token| Command::Settle { token, settlements, transaction }).await?;
    match client.ask(|token| Command::Transact { token, transaction: TRANSACTION, op }).await? {
        Reply::Published { exceptions } => Ok(exceptions),
        _ => Ok(Vec::new()),
    }
}

async fn pause(topic: &Topic, reason: &str) {
    tracing::warn!(
        topic = topic.arn,
        reason,
        "SNS FIFO topic has paused delivery: a queue rejected a message that cannot be parked yet. \
         Free disk space, or finish upgrading the cluster"
    );
    tokio::time::sleep(Duration::from_millis(HELD_MS)).await;
}

/// Parks a message that was refused for all queues, however long that takes: later messages have been
/// passed on, and must not be repeated.
async fn park(
    shared: &Shared,
    topic: &Topic,
    client: &Client,
    message: &Message,
) -> Result<(), CommandError> {
    let (intake, why) = (queue_name(topic), (Discard::QueueFull, REFUSED));
    while !client.is_closed() {
        match parking::park(shared, client, &intake, message.delivery(), why).await {
            Ok(fate) => {
                shared.counts.discard(Discard::QueueFull, u64::from(fate == Fate::Unwanted));
                return Ok(());
            }
            Err(error) => pause(topic, &error.message).await,
        }
    }
    Err(CommandError::NotLeader)
}

/// Anybody may have put other messages into the intake. Only Publish writes the topic's id, and a copy
/// that was delivered before has a sequence number.
fn is_published(topic: &Topic, message: &Message) -> bool {
    let (batch, record) = message.record();
    Head::of(batch, record).is_some_and(|head| {
        head.text(Field::Topic) == Some(&topic.id) && head.field(Field::Sequence).is_none()
    })
}

/// The messages, addressed to the exchange and with their sequence numbers.
fn numbered(topic: &Topic, messages: &[&Message]) -> Arc<Batch> {
    let bytes: usize = messages.iter().map(|message| message.body().len() + 256).sum();
    let bytes = bytes + topic.key.name.len() + 2_048;
    let mut builder = BatchBuilder::with_capacity(EncodingId::AWS, messages.len(), bytes);
    let address = builder.address(EXCHANGE, &topic.key.name);
    for message in messages {
        let (batch, record) = message.record();
        let write_head = |head: &mut Vec<u8>| {
            head.extend_from_slice(batch.head(record));
            write_field(head, Field::Sequence, &message.delivery().first.to_le_bytes());
        };
        builder.add_with(address, write_head, message.body(), RecordFlags::DURABLE.into());
    }
    Arc::new(Batch { marks: BatchAnnotations::parked_if_full(), ..builder.finish() })
}
