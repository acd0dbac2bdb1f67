//! What comes of a request.

use std::sync::Arc;

use thiserror::Error;

use crate::advisory::Reports;
use crate::jms::ConsumerPolicy;
use crate::jobs::Job;
use crate::shards::{Placed, ShardRoutes};
use crate::stream::{Partition, StreamDescription};
use crate::timeline::StreamHistory;
use crate::{
    Batch, BranchState, Enqueued, LeaseAnswer, Note, QueueDescription, Sequence, Table, Taken, Use,
    Xid,
};

/// The good outcome of a command.
#[derive(Clone, Debug)]
pub enum Reply {
    /// It is done.
    Ok,
    /// The client is this user.
    Authenticated {
        /// The user's name.
        user: Arc<str>,
        /// Whether he may send messages that say they are from somebody else.
        impersonates: bool,
    },
    /// A queue, as declared or looked up.
    Queue {
        /// Its name.
        name: Arc<str>,
        /// Messages ready in it.
        ready: u64,
        /// Its consumers.
        consumers: u32,
        /// Whether it was not there before.
        is_new: bool,
    },
    /// A persistent session is open.
    Session {
        /// Whether it was there before.
        present: bool,
        /// What its protocol has noted in it, in the order of the keys.
        notes: Vec<Note>,
        /// Its name, if it is a [scoped session](crate::device::scoped_session).
        scoped: Option<Arc<str>>,
    },
    /// A consumer is attached.
    Attached,
    /// What policies set for a consumer.
    ConsumerPolicy(ConsumerPolicy),
    /// How many messages were purged or deleted.
    Messages(u64),
    /// Every message of the batch (or of the transaction) is where it should be, save these.
    Published {
        /// What was not taken, in order.
        exceptions: Vec<PublishException>,
    },
    /// Where each message of an [`Enqueue`](crate::Enqueue) is, or why it was refused.
    Enqueued(Vec<Result<Enqueued, PublishRefusal>>),
    /// Messages that were taken.
    Taken(Taken),
    /// What came of each [`LeaseChange`](crate::LeaseChange).
    Leases(Vec<LeaseAnswer>),
    /// How a queue is.
    QueueDescription(Box<QueueDescription>),
    /// The arguments of each binding that was found.
    Bindings(Vec<Table>),
    /// The names of the queues that were found, in order.
    Names(Vec<Arc<str>>),
    /// Scheduled messages.
    Jobs {
        /// Those that were found.
        jobs: Vec<Job>,
        /// The sequence at which to continue, if there may be more.
        next: Option<Sequence>,
    },
    /// An offset or a publishing id of a stream, if there is one.
    Number(Option<u64>),
    /// What a stream holds.
    Stream(Box<StreamDescription>),
    /// What a stream holds, with its timelines.
    History(Box<StreamHistory>),
    /// The streams of a super stream, in order.
    Partitions(Vec<Partition>),
    /// The shards of a super stream.
    Shards(Arc<ShardRoutes>),
    /// Where the records of a batch are, in their order.
    Placed(Vec<Placed>),
    /// The permissions that a session is using.
    Uses(Vec<Use>),
    /// The state of a branch of a two-phase transaction.
    Branch(BranchState),
    /// Branches that wait for their coordinator.
    Xids(Vec<Xid>),
    /// Events for an advisory subscription, with the token [`REPORTS`](crate::advisory::REPORTS).
    Advisories(Box<Reports>),
}

/// A message that no queue took.
#[derive(Clone, Debug)]
pub struct PublishException {
    /// Where the message is.
    pub batch: Arc<Batch>,
    /// Its record in the batch.
    pub record: u32,
    /// Why it was not taken.
    pub refusal: PublishRefusal,
}

/// Why a message was not taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PublishRefusal {
    /// No queue is bound for it. Reported for mandatory messages only: others are dropped.
    Unroutable,
    /// A queue is full and refuses, or its exchange would keep more than it may.
    Full,
    /// A queue holds a message with its deduplication key. Only AMQP 0-9-1 publishers are told.
    Duplicate,
    /// Its body exceeds a queue's `MaximumMessageSize`.
    TooLarge,
    /// There is no such exchange.
    NoExchange,
    /// The exchange is internal.
    InternalExchange,
    /// Its publisher may not publish it ([`RecordFlags::FORBIDDEN`]).
    ///
    /// [`RecordFlags::FORBIDDEN`]: crate::RecordFlags::FORBIDDEN
    Forbidden,
}

/// Why a consumer was ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DetachReason {
    /// Its queue was deleted.
    QueueDeleted,
    /// The persistent session that its queue belongs to consumes from it itself again.
    Reclaimed,
    /// It has held a message for longer than its queue allows. The message is in its queue again.
    TimedOut {
        /// Whether an AMQP 0-9-1 channel stays open, as in RabbitMQ 4.3.
        keeps_channel: bool,
    },
    /// It has read and settled all messages of a closed shard.
    ShardEnded,
}

/// Why a command was refused. Each protocol maps the variant to its own code and passes the text
/// on where it can.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CommandError {
    /// It does not exist.
    #[error("{0}")]
    NotFound(String),
    /// It exists with other properties. Protocols report a failed precondition.
    #[error("{0}")]
    Inequivalent(String),
    /// Some cluster members could not read it yet. Protocols report a failed precondition.
    #[error("{0}")]
    NeedsUpgrade(String),
    /// Its state does not allow this: for example, it is in use or not empty.
    #[error("{0}")]
    Precondition(String),
    /// It belongs to another connection.
    #[error("{0}")]
    Locked(String),
    /// The user may not do this, or nobody may.
    #[error("{0}")]
    Refused(String),
    /// An argument is wrong.
    #[error("{0}")]
    Invalid(String),
    /// It is not available in this version or configuration.
    #[error("{0}")]
    NotImplemented(String),
    /// A limit of the broker is reached.
    #[error("{0}")]
    Limit(String),
    /// An authentication backend is overloaded or unreachable. The client should retry.
    #[error("{0}")]
    Unavailable(String),
    /// No node leads, or another one does: nothing was done, and it may be asked for again.
    #[error("the cluster has no leader at the moment: try again")]
    NotLeader,
}

impl CommandError {
    /// Whether the request itself was not at fault, and may succeed on a new connection.
    pub fn is_temporary(&self) -> bool {
        matches!(self, CommandError::Unavailable(_) | CommandError::NotLeader)
    }
}
