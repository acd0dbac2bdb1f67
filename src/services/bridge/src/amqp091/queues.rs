//! Prepares and examines a bridge's queue at the other broker.

use std::time::Duration;

use isthmus_amqp091::ReplyCode;
use isthmus_amqp091::client::method::DECLARE_OK;
use isthmus_amqp091::client::queue_counts;
use isthmus_model::stream::MAX_AGE;
use tokio::time::{Instant, sleep};

use super::calls::Calls;
use super::connection::Connection;
use crate::definition::{Queue, declares_stream};
use crate::end::Failure;

/// Brokers close a silent connection after two or three heartbeat intervals.
const LOST_AFTER_HEARTBEATS: u32 = 4;
const CONSUMERS_CHECK_INTERVAL: Duration = Duration::from_millis(250);

const COUNTS_IN_FLIGHT: usize = 256;

/// A bit of `queue.declare`.
const DURABLE: u8 = 2;

/// What a source queue is, as far as its consumer must know.
#[derive(Clone, Copy, Default)]
pub(crate) struct QueueKind {
    /// Cancelling the last consumer would then delete it with its messages.
    pub(crate) may_auto_delete: bool,
    pub(crate) may_be_stream: bool,
    pub(crate) is_stream: bool,
}

impl Connection {
    /// Declares `queue` if it is missing, and returns how many messages it has.
    pub(crate) async fn ensure_queue(
        &mut self,
        queue: &Queue,
        is_test: bool,
    ) -> Result<u32, Failure> {
        let found = self.look_up_queue(&queue.name).await;
        if queue.is_predeclared || !self.is_closed_with(ReplyCode::NotFound) {
            return Ok(found?.0);
        }
        self.open_channel().await?;
        if is_test {
            return Ok(0);
        }
        Ok(self.declare_queue(&queue.name, DURABLE, &queue.arguments).await?.0)
    }

    /// The ready messages and the consumers of each queue; `None` for one that does not exist, or
    /// is exclusive. The requests do not wait for each other.
    pub(crate) async fn count_queues(
        &mut self,
        names: &[&str],
    ) -> Result<Vec<Option<(u32, u32)>>, Failure> {
        let (mut counts, mut asked) = (Vec::with_capacity(names.len()), 0);
        while counts.len() < names.len() {
            if asked < counts.len() + COUNTS_IN_FLIGHT / 2 {
                let until = names.len().min(counts.len() + COUNTS_IN_FLIGHT);
                names[asked..until].iter().for_each(|name| self.ask_for_backlog(name));
                asked = until;
            }
            let reply = self.expect(DECLARE_OK).await;
            let gone = [ReplyCode::NotFound, ReplyCode::ResourceLocked];
            // RabbitMQ has the same code for a queue whose node is down.
            let is_down = reply.as_ref().is_err_and(|failure| {
                !["no queue", "exclusive access"].iter().any(|it| failure.text.contains(it))
            });
            if !is_down && gone.into_iter().any(|code| self.is_closed_with(code)) {
                // The closed channel has discarded the other requests.
                self.open_channel().await?;
                counts.push(None);
                asked = counts.len();
            } else {
                counts.push(Some(queue_counts(&reply?)?));
            }
        }
        Ok(counts)
    }

    /// Waits until `queue` has no consumer, at most until the server must have noticed a lost
    /// connection. Returns how many messages it has then.
    pub(crate) async fn wait_for_lost_consumers(&mut self, queue: &str) -> Result<u32, Failure> {
        let timeout = self.heartbeat * LOST_AFTER_HEARTBEATS;
        let (deadline, mut is_logged) = (Instant::now() + timeout, false);
        loop {
            let (messages, consumers) = self.look_up_queue(queue).await?;
            if consumers == 0 || Instant::now() >= deadline {
                return Ok(messages);
            }
            if !std::mem::replace(&mut is_logged, true) {
                tracing::info!(
                    queue,
                    seconds = timeout.as_secs(),
                    "the source queue has another consumer, which may be a lost connection; waiting for it to leave, to keep strict order"
                );
            }
            sleep(CONSUMERS_CHECK_INTERVAL).await;
        }
    }

    /// Finds out what an existing queue is. AMQP tells that only by refusing a declaration that differs.
    pub(crate) async fn kind_of(&mut self, queue: &Queue) -> Result<QueueKind, Failure> {
        let refusal = match self.declare_queue(&queue.name, DURABLE, &queue.arguments).await {
            Ok(_) => {
                let is_stream = declares_stream(&queue.arguments);
                return Ok(QueueKind {
                    may_auto_delete: false,
                    may_be_stream: is_stream,
                    is_stream,
                });
            }
            Err(failure) if self.is_open() => return Err(failure),
            Err(failure) => failure.text,
        };
        let is_unknown = !self.is_closed_with(ReplyCode::PreconditionFailed);
        self.open_channel().await?;
        // Only the first difference is named, and these two are checked first.
        let differs = |argument: &str| refusal.contains(&format!("arg '{argument}'"));
        let is_temporary = differs("durable") || differs("auto_delete");
        let actual = refusal.rsplit_once("current is").map_or("", |(_, actual)| actual);
        let is_queue = differs("x-queue-type")
            && ["quorum", "classic"].iter().any(|kind| actual.contains(kind));
        Ok(QueueKind {
            may_auto_delete: is_temporary || is_unknown,
            may_be_stream: !is_temporary && !is_queue,
            is_stream: differs("x-queue-type") && actual.contains("stream")
                || differs(MAX_AGE) && !actual.contains("none"),
        })
    }
}
