//! Jobs: scheduled messages that wait in the holding queue of their virtual host.

use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::schedule::{DELAY_HEADER, Field};
use crate::{IdSalt, QueueId, Schedule, Sequence, Time};

/// The property with the [`JobId`], in each firing and in requests to remove a job.
pub const JOB_ID: &str = "scheduledJobId";

/// Identifies a job for all its firings. It names the job's message, so finding it needs no index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JobId {
    /// The salt of its message.
    pub salt: IdSalt,
    /// The holding queue.
    pub queue: QueueId,
    /// Its sequence there.
    pub sequence: Sequence,
}

impl JobId {
    /// Reads what `Display` writes.
    pub fn parse(text: &str) -> Option<JobId> {
        let (salt, rest) = text.strip_prefix("ID:isthmus-")?.split_once(':')?;
        let (queue, sequence) = rest.split_once(":0:")?;
        Some(JobId {
            salt: IdSalt(u64::from_str_radix(salt, 16).ok()?),
            queue: QueueId(queue.parse().ok()?),
            sequence: sequence.parse().ok()?,
        })
    }
}

/// In the form of a `JMSMessageID`, as in ActiveMQ.
impl fmt::Display for JobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ID:isthmus-{:x}:{}:0:{}", self.salt.0, self.queue, self.sequence)
    }
}

/// A job, without its message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Job {
    /// Its id.
    pub id: JobId,
    /// The exchange that it is sent to; empty for a queue.
    pub exchange: Arc<str>,
    /// The queue or topic.
    pub routing_key: Arc<str>,
    /// When it fires.
    pub schedule: Schedule,
    /// Its next firing, in Unix time.
    pub due: Time,
    /// How often it has fired.
    pub fired: u64,
    /// The size of its body.
    pub body_bytes: u32,
}

/// The most jobs that one [`JobOp`] names or lists, which keeps its turn short.
pub const JOBS_MAX: usize = 500;

/// What is done to the jobs of a virtual host. Jobs that no longer exist are skipped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JobOp {
    /// List the first of them, oldest first. Answer: [`Reply::Jobs`](crate::Reply::Jobs).
    List {
        /// Only jobs with these sequences.
        sequences: RangeInclusive<Sequence>,
        /// Only jobs whose next firing is in this range.
        due: RangeInclusive<Time>,
    },
    /// Remove them. Answer: [`Reply::Messages`](crate::Reply::Messages), how many.
    Remove(Vec<JobId>),
    /// Publish a transient copy of each.
    Copy {
        /// Which, in order.
        jobs: Vec<JobId>,
        /// The exchange for the copies.
        exchange: Arc<str>,
        /// Their routing key.
        routing_key: Arc<str>,
    },
}

/// Why a job's message is copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyKind {
    /// A plain delay has ended. The session that received the message has moved its times already.
    Delayed,
    /// Any other job fires.
    Firing {
        /// The time since it was scheduled. The time to live begins anew with each firing.
        waited_ms: i64,
    },
    /// A client browses the jobs. The copy is transient and does not expire.
    Browsed,
}

/// How a copy of a job's message differs from it ([`Encoding::job_head`](crate::Encoding::job_head)).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobCopy {
    /// Why it is made.
    pub kind: CopyKind,
    /// The value of [`JOB_ID`].
    pub job_id: String,
    /// The producer and sequence of its own message id, unless it is the only copy. JMS clients
    /// discard a message whose id they have seen.
    pub message_id: Option<(String, i64)>,
}

impl JobCopy {
    /// The `JMSType` of browsed jobs.
    pub const BROWSED_TYPE: &str = "Advisory";

    /// Whether the copy keeps a property. Whoever forwards a firing must not schedule it again; a
    /// plain delay is removed or negated at delivery.
    pub fn keeps(&self, name: &str) -> bool {
        let field = if name == DELAY_HEADER { Some(Field::Delay) } else { Field::named(name) };
        name != JOB_ID
            && match self.kind {
                CopyKind::Delayed => field.is_none_or(|field| field == Field::Delay),
                CopyKind::Firing { .. } => field.is_none(),
                CopyKind::Browsed => true,
            }
    }

    /// The copy's expiration, from the job's: milliseconds since 1970, or 0 for never.
    pub fn expiration(&self, at: i64) -> i64 {
        match self.kind {
            CopyKind::Firing { waited_ms } if at > 0 => at.saturating_add(waited_ms),
            CopyKind::Browsed => 0,
            _ => at,
        }
    }

    /// Its own message id as text, if it has one.
    pub fn message_id_text(&self) -> Option<String> {
        self.message_id.as_ref().map(|(producer, sequence)| format!("{producer}:1:1:{sequence}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn job_ids_are_read_back() {
        let id = JobId { salt: IdSalt(0xabc), queue: QueueId(7), sequence: 42 };
        assert_eq!(JobId::parse(&id.to_string()), Some(id));
        for other in ["", "ID:host-1:1:1:1", "ID:isthmus-abc:7:1:42", "ID:isthmus-abc:7:0:"] {
            assert_eq!(JobId::parse(other), None, "{other}");
        }
    }
}
