//! Messages that nobody gets before some time: those that were sent with a delay, and those that
//! somebody has taken and will delete. Such a lease belongs to the queue: it outlives the
//! connection of whoever took it, and a change of leader.

use std::ops::Range;
use std::sync::Arc;

use crate::{Batch, Delivery, IdSalt, LeaseEpoch, QueueId, Sequence, Table, Time, Token};

/// Puts messages into one queue. Answer, once all are stored:
/// [`Reply::Enqueued`](crate::Reply::Enqueued), with one result for each.
#[derive(Debug)]
pub struct Enqueue {
    /// Names the answer.
    pub token: Token,
    /// The queue's name.
    pub queue: Arc<str>,
    /// The messages. Their exchange and routing key are only shown to consumers.
    pub batch: Arc<Batch>,
    /// What is asked for each record of the batch, in their order.
    pub each: Vec<EnqueueOptions>,
}

/// What is asked for a message beside storing it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EnqueueOptions {
    /// For how long nobody gets it, in milliseconds.
    pub delay_ms: u32,
    /// What tells it from others, if an equal one is not to be stored again.
    pub identity: Option<Identity>,
}

/// What equal messages have in common.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// Compared with those of the queue's earlier messages.
    pub key: Vec<u8>,
    /// How long it is remembered, in milliseconds.
    pub remembered_ms: u32,
    /// The id that this message has if it is the first.
    pub message_id: [u8; 16],
}

/// Where a message is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Enqueued {
    /// Its sequence in the queue; of an equal earlier message if there was one.
    pub sequence: Sequence,
    /// The id of the equal message that was there before; `None` if there was none.
    pub duplicate_of: Option<[u8; 16]>,
}

/// Takes messages for some time. They stay in their queue and nobody else gets them until then,
/// whoever closes its connection. Answer: [`Reply::Taken`](crate::Reply::Taken), as soon as there
/// are any, with those that are there; with none if none came in time, or if the queue is gone:
/// [`CommandError::NotFound`](crate::CommandError::NotFound).
#[derive(Clone, Debug)]
pub struct Take {
    /// Names the answer.
    pub token: Token,
    /// The queue's name.
    pub queue: Arc<str>,
    /// Messages at the most.
    pub max: u32,
    /// How long to wait for the first, in milliseconds.
    pub wait_ms: u32,
    /// How long they are taken for, in milliseconds. With 0 they are counted as delivered and are
    /// ready for the next who asks.
    pub lease_ms: u64,
    /// Names the request, not 0, so that it can be repeated within five minutes: the same messages
    /// are given again, and their time begins anew, while none of them was changed or deleted.
    pub attempt: u64,
}

/// Messages that were taken.
#[derive(Clone, Debug, Default)]
pub struct Taken {
    /// The messages, by runs. What a delivery says of a consumer means nothing.
    pub deliveries: Vec<Delivery>,
    /// When the durable ones were first taken, in Unix time.
    pub first_taken: Vec<(Range<Sequence>, Time)>,
}

/// Changes leases. Answer, once it is stored: [`Reply::Leases`](crate::Reply::Leases), with one
/// answer for each change.
#[derive(Clone, Debug)]
pub struct ChangeLeases {
    /// Names the answer.
    pub token: Token,
    /// The queue's name, by which permissions are checked.
    pub queue: Arc<str>,
    /// What changes, in order.
    pub changes: Vec<LeaseChange>,
}

/// A change of one message's lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseChange {
    /// The queue, as the delivery named it. One that is not [`ChangeLeases::queue`] any more has no
    /// messages.
    pub queue: QueueId,
    /// Which message.
    pub sequence: Sequence,
    /// Its salt. A message with this sequence and another salt is a different one.
    pub salt: IdSalt,
    /// The lease under which it was taken.
    pub epoch: LeaseEpoch,
    /// What happens to it.
    pub to: LeaseEnd,
}

/// How a lease goes on or ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseEnd {
    /// The message is deleted. In a queue without strict groups, that is so under an older lease,
    /// too.
    Delete,
    /// The same for a message that was neither delivered nor stored elsewhere. If an operator's
    /// deletion is the cause, the trash keeps it.
    Discard,
    /// It is visible again after so many milliseconds from now; at once with 0. That counts as a
    /// failed delivery, as every end of a lease does but the next. In a queue without strict groups,
    /// an older lease changes the present one so.
    VisibleAfter(u64),
    /// Like `VisibleAfter`, but only while this lease lasts and no `VisibleAfter` has changed it. A
    /// receiver that passes the message on thereby leaves the last word to whoever processes it.
    UnlessChanged(u64),
    /// It is visible at once, and the delivery does not count: nobody has seen the message.
    NotDelivered,
}

impl LeaseEnd {
    /// Whether the message leaves its queue.
    #[inline]
    pub fn removes(self) -> bool {
        matches!(self, LeaseEnd::Delete | LeaseEnd::Discard)
    }
}

/// What came of a [`LeaseChange`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseAnswer {
    /// It is done.
    Done,
    /// The message is not there any more. Whoever wanted it deleted has what he wants.
    Gone,
    /// The lease has ended, and in this queue (strict groups) only a lease that lasts allows it.
    Ended,
    /// Somebody else has taken the message since.
    TakenSince,
}

/// How a queue is, for those who read and set its attributes. Answer to
/// [`TopologyChange::DescribeQueue`](crate::TopologyChange::DescribeQueue).
#[derive(Clone, Debug)]
pub struct QueueDescription {
    /// Its id.
    pub id: QueueId,
    /// Messages that wait for a consumer.
    pub ready: u64,
    /// Messages that somebody has taken or was delivered.
    pub taken: u64,
    /// Messages that wait for a delay or a retry, and dead letters that it holds.
    pub delayed: u64,
    /// What was set on it
    /// ([`TopologyChange::SetQueueAttributes`](crate::TopologyChange::SetQueueAttributes)).
    pub attributes: Arc<Table>,
    /// Whether it is durable and nobody's own.
    pub is_durable: bool,
    /// Whether it belongs to one connection.
    pub is_exclusive: bool,
    /// Whether it is deleted with its last consumer.
    pub auto_delete: bool,
    /// Its consumers.
    pub consumers: u32,
    /// The arguments it was declared with, and what they mean with its policies.
    pub arguments: Table,
    /// The options in effect.
    pub options: Box<crate::QueueOptions>,
}

/// Attributes of queues that the broker itself acts on. Endpoints may keep others beside them.
pub mod attributes {
    /// How the queue treats groups of messages (their property `group_id`): `strict` (nobody gets a
    /// message of a group while an earlier one is not visible) or `sticky` (a group stays with its
    /// consumer until that leaves).
    pub const GROUPS: &str = "groups";
    /// When SQS created the queue: seconds since 1970, as text. Such a queue stores every message.
    pub const CREATED: &str = "CreatedTimestamp";
    /// When SQS last set its attributes, in the same form and with the same effect.
    pub const MODIFIED: &str = "LastModifiedTimestamp";
    /// Milliseconds after which a message is deleted, and not dead-lettered, taken or not.
    pub const RETENTION_MS: &str = "retention_ms";
    /// The name of the queue that gets messages which were delivered too often.
    pub const DEAD_LETTER_QUEUE: &str = "dead_letter_queue";
    /// Failed deliveries that a message may have before it goes there.
    pub const DELIVERY_LIMIT: &str = "delivery_limit";
    /// Which declared length limits do not apply: `messages`, `bytes` or `both`. The upgrade sets it.
    pub const UNLIMITED: &str = "amq.unlimited";
}
