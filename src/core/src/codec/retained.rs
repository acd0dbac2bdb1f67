//! Retained messages in the log.

use std::sync::Arc;

use isthmus_model::{Batch, QueueId, Time};

use super::message;
use super::wire::{DecodeError, Reader, put_bytes, put_uint};
use crate::{Fact, Placement, Recalled};

/// The tag of [`Fact::Retain`].
pub(super) const RETAIN: u8 = 40;

/// The tag of [`Fact::RemoveRetained`].
pub(super) const REMOVE_RETAINED: u8 = 41;

/// The tag of a [`Fact::Retain`] that ends with its publisher.
pub(super) const RETAIN_BY: u8 = 42;

/// The tag of [`Fact::Recall`].
pub(super) const RECALL: u8 = 43;

/// Messages that are written already, for what comes later in the same entry.
pub(super) struct Enqueued<'e> {
    placements: &'e [Placement],
    /// The written records as ranges, each with the number of records before it. Computed lazily.
    ranges: Option<Vec<(u32, u32, u32)>>,
}

impl<'e> Enqueued<'e> {
    /// The messages of a [`Fact::Enqueue`] with these placements.
    pub(super) fn new(placements: &'e [Placement]) -> Enqueued<'e> {
        Enqueued { placements, ranges: None }
    }

    /// The number of a record among those that were written, if it was.
    fn number_of(&mut self, record: u32) -> Option<u32> {
        let ranges = self.ranges.get_or_insert_with(|| {
            let written = message::placed_ranges(self.placements).into_iter();
            let numbered = written.scan(0, |before, (first, len)| {
                Some((first, len, std::mem::replace(before, *before + len)))
            });
            numbered.collect()
        });
        let at = ranges.partition_point(|(first, ..)| *first <= record).checked_sub(1)?;
        let (first, len, before) = ranges[at];
        (record < first + len).then(|| before + (record - first))
    }
}

/// Writes a [`Fact::Retain`]: its message as the number of one that was written, one higher, or 0 and
/// all of it.
pub(super) fn put_retain(out: &mut Vec<u8>, fact: &Fact, enqueued: Option<&mut Enqueued<'_>>) {
    let Fact::Retain { vhost, exchange, key, batch, record, since, annotations, publisher } = fact
    else {
        unreachable!("not a fact of a retained message: {fact:?}");
    };
    out.push(if publisher.is_some() { RETAIN_BY } else { RETAIN });
    for text in [vhost, exchange, key] {
        put_bytes(out, text.as_bytes());
    }
    match record.and_then(|record| enqueued?.number_of(record)) {
        Some(number) => put_uint(out, u64::from(number) + 1),
        None => {
            put_uint(out, 0);
            message::put_records(out, batch, &[(0, 1)]);
        }
    }
    put_uint(out, since.0);
    message::put_opt_annotations(out, annotations.as_deref());
    if let Some(publisher) = publisher {
        put_bytes(out, publisher.as_bytes());
    }
}

/// Reads what [`put_retain`] wrote behind the tag.
pub(super) fn read_retain(
    tag: u8,
    r: &mut Reader<'_>,
    enqueued: Option<&Arc<Batch>>,
) -> Result<Fact, DecodeError> {
    let (vhost, exchange, key) = (r.arc_str()?, r.arc_str()?, r.arc_str()?);
    let (batch, record) = match r.u32()?.checked_sub(1) {
        None => {
            let batch = message::records(r)?;
            if batch.records.len() != 1 {
                return Err(r.error("not one message to retain"));
            }
            (batch, None)
        }
        Some(number) => {
            let record = enqueued.and_then(|batch| batch.records.get(number as usize));
            let (Some(record), Some(batch)) = (record, enqueued) else {
                return Err(r.error("a message to keep that is not in the entry"));
            };
            let Batch { encoding, chunk, .. } = &**batch;
            let (encoding, chunk) = (*encoding, chunk.clone());
            (Arc::new(Batch::new(encoding, chunk, vec![*record])), Some(number))
        }
    };
    let since = Time(r.uint()?);
    let annotations = message::opt_annotations(r)?;
    let publisher = if tag == RETAIN_BY { Some(r.arc_str()?) } else { None };
    Ok(Fact::Retain { vhost, exchange, key, batch, record, since, annotations, publisher })
}

pub(super) fn put_recall(out: &mut Vec<u8>, recalled: &Recalled) {
    let Recalled { vhost, exchange, key, since, queue, sequence } = recalled;
    out.push(RECALL);
    for text in [vhost, exchange, key] {
        put_bytes(out, text.as_bytes());
    }
    for number in [since.0, queue.0, *sequence] {
        put_uint(out, number);
    }
}

/// Reads what [`put_recall`] wrote behind the tag.
pub(super) fn read_recall(r: &mut Reader<'_>) -> Result<Fact, DecodeError> {
    let (vhost, exchange, key) = (r.arc_str()?, r.arc_str()?, r.arc_str()?);
    let (since, queue, sequence) = (Time(r.uint()?), QueueId(r.uint()?), r.uint()?);
    Ok(Fact::Recall(Box::new(Recalled { vhost, exchange, key, since, queue, sequence })))
}
