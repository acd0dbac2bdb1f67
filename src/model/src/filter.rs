//! What a consumer wants of a queue's messages.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use crate::{Annotations, Batch, Record, Sequence, Time};

/// What a filter knows beside the message.
#[derive(Clone, Copy, Debug, Default)]
pub struct FilterContext {
    /// When the message arrived, in Unix time.
    pub arrived_at: Time,
}

/// A message that a consumer may want.
#[derive(Clone, Copy, Debug)]
pub struct Candidate<'a> {
    /// The batch that holds it.
    pub batch: &'a Batch,
    /// Its record there.
    pub record: &'a Record,
    /// Whether it may have been delivered before.
    pub redelivered: bool,
    /// Deliveries known to have failed.
    pub delivery_count: u32,
    /// What the broker wrote beside it.
    pub annotations: Option<&'a Annotations>,
    /// What else is known.
    pub context: FilterContext,
}

/// Says which messages a consumer wants. A message is asked about when the consumer comes to it,
/// and again when it has come back from somebody: the answer is to depend on the candidate alone.
pub trait Filter: fmt::Debug + Send + Sync {
    /// Whether the consumer wants this message.
    fn wants(&self, candidate: &Candidate<'_>) -> bool;

    /// What asking that costs at the most, in looks at an ordinary message: a microsecond or two
    /// each. Others wait meanwhile, so fewer are asked about at a time.
    fn looks(&self, _candidate: &Candidate<'_>) -> u64 {
        1
    }

    /// Where the consumer goes on, of the messages with this priority from `first` on. What lies
    /// before that range is passed over unread, and at its end this is asked again. A range that
    /// begins at [`Sequence::MAX`] ends the look at this priority.
    fn next(&self, _priority: u8, first: Sequence) -> Range<Sequence> {
        first..Sequence::MAX
    }

    /// The condition as operators see it, such as the text of a JMS selector.
    fn text(&self) -> Option<Arc<str>> {
        None
    }

    /// The condition as a JMS selector, if it can be one. Mesh links send it to other members.
    fn selector(&self) -> Option<Arc<str>> {
        None
    }
}

/// A filter that somebody holds.
#[derive(Clone, Debug)]
pub struct SharedFilter(pub Arc<dyn Filter>);

impl PartialEq for SharedFilter {
    /// Whether they are the same filter: two that want the same cannot be told to.
    fn eq(&self, other: &SharedFilter) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}
