//! A consumer of a client.

use std::future::poll_fn;
use std::sync::Arc;

use isthmus_contract::{CloseReason, Command};
use isthmus_model::shards::SHARD_ENDED;
use isthmus_model::{CommandError, ConsumerId, DetachReason};
use thiserror::Error;

use super::inbox::State;
use super::message::Message;
use super::session::ClientSession;
use crate::refusals::why_closed;

/// Why a consumer gets no more messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ConsumerEnd {
    /// Its queue was deleted.
    #[error("the queue was deleted")]
    QueueDeleted,
    /// The persistent session that its queue belongs to consumes from it itself again.
    #[error("the session that the queue belongs to consumes from it again")]
    Reclaimed,
    /// It has held a message for longer than its queue allows.
    #[error("a message was held for longer than the queue allows")]
    TimedOut,
    /// It has read and settled all messages of a closed shard.
    #[error("{}", SHARD_ENDED)]
    ShardEnded,
    /// This node no longer leads. Open another client once it does
    /// ([`Broker::leads`](crate::Broker::leads)): what was not settled is delivered again, marked
    /// as redelivered.
    #[error("{}", why_closed(CloseReason::NotLeader))]
    NotLeader,
    /// The broker has ended the whole session, for another reason.
    #[error("{}", why_closed(*.0))]
    Closed(CloseReason),
}

impl From<ConsumerEnd> for CommandError {
    fn from(end: ConsumerEnd) -> CommandError {
        match end {
            ConsumerEnd::QueueDeleted => CommandError::NotFound(end.to_string()),
            ConsumerEnd::NotLeader => CommandError::NotLeader,
            ConsumerEnd::Reclaimed
            | ConsumerEnd::TimedOut
            | ConsumerEnd::ShardEnded
            | ConsumerEnd::Closed(_) => CommandError::Refused(end.to_string()),
        }
    }
}

/// Receives messages from a queue.
///
/// It holds no more than its credit, and no more bytes than a connection's outbox may: a consumer
/// that is not read gets nothing. When it is dropped, what it has not read goes back to the queue;
/// what it has read stays with its [`Client`](super::Client) until it is settled.
pub struct Consumer {
    session: Arc<ClientSession>,
    id: ConsumerId,
}

impl Consumer {
    pub(super) fn new(session: Arc<ClientSession>) -> Consumer {
        let id = session.add_consumer();
        Consumer { session, id }
    }

    pub(super) fn id(&self) -> ConsumerId {
        self.id
    }

    /// Waits for the next message. Nothing is lost if this is given up.
    ///
    /// # Errors
    /// If none will come any more.
    pub async fn next(&mut self) -> Result<Message, ConsumerEnd> {
        loop {
            self.ready().await?;
            if let Some(message) = self.session.read(|inbox| inbox.read(self.id)) {
                return Ok(message);
            }
        }
    }

    /// The next message of a [`Client::look`](super::Client::look); `None` once it is over.
    ///
    /// # Errors
    /// If it cannot go on.
    pub async fn next_if_any(&mut self) -> Result<Option<Message>, ConsumerEnd> {
        self.ready().await?;
        Ok(self.session.read(|inbox| inbox.read(self.id)))
    }

    /// Continues a [`Client::search`](super::Client::search) up to the next message that its filter
    /// wants; `None` at the end of the queue.
    ///
    /// # Errors
    /// If it cannot go on.
    pub async fn search_next(&mut self) -> Result<Option<Message>, ConsumerEnd> {
        self.session.grant_one(self.id);
        let message = self.next_if_any().await?;
        // The end of this credit must not be taken for the end of the next.
        self.ready().await?;
        Ok(message)
    }

    /// Waits until there are messages, and takes `max` of them at the most. Nothing is lost if this
    /// is given up.
    ///
    /// # Errors
    /// If none will come any more.
    pub async fn next_up_to(&mut self, max: usize) -> Result<Vec<Message>, ConsumerEnd> {
        self.ready().await?;
        Ok(self.read_up_to(max))
    }

    fn read_up_to(&self, max: usize) -> Vec<Message> {
        self.session.read(|inbox| std::iter::from_fn(|| inbox.read(self.id)).take(max).collect())
    }

    /// Waits until there are messages, or a credit that is granted once is used up.
    pub(super) async fn ready(&mut self) -> Result<(), ConsumerEnd> {
        match poll_fn(|cx| self.session.poll_consumer(self.id, cx)).await {
            State::HasMessages | State::Drained => Ok(()),
            State::Detached(DetachReason::QueueDeleted) => Err(ConsumerEnd::QueueDeleted),
            State::Detached(DetachReason::Reclaimed) => Err(ConsumerEnd::Reclaimed),
            State::Detached(DetachReason::TimedOut { .. }) => Err(ConsumerEnd::TimedOut),
            State::Detached(DetachReason::ShardEnded) => Err(ConsumerEnd::ShardEnded),
            State::Closed(CloseReason::NotLeader) => Err(ConsumerEnd::NotLeader),
            State::Closed(reason) => Err(ConsumerEnd::Closed(reason)),
        }
    }

    /// Stops consuming, and returns what has come and was not read. It is not settled by that.
    ///
    /// # Errors
    /// If the session is over.
    pub async fn cancel(self) -> Result<Vec<Message>, CommandError> {
        self.session.request(0, |token| Command::Detach { token, consumer: self.id }).await?;
        // Nothing comes after the answer.
        let unread = self.read_up_to(usize::MAX);
        self.session.forget_consumer(self.id);
        Ok(unread)
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        self.session.drop_consumer(self.id);
    }
}
