//! Messages on their way to a consumer.

use std::sync::Arc;

use crate::stream::{Offset, offset_of};
use crate::{Annotations, Batch, ConsumerId, IdSalt, LeaseEpoch, QueueId, Sequence, Time};

/// Large bodies are not copied, so only one in this many of their bytes counts towards a session's
/// limit of unwritten deliveries.
pub const SHARED_BODY_DIVISOR: u64 = 4;

/// A run of messages for one consumer: consecutive sequences of one queue, consecutive records of
/// one batch, one epoch. At speed a run is hundreds of messages long, and the broker's work is
/// counted in runs.
#[derive(Clone, Debug)]
pub struct Delivery {
    /// For whom.
    pub consumer: ConsumerId,
    /// From which queue.
    pub queue: QueueId,
    /// Makes queue and sequence globally unique.
    pub salt: IdSalt,
    /// The sequence of the first message.
    pub first: Sequence,
    /// How many messages.
    pub len: u32,
    /// The lease under which they may be settled; meaningless to a consumer that takes messages
    /// as settled.
    pub epoch: LeaseEpoch,
    /// When the lease ends, [`Time::NEVER`] if it does not.
    pub deadline: Time,
    /// Where the messages are.
    pub batch: Arc<Batch>,
    /// The first message's record in the batch.
    pub record: u32,
    /// Whether they may have been delivered before.
    pub redelivered: bool,
    /// Deliveries known to have failed before this one.
    pub delivery_count: u32,
    /// How long they have been in the queue, in milliseconds: for protocols that tell what is left
    /// of a message's time to live.
    pub waited_ms: u64,
    /// When they were appended, in Unix time, if they come from a stream.
    pub appended_at: Option<Time>,
    /// What the broker wrote beside them.
    pub annotations: Option<Arc<Annotations>>,
}

impl Delivery {
    /// The routing key under which the message at `offset` is delivered.
    #[inline]
    pub fn routing_key(&self, offset: u32) -> &str {
        let Delivery { batch, annotations, record, .. } = self;
        let moved = annotations.as_deref().and_then(|it| it.routing_key.as_deref());
        moved.unwrap_or_else(|| batch.routing_key(&batch.records[(record + offset) as usize]))
    }

    /// The offset of the message `sequence`, if it comes from a stream.
    #[inline]
    pub fn stream_offset(&self, sequence: Sequence) -> Option<Offset> {
        self.appended_at.map(|_| offset_of(sequence))
    }

    /// A `JMSMessageID` for the message `sequence`, for when its sender has set none. `None` for a
    /// message that was stored before format 4.
    pub fn jms_message_id(&self, sequence: Sequence) -> Option<String> {
        let Delivery { salt, queue, .. } = *self;
        (salt != IdSalt::NONE).then(|| format!("ID:isthmus-{:x}:{queue}:1:{sequence}", salt.0))
    }
}
