//! Sending to one queue, and taking messages from it by leases that outlive the connection.

use std::sync::Arc;

use isthmus_contract::Command;
use isthmus_model::{
    Batch, ChangeLeases, CommandError, Enqueue, EnqueueOptions, Enqueued, LeaseAnswer, LeaseChange,
    LeaseEnd, PublishRefusal, QueueDescription, Reply, Take, Taken, Token, TopologyChange,
};

use super::Client;
use super::inbox::Answer;
use super::session::ClientSession;

impl Client {
    /// Puts messages into `queue` and waits until all are stored. `each` says what is asked for every
    /// message of the batch. Returns where each is, or why it was refused.
    ///
    /// It waits first as [`Client::publish`] does.
    ///
    /// # Errors
    /// What the broker refuses. After [`CommandError::NotLeader`] it is not known whether the
    /// messages were stored.
    pub async fn enqueue(
        &self,
        queue: &str,
        batch: Arc<Batch>,
        each: Vec<EnqueueOptions>,
    ) -> Result<Vec<Result<Enqueued, PublishRefusal>>, CommandError> {
        self.0.wait_to_publish(&batch).await?;
        self.enqueue_now(queue, batch, each).await
    }

    /// As [`Client::enqueue`], for callers that ask their client to retry instead of waiting.
    ///
    /// # Errors
    /// As [`Client::enqueue`]; [`CommandError::Limit`] where that would wait first.
    pub async fn try_enqueue(
        &self,
        queue: &str,
        batch: Arc<Batch>,
        each: Vec<EnqueueOptions>,
    ) -> Result<Vec<Result<Enqueued, PublishRefusal>>, CommandError> {
        self.0.try_to_publish(&batch)?;
        self.enqueue_now(queue, batch, each).await
    }

    async fn enqueue_now(
        &self,
        queue: &str,
        batch: Arc<Batch>,
        each: Vec<EnqueueOptions>,
    ) -> Result<Vec<Result<Enqueued, PublishRefusal>>, CommandError> {
        let (queue, bytes) = (queue.into(), batch.chunk.len() as u64);
        let enqueue = |token| Command::Enqueue(Enqueue { token, queue, batch, each });
        match self.0.request(bytes, enqueue).await? {
            Reply::Enqueued(each) => Ok(each),
            other => Err(unexpected(&other)),
        }
    }

    /// Takes messages ([`Take`]), and waits for them as long as it says. If the future is dropped, the
    /// request is given up: nothing is taken for it any more, and what was taken goes back as if it
    /// had not been delivered.
    ///
    /// # Errors
    /// What the broker refuses.
    pub async fn take(&self, take: impl FnOnce(Token) -> Take) -> Result<Taken, CommandError> {
        let mut queue = Arc::from("");
        let command = |token| {
            let take = take(token);
            queue = Arc::clone(&take.queue);
            Command::Take(take)
        };
        let (token, answer) = self.0.begin(0, command).await?;
        let mut taking = Taking { session: &self.0, token, queue, answer: Some(answer) };
        let reply = match &mut taking.answer {
            Some(answer) => answer.await,
            None => Err(CommandError::NotLeader),
        };
        taking.answer = None;
        match reply? {
            Reply::Taken(taken) => Ok(taken),
            other => Err(unexpected(&other)),
        }
    }

    /// Changes leases, and waits until that is stored. There is an answer for each change.
    ///
    /// # Errors
    /// What the broker refuses.
    pub async fn change_leases(
        &self,
        queue: &str,
        changes: Vec<LeaseChange>,
    ) -> Result<Vec<LeaseAnswer>, CommandError> {
        let queue = queue.into();
        let change = |token| Command::ChangeLeases(ChangeLeases { token, queue, changes });
        match self.0.request(0, change).await? {
            Reply::Leases(answers) => Ok(answers),
            other => Err(unexpected(&other)),
        }
    }

    /// Says how a queue is.
    ///
    /// # Errors
    /// What the broker refuses: there may be no such queue.
    pub async fn describe_queue(&self, name: &str) -> Result<QueueDescription, CommandError> {
        let change = TopologyChange::DescribeQueue { name: name.into() };
        match self.0.request(0, |token| Command::Topology { token, change }).await? {
            Reply::QueueDescription(description) => Ok(*description),
            other => Err(unexpected(&other)),
        }
    }
}

/// The broker answers each request with a reply of its own kind.
pub(super) fn unexpected(reply: &Reply) -> CommandError {
    CommandError::Invalid(format!("unexpected reply from the broker: {reply:?}"))
}

/// A request for messages that is under way.
struct Taking<'s> {
    session: &'s ClientSession,
    token: Token,
    queue: Arc<str>,
    /// `None` once it has been taken.
    answer: Option<Answer>,
}

impl Drop for Taking<'_> {
    fn drop(&mut self) {
        if let Some(answer) = self.answer.take() {
            self.session.give_up_taking(self.token, &self.queue, answer);
        }
    }
}

/// What gives messages back that were taken, as if they had not been delivered.
pub(super) fn give_back(queue: &Arc<str>, taken: &Taken) -> Option<Command> {
    let mut changes = Vec::new();
    for run in &taken.deliveries {
        let sequences = run.first..run.first + u64::from(run.len);
        changes.extend(sequences.map(|sequence| LeaseChange {
            queue: run.queue,
            sequence,
            salt: run.salt,
            epoch: run.epoch,
            to: LeaseEnd::NotDelivered,
        }));
    }
    let (token, queue) = (Token::SILENT, Arc::clone(queue));
    (!changes.is_empty()).then_some(Command::ChangeLeases(ChangeLeases { token, queue, changes }))
}
